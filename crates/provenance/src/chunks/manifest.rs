//! What a chunked version stores beside its units: its front, and the manifest of where the units are and their keys.
//!
//! The *front* is the start of a stored view: a CBOR map with the publication metadata (the share), up to the header of the
//! payload.

use std::io::{self, Write};
use std::ops::Range;

use cresset_protocol::codec;
use cresset_protocol::limits::SHARE_BYTES_MAX;
use minicbor::{Decode, Decoder, Encode, Encoder};

use super::segment::{Segment, TemplateTable};
use crate::db::PIECE_BYTES;
use crate::error::{Result, StoreError};

/// Identifies a chunk among those of one object. It never changes, and is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId(pub u64);

/// Units that are consecutive both in a view and in a chunk.
#[derive(Clone)]
pub(super) struct UnitRange {
    pub(super) chunk: ChunkId,
    /// Of the first unit in the chunk.
    pub(super) offset: usize,
    /// In the view.
    pub(super) positions: Range<usize>,
    pub(super) is_container: bool,
}

/// Where the units of a version are stored.
pub struct ChunkLayout(Vec<(Location, UnitRange)>);

impl ChunkLayout {
    /// The chunk of the unit at a position of the view.
    pub fn chunk_of(&self, position: usize) -> Option<ChunkId> {
        let number = self.0.partition_point(|(_, range)| range.positions.end <= position);
        self.0.get(number).map(|(_, range)| range.chunk)
    }
}

/// The place of a unit: an index into [`Manifest::segments`], and the unit's number in that segment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) segment: usize,
    pub(super) leaf: usize,
}

impl Location {
    pub(super) const fn offset_by(self, units: usize) -> Self {
        Self { leaf: self.leaf + units, ..self }
    }
}

#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct Manifest {
    /// The stored bytes before the view's payload.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) front: Vec<u8>,
    #[n(1)]
    pub(super) proof_bytes: usize,
    #[n(2)]
    pub(super) is_full: bool,
    /// The last one is this version's own, and may be empty.
    #[n(3)]
    pub(super) segments: Vec<Segment>,
    /// Segment, first leaf and length of each run of units, in the order of the view.
    #[n(4)]
    pub(super) runs: Vec<(usize, usize, usize)>,
    #[n(5)]
    pub(super) templates: TemplateTable,
    /// Bytes of dropped units and earlier manifests since the object was last written whole.
    #[n(6)]
    pub(super) overhead: usize,
}

impl Manifest {
    pub(super) fn segment(&self, location: Location) -> Result<&Segment> {
        self.segments.get(location.segment).ok_or(StoreError::PayloadLost)
    }

    pub(super) const fn proof_piece_count(&self) -> u32 {
        self.proof_bytes.div_ceil(PIECE_BYTES) as u32
    }

    /// The runs, cut at the borders of chunks, each with the location of its first unit.
    pub(super) fn split_runs_by_chunk(&self) -> Vec<(Location, UnitRange)> {
        let mut ranges = Vec::with_capacity(self.runs.len());
        let mut position = 0;

        for &(segment_number, first_leaf, len) in &self.runs {
            let Some(segment) = self.segments.get(segment_number) else { continue };
            let mut leaf = first_leaf;
            while leaf < first_leaf + len {
                let (chunk, chunk_leaves) = segment.chunk_at(leaf);
                let count = chunk_leaves.end.min(first_leaf + len) - leaf;
                let range = UnitRange {
                    chunk: ChunkId(chunk),
                    offset: leaf - chunk_leaves.start,
                    positions: position..position + count,
                    is_container: leaf < segment.container_units,
                };
                ranges.push((Location { segment: segment_number, leaf }, range));
                leaf += count;
                position += count;
            }
        }
        ranges
    }

    pub(super) fn layout(&self) -> ChunkLayout {
        ChunkLayout(self.split_runs_by_chunk())
    }
}

const SHARE: u8 = 0;
const PAYLOAD: u8 = 1;
/// Maximum bytes before the payload: the publication metadata and three CBOR headers.
pub const FRONT_BYTES_MAX: usize = SHARE_BYTES_MAX + 32;

/// Writes what precedes a payload of `payload_bytes` in a stored view.
pub fn write_front(share: &[u8], payload_bytes: u64, out: &mut dyn Write) -> io::Result<()> {
    let mut front = Vec::with_capacity(share.len() + 32);
    let mut encoder = Encoder::new(&mut front);
    let written = encoder.map(2).and_then(|e| e.u8(SHARE)?.bytes(share)?.u8(PAYLOAD)?.bytes_len(payload_bytes)?.ok());
    written.expect("writing to a Vec cannot fail");
    out.write_all(&front)
}

/// Parses the start of a stored view into its publication metadata, the payload's offset and the payload's length.
pub fn parse_front(front: &[u8]) -> Option<(&[u8], usize, u64)> {
    let mut decoder = Decoder::new(front);
    if decoder.map().ok()? != Some(2) || decoder.u8().ok()? != SHARE {
        return None;
    }
    let share = decoder.bytes().ok()?;

    if decoder.u8().ok()? != PAYLOAD {
        return None;
    }
    let (length, head) = codec::bytes_head(front.get(decoder.position()..)?)?;
    Some((share, decoder.position() + head, length))
}
