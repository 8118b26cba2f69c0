//! Inspects a unit's top-level fields.

use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema};

/// Whether a unit's top-level fields include first-seen and last-seen times. Nested fields are ignored.
pub(super) fn has_first_and_last_seen(schema: &dyn Schema, unit: &Unit) -> bool {
    let depth = unit_path(unit).map_or(0, |place| place.len() + 1);
    [FieldRoles::FIRST_SEEN, FieldRoles::LAST_SEEN].into_iter().all(|role| {
        let field =
            unit.attributes.iter().find(|field| field.path.len() == depth && schema.roles(unit, field).has(role));
        field.is_some_and(|field| !matches!(field.value.as_str(), "null" | "\"\"" | "0" | "\"0\""))
    })
}

/// The path of a unit, which is the parent of its outermost fields.
pub(super) fn unit_path(unit: &Unit) -> Option<&[PathStep]> {
    let field = unit.attributes.iter().min_by_key(|attribute| attribute.path.len())?;
    field.path.split_last().map(|(_, place)| place)
}
