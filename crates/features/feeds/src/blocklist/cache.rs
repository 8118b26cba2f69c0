//! Caches of views (the objects that one kind of account may block) and of the lists built from them, keyed by view digest.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use moka::ops::compute::Op;
use moka::policy::EvictionPolicy;
use parking_lot::Mutex;

use super::list::{BlockListFilter, MergedBlockList};
use super::view::BlockListView;

/// Maximum number of cached views, and of objects in all of them. The least recently used are evicted.
const VIEWS_MAX: usize = 1_024;
const VIEW_OBJECTS_MAX: usize = 2_000_000;
/// Maximum number and total size of cached lists.
const LISTS_MAX: usize = 1_024;
const LIST_BYTES_MAX: usize = 64 << 20;
/// Idle time before eviction, long enough for a daily download to hit the cache.
const IDLE_S_MAX: u64 = 26 * 3_600;

/// The properties of a request that determine which objects and sightings it sees.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ViewCacheKey {
    pub(super) client: Client,
    pub(super) organisation: ObjectUuid,
    pub(super) surface: ExportSurface,
}

type SharedView = Arc<Mutex<BlockListView>>;

/// The cache key of a list. Kinds of client never share a list: a fast response would tell one that the other sees the same data.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct ListKey {
    pub(super) client: Client,
    pub(super) view_digest: u64,
    pub(super) filter: BlockListFilter,
}

pub(super) struct BlockListCache {
    /// Each view with its object count.
    views: moka::sync::Cache<ViewCacheKey, (SharedView, usize)>,
    lists: moka::sync::Cache<ListKey, Arc<MergedBlockList>>,
}

impl Default for BlockListCache {
    fn default() -> Self {
        Self {
            views: lru(VIEWS_MAX, VIEW_OBJECTS_MAX, |view: &(SharedView, usize)| view.1),
            lists: lru(LISTS_MAX, LIST_BYTES_MAX, |list: &Arc<MergedBlockList>| list.bytes()),
        }
    }
}

/// Builds an LRU cache. Weights are clamped: the minimum bounds the entry count, and the maximum admits an oversized entry, which
/// is the most expensive to rebuild.
fn lru<K, V>(entries_max: usize, size_max: usize, size: fn(&V) -> usize) -> moka::sync::Cache<K, V>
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
    pub(super) fn view(&self, audience: &ViewCacheKey) -> SharedView {
        self.views.get_with_by_ref(audience, Default::default).0
    }

    /// Updates a view's weight. An evicted view is not reinserted, because it may have missed a call to [`Self::forget`].
    pub(super) fn set_view_size(&self, audience: ViewCacheKey, objects: usize) {
        let entry = self.views.entry(audience);
        entry.and_compute_with(|cached| cached.map_or(Op::Nop, |cached| Op::Put((cached.into_value().0, objects))));
        self.views.run_pending_tasks();
    }

    /// Returns the cached list if it is still valid at `now`, and otherwise builds one with `make`.
    pub(super) fn list(&self, key: ListKey, now: u64, make: impl FnOnce() -> MergedBlockList) -> Arc<MergedBlockList> {
        self.lists.get(&key).filter(|list| list.valid.contains(&now)).unwrap_or_else(|| {
            let list = Arc::new(make());
            self.lists.insert(key, list.clone());
            self.lists.run_pending_tasks();
            list
        })
    }

    pub(super) fn drop_lists(&self, client: &Client, view_digest: u64) {
        let outdated = self.lists.iter().filter(|(key, _)| key.view_digest == view_digest && key.client == *client);
        outdated.for_each(|(key, _)| self.lists.invalidate(&*key));
    }

    /// Frees idle and invalidated entries, which `moka` otherwise does only while it is used.
    pub(super) fn free_evicted(&self) {
        self.views.run_pending_tasks();
        self.lists.run_pending_tasks();
    }

    /// Removes these objects' values from memory, including from views and lists that are never requested again.
    pub(super) fn forget(&self, objects: &BTreeSet<ObjectUuid>) {
        for (_, (shared, _)) in &self.views {
            let mut view = shared.lock();
            objects.iter().for_each(|object| view.forget(object));
        }
        let affected = self.lists.iter().filter(|(_, list)| list.objects().any(|object| objects.contains(object)));
        affected.for_each(|(key, _)| self.lists.invalidate(&*key));
        self.free_evicted();
    }
}

#[cfg(test)]
mod tests {
    use cresset_policy::ClientKind;

    use super::*;

    #[test]
    fn a_growing_view_evicts_the_least_recently_used_and_an_oversized_one_is_kept() {
        let cache = BlockListCache::default();
        let audience = |number: u8| ViewCacheKey {
            client: Client::new(ClientKind::Organisation),
            organisation: ObjectUuid([number; 16]),
            surface: ExportSurface::BlockList,
        };
        let request = |number: u8, objects: usize| {
            let view = cache.view(&audience(number));
            cache.set_view_size(audience(number), objects);
            view
        };
        let cached = || [0, 1, 2].map(|number| cache.views.contains_key(&audience(number)));
        let views = [0, 1, 0, 2].map(|number| request(number, VIEW_OBJECTS_MAX / 2));
        assert!(Arc::ptr_eq(&views[0], &views[2]));
        cache.set_view_size(audience(1), 1);
        assert_eq!(cached(), [true, false, true]);
        request(2, VIEW_OBJECTS_MAX + 1);
        assert_eq!(cached(), [false, false, true]);
    }
}
