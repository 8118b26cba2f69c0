//! Which stored documents have passed their markings on.

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRef;

/// What has been done since the start.
#[derive(Default)]
pub(crate) struct Progress {
    /// Versions that have passed their markings on, each with the documents that it has changed.
    pub(crate) done: HashMap<ObjectRef, BTreeSet<ObjectUuid>>,
    /// Versions that were given to the log and may not be stored yet.
    pub(crate) issued: HashMap<ObjectUuid, ObjectVersion>,
    /// For each document, the size of the log when it was last marked.
    pub(crate) marked_at: HashMap<ObjectUuid, u64>,
}

impl Progress {
    /// Whether a document was marked after the version at this index was stored. Otherwise each file of a request would have every
    /// related one marked again.
    pub(crate) fn has_seen(&self, document: &ObjectUuid, index: u64) -> bool {
        self.marked_at.get(document).is_some_and(|size| *size > index)
    }
}
