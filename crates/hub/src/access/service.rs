//! The state that all readers share.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cresset_interop::Formats;
use cresset_policy::detectors::NationalSources;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::cache::{ObjectProfile, ProfileCache};
use super::default_pap::DefaultPap;
use super::growth_limit::GrowthLimit;
use super::handle::ObjectHandle;
use super::lanes::{READERS_MAX, ReadLane};
use crate::activity::AccessRecord;
use crate::catalog::{Catalog, CatalogSummary, Cursor, Follower};
use crate::jobs::{Job, Next};
use crate::log::LocalLog;
use crate::log::anchoring::{AnchoringLevel, LogConfirmations};
use crate::policy::PolicyService;

const EVICTION_PAGE: usize = 1_024;
const EVICTION_PAUSE: Duration = Duration::from_secs(1);

/// Serves stored objects to principals.
pub struct AccessService {
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) catalog: Arc<Catalog>,
    sources: NationalSources,
    default_pap: DefaultPap,
    pub(super) cache: ProfileCache,
    lookup_permits: Arc<Semaphore>,
    bulk_permits: Arc<Semaphore>,
    pub(super) growth_limit: OnceLock<Weak<dyn GrowthLimit>>,
}

/// How widely other hubs have witnessed an object's log entry. It lists no countries: the one missing would reveal the origin.
#[derive(Clone, Copy, Debug)]
pub struct AnchoringSummary {
    pub level: AnchoringLevel,
    /// Number of other Member States whose logs confirm the leaf.
    pub confirmed_by: usize,
}

impl AccessService {
    /// `sources` and `default_pap` are the operator's settings that classify an object by its source.
    pub fn new(
        log: Arc<LocalLog>,
        policy: Arc<PolicyService>,
        catalog: Arc<Catalog>,
        sources: NationalSources,
        default_pap: DefaultPap,
    ) -> Self {
        Self {
            log,
            policy,
            catalog,
            sources,
            default_pap,
            cache: ProfileCache::default(),
            lookup_permits: Arc::new(Semaphore::new(READERS_MAX)),
            bulk_permits: Arc::new(Semaphore::new(READERS_MAX)),
            growth_limit: OnceLock::new(),
        }
    }

    /// Sets the limit. Only the first call counts.
    pub fn register_growth_limit(&self, limit: Weak<dyn GrowthLimit>) {
        self.growth_limit.get_or_init(|| limit);
    }

    /// Waits for a permit for a [look-up](ReadLane::Lookup); hold it while reading.
    pub async fn acquire_lookup_permit(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        self.acquire_permit(ReadLane::Lookup).await
    }

    /// Waits for one of a lane's permits; hold it while reading.
    pub async fn acquire_permit(&self, lane: ReadLane) -> Result<OwnedSemaphorePermit, AcquireError> {
        let permits = match lane {
            ReadLane::Lookup => &self.lookup_permits,
            ReadLane::Bulk => &self.bulk_permits,
        };
        permits.clone().acquire_owned().await
    }

    /// The formats that this hub knows.
    pub fn formats(&self) -> &Formats {
        &self.catalog.formats
    }

    /// Whether the store can be read at all.
    pub fn is_store_readable(&self) -> bool {
        self.log.store.logs.log_size(&self.log.id).is_ok()
    }

    /// Whether some stored objects cannot be read, so that results may be missing.
    pub fn has_unreadable_objects(&self) -> bool {
        self.log.store.unreadable().objects > 0
    }

    /// Whether objects from before an upgrade or repair are still being indexed. Results are complete meanwhile, but slow.
    pub fn is_indexing(&self) -> bool {
        self.catalog.is_indexing() || self.catalog.is_indexing_words()
    }

    /// Entries of the access log with their numbers; `None` for one that is not about an account.
    pub fn read_access_log(&self, from: u64, limit: usize) -> Result<Vec<(u64, Option<AccessRecord>)>, StoreError> {
        self.log.activity.read_access_log(from, limit)
    }

    /// UUIDs of stored records in order, hidden ones included. For resolving aliases; never to be served.
    pub fn scan_stored_uuids_from(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectUuid, StoreError>> {
        self.log.store.objects.objects_from(from).map(|record| Ok(record?.object.uuid))
    }

    /// How widely other hubs have witnessed (anchored) the object's log entry.
    pub fn load_anchoring_summary(&self, handle: &ObjectHandle) -> Result<AnchoringSummary, StoreError> {
        let ObjectRef { log, index, .. } = &handle.object;
        let log = LogConfirmations::load(&self.log.store, &self.log.membership.snapshot(), log)?;
        Ok(AnchoringSummary {
            level: log.client_facing_anchoring_level(*index),
            confirmed_by: log.countries_confirming_leaf(*index).count(),
        })
    }

    /// The handle of a document that is not published yet, so that it is read as if this hub had published it at `since`. `number` must
    /// change with the document.
    pub fn draft_handle(
        &self,
        uuid: ObjectUuid,
        version: ObjectVersion,
        number: u64,
        since: UnixSeconds,
    ) -> ObjectHandle {
        ObjectHandle {
            object: ObjectRef { uuid, version, log: self.log.id, index: LeafIndex(number) },
            origin: self.log.me,
            stored: since,
            units: 0,
            is_withdrawn: false,
            record: None,
        }
    }

    /// A durable position in the change feed, for a gateway that keeps anything derived from objects. It reports hidden objects too, and
    /// nothing of it may be served.
    pub fn follower(&self, name: &str) -> Follower {
        Follower::new(self.catalog.clone(), name)
    }

    /// Evicts withdrawn and erased objects so that their titles leave memory. Reads do not depend on this. Runs until dropped.
    pub async fn run_eviction_loop(self: Arc<Self>) {
        let job =
            Job::new(&self.log.jobs, "cache eviction").watching(self.catalog.subscribe()).gathering(EVICTION_PAUSE);
        let mut after = Cursor::START;
        job.run(Next::Notice, || Ok(if self.evict_removed_in_page(&mut after)? { Next::Now } else { Next::Notice }))
            .await;
    }

    /// Evicts the objects removed in one page of the change feed, and returns whether more pages follow.
    fn evict_removed_in_page(&self, after: &mut Cursor) -> Result<bool, StoreError> {
        let head = self.catalog.feed_head()?;
        // An empty cache, as at start-up, has nothing to evict, so skip to the end of the feed.
        if self.cache.flush_and_check_empty() {
            *after = head;
            return Ok(false);
        }
        let page = self.catalog.changes_after(*after, EVICTION_PAGE).only_removals().next_page()?;
        page.items.iter().for_each(|change| self.cache.remove(&change.record.object.uuid));
        *after = page.next;
        Ok(page.more)
    }

    pub(super) fn schema_of(&self, view: &VerifiedView) -> &dyn Schema {
        self.catalog.formats.schema(&view.share().media_type)
    }

    /// Opens and verifies a stored object. One that is erased or damaged counts as absent; the disk checks report it.
    pub(super) fn open_unredacted(&self, handle: &ObjectHandle) -> Result<Option<VerifiedView>, StoreError> {
        self.catalog.open_if_readable(&handle.object)
    }

    /// The profile of an object's current version; `None` if it is unreadable.
    pub(super) fn load_profile(&self, handle: &ObjectHandle) -> Result<Option<Arc<ObjectProfile>>, StoreError> {
        match self.cache.get(handle) {
            Some(cached) => Ok(Some(cached)),
            None => Ok(self.load_profile_uncached(handle)?.inspect(|profile| self.cache.insert(profile))),
        }
    }

    /// The profile of any version. Bypasses the cache, which holds one version per object.
    pub(super) fn load_profile_uncached(
        &self,
        handle: &ObjectHandle,
    ) -> Result<Option<Arc<ObjectProfile>>, StoreError> {
        let Some(record) = &handle.record else { return Ok(None) };
        let Some(summary) = self.catalog.load_summary(record)? else { return Ok(None) };
        Ok(Some(self.new_profile(handle, summary)?))
    }

    pub(super) fn build_and_cache_draft_profile(
        &self,
        handle: &ObjectHandle,
        whole: &VerifiedView,
    ) -> Option<Arc<ObjectProfile>> {
        let summary = CatalogSummary::from_units(whole.units(), self.schema_of(whole))?;
        // Detector settings can change the marking of an unchanged document.
        if let Some(cached) = self.cache.get(handle)
            && cached.summary == summary
        {
            return Some(cached);
        }

        let profile = self.new_profile(handle, summary).ok()?;
        self.cache.insert(&profile);
        Some(profile)
    }

    /// Combines a summary with the operator's settings for the object's source.
    pub(super) fn new_profile(
        &self,
        handle: &ObjectHandle,
        mut summary: CatalogSummary,
    ) -> Result<Arc<ObjectProfile>, StoreError> {
        let snapshot = self.log.membership.snapshot();
        let imported_from = match handle.record.as_deref() {
            Some(record) => self.catalog.find_import_origin_country(&snapshot, record)?,
            None => None,
        };

        let country = || {
            let country = imported_from.or_else(|| snapshot.roster.hub(&handle.origin).map(|hub| hub.country));
            country.map(|country| country.to_string()).unwrap_or_default()
        };
        let mut default_pap =
            if handle.is_draft() { None } else { self.default_pap.find_pap_amber_replacement(&summary, country) };

        // An earlier release looked only at tags. Until the object is indexed again, it must say itself.
        if default_pap.is_some() && summary.may_state_pap_amber.is_none() {
            let view = self.catalog.open_if_readable(&handle.object)?;
            let current = view.and_then(|view| CatalogSummary::from_units(view.units(), self.schema_of(&view)));
            summary.may_state_pap_amber = current.map_or(Some(true), |current| current.may_state_pap_amber);
            if summary.may_state_pap_amber == Some(true) {
                default_pap = None;
            }
        }

        let kind = summary.kind.max(self.sources.kind_of(summary.source.as_deref()));
        Ok(Arc::new(ObjectProfile::new(handle, summary, kind, default_pap, imported_from)))
    }
}
