//! One page of a collection: its objects, merged with endings and returns, and where the next page starts.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::endings::{ClientCopy, CurrentView, Location, Notice, ServedElement};
use cresset_hub::access::{AccessAction, ObjectHandle, Query};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;

use super::Collection;
use super::copies::{COMPARED_MAX, HOLDERS_MAX, StixReadSession, VisibleDocument, VisibleDocuments};
use super::document::{ServedStixObject, StixDocumentView, to_search_term};
use super::ending::{build_ending, raise_version, to_served_element};
use super::filter::{TaxiiFilter, VersionFilter};
use super::timeline::TimelineSlot;
use super::upgrade::upgrade_object;
use crate::time::UnixMicros;

/// A page ends after this time even if it is not full, which bounds searches with rarely matching filters.
const PAGE_TIME_MAX: Duration = Duration::from_secs(20);
/// The least number of ids that are looked up together.
const LOOKUPS_MIN: usize = 16;

/// With more candidates in the index, a page follows the timeline, because it would otherwise sort them all.
const CANDIDATES_MAX: usize = 256;
/// Minimum page size for prefetching. Clients that request smaller pages may not continue.
const READ_AHEAD_LIMIT_MIN: usize = 100;
/// Documents to prefetch. Opening one takes about twice as long as serving it.
const READ_AHEAD_DOCUMENTS: usize = 2;

struct PageBuilder<'s> {
    collection: &'s Collection,
    filter: &'s TaxiiFilter,
    /// The documents of each id, if the filter names ids.
    by_id: HashMap<&'s str, VisibleDocuments>,
    notices: PendingNotices<'s>,
    page: CollectionPage,
    began: Instant,
}

impl StixReadSession<'_> {
    /// Builds a page. Its cost depends on the page size and the objects filtered out, not on the objects before the cursor.
    fn build_page(
        &mut self,
        collection: &Collection,
        filter: &TaxiiFilter,
        notices: PendingNotices<'_>,
    ) -> Result<CollectionPage, StoreError> {
        let page = CollectionPage::default();
        let mut search =
            PageBuilder { collection, filter, by_id: HashMap::new(), notices, page, began: Instant::now() };
        if filter.ids.is_empty() {
            self.fill_page_from_timeline(&mut search)
        } else {
            self.fill_page_from_requested_ids(&mut search)
        }?;
        // After a cancelled scan, later notices would move the cursor past documents.
        if !self.reader.is_cancelled() {
            self.add_notices_until(search.notices.horizon, &mut search)?;
        }
        Ok(search.page)
    }

    /// The copy of an object that a request for its id would get.
    fn find_latest_copy(&mut self, collection: &Collection, id: &str) -> Result<Option<StoredCopy>, StoreError> {
        let filter = TaxiiFilter { ids: [id.to_owned()].into(), ..TaxiiFilter::with_versions(VersionFilter::last()) };
        let no_notices = PendingNotices { horizon: UnixMicros(u64::MAX), loaded: VecDeque::new(), rest: None };
        let mut page = self.build_page(collection, &filter, no_notices)?;
        Ok(page.entries.pop().and_then(|entry| entry.stored))
    }

    /// Adds the endings and returns up to a time, until the page is full.
    fn add_notices_until(&mut self, time: UnixMicros, search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        while search.page.next.is_none()
            && let Some(notice) = search.notices.take_next_until(time)?
        {
            if let Some(entry) = self.resolve_notice(&notice, search)? {
                search.page.try_add(entry, search.filter.limit);
            }
            if search.page.next.is_none() && search.began.elapsed() > PAGE_TIME_MAX {
                search.page.next = Some(UnixMicros(notice.at));
            }
        }
        Ok(())
    }

    /// The ending or the returned object, if the request asks for it.
    fn resolve_notice(&mut self, notice: &Notice, search: &PageBuilder<'_>) -> Result<Option<PageEntry>, StoreError> {
        let added = UnixMicros(notice.at);
        if !search.filter.versions.matches(UnixMicros(notice.element.version).to_timestamp(), true, false) {
            return Ok(None);
        }
        if notice.is_ended {
            // The account option is for platforms, which need `revoked` to retire an object.
            let revokes = notice.is_final || search.filter.upgrades_to_2_1;
            let ending = build_ending(notice, revokes).filter(|ending| search.filter.accepts_ending(ending));
            return Ok(ending.map(|ending| PageEntry { stored: None, replacement: Some(Box::new(ending)), added }));
        }

        // The index lacks the ids that a conversion generates.
        let id = &notice.element.id;
        let hint = self.library.hash_account_and_stix_id(self.reader.principal().account, id);
        self.library.hints.insert(hint, notice.document);

        let stored = self.find_latest_copy(search.collection, id)?;
        let is_requested =
            stored.as_ref().and_then(StoredCopy::object).is_some_and(|object| search.filter.accepts(object));
        Ok(is_requested.then_some(PageEntry { stored, replacement: None, added }))
    }

    fn fill_page_from_timeline(&mut self, search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        if let Some(slots) = self.find_few_candidate_slots(search.filter)? {
            return self.fill_page_from_slots(&slots, search);
        }

        let mut after = search.filter.after;
        while search.page.next.is_none() && !self.reader.is_cancelled() {
            let slots = self.library.timeline.load_slots_after(after)?;
            let Some(last) = slots.last() else { break };
            after = last.last;
            self.fill_page_from_slots(&slots, search)?;
        }
        Ok(())
    }

    /// The slots of all documents that may match, in order. `None` unless the index narrows them down to a few.
    fn find_few_candidate_slots(&self, filter: &TaxiiFilter) -> Result<Option<Vec<TimelineSlot>>, StoreError> {
        let converted = filter.to_index_terms(false).map(|terms| Query { terms, ..Query::default() });
        if converted.as_ref().is_some_and(|query| query.terms.is_empty()) {
            return Ok(None);
        }
        let format = Some(STIX_MEDIA_TYPE.to_owned());
        let stix = filter.to_index_terms(true).map(|terms| Query { terms, format, ..Query::default() });

        let candidates = stix.iter().chain(&converted).flat_map(|query| self.reader.scan_candidates(query));
        let candidates = candidates.take(CANDIDATES_MAX + 1).collect::<Result<Vec<_>, _>>()?;
        if candidates.len() > CANDIDATES_MAX || self.reader.is_cancelled() {
            return Ok(None);
        }

        let mut slots = BTreeMap::new();
        for handle in candidates {
            slots.extend(self.library.timeline.load_slot(&handle.object.uuid)?.map(|slot| (slot.last, slot)));
        }
        Ok(Some(slots.into_values().filter(|slot| slot.last > filter.after).collect()))
    }

    fn fill_page_from_slots(&mut self, slots: &[TimelineSlot], search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        for (number, slot) in slots.iter().enumerate() {
            // A page that is out of time ends after the next visible document: its cursor must not name a hidden one.
            let holder = if search.began.elapsed() > PAGE_TIME_MAX {
                self.find_visible_document(*slot)?
            } else {
                self.find_candidate_document(*slot, search.filter)?
            };
            let Some(holder) = holder else { continue };
            self.fill_page_from_document(&holder, search)?;
            if search.page.next.is_some() {
                return self.plan_prefetch(slots.get(number + 1..).unwrap_or_default(), search);
            }
        }
        Ok(())
    }

    fn plan_prefetch(&self, following: &[TimelineSlot], search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        let count = if search.filter.limit >= READ_AHEAD_LIMIT_MIN { READ_AHEAD_DOCUMENTS } else { 0 };
        for slot in following.iter().take(count) {
            let Some(holder) = self.find_candidate_document(*slot, search.filter)? else { continue };
            if self.should_prefetch(&holder)? {
                search.page.to_prefetch.push(*slot);
            }
        }
        Ok(())
    }

    /// Fills the page from the documents that have a requested id, in the order in which they were added.
    fn fill_page_from_requested_ids(&mut self, search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        let TaxiiFilter { ids, after, .. } = search.filter;
        let mut by_date = BTreeMap::new();
        for id in ids {
            let holders = self.select_documents_for_id(id, search)?;
            by_date.extend(holders.iter().map(|holder| (holder.slot.last, holder.clone())));
            search.by_id.insert(id, holders);
        }

        for (_, holder) in by_date.range(after.saturating_add(1)..) {
            if search.page.next.is_none() {
                self.fill_page_from_document(holder, search)?;
            }
        }
        Ok(())
    }

    /// Selects a bounded number of documents from which to serve `id`, those of its owner first.
    fn select_documents_for_id(&mut self, id: &str, search: &PageBuilder<'_>) -> Result<VisibleDocuments, StoreError> {
        let holders = self.find_documents_with_id(id)?;
        let mut holders = self.sort_owner_first(id, holders)?;
        holders.truncate(HOLDERS_MAX);

        let versions = &search.filter.versions;
        let needs_history = versions.all || versions.first || !versions.exact.is_empty();
        if needs_history {
            return Ok(holders);
        }

        // Take the first `COMPARED_MAX` documents that have a copy of `id` in the collection.
        let mut selected = VisibleDocuments::new();
        for holder in holders {
            if selected.len() < COMPARED_MAX
                && let Some(document) = self.open_document(&holder)?
                && document.find_versions(id).any(|(_, copy)| search.collection.includes(&copy.marking))
            {
                selected.push(holder);
            }
        }
        Ok(selected)
    }

    /// The visible document of a slot, unless the index shows that opening it would be in vain.
    fn find_candidate_document(
        &self,
        slot: TimelineSlot,
        filter: &TaxiiFilter,
    ) -> Result<Option<VisibleDocument>, StoreError> {
        let Some(terms) = filter.to_index_terms(slot.is_stix) else { return Ok(None) };
        let query = Query { terms, uuids: slot.document..=slot.document, ..Query::default() };
        if !query.terms.is_empty() && self.reader.scan_candidates(&query).next().transpose()?.is_none() {
            return Ok(None);
        }
        self.find_visible_document(slot)
    }

    /// Remembers the generated ids in a served object (its own and its references), so that the account can look them up.
    fn remember_generated_ids(&self, object: &ServedStixObject, document: &StixDocumentView, slot: TimelineSlot) {
        // Only conversion generates ids, as for the objects of a MISP event.
        if slot.is_stix && !object.is_derived {
            return;
        }

        let uuid = slot.document;
        let named = object.json.split('"').filter(|text| text.contains("--")).flat_map(|id| document.find_versions(id));
        for (_, derived) in named.filter(|(_, object)| object.is_derived) {
            self.library
                .hints
                .insert(self.library.hash_account_and_stix_id(self.reader.principal().account, &derived.id), uuid);
        }
    }

    /// Adds the matching STIX objects of one stored document (`holder`) to a page of TAXII results. When the page
    /// is full or time has run out, `builder.page.next` is set to where the next page starts.
    fn fill_page_from_document(
        &mut self,
        holder: &VisibleDocument,
        builder: &mut PageBuilder<'_>,
    ) -> Result<(), StoreError> {
        self.add_notices_until(holder.slot.last, builder)?;
        if builder.page.next.is_some() || holder.slot.last > builder.notices.horizon {
            return Ok(());
        }

        let Some(document) = self.open_document(holder)? else { return Ok(()) };
        let count = document.objects.len();

        // Skip the objects that earlier pages have covered.
        let start = holder.slot.position_after(builder.filter.after, count);
        let PageBuilder { collection, filter, .. } = *builder;
        let objects = document.list_objects_from(start, &filter.ids);
        let mut matching = objects.filter(|(_, object)| filter.accepts(object) && collection.includes(&object.marking));

        // Work in batches, so that the objects' copies in other documents can be looked up together.
        let mut has_red_object = false;
        while builder.page.next.is_none() {
            // One object more than the page has room for shows whether another page follows.
            let room = filter.limit.saturating_sub(builder.page.entries.len());
            let batch: Vec<_> = matching.by_ref().take((room + 1).max(LOOKUPS_MIN)).collect();
            if batch.is_empty() {
                break;
            }
            has_red_object |= self.fill_page_from_batch(holder, &document, &batch, builder)?;
        }

        // Every read of the most sensitive data (TLP:RED) must be logged.
        if has_red_object {
            self.reader.write_access_log_entry(AccessAction::Read, &holder.slot.document)?;
        }

        // If the search has taken too long, end the page here and let the client ask for the rest.
        let has_advanced = start < count;
        if builder.page.next.is_none() && has_advanced && builder.began.elapsed() > PAGE_TIME_MAX {
            builder.page.next = Some(holder.slot.date_added(count - 1, count));
        }
        Ok(())
    }

    /// Adds STIX objects to a page of TAXII results, until it is full. `batch` has the candidates with their
    /// positions in `document`, the content of `holder`. One is skipped if another document's copy is served
    /// instead. Returns whether any added object is TLP:RED, the most sensitive level, whose reading the caller
    /// must log.
    fn fill_page_from_batch(
        &mut self,
        holder: &VisibleDocument,
        document: &Arc<StixDocumentView>,
        batch: &[(usize, &ServedStixObject)],
        builder: &mut PageBuilder<'_>,
    ) -> Result<bool, StoreError> {
        let PageBuilder { collection, filter, by_id, page, .. } = builder;
        let slot = holder.slot;

        // Find the documents that may have other copies. If the request names ids, they are in `by_id` already.
        let mut batch_documents = Vec::new();
        if by_id.is_empty() {
            batch_documents = self.find_documents_for_ids(batch.iter().map(|(_, object)| &*object.id))?;

            // Converted documents are not compared with each other: many events share a galaxy cluster, and each would be converted.
            if !slot.is_stix {
                for holders in &mut batch_documents {
                    holders.retain(|other| other.slot.is_stix || other.slot.document == slot.document);
                }
            }
        }

        let mut has_red_object = false;
        for (index, &(position, object)) in batch.iter().enumerate() {
            // A full page has its `next` position set.
            if page.next.is_some() {
                break;
            }

            let documents = batch_documents.get(index).or_else(|| by_id.get(&*object.id));
            let others = documents.map_or_default(Vec::as_slice);
            if !self.should_serve_object_from_document(
                holder,
                document,
                position,
                others,
                &filter.versions,
                collection,
            )? {
                continue;
            }

            let stored = Some(StoredCopy { holder: holder.clone(), document: document.clone(), position });
            let added = slot.date_added(position, document.objects.len());

            // This fails if the page has the same object already, or turns out to be full.
            if page.try_add(PageEntry { stored, replacement: None, added }, filter.limit) {
                has_red_object |= object.marking.tlp == Tlp::Red;
                self.remember_generated_ids(object, document, slot);
            }
        }
        Ok(has_red_object)
    }

    /// Builds a page for a client, and records that the client has it.
    pub(crate) fn serve_page(
        &mut self,
        collection: &Collection,
        filter: &TaxiiFilter,
    ) -> Result<CollectionPage, StoreError> {
        let copy = self.library.endings.open_copy(self.reader, &format!("taxii-{}", collection.alias));
        let internal = self.reader.for_internal_use();
        let mut view = CollectionView { session: StixReadSession::without_update(self.library, &internal), collection };
        let is_lookup = !filter.ids.is_empty() && filter.notices_after.is_none();
        let reconciled = if filter.is_next_page || is_lookup {
            copy.reconcile_known_changes(&mut view)
        } else {
            copy.reconcile(&mut view)
        };
        let horizon = match reconciled {
            // A later request finds the same endings, and dates them after this page.
            Err(error) if is_write_refused(&error) => self.library.timeline.reserve_dates(0)?,
            horizon => UnixMicros(horizon?),
        };

        // A full read has no earlier endings. Its later pages have those that happen meanwhile, or its cursor would pass them.
        let notices_after = match filter.notices_after {
            Some(time) => time,
            None => UnixMicros(copy.load_last_notice_time()?).min(horizon),
        };
        let notices = PendingNotices::new(&copy, filter, notices_after.max(filter.after), horizon)?;
        let mut page = self.build_page(collection, filter, notices)?;
        page.notices_after = notices_after;

        // A gateway process then repeats the request at the writer, and sends this page only if there is none.
        let returned = self.record_page(&copy, &page)?;
        replace_endings_by_returns(&mut page, &copy, &returned)?;
        if filter.upgrades_to_2_1 {
            for entry in &mut page.entries {
                if let Some(upgraded) = entry.object().and_then(upgrade_object) {
                    entry.replacement = Some(Box::new(upgraded));
                }
            }
        }
        Ok(page)
    }

    /// Returns the least version of each object that has had a notice.
    fn record_page(&self, copy: &ClientCopy<'_>, page: &CollectionPage) -> Result<HashMap<String, u64>, StoreError> {
        let mut by_document = BTreeMap::new();
        for stored in page.entries.iter().filter_map(|entry| entry.stored.as_ref()) {
            let slot = stored.holder.slot;
            let (_, elements) =
                by_document.entry(slot.document).or_insert_with(|| (stored.holder.handle.clone(), Vec::new()));
            elements.extend(stored.object().and_then(|object| to_served_element(object, !slot.is_stix)));
        }

        for (handle, elements) in by_document.values_mut() {
            // Of several versions of an id, the ledger keeps the last.
            elements.sort_by_key(|element| element.version);

            // Each edition dates all its values anew, though an id keeps its value. Recording that would rewrite every row.
            if self.reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.is_feed_edition()) {
                for element in elements {
                    element.version = 0;
                }
            }
        }
        copy.record_served_if_writable(&Vec::from_iter(by_document.into_values()))
    }
}

/// A page ends with the object that takes it over this size.
const PAGE_BYTES_MAX: usize = 16 << 20;

pub(crate) struct PagedObject<'p> {
    pub(crate) object: &'p ServedStixObject,
    pub(crate) added: UnixMicros,
}

impl PagedObject<'_> {
    /// The object's version, or its `date_added` if it has none.
    pub(crate) fn version(&self) -> String {
        self.object.version.as_deref().map_or_else(|| self.added.to_string(), str::to_owned)
    }
}

/// An object in its document.
struct StoredCopy {
    holder: VisibleDocument,
    document: Arc<StixDocumentView>,
    position: usize,
}

impl StoredCopy {
    fn object(&self) -> Option<&ServedStixObject> {
        self.document.objects.get(self.position)
    }
}

struct PageEntry {
    /// `None` for an ending.
    stored: Option<StoredCopy>,
    /// What this account gets in place of a stored object.
    replacement: Option<Box<ServedStixObject>>,
    added: UnixMicros,
}

impl PageEntry {
    fn object(&self) -> Option<&ServedStixObject> {
        self.replacement.as_deref().or_else(|| self.stored.as_ref()?.object())
    }
}

/// Objects in the order in which they were added.
#[derive(Default)]
pub(crate) struct CollectionPage {
    entries: Vec<PageEntry>,
    /// The cursor for the next page, if any. It is always the `date_added` of an object visible to the reader.
    pub(crate) next: Option<UnixMicros>,
    /// This page and the following ones have only the endings and returns after this time.
    notices_after: UnixMicros,
    /// Documents that the next pages will need.
    pub(crate) to_prefetch: Vec<TimelineSlot>,
    /// Hashes of the objects' JSON, for deduplication: documents repeat marking definitions and identities.
    texts: HashSet<u64>,
    bytes: usize,
}

impl CollectionPage {
    pub(crate) fn objects(&self) -> impl DoubleEndedIterator<Item = PagedObject<'_>> {
        self.entries.iter().filter_map(|entry| Some(PagedObject { object: entry.object()?, added: entry.added }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The value of `next`.
    pub(crate) fn next_token(&self) -> Option<String> {
        let next = self.next?;
        if self.notices_after == UnixMicros::default() {
            return Some(next.to_key());
        }
        Some(format!("{}-{}", next.to_key(), self.notices_after.to_key()))
    }

    /// The time from which a client continues. On the last page it is a whole millisecond, also if a filter has left out the
    /// last object of the document. Nothing can be added before that millisecond any more.
    pub(crate) fn last_added(&self) -> Option<UnixMicros> {
        let Some(last) = self.entries.last() else { return self.next };
        Some(if self.next.is_some() { last.added } else { last.added.round_up_to_millisecond() })
    }

    /// Adds an object, unless the page has it already or is full.
    fn try_add(&mut self, entry: PageEntry, limit: usize) -> bool {
        let Some(ServedStixObject { json, .. }) = entry.object() else { return false };
        if !self.texts.insert(self.texts.hasher().hash_one(json)) {
            return false;
        }

        // Never split objects with the same `date_added` across pages, or a client paging by time would miss some.
        let boundary = self.entries.last().map(|last| last.added).filter(|last| *last != entry.added);
        let is_full = self.entries.len() >= limit || self.bytes > PAGE_BYTES_MAX;
        self.next = if is_full { boundary } else { None };
        if self.next.is_some() {
            return false;
        }

        self.bytes += json.len();
        self.entries.push(entry);
        true
    }
}

const NOTICES_PAGE: usize = 256;

struct PendingNotices<'c> {
    /// Nothing later is served, because a concurrent request of the account may still put notices before it.
    horizon: UnixMicros,
    loaded: VecDeque<Notice>,
    /// Where more may be loaded, and after which time.
    rest: Option<(&'c ClientCopy<'c>, u64)>,
}

impl<'c> PendingNotices<'c> {
    fn new(
        copy: &'c ClientCopy<'c>,
        filter: &TaxiiFilter,
        after: UnixMicros,
        horizon: UnixMicros,
    ) -> Result<Self, StoreError> {
        let mut named = Vec::new();
        for id in &filter.ids {
            named.extend(copy.find_notice(id)?.filter(|notice| notice.at > after.0));
        }
        named.sort_unstable_by_key(|notice| notice.at);
        Ok(Self { horizon, loaded: named.into(), rest: filter.ids.is_empty().then_some((copy, after.0)) })
    }

    /// The next notice, unless it is later than `time`.
    fn take_next_until(&mut self, time: UnixMicros) -> Result<Option<Notice>, StoreError> {
        if self.loaded.is_empty()
            && let Some((copy, after)) = self.rest
        {
            self.loaded = copy.load_notices_after(after, NOTICES_PAGE)?.into();
            self.rest = self.loaded.back().map(|last| (copy, last.at));
        }
        Ok(self.loaded.pop_front_if(|notice| notice.at <= time.min(self.horizon).0))
    }
}

fn is_write_refused(error: &StoreError) -> bool {
    matches!(error, StoreError::Postgres(PostgresError::ReadOnly) | StoreError::DiskFull { .. })
}

/// Drops the endings of objects that the page also has, and makes those objects later than any ending that the client may have.
fn replace_endings_by_returns(
    page: &mut CollectionPage,
    copy: &ClientCopy<'_>,
    returned: &HashMap<String, u64>,
) -> Result<(), StoreError> {
    page.entries.retain(|entry| {
        entry.stored.is_some() || entry.object().is_some_and(|ending| !returned.contains_key(&*ending.id))
    });

    for entry in &mut page.entries {
        let Some(stored) = &entry.stored else { continue };
        let Some(object) = stored.object() else { continue };
        let Some(least) = returned.get(&*object.id) else { continue };

        let is_announced = copy.find_notice(&object.id)?.is_some_and(|notice| notice.at > page.notices_after.0);
        let newest = stored.document.find_versions(&object.id).next_back();
        if is_announced && newest.is_some_and(|(_, newest)| newest.time == object.time) {
            entry.replacement = raise_version(object, UnixMicros(*least), !stored.holder.slot.is_stix).map(Box::new);
        }
    }
    Ok(())
}

/// What an account sees of a collection now.
struct CollectionView<'a> {
    session: StixReadSession<'a>,
    collection: &'a Collection,
}

impl CurrentView for CollectionView<'_> {
    fn locate(
        &mut self,
        document: &ObjectUuid,
        visible: Option<&ObjectHandle>,
        elements: &[ServedElement],
    ) -> Result<Vec<Option<Location>>, StoreError> {
        let opened = match visible {
            Some(handle) => self.session.open_version(handle)?,
            None => None,
        };
        let find_here = |element: &ServedElement| {
            let (_, newest) = opened.as_ref()?.find_versions(&element.id).next_back()?;
            self.collection.includes(&newest.marking).then(|| to_location(*document, newest))
        };
        let mut locations = Vec::from_iter(elements.iter().map(find_here));

        // An object has not ended while another document has it. The index rules that out for most.
        let missing = Vec::from_iter(elements.iter().zip(&mut locations).filter(|(_, location)| location.is_none()));
        let terms = Vec::from_iter(missing.iter().map(|(element, _)| to_search_term(&element.id)));
        let candidates = self.session.library.access.find_candidates_per_term(&terms)?;
        for ((element, location), holders) in missing.into_iter().zip(candidates) {
            if holders.is_none_or(|holders| holders.iter().any(|other| other != document))
                && let Some(stored) = self.session.find_latest_copy(self.collection, &element.id)?
            {
                *location = stored.object().map(|object| to_location(stored.holder.slot.document, object));
            }
        }
        Ok(locations)
    }

    fn reserve_times(&mut self, count: u64) -> Result<u64, StoreError> {
        Ok(self.session.library.timeline.reserve_dates(count)?.0)
    }
}

fn to_location(document: ObjectUuid, object: &ServedStixObject) -> Location {
    Location { document, version: object.time.map_or(0, |time| UnixMicros::from(time).0) }
}
