//! Status types of the attachment service.

use cresset_interop::attachment::Manifest;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};

/// An attachment as one reader sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Attachment {
    /// The manifest, as far as policy lets the reader see it. Text from other hubs is untrusted.
    pub manifest: Manifest,
    /// The hub that has its content; `None` if policy hides that.
    pub origin: Option<HubId>,
    /// When its manifest was stored here.
    pub stored_at: UnixSeconds,
    /// Whether the content is available to the reader.
    pub availability: ContentAvailability,
}

/// Whether an attachment's content is available to a reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentAvailability {
    /// The content is stored here and can be read.
    Here,
    /// The content can be fetched from its origin.
    Absent,
    /// The content is being fetched. The fetch survives restarts.
    Fetching {
        /// Bytes stored so far.
        bytes: u64,
        /// Why the fetch is waiting, if it is. It resumes automatically.
        problem: Option<Problem>,
    },
    /// The fetch failed. Fetching again resumes it.
    Failed {
        /// Bytes stored so far.
        bytes: u64,
        /// The cause, which names the origin hub.
        problem: Problem,
    },
    /// Policy shows the manifest, and withholds the key from this hub or this reader.
    Withheld,
    /// This hub is its origin, and has lost the file.
    Missing,
}

/// Which attachments are listed, newest first.
#[derive(Clone, Copy, Debug)]
pub struct AttachmentSelection {
    /// Only attachments about this object.
    pub about: Option<ObjectUuid>,
    /// The number of visible attachments to skip.
    pub skip: usize,
    /// The maximum number to list.
    pub limit: usize,
}

/// A problem with the file of an attachment that was added at this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentDamage {
    /// The file is missing.
    Missing,
    /// Its file cannot be read, or does not match the manifest.
    Wrong,
}

/// Metrics of the attachment service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachmentMetrics {
    /// Disk space used by this hub's own attachments and uploads.
    pub own_bytes: u64,
    /// Disk space used by fetched copies and partial fetches.
    pub copy_bytes: u64,
    /// The configured limit on total disk space.
    pub bytes_max: u64,
    /// Fetches that run or wait.
    pub fetching: u64,
    /// Fetches that have failed.
    pub failed: u64,
    /// This hub's attachments whose file was missing at the last check.
    pub missing: u64,
    /// Bytes of chunks that were served since the start.
    pub served_bytes: u64,
    /// Bytes of chunks that were received since the start.
    pub fetched_bytes: u64,
    /// Chunks and lists of digests that did not match their manifest, since the start.
    pub bad_chunks: u64,
    /// Copies evicted to free disk space since the start.
    pub evicted: u64,
}
