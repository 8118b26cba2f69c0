//! One review answer settles a marking definition that is missing or cannot be read, for every document that refers to it.

use cresset_interop::{Warning, stix};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use super::follow;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::related::rows;

/// What a reviewer has said about marking definitions.
#[derive(Debug, Default)]
pub struct MarkingAnswers(Vec<(ObjectUuid, Tlp)>);

impl MarkingAnswers {
    /// The answers in a corrected document of any format. `warnings` are those of the document before: a correction cannot know which
    /// definitions are stored, and must not answer for those.
    pub fn of(corrected: &[u8], warnings: &[Warning]) -> Self {
        let asked = warnings.iter().filter_map(|warning| match warning {
            Warning::MissingDefinition { id } | Warning::UnknownDefinition { id } => Some(id),
            _ => None,
        });
        let asked = Vec::from_iter(asked);
        if asked.is_empty() {
            return Self::default();
        }
        let answers = stix::answers_in(corrected);
        let answer =
            |id: &String| Some((ObjectUuid::parse_hyphenated(id.rsplit_once("--")?.1).ok()?, *answers.get(id)?));
        Self(asked.into_iter().filter_map(answer).collect())
    }

    /// Stores them, so that they count from now on.
    pub fn save(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self.0.iter().try_for_each(|(definition, tlp)| rows::set_answer(&service.store, definition, Some(*tlp)))?)
    }

    /// Removes them again, after the answered document was refused.
    pub fn discard(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self.0.iter().try_for_each(|(definition, _)| rows::set_answer(&service.store, definition, None))?)
    }

    /// Publishes the documents that have waited for them, but for the answered one. It blocks.
    pub fn release_waiting(&self, service: &Publisher, answered: &ObjectUuid) -> Result<(), ServiceError> {
        self.0.iter().try_for_each(|(definition, _)| follow::after_answer(service, *definition, answered))
    }
}
