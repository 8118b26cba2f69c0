//! The representation of an attachment in JSON responses and pages.

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::attachment::Manifest;
use serde::{Deserialize, Serialize};

use crate::service::AttachmentService;
use crate::status::{Attachment, AttachmentSelection, ContentAvailability};

cresset_hub::states! {
    /// The availability of an attachment's content at this hub.
    ContentState {
        /// The content is stored here and can be read.
        Here = "here",
        /// The content has not been fetched from its origin.
        Absent = "absent",
        /// The content is being fetched.
        Fetching = "fetching",
        /// The fetch failed. Requesting the content again resumes it.
        Failed = "failed",
        /// Policy shows the manifest but withholds the content key.
        Withheld = "withheld",
        /// This hub is its origin, and has lost the file.
        Missing = "missing",
    }
}

/// An attachment and its state. The text fields may come from another hub and are untrusted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AttachmentSummary {
    /// The manifest, as far as policy lets the reader see it.
    #[serde(flatten)]
    pub manifest: Manifest,
    /// Country and domain of the hub that has its content, unless policy hides that.
    pub origin: Option<String>,
    /// When its manifest was stored here, in POSIX seconds.
    pub stored_at: u64,
    /// The availability of the content.
    pub state: ContentState,
    /// Bytes of the content that are at this hub.
    pub bytes_here: u64,
    /// Why the fetch waits or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// How an operator can fix `problem`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl AttachmentService {
    /// Like [`Self::list`], as summaries.
    pub fn list_summaries(
        &self,
        reader: &Reader<'_>,
        selection: AttachmentSelection,
    ) -> Result<Vec<AttachmentSummary>, ServiceError> {
        Ok(self.list(reader, selection)?.into_iter().map(|one| self.summarise(one)).collect())
    }

    /// Builds the summary, resolving the origin's name and flattening the state.
    pub fn summarise(&self, attachment: Attachment) -> AttachmentSummary {
        let Attachment { manifest, origin, stored_at, availability } = attachment;
        let (state, bytes_here, problem) = match availability {
            ContentAvailability::Here => (ContentState::Here, manifest.size, None),
            ContentAvailability::Absent => (ContentState::Absent, 0, None),
            ContentAvailability::Fetching { bytes, problem } => (ContentState::Fetching, bytes, problem),
            ContentAvailability::Failed { bytes, problem } => (ContentState::Failed, bytes, Some(problem)),
            ContentAvailability::Withheld => (ContentState::Withheld, 0, None),
            ContentAvailability::Missing => (ContentState::Missing, 0, None),
        };
        let (problem, hint) = problem.map_or((None, None), |problem| (Some(problem.message), problem.hint));
        let origin = origin.map(|origin| self.context.hub_name(&origin));
        AttachmentSummary { manifest, origin, stored_at: stored_at.0, state, bytes_here, problem, hint }
    }
}
