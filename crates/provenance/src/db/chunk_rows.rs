//! The rows of chunked payloads, and the deletion of chunks that no payload uses. Nothing here needs a key.
//!
//! A payload's *usage* row lists its chunks. It is written before the payload's other rows and deleted together with them, so it also
//! protects the chunks of a payload that is not committed yet, and leads to everything that a crash leaves behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use crate::db::{ChunkedId, Db, PiecesId, decode_row};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};

/// First byte of a key.
const USAGE: u8 = 0;
const CONTENT: u8 = 1;
/// The byte after the UUID in a content key.
const OWN: u8 = 0;
const SHARED: u8 = 1;
/// Fewer deleted rows are left to the background compaction.
const COMPACTED_ROWS_MIN: usize = 64;
/// So are the rows of more objects than this.
const COMPACTED_OBJECTS_MAX: usize = 16;

impl ChunkedId {
    /// The key of a row that only this payload has: 0 for the manifest, then the pieces of the proof.
    pub(crate) fn unshared_row_key(&self, number: u32) -> Key {
        key_prefix(CONTENT, &self.uuid).append_byte(OWN).append(self.id.as_ref()).append(&number.to_be_bytes())
    }

    pub(crate) fn chunk_key(&self, chunk: u64) -> Key {
        chunk_key(&self.uuid, chunk)
    }

    fn usage_key(&self) -> Key {
        key_prefix(USAGE, &self.uuid).append(self.id.as_ref())
    }

    fn from_usage_key(key: &[u8]) -> Result<Self> {
        let parts = key.get(1..).and_then(|key| key.split_first_chunk());
        let parsed = parts.and_then(|(uuid, id)| Some(Self { uuid: ObjectUuid(*uuid), id: PiecesId::from_key(id)? }));
        parsed.ok_or(StoreError::Inconsistent { what: Cf::Chunk.name() })
    }
}

fn key_prefix(kind: u8, uuid: &ObjectUuid) -> Key {
    Key::from_bytes(&[kind]).append(uuid.as_bytes())
}

fn chunk_key(uuid: &ObjectUuid, chunk: u64) -> Key {
    key_prefix(CONTENT, uuid).append_byte(SHARED).append_number(chunk)
}

/// The rows that a payload needs.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct ChunkUsage {
    #[n(0)]
    own_rows: u32,
    /// The first id and the length of each run of consecutive chunk ids.
    #[n(1)]
    runs: Vec<(u64, u32)>,
}

impl ChunkUsage {
    pub(crate) fn new(own_rows: u32, chunks: BTreeSet<u64>) -> Self {
        let chunks = Vec::from_iter(chunks);
        let runs = chunks.chunk_by(|a, b| a + 1 == *b).filter_map(|run| Some((*run.first()?, run.len() as u32)));
        Self { own_rows, runs: runs.collect() }
    }

    fn chunk_ids(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().flat_map(|(first, count)| *first..first.saturating_add(u64::from(*count)))
    }
}

impl Db {
    /// Protects the chunks of a new payload from deletion. Returns `false` if `base`, whose chunks it shares, was deleted meanwhile.
    pub(crate) fn try_register_chunk_usage(
        &self,
        payload: ChunkedId,
        usage: &ChunkUsage,
        base: Option<ChunkedId>,
    ) -> Result<bool> {
        let _usage = self.chunk_usage.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(base) = base
            && !self.contains(Cf::Chunk, base.usage_key())?
        {
            return Ok(false);
        }
        self.write_unsynced(|batch| batch.put_row(Cf::Chunk, payload.usage_key(), usage))?;
        Ok(true)
    }

    /// Deletes payloads that no row refers to any more, and the chunks that only they used.
    pub(crate) fn delete_chunked_payloads(&self, payloads: &[ChunkedId]) -> Result<()> {
        let mut by_object: BTreeMap<ObjectUuid, BTreeSet<PiecesId>> = BTreeMap::new();
        for payload in payloads {
            by_object.entry(payload.uuid).or_default().insert(payload.id);
        }
        for (uuid, ids) in &by_object {
            let rows = self.delete_payloads_and_unused_chunks(uuid, ids)?;
            if rows >= COMPACTED_ROWS_MIN && by_object.len() <= COMPACTED_OBJECTS_MAX {
                self.compact(Cf::Chunk, key_prefix(CONTENT, uuid).as_ref());
            }
        }
        Ok(())
    }

    /// Returns the number of deleted rows.
    fn delete_payloads_and_unused_chunks(&self, uuid: &ObjectUuid, ids: &BTreeSet<PiecesId>) -> Result<usize> {
        let _usage = self.chunk_usage.lock().unwrap_or_else(PoisonError::into_inner);
        let mut keys = Vec::new();
        let mut released = BTreeSet::new();
        let mut used = BTreeSet::new();

        for row in self.scan(Cf::Chunk, key_prefix(USAGE, uuid).as_ref(), None) {
            let (key, value) = row?;
            let payload = ChunkedId::from_usage_key(&key)?;
            let usage: ChunkUsage = decode_row(Cf::Chunk, &value)?;
            if ids.contains(&payload.id) {
                keys.push(payload.usage_key());
                keys.extend((0..usage.own_rows).map(|number| payload.unshared_row_key(number)));
                released.extend(usage.chunk_ids());
            } else {
                used.extend(usage.chunk_ids());
            }
        }

        keys.extend(released.difference(&used).map(|chunk| chunk_key(uuid, *chunk)));
        self.write_unsynced(|batch| keys.iter().for_each(|key| batch.delete(Cf::Chunk, key)))?;
        Ok(keys.len())
    }

    /// All chunked payloads, committed or not.
    pub(crate) fn list_chunked_payloads(&self) -> Result<Vec<ChunkedId>> {
        self.scan(Cf::Chunk, &[USAGE], None).map(|row| ChunkedId::from_usage_key(&row?.0)).collect()
    }

    /// Whether every row that a payload needs is there.
    pub(crate) fn has_all_chunks(&self, payload: ChunkedId) -> Result<bool> {
        let Some(usage) = self.get_row::<ChunkUsage>(Cf::Chunk, payload.usage_key())? else { return Ok(false) };
        let own = (0..usage.own_rows).map(|number| payload.unshared_row_key(number));
        let keys = Vec::from_iter(own.chain(usage.chunk_ids().map(|chunk| payload.chunk_key(chunk))));
        Ok(!self.contains_many(Cf::Chunk, &keys)?.contains(&false))
    }
}
