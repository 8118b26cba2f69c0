//! Selects which copy of a STIX object to serve when its id occurs in several documents, as versions or duplicates.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use cresset_hub::access::{Memo, ObjectHandle, Query, Reader, Term};
use cresset_hub::catalog::ownership::{Owner, Seniority, content_hash};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::Library;
use super::collection::Collection;
use super::document::{Document, Object, term_of, uuid_of};
use super::filter::Versions;
use super::timeline::Slot;

/// An id that occurs in more documents than this, such as a producer's identity, is not deduplicated across documents in a list, to
/// bound the cost. It is served once per page instead.
pub(super) const HOLDERS_MAX: usize = 256;
/// Maximum documents opened, newest first, to look for other versions of an object.
pub(super) const COMPARED_MAX: usize = 16;
/// Size limit of a request's own document cache, which is independent of the hub's cache.
const OPEN_BYTES_MAX: usize = 32 << 20;
/// Sizes of documents to prefetch: large enough to justify a thread, small enough that two fit in memory.
const READ_AHEAD_UNITS: RangeInclusive<u64> = 200..=25_000;

/// A document that the reader sees.
pub(crate) struct Holder {
    pub(super) slot: Slot,
    pub(crate) handle: ObjectHandle,
}

/// Newest first.
pub(super) type Holders = Vec<Rc<Holder>>;

/// Read state and caches for one request.
pub(crate) struct Session<'a> {
    pub(super) library: &'a Library,
    pub(super) reader: &'a Reader<'a>,
    pub(super) seniority: Seniority<'a>,
    /// Cached owners by STIX id.
    pub(super) owners: HashMap<String, Option<Owner>>,
    known: HashMap<ObjectUuid, Option<Rc<Holder>>>,
    open: HashMap<ObjectUuid, Arc<Document>>,
    open_bytes: usize,
}

impl<'a> Session<'a> {
    /// Updates the timeline first, so that the session sees everything stored so far.
    pub(crate) fn new(library: &'a Library, reader: &'a Reader<'a>) -> Result<Self, StoreError> {
        library.timeline.catch_up()?;
        let seniority = library.publisher.seniority();
        let owners = HashMap::new();
        Ok(Self { library, reader, seniority, owners, known: HashMap::new(), open: HashMap::new(), open_bytes: 0 })
    }

    /// `None` if the document is hidden, or has changed since it got the slot.
    pub(super) fn holder(&self, slot: Slot) -> Result<Option<Holder>, StoreError> {
        let current = self.reader.current(&slot.document)?;
        let Some(handle) = current.filter(|handle| handle.object.version == slot.version) else { return Ok(None) };
        Ok(self.reader.visibility(&handle)?.grant().map(|_| Holder { slot, handle }))
    }

    /// The visible objects of a document; `None` if it is unreadable.
    pub(crate) fn open(&mut self, holder: &Holder) -> Result<Option<Arc<Document>>, StoreError> {
        if let Some(document) = self.open.get(&holder.slot.document) {
            return Ok(Some(document.clone()));
        }
        let _opening = self.library.opening.enter([holder.slot.document].into());
        let document = self.reader.derive(&holder.handle, |shown| Document::of(&self.library.formats, shown.view()))?;
        if let Some(document) = &document {
            if self.open_bytes > OPEN_BYTES_MAX {
                self.open.clear();
                self.open_bytes = 0;
            }
            self.open_bytes += document.bytes();
            self.open.insert(holder.slot.document, document.clone());
        }
        Ok(document)
    }

    /// Opens a document into the hub's cache, for a page that the client has yet to ask for.
    pub(crate) fn read_ahead(&mut self, slot: Slot) -> Result<(), StoreError> {
        match self.holder(slot)? {
            Some(holder) if self.is_worth_a_thread(&holder)? => self.open(&holder).map(drop),
            _ => Ok(()),
        }
    }

    /// Whether to prefetch a document. Never for TLP:RED, because the access log must show only what was served.
    pub(super) fn is_worth_a_thread(&self, holder: &Holder) -> Result<bool, StoreError> {
        if !READ_AHEAD_UNITS.contains(&holder.handle.units) || self.library.opening.is_locked(&holder.slot.document) {
            return Ok(false);
        }
        let grant = self.reader.visibility(&holder.handle)?.grant();
        Ok(grant.is_some_and(|grant| grant.strictest_tlp() != Tlp::Red && !self.reader.is_memoised::<Document>(&grant)))
    }

    /// For each id, the visible documents that may have it; none if there are more than [`HOLDERS_MAX`].
    pub(crate) fn holders_each<'i>(&mut self, ids: impl Iterator<Item = &'i str>) -> Result<Vec<Holders>, StoreError> {
        let terms: Vec<Term> = ids.map(term_of).collect();
        let mut all = Vec::with_capacity(terms.len());
        for documents in self.library.access.candidates_each(&terms)? {
            all.push(self.visible(documents.filter(|found| found.len() <= HOLDERS_MAX).into_iter().flatten())?);
        }
        Ok(all)
    }

    /// The visible documents of any format that may have an id, however many there are.
    pub(super) fn holders(&mut self, id: &str) -> Result<Holders, StoreError> {
        let Some(uuid) = uuid_of(id) else { return Ok(Holders::new()) };
        let query = Query { terms: vec![vec![Term::Element(uuid)]], ..Query::default() };
        let indexed = self.reader.scan(&query).map(|handle| handle.map(|handle| handle.object.uuid));
        let mut documents = indexed.collect::<Result<Vec<_>, _>>()?;
        let hint = self.library.hints.get(&self.library.hint_key(self.reader.principal().account, id));
        documents.extend(hint.filter(|document| !documents.contains(document)));
        self.visible(documents)
    }

    fn visible(&mut self, documents: impl IntoIterator<Item = ObjectUuid>) -> Result<Holders, StoreError> {
        let mut holders = Holders::new();
        for document in documents {
            if !self.known.contains_key(&document) {
                let holder = self.library.timeline.slot(&document)?.map_or(Ok(None), |slot| self.holder(slot))?;
                self.known.insert(document, holder.map(Rc::new));
            }
            holders.extend(self.known.get(&document).cloned().flatten());
        }
        holders.sort_unstable_by_key(|holder| std::cmp::Reverse(holder.slot.last));
        Ok(holders)
    }

    /// Whether the object at `position` is a requested version, and its least restricted, newest copy. Only the owner's versions
    /// are compared, so nobody can hide or supersede another's object by publishing its id.
    pub(super) fn is_selected(
        &mut self,
        (holder, document, position): (&Holder, &Arc<Document>, usize),
        others: &[Rc<Holder>],
        versions: &Versions,
        collection: &Collection,
    ) -> Result<bool, StoreError> {
        let Some(object) = document.objects.get(position) else { return Ok(false) };
        let added = holder.slot.added(position);
        let version = object.time.unwrap_or_else(|| added.timestamp());
        let Some(rivals) = self.rivals(holder, object, others)? else { return Ok(false) };
        let mut rivals = rivals.iter().map(Rc::as_ref);
        let mut compared: Vec<&Holder> = [holder].into_iter().chain(rivals.by_ref().take(COMPARED_MAX)).collect();
        compared.extend(rivals.next_back().filter(|_| versions.first));
        let mut has_older = false;
        let mut has_newer = false;
        for other in compared {
            let opened = if std::ptr::eq(other, holder) { Some(document.clone()) } else { self.open(other)? };
            if let Some(opened) = &opened {
                // A copy inside a stricter report inherits that report's marking, so it does not supersede this copy.
                let is_stricter = |copy: &Object| !std::ptr::eq(other, holder) && copy.marking.tlp > object.marking.tlp;
                let counts =
                    |(_, copy): &(usize, &Object)| std::ptr::eq(other, holder) || collection.includes(&copy.marking);
                if let Some((position, copy)) = opened.with_version(&object.id, object.time).next_back().filter(counts)
                {
                    let is_later = other.slot.added(position) > added && !is_stricter(copy);
                    let is_wider =
                        copy.marking.tlp < object.marking.tlp && content_hash(&copy.json) == content_hash(&object.json);
                    if is_later || is_wider {
                        return Ok(false);
                    }
                }
                let oldest = opened.with_id(&object.id).next().filter(counts);
                let newest = opened.with_id(&object.id).next_back().filter(counts);
                has_older |= oldest.is_some_and(|(_, oldest)| oldest.time < object.time);
                has_newer |= newest.is_some_and(|(_, newest)| newest.time > object.time);
            }
            if !versions.select(version, has_older, has_newer) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
