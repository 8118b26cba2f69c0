//! Tracks which stored STIX documents have had their markings propagated.

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRef;

#[derive(Default)]
pub(crate) struct PropagationProgress {
    /// Versions whose markings have been propagated, with the documents that changed as a result.
    pub(crate) done: HashMap<ObjectRef, BTreeSet<ObjectUuid>>,
    /// Versions that were given to the log and may not be stored yet.
    pub(crate) issued: HashMap<ObjectUuid, ObjectVersion>,
    /// For each document, the size of the log when it was last marked.
    pub(crate) marked_at: HashMap<ObjectUuid, u64>,
}

impl PropagationProgress {
    /// Whether a document was re-marked after the version at `index` was stored. Avoids repeating that for each file of a request.
    pub(crate) fn was_marked_after(&self, document: &ObjectUuid, index: u64) -> bool {
        self.marked_at.get(document).is_some_and(|size| *size > index)
    }
}
