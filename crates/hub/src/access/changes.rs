//! Change tracking for a principal: a feed for clients, and checkpoints for invalidating gateway caches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::handle::ObjectHandle;
use super::list::VisibleObject;
use super::reader::Reader;
use crate::catalog::{Change, ChangeKind, Cursor, Feed};

type FeedItemResult = Result<(String, VisibleObject), StoreError>;

const FEED_PAGE: usize = 256;
const NEWEST_PAGES_MAX: usize = 16;
/// With more changes than this, a full reload is as cheap as an incremental one.
const CHANGES_SINCE_MAX: usize = 100_000;
/// Checkpoints expire after a day, so that caches pick up damage and repairs, which the change feed does not report.
const CHECKPOINT_AGE_MAX_S: u64 = SECONDS_PER_DAY;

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
