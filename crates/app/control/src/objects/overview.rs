//! Picks an object's title, tags and values from its units, in the same way for every format.

use cresset_hub::catalog::extract_short_title;
use cresset_interop::fields::{labels, texts};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use super::types::{ObjectOverview, ObjectValue};

const VALUES_MAX: usize = 200;
const TAGS_MAX: usize = 50;
const TEXT_CHARS_MAX: usize = 1_000;
/// The fields that can stand for a unit, the best first.
const TELLING_ROLES: [FieldRoles; 5] =
    [FieldRoles::VALUE, FieldRoles::NAME, FieldRoles::BODY, FieldRoles::PROSE, FieldRoles::DESCRIPTION];

pub(super) fn build_overview(schema: &dyn Schema, units: &Units, exercise: bool) -> ObjectOverview {
    let title = extract_short_title(schema, units);
    let tags = labels(schema, units, FieldRoles::OBJECT_LABEL);

    let mut found = units.iter().filter_map(|unit| pick_value(schema, &unit));
    let values = found.by_ref().take(VALUES_MAX).collect();

    ObjectOverview {
        title,
        exercise,
        tags: tags.iter().take(TAGS_MAX).map(|tag| shorten(tag)).collect(),
        values,
        more_values: found.count(),
    }
}

/// `None` for a tag, a deleted element, and a unit that has nothing to read but the object's title.
fn pick_value(schema: &dyn Schema, unit: &Unit) -> Option<ObjectValue> {
    if unit.kind == UnitKind::Tag || schema.is_deleted(unit) {
        return None;
    }

    let title = texts(schema, unit, FieldRoles::TITLE).next();
    let is_telling = |text: &str| !text.trim().is_empty() && title.as_deref() != Some(text);
    let value = TELLING_ROLES.iter().find_map(|role| texts(schema, unit, *role).find(|text| is_telling(text)))?;
    let comment = texts(schema, unit, FieldRoles::COMMENT).find(|text| is_telling(text) && *text != value);

    Some(ObjectValue {
        type_name: unit.type_name.clone(),
        value: shorten(&value),
        tlp: unit.marking.tlp.to_string(),
        comment: comment.map(|comment| shorten(&comment)),
    })
}

fn shorten(text: &str) -> String {
    let mut characters = text.chars();
    let start = String::from_iter(characters.by_ref().take(TEXT_CHARS_MAX));
    if characters.next().is_some() { start + " [...]" } else { start }
}
