//! The objects that this hub stores: their current version, summaries, search and the change feed.
//!
//! The catalog applies no policy. Gateways read through [`crate::access`].

pub(crate) mod audiences;
mod editions;
mod find;
mod follower;
pub(crate) mod history;
mod indexing;
pub(crate) mod lineage;
mod links;
pub mod manifests;
mod origins;
pub mod ownership;
pub(crate) mod partner_rosters;
pub mod stored_view;
mod summary;
pub(crate) mod superseded;
mod terms;
#[cfg(test)]
mod tests;
mod timeline;
pub mod unreadable;
pub(crate) mod views;

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cresset_interop::Formats;
use cresset_interop::stix::graph::Graph;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::proven::VerifiedViewCache;
use cresset_provenance::catalog::{CatalogQuery, Term as Hashed};
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::jobs::JobFailures;
use terms::IndexHasher;

pub use cresset_provenance::catalog::{
    CatalogScan, Change, ChangeKind, CurrentVersion, Cursor, Page, ScanDirection, TimePosition,
};
pub(crate) use find::{BEGINNING_UNITS, ValueLocator, is_leading_or_metadata_unit};
pub use find::{CandidateOrder, PartialView, TermMatcher, ValueMatches};
pub use follower::{Follower, RemovedVersion};
pub(crate) use indexing::{ObjectIdentity, ObjectIndexData};
pub(crate) use origins::OriginVerificationError;
pub use origins::TransferOrigin;
pub(crate) use partner_rosters::VERSION_STEP;
pub(crate) use stored_view::BaseVersion;
pub use summary::{
    Authorship, CatalogSummary, DraftProfile, SummaryTag, UnitClassification, creator_organisation_name,
    extract_short_title,
};
pub use terms::{PREFIX_CHARS_INDEXED, PREFIX_CHARS_MIN, SearchTerm};
pub use timeline::TimelineQuery;

const ONLY_REMOVALS_CACHED_MAX: u64 = 100_000;

type LinkedSince = Mutex<Option<UnixSeconds>>;

/// The graph of the most recently indexed local document, with its object root. It holds no values.
type NewestGraph = Mutex<Option<(ObjectRoot, Graph)>>;

/// Which objects a scan yields. The default is all of them.
pub type Query = CatalogQuery<SearchTerm>;

/// Whether any unit of a version is marked with a purpose. It reads the record alone.
pub(crate) fn has_purpose(record: &ObjectRecord, purpose: &str) -> bool {
    decode_strictest_marking(record).is_some_and(|marking| marking.purposes.contains(purpose))
}

/// The strictest marking of a version's units. `None` if the record's cannot be read.
pub(crate) fn decode_strictest_marking(record: &ObjectRecord) -> Option<Marking> {
    codec::decode(&record.marking, SHARE_BYTES_MAX).ok()
}

/// The stored objects. Its methods fail with the store's errors.
pub struct Catalog {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// The formats that this hub knows.
    pub formats: Formats,
    /// Views that were verified since the start.
    pub(crate) proven: VerifiedViewCache,
    changed: watch::Sender<()>,
    /// Where the followers of the change feed report.
    jobs: JobFailures,
    /// Counts the quarantines that this process has ordered or lifted.
    pub(crate) quarantine_changes: watch::Sender<u64>,
    /// Held while the notices of a quarantine are added to the feed.
    pub(crate) notice_lock: Mutex<()>,
    /// The position up to which extracts are stored; `None` unless this process stores them.
    pub(crate) extracted: Mutex<Option<Cursor>>,
    is_indexing: AtomicBool,
    /// Whether all objects are known to be indexed by their words.
    has_words: AtomicBool,
    linked_since: LinkedSince,
    newest_graph: NewestGraph,
    /// For a pair of versions, whether the second only removes values from the first.
    only_removals: moka::sync::Cache<(ObjectRef, ObjectRef), bool>,
    origins: partner_rosters::OriginCache,
    /// Each finds the source that an owning organisation stands for.
    pub(crate) source_finders: parking_lot::RwLock<Vec<Box<SourceFinder>>>,
    objects_opened: AtomicU64,
    summaries_read: AtomicU64,
}

pub(crate) type SourceFinder = dyn Fn(&ObjectUuid) -> Option<String> + Send + Sync;

/// Work done since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CatalogCounters {
    /// Objects decrypted and parsed.
    pub objects_opened: u64,
    pub summaries_read: u64,
    /// Rows of indexes and of the change feed.
    pub rows_read: u64,
}

impl Catalog {
    /// Creates the catalog, the index through which the objects in `store` are listed and searched. `me` is this
    /// hub.
    pub(crate) fn new(me: HubId, store: Arc<Store>, formats: Formats, jobs: JobFailures) -> Self {
        // Wake the catalog's subscribers whenever the store changes.
        let changed = watch::Sender::new(());
        let sender = changed.clone();
        store.catalog.on_change(move || sender.send_replace(()));

        // Asking for just one object tells whether any awaits indexing, and whether there are any at all. An empty
        // store has no older objects, so its word index is complete from the start.
        let is_indexed = store.catalog.unindexed(&ObjectUuid([0; 16]), 1).is_ok_and(|found| found.is_empty());
        let is_empty = store.objects.object_count(1).is_ok_and(|count| count == 0);

        Self {
            me,
            store,
            formats: formats.with(partner_rosters::PartnerRosters),
            proven: VerifiedViewCache::default(),
            changed,
            jobs,
            quarantine_changes: watch::Sender::new(0),
            notice_lock: Mutex::default(),
            extracted: Mutex::default(),
            is_indexing: AtomicBool::new(!is_indexed),
            has_words: AtomicBool::new(is_empty),
            linked_since: LinkedSince::default(),
            newest_graph: NewestGraph::default(),
            only_removals: moka::sync::Cache::new(ONLY_REMOVALS_CACHED_MAX),
            origins: partner_rosters::OriginCache::default(),
            source_finders: Default::default(),
            objects_opened: AtomicU64::new(0),
            summaries_read: AtomicU64::new(0),
        }
    }

    /// Tells caches and subscribers that current versions have changed without an entry in the change feed.
    pub(crate) fn announce_quarantine_change(&self) {
        self.quarantine_changes.send_modify(|count| *count += 1);
        self.changed.send_replace(());
    }

    /// The current version of an object. Records from the catalog have no title: the summary has it.
    pub fn current_version(&self, uuid: &ObjectUuid) -> Result<CurrentVersion, StoreError> {
        self.store.catalog.current(uuid)
    }

    /// The version that is served, and the one that would be without a quarantine. A restriction must reach both.
    pub(crate) fn list_servable_versions(&self, uuid: &ObjectUuid) -> Result<BTreeSet<ObjectVersion>, StoreError> {
        let Some(newest) = self.store.catalog.unfiltered_current(uuid)?.live() else { return Ok(BTreeSet::new()) };
        let served = self.current_version(uuid)?.live();
        Ok(served.into_iter().chain([newest]).map(|record| record.object.version).collect())
    }

    /// One record for each version that was published or admitted, oldest first: withdrawn ones too, but none that a quarantine sets aside.
    pub fn load_version_history(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
        self.store.catalog.version_history(uuid)
    }

    /// The summary of a version. `None` if it is erased or unreadable, or has no container.
    pub fn load_summary(&self, record: &ObjectRecord) -> Result<Option<CatalogSummary>, StoreError> {
        self.summaries_read.fetch_add(1, Ordering::Relaxed);
        let Some(details) = self.store.catalog.details(record)? else { return Ok(None) };
        if let Some(summary) =
            details.summary().and_then(|bytes| CatalogSummary::from_bytes(details.title.clone(), bytes))
        {
            return Ok(Some(summary));
        }

        let view = self.open_if_readable(&record.object)?;
        let sectors = self.load_released_sectors(record)?;
        let schema = self.formats.schema(&record.format);
        Ok(view.and_then(|view| CatalogSummary::from_units_about(view.units(), schema, sectors)))
    }

    /// The live version of each candidate for a query, in UUID order. The caller must confirm the terms against the content.
    pub fn scan(&self, query: &Query) -> impl Iterator<Item = Result<ObjectRecord, StoreError>> + use<'_> {
        let (scan, failure) = match self.start_scan(query) {
            Ok(scan) => (Some(scan), None),
            Err(error) => (None, Some(Err(error))),
        };
        failure.into_iter().chain(scan.into_iter().flatten())
    }

    fn start_scan(&self, query: &Query) -> Result<CatalogScan<'_>, StoreError> {
        let hasher = self.hasher()?;
        let mut groups = self.hash_term_groups(query)?;

        // Search terms and a narrow range of UUIDs are selective, so the index of formats would only add work. An origin alone can
        // match most objects.
        let is_selective = !query.terms.is_empty() || query.uuids.start().0.get(..2) == query.uuids.end().0.get(..2);
        if !is_selective && let Some(format) = &query.format {
            groups.push(vec![hasher.hash_format(format)]);
        }
        self.store.catalog.scan(query.with_terms(groups))
    }

    fn hash_term_groups(&self, query: &Query) -> Result<Vec<Vec<Hashed>>, StoreError> {
        let hasher = self.hasher()?;
        let indexed = query.terms.iter().filter(|terms| self.has_index_for(terms));
        let mut groups = Vec::from_iter(indexed.flat_map(|terms| hasher.hash_alternatives(terms)));
        if !query.origins.is_empty() {
            groups.push(query.origins.iter().map(|hub| hasher.hash_origin(hub)).collect());
        }
        Ok(groups)
    }

    fn has_index_for(&self, terms: &[SearchTerm]) -> bool {
        !terms.iter().any(SearchTerm::needs_word_index) || !self.is_indexing_words()
    }

    /// For each term, the objects in any state that may contain it in any version. `None` if there are too many to hold in memory
    /// or the index is incomplete; use [`Catalog::scan`] in that case.
    pub fn find_candidates_per_term(
        &self,
        terms: &[SearchTerm],
    ) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>, StoreError> {
        let groups = self.hash_each_term(terms)?;

        // An empty group means that the index cannot answer for this term.
        let found = self.store.catalog.candidates(&groups)?;
        Ok(found.into_iter().zip(&groups).map(|(uuids, group)| if group.is_empty() { None } else { uuids }).collect())
    }

    /// The changes after a position, in pages of at most `page_size`.
    pub fn changes_after(&self, after: Cursor, page_size: usize) -> Feed<'_> {
        Feed::new(&self.store, after, page_size)
    }

    /// The position after the newest change.
    pub fn feed_head(&self) -> Result<Cursor, StoreError> {
        self.store.catalog.changes_head()
    }

    /// The number of changes whose extracts are not stored yet.
    pub fn count_changes_awaiting_extracts(&self) -> Result<u64, StoreError> {
        let extracted = *self.extracted.lock();
        extracted.map_or(Ok(0), |position| Ok(self.feed_head()?.changes_since(position)))
    }

    /// The last position that precedes every version stored at or after a time.
    pub fn cursor_at(&self, time: UnixSeconds) -> Result<Cursor, StoreError> {
        self.store.catalog.cursor_at(time)
    }

    /// Returns a receiver that is notified after each commit that adds to the change feed.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// A position as opaque text for clients.
    pub fn encode_cursor(&self, cursor: Cursor) -> Result<String, StoreError> {
        self.store.catalog.encode_cursor(cursor)
    }

    /// Decodes a cursor. `None` if this hub did not issue it, or a restore has invalidated it.
    pub fn decode_cursor(&self, text: &str) -> Result<Option<Cursor>, StoreError> {
        self.store.catalog.decode_cursor(text)
    }

    /// Work done since the start.
    pub fn counters(&self) -> CatalogCounters {
        CatalogCounters {
            objects_opened: self.objects_opened.load(Ordering::Relaxed),
            summaries_read: self.summaries_read.load(Ordering::Relaxed),
            rows_read: self.store.catalog.catalog_rows_read(),
        }
    }

    fn hasher(&self) -> Result<IndexHasher<'_>, StoreError> {
        self.store.catalog.term_hasher().map(IndexHasher)
    }
}

/// Reads the change feed in pages of type `P`, oldest change first.
///
/// As an iterator it yields at least one page, which may be empty, and ends after the last page or the first error.
#[must_use]
pub struct Feed<'a, P = Page<Change>> {
    store: &'a Store,
    position: Cursor,
    page_size: usize,
    mode: FeedReadMode,
    is_finished: bool,
    page_type: PhantomData<P>,
}

enum FeedReadMode {
    Forwards,
    WithNotices,
    Backwards,
    Removals,
}

impl<'a, P: From<Page<Change>>> Feed<'a, P> {
    pub(crate) fn new(store: &'a Store, position: Cursor, page_size: usize) -> Self {
        Self { store, position, page_size, mode: FeedReadMode::Forwards, is_finished: false, page_type: PhantomData }
    }

    /// Reads all changes before the position instead, newest first.
    pub fn newest_first(self) -> Self {
        Self { mode: FeedReadMode::Backwards, ..self }
    }

    /// Also reads what a quarantine has set aside, as withdrawn, and what its start or end has brought back, as stored.
    pub fn with_notices(self) -> Self {
        Self { mode: FeedReadMode::WithNotices, ..self }
    }

    /// Reads only the withdrawals and erasures after the position. Other changes count towards the page size, but cost little.
    pub fn only_removals(self) -> Self {
        Self { mode: FeedReadMode::Removals, ..self }
    }

    /// Reads one page, which is empty at the end of the feed.
    pub fn next_page(&mut self) -> Result<P, StoreError> {
        let page = match self.mode {
            FeedReadMode::Forwards => self.store.catalog.changes(self.position, self.page_size),
            FeedReadMode::WithNotices => self.store.catalog.changes_and_notices(self.position, self.page_size),
            FeedReadMode::Backwards => self.store.catalog.changes_before(self.position, self.page_size),
            FeedReadMode::Removals => self.store.catalog.removals(self.position, self.page_size),
        };
        self.is_finished = !page.as_ref().is_ok_and(|page| page.more);
        let page = page?;
        self.position = page.next;
        Ok(P::from(page))
    }
}

impl<P: From<Page<Change>>> Iterator for Feed<'_, P> {
    type Item = Result<P, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.is_finished).then(|| self.next_page())
    }
}
