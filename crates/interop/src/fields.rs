//! Titles, creators, tags and texts of objects in any format, read by their roles.

use std::borrow::Cow;

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

/// The text of a JSON string token, or the digits of a number: scripts write ports and AS numbers without quotes.
pub fn text(field: &Attribute) -> Option<Cow<'_, str>> {
    let token = field.value.as_str();
    match token.strip_prefix('"').and_then(|inside| inside.strip_suffix('"')) {
        Some(inside) if !inside.contains(['\\', '"']) => Some(inside.into()),
        Some(_) => serde_json::from_str(token).ok().map(Cow::Owned),
        None => token.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then_some(token.into()),
    }
}

/// The texts of the fields of a unit that have any of these roles, without coarser forms.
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

/// The tags of an object in the order of its units: all with the role `LABEL`, those on the object as a whole with `OBJECT_LABEL`.
pub fn labels(schema: &dyn Schema, units: &Units, role: FieldRoles) -> Vec<String> {
    let mut labels = Vec::new();
    for unit in units.of_kind(UnitKind::Tag) {
        labels.extend(texts(schema, &unit, role).map(Cow::into_owned));
    }
    labels
}
