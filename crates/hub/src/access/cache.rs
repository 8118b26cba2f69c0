//! Caches the summaries of objects, and what gateways derive from them.
//!
//! Policy decisions are not cached: every read asks the engine.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_policy::{MarkingClass, Obligation};
use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Pap;
use cresset_provenance::objects::ObjectRef;

use super::handle::ObjectHandle;
use crate::catalog::CatalogSummary;

/// Cache capacity: enough for the summaries and list entries of about 30,000 typical events.
const CACHE_BYTES_MAX: u64 = 96 << 20;
/// Estimated memory overhead of a cache entry, of a marking class, and of a tag or memo.
const ENTRY_BYTES: usize = 768;
const CLASS_BYTES: usize = size_of::<MarkingClass>() + 64;
const ITEM_BYTES: usize = 96;
const MEMOS_MAX: usize = 16;

/// For each distinct marking in an object, the redaction obligations under which its parts are shown; `None` if they are hidden.
pub(super) type ClassVerdicts = Vec<Option<BTreeSet<Obligation>>>;

/// Identifies the visible part of an object: the policy verdict, and the digest of the asset filter's result.
pub(super) type MemoKey = (ClassVerdicts, Option<[u8; 32]>);

/// A value that is derived from the visible part of an object and cached with it.
pub trait Memo: Any + Send + Sync {
    /// Heap memory used by the value.
    fn heap_bytes(&self) -> usize;
}

/// What policy needs to know about one version of an object.
pub(super) struct ObjectProfile {
    object: ObjectRef,
    is_draft: bool,
    pub(super) redaction: Option<u64>,
    pub(super) summary: CatalogSummary,
    /// The kind of object, derived from its labels and source.
    pub(super) kind: ObjectKind,
    /// The operator's replacement for an assumed PAP:AMBER.
    pub(super) default_pap: Option<Pap>,
    /// The country of its origin, if it came by transfer.
    pub(super) imported_from: Option<Country>,
    memos: parking_lot::Mutex<Vec<(MemoKey, Arc<dyn Memo>)>>,
}

/// A size-limited cache with at most one published version and one draft per object.
pub(super) struct ProfileCache(moka::sync::Cache<(ObjectUuid, bool), Arc<ObjectProfile>>);

impl Default for ProfileCache {
    fn default() -> Self {
        let cache = moka::sync::Cache::builder().max_capacity(CACHE_BYTES_MAX);
        Self(
            cache
                .weigher(|_, profile: &Arc<ObjectProfile>| profile.estimate_bytes().try_into().unwrap_or(u32::MAX))
                .build(),
        )
    }
}

impl ProfileCache {
    pub(super) fn get(&self, handle: &ObjectHandle) -> Option<Arc<ObjectProfile>> {
        let cached = self.0.get(&(handle.object.uuid, handle.is_draft()));
        cached.filter(|cached| cached.object == handle.object && cached.redaction == handle.redaction_id())
    }

    /// Caches a profile, or updates its weight.
    pub(super) fn insert(&self, profile: &Arc<ObjectProfile>) {
        self.0.insert((profile.object.uuid, profile.is_draft), profile.clone());
    }

    pub(super) fn remove(&self, object: &ObjectUuid) {
        self.0.invalidate(&(*object, false));
        self.0.invalidate(&(*object, true));
    }

    /// Whether the cache is empty, after freeing the entries that were removed or evicted.
    pub(super) fn flush_and_check_empty(&self) -> bool {
        self.0.run_pending_tasks();
        self.0.entry_count() == 0
    }
}

impl ObjectProfile {
    pub(super) fn new(
        handle: &ObjectHandle,
        mut summary: CatalogSummary,
        kind: ObjectKind,
        default_pap: Option<Pap>,
        imported_from: Option<Country>,
    ) -> Self {
        // The cache does not weigh spare capacity, which would be over half of a small object's profile.
        summary.classes.shrink_to_fit();
        summary.tags.shrink_to_fit();
        if let Some(authorship) = &mut summary.authorship {
            authorship.dates.shrink_to_fit();
        }

        Self {
            object: handle.object,
            is_draft: handle.is_draft(),
            redaction: handle.redaction_id(),
            summary,
            kind,
            default_pap,
            imported_from,
            memos: parking_lot::Mutex::default(),
        }
    }

    pub(super) fn has_memos(&self) -> bool {
        !self.memos.lock().is_empty()
    }

    pub(super) fn find_memo<T: Memo>(&self, verdict: &ClassVerdicts, narrowing: Option<[u8; 32]>) -> Option<Arc<T>> {
        let memos = self.memos.lock();
        let mut found = memos.iter().filter(|(key, _)| key.0 == *verdict && key.1 == narrowing);
        found.find_map(|(_, memo)| (memo.clone() as Arc<dyn Any + Send + Sync>).downcast().ok())
    }

    pub(super) fn add_memo(&self, key: MemoKey, memo: Arc<dyn Memo>) {
        let mut memos = self.memos.lock();
        if memos.len() >= MEMOS_MAX {
            // Evict memos specific to one constituent before those that many readers share.
            let oldest = memos.iter().position(|(other_key, _)| other_key.1.is_some()).unwrap_or(0);
            memos.remove(oldest);
        }
        memos.push((key, memo));
    }

    fn estimate_bytes(&self) -> usize {
        let CatalogSummary { title, source, source_name, classes, tags, .. } = &self.summary;
        let texts = title.len() + source_name.len() + source.as_ref().map_or(0, String::len);
        let tags: usize = tags.iter().map(|tag| ITEM_BYTES + tag.name.len()).sum();
        let memos = self.memos.lock();
        let memos = memos.iter().map(|(shown, memo)| ITEM_BYTES + size_of_val(shown.0.as_slice()) + memo.heap_bytes());
        ENTRY_BYTES + classes.len() * CLASS_BYTES + texts + tags + memos.sum::<usize>()
    }
}
