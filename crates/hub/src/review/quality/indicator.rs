//! What a unit's own fields say of it.

use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema};

/// Whether its own fields say when it was first and last seen. What stands deeper in it says nothing of it.
pub(super) fn is_dated(schema: &dyn Schema, unit: &Unit) -> bool {
    let depth = place(unit).map_or(0, |place| place.len() + 1);
    [FieldRoles::FIRST_SEEN, FieldRoles::LAST_SEEN].into_iter().all(|role| {
        let field =
            unit.attributes.iter().find(|field| field.path.len() == depth && schema.roles(unit, field).has(role));
        field.is_some_and(|field| !matches!(field.value.as_str(), "null" | "\"\"" | "0" | "\"0\""))
    })
}

/// Where a unit stands: the way to its own fields, which are the outermost ones.
pub(super) fn place(unit: &Unit) -> Option<&[PathStep]> {
    let field = unit.attributes.iter().min_by_key(|attribute| attribute.path.len())?;
    field.path.split_last().map(|(_, place)| place)
}
