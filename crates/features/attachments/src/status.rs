//! What the service tells about attachments.

use cresset_interop::attachment::Manifest;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};

/// An attachment as one reader sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Attachment {
    /// What policy shows of its manifest. Texts from other hubs are not trusted.
    pub manifest: Manifest,
    /// The hub that has its content; `None` if policy hides that.
    pub origin: Option<HubId>,
    /// When its manifest was stored here.
    pub stored_at: UnixSeconds,
    /// Whether the reader can have its content.
    pub availability: Availability,
}

/// Whether a reader can have the content of an attachment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It can be read now.
    Here,
    /// It is at its origin, and can be fetched.
    Absent,
    /// It is being fetched, also across restarts.
    Fetching {
        /// Content that is stored so far.
        bytes: u64,
        /// Why the fetch waits, if it does. It goes on by itself.
        problem: Option<Problem>,
    },
    /// The fetch has given up. Fetching again continues it.
    Failed {
        /// Content that is stored so far.
        bytes: u64,
        /// Why; it names the origin.
        problem: Problem,
    },
    /// Policy shows the manifest, and withholds the key from this hub or this reader.
    Withheld,
    /// This hub is its origin, and has lost the file.
    Missing,
}

/// Which attachments are listed, newest first.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// Only those about this object.
    pub about: Option<ObjectUuid>,
    /// How many visible ones are passed over.
    pub skip: usize,
    /// How many are listed at most.
    pub limit: usize,
}

/// What is wrong with own content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Its file is not there.
    Missing,
    /// Its file cannot be read, or does not match the manifest.
    Wrong,
}

/// Figures for the metrics page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Room that own content and uploads take.
    pub own_bytes: u64,
    /// Room that copies and fetches take.
    pub copy_bytes: u64,
    /// The configured limit for both.
    pub bytes_max: u64,
    /// Fetches that run or wait.
    pub fetching: u64,
    /// Fetches that have given up.
    pub failed: u64,
    /// Own attachments whose file was missing at the last look.
    pub missing: u64,
    /// Bytes of chunks that were served since the start.
    pub served_bytes: u64,
    /// Bytes of chunks that were received since the start.
    pub fetched_bytes: u64,
    /// Chunks and lists of digests that did not match their manifest, since the start.
    pub bad_chunks: u64,
    /// Copies that were deleted to make room, since the start.
    pub evicted: u64,
}
