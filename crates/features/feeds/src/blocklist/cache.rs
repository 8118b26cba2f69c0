//! Caches of views (the objects that one set of rights may block) and of the lists built from them, keyed by view digest.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::Reader;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use moka::policy::EvictionPolicy;
use parking_lot::Mutex;

use super::filter::BlockListFilter;
use super::list::MergedBlockList;
use super::pap::PapFinding;
use super::view::BlockListView;

/// Maximum number of cached views. The least recently used are evicted.
const VIEWS_MAX: usize = 1_024;
/// Maximum number and total size of cached lists.
const LISTS_MAX: usize = 1_024;
const LIST_BYTES_MAX: usize = 64 << 20;
/// Idle time before eviction, long enough for a daily download to hit the cache.
const IDLE_S_MAX: u64 = 26 * 3_600;

/// A set of rights: everything about a request that policy decides on. Policy never learns the organisation.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ViewCacheKey {
    client: Client,
    has_assets: bool,
    surface: ExportSurface,
}

impl ViewCacheKey {
    pub(super) fn from_reader(reader: &Reader<'_>) -> Self {
        let principal = reader.principal();
        Self { client: principal.client.clone(), has_assets: principal.assets.is_some(), surface: reader.surface() }
    }
}

#[derive(Default)]
pub(super) struct SharedView {
    /// Requests queue here before they take a read permit, so that all pollers of a cold view occupy only one.
    pub(super) queue: Arc<tokio::sync::Mutex<()>>,
    pub(super) view: Mutex<BlockListView>,
}

/// The cache key of a list. Kinds of client never share a list: a fast response would tell one that the other sees the same data.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct ListKey {
    pub(super) client: Client,
    pub(super) view_digest: u64,
    pub(super) filter: BlockListFilter,
}

pub(super) struct BlockListCache {
    views: moka::sync::Cache<ViewCacheKey, Arc<SharedView>>,
    pub(super) pap_findings: moka::sync::Cache<(ViewCacheKey, BlockListFilter), PapFinding>,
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
    pub(super) fn get_or_create_view(&self, rights: &ViewCacheKey) -> Arc<SharedView> {
        self.views.get_with_by_ref(rights, Arc::default)
    }

    /// The numbers of cached views and lists.
    #[cfg(test)]
    pub(super) fn count_views_and_lists(&self) -> (usize, usize) {
        (self.views.iter().count(), self.lists.iter().count())
    }

    /// Returns the cached list if it is still valid at `now`, and otherwise builds one with `make`.
    pub(super) fn get_or_build_list(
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

    pub(super) fn invalidate_lists_of_view(&self, client: &Client, view_digest: u64) {
        let outdated = self.lists.iter().filter(|(key, _)| key.view_digest == view_digest && key.client == *client);
        outdated.for_each(|(key, _)| self.lists.invalidate(&*key));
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
