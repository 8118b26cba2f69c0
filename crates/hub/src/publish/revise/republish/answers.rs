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
    /// Extracts the answers from a corrected document. Only definitions named in the original's `warnings` are included, so that a
    /// correction cannot override a stored definition.
    pub fn from_correction(corrected: &[u8], warnings: &[Warning]) -> Self {
        let questioned_ids = warnings.iter().filter_map(|warning| match warning {
            Warning::MissingDefinition { id } | Warning::UnknownDefinition { id } => Some(id),
            _ => None,
        });
        let questioned_ids = Vec::from_iter(questioned_ids);
        if questioned_ids.is_empty() {
            return Self::default();
        }

        let answers = stix::answers_in(corrected);
        let answer =
            |id: &String| Some((ObjectUuid::parse_hyphenated(id.rsplit_once("--")?.1).ok()?, *answers.get(id)?));
        Self(questioned_ids.into_iter().filter_map(answer).collect())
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
