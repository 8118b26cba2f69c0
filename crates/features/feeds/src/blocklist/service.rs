//! Builds the block list for a request. Views and the lists built from them are cached by view digest while they are
//! current.
//!
//! It also detects whether a block list is empty because PAP (Permissible Actions Protocol) labels forbid blocking.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use cresset_gateway::{GatewayContext, HttpError};
use cresset_hub::access::{ObjectHandle, OutputTarget, Principal, ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::tables::Table;
use cresset_hub::text::format_utc_time;
use cresset_interop::benign::Guard;
use cresset_interop::observable::Observable;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use moka::policy::EvictionPolicy;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;

use super::list::{BlockListFilter, MergedBlockList};
use super::loader::{GrowthDecisionStore, ValueTableRegistry, ViewRefreshInputs};
use super::object::{BlockListExtract, ExtractedValue};
use super::served::ServedBlockList;
use super::view::{BlockListView, VALUES_MAX};

/// The block lists of a hub. Its methods block.
pub struct BlockLists {
    pub(super) context: GatewayContext,
    pub(super) cache: BlockListCache,
    pub(super) decisions: GrowthDecisionStore,
    /// The view for the hub's own organisation, on which operators base their decisions.
    pub(super) own_view: Mutex<BlockListView>,
    /// The sources that had waiting values when `own_view` was last refreshed.
    pub(super) waiting: Mutex<Vec<SourceStatus>>,
    tables: ValueTableRegistry,
    /// A pass over all objects records its progress after this many.
    pass_step: usize,
}

impl BlockLists {
    pub(crate) fn new(context: &GatewayContext, pass_step: usize) -> Self {
        Self {
            context: context.clone(),
            cache: BlockListCache::default(),
            decisions: GrowthDecisionStore::new(context.storage.open(Table::BlockListDecisions)),
            own_view: Mutex::default(),
            waiting: Mutex::default(),
            tables: ValueTableRegistry::default(),
            pass_step,
        }
    }

    /// Waits until the earlier requests with the same rights are served.
    pub(super) async fn acquire_view_request_lock(
        &self,
        principal: Principal,
        output: OutputTarget,
    ) -> OwnedMutexGuard<()> {
        let rights = ViewCacheKey::from_reader(
            &self.context.access.reader(principal, output, Weak::new()).with_normalised_principal(),
        );
        let queue = self.cache.views.get_with_by_ref(&rights, Arc::default).queue.clone();
        queue.lock_owned().await
    }

    pub(super) fn build_list(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<ServedBlockList, HttpError> {
        let mut reader = reader.clone();
        loop {
            let rights = ViewCacheKey::from_reader(&reader.with_normalised_principal());
            let shared = self.cache.views.get_with_by_ref(&rights, Arc::default);
            let mut view = shared.view.lock();
            // After waiting for the lock, the reader could revert the view to an older policy. A newer one may need another view.
            reader = reader.with_current_policy();
            if ViewCacheKey::from_reader(&reader.with_normalised_principal()) == rights {
                return self.refresh_view_and_build_list(&mut view, &reader, filter);
            }
        }
    }

    /// Builds the list of addresses, domains and other values that the reader's organisation should block.
    /// Firewalls poll often, so two things are cached: `view` holds the objects that the reader may use for
    /// blocking, and is brought up to date first; `self.cache` holds the lists that were merged from it.
    fn refresh_view_and_build_list(
        &self,
        view: &mut BlockListView,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<ServedBlockList, HttpError> {
        // All accounts with the same rights share the view, so it must not depend on this account.
        let shared_reader = reader.with_normalised_principal();
        let client = &shared_reader.principal().client;
        let inputs = self.load_refresh_inputs(&shared_reader)?;
        let guard = &inputs.guard;

        // Bring the view up to date. If that changes it, drop the cached lists that were built from it.
        let previous_digest = view.digest;
        view.refresh(&inputs)?;
        if view.digest != previous_digest {
            let outdated =
                self.cache.lists.iter().filter(|(key, _)| key.view_digest == previous_digest && key.client == *client);
            outdated.for_each(|(key, _)| self.cache.lists.invalidate(&*key));
        }

        // A full view drops old objects. Refuse a request that reaches back to them, as its list would be
        // incomplete.
        let now = self.now();
        if filter.earliest_time(now) < view.complete_since {
            let message = format!(
                "The hub has more than {VALUES_MAX} values to block. Set `last` to a period that starts no earlier than {}.",
                format_utc_time(view.complete_since)
            );
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }

        let key = ListKey { client: client.clone(), view_digest: view.digest, filter: filter.clone() };
        let mut grouper = shared_reader.source_grouper();
        let merge = || MergedBlockList::new(view.parts.values(), filter, guard, &mut grouper, now);
        let shared_list = self.cache.get_or_build_list(key, now, merge);

        // Adjust it for the values that this organisation has reported as false positives.
        let list = ServedBlockList::new(shared_list, view, &reader.principal().organisation, guard, &mut grouper, now);

        // Remember since when this hub's block lists have been in use.
        // A read-only gateway process defers to the writer; a full disk is ignored.
        if list.len > 0
            && self.decisions.read()?.in_use_since.is_none()
            && let Err(error) =
                self.decisions.update(|decisions| decisions.in_use_since = decisions.in_use_since.or(Some(now)))
        {
            tracing::debug!(%error, "cannot record that block lists are in use");
        }
        Ok(list)
    }

    /// Whether PAP excludes a value that matches `filter` and that the reader may read.
    pub(super) fn is_withheld_by_pap(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<bool, ServiceError> {
        let reader = reader.with_normalised_principal();
        let key = (ViewCacheKey::from_reader(&reader), filter.clone());
        let guard = self.context.publisher.benign().get_or_rebuild_guard();
        let check = PapExclusionCheck { guard: &guard, filter: Some(filter) };
        let finding = check.find_object_withheld_by_pap(
            &reader,
            filter.earliest_time(self.now()),
            self.cache.pap_findings.get(&key),
        )?;
        let is_withheld = finding.withheld.is_some();
        if !reader.is_cancelled() {
            self.cache.pap_findings.insert(key, finding);
        }
        Ok(is_withheld)
    }

    pub(super) fn load_refresh_inputs<'a>(
        &'a self,
        reader: &'a Reader<'a>,
    ) -> Result<ViewRefreshInputs<'a>, ServiceError> {
        let guard = self.context.publisher.benign().get_or_rebuild_guard();
        let decisions = self.decisions.read()?;
        let false_positives = self.context.sightings.load_false_positives()?;
        Ok(ViewRefreshInputs {
            context: &self.context,
            reader,
            tables: &self.tables,
            pass_step: self.pass_step,
            guard,
            decisions,
            false_positives,
        })
    }

    pub(super) fn now(&self) -> u64 {
        self.context.hub.now().0
    }
}

/// Has the guard index its built-in values on another core, while the first request loads its objects. The guard would
/// otherwise do so at its first check, and the request would wait for it.
pub(super) fn start_indexing_built_in_values() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        drop(cresset_tasks::spawn_blocking(|| Guard::default().check(&Observable::read("host.example"))));
    });
}

/// Maximum number of cached views. The least recently used are evicted.
const VIEWS_MAX: usize = 1_024;
/// Maximum number and total size of cached lists.
const LISTS_MAX: usize = 1_024;
const LIST_BYTES_MAX: usize = 64 << 20;
/// Idle time before eviction, long enough for a daily download to hit the cache.
const IDLE_S_MAX: u64 = 26 * 3_600;

/// A set of rights: everything about a request that policy decides on. Policy never learns the organisation.
#[derive(Clone, PartialEq, Eq, Hash)]
struct ViewCacheKey {
    client: Client,
    has_assets: bool,
    surface: ExportSurface,
}

impl ViewCacheKey {
    fn from_reader(reader: &Reader<'_>) -> Self {
        let principal = reader.principal();
        Self { client: principal.client.clone(), has_assets: principal.assets.is_some(), surface: reader.surface() }
    }
}

#[derive(Default)]
struct SharedView {
    /// Requests queue here before they take a read permit, so that all pollers of a cold view occupy only one.
    queue: Arc<tokio::sync::Mutex<()>>,
    view: Mutex<BlockListView>,
}

/// The cache key of a list. Kinds of client never share a list: a fast response would tell one that the other sees the same data.
#[derive(PartialEq, Eq, Hash)]
struct ListKey {
    client: Client,
    view_digest: u64,
    pub(super) filter: BlockListFilter,
}

pub(super) struct BlockListCache {
    views: moka::sync::Cache<ViewCacheKey, Arc<SharedView>>,
    pap_findings: moka::sync::Cache<(ViewCacheKey, BlockListFilter), PapFinding>,
    lists: moka::sync::Cache<ListKey, Arc<MergedBlockList>>,
}

impl Default for BlockListCache {
    fn default() -> Self {
        Self {
            views: build_lru_cache(VIEWS_MAX, VIEWS_MAX, |_| 1),
            pap_findings: build_lru_cache(LISTS_MAX, LISTS_MAX, |_| 1),
            lists: build_lru_cache(LISTS_MAX, LIST_BYTES_MAX, |list: &Arc<MergedBlockList>| list.memory_bytes()),
        }
    }
}

/// Builds an LRU cache. Weights are clamped: the minimum bounds the entry count, and the maximum admits an oversized entry, which
/// is the most expensive to rebuild.
fn build_lru_cache<K, V>(entries_max: usize, size_max: usize, size: fn(&V) -> usize) -> moka::sync::Cache<K, V>
where
    K: Eq + Hash + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    moka::sync::Cache::<K, V>::builder()
        .eviction_policy(EvictionPolicy::lru())
        .max_capacity(size_max as u64)
        .weigher(move |_, value| size(value).clamp(size_max / entries_max, size_max) as u32)
        .time_to_idle(Duration::from_secs(IDLE_S_MAX))
        .build()
}

impl BlockListCache {
    /// The numbers of cached views and lists.
    #[cfg(test)]
    pub(super) fn count_views_and_lists(&self) -> (usize, usize) {
        (self.views.iter().count(), self.lists.iter().count())
    }

    /// Returns the cached list if it is still valid at `now`, and otherwise builds one with `make`.
    fn get_or_build_list(
        &self,
        key: ListKey,
        now: u64,
        make: impl FnOnce() -> MergedBlockList,
    ) -> Arc<MergedBlockList> {
        if let Some(cached) = self.lists.get(&key)
            && cached.valid.contains(&now)
        {
            return cached;
        }

        let list = Arc::new(make());
        self.lists.insert(key, list.clone());
        self.lists.run_pending_tasks();
        list
    }

    /// Frees idle and invalidated entries, which `moka` otherwise does only while it is used.
    pub(super) fn free_evicted(&self) {
        self.views.run_pending_tasks();
        self.lists.run_pending_tasks();
    }

    /// Removes these objects' values from memory, including from views and lists that are never requested again.
    pub(super) fn evict_objects(&self, objects: &BTreeSet<ObjectUuid>) {
        for (_, shared) in &self.views {
            let mut view = shared.view.lock();
            objects.iter().for_each(|object| view.evict_object(object));
        }

        let affected = self.lists.iter().filter(|(_, list)| list.objects().any(|object| objects.contains(object)));
        affected.for_each(|(key, _)| self.lists.invalidate(&*key));
        self.free_evicted();
    }
}

/// The status of the block lists served to the hub's own organisation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BlockListStatus {
    /// When a list with values was first served, in POSIX seconds. Before that, growth is not limited and `sources` is empty.
    pub in_use_since: Option<u64>,
    /// Whether the newest objects have indicators, and PAP keeps all of them out.
    pub withheld_by_pap: bool,
    /// The number of values that the text list leaves out as stale.
    #[serde(default)]
    pub stale: usize,
    /// The hubs that have published values.
    pub sources: Vec<SourceStatus>,
}

/// What one hub adds to the block lists. A value counts once for each of its indicators, also if it has expired.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceStatus {
    /// The hub's domain, or its id if it is not in the roster.
    pub source: String,
    /// The number of values that are neither waiting nor rejected.
    pub values: usize,
    /// The number of new values that the source may add per day.
    pub limit: usize,
    /// New values that wait for an operator.
    pub waiting: usize,
    /// The objects with the most waiting values.
    pub waiting_objects: Vec<WaitingObject>,
    /// Values that an operator has rejected.
    pub rejected: usize,
}

/// An object whose new values await an operator's decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitingObject {
    pub uuid: String,
    /// When it was stored, in POSIX seconds.
    pub stored: u64,
    /// The number of its values that are new for the source.
    pub values: usize,
}

/// An operator's decision on one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrowthAction {
    /// Adds the waiting values to the lists.
    Accept,
    /// Adds the waiting and the previously rejected values to the lists.
    AcceptRejected,
    /// Keeps the waiting values out of the lists. Later versions of their objects are evaluated again.
    Reject,
    /// Sets the source's daily limit of new values. `None` restores the automatic limit.
    Limit(Option<usize>),
}

/// The newest objects that are searched. The result is only a hint, and must not cost a pass over a large hub.
const SEARCHED_MAX: usize = 1_000;

/// The result of a search for an object that PAP keeps out of a list. It spares the next poll that search.
#[derive(Clone)]
struct PapFinding {
    withheld: Option<ObjectHandle>,
    checkpoint: ReadCheckpoint,
    guard_generation: u64,
}

pub(super) struct PapExclusionCheck<'a> {
    pub(super) guard: &'a Guard,
    /// `None` matches all values.
    pub(super) filter: Option<&'a BlockListFilter>,
}

impl PapExclusionCheck<'_> {
    /// Helps to explain an empty block list: looks for one object, stored at or after `since`, whose usage
    /// restriction (PAP label) forbids blocking its values. Clients poll often, so the result is passed back in as
    /// `earlier`: while it holds, only changed objects are searched.
    fn find_object_withheld_by_pap(
        &self,
        reader: &Reader<'_>,
        since: u64,
        earlier: Option<PapFinding>,
    ) -> Result<PapFinding, StoreError> {
        // The earlier result is void if the list of known benign values (the guard) has changed.
        let guard_generation = self.guard.generation();
        let earlier = earlier.filter(|finding| finding.guard_generation == guard_generation);

        // `checkpoint` is where the next search resumes. `changed` is `None` if everything must be checked again.
        let (checkpoint, changed) = reader.find_changes_since(earlier.as_ref().map(|finding| &finding.checkpoint))?;

        let withheld = match (changed, earlier.and_then(|finding| finding.withheld)) {
            // The object that was found last time still qualifies.
            (Some(changed), Some(known)) if known.stored.0 >= since && !changed.contains(&known.object.uuid) => {
                Some(known)
            }

            // Nothing was withheld last time, so only a changed object can be now.
            (Some(changed), None) => {
                let handles = changed.iter().filter_map(|uuid| reader.current_handle(uuid).transpose());
                self.find_first_withheld(reader, since, handles)?
            }

            // There is no usable earlier result. Search only the newest objects, as the answer is just a hint.
            _ => {
                let newest = reader.ignoring_pap().list_newest_visible_objects(SEARCHED_MAX)?;
                self.find_first_withheld(reader, since, newest.into_iter().map(|object| Ok(object.handle)))?
            }
        };

        Ok(PapFinding { withheld, checkpoint, guard_generation })
    }

    fn find_first_withheld(
        &self,
        reader: &Reader<'_>,
        since: u64,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
    ) -> Result<Option<ObjectHandle>, StoreError> {
        for handle in handles {
            let handle = handle?;
            if handle.stored.0 >= since && self.is_withheld(reader, &handle)? {
                return Ok(Some(handle));
            }
        }
        Ok(None)
    }

    /// Whether the object has matching values that the reader may read, but PAP excludes all of them.
    pub(super) fn is_withheld(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let lenient = reader.ignoring_pap();
        let Some(readable) = lenient.resolve_visibility(handle)?.grant() else { return Ok(false) };
        if reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.digest() == readable.digest()) {
            return Ok(false);
        }
        Ok(self.has_matching_values(&lenient, handle)? && !self.has_matching_values(reader, handle)?)
    }

    pub(super) fn has_matching_values(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let matches = |value: &ExtractedValue| {
            let form = value.form();
            self.filter.is_none_or(|filter| {
                filter.matches_kind_and_syntax(form) && filter.allows_tlp_and_syntax(form, value.tlp)
            }) && !form.is_benign(&value.text, self.guard)
        };
        Ok(reader.read_extract::<BlockListExtract>(handle)?.is_some_and(|extracted| extracted.rows.iter().any(matches)))
    }
}
