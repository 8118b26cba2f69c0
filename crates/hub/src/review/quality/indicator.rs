//! What a unit's own fields say of it.

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};

/// Whether it is an indicator that detection acts on: MISP's `to_ids`, true unless it says otherwise.
pub(super) fn is_for_detection(unit: &Unit) -> bool {
    unit.kind == UnitKind::Attribute && !is(unit, "to_ids", false) && !is(unit, "deleted", true)
}

/// Whether it says when it was seen.
pub(super) fn is_dated(unit: &Unit) -> bool {
    ["first_seen", "last_seen"].into_iter().all(|key| {
        let value = field(unit, key).map(|attribute| attribute.value.as_str());
        value.is_some_and(|value| !matches!(value, "null" | "\"\"" | "0" | "\"0\""))
    })
}

fn is(unit: &Unit, key: &str, expected: bool) -> bool {
    let value = field(unit, key).map(|attribute| attribute.value.trim_matches('"'));
    value.is_some_and(|value| matches!((value, expected), ("true" | "1", true) | ("false" | "0", false)))
}

/// Where a unit stands: the way to its own fields, which are the outermost ones.
pub(super) fn place(unit: &Unit) -> Option<&[PathStep]> {
    let field = unit.attributes.iter().min_by_key(|attribute| attribute.path.len())?;
    field.path.split_last().map(|(_, place)| place)
}

/// A field of the unit itself. What stands deeper in it says nothing of it, whatever its name.
fn field<'a>(unit: &'a Unit, key: &str) -> Option<&'a Attribute> {
    let place = place(unit)?;
    let is_it = |attribute: &&Attribute| match attribute.path.split_last() {
        Some((PathStep::Key(last), inner)) => last == key && inner == place,
        _ => false,
    };
    unit.attributes.iter().find(is_it)
}
