//! Reads a chunked version: whole, in part, or as the base with which a new version shares units.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io::{self, Read};
use std::sync::Arc;
use std::{panic, thread};

use cresset_protocol::hash::sha256;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::object::view::parts::{UnitDecoder, ViewProof, join};
use zeroize::Zeroizing;

use super::segment::{
    ChunkId, ChunkLayout, Location, Manifest, UnitRange, UnitRecord, parse_front, payload_lost_error,
};
use crate::db::{ChunkedId, Db, PIECE_BYTES};
use crate::erasure::PieceCipher;
use crate::error::{Result, StoreError};
use crate::keys::Keys;
use crate::record::{EncryptedItem, ObjectRef};
use crate::schema::Cf;

/// Chunks in one read, which on PostgreSQL is one round trip.
const BATCH_CHUNKS: usize = 16;

/// A stored view of which only the manifest has been read. It was verified before it was stored, so reading it hashes nothing.
///
/// Reads fail with [`StoreError::PayloadLost`] if a chunk is damaged, or if the version was erased meanwhile.
pub struct ChunkedView {
    db: Arc<Db>,
    cipher: PieceCipher,
    /// Where a failed read is recorded, and as which object.
    report: Option<(Arc<Keys>, ObjectRef)>,
    pub(super) id: ChunkedId,
    pub(super) manifest: Arc<Manifest>,
    /// The stored size of the manifest.
    pub(super) manifest_bytes: usize,
}

impl ChunkedView {
    pub(crate) fn load_from_manifest(db: &Arc<Db>, id: ChunkedId, cipher: PieceCipher) -> Result<Self> {
        let sealed = db.get(Cf::Chunk, id.unshared_row_key(0))?.ok_or(StoreError::PayloadLost)?;
        let manifest_bytes = sealed.len();
        let manifest: Manifest = minicbor::decode(&cipher.decrypt_single_piece(sealed)?).map_err(payload_lost_error)?;
        Ok(Self { db: Arc::clone(db), cipher, report: None, id, manifest: Arc::new(manifest), manifest_bytes })
    }

    /// Makes a failed read count `object` as unreadable, which raises the operator's alert.
    pub(crate) fn enable_failure_reports(&mut self, keys: &Arc<Keys>, object: ObjectRef) {
        self.report = Some((Arc::clone(keys), object));
    }

    pub(crate) fn report_if_failed<T>(&self, outcome: Result<T>) -> Result<T> {
        if let (Some((keys, object)), Err(_)) = (&self.report, &outcome) {
            keys.record_read_outcome(EncryptedItem::Object(*object), &outcome);
        }
        outcome
    }

    /// Where the units are stored.
    pub fn layout(&self) -> ChunkLayout {
        self.manifest.layout()
    }

    /// Whether the whole view is a full copy.
    pub fn is_full(&self) -> bool {
        self.manifest.is_full
    }

    /// The whole view, exactly as it was verified.
    pub fn open(&self) -> Result<VerifiedView> {
        // A decoded view keeps nothing of a redacted copy's proof, which can be larger than its units.
        let proof = if self.manifest.is_full { Some(self.report_if_failed(self.read_proof())?) } else { None };
        Ok(VerifiedView::from_authenticated(
            self.decode_share()?,
            self.decode_units(self.manifest.split_runs_by_chunk())?,
            proof.as_ref(),
        ))
    }

    /// The container and this version's units in `chunks`, with the position of each in the whole view. Unknown ids are ignored.
    pub fn open_chunks(&self, chunks: &[ChunkId]) -> Result<(VerifiedView, Vec<usize>)> {
        let chunks = BTreeSet::from_iter(chunks.iter().copied());
        let mut ranges = self.manifest.split_runs_by_chunk();
        ranges.retain(|(_, range)| range.is_container || chunks.contains(&range.chunk));
        let positions = ranges.iter().flat_map(|(_, range)| range.positions.clone()).collect();
        Ok((VerifiedView::from_authenticated(self.decode_share()?, self.decode_units(ranges)?, None), positions))
    }

    /// The stored bytes before the payload.
    pub(crate) fn bytes_before_payload(&self) -> &[u8] {
        &self.manifest.front
    }

    /// The payload, byte for byte as it was written.
    pub(crate) fn payload_reader(&self) -> Result<Box<dyn Read + Send + Sync>> {
        let units = self.read_units(self.manifest.split_runs_by_chunk());
        Ok(Box::new(join(self.read_proof()?, units.map(|unit| unit.map(|(_, bytes)| bytes).map_err(io::Error::other)))))
    }

    fn read_units(&self, ranges: Vec<(Location, UnitRange)>) -> UnitReader {
        let mut last_use = HashMap::new();
        let mut unread = VecDeque::new();
        for (number, (location, range)) in ranges.iter().enumerate() {
            if last_use.insert(range.chunk, number).is_none() {
                unread.push_back((*location, range.chunk));
            }
        }

        UnitReader {
            db: Arc::clone(&self.db),
            id: self.id,
            manifest: Arc::clone(&self.manifest),
            ranges: ranges.into_iter().enumerate(),
            last_use,
            unread,
            loaded: HashMap::new(),
            ready: VecDeque::new(),
        }
    }

    fn decode_units(&self, ranges: Vec<(Location, UnitRange)>) -> Result<Units> {
        let mut units = Units::default();
        let mut decoder = UnitDecoder::default();
        for unit in self.read_units(ranges) {
            units.push(decoder.decode(&self.report_if_failed(unit)?.1).map_err(payload_lost_error)?);
        }
        Ok(units)
    }

    fn decode_share(&self) -> Result<PublishShare> {
        let (share, ..) = parse_front(self.bytes_before_payload()).ok_or(StoreError::PayloadLost)?;
        PublishShare::from_bytes(share).map_err(payload_lost_error)
    }

    fn read_proof(&self) -> Result<ViewProof> {
        let pieces = self.manifest.proof_piece_count();
        let mut proof = Zeroizing::new(Vec::with_capacity(self.manifest.proof_bytes));
        for number in 1..=pieces {
            let sealed = self.db.get(Cf::Chunk, self.id.unshared_row_key(number))?.ok_or(StoreError::PayloadLost)?;
            let len = PIECE_BYTES.min(self.manifest.proof_bytes.saturating_sub(proof.len()));
            proof.extend_from_slice(&self.cipher.decrypt_piece(number, number == pieces, len, sealed)?);
        }
        ViewProof::from_bytes(&proof).map_err(payload_lost_error)
    }

    /// The length of the payload.
    pub fn payload_bytes(&self) -> Result<u64> {
        parse_front(self.bytes_before_payload()).map(|(.., length)| length).ok_or(StoreError::PayloadLost)
    }

    /// Decrypts the view once for both uses of a base: its payload for a patch, and its units for
    /// [`Objects::store_view`](crate::objects::Objects::store_view). Briefly needs twice the payload's size in memory.
    pub fn read_as_base(&self) -> Result<(Vec<u8>, BaseUnits)> {
        self.report_if_failed(self.read_payload_and_units())
    }

    fn read_payload_and_units(&self) -> Result<(Vec<u8>, BaseUnits)> {
        let read = |ranges: &[(Location, UnitRange)]| {
            let mut encoded = Vec::new();
            BaseUnits::read_ranges(self, ranges.to_vec(), |bytes| encoded.push(bytes)).map(|base| (base, encoded))
        };

        let ranges = self.manifest.split_runs_by_chunk();
        let (first, second) = ranges.split_at(ranges.len() / 2);
        let (first, second) = thread::scope(|scope| {
            if ranges.len() >= TWO_THREADS_RANGES_MIN
                && let Ok(worker) = thread::Builder::new().spawn_scoped(scope, || read(second))
            {
                return (read(first), worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
            }
            (read(first), read(second))
        });

        let (mut base, encoded) = first?;
        let (later, later_encoded) = second?;
        base.units.extend(later.units);
        base.digests.extend(later.digests);

        let mut payload = Vec::with_capacity(usize::try_from(self.payload_bytes()?).unwrap_or_default());
        let mut joined = join(self.read_proof()?, encoded.into_iter().chain(later_encoded).map(Ok));
        joined.read_to_end(&mut payload).map_err(StoreError::of_stream)?;
        Ok((payload, base))
    }
}

/// How a unit is stored.
pub(super) struct StoredUnit {
    pub(super) location: Location,
    /// As in [`UnitRecord`].
    pub(super) element_units: usize,
    pub(super) template: Option<usize>,
    pub(super) stored_bytes: usize,
}

/// Yields the encoded units of some ranges. Reads each chunk once, and keeps it until its last range.
struct UnitReader {
    db: Arc<Db>,
    id: ChunkedId,
    manifest: Arc<Manifest>,
    ranges: std::iter::Enumerate<std::vec::IntoIter<(Location, UnitRange)>>,
    last_use: HashMap<ChunkId, usize>,
    /// In the order of first use.
    unread: VecDeque<(Location, ChunkId)>,
    loaded: HashMap<ChunkId, Vec<UnitRecord>>,
    ready: VecDeque<(StoredUnit, Vec<u8>)>,
}

impl UnitReader {
    fn load_and_decrypt_next_chunks(&mut self) -> Result<()> {
        let count = BATCH_CHUNKS.min(self.unread.len());
        let batch = Vec::from_iter(self.unread.drain(..count));
        let keys = Vec::from_iter(batch.iter().map(|(_, chunk)| self.id.chunk_key(chunk.0)));
        for ((location, chunk), row) in batch.into_iter().zip(self.db.get_many(Cf::Chunk, &keys)?) {
            let records = self
                .manifest
                .segment(location)?
                .decrypt_chunk_to_records(chunk.0, row.ok_or(StoreError::PayloadLost)?)?;
            self.loaded.insert(chunk, records);
        }
        Ok(())
    }

    fn decrypt_and_buffer_range(&mut self, first: Location, range: &UnitRange) -> Result<()> {
        if !self.loaded.contains_key(&range.chunk) {
            self.load_and_decrypt_next_chunks()?;
        }

        let count = range.positions.len();
        let offset = range.offset;
        let records = self.loaded.get(&range.chunk).and_then(|records| records.get(offset..offset + count));
        let keys = self.manifest.segment(first)?.unit_keys.derive_keys(first.leaf..first.leaf + count);
        let (Some(records), Some(keys)) = (records, keys) else { return Err(StoreError::PayloadLost) };

        for (number, (record, key)) in records.iter().zip(&keys).enumerate() {
            let stored = StoredUnit {
                location: first.offset_by(number),
                element_units: record.element_units,
                template: record.template,
                stored_bytes: record.bytes.len(),
            };
            self.ready.push_back((stored, record.decrypt_and_decompress(key, &self.manifest.templates)?));
        }
        Ok(())
    }
}

impl Iterator for UnitReader {
    type Item = Result<(StoredUnit, Vec<u8>)>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.ready.is_empty() {
            let (number, (first, range)) = self.ranges.next()?;
            if let Err(error) = self.decrypt_and_buffer_range(first, &range) {
                return Some(Err(error));
            }
            if self.last_use.get(&range.chunk) == Some(&number) {
                self.loaded.remove(&range.chunk);
            }
        }
        self.ready.pop_front().map(Ok)
    }
}

/// From this many ranges of units on, two threads decrypt a payload.
const TWO_THREADS_RANGES_MIN: usize = 32;

/// The digest and place of each unit of a stored version. Digests confirm guesses, so keep them only until the next
/// version is stored.
pub struct BaseUnits {
    id: ChunkedId,
    pub(super) units: Vec<StoredUnit>,
    pub(super) digests: Vec<[u8; 32]>,
}

impl BaseUnits {
    pub(super) fn read(view: &ChunkedView) -> Result<Self> {
        Self::read_ranges(view, view.manifest.split_runs_by_chunk(), drop)
    }

    /// Whether they were read from this very copy.
    pub(super) fn are_of(&self, view: &ChunkedView) -> bool {
        self.id.uuid == view.id.uuid && self.id.id == view.id.id
    }

    /// Passes the bytes of each unit on to `take`.
    fn read_ranges(
        view: &ChunkedView,
        ranges: Vec<(Location, UnitRange)>,
        mut take: impl FnMut(Vec<u8>),
    ) -> Result<Self> {
        let mut base = Self { id: view.id, units: Vec::new(), digests: Vec::new() };
        for unit in view.read_units(ranges) {
            let (unit, bytes) = unit?;
            base.units.push(unit);
            base.digests.push(sha256(&[&bytes]));
            take(bytes);
        }
        Ok(base)
    }
}
