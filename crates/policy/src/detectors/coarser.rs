//! Adds generalised forms of sensitive identifiers. They must be added before the attribute tree commits to the object.

use std::mem::take;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::{CoarserForm, address_of};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::schema::{Schema, UnitRole};

use super::Detectors;
use super::field::{decode_text, find_indicator_or_proposal_value};

/// Adds generalised values to a unit: a network, mail domain or pseudonym for its main value, and the hour and day of each time.
pub(super) fn add_coarser_forms(schema: &dyn Schema, unit: &mut Unit, object: &ObjectUuid, detectors: &Detectors) {
    let subject = find_indicator_or_proposal_value(schema, unit).map(|attribute| attribute.path.clone());
    let is_proposal = schema.unit_role(unit) == UnitRole::Proposal;

    for attribute in take(&mut unit.attributes) {
        let is_subject = subject.as_ref() == Some(&attribute.path);
        let mut forms = Vec::new();
        for form in CoarserForm::ALL {
            if is_form_suited_to_field(form, is_subject)
                // Proposals get no pseudonym: anyone could propose guesses and see which one matches the victim's.
                && !(form == CoarserForm::Pseudonym && is_proposal)
                && let Some(value) = generalise_value(form, &attribute, object, detectors)
            {
                forms.push(build_coarser_attribute(&attribute, form, value));
            }
        }

        unit.attributes.push(attribute);
        unit.attributes.extend(forms);
    }
}

/// Whether `form` suits a unit's main value (its subject), or one of its other fields.
fn is_form_suited_to_field(form: CoarserForm, is_subject: bool) -> bool {
    match form {
        // A date that is a unit's main value is a date of birth, which rounding to the hour or day would not hide.
        CoarserForm::Hour | CoarserForm::Day => !is_subject,
        _ => is_subject,
    }
}

fn generalise_value(
    form: CoarserForm,
    attribute: &Attribute,
    object: &ObjectUuid,
    detectors: &Detectors,
) -> Option<String> {
    let holder = || detectors.networks.holder(address_of(&attribute.value)?);
    match form {
        CoarserForm::AutonomousSystem => Some(format!("\"AS{}\"", holder()?.autonomous_system)),
        CoarserForm::Country => Some(format!("\"{}\"", holder()?.country)),
        CoarserForm::Pseudonym => {
            let identifier = decode_text(attribute).filter(|text| !text.is_empty())?;
            Some(format!("\"{}\"", detectors.pseudonyms.as_ref()?.derive_pseudonym(object, &identifier)))
        }
        _ => form.of(&attribute.value),
    }
}

fn build_coarser_attribute(attribute: &Attribute, form: CoarserForm, value: String) -> Attribute {
    Attribute { path: [attribute.path.as_slice(), &[PathStep::Coarser(form)]].concat(), value }
}
