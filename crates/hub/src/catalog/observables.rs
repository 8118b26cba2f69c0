//! What search finds an object by: the keys of its observables; and title and source for lists.

mod anew;
mod candidates;

use std::collections::BTreeSet;

use cresset_interop::observable::of_unit;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::units::Units;

pub use anew::{is_current, run as keep_current};
pub use candidates::candidates;

/// Keys of one object. They stand in its record, so that erasure finds each of them, and every list reads the record.
const KEYS_MAX: usize = 4_096;
/// The only key of an object with more: a search looks into it.
const MANY: &str = "many:";
/// Longest title.
const TITLE_CHARS_MAX: usize = 120;

/// The keys of an object.
pub fn of(units: &Units) -> Vec<String> {
    let mut keys = BTreeSet::new();
    for unit in units.iter() {
        keys.extend(of_unit(&unit).into_iter().map(|observable| observable.key()));
        if keys.len() > KEYS_MAX {
            return vec![MANY.to_owned()];
        }
    }
    keys.into_iter().collect()
}

/// The `info` of the container, without control characters. A title that mentions a victim is a unit of its own.
pub fn title(units: &Units) -> String {
    let may_have_it =
        |unit: &Unit| unit.kind == UnitKind::Container || (unit.kind == UnitKind::Other && unit.type_name == "info");
    let info = units.iter().filter(|unit| may_have_it(unit)).find_map(|unit| {
        let info = unit.attributes.iter().find(|attribute| ends_with(attribute, "info"))?;
        Some(text(info).unwrap_or_default())
    });
    info.unwrap_or_default().chars().filter(|c| !c.is_control()).take(TITLE_CHARS_MAX).collect()
}

/// The organisation that made the object, without control characters; empty if it does not say.
pub fn source(units: &Units) -> String {
    let container = units.iter().find(|unit| unit.kind == UnitKind::Container);
    let fields = container.iter().flat_map(|unit| &unit.attributes);
    let is_name = |attribute: &&Attribute| {
        let [.., PathStep::Key(owner), PathStep::Key(name)] = attribute.path.as_slice() else { return false };
        owner == "Orgc" && name == "name"
    };
    let name = fields.into_iter().find(is_name).and_then(text).unwrap_or_default();
    name.trim().chars().filter(|c| !c.is_control()).take(TITLE_CHARS_MAX).collect()
}

fn ends_with(attribute: &Attribute, key: &str) -> bool {
    matches!(attribute.path.last(), Some(PathStep::Key(last)) if last == key)
}

/// The text of a JSON string token.
fn text(attribute: &Attribute) -> Option<String> {
    serde_json::from_str(&attribute.value).ok()
}
