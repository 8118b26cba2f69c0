//! Sightings of attributes. They are stored apart from their events, so adding one does not change the event.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use parking_lot::Mutex;

use crate::db::{Batch, Db};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, SIGHTING_ROW};

/// Maximum sightings per event and reporter. The newest are kept.
const SIGHTINGS_PER_REPORTER_MAX: usize = 1_000;

/// A sighting and the event that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SightingName {
    pub event: ObjectUuid,
    /// The sighting itself.
    pub uuid: ObjectUuid,
}

/// A sighting to be stored.
#[derive(Clone, Debug)]
pub struct NewSighting {
    /// The UUIDs of the sighting and its event.
    pub name: SightingName,
    /// The organisation or hub that reported it.
    pub reporter: [u8; 16],
    /// When it was seen.
    pub seen: UnixSeconds,
    /// The content, encoded by the caller.
    pub sighting: Vec<u8>,
}

/// The kind of row, stored as the first byte of the key.
#[derive(Clone, Copy)]
#[repr(u8)]
enum RowKind {
    /// (event, reporter, time, sighting) -> content.
    Sighting = SIGHTING_ROW,
    /// Sighting -> (event, reporter, time, sighting).
    Place = 1,
    /// (event, sighting) -> nothing. Marks a sighting that is not yet shared with other hubs.
    Due = 2,
}

/// A key of [`RowKind::Sighting`] without its first byte.
type SightingRowKey = Vec<u8>;

impl RowKind {
    fn key(self, rest: &[u8]) -> Key {
        Key::from_bytes(&[self as u8]).append(rest)
    }

    fn due_sighting_row_key(name: &SightingName) -> Key {
        Self::Due.key(name.event.as_bytes()).append(name.uuid.as_bytes())
    }
}

impl NewSighting {
    /// The key of the row that finds this sighting by its UUID.
    fn uuid_index_row_key(&self) -> Key {
        RowKind::Place.key(self.name.uuid.as_bytes())
    }

    fn row_key(&self) -> SightingRowKey {
        let Self { name, reporter, seen, .. } = self;
        [name.event.as_bytes().as_slice(), reporter, &seen.0.to_be_bytes(), name.uuid.as_bytes()].concat()
    }
}

/// Sightings, by event and reporter.
pub struct Sightings {
    pub(crate) db: Arc<Db>,
    pub(crate) changes: Arc<Mutex<RecentChanges>>,
}

impl Sightings {
    /// Stores sightings, and returns the names of those that were added. A sighting is a report that an indicator
    /// of some event, such as an attacker's IP address, was observed.
    ///
    /// Duplicates are skipped. The others are due for sharing with other hubs until
    /// [`Sightings::settle_sightings`].
    pub fn add_sightings(&self, new: &[NewSighting]) -> Result<BTreeSet<SightingName>> {
        let (_commit, mut batch) = self.db.begin_commit();
        let mut added = BTreeMap::new();
        let mut keys_by_reporter = BTreeMap::<_, BTreeSet<SightingRowKey>>::new();

        for sighting in new {
            // A duplicate may be earlier in this call, and so not yet committed, or already in the database.
            let name = &sighting.name;
            if added.contains_key(&name.uuid) || self.db.contains(Cf::Sighting, sighting.uuid_index_row_key())? {
                continue;
            }

            // Each reporter has a quota per event. Load the keys of its earlier sightings, once for each call.
            let row_keys = match keys_by_reporter.entry((name.event, sighting.reporter)) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.load_row_keys(&name.event, &sighting.reporter)?),
            };

            // Beyond the quota the oldest sighting is dropped, which may be the new one itself.
            if put_and_evict_over_quota(&mut batch, sighting, row_keys) {
                added.insert(name.uuid, *name);
            }
        }

        // Commit first, and then tell readers which events have changed.
        if !added.is_empty() {
            batch.commit()?;
            let mut recent = self.changes.lock();
            for (event, _) in keys_by_reporter.keys() {
                recent.record_event_change(*event);
            }
        }
        Ok(added.into_values().collect())
    }

    /// The keys of a reporter's sightings of one event, oldest first.
    fn load_row_keys(&self, event: &ObjectUuid, reporter: &[u8; 16]) -> Result<BTreeSet<SightingRowKey>> {
        let rows = self.db.scan(Cf::Sighting, RowKind::Sighting.key(event.as_bytes()).append(reporter).as_ref(), None);
        rows.map(|row| row.map(|(key, _)| key.get(1..).unwrap_or_default().to_vec())).collect()
    }

    /// The encoded sightings of an event.
    pub fn sightings(&self, event: &ObjectUuid) -> Result<Vec<Vec<u8>>> {
        let rows = self.db.scan(Cf::Sighting, RowKind::Sighting.key(event.as_bytes()).as_ref(), None);
        rows.map(|row| row.map(|(_, sighting)| sighting.into_vec())).collect()
    }

    pub fn sighting(&self, name: &SightingName) -> Result<Option<Vec<u8>>> {
        let Some(row_key) = self.db.get(Cf::Sighting, RowKind::Place.key(name.uuid.as_bytes()))? else {
            return Ok(None);
        };
        self.db.get(Cf::Sighting, RowKind::Sighting.key(&row_key))
    }

    /// Up to `limit` sighting names in UUID order, starting at `from`.
    pub fn sightings_from(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<SightingName>> {
        let start = RowKind::Place.key(from.as_bytes());
        let rows = self.db.scan(Cf::Sighting, &[RowKind::Place as u8], Some(start.as_ref())).take(limit);
        rows.map(|row| parse_event_and_sighting_uuids(&row?.1).ok_or(StoreError::Inconsistent { what: "sighting" }))
            .collect()
    }

    /// Up to `limit` sightings that are not yet shared with other hubs, by event.
    pub fn sightings_due(&self, limit: usize) -> Result<Vec<SightingName>> {
        let rows = self.db.scan(Cf::Sighting, &[RowKind::Due as u8], None).take(limit);
        let name = |key: &[u8]| parse_event_and_sighting_uuids(key.get(1..)?);
        rows.map(|row| name(&row?.0).ok_or(StoreError::Inconsistent { what: "sighting" })).collect()
    }

    /// Marks sightings as no longer due for sharing.
    pub fn settle_sightings(&self, names: &[SightingName]) -> Result<()> {
        self.db.write(|batch| {
            names.iter().for_each(|name| batch.delete(Cf::Sighting, RowKind::due_sighting_row_key(name)))
        })
    }

    /// Marks sightings as due for sharing again.
    pub fn mark_sightings_due(&self, names: &[SightingName]) -> Result<()> {
        self.db.write(|batch| {
            names.iter().for_each(|name| batch.put(Cf::Sighting, RowKind::due_sighting_row_key(name), []))
        })
    }

    /// Deletes a sighting. Its name becomes due, because other hubs are still to hear of that.
    pub fn remove_sighting(&self, name: &SightingName) -> Result<()> {
        let _commit = self.db.lock_commit();
        let place = self.db.get(Cf::Sighting, RowKind::Place.key(name.uuid.as_bytes()))?;
        self.db.write(|batch| {
            place.iter().for_each(|place| delete_sighting_rows(batch, place));
            batch.put(Cf::Sighting, RowKind::due_sighting_row_key(name), []);
        })?;
        self.changes.lock().record_event_change(name.event);
        Ok(())
    }

    /// [`Sightings::remove_sighting`], and rewrites the table files that have it.
    pub fn purge_sighting(&self, name: &SightingName) -> Result<()> {
        self.remove_sighting(name)?;
        self.db.compact(Cf::Sighting, RowKind::Sighting.key(name.event.as_bytes()).as_ref());
        Ok(())
    }

    /// Deletes an event's sightings, and returns whether it had any. They remain on disk until
    /// [`Keys::purge_deleted_rows`](crate::keys::Keys::purge_deleted_rows).
    pub fn remove_event_sightings(&self, event: &ObjectUuid) -> Result<bool> {
        let commit = self.db.lock_commit();
        let prefix = RowKind::Sighting.key(event.as_bytes());
        let mut batch = self.db.new_batch();
        let mut found = false;
        for row in self.db.scan(Cf::Sighting, prefix.as_ref(), None) {
            delete_sighting_rows(&mut batch, row?.0.get(1..).unwrap_or_default());
            found = true;
        }
        if found {
            batch.commit()?;
            drop(commit);
            self.changes.lock().record_event_change(*event);
            self.db.compact(Cf::Sighting, prefix.as_ref());
        }
        Ok(found)
    }

    /// Deletes all sightings.
    pub fn remove_sightings(&self) -> Result<()> {
        self.db.write(|batch| batch.delete_prefix(Cf::Sighting, []))?;
        self.changes.lock().mark_all_events_changed();
        self.db.compact(Cf::Sighting, &[]);
        Ok(())
    }

    /// The events that have sightings, in order.
    pub fn sighted_events(&self) -> Result<Vec<ObjectUuid>> {
        let mut events = Vec::new();
        let mut from = Some(0_u128);
        while let Some(start) = from.map(|from| RowKind::Sighting.key(&from.to_be_bytes()))
            && let Some(row) = self.db.scan(Cf::Sighting, &[RowKind::Sighting as u8], Some(start.as_ref())).next()
        {
            let name = row?
                .0
                .get(1..)
                .and_then(parse_event_and_sighting_uuids)
                .ok_or(StoreError::Inconsistent { what: "sighting" })?;
            from = u128::from_be_bytes(name.event.0).checked_add(1);
            events.push(name.event);
        }
        Ok(events)
    }

    /// A position for [`Sightings::sightings_changed_since`], valid until the store is closed.
    pub fn sightings_position(&self) -> u64 {
        self.changes.lock().end
    }

    /// The events whose sightings changed after a position. `None` if there were too many changes to remember.
    pub fn sightings_changed_since(&self, position: u64) -> Option<Vec<ObjectUuid>> {
        self.changes.lock().events_changed_since(position)
    }
}

/// Writes a sighting, and evicts the oldest of its reporter's `row_keys` if they exceed the quota. Returns whether it
/// was written.
fn put_and_evict_over_quota(
    batch: &mut Batch<'_>,
    sighting: &NewSighting,
    row_keys: &mut BTreeSet<SightingRowKey>,
) -> bool {
    let row_key = sighting.row_key();
    row_keys.insert(row_key.clone());

    // The keys sort by time.
    if row_keys.len() > SIGHTINGS_PER_REPORTER_MAX
        && let Some(oldest) = row_keys.pop_first()
    {
        // Skip a sighting older than all kept ones, or resent sightings would keep evicting each other.
        if oldest == row_key {
            return false;
        }
        delete_sighting_rows(batch, &oldest);
    }

    batch.put(Cf::Sighting, RowKind::Sighting.key(&row_key), &sighting.sighting);
    batch.put(Cf::Sighting, sighting.uuid_index_row_key(), &row_key);
    batch.put(Cf::Sighting, RowKind::due_sighting_row_key(&sighting.name), []);
    true
}

fn delete_sighting_rows(batch: &mut Batch<'_>, row_key: &[u8]) {
    batch.delete(Cf::Sighting, RowKind::Sighting.key(row_key));
    if let Some(name) = parse_event_and_sighting_uuids(row_key) {
        batch.delete(Cf::Sighting, RowKind::Place.key(name.uuid.as_bytes()));
        batch.delete(Cf::Sighting, RowKind::due_sighting_row_key(&name));
    }
}

/// Extracts the event UUID from the start of a row key, and the sighting UUID from its end.
fn parse_event_and_sighting_uuids(key: &[u8]) -> Option<SightingName> {
    Some(SightingName { event: ObjectUuid(*key.first_chunk()?), uuid: ObjectUuid(*key.last_chunk()?) })
}

/// Changes that are remembered: 1 MiB.
const CHANGES_MAX: usize = 1 << 16;

/// The events of the latest changes. In memory only: positions mean nothing after a restart.
///
/// With them, a poll need not read all sightings.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    events: VecDeque<ObjectUuid>,
    /// The position after the latest change.
    end: u64,
}

impl RecentChanges {
    pub(crate) fn record_event_change(&mut self, event: ObjectUuid) {
        if self.events.len() == CHANGES_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
        self.end += 1;
    }

    /// Records a change that may affect any event.
    pub(crate) fn mark_all_events_changed(&mut self) {
        self.events.clear();
        self.end += 1;
    }

    /// `None` if some of the changes after the position are not known.
    fn events_changed_since(&self, position: u64) -> Option<Vec<ObjectUuid>> {
        let count = usize::try_from(self.end.checked_sub(position)?).ok()?;
        Some(self.events.range(self.events.len().checked_sub(count)?..).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(event: u8, uuid: u8) -> NewSighting {
        let name = SightingName { event: ObjectUuid([event; 16]), uuid: ObjectUuid([uuid; 16]) };
        NewSighting { name, reporter: [9; 16], seen: UnixSeconds(uuid.into()), sighting: vec![event, uuid] }
    }

    #[test]
    fn a_sighting_is_kept_once_found_by_event_and_uuid_and_forgotten_whole() {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::test_backend::open(dir.path());
        let one = new(1, 7);
        let other = new(1, 3);
        let third = new(2, 5);
        let added = store.sightings.add_sightings(&[one.clone(), other.clone(), third.clone(), one.clone()]).unwrap();
        assert_eq!(added.len(), 3);
        // A known UUID is ignored, even for another event.
        assert!(store.sightings.add_sightings(&[new(2, 7)]).unwrap().is_empty());
        assert_eq!(store.sightings.sightings(&one.name.event).unwrap(), [vec![1, 3], vec![1, 7]]);
        assert_eq!(store.sightings.sighting(&third.name).unwrap(), Some(vec![2, 5]));
        assert_eq!(store.sightings.sightings_due(10).unwrap(), [other.name, one.name, third.name]);
        let from = |uuid| store.sightings.sightings_from(&ObjectUuid([uuid; 16]), 10).unwrap();
        assert_eq!(from(4), [third.name, one.name]);
        let events = vec![one.name.event, third.name.event];
        assert_eq!(
            (store.sightings.sighted_events().unwrap(), store.sightings.sightings_changed_since(0)),
            (events.clone(), Some(events))
        );

        let position = store.sightings.sightings_position();
        store.sightings.settle_sightings(&[one.name, other.name]).unwrap();
        store.sightings.remove_sighting(&third.name).unwrap();
        assert_eq!(store.sightings.sightings_changed_since(position), Some(vec![third.name.event]));
        assert_eq!(store.sightings.sightings_due(10).unwrap(), [third.name]);
        assert_eq!((from(0), store.sightings.sighting(&third.name).unwrap()), (vec![other.name, one.name], None));
        store.sightings.remove_sightings().unwrap();
        assert!(from(0).is_empty() && store.sightings.sightings(&one.name.event).unwrap().is_empty());
    }

    /// One reporter cannot evict the sightings of others.
    #[test]
    fn a_reporter_s_oldest_sightings_make_room_for_its_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::test_backend::open(dir.path());
        store.sightings.add_sightings(&[new(1, 0xff)]).unwrap();
        let many = |numbers: std::ops::Range<u128>| {
            let one = |number: u128| {
                let name = SightingName { event: ObjectUuid([1; 16]), uuid: ObjectUuid(number.to_be_bytes()) };
                NewSighting { name, reporter: [8; 16], seen: UnixSeconds(number as u64), sighting: Vec::new() }
            };
            store.sightings.add_sightings(&numbers.map(one).collect::<Vec<_>>()).unwrap().len()
        };
        let max = SIGHTINGS_PER_REPORTER_MAX as u128;
        assert_eq!((many(0..max + 1), many(max + 1..max + 3)), (SIGHTINGS_PER_REPORTER_MAX + 1, 2));
        // Evicted sightings do not displace newer ones when they are sent again.
        assert_eq!(many(0..3), 0);
        assert_eq!(store.sightings.sightings(&ObjectUuid([1; 16])).unwrap().len(), SIGHTINGS_PER_REPORTER_MAX + 1);
        assert_eq!(
            store.sightings.sightings_from(&ObjectUuid([0; 16]), 1).unwrap()[0].uuid,
            ObjectUuid(3u128.to_be_bytes())
        );
        assert_eq!(store.sightings.sightings_due(usize::MAX).unwrap().len(), SIGHTINGS_PER_REPORTER_MAX + 1);
    }

    #[test]
    fn changes_are_complete_or_unknown() {
        let mut changes = RecentChanges::default();
        let [one, other] = [1, 2].map(|byte| ObjectUuid([byte; 16]));
        changes.record_event_change(one);
        changes.record_event_change(other);
        assert_eq!(
            [0, 2].map(|position| changes.events_changed_since(position)),
            [Some(vec![one, other]), Some(Vec::new())]
        );
        (1..CHANGES_MAX).for_each(|_| changes.record_event_change(one));
        assert_eq!(
            [0, 1].map(|position| changes.events_changed_since(position).map(|all| all.len())),
            [None, Some(CHANGES_MAX)]
        );
        let before = changes.end;
        changes.mark_all_events_changed();
        assert_eq!(
            (changes.events_changed_since(before), changes.events_changed_since(changes.end)),
            (None, Some(Vec::new()))
        );
    }
}
