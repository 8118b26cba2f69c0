//! What has changed for a principal: as a feed for clients, and as checkpoints for what a gateway keeps in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::handle::ObjectHandle;
use super::list::Listed;
use super::reader::Reader;
use crate::catalog::{Change, ChangeKind, Cursor};

/// An object, with the cursor after it.
type Stored = Result<(String, Listed), StoreError>;

/// Rows of the feed that are read at a time.
const FEED_PAGE: usize = 256;
/// Pages of the feed that are searched for the newest visible objects.
const NEWEST_PAGES_MAX: usize = 16;
/// Changes after which reading everything again is no more work than reading them.
const CHANGES_SINCE_MAX: usize = 100_000;
/// Age at which a checkpoint ends, so that damage and repairs, which write no change, show within a day.
const CHECKPOINT_AGE_MAX_S: u64 = 86_400;
/// Versions of an object that are searched for one that the principal could see, newest first.
const EARLIER_VERSIONS_MAX: usize = 256;

/// A change that a principal may know of.
pub enum VisibleChange {
    /// A new object, or a new version.
    Stored(Listed),
    /// An object that it could see is withdrawn, or has a new version that is hidden.
    Removed(ObjectUuid),
}

/// A part of a principal's change feed. Hidden objects affect none of its fields.
pub struct VisibleChanges {
    /// Oldest first.
    pub changes: Vec<VisibleChange>,
    /// Where to continue.
    pub cursor: String,
    /// Whether there are more.
    pub more: bool,
}

/// The state that a reader's results were derived from. Valid until the process ends; never to be served.
#[derive(Clone)]
pub struct Checkpoint {
    feed: Cursor,
    sightings: u64,
    pub(super) basis: Vec<u8>,
    taken: UnixSeconds,
    /// Shared with the reader, which lowers it with every embargo and retention limit that it meets.
    expires: Arc<AtomicU64>,
}

impl Checkpoint {
    /// Whether both were taken under the same policy, roster and account, with the same logs forked and objects damaged.
    pub fn has_basis_of(&self, other: &Self) -> bool {
        self.basis == other.basis
    }
}

impl Reader<'_> {
    /// Up to `limit` visible changes after a cursor, or from the beginning. `None` if the cursor is invalid or was made under another
    /// policy, roster or account: the client has to start again.
    ///
    /// The end of an embargo is not a change. Nor is the erasure of an object's last readable version: nothing says who could see it.
    pub fn changes(&self, cursor: Option<&str>, limit: usize) -> Result<Option<VisibleChanges>, StoreError> {
        let catalog = &self.access.catalog;
        let prefix = self.policy_digest();
        let start = match cursor.map(|text| text.strip_prefix(&prefix)) {
            None => Some(Cursor::START),
            Some(text) => text.map_or(Ok(None), |text| catalog.decode_cursor(text))?,
        };
        let Some(mut last) = start else { return Ok(None) };
        let mut changes = Vec::new();
        let mut next = Some(last);
        let mut more = false;
        'feed: while let Some(after) = next.filter(|_| !self.is_cancelled()) {
            let page = catalog.changes(after, FEED_PAGE)?;
            next = page.more.then_some(page.next);
            for change in page.items {
                let Some(visible) = self.visible_change(&change)? else { continue };
                more = changes.len() >= limit;
                if more {
                    break 'feed;
                }
                changes.push(visible);
                last = change.cursor;
            }
        }
        Ok(Some(VisibleChanges { changes, cursor: prefix + &catalog.encode_cursor(last)?, more }))
    }

    /// The visible objects in the order in which their current versions were stored, each with the cursor after it. `None` if the
    /// cursor is invalid.
    ///
    /// For streams that take nothing back, these cursors outlast changes of policy and roster. What such a change makes visible before
    /// the cursor is not reported.
    pub fn stored_after(&self, cursor: Option<&str>) -> Result<Option<impl Iterator<Item = Stored>>, StoreError> {
        let catalog = &self.access.catalog;
        let start = cursor.map_or(Ok(Some(Cursor::START)), |text| catalog.decode_cursor(text))?;
        let mut next = start;
        let mut rows = Vec::<Change>::new().into_iter();
        let mut advance = move || -> Result<Option<(String, Listed)>, StoreError> {
            loop {
                for change in rows.by_ref().filter(|change| self.covers(&change.record)) {
                    if let Some(VisibleChange::Stored(listed)) = self.visible_addition(&change)? {
                        return Ok(Some((catalog.encode_cursor(change.cursor)?, listed)));
                    }
                }
                let Some(after) = next.take().filter(|_| !self.is_cancelled()) else { return Ok(None) };
                let page = catalog.changes(after, FEED_PAGE)?;
                (next, rows) = (page.more.then_some(page.next), page.items.into_iter());
            }
        };
        Ok(start.map(|_| std::iter::from_fn(move || advance().transpose())))
    }

    /// Up to `limit` visible objects, the most recently stored first. Only the last few thousand changes are looked through.
    pub fn newest(&self, limit: usize) -> Result<Vec<Listed>, StoreError> {
        let catalog = &self.access.catalog;
        let mut found = Vec::new();
        let mut before = catalog.head()?;
        for _ in 0..NEWEST_PAGES_MAX {
            let page = catalog.changes_before(before, FEED_PAGE)?;
            for change in page.items.iter().filter(|change| self.covers(&change.record)) {
                if found.len() >= limit {
                    return Ok(found);
                }
                if let Some(VisibleChange::Stored(listed)) = self.visible_change(change)? {
                    found.push(listed);
                }
            }
            if !page.more {
                break;
            }
            before = page.next;
        }
        Ok(found)
    }

    /// Marks the present. Take it before reading what it is to cover, and with the same reader.
    pub fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        let log = &self.access.log;
        let expires = self.decider.expires.clone();
        let taken = log.now();
        let engine = &self.decider.engine;
        // Such rules can decide otherwise at any moment.
        let age = if engine.reads_clock() || engine.reads_anchoring() { 0 } else { CHECKPOINT_AGE_MAX_S };
        expires.fetch_min(taken.0.saturating_add(age), Ordering::Relaxed);
        let forks: Vec<_> = log.store.logs.all_evidence()?.into_iter().map(|(log, size, _)| (log, size)).collect();
        let basis = codec::encode(&(self.policy_digest(), forks, log.store.unreadable().objects));
        Ok(Checkpoint {
            feed: self.access.catalog.head()?,
            sightings: log.store.sightings.sightings_position(),
            basis,
            taken,
            expires,
        })
    }

    /// A new checkpoint, with the objects whose versions or sightings changed since an earlier one, hidden ones included. `None` in their
    /// place if any object may look different now, for example under a new policy.
    pub fn changed_since(
        &self,
        earlier: Option<&Checkpoint>,
    ) -> Result<(Checkpoint, Option<BTreeSet<ObjectUuid>>), StoreError> {
        let now = self.checkpoint()?;
        let expires = earlier.map_or(0, |earlier| earlier.expires.load(Ordering::Relaxed));
        let is_valid =
            |earlier: &&Checkpoint| earlier.basis == now.basis && (earlier.taken.0..expires).contains(&now.taken.0);
        let changed = earlier.filter(is_valid).map_or(Ok(None), |earlier| self.objects_changed(earlier))?;
        if changed.is_some() {
            now.expires.fetch_min(expires, Ordering::Relaxed);
        }
        Ok((now, changed))
    }

    fn objects_changed(&self, since: &Checkpoint) -> Result<Option<BTreeSet<ObjectUuid>>, StoreError> {
        let Some(sighted) = self.access.log.store.sightings.sightings_changed_since(since.sightings) else {
            return Ok(None);
        };
        let mut changed = BTreeSet::from_iter(sighted);
        let mut after = since.feed;
        for _ in 0..CHANGES_SINCE_MAX / FEED_PAGE {
            let page = self.access.catalog.changes(after, FEED_PAGE)?;
            let records = page.items.iter().map(|change| &change.record);
            changed.extend(records.filter(|record| self.covers(record)).map(|record| record.object.uuid));
            if !page.more {
                return Ok(Some(changed));
            }
            after = page.next;
        }
        Ok(None)
    }

    /// A version that only drops values stands in the place of the one that added its content, and is not reported again.
    fn visible_addition(&self, change: &Change) -> Result<Option<VisibleChange>, StoreError> {
        let catalog = &self.access.catalog;
        let object = change.record.object;
        if change.kind == ChangeKind::Stored
            && change.record.format == STIX_MEDIA_TYPE
            && let Some(record) = catalog.current(&object.uuid)?.live()
            && let Some(added) = Some(catalog.added_with(&record)?).filter(|added| *added < record.object.version)
        {
            let current = (object.version == added).then(|| Change { record, ..change.clone() });
            return current.map_or(Ok(None), |change| self.visible_change(&change));
        }
        self.visible_change(change)
    }

    fn visible_change(&self, change: &Change) -> Result<Option<VisibleChange>, StoreError> {
        let object = change.record.object;
        let handle = ObjectHandle::from(change.record.clone());
        let versions = self.versions(&object.uuid)?;
        let is_newest = versions.last().is_some_and(|newest| newest.object == object);
        // A later row reports the object as it is now.
        if !is_newest || handle.is_withdrawn == (change.kind == ChangeKind::Stored) {
            return Ok(None);
        }
        if !handle.is_withdrawn
            && let Some(grant) = self.visibility(&handle)?.grant()
        {
            return Ok(Some(VisibleChange::Stored(Listed { handle, grant })));
        }
        for version in versions.iter().rev().take(EARLIER_VERSIONS_MAX) {
            if self.superseded_grant(version)?.is_some() {
                return Ok(Some(VisibleChange::Removed(object.uuid)));
            }
        }
        Ok(None)
    }

    /// Changes with everything that decisions depend on, other than the object and the time.
    fn policy_digest(&self) -> String {
        let roster = self.access.log.membership.snapshot().roster.digest();
        let mut inputs = codec::encode(&(self.decider.engine.bundles(), roster, &self.decider.client, self.surface()));
        // Appended only where they apply, so that the cursors of other readers stay valid.
        inputs.extend(self.principal().assets.iter().flat_map(|assets| assets.digest()));
        inputs.extend(self.decider.output.is_assistant().then_some(1_u8));
        HEXLOWER.encode(domain::NATIVE.digest(&[&inputs]).get(..8).unwrap_or_default())
    }
}
