//! Distinguishes an explicit PAP:AMBER from the default.

use cresset_protocol::object::cti::{Attribute, PathStep};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::units::Units;

use crate::values::labelling::Label;

/// Whether any tag of an event states PAP:AMBER, or the permitted actions of an IEP policy.
pub fn states_pap_amber(units: &Units) -> bool {
    let is_in_tag =
        |field: &&Attribute| field.path.iter().any(|step| matches!(step, PathStep::Key(key) if key.ends_with("Tag")));
    let states_it = |field: &Attribute| {
        serde_json::from_str::<String>(&field.value).is_ok_and(|name| match Label::from_tag(&name) {
            Label::Pap(pap) => pap == Pap::Amber,
            Label::Iep { field, .. } => field == "permitted_actions",
            _ => false,
        })
    };
    units.iter().any(|unit| unit.attributes.iter().filter(is_in_tag).any(states_it))
}
