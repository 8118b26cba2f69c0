//! The objects of one page, and where the next one starts.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use super::copies::VisibleDocument;
use super::document::{ServedStixObject, StixDocumentView};
use super::timeline::TimelineSlot;
use crate::time::UnixMicros;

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
pub(super) struct StoredCopy {
    pub(super) holder: VisibleDocument,
    pub(super) document: Arc<StixDocumentView>,
    pub(super) position: usize,
}

impl StoredCopy {
    pub(super) fn object(&self) -> Option<&ServedStixObject> {
        self.document.objects.get(self.position)
    }
}

pub(super) struct PageEntry {
    /// `None` for an ending.
    pub(super) stored: Option<StoredCopy>,
    /// What this account gets in place of a stored object.
    pub(super) replacement: Option<Box<ServedStixObject>>,
    pub(super) added: UnixMicros,
}

impl PageEntry {
    pub(super) fn object(&self) -> Option<&ServedStixObject> {
        self.replacement.as_deref().or_else(|| self.stored.as_ref()?.object())
    }
}

/// Objects in the order in which they were added.
#[derive(Default)]
pub(crate) struct CollectionPage {
    pub(super) entries: Vec<PageEntry>,
    /// The cursor for the next page, if any. It is always the `date_added` of an object visible to the reader.
    pub(crate) next: Option<UnixMicros>,
    /// This page and the following ones have only the endings and returns after this time.
    pub(super) notices_after: UnixMicros,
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
    pub(super) fn try_add(&mut self, entry: PageEntry, limit: usize) -> bool {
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
