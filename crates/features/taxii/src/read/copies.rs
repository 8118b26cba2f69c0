//! Selects which copy of a STIX object to serve when its id occurs in several documents, as versions or duplicates.
//!
//! Only the owner's versions of an id are served. Ownership is decided among the documents that the reader sees.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use cresset_hub::access::{Memo, ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::catalog::ownership::{Owner, OwnershipResolver, can_have_owner, content_hash};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::document::{ServedStixObject, StixDocumentView, parse_stix_uuid, to_search_term};
use super::filter::VersionFilter;
use super::timeline::TimelineSlot;
use super::{Collection, StixRepository};
use crate::time::UnixMicros;

/// An id that occurs in more documents than this, such as a producer's identity, is not deduplicated across documents in a list, to
/// bound the cost. It is served once per page instead.
pub(super) const HOLDERS_MAX: usize = 256;
/// Maximum documents opened, newest first, to look for other versions of an object.
pub(super) const COMPARED_MAX: usize = 16;
/// Size limit of a request's own document cache, which is independent of the hub's cache.
const OPEN_BYTES_MAX: usize = 32 << 20;
/// Sizes of documents to prefetch: large enough to justify a thread, small enough that two fit in memory.
const READ_AHEAD_UNITS: RangeInclusive<u64> = 200..=25_000;

#[derive(Clone)]
pub(crate) struct VisibleDocument {
    pub(super) slot: TimelineSlot,
    pub(crate) handle: ObjectHandle,
}

/// Documents that the reader may see, newest first.
pub(super) type VisibleDocuments = Vec<Rc<VisibleDocument>>;

/// Read state and caches for one request.
pub(crate) struct StixReadSession<'a> {
    pub(super) library: &'a StixRepository,
    pub(super) reader: &'a Reader<'a>,
    seniority: OwnershipResolver<'a>,
    /// Cached owners by STIX id.
    owners: HashMap<String, Option<Owner>>,
    known: HashMap<ObjectUuid, Option<Rc<VisibleDocument>>>,
    open: HashMap<(ObjectUuid, ObjectVersion), Arc<StixDocumentView>>,
    open_bytes: usize,
}

impl<'a> StixReadSession<'a> {
    /// Updates the timeline first, so that the session sees everything stored so far.
    pub(crate) fn new(library: &'a StixRepository, reader: &'a Reader<'a>) -> Result<Self, StoreError> {
        library.timeline.process_all_changes()?;
        Ok(Self::without_update(library, reader))
    }

    pub(super) fn without_update(library: &'a StixRepository, reader: &'a Reader<'a>) -> Self {
        let seniority = library.publisher.ownership_resolver();
        let owners = HashMap::new();
        Self { library, reader, seniority, owners, known: HashMap::new(), open: HashMap::new(), open_bytes: 0 }
    }

    /// Looks up the document of a timeline slot; `None` if the reader may not see it, or if it has a newer version by now.
    pub(super) fn find_visible_document(&self, slot: TimelineSlot) -> Result<Option<VisibleDocument>, StoreError> {
        let current = self.reader.current_handle(&slot.document)?;
        let Some(handle) = current.filter(|handle| handle.object.version == slot.version) else { return Ok(None) };
        Ok(self.reader.resolve_visibility(&handle)?.grant().map(|_| VisibleDocument { slot, handle }))
    }

    /// The visible objects of a document; `None` if it is unreadable.
    pub(crate) fn open_document(
        &mut self,
        holder: &VisibleDocument,
    ) -> Result<Option<Arc<StixDocumentView>>, StoreError> {
        self.open_version(&holder.handle)
    }

    /// Like [`Self::open_document`], for a version that need not have a slot yet.
    pub(super) fn open_version(&mut self, handle: &ObjectHandle) -> Result<Option<Arc<StixDocumentView>>, StoreError> {
        let key = (handle.object.uuid, handle.object.version);
        if let Some(document) = self.open.get(&key) {
            return Ok(Some(document.clone()));
        }

        let _opening = self.library.opening.lock([handle.object.uuid].into());
        let document = self
            .reader
            .derive_cached(handle, |shown| StixDocumentView::from_view(&self.library.formats, shown.view()))?;
        if let Some(document) = &document {
            if self.open_bytes > OPEN_BYTES_MAX {
                self.open.clear();
                self.open_bytes = 0;
            }
            self.open_bytes += document.heap_bytes();
            self.open.insert(key, document.clone());
        }
        Ok(document)
    }

    /// Opens a document into the hub's cache, for a page that the client has yet to ask for.
    pub(crate) fn prefetch_document(&mut self, slot: TimelineSlot) -> Result<(), StoreError> {
        match self.find_visible_document(slot)? {
            Some(holder) if self.should_prefetch(&holder)? => self.open_document(&holder).map(drop),
            _ => Ok(()),
        }
    }

    /// Whether to prefetch a document. Never for TLP:RED, because the access log must show only what was served.
    pub(super) fn should_prefetch(&self, holder: &VisibleDocument) -> Result<bool, StoreError> {
        if !READ_AHEAD_UNITS.contains(&holder.handle.units) || self.library.opening.is_locked(&holder.slot.document) {
            return Ok(false);
        }
        let grant = self.reader.resolve_visibility(&holder.handle)?.grant();
        Ok(grant.is_some_and(|grant| {
            grant.strictest_tlp() != Tlp::Red && !self.reader.is_memoised::<StixDocumentView>(&grant)
        }))
    }

    /// For each id, the visible documents that may have it; none if there are more than [`HOLDERS_MAX`].
    pub(crate) fn find_documents_for_ids<'i>(
        &mut self,
        ids: impl Iterator<Item = &'i str>,
    ) -> Result<Vec<VisibleDocuments>, StoreError> {
        let terms: Vec<SearchTerm> = ids.map(to_search_term).collect();
        let mut all = Vec::with_capacity(terms.len());
        for documents in self.library.access.find_candidates_per_term(&terms)? {
            let candidates = documents.filter(|found| found.len() <= HOLDERS_MAX).unwrap_or_default();
            all.push(self.load_visible_newest_first(candidates)?);
        }
        Ok(all)
    }

    /// The visible documents of any format that may have an id, however many there are.
    pub(super) fn find_documents_with_id(&mut self, id: &str) -> Result<VisibleDocuments, StoreError> {
        let Some(uuid) = parse_stix_uuid(id) else { return Ok(VisibleDocuments::new()) };
        let query = Query { terms: vec![vec![SearchTerm::Element(uuid)]], ..Query::default() };
        let indexed = self.reader.scan_candidates(&query).map(|handle| handle.map(|handle| handle.object.uuid));
        let mut documents = indexed.collect::<Result<Vec<_>, _>>()?;

        let hint = self.library.hints.get(&self.library.hash_account_and_stix_id(self.reader.principal().account, id));
        documents.extend(hint.filter(|document| !documents.contains(document)));
        self.load_visible_newest_first(documents)
    }

    fn load_visible_newest_first(
        &mut self,
        documents: impl IntoIterator<Item = ObjectUuid>,
    ) -> Result<VisibleDocuments, StoreError> {
        let mut holders = VisibleDocuments::new();
        for document in documents {
            if !self.known.contains_key(&document) {
                let holder = match self.library.timeline.load_slot(&document)? {
                    Some(slot) => self.find_visible_document(slot)?,
                    None => None,
                };
                self.known.insert(document, holder.map(Rc::new));
            }
            holders.extend(self.known.get(&document).cloned().flatten());
        }
        holders.sort_unstable_by_key(|holder| std::cmp::Reverse(holder.slot.last));
        Ok(holders)
    }

    /// Decides whether to serve the STIX object at `position` of `document`, the content of the stored bundle
    /// `holder`. The same id may also be in `others`, as when two reports describe one malware, and the client
    /// should get each version only once. This copy is served if the client has asked for its version, and no other
    /// copy of that version is later without a stricter TLP, or identical with a wider one. Only copies from those
    /// who may change the object count, so nobody can hide an object by publishing its id.
    pub(super) fn should_serve_object_from_document(
        &mut self,
        holder: &VisibleDocument,
        document: &Arc<StixDocumentView>,
        position: usize,
        others: &[Rc<VisibleDocument>],
        versions: &VersionFilter,
        collection: &Collection,
    ) -> Result<bool, StoreError> {
        let Some(object) = document.objects.get(position) else { return Ok(false) };
        let added = holder.slot.date_added(position, document.objects.len());

        // `None` means that somebody else owns the id, and has published no identical copy.
        let Some(rivals) = self.find_competing_documents(holder, object, others)? else { return Ok(false) };

        // Compare the object with its own document, and then with the other documents that have its id.
        let mut comparison = CopyComparison { holder, object, added, collection, has_older: false, has_newer: false };

        // Most objects have no other copy, and need no search for one.
        if rivals.is_empty() && !document.repeats_ids {
            return Ok(comparison.is_version_requested(versions));
        }

        // Bound the cost: take the newest rivals, and the oldest if the first version is requested.
        let mut compared = vec![holder];
        compared.extend(rivals.iter().take(COMPARED_MAX).map(Rc::as_ref));
        if versions.first && rivals.len() > COMPARED_MAX {
            compared.extend(rivals.last().map(Rc::as_ref));
        }

        for other in compared {
            let opened = if std::ptr::eq(other, holder) { Some(document.clone()) } else { self.open_document(other)? };
            if let Some(opened) = &opened {
                // Another copy of this very version is served instead.
                if comparison.has_preferred_duplicate_in(other, opened) {
                    return Ok(false);
                }
                comparison.record_other_versions(other, opened);
            }

            // A request for the first or last version rules the object out once an older or newer one is found.
            if !comparison.is_version_requested(versions) {
                return Ok(false);
            }
        }

        Ok(true)
    }
}

/// Compares one object of `holder` with the other copies and versions of its id.
struct CopyComparison<'c> {
    holder: &'c VisibleDocument,
    object: &'c ServedStixObject,
    added: UnixMicros,
    collection: &'c Collection,
    has_older: bool,
    has_newer: bool,
}

impl CopyComparison<'_> {
    /// Returns whether `other` has a copy of the same version that is served instead: a later or less restricted one.
    fn has_preferred_duplicate_in(&self, other: &VisibleDocument, opened: &StixDocumentView) -> bool {
        let object = self.object;
        let Some((position, copy)) = opened.find_copies(&object.id, object.time).next_back() else { return false };
        if !self.is_same_document_or_collection(other, copy) {
            return false;
        }

        // A copy inside a stricter report inherits that report's marking, so it does not supersede this copy.
        let is_stricter = !std::ptr::eq(other, self.holder) && copy.marking.tlp > object.marking.tlp;
        let is_later = other.slot.date_added(position, opened.objects.len()) > self.added && !is_stricter;
        let is_wider = copy.marking.tlp < object.marking.tlp && content_hash(&copy.json) == content_hash(&object.json);
        is_later || is_wider
    }

    /// Records whether `other` has an older or a newer version.
    fn record_other_versions(&mut self, other: &VisibleDocument, opened: &StixDocumentView) {
        let object = self.object;
        if let Some((_, oldest)) = opened.find_versions(&object.id).next() {
            self.has_older |= self.is_same_document_or_collection(other, oldest) && oldest.time < object.time;
        }
        if let Some((_, newest)) = opened.find_versions(&object.id).next_back() {
            self.has_newer |= self.is_same_document_or_collection(other, newest) && newest.time > object.time;
        }
    }

    /// Whether `versions` asks for the object, given the other versions found so far.
    fn is_version_requested(&self, versions: &VersionFilter) -> bool {
        // A version is a timestamp. An object without one takes the time at which it was added.
        let version = self.object.time.unwrap_or_else(|| self.added.to_timestamp());
        versions.matches(version, self.has_older, self.has_newer)
    }

    /// Returns whether a copy counts. In another document, it must belong to the collection.
    fn is_same_document_or_collection(&self, other: &VisibleDocument, copy: &ServedStixObject) -> bool {
        std::ptr::eq(other, self.holder) || self.collection.includes(&copy.marking)
    }
}

impl StixReadSession<'_> {
    /// The other documents whose versions of `object` compete with this one, newest first. Returns `None` if this version must not
    /// be served, because somebody else owns the id and has published no identical copy.
    fn find_competing_documents(
        &mut self,
        holder: &VisibleDocument,
        object: &ServedStixObject,
        holders: &[Rc<VisibleDocument>],
    ) -> Result<Option<VisibleDocuments>, StoreError> {
        let others: VisibleDocuments =
            holders.iter().filter(|other| other.slot.document != holder.slot.document).cloned().collect();
        let publisher = if others.is_empty() { None } else { self.seniority.find_owner(&holder.slot.document)? };
        let Some(publisher) = publisher else { return Ok(Some(others)) };

        let owner = if can_have_owner(&object.id, object.time) { self.find_owner(&object.id, holders)? } else { None };
        let Some(owner) = owner else {
            return Ok(Some(self.partition_by_owner(others, |author| author == publisher)?.0));
        };

        let (entitled, _) = self.partition_by_owner(others, |author| author.may_change(owner))?;
        let is_served = publisher.may_change(owner) || self.any_document_has_identical_object(&entitled, object)?;
        Ok(if is_served { Some(entitled) } else { None })
    }

    /// Moves the id owner's documents to the front, so that others cannot crowd them out of a truncated list.
    pub(super) fn sort_owner_first(
        &mut self,
        id: &str,
        holders: VisibleDocuments,
    ) -> Result<VisibleDocuments, StoreError> {
        let Some(owner) = self.find_owner(id, &holders)? else { return Ok(holders) };
        let (entitled, others) = self.partition_by_owner(holders, |by| by.may_change(owner))?;
        Ok([entitled, others].concat())
    }

    /// Whether the reader sees an id in a document of this owner.
    pub(crate) fn can_see_id_from_owner(&mut self, id: &str, owner: Owner) -> Result<bool, StoreError> {
        let holders = self.find_documents_with_id(id)?;
        for holder in self.partition_by_owner(holders, |by| by == owner)?.0.iter().take(COMPARED_MAX) {
            if self.document_contains_stix_id(holder, id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds the owner of a STIX id: the most senior publisher among `holders`, the documents that have the id.
    /// Returns `None` unless there are several.
    fn find_owner(&mut self, id: &str, holders: &[Rc<VisibleDocument>]) -> Result<Option<Owner>, StoreError> {
        if holders.len() <= 1 {
            return Ok(None);
        }
        let Some(element) = parse_stix_uuid(id) else { return Ok(None) };
        if let Some(known) = self.owners.get(id) {
            return Ok(*known);
        }

        let documents: Vec<_> = holders.iter().rev().map(|holder| holder.slot.document).collect();
        let ranked = self.seniority.sort_owners_by_first_arrival(&element, &documents)?;
        let is_contested = ranked.array_windows().any(|[(_, one), (_, next)]| one != next);
        let mut owner = None;
        for (document, publisher) in ranked.into_iter().take(COMPARED_MAX) {
            let Some(holder) = holders.iter().find(|holder| holder.slot.document == document) else { continue };
            // The index also finds documents in which the id is hidden from the reader.
            if !is_contested || self.document_contains_stix_id(holder, id)? {
                owner = Some(publisher);
                break;
            }
        }
        self.owners.insert(id.to_owned(), owner);
        Ok(owner)
    }

    fn partition_by_owner(
        &mut self,
        holders: VisibleDocuments,
        accepts: impl Fn(Owner) -> bool,
    ) -> Result<(VisibleDocuments, VisibleDocuments), StoreError> {
        let mut accepted = VisibleDocuments::new();
        let mut others = VisibleDocuments::new();
        for holder in holders {
            match self.seniority.find_owner(&holder.slot.document)?.is_some_and(&accepts) {
                true => accepted.push(holder),
                false => others.push(holder),
            }
        }
        Ok((accepted, others))
    }

    fn document_contains_stix_id(&mut self, holder: &VisibleDocument, id: &str) -> Result<bool, StoreError> {
        Ok(self.open_document(holder)?.is_some_and(|document| document.find_versions(id).next().is_some()))
    }

    fn any_document_has_identical_object(
        &mut self,
        holders: &[Rc<VisibleDocument>],
        object: &ServedStixObject,
    ) -> Result<bool, StoreError> {
        let is_same = |(_, copy): (usize, &ServedStixObject)| {
            copy.json == object.json || content_hash(&copy.json) == content_hash(&object.json)
        };
        for holder in holders.iter().take(COMPARED_MAX) {
            let Some(document) = self.open_document(holder)? else { continue };
            if document.find_copies(&object.id, object.time).take(COMPARED_MAX).any(is_same) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
