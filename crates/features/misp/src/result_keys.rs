//! The sorted keys of a search's results, which are kept between its pages.
//!
//! A key says where a result is. The result itself is read for each page, under the policy of that moment.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::{AccountId, ReadCheckpoint};
use cresset_misp_events::{Page, SearchCriteria, SortKey};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::objects::ObjectRef;
use moka::policy::EvictionPolicy;
use parking_lot::Mutex;

use crate::local_tags::OrganisationTags;

/// Memory for the keys of one search: more than a million results.
const SEARCH_BYTES_MAX: usize = 128 << 20;
const CACHE_BYTES_MAX: u64 = 256 << 20;
/// Estimated memory of a search without results, and of each event that it lists.
const SEARCH_BYTES: usize = 16 << 10;
const EVENT_BYTES: usize = 320;
const BOOKMARKED_SEARCHES_MAX: u64 = 50_000;
const IDLE_MAX: Duration = Duration::from_secs(3_600);

const NO_ELEMENT: ObjectUuid = ObjectUuid([0; 16]);

/// An account, and the digest of its request without the page.
pub(crate) type SearchId = (AccountId, [u8; 32]);

/// The place of one result. The fields are in the order of comparison.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ResultKey {
    pub(crate) sort: Arc<SortKey>,
    /// Puts drafts before published events.
    pub(crate) rank: u64,
    pub(crate) event: ObjectUuid,
    /// Counts the matches in the event from 1. It is 0 for those that are in the order of their UUIDs.
    pub(crate) position: u32,
    pub(crate) element: ObjectUuid,
    /// How many earlier matches in the event have the same UUID.
    pub(crate) repeat: u32,
    /// The portion of the event that has the element.
    pub(crate) portion: u32,
    pub(crate) kind: ResultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResultKind {
    Event,
    Element,
    /// An element with the hash of its line, in a format that lists each line once.
    Line(u64),
    /// An element that the format cannot express.
    Skipped,
    /// An attribute that the account no longer gets, with the time since when.
    Ending(UnixSeconds),
}

/// What an event's keys were made from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EventState {
    /// The version and a digest of its visible parts; `None` if the event is listed only for its endings.
    pub(crate) content: Option<(ObjectRef, u64)>,
    pub(crate) published: UnixSeconds,
    /// The revision of its arrival time and endings, or 0.
    pub(crate) revision: u64,
}

/// The keys of the events that have been searched so far, and the events that remain.
#[derive(Default)]
pub(crate) struct ResultKeys {
    pub(crate) events: HashMap<ObjectUuid, EventState>,
    /// For each event that is not searched yet, a key that none of its results precedes.
    pending: BTreeSet<ResultKey>,
    keys: Vec<ResultKey>,
    key_bytes: usize,
    /// The indexes of the keys that count as results, and of the skipped ones, up to the first pending event.
    results: Vec<usize>,
    skipped: Vec<usize>,
    is_sorted: bool,
    /// The last key before an offset: for the next page, and for a repeat of the last one.
    bookmarks: Vec<(usize, ResultKey)>,
}

/// One search, with all that its keys depend on.
#[derive(Default)]
pub(crate) struct CachedSearch {
    pub(crate) keys: ResultKeys,
    /// The criteria of the first page and their time, so that a span such as `7d` does not move between pages.
    pub(crate) criteria: Option<(SearchCriteria, UnixSeconds)>,
    pub(crate) checkpoint: Option<ReadCheckpoint>,
    pub(crate) local_tags: Arc<OrganisationTags>,
    pub(crate) drafts: BTreeSet<ObjectUuid>,
    pub(crate) arrivals_revision: u64,
    /// Whether the keys exceeded their memory, and were dropped.
    pub(crate) is_too_large: bool,
}

/// The searches that were paged lately.
pub(crate) struct SearchCache {
    /// Each with its size in bytes.
    searches: moka::sync::Cache<SearchId, (Arc<Mutex<CachedSearch>>, usize)>,
    /// Kept apart, so that a client keeps its place when larger searches displace its keys.
    bookmarks: moka::sync::Cache<SearchId, Vec<(usize, ResultKey)>>,
}

impl ResultKey {
    /// The key of a whole event, which also precedes those of its elements.
    pub(crate) fn of_event(sort: Arc<SortKey>, rank: u64, event: ObjectUuid) -> Self {
        Self { sort, rank, event, position: 0, element: NO_ELEMENT, repeat: 0, portion: 0, kind: ResultKind::Event }
    }

    fn estimate_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<usize>() + self.sort.bytes() / Arc::strong_count(&self.sort)
    }
}

impl ResultKeys {
    /// Adds an event that is still to be searched.
    pub(crate) fn add_event(&mut self, first: ResultKey, state: EventState) {
        self.events.insert(first.event, state);
        self.pending.insert(first);
        self.is_sorted = false;
    }

    /// Forgets events with their keys.
    pub(crate) fn remove_events(&mut self, events: &HashSet<ObjectUuid>) {
        if events.is_empty() {
            return;
        }
        self.events.retain(|event, _| !events.contains(event));
        self.pending.retain(|key| !events.contains(&key.event));
        self.remove_keys(|key| events.contains(&key.event));
        self.rewind_bookmarks(|event| events.contains(event));
    }

    pub(crate) fn has_bookmarks(&self) -> bool {
        !self.bookmarks.is_empty()
    }

    /// Positions shift in another version. Starting the event again repeats results, but loses none.
    fn rewind_bookmarks(&mut self, may_have_changed: impl Fn(&ObjectUuid) -> bool) {
        for (_, key) in &mut self.bookmarks {
            if key.position > 0 && may_have_changed(&key.event) {
                *key = ResultKey::of_event(key.sort.clone(), key.rank, key.event);
            }
        }
    }

    pub(crate) fn remove_keys(&mut self, is_removed: impl Fn(&ResultKey) -> bool) {
        self.keys.retain(|key| !is_removed(key));
        self.key_bytes = self.keys.iter().map(ResultKey::estimate_bytes).sum();
        self.is_sorted = false;
    }

    /// The first key of the next event to search.
    pub(crate) fn next_pending(&self) -> Option<ResultKey> {
        self.pending.first().cloned()
    }

    /// Replaces a pending event with the keys of its results.
    pub(crate) fn complete_event(&mut self, first: &ResultKey, keys: Vec<ResultKey>) {
        self.pending.remove(first);
        self.key_bytes += keys.iter().map(ResultKey::estimate_bytes).sum::<usize>();
        self.keys.extend(keys);
        self.is_sorted = false;
    }

    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.estimate_bytes() > SEARCH_BYTES_MAX
    }

    /// The numbers of the results on a page; `None` if a pending event may have one of them.
    pub(crate) fn locate_page(&mut self, page: Page) -> Option<Range<usize>> {
        self.sort();
        let start = match self.bookmarks.iter().find(|(offset, _)| *offset == page.skipped()) {
            Some((_, last)) => self.results.partition_point(|index| self.keys.get(*index) <= Some(last)),
            None => page.skipped(),
        };

        let end = start.saturating_add(page.taken());
        let known = self.results.len();
        (end <= known || self.pending.is_empty()).then_some(start.min(known)..end.min(known))
    }

    pub(crate) fn list_keys(&self, results: Range<usize>) -> Vec<ResultKey> {
        let indexes = self.results.get(results).unwrap_or_default();
        indexes.iter().filter_map(|index| self.keys.get(*index).cloned()).collect()
    }

    /// How many matches before a result the format cannot express.
    pub(crate) fn count_skipped_before(&self, result: usize) -> usize {
        let end = self.results.get(result).copied().unwrap_or(usize::MAX);
        self.skipped.partition_point(|index| *index < end)
    }

    /// Makes the page after `page` continue behind `last`, even if earlier results come or go meanwhile.
    pub(crate) fn set_bookmark(&mut self, page: Page, last: ResultKey) {
        self.bookmarks.retain(|(offset, _)| *offset == page.skipped());
        self.bookmarks.push((page.skipped().saturating_add(page.taken()), last));
    }

    fn sort(&mut self) {
        if std::mem::replace(&mut self.is_sorted, true) {
            return;
        }
        // The stable sort merges runs, so it takes linear time when few keys are new.
        self.keys.sort();
        self.results.clear();
        self.skipped.clear();

        let mut lines = HashSet::new();
        let is_final = |key: &&ResultKey| self.pending.first().is_none_or(|pending| *key < pending);
        for (index, key) in self.keys.iter().take_while(is_final).enumerate() {
            match key.kind {
                ResultKind::Skipped => self.skipped.push(index),
                ResultKind::Line(hash) if !lines.insert(hash) => {}
                _ => self.results.push(index),
            }
        }
    }

    fn estimate_bytes(&self) -> usize {
        SEARCH_BYTES + self.key_bytes + self.events.len() * EVENT_BYTES
    }
}

impl CachedSearch {
    /// Has every event listed and searched again. A client that is between two pages keeps its place.
    pub(crate) fn invalidate(&mut self) {
        self.keys.remove_events(&self.keys.events.keys().copied().collect());
        self.checkpoint = None;
    }
}

impl Default for SearchCache {
    fn default() -> Self {
        let weigh = |_: &_, (_, bytes): &(_, usize)| u32::try_from(*bytes).unwrap_or(u32::MAX);
        let cache = moka::sync::Cache::builder().max_capacity(CACHE_BYTES_MAX).weigher(weigh);
        let bookmarks = moka::sync::Cache::builder().max_capacity(BOOKMARKED_SEARCHES_MAX);
        Self {
            searches: cache.eviction_policy(EvictionPolicy::lru()).time_to_idle(IDLE_MAX).build(),
            bookmarks: bookmarks.eviction_policy(EvictionPolicy::lru()).build(),
        }
    }
}

impl SearchCache {
    pub(crate) fn contains(&self, id: &SearchId) -> bool {
        self.searches.contains_key(id)
    }

    pub(crate) fn remove(&self, id: &SearchId) {
        self.searches.invalidate(id);
    }

    /// Runs `work` on a search, which is empty if it is new. `request_bytes` is the size of its criteria.
    pub(crate) fn update<T>(&self, id: SearchId, request_bytes: usize, work: impl FnOnce(&mut CachedSearch) -> T) -> T {
        let (shared, _) = self.searches.get_with(id, || {
            let mut search = CachedSearch::default();
            search.keys.bookmarks = self.bookmarks.get(&id).unwrap_or_default();
            search.keys.rewind_bookmarks(|_| true);
            (Arc::new(Mutex::new(search)), SEARCH_BYTES)
        });

        let mut search = shared.lock();
        let result = work(&mut search);
        if search.keys.has_bookmarks() {
            self.bookmarks.insert(id, search.keys.bookmarks.clone());
        }
        self.searches.insert(id, (shared.clone(), search.keys.estimate_bytes() + request_bytes));
        result
    }
}
