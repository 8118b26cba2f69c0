//! Events that are acknowledged and not yet published, encrypted in the hub's database.
//!
//! Each request adds chunks. Before a batch is published, a `SealedEventBatch` records its UUID and chunks, so that after a crash the same
//! batch is rebuilt and no event is published twice.

use std::collections::{BTreeMap, VecDeque};

use cresset_gateway::storage::DocumentQueue;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_interop::intelmq::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, read_events};
use cresset_protocol::codec;
use cresset_protocol::ids::{Country, ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};

/// Per-account limits on spooled bytes, chunks, and distinct combinations of feed and country.
const BYTES_PER_ACCOUNT_MAX: u64 = 512 << 20;
const CHUNKS_PER_ACCOUNT_MAX: usize = 200_000;
pub(crate) const GROUPS_PER_ACCOUNT_MAX: usize = 1_000;
/// Limit on spooled bytes across all accounts.
const BYTES_MAX: u64 = 2 << 30;
const ENTRY_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct BatchGroupKey {
    #[n(0)]
    pub(crate) account: AccountId,
    #[n(1)]
    pub(crate) organisation: ObjectUuid,
    #[n(2)]
    pub(crate) feed: Option<String>,
    /// If set, the events are sent only to this country's hubs.
    #[n(3)]
    pub(crate) notify: Option<Country>,
}

/// The events of one request and group. The queue document holds them as comma-separated JSON.
#[derive(Clone, Copy, Debug, Encode, Decode)]
struct SpoolChunk {
    #[n(0)]
    events: u64,
    #[n(1)]
    bytes: u64,
    #[n(2)]
    since: UnixSeconds,
}

/// A batch whose UUID and chunks are fixed.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct SealedEventBatch {
    #[n(0)]
    pub(crate) group: BatchGroupKey,
    #[n(1)]
    pub(crate) uuid: ObjectUuid,
    #[n(2)]
    pub(crate) time: UnixSeconds,
    #[n(3)]
    chunks: Vec<u64>,
    /// Whether the batch was delivered, so that only its chunks remain to be removed.
    #[n(4)]
    pub(crate) is_delivered: bool,
}

#[derive(Encode, Decode)]
enum SpoolRecord {
    #[n(0)]
    Chunk(#[n(0)] BatchGroupKey, #[n(1)] SpoolChunk),
    #[n(1)]
    Seal(#[n(0)] SealedEventBatch),
}

pub(crate) struct WaitingGroup<'a> {
    pub(crate) group: &'a BatchGroupKey,
    /// When the group's oldest event arrived.
    pub(crate) since: UnixSeconds,
    pub(crate) is_full: bool,
}

#[derive(Default)]
struct UnsealedChunks {
    chunks: VecDeque<(QueueNumber, SpoolChunk)>,
    events: u64,
    bytes: u64,
}

#[derive(Default)]
struct SpoolIndex {
    open: BTreeMap<BatchGroupKey, UnsealedChunks>,
    sealed: BTreeMap<QueueNumber, SealedEventBatch>,
}

/// The queue of acknowledged events that are not yet published. All methods block.
pub(crate) struct Spool {
    stored: DocumentQueue,
    index: parking_lot::Mutex<Option<SpoolIndex>>,
    /// Held for reading while chunks are stored but not yet indexed.
    adding: parking_lot::RwLock<()>,
    pub(crate) added: tokio::sync::Notify,
}

impl Spool {
    pub(crate) fn new(stored: DocumentQueue) -> Self {
        Self {
            stored,
            index: parking_lot::Mutex::default(),
            adding: parking_lot::RwLock::default(),
            added: tokio::sync::Notify::new(),
        }
    }

    /// Atomically and durably stores one account's chunks, given as (group, event count, text).
    pub(crate) fn store_chunks(
        &self,
        chunks: Vec<(BatchGroupKey, usize, String)>,
        now: UnixSeconds,
    ) -> Result<(), ServiceError> {
        let mut described = Vec::new();
        let mut new = Vec::new();
        for (group, events, text) in chunks {
            let chunk = SpoolChunk { events: events as u64, bytes: text.len() as u64, since: now };
            new.push((codec::encode(&SpoolRecord::Chunk(group.clone(), chunk)), text.into_bytes()));
            described.push((group, chunk));
        }

        let _adding = self.adding.read();
        self.with_index(|index| index.check_capacity(&described))??;
        // Write outside the index lock, so that concurrent requests can share a sync.
        let numbers = self.stored.push_all(new)?;
        let added = numbers.into_iter().zip(described);
        self.with_index(|index| added.for_each(|(number, (group, chunk))| index.add(group, number, chunk)))?;
        self.added.notify_one();
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> Result<bool, StoreError> {
        self.with_index(|index| index.open.is_empty() && index.sealed.is_empty())
    }

    /// The batches that are sealed and not yet removed, oldest first.
    pub(crate) fn list_sealed_batches(&self) -> Result<Vec<(QueueNumber, SealedEventBatch)>, StoreError> {
        self.with_index(|index| index.sealed.iter().map(|(number, seal)| (*number, seal.clone())).collect())
    }

    /// Fixes the next batch from the oldest chunks of the group that `choose` picks. Only one task may call this.
    pub(crate) fn seal_next_batch(
        &self,
        now: UnixSeconds,
        choose: impl FnOnce(Vec<WaitingGroup<'_>>) -> Option<BatchGroupKey>,
    ) -> Result<Option<(QueueNumber, SealedEventBatch)>, StoreError> {
        self.with_index(|index| {
            let Some(group) = choose(index.list_waiting_groups()) else { return Ok(None) };
            let Some(open) = index.open.get_mut(&group) else { return Ok(None) };
            let chunks = open.select_chunks_for_batch();
            let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
            let seal = SealedEventBatch { group, uuid, time: now, chunks, is_delivered: false };
            let number = self.stored.push_entry(&codec::encode(&SpoolRecord::Seal(seal.clone())))?;
            open.remove_oldest(seal.chunks.len());
            index.open.retain(|_, open| !open.chunks.is_empty());
            index.sealed.insert(number, seal.clone());
            Ok(Some((number, seal)))
        })?
    }

    /// Returns a batch's events as comma-separated JSON.
    pub(crate) fn load_events(&self, seal: &SealedEventBatch) -> Result<String, StoreError> {
        let mut texts = Vec::with_capacity(seal.chunks.len());
        for number in &seal.chunks {
            texts
                .extend(self.stored.read_document(QueueNumber(*number))?.and_then(|text| String::from_utf8(text).ok()));
        }
        if texts.len() < seal.chunks.len() {
            let account = seal.group.account.to_string();
            let requests = seal.chunks.len() - texts.len();
            tracing::error!(
                account,
                requests,
                "spooled IntelMQ events are lost: their keys are missing, as after a restore"
            );
        }
        Ok(texts.join(","))
    }

    /// Destroys a batch that was published or submitted for review.
    pub(crate) fn destroy_batch(&self, number: QueueNumber, seal: &SealedEventBatch) -> Result<(), StoreError> {
        // Keys are destroyed before rows. A crash between the two must not look like a batch that has lost its events.
        let delivered = SealedEventBatch { is_delivered: true, ..seal.clone() };
        self.stored.replace_entry(number, &codec::encode(&SpoolRecord::Seal(delivered.clone())))?;
        self.with_index(|index| index.sealed.insert(number, delivered))?;
        let rows: Vec<QueueNumber> = seal.chunks.iter().copied().map(QueueNumber).chain([number]).collect();
        self.stored.remove(&rows)?;
        self.with_index(|index| drop(index.sealed.remove(&number)))
    }

    /// Visits the chunks that contain `needle`, and removes matching events if `visit` returns true. No batch may be in progress.
    pub(crate) fn search_or_erase_events(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for (number, bytes) in self.stored.load_entries()? {
            let Ok(SpoolRecord::Chunk(group, chunk)) = codec::decode(&bytes, ENTRY_BYTES_MAX) else { continue };
            let Some(text) = self.stored.read_document(number)?.filter(|text| needle.is_in_document(text)) else {
                continue;
            };

            let item = SubjectDataItem::new("spooled IntelMQ events", number.0, None).with_rest_kept(chunk.events > 1);
            let should_erase = visit(item)?;
            if should_erase {
                self.replace_chunk(number, group, chunk, &select_unmatched_events(&text, needle)?)?;
            }
        }

        Ok(())
    }

    /// Replaces a stored chunk with one that has only the `remaining` events.
    fn replace_chunk(
        &self,
        number: QueueNumber,
        group: BatchGroupKey,
        chunk: SpoolChunk,
        remaining: &[String],
    ) -> Result<(), ServiceError> {
        // Block new chunks while this one is replaced. The index is rebuilt at its next use.
        let _exclusive = self.adding.write();
        let mut index = self.index.lock();
        *index = None;

        // Store the other events before removing the old chunk, so that a crash cannot lose them.
        if !remaining.is_empty() {
            let new_text = remaining.join(",");
            let new_chunk = SpoolChunk { events: remaining.len() as u64, bytes: new_text.len() as u64, ..chunk };
            self.stored.push(codec::encode(&SpoolRecord::Chunk(group, new_chunk)), new_text.into_bytes())?;
        }
        self.stored.remove(&[number])?;
        Ok(())
    }

    fn with_index<T>(&self, work: impl FnOnce(&mut SpoolIndex) -> T) -> Result<T, StoreError> {
        Ok(match &mut *self.index.lock() {
            Some(index) => work(index),
            unloaded => work(unloaded.insert(self.load_index()?)),
        })
    }

    /// Rebuilds the index from the queue, skipping damaged entries.
    fn load_index(&self) -> Result<SpoolIndex, StoreError> {
        let mut index = SpoolIndex::default();
        let mut chunks = BTreeMap::new();
        for (number, bytes) in self.stored.load_entries()? {
            match codec::decode(&bytes, ENTRY_BYTES_MAX) {
                Ok(SpoolRecord::Chunk(group, chunk)) => drop(chunks.insert(number, (group, chunk))),
                // A batch is recorded after its chunks, so they are all in `chunks` by now.
                Ok(SpoolRecord::Seal(mut seal)) => {
                    seal.chunks.retain(|chunk| chunks.remove(&QueueNumber(*chunk)).is_some());
                    index.sealed.insert(number, seal);
                }
                Err(error) => {
                    tracing::error!(number = number.0, %error, "an entry of the IntelMQ spool cannot be read")
                }
            }
        }

        chunks.into_iter().for_each(|(number, (group, chunk))| index.add(group, number, chunk));
        Ok(index)
    }
}

/// Returns the JSON of the events in a chunk that do not contain `needle`.
fn select_unmatched_events(chunk: &[u8], needle: &SubjectValueMatcher) -> Result<Vec<String>, ServiceError> {
    let mut unmatched = Vec::new();
    read_events(&[b"[", chunk, b"]"].concat(), |_, event| {
        if let Ok(event) = event
            && !needle.is_in_document(event.json.as_bytes())
        {
            unmatched.push(event.json);
        }
    })
    .map_err(ServiceError::integrity_error)?;
    Ok(unmatched)
}

impl SpoolIndex {
    fn add(&mut self, group: BatchGroupKey, number: QueueNumber, chunk: SpoolChunk) {
        let open = self.open.entry(group).or_default();
        open.events += chunk.events;
        open.bytes += chunk.bytes;
        open.chunks.push_back((number, chunk));
    }

    fn list_waiting_groups(&self) -> Vec<WaitingGroup<'_>> {
        let groups = self.open.iter().filter_map(|(group, open)| {
            let is_full = open.events >= BATCH_EVENTS_MAX as u64 || open.bytes >= BATCH_BYTES_MAX as u64;
            Some(WaitingGroup { group, since: open.chunks.front()?.1.since, is_full })
        });
        groups.collect()
    }

    fn check_capacity(&self, new: &[(BatchGroupKey, SpoolChunk)]) -> Result<(), ServiceError> {
        let Some((BatchGroupKey { account, .. }, _)) = new.first() else { return Ok(()) };
        let own = || self.open.iter().filter(|(group, _)| group.account == *account).map(|(_, open)| open);
        let mut groups: Vec<&BatchGroupKey> = new.iter().map(|(group, _)| group).collect();
        groups.dedup();
        let groups = own().count() + groups.into_iter().filter(|group| !self.open.contains_key(group)).count();
        let bytes: u64 = new.iter().map(|(_, chunk)| chunk.bytes).sum();

        let has_room = groups <= GROUPS_PER_ACCOUNT_MAX
            && own().map(|open| open.chunks.len()).sum::<usize>() < CHUNKS_PER_ACCOUNT_MAX
            && own().map(|open| open.bytes).sum::<u64>() + bytes <= BYTES_PER_ACCOUNT_MAX
            && self.open.values().map(|open| open.bytes).sum::<u64>() + bytes <= BYTES_MAX;
        if has_room {
            Ok(())
        } else {
            Err(ServiceError::retryable_error("Too many events are waiting to be published: try again later."))
        }
    }
}

impl UnsealedChunks {
    /// The oldest chunks that fit in one batch; at least one.
    fn select_chunks_for_batch(&self) -> Vec<u64> {
        let mut events = 0;
        let mut bytes = 0;
        let fitting = self.chunks.iter().take_while(|(_, chunk)| {
            let fits =
                events == 0 || (events + chunk.events <= BATCH_EVENTS_MAX as u64 && bytes < BATCH_BYTES_MAX as u64);
            events += chunk.events;
            bytes += chunk.bytes;
            fits
        });
        fitting.map(|(number, _)| number.0).collect()
    }

    fn remove_oldest(&mut self, count: usize) {
        for (_, chunk) in self.chunks.drain(..count) {
            self.events -= chunk.events;
            self.bytes -= chunk.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(account: &str, feed: usize, events: u64, bytes: u64) -> (BatchGroupKey, SpoolChunk) {
        let account = AccountId::from_connector_name(account);
        let organisation = ObjectUuid([1; 16]);
        let group = BatchGroupKey { account, organisation, feed: Some(feed.to_string()), notify: None };
        (group, SpoolChunk { events, bytes, since: UnixSeconds(1) })
    }

    fn index(chunks: impl IntoIterator<Item = (BatchGroupKey, SpoolChunk)>) -> SpoolIndex {
        let mut index = SpoolIndex::default();
        (0..).zip(chunks).for_each(|(number, (group, chunk))| index.add(group, QueueNumber(number), chunk));
        index
    }

    #[test]
    fn one_account_cannot_fill_the_spool() {
        let many_feeds = index((0..GROUPS_PER_ACCOUNT_MAX).map(|feed| chunk("a", feed, 1, 1)));
        assert!(many_feeds.check_capacity(&[chunk("a", 0, 1, 1)]).is_ok());
        for full in [many_feeds, index([chunk("a", 0, 1, BYTES_PER_ACCOUNT_MAX)])] {
            assert!(full.check_capacity(&[chunk("a", GROUPS_PER_ACCOUNT_MAX, 1, 1)]).is_err());
            assert!(full.check_capacity(&[chunk("b", 0, 1, 1)]).is_ok());
        }
    }

    #[test]
    fn a_batch_takes_the_oldest_chunks_that_fit() {
        let index = index([4_000, 6_000, 1].map(|events| chunk("a", 0, events, 1)));
        assert_eq!(index.open.values().map(UnsealedChunks::select_chunks_for_batch).collect::<Vec<_>>(), [[0, 1]]);
    }
}
