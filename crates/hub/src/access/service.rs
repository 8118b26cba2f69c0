//! The state that all readers share.

use std::sync::Arc;

use cresset_policy::detectors::NationalSources;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Pap;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::audit::AccessRecord;
use super::cache::{ClassCache, Classification};
use super::default_pap::DefaultPap;
use super::handle::ObjectHandle;
use crate::catalog::stored_view::StoredViewError;
use crate::catalog::{Catalog, stored_view};
use crate::log::LocalLog;
use crate::log::anchoring::Confirmations;
use crate::policy::Policy;

/// Reads that run at a time, each on a blocking thread: reading many objects is processor work.
pub const READERS_MAX: usize = 4;

/// Serves stored objects to principals.
pub struct Access {
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<Policy>,
    catalog: Arc<Catalog>,
    sources: NationalSources,
    default_pap: DefaultPap,
    pub(super) cache: ClassCache,
    draft_cache: ClassCache,
    permits: Arc<Semaphore>,
}

/// A whole view, before policy is applied.
pub(super) type Classified = (VerifiedView, Arc<Classification>);

/// How firmly an object's leaf is anchored. It names no countries: they would reveal the origin, the only one that cannot confirm.
#[derive(Clone, Copy, Debug)]
pub struct AnchoringSummary {
    /// `pending`, `signed` or `confirmed`; `held` if the log has forked.
    pub level: &'static str,
    /// Other Member States whose logs confirm it.
    pub confirmed_by: usize,
}

impl Access {
    /// `sources` and `default_pap` are the operator's settings that classify an object by its source.
    pub fn new(
        log: Arc<LocalLog>,
        policy: Arc<Policy>,
        catalog: Arc<Catalog>,
        sources: NationalSources,
        default_pap: DefaultPap,
    ) -> Self {
        let (cache, draft_cache) = (ClassCache::default(), ClassCache::default());
        let permits = Arc::new(Semaphore::new(READERS_MAX));
        Self { log, policy, catalog, sources, default_pap, cache, draft_cache, permits }
    }

    /// Waits for one of the [`READERS_MAX`] permits; hold it while reading.
    pub async fn permit(&self) -> Result<OwnedSemaphorePermit, tokio::sync::AcquireError> {
        self.permits.clone().acquire_owned().await
    }

    /// Whether the store can be read at all.
    pub fn is_ready(&self) -> bool {
        self.log.store.log_size(&self.log.id).is_ok()
    }

    /// Whether some stored objects cannot be read, so that results may be missing.
    pub fn is_incomplete(&self) -> bool {
        self.log.store.unreadable().objects > 0
    }

    /// Entries of the access log with their numbers; `None` for one that is not about an account.
    pub fn records(&self, from: u64, limit: usize) -> Result<Vec<(u64, Option<AccessRecord>)>, StoreError> {
        let rows = self.log.store.accesses(from, limit)?;
        Ok(rows.into_iter().map(|(number, row)| (number, serde_json::from_slice(&row).ok())).collect())
    }

    /// UUIDs of stored records in order, hidden ones included. For resolving aliases; never to be served.
    pub fn stored_ids(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectUuid, StoreError>> {
        self.log.store.objects_from(from).map(|record| Ok(record?.object.uuid))
    }

    /// How firmly an object is anchored.
    pub fn anchoring(&self, handle: &ObjectHandle) -> Result<AnchoringSummary, StoreError> {
        let ObjectRef { log, index, .. } = &handle.object;
        let log = Confirmations::of(&self.log.store, &self.log.membership.snapshot(), log)?;
        Ok(AnchoringSummary { level: log.level_name(*index), confirmed_by: log.states(*index).count() })
    }

    /// The handle of a document that is not published yet, so that it is read as if this hub had published it at `since`. `number` must
    /// change with the document.
    pub fn draft(&self, uuid: ObjectUuid, version: ObjectVersion, number: u64, since: UnixSeconds) -> ObjectHandle {
        ObjectHandle {
            object: ObjectRef { uuid, version, log: self.log.id, index: LeafIndex(number) },
            origin: self.log.me,
            stored: since,
            units: 0,
            is_withdrawn: false,
            is_draft: true,
        }
    }

    pub(super) fn cached(&self, handle: &ObjectHandle) -> Option<Arc<Classification>> {
        if handle.is_draft { &self.draft_cache } else { &self.cache }.get(&handle.object)
    }

    /// Opens and verifies a stored object. One that is erased or damaged counts as absent; the disk checks report it.
    pub(super) fn verified(&self, handle: &ObjectHandle) -> Result<Option<VerifiedView>, StoreError> {
        match stored_view::open(&self.catalog, &handle.object) {
            Ok(view) => Ok(view),
            Err(StoredViewError::Store(error)) if error.is_of_one_payload() => Ok(None),
            Err(StoredViewError::Store(error)) => Err(error),
            Err(error) => {
                tracing::error!(object = %handle.object.uuid.hyphenated(), %error, "a stored object does not verify: not served");
                Ok(None)
            }
        }
    }

    /// Opens the current version of an object and caches its classification.
    pub(super) fn load(&self, handle: &ObjectHandle) -> Result<Option<Classified>, StoreError> {
        Ok(self.verified(handle)?.and_then(|view| self.classify(handle, view)))
    }

    /// Opens a superseded version. It bypasses the cache, which holds one version of each object.
    pub(super) fn load_superseded(&self, handle: &ObjectHandle) -> Result<Option<Classified>, StoreError> {
        Ok(self.verified(handle)?.and_then(|view| {
            let mut classification = Classification::of(&view, &self.sources)?;
            classification.default_pap = self.default_pap_of(handle, &view);
            Some((view, Arc::new(classification)))
        }))
    }

    pub(super) fn classify(&self, handle: &ObjectHandle, view: VerifiedView) -> Option<Classified> {
        let mut classification = Classification::of(&view, &self.sources)?;
        if handle.is_draft {
            return Some((view, self.draft_cache.insert(handle.object, classification)));
        }
        if self.cached(handle).is_none() {
            classification.default_pap = self.default_pap_of(handle, &view);
        }
        Some((view, self.cache.insert(handle.object, classification)))
    }

    fn default_pap_of(&self, handle: &ObjectHandle, view: &VerifiedView) -> Option<Pap> {
        let country = self.log.membership.snapshot().roster.hub(&handle.origin).map(|hub| hub.country.to_string());
        self.default_pap.of_object(view.units(), &country.unwrap_or_default())
    }
}
