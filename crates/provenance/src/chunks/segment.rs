//! What one chunked version stores: its front, the manifest of where its units are, and the chunks that it wrote, with
//! their compression and their two layers of encryption.
//!
//! Each unit is compressed, and encrypted with AES-256-CTR under its own key. AES-256-GCM under the segment's key then
//! authenticates the whole chunk, which saves a tag for each unit and hides their lengths.
//!
//! The *front* is the start of a stored view: a CBOR map with the publication metadata (the share), up to the header of the
//! payload.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::error::Unspecified;
use cresset_crypto::random_bytes;
use cresset_protocol::codec;
use cresset_protocol::domain::AT_REST;
use cresset_protocol::envelope::segment_nonce;
use cresset_protocol::hash::sha256;
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::cti::{PathStep, Unit};
use lz4_flex::block::{compress_with_dict, decompress_with_dict};
use minicbor::bytes::ByteVec;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};
use zeroize::{ZeroizeOnDrop, Zeroizing};

use crate::db::PIECE_BYTES;
use crate::erasure::DICTIONARY;
use crate::error::{Result, StoreError};

/// What one version knows of a segment. A unit's *leaf* is its number in the segment.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct Segment {
    /// The id of the first chunk. Random, so that ids stay unique after a restore.
    #[n(0)]
    first_chunk: u64,
    /// For each chunk, the number of units up to its end.
    #[n(1)]
    ends: Vec<usize>,
    /// So many leading units belong to the container.
    #[n(2)]
    pub(super) container_units: usize,
    #[cbor(n(3), with = "minicbor::bytes")]
    key: [u8; 32],
    #[n(4)]
    pub(super) unit_keys: KeyTree,
}

/// A unit in a chunk.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct UnitRecord {
    /// The number of units in the element that starts with this one, or 0 within an element.
    #[n(0)]
    pub(super) element_units: usize,
    #[n(1)]
    pub(super) template: Option<usize>,
    /// The length before compression.
    #[n(2)]
    len: usize,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(super) bytes: Vec<u8>,
}

impl UnitRecord {
    /// Compresses a unit. [`Segment::encrypt_chunk`] encrypts it.
    pub(super) fn new(unit: &[u8], element_units: usize, template: Option<usize>, templates: &TemplateTable) -> Self {
        Self {
            element_units,
            template,
            len: unit.len(),
            bytes: compress_with_dict(unit, templates.template_or_default_dictionary(template)),
        }
    }

    /// Decrypts and decompresses a record of [`Segment::decrypt_chunk_to_records`].
    pub(super) fn decrypt_and_decompress(&self, key: &UnitKey, templates: &TemplateTable) -> Result<Vec<u8>> {
        let mut block = self.bytes.clone();
        apply_key_stream(key, &mut block).map_err(payload_lost_error)?;
        decompress_with_dict(&block, self.len, templates.template_or_default_dictionary(self.template))
            .map_err(payload_lost_error)
    }
}

impl Segment {
    pub(super) fn new(ends: Vec<usize>, container_units: usize) -> Result<Self> {
        let unit_keys = KeyTree::new(random_bytes()?, ends.last().copied().unwrap_or(0));
        Ok(Self {
            first_chunk: u64::from_be_bytes(random_bytes()?) >> 1,
            ends,
            container_units,
            key: random_bytes()?,
            unit_keys,
        })
    }

    /// The same segment for a later version, with the keys of the kept units only.
    pub(super) fn restrict_to_units(&self, kept: &[bool]) -> Self {
        Self { ends: self.ends.clone(), unit_keys: self.unit_keys.restrict_to_leaves(kept), ..*self }
    }

    pub(super) fn unit_count(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The id and the leaves of the chunk that holds `leaf`.
    pub(super) fn chunk_at(&self, leaf: usize) -> (u64, Range<usize>) {
        let number = self.ends.partition_point(|end| *end <= leaf);
        let start = number.checked_sub(1).and_then(|before| self.ends.get(before)).copied().unwrap_or(0);
        (self.first_chunk + number as u64, start..self.ends.get(number).copied().unwrap_or(usize::MAX))
    }

    /// Encrypts the chunk that holds `leaf`. Call it once for each chunk: the nonces are fixed.
    pub(super) fn encrypt_chunk(&self, leaf: usize, mut records: Vec<UnitRecord>) -> Result<Vec<u8>> {
        let (chunk, leaves) = self.chunk_at(leaf);
        let keys = self.unit_keys.derive_keys(leaves).filter(|keys| keys.len() == records.len());
        for (record, key) in records.iter_mut().zip(keys.ok_or(StoreError::Inconsistent { what: "size of a chunk" })?) {
            apply_key_stream(&key, &mut record.bytes).map_err(payload_lost_error)?;
        }
        let mut bytes = codec::encode(&records);
        self.cipher()?
            .seal_in_place_append_tag(self.nonce(chunk), associated_data(), &mut bytes)
            .map_err(payload_lost_error)?;
        Ok(bytes)
    }

    /// Authenticates a chunk and removes its outer layer of encryption. Its units stay encrypted under their own
    /// keys.
    pub(super) fn decrypt_chunk_to_records(&self, chunk: u64, mut sealed: Vec<u8>) -> Result<Vec<UnitRecord>> {
        let plain = self
            .cipher()?
            .open_in_place(self.nonce(chunk), associated_data(), &mut sealed)
            .map_err(payload_lost_error)?;
        minicbor::decode(plain).map_err(payload_lost_error)
    }

    fn cipher(&self) -> Result<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.key).map(LessSafeKey::new).map_err(payload_lost_error)
    }

    fn nonce(&self, chunk: u64) -> Nonce {
        Nonce::assume_unique_for_key(segment_nonce((chunk - self.first_chunk) as u32, false))
    }
}

fn associated_data() -> Aad<Vec<u8>> {
    Aad::from(AT_REST.message(&[b"chunk"]))
}

/// Encrypts or decrypts. The counter may start at zero, because each key encrypts one unit.
fn apply_key_stream(key: &UnitKey, bytes: &mut [u8]) -> Result<(), Unspecified> {
    let cipher = EncryptingKey::ctr(UnboundCipherKey::new(&AES_256, key.as_slice())?)?;
    cipher.less_safe_encrypt(bytes, EncryptionContext::Iv128([0u8; 16].into())).map(drop)
}

/// Damage to a chunk affects only the payloads that use it.
pub(super) fn payload_lost_error<E>(_: E) -> StoreError {
    StoreError::PayloadLost
}

pub(super) type UnitKey = Zeroizing<[u8; 32]>;

/// First leaf (u32), height and key.
const NODE_BYTES: usize = 37;

/// The roots of disjoint subtrees, from left to right. They stay encoded, because a search needs only a few of them.
///
/// The keys of a segment's units: the leaves of a GGM tree, in which each node derives its two children.
///
/// A few nodes stand for a long range of units, and reveal nothing about the keys outside it.
#[derive(Encode, Decode, ZeroizeOnDrop)]
#[cbor(transparent)]
pub(super) struct KeyTree(#[cbor(with = "minicbor::bytes")] Vec<u8>);

struct Node {
    start: usize,
    height: u8,
    key: UnitKey,
}

impl KeyTree {
    pub(super) fn new(root: [u8; 32], leaves: usize) -> Self {
        let height = leaves.next_power_of_two().trailing_zeros() as u8;
        Self::from_nodes(&[Node { start: 0, height, key: Zeroizing::new(root) }])
    }

    fn from_nodes(nodes: &[Node]) -> Self {
        let mut bytes = Vec::with_capacity(nodes.len() * NODE_BYTES);
        for node in nodes {
            bytes.extend_from_slice(&(node.start as u32).to_be_bytes());
            bytes.push(node.height);
            bytes.extend_from_slice(node.key.as_slice());
        }
        Self(bytes)
    }

    /// The keys of a range of leaves. `None` if any of them cannot be derived.
    pub(super) fn derive_keys(&self, leaves: Range<usize>) -> Option<Vec<UnitKey>> {
        let (nodes, _) = self.0.as_chunks::<NODE_BYTES>();
        let first = nodes.partition_point(|node| Node::decode(node).end() <= leaves.start);
        let mut keys = Vec::with_capacity(leaves.len());
        for node in nodes.get(first..)?.iter().map(Node::decode).take_while(|node| node.start < leaves.end) {
            node.derive_leaf_keys(&leaves, &mut keys);
        }
        (keys.len() == leaves.len()).then_some(keys)
    }

    /// The smallest set of nodes that derives the keys of the kept leaves and no others. `kept` has a flag for every unit.
    fn restrict_to_leaves(&self, kept: &[bool]) -> Self {
        let mut nodes = Vec::new();
        for node in self.0.as_chunks::<NODE_BYTES>().0 {
            Node::decode(node).collect_covering_nodes(kept, &mut nodes);
        }
        Self::from_nodes(&nodes)
    }
}

impl Node {
    fn decode(bytes: &[u8; NODE_BYTES]) -> Self {
        let [a, b, c, d, height, key @ ..] = *bytes;
        Self { start: u32::from_be_bytes([a, b, c, d]) as usize, height, key: Zeroizing::new(key) }
    }

    fn end(&self) -> usize {
        self.start + (1 << self.height)
    }

    fn derive_children(&self) -> [Self; 2] {
        let height = self.height - 1;
        [0u8, 1].map(|side| Self {
            start: self.start + (usize::from(side) << height),
            height,
            key: Zeroizing::new(sha256(&[self.key.as_slice(), &[side]])),
        })
    }

    fn derive_leaf_keys(self, leaves: &Range<usize>, keys: &mut Vec<UnitKey>) {
        if self.end() <= leaves.start || self.start >= leaves.end {
            return;
        }
        match self.height {
            0 => keys.push(self.key),
            _ => self.derive_children().into_iter().for_each(|child| child.derive_leaf_keys(leaves, keys)),
        }
    }

    fn collect_covering_nodes(self, kept: &[bool], nodes: &mut Vec<Self>) {
        // Leaves beyond the last unit encrypt nothing, so they may be covered or not.
        let below = kept.get(self.start..self.end().min(kept.len())).unwrap_or_default();
        match (below.contains(&true), below.contains(&false)) {
            (false, _) => {}
            (true, false) => nodes.push(self),
            (true, true) => {
                self.derive_children().into_iter().for_each(|child| child.collect_covering_nodes(kept, nodes))
            }
        }
    }
}

/// Longer units compress well by themselves.
const UNIT_BYTES_MAX: usize = 8 << 10;
/// Units of further shapes use the fixed dictionary.
const SHAPES_MAX: usize = 1_024;
/// Every manifest repeats its templates, which does not pay for a rarer shape.
const MEMBERS_MIN: usize = 32;

/// The templates of a version. Their numbers stay the same in later versions, where an unused one is empty.
///
/// A unit must not be compressed against its neighbours, because they may be erased. A *template* holds only the CBOR tokens
/// that all units of one shape have in common. A version that keeps any of those units therefore learns nothing from it about
/// the others.
#[derive(Default, Encode, Decode)]
#[cbor(transparent)]
pub(super) struct TemplateTable(Vec<ByteVec>);

impl TemplateTable {
    fn template_or_default_dictionary(&self, number: Option<usize>) -> &[u8] {
        number.and_then(|number| self.0.get(number)).map_or(DICTIONARY, |template| template.as_slice())
    }

    pub(super) fn copy_used_templates(&self, is_used: impl Fn(usize) -> bool) -> Self {
        let keep = |(number, template): (usize, &ByteVec)| match is_used(number) {
            true => template.clone(),
            false => ByteVec::from(Vec::new()),
        };
        Self(self.0.iter().enumerate().map(keep).collect())
    }

    /// Returns the number of a template, adding it if it is new.
    pub(super) fn intern(&mut self, template: Vec<u8>) -> usize {
        let known = self.0.iter().position(|known| known.as_slice() == template.as_slice());
        known.unwrap_or_else(|| {
            self.0.push(template.into());
            self.0.len() - 1
        })
    }
}

/// A hash of a unit's type and field names. A collision only makes a template shorter.
pub(super) fn hash_type_and_field_names(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    unit.type_name.hash(&mut hasher);
    unit.attributes.first().map(|attribute| attribute.path.len()).hash(&mut hasher);
    for attribute in &unit.attributes {
        if let Some(PathStep::Key(name)) = attribute.path.last() {
            hasher.write(name.as_bytes());
        }
    }
    hasher.finish()
}

/// Finds the common tokens of each shape.
#[derive(Default)]
pub(super) struct TemplateBuilder(HashMap<u64, CommonTokens>);

struct CommonTokens {
    members: usize,
    /// The tokens of the first member. One that differs in another member is emptied.
    tokens: Vec<Vec<u8>>,
}

impl TemplateBuilder {
    /// Returns whether the unit was taken into account. Only then may it use the template.
    pub(super) fn try_add_unit(&mut self, shape: u64, unit: &[u8]) -> bool {
        if unit.len() > UNIT_BYTES_MAX || (self.0.len() >= SHAPES_MAX && !self.0.contains_key(&shape)) {
            return false;
        }
        let first = || CommonTokens { members: 0, tokens: split_cbor_tokens(unit).map(<[u8]>::to_vec).collect() };
        let common = self.0.entry(shape).or_insert_with(first);
        common.members += 1;
        let mut own = split_cbor_tokens(unit);
        for token in &mut common.tokens {
            if own.next() != Some(token.as_slice()) {
                token.clear();
            }
        }
        true
    }

    pub(super) fn build_template(&self, shape: u64) -> Option<Vec<u8>> {
        self.0.get(&shape).filter(|common| common.members >= MEMBERS_MIN).map(|common| common.tokens.concat())
    }
}

/// Splits CBOR into scalars and the headers of arrays and maps.
fn split_cbor_tokens(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut decoder = Decoder::new(bytes);
    std::iter::from_fn(move || {
        let start = decoder.position();
        let read = match decoder.datatype().ok()? {
            Type::Array => decoder.array().map(drop),
            Type::Map => decoder.map().map(drop),
            Type::String => decoder.str().map(drop),
            _ => decoder.skip(),
        };
        read.ok()?;
        bytes.get(start..decoder.position())
    })
}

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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_subset_keeps_exactly_its_own_keys() {
        let tree = KeyTree::new([7; 32], 7);
        let all = tree.derive_keys(0..7).unwrap();
        assert_eq!(BTreeSet::from_iter(all.iter().map(|key| **key)).len(), 7);
        for subset in 0..128u32 {
            let kept = Vec::from_iter((0..7).map(|leaf| subset & (1 << leaf) != 0));
            let rest = tree.restrict_to_leaves(&kept);
            for (leaf, key) in all.iter().enumerate() {
                assert_eq!(rest.derive_keys(leaf..leaf + 1), kept[leaf].then(|| vec![key.clone()]), "{subset:b}");
            }
        }
    }

    #[test]
    fn dropping_a_leaf_costs_one_node_for_each_level() {
        let kept = Vec::from_iter((0..1_024).map(|leaf| leaf != 300));
        assert_eq!(KeyTree::new([7; 32], 1_024).restrict_to_leaves(&kept).0.len(), 10 * NODE_BYTES);
    }
}
