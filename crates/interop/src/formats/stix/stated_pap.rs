//! Distinguishes a PAP:AMBER that a STIX marking states from the default.

use std::collections::BTreeSet;

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::units::Units;

use super::definition;
use super::document::DocumentShape;
use crate::values::fields::text;
use crate::values::json::keys;
use crate::values::labelling::{Label, StatedHandling};

const DEFINITION: &str = "marking-definition";
/// How the id of a definition begins as a JSON string.
const DEFINITION_ID_START: &str = "\"marking-definition--";

/// The term of use by which recipients learn of a PAP:AMBER that only another document states.
pub(super) const INHERITED_PAP_AMBER: &str = "inherits PAP:AMBER from another STIX document";

/// Whether a STIX document states PAP:AMBER in a marking, inherits it from another document, or may state it because a
/// marking's definition was sent in another document. `false` for other formats.
pub fn markings_may_state_pap_amber(units: &Units) -> bool {
    let shapes = [DocumentShape::Bundle, DocumentShape::List, DocumentShape::Object].map(DocumentShape::name);
    if !units
        .of_kind(UnitKind::Container)
        .next()
        .is_some_and(|container| shapes.contains(&container.type_name.as_str()))
    {
        return false;
    }

    if units.markings().any(|marking| marking.licences.contains(INHERITED_PAP_AMBER)) {
        return true;
    }

    let mut referenced = BTreeSet::new();
    let mut defined = BTreeSet::new();
    for unit in units.iter() {
        if unit.type_name == DEFINITION && names_pap_amber(&unit) {
            return true;
        }

        for field in unit.attributes.iter().filter(|field| field.value.starts_with(DEFINITION_ID_START)) {
            let ids = if field.last_key() == "id" { &mut defined } else { &mut referenced };
            let id = field.value.trim_matches('"');
            if !ids.contains(id) {
                ids.insert(id.to_owned());
            }
        }
    }

    referenced.iter().any(|id| match definition::handling_for_id(id) {
        Some(meaning) => meaning.pap == Some(Pap::Amber),
        None => !defined.contains(id),
    })
}

/// Whether a unit has a PAP:AMBER that other STIX objects can inherit: from a definition, a well-known marking, a
/// label, or another document.
pub(super) fn unit_marks_pap_amber(unit: &Unit) -> bool {
    unit.marking.licences.contains(INHERITED_PAP_AMBER)
        || (unit.type_name == DEFINITION && names_pap_amber(unit))
        || unit.attributes.iter().any(field_marks_pap_amber)
}

fn field_marks_pap_amber(field: &Attribute) -> bool {
    let stated = if field.value.starts_with(DEFINITION_ID_START) {
        definition::handling_for_id(field.value.trim_matches('"'))
    } else if field.last_key() == "labels" {
        text(field).map(|label| StatedHandling::from_tag(&label))
    } else {
        None
    };
    stated.is_some_and(|stated| stated.pap == Some(Pap::Amber))
}

/// Whether a definition names PAP:AMBER in any form, or has the permitted actions of an IEP policy.
fn names_pap_amber(definition: &Unit) -> bool {
    // Whether a definition has `pap` as its type or as a key.
    let is_pap =
        |name: &str| name.trim_matches('"').rsplit('_').next().is_some_and(|word| word.eq_ignore_ascii_case("pap"));
    let is_about_pap = definition.attributes.iter().any(|field| is_pap(&field.value) || keys(field).any(is_pap));

    definition.attributes.iter().any(|field| {
        let key = field.last_key();
        let text = serde_json::from_str::<String>(&field.value).unwrap_or_default();
        (is_about_pap && text.eq_ignore_ascii_case("amber"))
            || key == "permitted_actions"
            || matches!(Label::from_tag(&text), Label::Iep { field: "permitted_actions", .. })
            || Label::find_non_tlp_tags(&text).contains(&Pap::Amber.label())
    })
}
