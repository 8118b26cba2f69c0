//! The marking purpose that opts a local object's values in to private matching (`protocol-spec/19-matching.md`).
//!
//! Other purposes are restrictions, which dependent content inherits. This one is consent, and must not be inherited.

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HandlingRules, Marking, MarkingError, Pap, Tlp};

use crate::order::PublishParameters;
use crate::publish::PublishError;

/// Whether the request or its saved plan opts in to private matching.
pub(in crate::publish) fn is_requested(object: &CtiObject, parameters: &PublishParameters) -> bool {
    parameters.matchable
        || parameters.amendments.get(&(object.uuid, object.version)).is_some_and(|amended| amended.matchable)
}

pub(in crate::publish) fn has_private_matching_purpose(object: &CtiObject) -> bool {
    object.units.markings().any(|marking| marking.purposes.contains(MATCHABLE_PURPOSE))
}

pub(in crate::publish) fn add_purpose(object: &mut CtiObject) -> Result<(), PublishError> {
    let purposes = [MATCHABLE_PURPOSE.to_owned()].into();
    let purpose = Marking::stated(HandlingRules { purposes, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) });
    let purpose = purpose.map_err(marking_error)?;
    object.marking = object.marking.merge(&purpose);
    object.units.change(|unit| unit.marking = unit.marking.merge(&purpose));
    Ok(())
}

pub(in crate::publish) fn remove_purpose(object: &mut CtiObject) -> Result<(), PublishError> {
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
