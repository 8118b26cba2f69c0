//! What the propagation of markings keeps in memory: opened STIX documents, their ids, and its progress.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cresset_interop::stix::graph::Graph;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::units::Units;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use crate::publish::ObjectLocks;

const CACHE_BYTES_MAX: u64 = 64 << 20;

const ID_CACHE_BYTES_MAX: u64 = 32 << 20;

/// In-memory state for propagating markings between STIX documents.
#[derive(Default)]
pub(crate) struct PropagationState {
    pub(crate) opened: StixDocumentCache,
    pub(crate) id_sets: IdCache,
    /// Never held during I/O: a change that reaches thousands of documents must not keep other requests waiting.
    pub(crate) progress: Mutex<PropagationProgress>,
    /// Documents whose markings are being propagated. Lock this before `marking_locks`.
    pub(crate) propagation_locks: ObjectLocks,
    /// Documents that are being marked again.
    pub(crate) marking_locks: ObjectLocks,
}

pub(crate) struct OpenedStixDocument {
    pub(crate) graph: Graph,
    pub(crate) units: Units,
}

/// Opened documents. They are reached through live records only, and dropped when anything is withdrawn or erased.
pub(crate) struct StixDocumentCache(pub(super) moka::sync::Cache<ObjectRef, Arc<OpenedStixDocument>>);

impl Default for StixDocumentCache {
    fn default() -> Self {
        let bytes = |_: &ObjectRef, content: &Arc<OpenedStixDocument>| {
            (2 * content.units.octets()).try_into().unwrap_or(u32::MAX)
        };
        Self(moka::sync::Cache::builder().max_capacity(CACHE_BYTES_MAX).weigher(bytes).build())
    }
}

impl StixDocumentCache {
    pub(crate) fn clear(&self) {
        self.0.invalidate_all();
        self.0.run_pending_tasks();
    }
}

/// A kind of id set cached per document, which avoids reopening the many documents that share an author or technique.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum IdSet {
    Independent,
    Local,
    Raised,
}

pub(crate) struct IdCache(pub(super) moka::sync::Cache<(ObjectRef, IdSet), Arc<HashSet<ObjectUuid>>>);

impl Default for IdCache {
    fn default() -> Self {
        let bytes = |_: &(ObjectRef, IdSet), ids: &Arc<HashSet<ObjectUuid>>| {
            (size_of::<ObjectRef>() + ids.capacity() * size_of::<ObjectUuid>()).try_into().unwrap_or(u32::MAX)
        };
        Self(moka::sync::Cache::builder().max_capacity(ID_CACHE_BYTES_MAX).weigher(bytes).build())
    }
}

impl IdCache {
    pub(crate) fn invalidate_object(&self, object: ObjectRef) {
        [IdSet::Independent, IdSet::Local, IdSet::Raised].into_iter().for_each(|set| self.0.invalidate(&(object, set)));
    }
}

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
