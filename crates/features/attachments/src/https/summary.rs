//! An attachment as JSON and pages show it.

use cresset_interop::attachment::Manifest;
use serde::{Deserialize, Serialize};

use crate::service::Attachments;
use crate::status::{Attachment, Availability};

cresset_hub::states! {
    /// Whether the content of an attachment can be had.
    ContentState {
        /// It can be read now.
        Here = "here",
        /// It is at its origin.
        Absent = "absent",
        /// It is on its way.
        Fetching = "fetching",
        /// The fetch has given up; asking again continues it.
        Failed = "failed",
        /// Policy shows the manifest without the key.
        Withheld = "withheld",
        /// This hub is its origin, and has lost the file.
        Missing = "missing",
    }
}

/// One attachment. Its texts may be another hub's.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// What policy shows of its manifest.
    #[serde(flatten)]
    pub manifest: Manifest,
    /// Country and domain of the hub that has its content, unless policy hides that.
    pub origin: Option<String>,
    /// When its manifest was stored here, in POSIX seconds.
    pub stored_at: u64,
    /// Where its content is.
    pub state: ContentState,
    /// Bytes of the content that are at this hub.
    pub bytes_here: u64,
    /// Why the fetch waits or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// What an operator can do about that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Attachments {
    /// Names the origin of an attachment, and flattens its state.
    pub fn summary(&self, attachment: Attachment) -> Summary {
        let Attachment { manifest, origin, stored_at, availability } = attachment;
        let (state, bytes_here, problem) = match availability {
            Availability::Here => (ContentState::Here, manifest.size, None),
            Availability::Absent => (ContentState::Absent, 0, None),
            Availability::Fetching { bytes, problem } => (ContentState::Fetching, bytes, problem),
            Availability::Failed { bytes, problem } => (ContentState::Failed, bytes, Some(problem)),
            Availability::Withheld => (ContentState::Withheld, 0, None),
            Availability::Missing => (ContentState::Missing, 0, None),
        };
        let (problem, hint) = problem.map_or((None, None), |problem| (Some(problem.message), problem.hint));
        let origin = origin.map(|origin| self.context.name_of(&origin));
        Summary { manifest, origin, stored_at: stored_at.0, state, bytes_here, problem, hint }
    }
}
