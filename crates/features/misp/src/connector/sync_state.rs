//! The sync state of one connector: the last index that it has seen, and the outcome for each event.
//!
//! It is stored in shards, so that one event costs one small write and a crash loses nothing. If it is lost, every event is compared once
//! more; nothing is published or pushed twice.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::ReadCheckpoint;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use self::SyncOutcome::*;
use super::EventOutcome;

const SHARDS: usize = 256;
/// Events in one shard: half a million in all.
const SHARD_EVENTS_MAX: usize = 2_000;
const SHARD_BYTES_MAX: usize = SHARD_EVENTS_MAX * (DETAIL_BYTES_MAX + 128);
const DETAIL_BYTES_MAX: usize = 300;
const MARK_BYTES_MAX: usize = 4_096;

/// Work carried from one push round to the next. Kept in memory only, so the first round after a start scans all events.
pub(super) struct PushBacklog {
    pub(super) checkpoint: ReadCheckpoint,
    /// Events that needed work in the last round, whether or not it succeeded.
    pub(super) unfinished: BTreeSet<ObjectUuid>,
    /// Whether the backlog also includes events that were never pushed.
    pub(super) has_offers: bool,
}

/// The sync state of one event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SyncEntry {
    /// The event's timestamp at its source.
    #[n(0)]
    pub version: u64,
    /// The outcome for that version.
    #[n(1)]
    pub outcome: SyncOutcome,
    /// A human-readable reason for the outcome.
    #[n(2)]
    pub detail: String,
    /// Whether this hub published this or an earlier version on the server's behalf, which makes the server its owner.
    #[cbor(n(3), skip_if = "Not::not")]
    pub is_theirs: bool,
    /// Failed attempts to fetch, publish or push the event. Events with the most failures are tried last.
    #[cbor(n(4), skip_if = "is_zero")]
    pub failures: u32,
    /// Sync progress; `None` keeps what is recorded already.
    #[n(5)]
    pub marks: Option<SyncProgress>,
    /// Whether the event is unlisted because it is being edited. Avoids downloading it again.
    #[cbor(n(6), skip_if = "Not::not")]
    pub is_edited: bool,
    /// Whether the connector withdrew the event, and will share it again if the server republishes it.
    #[cbor(n(7), skip_if = "Not::not")]
    pub may_return: bool,
}

/// Sync progress of an event that both sides have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SyncProgress {
    /// Whether any version of the event was pushed.
    #[n(0)]
    pub was_pushed: bool,
    /// Digest of the event's parts that policy allowed the server to see.
    #[n(1)]
    pub view: u64,
    /// Digest of the sightings that were pushed.
    #[n(2)]
    pub pushed_sightings_digest: u64,
    /// Time of the last sighting in the server's index.
    #[n(3)]
    pub listed: u64,
    /// Time up to which sightings were pulled.
    #[n(4)]
    pub sightings_pulled_until: u64,
    /// Whether this hub created the event on the server. If not, the server may have an unrelated event with the same UUID.
    #[cbor(n(5), skip_if = "Not::not")]
    pub was_added: bool,
    /// Failed attempts to update the server's copy. Events with the most failures are tried last.
    #[cbor(n(6), skip_if = "is_zero")]
    pub failed_updates: u32,
    /// Whether the server's copy was read back. Earlier releases trusted the server's response.
    #[cbor(n(7), skip_if = "Not::not")]
    pub is_verified: bool,
    /// Digest of the clusters, notes and proposals that were pushed.
    #[cbor(n(8), skip_if = "is_zero")]
    pub context: u64,
}

impl SyncProgress {
    pub(super) fn with_failed_update(self) -> Self {
        Self { failed_updates: self.failed_updates.saturating_add(1), ..self }
    }
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl SyncEntry {
    /// Creates an entry without failures or sync progress.
    pub fn new(version: u64, outcome: SyncOutcome, detail: impl Into<String>) -> Self {
        Self { version, outcome, detail: detail.into(), ..Self::default() }
    }

    pub(super) fn progress(&self) -> SyncProgress {
        let was_pushed = self.outcome == Pushed;
        self.marks.unwrap_or_else(|| SyncProgress { was_pushed, ..SyncProgress::default() })
    }

    /// Whether the server may have stored any version from this hub. MISP can store an event and still answer with an error.
    pub(super) fn may_have_reached_server(&self) -> bool {
        self.progress().was_pushed || self.outcome == Declined
    }

    /// Whether the server may still have the event from this hub.
    pub(super) fn is_retractable(&self) -> bool {
        self.may_have_reached_server() && self.outcome.was_offered() && self.outcome != Retracted
    }

    pub(super) fn into_withdrawn(self) -> Self {
        Self { outcome: Withdrawn, detail: String::new(), ..self }
    }

    /// Records a failed attempt, to be retried.
    pub(super) fn into_failed(self, outcome: SyncOutcome, why: String) -> Self {
        Self { outcome, detail: why, failures: self.failures.saturating_add(1), ..self }
    }
}

/// Identifies the last index that was processed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct PullCursor {
    #[n(0)]
    pub(super) etag: Option<String>,
    /// Digest of the rules under which events were rejected.
    #[n(1)]
    pub(super) basis: String,
    /// Proposals from this time on are new.
    #[n(2)]
    pub(super) proposals_since: Option<u64>,
}

type Shard = BTreeMap<ObjectUuid, SyncEntry>;

/// The rows of one connector. Details may quote an event, so they are encrypted.
#[derive(Clone)]
pub struct SyncRows {
    entries: TableRows,
    details: TableRows,
    /// A copy of each entry of an event that the server may have from this hub. Unlike the shards, no restore undoes it.
    pushed: TableRows,
}

impl SyncRows {
    fn record_push(&self, event: &ObjectUuid, before: Option<&SyncEntry>, after: &SyncEntry) -> Result<(), StoreError> {
        if after.may_have_reached_server() {
            return self.pushed.set_cbor(event, &(event, SyncEntry { detail: String::new(), ..*after }));
        }
        if before.is_some_and(SyncEntry::may_have_reached_server) { self.pushed.remove(event) } else { Ok(()) }
    }
}

/// The sync state of one connector.
pub struct SyncState {
    stored: SyncRows,
    /// Indexed by the last byte of the UUID.
    shards: Vec<Shard>,
    cursor: PullCursor,
    /// Events with a new outcome since the last report.
    changed: BTreeSet<ObjectUuid>,
    pub(super) sightings: usize,
    pub(super) backlog: Option<PushBacklog>,
    /// Whether the last pull processed the server's whole index.
    pub(super) is_listed: bool,
    /// The number of events in the last index that did not fit into the state.
    pub(super) left_out: usize,
}

impl SyncState {
    /// Where the state of the connector with this id is stored.
    pub fn open_connector_store(storage: &GatewayStorage, id: &str) -> SyncRows {
        let open = |table| storage.open(table).with_prefix(id);
        SyncRows {
            entries: open(Table::MispConnectors),
            details: open(Table::MispConnectorDetails),
            pushed: open(Table::MispPushes).with_prefix('/'),
        }
    }

    /// Loads the record of which events have been synchronised with a MISP server, so that syncing resumes after a
    /// restart. Its entries are spread over a fixed number of stored rows (shards), so that one event costs one
    /// small write. A damaged shard starts empty, and its events are compared again. `server` is only used in log
    /// messages.
    pub fn open(stored: SyncRows, server: &str) -> Result<Self, StoreError> {
        // The row with the empty name says where the last pull stopped. If it is missing or damaged, start afresh.
        let cursor = stored.entries.get("")?.and_then(|bytes| codec::decode(&bytes, MARK_BYTES_MAX).ok());

        let mut shards = Vec::with_capacity(SHARDS);
        let mut unencrypted_shards = BTreeSet::new();
        for number in 0..SHARDS {
            let (shard, has_plain_details) = load_shard(&stored, number, server)?;
            if has_plain_details {
                unencrypted_shards.insert(number);
            }
            shards.push(shard);
        }

        for (event, pushed) in stored.pushed.list_cbor::<(ObjectUuid, SyncEntry)>("")? {
            let Some(shard) = shards.get_mut(shard_index(&event)) else { continue };
            let entry = shard.entry(event).or_default();
            *entry = SyncEntry { detail: std::mem::take(&mut entry.detail), ..pushed };
        }

        let state = Self {
            stored,
            shards,
            cursor: cursor.unwrap_or_default(),
            changed: BTreeSet::new(),
            sightings: 0,
            backlog: None,
            is_listed: false,
            left_out: 0,
        };

        // An entry's details may quote a sensitive value. Earlier releases stored them unencrypted; saving those
        // shards encrypts them.
        state.save(&unencrypted_shards)?;
        Ok(state)
    }

    pub(super) fn cursor(&self) -> &PullCursor {
        &self.cursor
    }

    pub(super) fn set_cursor(&mut self, mark: PullCursor) -> Result<(), StoreError> {
        if mark != self.cursor {
            self.stored.entries.set_cbor("", &mark)?;
            self.cursor = mark;
        }
        Ok(())
    }

    pub(super) fn get(&self, event: &ObjectUuid) -> Option<&SyncEntry> {
        self.shards.get(shard_index(event))?.get(event)
    }

    /// Records outcomes, and returns the number of events that did not fit.
    pub fn record_outcomes(&mut self, events: Vec<(ObjectUuid, SyncEntry)>) -> Result<usize, StoreError> {
        let mut touched = BTreeSet::new();
        let mut left_out = 0;
        for (event, mut entry) in events {
            let number = shard_index(&event);
            let Some(shard) = self.shards.get_mut(number) else { continue };
            if shard.len() >= SHARD_EVENTS_MAX && !shard.contains_key(&event) {
                left_out += 1;
                continue;
            }

            entry.detail.truncate(entry.detail.floor_char_boundary(DETAIL_BYTES_MAX));
            entry.marks = entry.marks.or_else(|| {
                shard.get(&event).map(SyncEntry::progress).filter(|marks| *marks != SyncProgress::default())
            });
            self.stored.record_push(&event, shard.get(&event), &entry)?;
            shard.insert(event, entry);
            touched.insert(number);
            self.changed.insert(event);
        }

        self.save(&touched)?;
        Ok(left_out)
    }

    /// Records sync progress without changing outcomes.
    pub(super) fn record_progress(&mut self, events: Vec<(ObjectUuid, SyncProgress)>) -> Result<(), StoreError> {
        let mut touched = BTreeSet::new();
        for (event, marks) in events {
            let number = shard_index(&event);
            let entry = self.shards.get_mut(number).and_then(|shard| shard.get_mut(&event));
            if let Some(entry) = entry.filter(|entry| entry.marks != Some(marks)) {
                let changed = SyncEntry { marks: Some(marks), ..entry.clone() };
                self.stored.record_push(&event, Some(entry), &changed)?;
                *entry = changed;
                touched.insert(number);
            }
        }
        self.save(&touched)
    }

    pub(super) fn clear_details(&mut self, events: &[ObjectUuid]) -> Result<(), StoreError> {
        let mut touched = BTreeSet::new();
        for event in events {
            let entry = self.shards.get_mut(shard_index(event)).and_then(|shard| shard.get_mut(event));
            if entry.is_some_and(|entry| !std::mem::take(&mut entry.detail).is_empty()) {
                touched.insert(shard_index(event));
            }
        }
        self.save(&touched)
    }

    /// One event without its details, and without loading the other shards.
    pub(super) fn load_entry(stored: &SyncRows, event: &ObjectUuid) -> Result<Option<SyncEntry>, StoreError> {
        if let Some((_, pushed)) = stored.pushed.get_cbor::<(ObjectUuid, SyncEntry)>(event)? {
            return Ok(Some(pushed));
        }

        let shard = stored.entries.get(shard_name(shard_index(event)))?.unwrap_or_default();
        let entries: Vec<(ObjectUuid, SyncEntry)> = codec::decode(&shard, SHARD_BYTES_MAX).unwrap_or_default();
        Ok(entries.into_iter().find(|(uuid, _)| uuid == event).map(|(_, entry)| entry))
    }

    /// Writes shards. Only the details are encrypted, since they may quote a value: retractions must work even without data keys.
    fn save(&self, shards: &BTreeSet<usize>) -> Result<(), StoreError> {
        for number in shards {
            let Some(shard) = self.shards.get(*number) else { continue };
            let details = shard.iter().map(|(event, entry)| (event, &entry.detail));
            let details: Vec<_> = details.filter(|(_, detail)| !detail.is_empty()).collect();
            self.stored.details.set_cbor(shard_name(*number), &details)?;
            let entries: Vec<_> =
                shard.iter().map(|(event, entry)| (event, SyncEntry { detail: String::new(), ..*entry })).collect();
            self.stored.entries.set_cbor(shard_name(*number), &entries)?;
        }
        Ok(())
    }

    /// Events with one of these outcomes, those with the fewest failures first.
    pub(super) fn list_entries_with_outcome(&self, outcomes: &[SyncOutcome]) -> Vec<(ObjectUuid, SyncEntry)> {
        let found = self.entries().filter(|(_, entry)| outcomes.contains(&entry.outcome));
        let mut found: Vec<_> = found.map(|(event, entry)| (*event, entry.clone())).collect();
        found.sort_by_key(|(_, entry)| entry.failures);
        found
    }

    /// The new outcomes since the last call.
    pub(super) fn take_changed_outcomes(&mut self) -> Vec<EventOutcome> {
        let changed = std::mem::take(&mut self.changed);
        changed.iter().filter_map(|event| Some(build_event_outcome(event, self.get(event)?))).collect()
    }

    pub(super) fn count_outcomes(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        self.entries().for_each(|(_, entry)| *counts.entry(entry.outcome.name().to_owned()).or_default() += 1);
        counts
    }

    pub(super) fn list_events_needing_attention(&self) -> Vec<EventOutcome> {
        let entries = self.entries().filter(|(_, entry)| entry.outcome.needs_attention());
        entries.map(|(event, entry)| build_event_outcome(event, entry)).collect()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&ObjectUuid, &SyncEntry)> {
        self.shards.iter().flatten()
    }
}

/// Loads one shard. Also returns whether it was stored with unencrypted details.
fn load_shard(stored: &SyncRows, number: usize, server: &str) -> Result<(Shard, bool), StoreError> {
    let Some(bytes) = stored.entries.get(shard_name(number))? else { return Ok((Shard::new(), false)) };
    let entries: Vec<(ObjectUuid, SyncEntry)> = codec::decode(&bytes, SHARD_BYTES_MAX).unwrap_or_else(|error| {
        tracing::error!(server, %error, "a shard of the sync state is damaged: its events will be compared again");
        Vec::new()
    });
    let has_plain_details = entries.iter().any(|(_, entry)| !entry.detail.is_empty());

    let mut shard = Shard::from_iter(entries);
    load_details(stored, number, &mut shard)?;
    Ok((shard, has_plain_details))
}

/// Fills in the details of a shard's entries, which are stored separately and encrypted.
fn load_details(stored: &SyncRows, number: usize, shard: &mut Shard) -> Result<(), StoreError> {
    let Some(bytes) = stored.details.get(shard_name(number))? else { return Ok(()) };
    let details: Vec<(ObjectUuid, String)> = codec::decode(&bytes, SHARD_BYTES_MAX).unwrap_or_default();
    for (event, detail) in details {
        shard.entry(event).and_modify(|entry| entry.detail = detail);
    }
    Ok(())
}

fn shard_index(event: &ObjectUuid) -> usize {
    event.0.last().copied().map_or(0, usize::from)
}

fn shard_name(shard: usize) -> String {
    format!("/{shard:02x}")
}

fn build_event_outcome(event: &ObjectUuid, entry: &SyncEntry) -> EventOutcome {
    let outcome = entry.outcome.name().to_owned();
    EventOutcome { uuid: event.hyphenated(), outcome, detail: entry.detail.clone() }
}

cresset_hub::states! {
    /// The result of syncing one event.
    #[derive(Default, Encode, Decode)]
    #[cbor(index_only)]
    SyncOutcome {
        /// Listed by the server, and not processed yet.
        #[default]
        #[n(0)]
        Waiting = "waiting",
        /// This hub published the event.
        #[n(1)]
        Published = "published",
        /// This hub will publish the event when its hold window ends.
        #[n(2)]
        OnHold = "on-hold",
        /// This hub already has the listed version.
        #[n(3)]
        Unchanged = "unchanged",
        /// The event belongs to another hub or owner.
        #[n(4)]
        NotOurs = "not-ours",
        /// No other hub may receive the event.
        #[n(5)]
        Refused = "refused",
        /// The event cannot be parsed.
        #[n(6)]
        Unreadable = "unreadable",
        /// The event exceeds the size limit.
        #[n(7)]
        TooLarge = "too-large",
        /// The event was listed, but the server did not return it.
        #[n(8)]
        Gone = "gone",
        /// This hub pushed the event.
        #[n(9)]
        Pushed = "given",
        /// The server already had the event.
        #[n(10)]
        Known = "known",
        /// The server rejected the event.
        #[n(11)]
        Declined = "declined",
        /// The push failed.
        #[n(12)]
        Failed = "failed",
        /// The event was retracted from the server.
        #[n(13)]
        Retracted = "taken-back",
        /// The server still has something that should be retracted.
        #[n(14)]
        StillThere = "still-there",
        /// Pulled and published, but no longer listed by the server.
        #[n(15)]
        Unlisted = "unlisted",
        /// Pulled and published, then deleted on the server.
        #[n(16)]
        Deleted = "deleted",
        /// Deleted or unpublished on the server, and withdrawn from the other hubs.
        #[n(17)]
        Withdrawn = "withdrawn",
        /// The server accepted the event but dropped part of it.
        #[n(18)]
        Incomplete = "incomplete",
        /// Pulled and published, then unpublished on the server without being edited.
        #[n(19)]
        Unpublished = "unpublished",
    }
}

impl SyncOutcome {
    /// Whether this hub offered the event to the server. Such an event is never pulled back and published.
    pub(super) const fn was_offered(self) -> bool {
        matches!(self, Pushed | Incomplete | Known | Declined | Failed | Retracted | StillThere)
    }

    /// Whether the event came from the server: then it is never pushed.
    pub(super) const fn is_from_server(self) -> bool {
        !self.was_offered()
    }

    /// Whether the event was pulled and published, and was still in the server's last index.
    pub(super) const fn is_published_and_listed(self) -> bool {
        matches!(self, Published | OnHold | Unchanged)
    }

    /// Whether it has disappeared from the server's index.
    pub(super) const fn is_missing(self) -> bool {
        matches!(self, Unlisted | Deleted | Unpublished | Withdrawn)
    }

    /// Whether both sides have the event, so that its sightings are synced.
    pub(super) const fn is_on_both_sides(self) -> bool {
        matches!(self, Published | Unchanged | NotOurs | Pushed | Incomplete | Known)
    }

    const fn needs_attention(self) -> bool {
        matches!(
            self,
            Waiting
                | Refused
                | Unreadable
                | TooLarge
                | Declined
                | Failed
                | StillThere
                | Deleted
                | Unpublished
                | Incomplete
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_provenance::{Store, StoreOptions};

    use super::*;

    fn storage(folder: &tempfile::TempDir) -> GatewayStorage {
        GatewayStorage::new(Arc::new(Store::create(folder.path(), &StoreOptions::default()).unwrap()))
    }

    fn open(storage: &GatewayStorage, id: &str) -> SyncState {
        SyncState::open(SyncState::open_connector_store(storage, id), id).unwrap()
    }

    fn entry(outcome: SyncOutcome, detail: &str) -> SyncEntry {
        SyncEntry::new(7, outcome, detail)
    }

    #[test]
    fn a_push_is_remembered_when_its_details_are_lost() {
        let folder = tempfile::tempdir().unwrap();
        let storage = storage(&folder);
        let event = ObjectUuid([1; 16]);
        let stored = SyncState::open_connector_store(&storage, "national");
        let shard = shard_name(shard_index(&event));
        // As earlier releases stored it.
        stored.entries.set_cbor(&shard, &vec![(event, entry(Pushed, "canary"))]).unwrap();
        drop(open(&storage, "national"));
        assert!(!stored.entries.get(&shard).unwrap().unwrap().windows(6).any(|bytes| bytes == b"canary"));
        assert_eq!(open(&storage, "national").get(&event).unwrap().detail, "canary");

        stored.details.set(&shard, b"").unwrap();
        assert!(open(&storage, "national").get(&event).unwrap().progress().was_pushed);
    }

    #[test]
    fn the_state_survives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let storage = storage(&folder);
        let mut state = open(&storage, "national");
        let one = ObjectUuid([1; 16]);
        let two = ObjectUuid([2; 16]);
        let long = "ü".repeat(DETAIL_BYTES_MAX);
        state.record_outcomes(vec![(one, entry(Refused, &long)), (two, entry(Waiting, ""))]).unwrap();
        state.set_cursor(PullCursor { etag: Some("x".into()), basis: "y".into(), proposals_since: Some(5) }).unwrap();
        assert_eq!((state.take_changed_outcomes().len(), state.take_changed_outcomes().len()), (2, 0));

        let again = open(&storage, "national");
        assert_eq!(
            (again.cursor(), again.list_entries_with_outcome(&[Waiting])),
            (state.cursor(), vec![(two, entry(Waiting, ""))])
        );
        assert_eq!(again.get(&one).unwrap().detail.len(), DETAIL_BYTES_MAX);
        assert_eq!(open(&storage, "other").count_outcomes().len(), 0);
    }

    /// A server that invents events cannot fill this hub's disk.
    #[test]
    fn a_shard_is_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let storage = storage(&folder);
        let mut state = open(&storage, "x");
        let uuid = |n: usize| {
            let mut uuid = [0; 16];
            uuid[..8].copy_from_slice(&(n as u64).to_be_bytes());
            ObjectUuid(uuid)
        };
        let events = (0..SHARD_EVENTS_MAX + 3).map(|n| (uuid(n), entry(Waiting, ""))).collect();
        assert_eq!(state.record_outcomes(events).unwrap(), 3);
        assert_eq!(state.record_outcomes(vec![(uuid(0), entry(Published, ""))]).unwrap(), 0);
    }

    #[test]
    fn what_fails_most_is_tried_last() {
        let folder = tempfile::tempdir().unwrap();
        let storage = storage(&folder);
        let mut state = open(&storage, "x");
        let [one, two] = [1, 2].map(|n| ObjectUuid([n; 16]));
        let waiting = entry(Waiting, "");
        let failed = waiting.clone().into_failed(Waiting, "no answer".to_owned());
        state.record_outcomes(vec![(one, failed.clone()), (two, waiting.clone())]).unwrap();
        assert_eq!(state.list_entries_with_outcome(&[Waiting]), [(two, waiting), (one, failed)]);
    }
}
