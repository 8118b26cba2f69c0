//! What is stored, whoever may see it: for gateways that keep an index of their own. None of it is content, and none of it may be served.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::{Prefetch, StoreError};

use super::handle::ObjectHandle;
use super::service::Access;
use crate::catalog::{ChangeKind, Cursor, Page, Term};

/// A part of the change feed, hidden objects included.
pub struct ChangedObjects {
    /// Objects of which a version was stored, withdrawn or erased, oldest change first.
    pub objects: Vec<ObjectUuid>,
    /// Where to continue.
    pub cursor: String,
    /// Whether there are more.
    pub more: bool,
}

/// The current version of an object.
pub struct LiveVersion {
    /// The version.
    pub handle: ObjectHandle,
    /// Its format.
    pub media_type: String,
    /// When the next embargo on a part of it ends, which the change feed does not report.
    pub embargo_ends: Option<UnixSeconds>,
}

impl Access {
    /// Up to `limit` changes after a cursor; from the beginning if it is empty, or no longer valid after a restore.
    pub fn changed_objects(&self, cursor: &str, limit: usize) -> Result<ChangedObjects, StoreError> {
        let page = self.catalog.changes(self.catalog.decode_cursor(cursor)?.unwrap_or(Cursor::START), limit)?;
        let objects = page.items.iter().map(|change| change.record.object.uuid).collect();
        Ok(ChangedObjects { objects, cursor: self.catalog.encode_cursor(page.next)?, more: page.more })
    }

    /// [`Self::changed_objects`] for withdrawals and erasures only. `limit` counts all changes, but the others cost little.
    pub fn removed_objects(&self, cursor: &str, limit: usize) -> Result<ChangedObjects, StoreError> {
        let after = self.catalog.decode_cursor(cursor)?.unwrap_or(Cursor::START);
        let page = self.catalog.store.catalog.removals(after, limit)?;
        let objects = page.items.iter().map(|change| change.record.object.uuid).collect();
        Ok(ChangedObjects { objects, cursor: self.catalog.encode_cursor(page.next)?, more: page.more })
    }

    /// The cursor for [`Self::changed_objects`] that precedes every version stored at or after a time.
    pub fn cursor_at(&self, time: UnixSeconds) -> Result<String, StoreError> {
        self.catalog.encode_cursor(self.catalog.cursor_at(time)?)
    }

    /// Up to `limit` changes after a position, each with its own position and the version that it stored, if it stored one.
    pub fn feed(&self, after: Cursor, limit: usize) -> Result<Page<(Cursor, Option<ObjectHandle>)>, StoreError> {
        let Page { items, next, more } = self.catalog.changes(after, limit)?;
        let items = items.into_iter().map(|it| (it.cursor, (it.kind == ChangeKind::Stored).then(|| it.record.into())));
        Ok(Page { items: items.collect(), next, more })
    }

    /// The position after the newest change.
    pub fn feed_head(&self) -> Result<Cursor, StoreError> {
        self.catalog.head()
    }

    /// A position as opaque text.
    pub fn encode_cursor(&self, cursor: Cursor) -> Result<String, StoreError> {
        self.catalog.encode_cursor(cursor)
    }

    /// `None` for text that this hub did not make, or whose position a restore replaced.
    pub fn decode_cursor(&self, text: &str) -> Result<Option<Cursor>, StoreError> {
        self.catalog.decode_cursor(text)
    }

    /// [`Self::changed_objects`] for some formats only. `limit` counts the changes of all formats.
    pub fn changed_objects_in(
        &self,
        formats: &[&str],
        cursor: &str,
        limit: usize,
    ) -> Result<ChangedObjects, StoreError> {
        let page = self.catalog.changes(self.catalog.decode_cursor(cursor)?.unwrap_or(Cursor::START), limit)?;
        let records = page.items.iter().map(|change| &change.record);
        let wanted = records.filter(|record| formats.contains(&record.format.as_str()));
        let objects = wanted.map(|record| record.object.uuid).collect();
        Ok(ChangedObjects { objects, cursor: self.catalog.encode_cursor(page.next)?, more: page.more })
    }

    /// Is notified after each commit that adds to the change feed.
    pub fn commits(&self) -> tokio::sync::watch::Receiver<()> {
        self.catalog.subscribe()
    }

    /// A hint that the current versions of these objects and their summaries are about to be read.
    pub fn prefetch(&self, ids: &[ObjectUuid]) -> Prefetch {
        self.catalog.store.prefetch_current(ids)
    }

    /// `None` if the object is absent or withdrawn.
    pub fn live_version(&self, id: &ObjectUuid) -> Result<Option<LiveVersion>, StoreError> {
        let Some(record) = self.catalog.current(id)?.live() else { return Ok(None) };
        // The record has the strictest marking. Without an embargo in it, the summary need not be decrypted.
        let strictest = codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX);
        let now = self.log.now();
        let is_free = strictest.is_ok_and(|marking| marking.not_before <= Some(now));
        let classes = if is_free { None } else { self.catalog.summary(&record)?.map(|summary| summary.classes) };
        let embargoes = classes.iter().flatten().filter_map(|class| class.not_before);
        let embargo_ends = embargoes.filter(|end| *end > now).min();
        Ok(Some(LiveVersion { media_type: record.format.to_string(), handle: record.into(), embargo_ends }))
    }

    /// The version with which everything in this one was first stored: [`Catalog::added_with`](crate::catalog::Catalog::added_with).
    pub fn added_with(&self, handle: &ObjectHandle) -> Result<ObjectVersion, StoreError> {
        handle.record.as_deref().map_or(Ok(handle.object.version), |record| self.catalog.added_with(record))
    }

    /// For each term, the objects of which some version may have it; `None` if there are too many to hold in memory.
    pub fn candidates_each(&self, terms: &[Term]) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>, StoreError> {
        self.catalog.candidates_each(terms)
    }
}
