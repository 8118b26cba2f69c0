//! An analyst's answer about an own object: it becomes a tag in the document, as if it had been set at the source.

use std::collections::BTreeSet;

use cresset_interop::{CorrectError, Corrected, Correction, Format};
use cresset_policy::detectors::answering_element;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use thiserror::Error;

use super::OwnCase;
use crate::error::ServiceError;

/// The analyst's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// How the object is marked, where no label says so or one cannot be read.
    Label(Tlp),
    /// Whose identifiers these units hold; without positions, all that are asked about.
    Role {
        /// Positions in the document.
        units: BTreeSet<u32>,
        /// Whose.
        role: IdentifierRole,
    },
}

/// Applies an answer to the document of a case; `object` is the parsed document.
pub fn correct(
    format: &dyn Format,
    case: &OwnCase,
    native: &[u8],
    object: &CtiObject,
    answer: &Answer,
) -> Result<Corrected, AnswerError> {
    let correction = match answer {
        Answer::Label(tlp) => Correction::Label(*tlp),
        Answer::Role { units, role } => {
            let asked = case.units_of_unknown_role(object);
            let units = if units.is_empty() { &asked } else { units };
            if units.is_empty() {
                return Err(AnswerError::NotAsked);
            }
            Correction::Role { elements: elements(object, units)?, role: *role }
        }
    };
    Ok(format.correct(native, &correction)?)
}

/// The elements whose tags answer for these units.
fn elements(object: &CtiObject, units: &BTreeSet<u32>) -> Result<BTreeSet<ObjectUuid>, AnswerError> {
    if let Some(beyond) = units.iter().find(|position| **position as usize >= object.units.len()) {
        return Err(AnswerError::NoUnit(*beyond));
    }
    let units = object.units.numbered(units);
    units.map(|(at, unit)| element_of(object, &unit).ok_or(AnswerError::NoElement(at))).collect()
}

/// The element that takes the identifier-role tag for a unit: the unit's own element, or the object itself.
pub(super) fn element_of(object: &CtiObject, unit: &Unit) -> Option<ObjectUuid> {
    match answering_element(unit).last() {
        None => Some(object.uuid),
        Some(PathStep::Uuid(uuid)) => Some(ObjectUuid(*uuid)),
        Some(_) => None,
    }
}

/// Why an answer cannot be applied.
#[derive(Debug, Error)]
pub enum AnswerError {
    /// No such unit.
    #[error("the object has no unit #{0}")]
    NoUnit(u32),
    /// A unit that no tag can be set on.
    #[error("unit #{0} takes no tag that says so; correct it at the source")]
    NoElement(u32),
    /// No unit has an unknown identifier role.
    #[error("nothing of this object waits to hear whose it is")]
    NotAsked,
    /// The correction.
    #[error(transparent)]
    Correct(#[from] CorrectError),
}

impl From<AnswerError> for ServiceError {
    fn from(error: AnswerError) -> Self {
        Self::usage(error.to_string())
    }
}
