//! Splits a payload into its units and its proof, and joins them again byte for byte. Nothing here verifies a view.
//!
//! A detached unit is encoded as in a full copy, but with its marking in place of a number in the marking table. It has no index or
//! salt, so its bytes are the same in every version and copy that shows the same fields.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Cursor, Read};
use std::ops::Range;

use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Decoder, Encode, decode};

use super::wire::{CborItemReader, FULL, FullPart, MARKINGS, TREE_FULL, UNITS, UnitOpening, ViewUnit, encode_framing};
use super::write::View;
use super::{ReadError, VerifiedView, ViewError};
use crate::codec::{self, CodecError, encode};
use crate::diagnostic::ensure;
use crate::limits::OBJECT_MARKINGS_MAX;
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::tree_leaf::SALT_BYTES;
use crate::object::unit::Unit;
use crate::object::units::Units;

/// The key of the marking in a unit's map.
const UNIT_MARKING: u64 = 3;

/// Everything in a payload but its units. It is as secret as the content, because it lets anyone test a guess of it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ViewProof {
    /// The encoded entries of the marking table.
    #[n(0)]
    markings: Vec<ByteVec>,
    #[n(1)]
    units: u64,
    /// The keys and encoded values that follow the units.
    #[n(2)]
    entries: Vec<(u64, ByteVec)>,
    /// A CBOR sequence of [`ExplicitSalts`], which is decoded unit by unit.
    #[cbor(n(3), with = "minicbor::bytes")]
    salts: Vec<u8>,
}

/// What was taken out of one unit of a copy with explicit salts.
#[derive(Encode, Decode)]
struct ExplicitSalts {
    #[n(0)]
    unit: u64,
    #[n(1)]
    opening: Option<UnitOpening>,
    #[n(2)]
    leaves: Vec<Option<(u32, ByteArray<SALT_BYTES>)>>,
}

impl ViewProof {
    /// The encoded proof.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// The inverse of [`ViewProof::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ViewError> {
        Ok(codec::decode(bytes, usize::MAX)?)
    }

    /// The number of units in the payload.
    pub fn unit_count(&self) -> u64 {
        self.units
    }

    /// Whether the payload is a full copy.
    pub fn is_full(&self) -> bool {
        self.decode_full_part().is_some()
    }

    fn decode_full_part(&self) -> Option<FullPart> {
        match self.entries.first()? {
            (FULL, part) => decode(part).ok(),
            (TREE_FULL, part) => decode(part).ok().map(FullPart::with_seed_tree),
            _ => None,
        }
    }
}

impl fmt::Debug for ViewProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ViewProof({} units)", self.units)
    }
}

/// Calls `visit` with each detached unit of a payload, in order, and returns the rest.
///
/// # Errors
/// The payload does not have the shape of a view. An error of the source or of `visit` becomes [`ReadError::Source`].
pub fn split(payload: impl Read, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> Result<ViewProof, ReadError> {
    // The payload is a CBOR map: the marking table, the units, and then the entries of the proof.
    let mut payload = CborItemReader::new(payload);
    let proof_entries = payload.read_map_len()?.checked_sub(2).ok_or(ViewError::Form)?;
    let markings = read_raw_markings(&mut payload)?;
    let mut proof = ViewProof { markings, units: 0, entries: Vec::new(), salts: Vec::new() };

    ensure(payload.decode_item::<u64>()? == UNITS, ViewError::Form)?;
    proof.units = payload.read_array_len()?;
    let mut detached = Vec::new();
    for number in 0..proof.units {
        extract_salts_and_inline_marking(payload.read_raw_item()?, number, &mut proof, &mut detached)?;
        visit(&detached).map_err(ReadError::Source)?;
    }

    for _ in 0..proof_entries {
        proof.entries.push((payload.decode_item()?, payload.read_raw_item()?.to_vec().into()));
    }
    payload.expect_end()?;

    Ok(proof)
}

/// Reads the map entry with a payload's marking table, and leaves each marking encoded.
fn read_raw_markings(payload: &mut CborItemReader<impl Read>) -> Result<Vec<ByteVec>, ReadError> {
    ensure(payload.decode_item::<u64>()? == MARKINGS, ViewError::Form)?;
    let count = payload.read_array_len()?;
    ensure(count <= OBJECT_MARKINGS_MAX as u64, ViewError::MarkingTable)?;

    let mut markings = Vec::new();
    for _ in 0..count {
        markings.push(payload.read_raw_item()?.to_vec().into());
    }
    Ok(markings)
}

/// Moves a unit's salts to `proof`, and writes the unit to `out` with its marking in place of the marking's number.
fn extract_salts_and_inline_marking(
    encoded: &[u8],
    number: u64,
    proof: &mut ViewProof,
    out: &mut Vec<u8>,
) -> Result<(), ViewError> {
    let stripped = split_off_salts(encoded, number, &mut proof.salts)?;
    let unit = UnitBytes::parse(stripped.as_deref().unwrap_or(encoded))?;

    let marking_number: u32 = decode(unit.marking()).map_err(shape_error)?;
    let marking = proof.markings.get(marking_number as usize).ok_or(ViewError::MarkingTable)?;
    unit.write_with_marking(marking, out);
    Ok(())
}

/// Appends a unit's explicit salts to `salts`, and returns the unit without them. `None` leaves it as it is: it has no salts, or has
/// extension keys, which encoding it again would lose.
fn split_off_salts(encoded: &[u8], number: u64, salts: &mut Vec<u8>) -> Result<Option<Vec<u8>>, ViewError> {
    if !UnitBytes::parse(encoded)?.may_have_opening {
        return Ok(None);
    }
    let Some((mut unit, _)) = codec::decode_prefix::<ViewUnit>(encoded) else { return Ok(None) };

    let leaves = unit.leaves.iter_mut().map(|leaf| leaf.opened.take()).collect();
    salts.extend(encode(&ExplicitSalts { unit: number, opening: unit.opening.take(), leaves }));
    Ok(Some(encode(&unit)))
}

/// Decodes detached units of a view that was verified. Neighbours with the same marking share one copy of it.
#[derive(Default)]
pub struct UnitDecoder {
    /// The previous unit's marking, with its encoding.
    last_marking: Option<(Vec<u8>, Marking)>,
    numbered: Vec<u8>,
}

impl UnitDecoder {
    /// Decodes the next unit.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Unit, ViewError> {
        let unit = UnitBytes::parse(bytes)?;
        let marking = self.decode_marking(unit.marking())?;
        unit.write_with_marking(&[0], &mut self.numbered);
        Ok(decode::<ViewUnit>(&self.numbered).map_err(shape_error)?.into_unit(marking))
    }

    fn decode_marking(&mut self, encoded: &[u8]) -> Result<Marking, ViewError> {
        if let Some((last_encoded, marking)) = &self.last_marking
            && last_encoded == encoded
        {
            return Ok(marking.clone());
        }

        let marking: Marking = decode(encoded).map_err(shape_error)?;
        self.last_marking = Some((encoded.to_vec(), marking.clone()));
        Ok(marking)
    }
}

/// The inverse of [`split`]. Reading fails with [`io::ErrorKind::InvalidData`] if the units do not fit the proof.
pub fn join<U: AsRef<[u8]>, I: Iterator<Item = io::Result<U>>>(proof: ViewProof, units: I) -> JoinedView<I> {
    let entries = 2 + proof.entries.len() as u64;
    let mut front = encode_framing(|e| e.map(entries)?.u64(MARKINGS)?.array(proof.markings.len() as u64)?.ok());
    proof.markings.iter().for_each(|marking| front.extend_from_slice(marking));
    front.extend(encode_framing(|e| e.u64(UNITS)?.array(proof.units)?.ok()));

    let numbers = (0u32..).zip(&proof.markings).map(|(number, marking)| (marking.to_vec(), encode(&number))).collect();
    JoinedView { proof, units, numbers, next: 0, salts_read: 0, buffer: Cursor::new(front), is_finished: false }
}

/// A payload that is put together while it is read.
pub struct JoinedView<I> {
    proof: ViewProof,
    units: I,
    /// The encoded number of each encoded marking.
    numbers: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The number of the next unit.
    next: u64,
    salts_read: usize,
    buffer: Cursor<Vec<u8>>,
    is_finished: bool,
}

impl<I> JoinedView<I> {
    /// Fills the read buffer with the next piece of a document that is being reassembled from storage.
    ///
    /// A document's records (units) are stored apart from its Merkle proof, so that versions can share them.
    /// Joining them restores the original payload byte for byte. `unit` is the next stored unit, or `None` after
    /// the last.
    fn refill_buffer(&mut self, unit: Option<&[u8]>) -> Result<(), ViewError> {
        // There must be exactly as many units as the proof states.
        let expects_unit = self.next < self.proof.units;
        ensure(unit.is_some() == expects_unit, ViewError::UnitCount)?;

        // The reader has consumed the previous piece, so reuse its buffer.
        self.buffer.set_position(0);
        let buffer = self.buffer.get_mut();
        buffer.clear();

        let Some(unit) = unit else {
            // The payload is a CBOR map, which ends with the entries of the proof. Their values are already encoded.
            for (key, value) in &self.proof.entries {
                buffer.extend(encode(key));
                buffer.extend_from_slice(value);
            }
            self.is_finished = true;
            return Ok(());
        };

        // A stored unit spells out its handling rules (its marking). In a payload, it has their number in a table.
        let unit = UnitBytes::parse(unit)?;
        let marking_number = self.numbers.get(unit.marking()).ok_or(ViewError::MarkingTable)?;
        unit.write_with_marking(marking_number, buffer);

        // If the unit had salts for its Merkle leaves, they were stored with the proof. Put them back.
        self.restore_salts()?;

        self.next += 1;
        Ok(())
    }

    /// Puts the explicit salts back into the unit in the buffer, if the proof has any for it.
    fn restore_salts(&mut self) -> Result<(), ViewError> {
        let mut decoder = Decoder::new(self.proof.salts.get(self.salts_read..).unwrap_or_default());
        let mut lookahead = decoder.clone();
        let is_for_this_unit = lookahead.array().is_ok() && lookahead.u64().ok() == Some(self.next);
        if !is_for_this_unit {
            return Ok(());
        }

        let salts: ExplicitSalts = decoder.decode().map_err(shape_error)?;
        self.salts_read += decoder.position();

        let buffer = self.buffer.get_mut();
        let mut unit: ViewUnit = decode(buffer).map_err(shape_error)?;
        ensure(unit.leaves.len() == salts.leaves.len(), ViewError::Form)?;
        unit.opening = salts.opening;
        for (leaf, opened) in unit.leaves.iter_mut().zip(salts.leaves) {
            leaf.opened = opened;
        }

        *buffer = encode(&unit);
        Ok(())
    }
}

impl<U: AsRef<[u8]>, I: Iterator<Item = io::Result<U>>> Read for JoinedView<I> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.buffer.read(out)?;
            if read > 0 || out.is_empty() || self.is_finished {
                return Ok(read);
            }
            let unit = self.units.next().transpose()?;
            let refilled = self.refill_buffer(unit.as_ref().map(U::as_ref));
            refilled.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }
}

/// An encoded unit, parsed only as far as its marking.
struct UnitBytes<'b> {
    bytes: &'b [u8],
    marking: Range<usize>,
    /// More than the prefix and the leaves follows the marking.
    may_have_opening: bool,
}

impl<'b> UnitBytes<'b> {
    fn parse(bytes: &'b [u8]) -> Result<Self, ViewError> {
        let mut decoder = Decoder::new(bytes);
        for entries_left in (0..decoder.map().map_err(shape_error)?.unwrap_or_default()).rev() {
            let key = decoder.u64().map_err(shape_error)?;
            let start = decoder.position();
            decoder.skip().map_err(shape_error)?;
            if key == UNIT_MARKING {
                return Ok(Self { bytes, marking: start..decoder.position(), may_have_opening: entries_left > 2 });
            }
        }
        Err(ViewError::MarkingTable)
    }

    fn marking(&self) -> &'b [u8] {
        self.bytes.get(self.marking.clone()).unwrap_or_default()
    }

    /// Overwrites `out` with the unit, which has `marking` in place of its own.
    fn write_with_marking(&self, marking: &[u8], out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(self.bytes.get(..self.marking.start).unwrap_or_default());
        out.extend_from_slice(marking);
        out.extend_from_slice(self.bytes.get(self.marking.end..).unwrap_or_default());
    }
}

fn shape_error(error: decode::Error) -> ViewError {
    CodecError::Shape(error.to_string()).into()
}

impl View<'_> {
    /// [`split`] for a view that was built here.
    pub fn split(&self, visit: impl FnMut(&[u8]) -> io::Result<()>) -> Result<ViewProof, ReadError> {
        split(self.to_bytes().as_slice(), visit)
    }
}

impl VerifiedView {
    /// Wraps units without hashing them. The caller must know from authenticated storage that they were verified against `share`.
    /// The result is a full copy only with the proof of one, and with all its units.
    pub fn from_authenticated(share: PublishShare, units: Units, proof: Option<&ViewProof>) -> Self {
        let full = proof.filter(|proof| proof.units == units.len() as u64).and_then(ViewProof::decode_full_part);
        Self { share, units, full }
    }
}
