//! The parts of a view payload as they are encoded (`protocol-spec/04-object.md`, 4.5).

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::ids::{NodeHash, ObjectUuid};
use crate::limits::{PATH_STEPS_MAX, UNIT_ATTRIBUTES_MAX};
use crate::object::marking::Marking;
use crate::object::tree_leaf::{AttributeSeed, SALT_BYTES};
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
