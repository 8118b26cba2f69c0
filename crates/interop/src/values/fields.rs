//! Titles, creators, tags and texts of objects in any format, read by their roles.

use std::borrow::Cow;

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use super::json::is_unescaped;
use super::labelling::Label;
use super::timestamps;

/// The text of a JSON string token, or the digits of a number: scripts write ports and AS numbers without quotes.
pub fn text(field: &Attribute) -> Option<Cow<'_, str>> {
    let token = field.value.as_str();
    match token.strip_prefix('"').and_then(|inside| inside.strip_suffix('"')) {
        // The first test reads eight bytes at a time, and settles nearly every string.
        Some(inside) if is_unescaped(inside) || !inside.contains(['\\', '"']) => Some(inside.into()),
        Some(_) => serde_json::from_str(token).ok().map(Cow::Owned),
        None => token.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then_some(token.into()),
    }
}

/// The texts of the unit's fields that have any of `roles`, excluding generalised forms.
pub fn texts<'u>(schema: &'u dyn Schema, unit: &'u Unit, roles: FieldRoles) -> impl Iterator<Item = Cow<'u, str>> {
    let fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
    fields.filter(move |field| schema.roles(unit, field).has(roles)).filter_map(text)
}

/// The text of an object's own field with a role such as `TITLE`, `CREATOR_NAME`, `CREATOR_ID`, `DATE` or `PUBLISHED`. It is in the
/// container, unless detectors moved it to a unit of its own.
pub fn of_object(schema: &dyn Schema, units: &Units, role: FieldRoles) -> Option<String> {
    let mut candidates = units.of_kind(UnitKind::Container).chain(units.of_kind(UnitKind::Other));
    candidates.find_map(|unit| texts(schema, &unit, role).next().map(Cow::into_owned))
}

/// An object's tags in unit order. Pass `LABEL` for all tags, or `OBJECT_LABEL` for object-level tags only.
pub fn labels(schema: &dyn Schema, units: &Units, role: FieldRoles) -> Vec<String> {
    let mut labels = Vec::new();
    for unit in units.of_kind(UnitKind::Tag) {
        labels.extend(texts(schema, &unit, role).map(Cow::into_owned));
    }
    labels
}

/// Whether a tag only records a field of the format from which its object was converted, such as `misp:to_ids="True"`.
pub fn is_converter_tag(tag: &str) -> bool {
    const FIELDS: [&str; 9] =
        ["tool", "type", "category", "to_ids", "name", "meta-category", "galaxy-name", "galaxy-type", "context-layer"];
    let field = tag.strip_prefix("misp:").and_then(|rest| rest.split_once('=')).map(|(field, _)| field);
    // The converter labels every report `Threat-Report`.
    tag == "Threat-Report" || field.is_some_and(|field| FIELDS.contains(&field))
}

/// Whether a tag explicitly states PAP:AMBER. A marking cannot distinguish that from the default.
pub fn states_pap_amber(schema: &dyn Schema, units: &Units) -> bool {
    let is_amber = |name: &String| matches!(Label::from_tag(name), Label::Pap(Pap::Amber));
    // MISP has tags inside other units, too.
    labels(schema, units, FieldRoles::LABEL).iter().any(is_amber) || crate::values::labelling::states_pap_amber(units)
}

/// When an object or any element of it was last changed, in POSIX seconds.
///
/// Element times count because some producers change an element without raising the object's version.
pub fn last_modified(schema: &dyn Schema, version: ObjectVersion, units: &Units) -> u64 {
    let latest =
        |unit: &Unit| texts(schema, unit, FieldRoles::MODIFIED).filter_map(|text| parse_posix_seconds(&text)).max();
    let times = units.iter().filter_map(|unit| latest(&unit));
    times.fold(timestamps::in_seconds(version.0), u64::max)
}

/// The text of a time field in POSIX seconds.
pub(crate) fn parse_posix_seconds(text: &str) -> Option<u64> {
    text.parse().ok().map(timestamps::in_seconds).or_else(|| timestamps::parse_event_time(&text.into()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cresset_protocol::object::schema::MispSchema;
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::formats::misp::MispFormat;

    #[test]
    fn a_tag_that_is_a_plain_string_is_a_label() {
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x", "Tag": ["apt:bear"],
            "Attribute": [{ "type": "filename", "value": "a", "Tag": ["kill-chain:delivery"] }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let named = |role| BTreeSet::from_iter(labels(&MispSchema, &object.units, role));
        assert_eq!(named(FieldRoles::OBJECT_LABEL), BTreeSet::from(["apt:bear".to_owned()]));
        assert_eq!(named(FieldRoles::LABEL), BTreeSet::from(["apt:bear", "kill-chain:delivery"].map(str::to_owned)));
    }

    #[test]
    fn the_latest_timestamp_counts_in_every_form() {
        let later = [json!("1795219200"), json!(1_795_219_200_000_u64), json!("2026-11-21T00:00:00Z")];
        let cases = later.map(|time| (time, 1_795_219_200)).into_iter();
        for (time, expected) in cases.chain([json!("5"), json!("soon")].map(|time| (time, 1_790_000_000))) {
            let event = json!({ "Event": {
                "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x",
                "Object": [{ "name": "file", "Attribute": [{ "type": "filename", "value": "a", "timestamp": time }] }],
            }});
            let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
            assert_eq!(last_modified(&MispSchema, object.version, &object.units), expected, "{time}");
        }
    }
}
