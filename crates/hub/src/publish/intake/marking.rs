//! The two steps that mark a parsed object of any format.
//!
//! One purpose opts a local object's values in to private matching (`protocol-spec/19-matching.md`). Other purposes are restrictions,
//! which dependent content inherits. This one is consent, and must not be inherited.

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::{Format, ParsedObject, Warning};
use cresset_policy::Engine;
use cresset_policy::detectors::{FileTexts, RepeatedValue};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, MarkingError, Pap, Tlp};

use crate::order::PublishParameters;
use crate::publish::{PublishError, Publisher};
use crate::review::RememberedAnswers;

/// Applies the source's default label, and any restrictions that the object's text indicates. Returns the text of its files.
pub(super) fn apply_labels(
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
pub(super) fn apply_detectors(
    service: &Publisher,
    format: &dyn Format,
    answers: &RememberedAnswers,
    parsed: &mut ParsedObject,
    files: &FileTexts,
) -> Result<(), PublishError> {
    let mut repeats = service.detectors().examine_with_files(format.schema(), &mut parsed.object, files)?;

    // Copies of ATT&CK word its copyright notice differently. A unit that inherits only that still goes to everybody.
    let object = &parsed.object;
    let is_limited = |marking: &Marking| !differs_only_in_licences(marking, &object.marking);
    repeats.listed.retain(|repeat| object.units.get(repeat.unit as usize).is_none_or(|unit| is_limited(&unit.marking)));
    if repeats.further > 0 && !object.units.markings().any(is_limited) {
        repeats.further = 0;
    }

    answers.apply_roles(format, &mut parsed.object);

    // Warn of each `listed` repeat of a restricted value, and once of all `further` ones.
    for RepeatedValue { unit, type_name, source, restriction } in repeats.listed {
        parsed.warnings.push(Warning::Repeats { unit, type_name, source_unit: source, restriction });
    }
    if repeats.further > 0 {
        parsed.warnings.push(Warning::MoreRepeats(repeats.further));
    }

    Ok(())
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

/// Whether the request or its saved plan opts in to private matching.
pub(in crate::publish) fn is_matching_requested(object: &CtiObject, parameters: &PublishParameters) -> bool {
    parameters.matchable
        || parameters.amendments.get(&(object.uuid, object.version)).is_some_and(|amended| amended.matchable)
}

pub(super) fn has_private_matching_purpose(object: &CtiObject) -> bool {
    object.units.markings().any(|marking| marking.purposes.contains(MATCHABLE_PURPOSE))
}

pub(in crate::publish) fn add_matching_purpose(object: &mut CtiObject) -> Result<(), PublishError> {
    let purposes = [MATCHABLE_PURPOSE.to_owned()].into();
    let purpose = Marking::stated(HandlingRules { purposes, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) });
    let purpose = purpose.map_err(marking_error)?;
    object.marking = object.marking.merge(&purpose);
    object.units.change(|unit| unit.marking = unit.marking.merge(&purpose));
    Ok(())
}

pub(super) fn remove_matching_purpose(object: &mut CtiObject) -> Result<(), PublishError> {
    if !has_private_matching_purpose(object) {
        return Ok(());
    }
    object.marking = marking_without_purpose(&object.marking).map_err(marking_error)?;
    let mut outcome = Ok(());
    object.units.change(|unit| match marking_without_purpose(&unit.marking) {
        Ok(marking) => unit.marking = marking,
        Err(error) => outcome = Err(error),
    });
    outcome.map_err(marking_error)
}

fn marking_without_purpose(marking: &Marking) -> Result<Marking, MarkingError> {
    Marking::stated(HandlingRules {
        releasable_to: marking.releasable_to.clone(),
        not_releasable_to: marking.not_releasable_to.clone(),
        not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
        groups: marking.groups.clone(),
        purposes: marking.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE).cloned().collect(),
        lawful_bases: marking.lawful_bases.clone(),
        classifications: marking.classifications.clone(),
        licences: marking.licences.clone(),
        languages: marking.languages.clone(),
        releasable_to_hubs: marking.releasable_to_hubs.clone(),
        ..**marking
    })
}

fn marking_error(error: MarkingError) -> PublishError {
    PublishError::Parse(error.into())
}
