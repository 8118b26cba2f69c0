//! The views and lists in memory. A list is served only for the digest of a view that the same request has refreshed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_policy::{Client, Surface};
use cresset_protocol::ids::ObjectUuid;
use parking_lot::Mutex;

use super::list::{Filter, List};
use super::view::View;

/// Views, and objects in all of them together. The least recently used ones go first.
const VIEWS_MAX: usize = 1_024;
const VIEW_OBJECTS_MAX: usize = 1_000_000;
/// The same for lists.
const LISTS_MAX: usize = 1_024;
const LIST_BYTES_MAX: usize = 64 << 20;
/// Longer than the period of a daily download.
const IDLE_S_MAX: u64 = 26 * 3_600;

/// Everything about a request that policy and sightings depend on.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Audience {
    pub(super) client: Client,
    pub(super) organisation: ObjectUuid,
    pub(super) surface: Surface,
}

pub(super) struct SharedView {
    audience: Audience,
    pub(super) view: Mutex<View>,
    /// Readable while the view is being refreshed.
    pub(super) objects: AtomicUsize,
}

/// Lists are not shared between clients with different rights: a quick answer would tell one that the other sees no more.
#[derive(PartialEq, Eq)]
pub(super) struct ListKey {
    pub(super) client: Client,
    pub(super) view_digest: u64,
    pub(super) filter: Filter,
}

/// Each with the time of its last use, the oldest first.
#[derive(Default)]
pub(super) struct Cache {
    views: Mutex<VecDeque<(u64, Arc<SharedView>)>>,
    lists: Mutex<VecDeque<(u64, ListKey, Arc<List>)>>,
}

impl Cache {
    /// A new view is empty.
    pub(super) fn view(&self, audience: Audience, now: u64) -> Arc<SharedView> {
        let mut views = self.views.lock();
        let found = views.iter().position(|(_, it)| it.audience == audience).and_then(|at| views.remove(at));
        let new = || Arc::new(SharedView { audience, view: Mutex::default(), objects: AtomicUsize::new(0) });
        let view = found.map_or_else(new, |(_, view)| view);
        let mut objects: usize = views.iter().map(|(_, it)| it.objects.load(Ordering::Relaxed)).sum();
        while (views.len() >= VIEWS_MAX || objects > VIEW_OBJECTS_MAX)
            && let Some((_, oldest)) = views.pop_front()
        {
            objects = objects.saturating_sub(oldest.objects.load(Ordering::Relaxed));
        }
        views.push_back((now, view.clone()));
        view
    }

    /// The cached list if the clock has not changed it, otherwise what `make` gives.
    pub(super) fn list(&self, key: ListKey, now: u64, make: impl FnOnce() -> List) -> Arc<List> {
        let found = {
            let mut lists = self.lists.lock();
            let at = lists.iter().position(|(_, known, _)| *known == key);
            at.and_then(|at| lists.remove(at)).map(|(.., list)| list)
        };
        let list = found.filter(|list| list.valid.contains(&now)).unwrap_or_else(|| Arc::new(make()));
        let mut lists = self.lists.lock();
        let mut bytes = list.bytes() + lists.iter().map(|(.., it)| it.bytes()).sum::<usize>();
        while (lists.len() >= LISTS_MAX || bytes > LIST_BYTES_MAX)
            && let Some((.., oldest)) = lists.pop_front()
        {
            bytes -= oldest.bytes();
        }
        lists.push_back((now, key, list.clone()));
        list
    }

    /// Frees the lists of a view that has changed.
    pub(super) fn drop_lists(&self, client: &Client, view_digest: u64) {
        self.lists.lock().retain(|(_, key, _)| key.view_digest != view_digest || key.client != *client);
    }

    pub(super) fn drop_idle(&self, now: u64) {
        self.views.lock().retain(|(used, _)| used + IDLE_S_MAX > now);
        self.lists.lock().retain(|(used, ..)| used + IDLE_S_MAX > now);
    }

    /// Drops the values of these objects, also where nobody asks for a list again.
    pub(super) fn forget(&self, objects: &BTreeSet<ObjectUuid>) {
        let views: Vec<Arc<SharedView>> = self.views.lock().iter().map(|(_, view)| view.clone()).collect();
        for shared in views {
            let mut view = shared.view.lock();
            objects.iter().for_each(|object| view.forget(object));
        }
        self.lists.lock().retain(|(.., list)| !list.objects().any(|object| objects.contains(object)));
    }
}
