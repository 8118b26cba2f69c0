//! Unfiltered metadata of stored objects, for gateways with their own index. It has no content and must not be sent to clients.

use std::collections::BTreeSet;

use cresset_policy::history;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Prefetch, StoreError};

use super::handle::ObjectHandle;
use super::service::AccessService;
use crate::catalog::{Change, ChangeKind, Cursor, Feed, Page, SearchTerm};

/// A part of the change feed, hidden objects included.
pub struct ChangePage {
    /// Private, because a record has content, such as the title.
    changes: Vec<Change>,
    /// Where to continue.
    pub next: Cursor,
    /// Whether more changes follow.
    pub more: bool,
}

impl From<Page<Change>> for ChangePage {
    fn from(page: Page<Change>) -> Self {
        Self { changes: page.items, next: page.next, more: page.more }
    }
}

impl ChangePage {
    /// The object of each change: a version of it was stored, withdrawn or erased.
    pub fn objects(&self) -> Vec<ObjectUuid> {
        self.changes.iter().map(|change| change.record.object.uuid).collect()
    }

    /// The changed objects that have one of these media types.
    pub fn objects_in_formats(&self, formats: &[&str]) -> BTreeSet<ObjectUuid> {
        let wanted = self.changes.iter().filter(|change| formats.contains(&change.record.format.as_str()));
        wanted.map(|change| change.record.object.uuid).collect()
    }

    /// The versions that were stored, each with the position after it.
    pub fn into_stored_versions(self) -> impl Iterator<Item = (Cursor, ObjectHandle)> {
        let stored = self.changes.into_iter().filter(|change| change.kind == ChangeKind::Stored);
        stored.map(|change| (change.cursor, ObjectHandle::from(change.record)))
    }
}

/// The current version of an object.
pub struct LiveVersion {
    pub handle: ObjectHandle,
    /// Its format.
    pub media_type: String,
    /// When the next embargo on a part of it ends, which the change feed does not report.
    pub embargo_ends: Option<UnixSeconds>,
}

impl AccessService {
    /// The changes after a position, in pages of at most `page_size`.
    pub fn changes_after(&self, after: Cursor, page_size: usize) -> Feed<'_, ChangePage> {
        Feed::new(&self.catalog.store, after, page_size)
    }

    /// [`Self::changes_after`] from an encoded position; from the beginning if that is empty, or no longer valid after a restore.
    pub fn resume_feed(&self, cursor: &str, page_size: usize) -> Result<Feed<'_, ChangePage>, StoreError> {
        Ok(self.changes_after(self.decode_cursor(cursor)?.unwrap_or(Cursor::START), page_size))
    }

    /// The last position that precedes every version stored at or after a time.
    pub fn cursor_at(&self, time: UnixSeconds) -> Result<Cursor, StoreError> {
        self.catalog.cursor_at(time)
    }

    /// The position after the newest change.
    pub fn feed_head(&self) -> Result<Cursor, StoreError> {
        self.catalog.feed_head()
    }

    /// A position as opaque text.
    pub fn encode_cursor(&self, cursor: Cursor) -> Result<String, StoreError> {
        self.catalog.encode_cursor(cursor)
    }

    /// Decodes a cursor. `None` if this hub did not issue it, or a restore has invalidated it.
    pub fn decode_cursor(&self, text: &str) -> Result<Option<Cursor>, StoreError> {
        self.catalog.decode_cursor(text)
    }

    /// Returns a receiver that is notified after each commit that adds to the change feed.
    pub fn subscribe_to_commits(&self) -> tokio::sync::watch::Receiver<()> {
        self.catalog.subscribe()
    }

    /// A hint that the current versions of these objects and their summaries are about to be read.
    pub fn prefetch_current_versions(&self, ids: &[ObjectUuid]) -> Prefetch {
        self.catalog.store.prefetch_current(ids)
    }

    /// The current version of an object; `None` if the object is absent or withdrawn.
    pub fn load_live_version(&self, id: &ObjectUuid) -> Result<Option<LiveVersion>, StoreError> {
        self.catalog.current_version(id)?.live().map(|record| self.describe_live_version(record)).transpose()
    }

    /// [`Self::load_live_version`] for each of several objects, with a few reads of the store.
    pub fn load_live_versions(&self, ids: &[ObjectUuid]) -> Result<Vec<Option<LiveVersion>>, StoreError> {
        let currents = self.log.store.catalog.currents(ids)?.into_iter();
        currents.map(|current| current.live().map(|record| self.describe_live_version(record)).transpose()).collect()
    }

    fn describe_live_version(&self, record: ObjectRecord) -> Result<LiveVersion, StoreError> {
        // The record has the strictest marking. Without an embargo in it, the summary need not be decrypted.
        let strictest = codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX);
        let now = self.log.now();
        let has_no_embargo = strictest.is_ok_and(|marking| marking.not_before <= Some(now));
        let classes =
            if has_no_embargo { None } else { self.catalog.load_summary(&record)?.map(|summary| summary.classes) };

        let embargoes = classes.iter().flatten().filter_map(|class| class.not_before);
        let embargo_ends = embargoes.filter(|end| *end > now).min();
        Ok(LiveVersion { media_type: record.format.to_string(), handle: record.into(), embargo_ends })
    }

    /// If a version came as history, when its origin first released it. Such a version is not news.
    pub fn load_history_release_time(&self, handle: &ObjectHandle) -> Result<Option<UnixSeconds>, StoreError> {
        let me = self.log.me;
        let has_grant = self.log.membership.snapshot().history.iter().any(|request| request.hubs.contains(&me));
        if !has_grant || handle.origin == me || handle.is_draft() {
            return Ok(None);
        }

        let opening = self.catalog.store.logs.opening(&handle.object.log, handle.object.index)?;
        Ok(opening.and_then(|opening| history::first_released(&opening.share)).map(|time| time.min(handle.stored)))
    }

    /// The version that first contained all of this one's content; see
    /// [`Catalog::find_first_version_with_content`](crate::catalog::Catalog::find_first_version_with_content).
    pub fn first_version_with_content(&self, handle: &ObjectHandle) -> Result<ObjectVersion, StoreError> {
        handle
            .record
            .as_deref()
            .map_or(Ok(handle.object.version), |record| self.catalog.find_first_version_with_content(record))
    }

    /// For each term, the objects that may contain it in any version; `None` if there are too many to hold in memory.
    pub fn find_candidates_per_term(
        &self,
        terms: &[SearchTerm],
    ) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>, StoreError> {
        self.catalog.find_candidates_per_term(terms)
    }
}
