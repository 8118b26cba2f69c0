//! The keys and pages of a term table.

use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::error::{Result, StoreError};
use crate::schema::Key;

/// First byte of the keys of all tables in the family of summaries. The object's UUID and one of the kinds below follow.
pub(super) const TABLE_ROW: u8 = 2;
/// The one row that lists the numbers of the segments.
pub(super) const DIRECTORY: u8 = 0;
/// One row for each version.
pub(super) const SLOT_MAP: u8 = 1;
/// Keyed by segment and last pair, so that one seek finds the first page that may have a term.
pub(super) const PAGE: u8 = 2;
/// Keeps a page below the 2 kB at which PostgreSQL moves a value out of line.
pub(super) const PAGE_PAIRS_MAX: usize = 128;
const UUID_BYTES: usize = 16;

pub(super) const INVALID: StoreError = StoreError::Inconsistent { what: "term table" };

/// A term, and the slot or position of a unit that has it.
pub(super) type Pair = (u64, u32);

/// The terms of a version that is not stored yet.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct UnitTerms {
    /// The number of units.
    #[n(0)]
    pub(crate) units: u32,
    /// Terms with positions, sorted and distinct. A term that belongs to no unit has a position of its own after the last unit.
    #[n(1)]
    pub(crate) pairs: Vec<Pair>,
}

/// The prefix of all rows of a table. `object` is the key of any version.
pub(super) fn table_prefix(object: &Key) -> Vec<u8> {
    [&[TABLE_ROW], object.as_ref().get(..UUID_BYTES).unwrap_or_default()].concat()
}

pub(super) fn table_row_kind_prefix(object: &Key, kind: u8) -> Vec<u8> {
    [table_prefix(object), vec![kind]].concat()
}

pub(super) fn slot_map_key(object: &Key) -> Vec<u8> {
    [table_row_kind_prefix(object, SLOT_MAP).as_slice(), object.as_ref().get(UUID_BYTES..).unwrap_or_default()].concat()
}

pub(super) fn segment_prefix(object: &Key, segment: u64) -> Vec<u8> {
    [table_row_kind_prefix(object, PAGE).as_slice(), &segment.to_be_bytes()].concat()
}

pub(super) fn page_key(object: &Key, segment: u64, (term, slot): Pair) -> Vec<u8> {
    [segment_prefix(object, segment).as_slice(), &term.to_be_bytes(), &slot.to_be_bytes()].concat()
}

/// The object's UUID and the segment in the key of a page; `None` for other rows of a table.
pub(super) fn parse_page_key(key: &[u8]) -> Option<(&[u8], u64)> {
    let (uuid, rest) = key.get(1..)?.split_at_checked(UUID_BYTES)?;
    Some((uuid, u64::from_be_bytes(*rest.strip_prefix(&[PAGE])?.first_chunk()?)))
}

/// Encodes sorted pairs as differences, so that a term that many units have costs about two bytes for each.
pub(super) fn encode_page(pairs: &[Pair]) -> Result<Vec<u8>> {
    let mut encoder = Encoder::new(Vec::new());
    let mut previous = (0, 0);
    for &(term, slot) in pairs {
        let step = if term == previous.0 { slot.wrapping_sub(previous.1) } else { slot };
        encoder.u64(term.wrapping_sub(previous.0)).and_then(|encoder| encoder.u32(step)).map_err(|_| INVALID)?;
        previous = (term, slot);
    }
    Ok(encoder.into_writer())
}

pub(super) fn decode_page(page: &[u8]) -> Result<Vec<Pair>> {
    let mut decoder = Decoder::new(page);
    let mut pairs = Vec::with_capacity(PAGE_PAIRS_MAX);
    let mut pair: Pair = (0, 0);
    while decoder.position() < page.len() {
        let gap = decoder.u64().map_err(|_| INVALID)?;
        let step = decoder.u32().map_err(|_| INVALID)?;
        pair = (pair.0.wrapping_add(gap), if gap == 0 { pair.1.wrapping_add(step) } else { step });
        pairs.push(pair);
    }
    Ok(pairs)
}
