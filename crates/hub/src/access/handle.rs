//! Names a version of an object without disclosing its content, and caches its summary and what gateways derive from
//! it.
//!
//! Policy decisions are not cached: every read asks the engine.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_policy::{MarkingClass, Obligation};
use cresset_protocol::ids::{Country, HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::Pap;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use crate::catalog::ownership::is_locally_redacted_copy;
use crate::catalog::{CatalogSummary, has_purpose};

/// Cache capacity: enough for the summaries and list entries of about 30,000 typical events.
const CACHE_BYTES_MAX: u64 = 96 << 20;
/// Estimated memory overhead of a cache entry, of a marking class, and of a tag or memo.
const ENTRY_BYTES: usize = 768;
const CLASS_BYTES: usize = size_of::<MarkingClass>() + 64;
const ITEM_BYTES: usize = 96;
const MEMOS_MAX: usize = 16;

/// Identifies an object version for a [`Reader`](super::Reader). A handle does not imply permission to read the object.
#[derive(Clone, Debug)]
pub struct ObjectHandle {
    /// Its UUID, version and leaf.
    pub object: ObjectRef,
    /// The hub that published it.
    pub origin: HubId,
    /// When it was stored here.
    pub stored: UnixSeconds,
    /// Its size in units; 0 for a draft.
    pub units: u64,
    /// Whether its owner withdrew it.
    pub is_withdrawn: bool,
    /// The stored record; `None` for a draft or a lost version.
    pub(super) record: Option<Arc<ObjectRecord>>,
}

impl From<ObjectRecord> for ObjectHandle {
    fn from(record: ObjectRecord) -> Self {
        Self {
            object: record.object,
            origin: record.origin,
            stored: record.stored,
            units: record.units,
            is_withdrawn: record.standing == ObjectStatus::Withdrawn || record.is_content_lost(),
            record: Some(Arc::new(record)),
        }
    }
}

impl ObjectHandle {
    /// Whether the destroy-by time of any of its units has come.
    pub fn has_expired_unit(&self, now: UnixSeconds) -> bool {
        self.record.as_ref().and_then(|record| record.retain_until).is_some_and(|time| time <= now)
    }

    /// The media type of the object; `None` for a draft.
    pub fn media_type(&self) -> Option<&str> {
        self.record.as_ref().map(|record| record.format.as_str())
    }

    /// Whether any of its units is marked with a purpose, hidden ones included.
    pub fn has_purpose(&self, purpose: &str) -> bool {
        self.record.as_deref().is_some_and(|record| has_purpose(record, purpose))
    }

    /// Distinguishes the redacted copies of one version. Each partial erasure creates a copy with a new data key.
    pub fn redaction_id(&self) -> Option<u64> {
        Some(self.record.as_deref().filter(|record| is_locally_redacted_copy(record))?.data_key?.0)
    }

    /// Whether a client was given this version, and a restore has taken it from the hub. It counts as withdrawn until it is back.
    pub const fn is_lost(&self) -> bool {
        self.record.is_none() && self.is_withdrawn
    }

    pub(super) const fn is_draft(&self) -> bool {
        self.record.is_none() && !self.is_withdrawn
    }
}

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
