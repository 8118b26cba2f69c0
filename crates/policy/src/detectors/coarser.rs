//! Coarser forms beside the identifiers that may have to leave in one. Before the attribute tree commits to the object: later
//! nobody can add them.

use std::mem::take;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::{CoarserForm, address_of};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::schema::{Schema, UnitRole};

use super::Detectors;
use super::field::{identifier, text};

/// Adds every form that a value has. What is not one value of a known kind has none but a pseudonym, and that only if the unit is about it.
pub(super) fn add(schema: &dyn Schema, unit: &mut Unit, object: &ObjectUuid, detectors: &Detectors) {
    let subject = identifier(schema, unit).map(|attribute| attribute.path.clone());
    let is_proposal = schema.unit_role(unit) == UnitRole::Proposal;
    for attribute in take(&mut unit.attributes) {
        let is_subject = subject.as_ref() == Some(&attribute.path);
        // A moment that a unit is about is somebody's date of birth, which stays the same by the day.
        let is_of_time = |form: &CoarserForm| matches!(form, CoarserForm::Hour | CoarserForm::Day);
        // Anybody can propose candidates for an event, and would see which one comes out as the victim's pseudonym.
        let is_guess = |form: &CoarserForm| *form == CoarserForm::Pseudonym && is_proposal;
        let forms = CoarserForm::ALL.into_iter().filter(|form| is_of_time(form) != is_subject && !is_guess(form));
        let forms =
            forms.filter_map(|form| Some(beside(&attribute, form, coarser(form, &attribute, object, detectors)?)));
        let forms: Vec<Attribute> = forms.collect();
        unit.attributes.push(attribute);
        unit.attributes.extend(forms);
    }
}

fn coarser(form: CoarserForm, attribute: &Attribute, object: &ObjectUuid, detectors: &Detectors) -> Option<String> {
    let holder = || detectors.networks.holder(address_of(&attribute.value)?);
    match form {
        CoarserForm::AutonomousSystem => Some(format!("\"AS{}\"", holder()?.autonomous_system)),
        CoarserForm::Country => Some(format!("\"{}\"", holder()?.country)),
        CoarserForm::Pseudonym => {
            let identifier = text(attribute).filter(|text| !text.is_empty())?;
            Some(format!("\"{}\"", detectors.pseudonyms.as_ref()?.of(object, &identifier)))
        }
        _ => form.of(&attribute.value),
    }
}

fn beside(attribute: &Attribute, form: CoarserForm, value: String) -> Attribute {
    Attribute { path: [attribute.path.as_slice(), &[PathStep::Coarser(form)]].concat(), value }
}
