//! A review answer about a missing or unreadable marking definition applies to every document that refers to that definition.

use cresset_interop::{Warning, stix};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use super::propagate;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::intake::related::rows;

/// The TLP levels that a reviewer has assigned to marking definitions.
#[derive(Debug, Default)]
pub struct MarkingAnswers(Vec<(ObjectUuid, Tlp)>);

impl MarkingAnswers {
    /// Extracts the answers from a corrected document. Only its own definitions and those that the original's `warnings` call missing
    /// are included, so that a correction cannot override a stored definition.
    pub fn from_correction(corrected: &[u8], warnings: &[Warning]) -> Self {
        let mut answers = Vec::new();
        for (id, tlp) in stix::answers_in(corrected) {
            let is_missing = warnings.contains(&Warning::MissingDefinition { id: id.clone() });
            if (is_missing || stix::contains_object(corrected, &id))
                && let Some((_, uuid)) = id.rsplit_once("--")
                && let Ok(definition) = ObjectUuid::parse_hyphenated(uuid)
            {
                answers.push((definition, tlp));
            }
        }
        Self(answers)
    }

    /// Stores the answers, which apply from now on.
    pub fn save(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self
            .0
            .iter()
            .try_for_each(|(definition, tlp)| rows::set_reviewed_marking_tlp(&service.store, definition, Some(*tlp)))?)
    }

    /// Removes the answers after the corrected document was rejected.
    pub fn discard(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self
            .0
            .iter()
            .try_for_each(|(definition, _)| rows::set_reviewed_marking_tlp(&service.store, definition, None))?)
    }

    /// Publishes the documents that were waiting for these answers, except `answered`. Blocks.
    pub fn publish_documents_awaiting_answers(
        &self,
        service: &Publisher,
        answered: &ObjectUuid,
    ) -> Result<(), ServiceError> {
        self.0.iter().try_for_each(|(definition, _)| propagate::propagate_review_answer(service, *definition, answered))
    }
}
