//! The two steps that mark a parsed object of any format.

use cresset_interop::{Format, ParsedObject, Warning};
use cresset_policy::Engine;
use cresset_policy::detectors::{FileTexts, RepeatedValue};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};

use crate::publish::{PublishError, Publisher};
use crate::review::RememberedAnswers;

/// Applies the source's default label, and any restrictions that the object's text indicates. Returns the text of its files.
pub(in crate::publish) fn apply_labels(
    engine: &Engine,
    format: &dyn Format,
    answers: &RememberedAnswers,
    parsed: &mut ParsedObject,
) -> Result<FileTexts, PublishError> {
    engine.label(&mut parsed.object);
    answers.apply_text_restrictions(format, parsed).map_err(PublishError::Parse)
}

/// Runs the detectors, which split units, and warns of units that are restricted because they repeat a restricted
/// value.
pub(in crate::publish) fn apply_detectors(
    service: &Publisher,
    format: &dyn Format,
    answers: &RememberedAnswers,
    parsed: &mut ParsedObject,
    files: &FileTexts,
) -> Result<(), PublishError> {
    let mut repeats = service.detectors.examine_with_files(format.schema(), &mut parsed.object, files)?;

    // Copies of ATT&CK word its copyright notice differently. A unit that inherits only that still goes to everybody.
    let object = &parsed.object;
    let is_limited = |marking: &Marking| !differs_only_in_licences(marking, &object.marking);
    repeats.listed.retain(|repeat| object.units.get(repeat.unit as usize).is_none_or(|unit| is_limited(&unit.marking)));
    if repeats.further > 0 && !object.units.markings().any(is_limited) {
        repeats.further = 0;
    }

    answers.apply_roles(format, &mut parsed.object);

    add_repeat_warnings(parsed, repeats.listed, repeats.further);
    Ok(())
}

/// Warns of each `listed` repeat of a restricted value, and once of all `further` ones.
fn add_repeat_warnings(parsed: &mut ParsedObject, listed: Vec<RepeatedValue>, further: usize) {
    for RepeatedValue { unit, type_name, source, restriction } in listed {
        parsed.warnings.push(Warning::Repeats { unit, type_name, source_unit: source, restriction });
    }
    if further > 0 {
        parsed.warnings.push(Warning::MoreRepeats(further));
    }
}

fn differs_only_in_licences(marking: &Marking, container: &Marking) -> bool {
    let notice = HandlingRules {
        licences: marking.licences.clone(),
        identifier_role: Some(IdentifierRole::Attacker),
        pap: Pap::Clear,
        ..HandlingRules::new(Tlp::Clear)
    };
    Marking::stated(notice).is_ok_and(|notice| container.merge(&notice).at_least_as_strict_as(marking))
}
