//! Change tracking for a principal: a feed for clients, and checkpoints for invalidating gateway caches.
//!
//! Gateways with their own index also get the unfiltered metadata of stored objects. It has no content and must not be
//! sent to clients.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_policy::history;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Prefetch, StoreError};
use data_encoding::HEXLOWER;

use super::handle::ObjectHandle;
use super::list::VisibleObject;
use super::reader::Reader;
use super::service::AccessService;
use crate::catalog::{Change, ChangeKind, Cursor, Feed, Page, SearchTerm, decode_strictest_marking};

const FEED_PAGE: usize = 256;
const NEWEST_PAGES_MAX: usize = 16;
/// With more changes than this, a full reload is as cheap as an incremental one.
const CHANGES_SINCE_MAX: usize = 100_000;
/// Checkpoints expire after a day, so that caches pick up damage and repairs, which the change feed does not report.
const CHECKPOINT_AGE_MAX_S: u64 = SECONDS_PER_DAY;

type FeedItemResult = Result<(String, VisibleObject), StoreError>;

/// The state that a reader's results were derived from. Valid until the process ends; never to be served.
#[derive(Clone)]
pub struct ReadCheckpoint {
    feed: Cursor,
    sightings: u64,
    pub(super) basis: Vec<u8>,
    taken_at: UnixSeconds,
    /// Expiry time. Shared with the reader, which lowers it to the earliest embargo end or retention limit that it encounters.
    expires: Arc<AtomicU64>,
}

impl ReadCheckpoint {
    /// Whether both checkpoints were taken under the same policy, roster and account, and the same quarantines, forks and damage.
    pub fn has_same_access_inputs(&self, other: &Self) -> bool {
        self.basis == other.basis
    }
}

impl Reader<'_> {
    /// Lists the objects that this reader may see, in the order in which their current versions were stored. Each
    /// comes with a cursor, a bookmark from which a polling client can continue. `None` if `cursor` is invalid.
    /// These cursors are for append-only streams and survive changes of policy or roster: an older object that such
    /// a change makes visible is not reported. One that the start or end of a quarantine brings back is.
    pub fn list_stored_after(
        &self,
        cursor: Option<&str>,
    ) -> Result<Option<impl Iterator<Item = FeedItemResult>>, StoreError> {
        let catalog = &self.access.catalog;
        let start = match cursor {
            Some(text) => catalog.decode_cursor(text)?,
            None => Some(Cursor::START),
        };
        let Some(start) = start else { return Ok(None) };

        // The feed is read lazily, so that a caller who stops early pays only for the pages that it needed.
        let mut feed = catalog.changes_after(start, FEED_PAGE).with_notices();
        let mut changes = Vec::<Change>::new().into_iter();
        Ok(Some(std::iter::from_fn(move || self.read_next_visible_addition(&mut feed, &mut changes).transpose())))
    }

    /// The next visible object in `changes`, which is refilled from `feed`. `None` at the end, or once cancelled.
    fn read_next_visible_addition(
        &self,
        feed: &mut Feed<'_>,
        changes: &mut std::vec::IntoIter<Change>,
    ) -> Result<Option<(String, VisibleObject)>, StoreError> {
        loop {
            for change in changes.by_ref() {
                if self.covers_format(&change.record)
                    && let Some(object) = self.find_visible_addition(&change)?
                {
                    return Ok(Some((self.access.catalog.encode_cursor(change.cursor)?, object)));
                }
            }

            if self.is_cancelled() {
                return Ok(None);
            }

            let Some(page) = feed.next() else { return Ok(None) };
            *changes = page?.items.into_iter();
        }
    }

    /// Up to `limit` visible objects, the most recently stored first. Only the last few thousand changes are searched.
    pub fn list_newest_visible_objects(&self, limit: usize) -> Result<Vec<VisibleObject>, StoreError> {
        let catalog = &self.access.catalog;
        let mut found = Vec::new();
        for page in catalog.changes_after(catalog.feed_head()?, FEED_PAGE).newest_first().take(NEWEST_PAGES_MAX) {
            for change in page?.items.iter().filter(|change| self.covers_format(&change.record)) {
                if found.len() >= limit {
                    return Ok(found);
                }
                found.extend(self.find_visible_current_object(change)?);
            }
        }
        Ok(found)
    }

    /// Records the current state. Call this before reading the data that the checkpoint should cover, and with the same reader.
    pub fn take_checkpoint(&self) -> Result<ReadCheckpoint, StoreError> {
        let log = &self.access.log;
        let expires = self.decider.expires.clone();
        let taken = log.now();
        let engine = &self.decider.engine;

        // Rules that depend on the clock, or on whether other hubs have witnessed a log entry, can change their result at any time.
        let age = if engine.reads_clock() || engine.reads_anchoring() { 0 } else { CHECKPOINT_AGE_MAX_S };
        expires.fetch_min(taken.0.saturating_add(age), Ordering::Relaxed);

        let forks: Vec<_> = log.store.logs.all_evidence()?.into_iter().map(|(log, size, _)| (log, size)).collect();
        let mut basis = codec::encode(&(self.digest_policy_inputs(), forks, log.store.unreadable().objects));

        // The count reveals a quarantine that began during one read and ended before the next.
        let quarantines = (self.access.quarantine_digest(), *self.access.catalog.quarantine_changes.borrow());
        if quarantines != (None, 0) {
            basis.extend(codec::encode(&quarantines));
        }

        let feed = self.access.catalog.feed_head()?;
        Ok(ReadCheckpoint {
            feed,
            sightings: log.store.sightings.sightings_position(),
            basis,
            taken_at: taken,
            expires,
        })
    }

    /// Returns a new checkpoint and the objects, including hidden ones, whose versions or sightings changed since `earlier`. The
    /// set is `None` if any object may have changed, for example under a new policy.
    pub fn find_changes_since(
        &self,
        earlier: Option<&ReadCheckpoint>,
    ) -> Result<(ReadCheckpoint, Option<BTreeSet<ObjectUuid>>), StoreError> {
        let now = self.take_checkpoint()?;
        let Some(earlier) = earlier else { return Ok((now, None)) };

        let expires = earlier.expires.load(Ordering::Relaxed);
        let is_valid = earlier.basis == now.basis && (earlier.taken_at.0..expires).contains(&now.taken_at.0);
        if !is_valid {
            return Ok((now, None));
        }

        // The caller keeps its results for the unchanged objects, so their expiry carries over.
        let changed = self.collect_changed_objects(earlier)?;
        if changed.is_some() {
            now.expires.fetch_min(expires, Ordering::Relaxed);
        }
        Ok((now, changed))
    }

    fn collect_changed_objects(&self, since: &ReadCheckpoint) -> Result<Option<BTreeSet<ObjectUuid>>, StoreError> {
        let Some(sighted) = self.access.log.store.sightings.sightings_changed_since(since.sightings) else {
            return Ok(None);
        };

        let mut changed = BTreeSet::from_iter(sighted);
        for page in self.access.catalog.changes_after(since.feed, FEED_PAGE).take(CHANGES_SINCE_MAX / FEED_PAGE) {
            let page = page?;
            let records = page.items.iter().map(|change| &change.record);
            changed.extend(records.filter(|record| self.covers_format(record)).map(|record| record.object.uuid));
            if !page.more {
                return Ok(Some(changed));
            }
        }
        Ok(None)
    }

    /// A STIX version that only removes values is reported once, at the feed position of the version that added its content.
    fn find_visible_addition(&self, change: &Change) -> Result<Option<VisibleObject>, StoreError> {
        let catalog = &self.access.catalog;
        let object = change.record.object;
        if change.kind == ChangeKind::Stored
            && change.record.format == STIX_MEDIA_TYPE
            && let Some(record) = catalog.current_version(&object.uuid)?.live()
            && let added = catalog.find_first_version_with_content(&record)?
            && added < record.object.version
        {
            if object.version != added {
                return Ok(None);
            }
            return self.find_visible_current_object(&Change { record, ..change.clone() });
        }
        self.find_visible_current_object(change)
    }

    fn find_visible_current_object(&self, change: &Change) -> Result<Option<VisibleObject>, StoreError> {
        let object = change.record.object;
        let handle = ObjectHandle::from(change.record.clone());
        let versions = self.list_version_handles(&object.uuid)?;
        let is_newest = versions.last().is_some_and(|newest| newest.object == object);
        // Skip outdated changes: a later entry in the feed reports the object's current state.
        if !is_newest || handle.is_withdrawn || change.kind != ChangeKind::Stored {
            return Ok(None);
        }

        let grant = self.resolve_visibility(&handle)?.grant();
        Ok(grant.map(|grant| VisibleObject { handle, grant }))
    }

    /// A digest of all inputs to policy decisions, except the object and the time.
    fn digest_policy_inputs(&self) -> String {
        let roster = self.access.log.membership.snapshot().roster.digest();
        let mut inputs = codec::encode(&(self.decider.engine.bundles(), roster, &self.decider.client, self.surface()));
        inputs.extend(self.principal().victim_scope().into_iter().flat_map(|assets| assets.digest()));
        inputs.extend(self.decider.output.is_assistant().then_some(1_u8));
        inputs.extend(self.decider.includes_red.then_some(2_u8));
        HEXLOWER.encode(domain::NATIVE.digest(&[&inputs]).get(..8).unwrap_or_default())
    }
}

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
        let strictest = decode_strictest_marking(&record);
        let now = self.log.now();
        let has_no_embargo = strictest.is_some_and(|marking| marking.not_before <= Some(now));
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
