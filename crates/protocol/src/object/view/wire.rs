//! The parts of a view payload as they are encoded (`protocol-spec/04-object.md`, 4.5).
//!
//! The proof of a redacted copy with seeds says where its units are in the tree, and which seeds open them.

use std::io::Read;
use std::ops::Range;

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use super::ReadError;
use super::error::ViewError;
use crate::codec::{self, CanonicalViolation, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{NodeHash, ObjectUuid};
use crate::limits::{OBJECT_BYTES_MAX, PATH_STEPS_MAX, UNIT_ATTRIBUTES_MAX};
use crate::object::layout::SYSTEM_LEAVES;
use crate::object::marking::Marking;
use crate::object::tree_leaf::{
    AttributeSeed, NodePosition, NodeSeed, SALT_BYTES, Salt, SeedTree, split_into_subtrees,
};
use crate::object::unit::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};

/// Keys of the payload's map.
pub(in crate::object) const MARKINGS: u64 = 0;
pub(in crate::object) const UNITS: u64 = 1;
pub(super) const FULL: u64 = 2;
pub(super) const REDACTED: u64 = 3;
pub(super) const TREE_FULL: u64 = 4;
pub(super) const SEEDED: u64 = 5;
/// Spare capacity in a decoded path, so that prepending a typical prefix (`Event`, `Attribute`, UUID) does not reallocate.
const USUAL_PREFIX_STEPS: usize = 3;

/// A whole payload. Large ones are read and written part by part instead.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ViewPayload {
    /// Distinct markings of the units, in order of first use.
    #[n(0)]
    pub(crate) markings: Vec<Marking>,
    /// Full copy: in document order. Redacted copy: by index.
    #[n(1)]
    pub(crate) units: Vec<ViewUnit>,
    /// Full copy with flat salts only.
    #[n(2)]
    pub(crate) full: Option<FullPart>,
    /// Redacted copy with explicit salts only.
    #[n(3)]
    pub(crate) redacted: Option<RedactedPart>,
    /// Redacted copy with seeds only.
    #[n(5)]
    pub(crate) seeded: Option<SeededPart>,
}

/// The data needed to rebuild the whole attribute tree. Only full copies have it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct FullPart {
    #[n(0)]
    pub(crate) seed: AttributeSeed,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) native_digest: [u8; 32],
}

impl FullPart {
    /// Marks a part that was read under [`TREE_FULL`]. Only that key names the scheme.
    pub(super) fn with_seed_tree(self) -> Self {
        Self { seed: AttributeSeed::tree(*self.seed.secret_bytes()), native_digest: self.native_digest }
    }
}

/// The data needed to compute the root of a redacted copy with seeds.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SeededPart {
    /// As in [`RedactedPart`].
    #[n(0)]
    pub(crate) rest: Vec<NodeHash>,
    /// Seeds of the largest subtrees that have only disclosed leaves, from left to right.
    #[n(1)]
    pub(crate) seeds: Vec<ByteArray<SALT_BYTES>>,
    /// By ascending unit.
    #[n(2)]
    pub(crate) gaps: Vec<Gap>,
}

/// The hidden leaves before and inside one disclosed unit.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Gap {
    /// The unit's number in the payload.
    #[n(0)]
    pub(crate) unit: u32,
    /// Leaves between the previous unit, or the system region, and this unit.
    #[n(1)]
    pub(crate) skipped: u64,
    /// Ascending offsets of the attributes that are not shown.
    #[n(2)]
    pub(crate) withheld: Vec<u32>,
}

/// The data needed to compute the root of a redacted copy with explicit salts.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct RedactedPart {
    /// Hashes of the largest subtrees without a disclosed leaf, from left to right.
    #[n(0)]
    pub(crate) rest: Vec<NodeHash>,
}

#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ViewUnit {
    #[n(0)]
    pub(crate) kind: UnitKind,
    #[n(1)]
    pub(crate) type_name: String,
    #[n(2)]
    pub(crate) uuid: Option<ObjectUuid>,
    /// Index into the marking table.
    #[n(3)]
    pub(crate) marking: u32,
    /// The common prefix of the unit's paths.
    #[cbor(n(4), decode_with = "decode_bounded_path")]
    pub(crate) prefix: Path,
    #[cbor(n(5), decode_with = "decode_bounded_leaves")]
    pub(crate) leaves: Vec<ViewLeaf>,
    #[n(6)]
    pub(crate) opening: Option<UnitOpening>,
}

/// The data with which the recipient of a redacted copy recomputes the Merkle leaf of the unit's metadata.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct UnitOpening {
    #[n(0)]
    pub(crate) index: u64,
    #[n(1)]
    pub(crate) salt: ByteArray<SALT_BYTES>,
    /// Attributes of the whole unit, disclosed or not.
    #[n(2)]
    pub(crate) attributes: u32,
}

/// On the wire: [tail, value], or with explicit salts [tail, value, offset in the unit, salt].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ViewLeaf {
    pub(crate) tail: Path,
    pub(crate) value: String,
    pub(crate) opened: Option<(u32, ByteArray<SALT_BYTES>)>,
}

fn decode_bounded_leaves<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Vec<ViewLeaf>, decode::Error> {
    decode_bounded_array(UNIT_ATTRIBUTES_MAX, 0, d, ctx)
}

fn decode_bounded_path<C>(d: &mut Decoder<'_>, ctx: &mut C) -> Result<Path, decode::Error> {
    decode_bounded_array(PATH_STEPS_MAX, 0, d, ctx)
}

/// Decodes an array of at most `max` items. Checks the length before allocating, because decoded items are much larger.
fn decode_bounded_array<'b, C, T: Decode<'b, C>>(
    max: usize,
    spare: usize,
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<T>, decode::Error> {
    let at = d.position();
    let number = d.array()?.filter(|number| *number <= max as u64);
    let number = number.ok_or_else(|| decode::Error::message("too many attributes, or a path is too deep").at(at))?;
    let mut members = Vec::with_capacity(number as usize + spare);
    for _ in 0..number {
        members.push(T::decode(d, ctx)?);
    }
    Ok(members)
}

impl ViewUnit {
    /// The total size of the unit's expanded paths.
    pub(crate) fn expanded_paths_size(&self) -> u64 {
        let shared = path_bytes(&self.prefix);
        self.leaves.iter().map(|leaf| shared + path_bytes(&leaf.tail)).sum()
    }

    /// Converts to a [`Unit`] with full paths.
    pub(crate) fn into_unit(self, marking: Marking) -> Unit {
        let Self { kind, type_name, uuid, prefix, leaves, .. } = self;
        let attribute = |ViewLeaf { tail: mut path, value, .. }| {
            path.reserve_exact(prefix.len());
            path.extend_from_slice(&prefix);
            path.rotate_right(prefix.len());
            Attribute { path, value }
        };
        Unit { kind, type_name, uuid, marking, attributes: leaves.into_iter().map(attribute).collect() }
    }
}

/// A borrowed form of [`ViewUnit`] for encoding.
#[derive(Encode)]
#[cbor(map)]
pub(super) struct ViewUnitRef<'u> {
    #[n(0)]
    kind: UnitKind,
    #[n(1)]
    type_name: &'u str,
    #[n(2)]
    uuid: Option<ObjectUuid>,
    #[n(3)]
    marking: u32,
    #[n(4)]
    prefix: &'u [PathStep],
    #[n(5)]
    leaves: Vec<ViewLeafRef<'u>>,
    #[n(6)]
    opening: Option<UnitOpening>,
}

struct ViewLeafRef<'u> {
    tail: &'u [PathStep],
    value: &'u str,
    opened: Option<(u32, ByteArray<SALT_BYTES>)>,
}

impl<'u> ViewUnitRef<'u> {
    /// Includes all attributes and no salts, as in a full copy.
    pub(super) fn with_all_attributes(unit: &'u Unit, marking: u32) -> Self {
        let mut view_unit = Self::without_attributes(unit, marking, None);
        for attribute in &unit.attributes {
            view_unit.push_attribute(attribute, None);
        }
        view_unit
    }

    pub(super) fn without_attributes(unit: &'u Unit, marking: u32, opening: Option<UnitOpening>) -> Self {
        let prefix = unit.common_path_prefix();
        let leaves = Vec::with_capacity(unit.attributes.len());
        Self { kind: unit.kind, type_name: &unit.type_name, uuid: unit.uuid, marking, leaves, prefix, opening }
    }

    /// Discloses one attribute of the unit. With explicit salts, `opened` holds its offset in the unit and its salt.
    pub(super) fn push_attribute(&mut self, attribute: &'u Attribute, opened: Option<(u32, ByteArray<SALT_BYTES>)>) {
        self.leaves.push(ViewLeafRef {
            opened,
            tail: attribute.path_after_prefix(self.prefix),
            value: &attribute.value,
        });
    }
}

impl<C> Encode<C> for ViewLeaf {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, ctx: &mut C) -> Result<(), encode::Error<W::Error>> {
        ViewLeafRef { tail: &self.tail, value: &self.value, opened: self.opened }.encode(e, ctx)
    }
}

impl<C> Encode<C> for ViewLeafRef<'_> {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, ctx: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.array(if self.opened.is_some() { 4 } else { 2 })?;
        self.tail.encode(e, ctx)?;
        e.str(self.value)?;
        if let Some((offset, salt)) = &self.opened {
            e.u32(*offset)?.bytes(&salt[..])?;
        }
        Ok(())
    }
}

impl<'b, C> Decode<'b, C> for ViewLeaf {
    fn decode(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        let members = d.array()?;
        let tail = decode_bounded_array(PATH_STEPS_MAX, USUAL_PREFIX_STEPS, d, ctx)?;
        let value = d.str()?.to_owned();
        let opened = match members {
            Some(2) => None,
            Some(4) => Some((d.u32()?, ByteArray::decode(d, ctx)?)),
            _ => return Err(decode::Error::message("a view leaf must have 2 or 4 items").at(at)),
        };
        Ok(Self { tail, value, opened })
    }
}

impl<C> Encode<C> for AttributeSeed {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.bytes(self.secret_bytes())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for AttributeSeed {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        let bytes = d.bytes()?.try_into().map_err(|_| decode::Error::message("a seed must have 32 bytes").at(at))?;
        Ok(Self::new(bytes))
    }
}

type ViewEncodeResult = Result<(), encode::Error<std::convert::Infallible>>;

/// Encodes the few items around the units of a payload.
pub(super) fn encode_framing(write: impl FnOnce(&mut Encoder<&mut Vec<u8>>) -> ViewEncodeResult) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut Encoder::new(&mut out)).expect("writing to a Vec cannot fail");
    out
}

/// The disclosed leaves, as maximal ranges in ascending order.
#[derive(Default)]
struct LeafRanges(Vec<Range<u64>>);

impl LeafRanges {
    /// Adds the leaves of a unit, except for the attributes at the ascending offsets `withheld`.
    fn add_unit(&mut self, leaves: Range<u64>, withheld: &[u32]) {
        let mut start = leaves.start;
        let holes = withheld.iter().map(|offset| leaves.start + 1 + u64::from(*offset));
        for end in holes.chain([leaves.end]) {
            match self.0.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ if start < end => self.0.push(start..end),
                _ => {}
            }
            start = end + 1;
        }
    }

    /// The nodes that get a seed. None covers a leaf that was not added.
    fn into_nodes(self) -> impl Iterator<Item = NodePosition> {
        self.0.into_iter().flat_map(split_into_subtrees)
    }
}

/// Builds the proof from the disclosed units, which must be added by ascending index.
pub(in crate::object) struct SeededPartBuilder {
    disclosed: LeafRanges,
    gaps: Vec<Gap>,
    units: u32,
    /// The leaf after the last unit.
    next: u64,
}

impl SeededPartBuilder {
    pub(in crate::object) fn new() -> Self {
        Self { disclosed: LeafRanges::default(), gaps: Vec::new(), units: 0, next: SYSTEM_LEAVES }
    }

    /// Adds the unit at leaf `index`. `shown` has a flag for each attribute of the whole unit.
    pub(in crate::object) fn add_unit(&mut self, index: u64, shown: &[bool]) {
        let withheld: Vec<u32> = (0..).zip(shown).filter(|(_, shown)| !**shown).map(|(offset, _)| offset).collect();
        let skipped = index - self.next;
        self.next = index + 1 + shown.len() as u64;
        self.disclosed.add_unit(index..self.next, &withheld);
        if skipped > 0 || !withheld.is_empty() {
            self.gaps.push(Gap { unit: self.units, skipped, withheld });
        }
        self.units += 1;
    }

    /// Derives the seeds from the `known` ones, which must ascend and cover every disclosed leaf.
    pub(in crate::object) fn finish(
        self,
        known: &[(NodePosition, NodeSeed)],
        rest: Vec<NodeHash>,
    ) -> Result<SeededPart, ViewError> {
        let mut wanted = self.disclosed.into_nodes().peekable();
        let mut seeds = Vec::new();
        for (top, seed) in known {
            let mut tree = SeedTree::new(*top, *seed);
            while let Some(seed) = wanted.peek().and_then(|node| tree.derive_seed(*node)) {
                seeds.push(seed.into());
                wanted.next();
            }
        }

        ensure(wanted.next().is_none(), ViewError::SeedCount)?;
        Ok(SeededPart { rest, seeds, gaps: self.gaps })
    }
}

/// A received proof whose gaps and seeds fit the units of its payload.
pub(in crate::object) struct SeededLeaves {
    pub(in crate::object) seeds: Vec<(NodePosition, NodeSeed)>,
    /// For each unit, the number of its attributes, withheld ones included.
    pub(in crate::object) attributes: Vec<u32>,
}

impl SeededLeaves {
    /// Works out which leaves a redacted copy discloses, and pairs its seeds with the subtrees that cover those
    /// leaves.
    ///
    /// `shown` gives the number of disclosed attributes of each unit, and `total` is the number of leaves in the
    /// tree.
    pub(super) fn new(part: &SeededPart, shown: impl Iterator<Item = u32>, total: u64) -> Result<Self, ViewError> {
        let mut gaps = part.gaps.iter().peekable();
        let mut disclosed = LeafRanges::default();
        let mut attributes = Vec::new();
        let mut next_leaf = SYSTEM_LEAVES;

        for (unit_number, shown_count) in (0u32..).zip(shown) {
            let (skipped, withheld) = parse_gap(gaps.next_if(|gap| gap.unit == unit_number))?;
            let count = count_attributes_and_check_offsets(shown_count, withheld)?;

            // A unit takes one leaf for itself and one per attribute.
            let start = next_leaf.saturating_add(skipped);
            let end = start.checked_add(1 + u64::from(count)).ok_or(ViewError::Index)?;
            ensure(end <= total, ViewError::Index)?;

            disclosed.add_unit(start..end, withheld);
            attributes.push(count);
            next_leaf = end;
        }
        ensure(gaps.next().is_none(), ViewError::Index)?;

        Ok(Self { seeds: assign_seeds(part, disclosed)?, attributes })
    }

    /// The index and salt of each disclosed leaf, in the order of the payload.
    pub(in crate::object) fn derive_salts(&self) -> impl Iterator<Item = (u64, Salt)> {
        self.seeds.iter().flat_map(|(top, seed)| {
            let mut tree = SeedTree::new(*top, *seed);
            top.leaf_range().filter_map(move |index| Some((index, tree.derive_seed(NodePosition::leaf(index))?)))
        })
    }
}

/// Returns the number of hidden leaves before a unit, and the offsets of its withheld attributes. Refuses an empty gap.
fn parse_gap(gap: Option<&Gap>) -> Result<(u64, &[u32]), ViewError> {
    match gap {
        Some(gap) if gap.skipped == 0 && gap.withheld.is_empty() => Err(ViewError::Index),
        Some(gap) => Ok((gap.skipped, &gap.withheld)),
        None => Ok((0, &[])),
    }
}

/// Counts all attributes of a unit. The `withheld` offsets must ascend, and stay below that count.
fn count_attributes_and_check_offsets(shown_count: u32, withheld: &[u32]) -> Result<u32, ViewError> {
    let count = u32::try_from(shown_count as usize + withheld.len()).map_err(|_| ViewError::Index)?;
    ensure(withheld.iter().chain([&count]).is_sorted_by(|a, b| a < b), ViewError::Index)?;
    Ok(count)
}

/// Pairs the subtrees that cover `disclosed` with the seeds of `part`. There must be exactly one seed for each.
fn assign_seeds(part: &SeededPart, disclosed: LeafRanges) -> Result<Vec<(NodePosition, NodeSeed)>, ViewError> {
    let mut nodes = disclosed.into_nodes();
    let seeds: Vec<_> = part.seeds.iter().zip(nodes.by_ref()).map(|(seed, node)| (node, **seed)).collect();
    ensure(seeds.len() == part.seeds.len() && nodes.next().is_none(), ViewError::SeedCount)?;
    Ok(seeds)
}

/// Minimum number of bytes per read.
const READ_BYTES: usize = 64 << 10;
/// Initial size of the buffer, so that a small payload takes one read.
const FIRST_READ_BYTES: usize = 4 << 10;

/// Reads CBOR items from a stream, buffering little more than the current item.
pub(super) struct CborItemReader<R> {
    source: R,
    buffer: Vec<u8>,
    /// Where the next item begins in the buffer.
    offset: usize,
    /// Bytes consumed before the start of the buffer.
    discarded_bytes: u64,
    is_at_eof: bool,
    /// Skips the canonical encoding check, because the caller guarantees it.
    is_canonical: bool,
}

impl<R: Read> CborItemReader<R> {
    pub(super) fn new(source: R) -> Self {
        let buffer = Vec::with_capacity(FIRST_READ_BYTES);
        Self { source, buffer, offset: 0, discarded_bytes: 0, is_at_eof: false, is_canonical: false }
    }

    /// Creates a reader for previously verified bytes, which does not re-encode items to check that they are canonical.
    pub(super) fn from_canonical(source: R) -> Self {
        Self { is_canonical: true, ..Self::new(source) }
    }

    /// Reads a map header and returns the number of entries.
    pub(super) fn read_map_len(&mut self) -> Result<u64, ReadError> {
        self.read_length(|decoder| decoder.map())
    }

    /// Reads an array header and returns its length.
    pub(super) fn read_array_len(&mut self) -> Result<u64, ReadError> {
        self.read_length(|decoder| decoder.array())
    }

    /// Decodes the next item, which must be canonical.
    pub(super) fn decode_item<T: Encode<()> + for<'b> Decode<'b, ()>>(&mut self) -> Result<T, ReadError> {
        // Fast path: the whole item is in the buffer, and has no extensions.
        let mut decoder = Decoder::new(self.buffer.get(self.offset..).unwrap_or_default());
        let front = match self.is_canonical {
            true => decoder.decode().ok().map(|item| (item, decoder.position())),
            false => codec::decode_prefix(decoder.input()),
        };
        if let Some((item, length)) = front {
            self.offset += length;
            return Ok(item);
        }

        let item = self.read_until_complete(codec::find_item_end)?;
        codec::decode(item, usize::MAX).map_err(|error| ViewError::from(error).into())
    }

    /// Returns the bytes of the next item.
    pub(super) fn read_raw_item(&mut self) -> Result<&[u8], ReadError> {
        self.read_until_complete(codec::find_item_end)
    }

    /// Makes sure that nothing follows.
    pub(super) fn expect_end(mut self) -> Result<(), ReadError> {
        if self.offset < self.buffer.len() || self.fill_buffer()? {
            return Err(self.codec_error_at_offset(CanonicalViolation::TrailingBytes));
        }
        Ok(())
    }

    /// Reads the head of an array or map with `read`. Its length must be definite and in the shortest form.
    fn read_length(
        &mut self,
        read: impl Fn(&mut Decoder<'_>) -> Result<Option<u64>, decode::Error>,
    ) -> Result<u64, ReadError> {
        let mut length = None;
        let end = |bytes: &[u8]| {
            let mut decoder = Decoder::new(bytes);
            match read(&mut decoder) {
                Ok(stated) => {
                    length = stated;
                    Ok(Some(decoder.position()))
                }
                Err(error) if error.is_end_of_input() => Ok(None),
                Err(error) => Err(CodecError::Shape(error.to_string())),
            }
        };

        let head_bytes = self.read_until_complete(end)?.len();
        let Some(length) = length else { return Err(self.codec_error_at_offset(CanonicalViolation::Indefinite)) };
        let is_shortest = head_bytes == codec::cbor_head_len(length);
        if is_shortest { Ok(length) } else { Err(self.codec_error_at_offset(CanonicalViolation::NotShortest)) }
    }

    /// Reads until `end` finds the end of the item, and returns the item's bytes.
    fn read_until_complete(
        &mut self,
        mut end: impl FnMut(&[u8]) -> Result<Option<usize>, CodecError>,
    ) -> Result<&[u8], ReadError> {
        let length = loop {
            match end(self.buffer.get(self.offset..).unwrap_or_default()) {
                Ok(Some(length)) => break length,
                Ok(None) if self.fill_buffer()? => {}
                Ok(None) => return Err(self.codec_error_at_offset(CanonicalViolation::Truncated)),
                Err(error) => return Err(ViewError::from(error).into()),
            }
        };
        let start = self.offset;
        self.offset += length;
        Ok(self.buffer.get(start..self.offset).unwrap_or_default())
    }

    /// Reads more input, at least doubling the buffer so that a long item is rescanned only a few times. Returns false at EOF.
    fn fill_buffer(&mut self) -> Result<bool, ReadError> {
        if self.is_at_eof {
            return Ok(false);
        }

        self.buffer.drain(..self.offset);
        self.discarded_bytes += self.offset as u64;
        self.offset = 0;

        let wanted = self.buffer.len().max(READ_BYTES);
        let read = self.source.by_ref().take(wanted as u64).read_to_end(&mut self.buffer).map_err(ReadError::Source)?;
        self.is_at_eof = read < wanted;

        let len = self.discarded_bytes + self.buffer.len() as u64;
        if len > OBJECT_BYTES_MAX {
            let error = CodecError::TooLarge { len: len as usize, max: OBJECT_BYTES_MAX as usize };
            return Err(ViewError::from(error).into());
        }
        Ok(read > 0)
    }

    fn codec_error_at_offset(&self, fault: CanonicalViolation) -> ReadError {
        let offset = usize::try_from(self.discarded_bytes).unwrap_or(usize::MAX).saturating_add(self.offset);
        ViewError::from(CodecError::NotCanonical { offset, fault }).into()
    }
}
