//! One page of a collection.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_hub::access::{AccessAction, Query, SearchTerm};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::collection::Collection;
use super::copies::{COMPARED_MAX, HOLDERS_MAX, StixReadSession, VisibleDocument, VisibleDocuments};
use super::document::{ServedStixObject, StixDocumentView};
use super::filter::TaxiiFilter;
use super::timeline::TimelineSlot;
use crate::time::UnixMicros;

/// A page ends with the object that takes it over this size.
const PAGE_BYTES_MAX: usize = 16 << 20;
/// A page ends after this time even if it is not full, which bounds searches with rarely matching filters.
const PAGE_TIME_MAX: Duration = Duration::from_secs(20);
/// The least number of ids that are looked up together.
const LOOKUPS_MIN: usize = 16;
/// Minimum page size for prefetching. Clients that request smaller pages may not continue.
const READ_AHEAD_LIMIT_MIN: usize = 100;
/// Documents to prefetch. Opening one takes about twice as long as serving it.
const READ_AHEAD_DOCUMENTS: usize = 2;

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

/// Objects in the order in which they were added.
#[derive(Default)]
pub(crate) struct CollectionPage {
    objects: Vec<(Arc<StixDocumentView>, usize, UnixMicros)>,
    /// The cursor for the next page, if any. It is always the `date_added` of an object visible to the reader.
    pub(crate) next: Option<UnixMicros>,
    /// Documents that the next pages will need, for [`StixReadSession::prefetch_document`].
    pub(crate) to_prefetch: Vec<TimelineSlot>,
    /// Hashes of the objects' JSON, for deduplication: documents repeat marking definitions and identities.
    texts: HashSet<u64>,
    bytes: usize,
}

impl CollectionPage {
    pub(crate) fn objects(&self) -> impl DoubleEndedIterator<Item = PagedObject<'_>> {
        let objects = self.objects.iter();
        objects
            .filter_map(|(document, at, added)| Some(PagedObject { object: document.objects.get(*at)?, added: *added }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Adds an object, unless the page has it already or is full.
    fn try_add_object(
        &mut self,
        document: &Arc<StixDocumentView>,
        position: usize,
        added: UnixMicros,
        limit: usize,
    ) -> bool {
        let Some(ServedStixObject { json, .. }) = document.objects.get(position) else { return false };
        if !self.texts.insert(self.texts.hasher().hash_one(json)) {
            return false;
        }

        // Never split objects with the same `date_added` across pages, or a client paging by time would miss some.
        let boundary = self.objects.last().map(|(.., last)| *last).filter(|last| *last != added);
        let is_full = self.objects.len() >= limit || self.bytes > PAGE_BYTES_MAX;
        self.next = if is_full { boundary } else { None };
        if self.next.is_some() {
            return false;
        }

        self.bytes += json.len();
        self.objects.push((document.clone(), position, added));
        true
    }
}

struct PageBuilder<'s> {
    collection: &'s Collection,
    filter: &'s TaxiiFilter,
    /// The documents of each id, if the filter names ids.
    by_id: HashMap<&'s str, VisibleDocuments>,
    page: CollectionPage,
    began: Instant,
}

impl PageBuilder<'_> {
    /// How many objects to examine next: at least one more than fits, to learn whether there is a next page.
    fn next_batch_size(&self) -> usize {
        let room = self.filter.limit.saturating_sub(self.page.objects.len());
        (room + 1).max(LOOKUPS_MIN)
    }
}

impl StixReadSession<'_> {
    /// Builds a page. Its cost depends on the page size and the objects filtered out, not on the objects before the cursor.
    pub(crate) fn build_page(
        &mut self,
        collection: &Collection,
        filter: &TaxiiFilter,
    ) -> Result<CollectionPage, StoreError> {
        let page = CollectionPage::default();
        let mut search = PageBuilder { collection, filter, by_id: HashMap::new(), page, began: Instant::now() };
        if filter.ids.is_empty() {
            self.fill_page_from_timeline(&mut search)
        } else {
            self.fill_page_from_requested_ids(&mut search)
        }?;
        Ok(search.page)
    }

    fn fill_page_from_timeline(&mut self, search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        let mut after = search.filter.after;
        loop {
            let slots = self.library.timeline.load_slots_after(after)?;
            let Some(last) = slots.last() else { return Ok(()) };
            if self.reader.is_cancelled() {
                return Ok(());
            }

            after = last.last;
            for (number, slot) in slots.iter().enumerate() {
                let Some(holder) = self.find_visible_document(*slot)? else { continue };
                if self.may_contain_requested_types(&holder, search.filter)? {
                    self.fill_page_from_document(&holder, search)?;
                }
                if search.page.next.is_some() {
                    return self.plan_prefetch(slots.get(number + 1..).unwrap_or_default(), search);
                }
            }
        }
    }

    fn plan_prefetch(&self, following: &[TimelineSlot], search: &mut PageBuilder<'_>) -> Result<(), StoreError> {
        let count = if search.filter.limit >= READ_AHEAD_LIMIT_MIN { READ_AHEAD_DOCUMENTS } else { 0 };
        for slot in following.iter().take(count) {
            let Some(holder) = self.find_visible_document(*slot)? else { continue };
            if self.should_prefetch(&holder)? && self.may_contain_requested_types(&holder, search.filter)? {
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
        if needs_history { Ok(holders) } else { self.select_holders_in_collection(search.collection, id, holders) }
    }

    /// The first `COMPARED_MAX` documents that have a copy of `id` in the collection.
    fn select_holders_in_collection(
        &mut self,
        collection: &Collection,
        id: &str,
        holders: VisibleDocuments,
    ) -> Result<VisibleDocuments, StoreError> {
        let mut selected = VisibleDocuments::new();
        for holder in holders {
            if selected.len() < COMPARED_MAX
                && let Some(document) = self.open_document(&holder)?
                && document.find_versions(id).any(|(_, copy)| collection.includes(&copy.marking))
            {
                selected.push(holder);
            }
        }
        Ok(selected)
    }

    /// Checks the index, to avoid opening a STIX document that has none of the requested types.
    fn may_contain_requested_types(&self, holder: &VisibleDocument, filter: &TaxiiFilter) -> Result<bool, StoreError> {
        // Marking definitions may be added when a document is served, so the index cannot rule them out.
        if filter.types.is_empty() || !holder.slot.is_stix || filter.types.contains("marking-definition") {
            return Ok(true);
        }
        let terms = vec![filter.types.iter().cloned().map(SearchTerm::Type).collect()];
        let uuid = holder.slot.document;
        Ok(self
            .reader
            .scan_candidates(&Query { terms, uuids: uuid..=uuid, ..Query::default() })
            .next()
            .transpose()?
            .is_some())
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
        let Some(document) = self.open_document(holder)? else { return Ok(()) };

        // Skip the objects that earlier pages have covered.
        let start = holder.slot.position_after(builder.filter.after);
        let has_red_object = self.add_matching_objects(holder, &document, start, builder)?;

        // Every read of the most sensitive data (TLP:RED) must be logged.
        if has_red_object {
            self.reader.write_access_log_entry(AccessAction::Read, &holder.slot.document)?;
        }

        // If the search has taken too long, end the page here and let the client ask for the rest.
        let has_advanced = start < document.objects.len();
        if builder.page.next.is_none() && has_advanced && builder.began.elapsed() > PAGE_TIME_MAX {
            builder.page.next = Some(holder.slot.date_added(document.objects.len() - 1));
        }
        Ok(())
    }

    /// Adds the requested objects of `document` from position `start` on, until the page is full. Returns whether any
    /// added object is TLP:RED.
    fn add_matching_objects(
        &mut self,
        holder: &VisibleDocument,
        document: &Arc<StixDocumentView>,
        start: usize,
        builder: &mut PageBuilder<'_>,
    ) -> Result<bool, StoreError> {
        let PageBuilder { collection, filter, .. } = *builder;
        let objects = document.objects.iter().enumerate().skip(start);
        let mut matching = objects.filter(|(_, object)| filter.accepts(object) && collection.includes(&object.marking));

        // Work in batches, so that the objects' copies in other documents can be looked up together.
        let mut has_red_object = false;
        while builder.page.next.is_none() {
            let batch: Vec<_> = matching.by_ref().take(builder.next_batch_size()).collect();
            if batch.is_empty() {
                break;
            }
            has_red_object |= self.fill_page_from_batch(holder, document, &batch, builder)?;
        }
        Ok(has_red_object)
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
        let batch_documents = if by_id.is_empty() { self.find_documents_to_compare(batch, slot)? } else { Vec::new() };

        let mut has_red_object = false;
        for (index, &(position, object)) in batch.iter().enumerate() {
            // A full page has its `next` position set.
            if page.next.is_some() {
                break;
            }

            let documents = batch_documents.get(index).or_else(|| by_id.get(&*object.id));
            let others = documents.map(Vec::as_slice).unwrap_or_default();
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

            // This fails if the page has the same object already, or turns out to be full.
            if page.try_add_object(document, position, slot.date_added(position), filter.limit) {
                has_red_object |= object.marking.tlp == Tlp::Red;
                self.remember_generated_ids(object, document, slot);
            }
        }
        Ok(has_red_object)
    }

    /// For each object of a batch from the document in `slot`, finds the documents that may have other copies of it.
    fn find_documents_to_compare(
        &mut self,
        batch: &[(usize, &ServedStixObject)],
        slot: TimelineSlot,
    ) -> Result<Vec<VisibleDocuments>, StoreError> {
        let mut documents = self.find_documents_for_ids(batch.iter().map(|(_, object)| &*object.id))?;

        // Converted documents are not compared with each other: many events share a galaxy cluster, and each would be converted.
        if !slot.is_stix {
            for holders in &mut documents {
                holders.retain(|other| other.slot.is_stix || other.slot.document == slot.document);
            }
        }
        Ok(documents)
    }
}
