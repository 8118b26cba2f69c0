//! Salts, encoding and hashing of attribute tree leaves.

use std::sync::Arc;

use minicbor::{Encode, Encoder};
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::codec::VecWriter;
use crate::domain::{ATTRIBUTE, ATTRIBUTE_SALT};
use crate::hash::{HmacKey, sha256};
use crate::ids::{NodeHash, ObjectUuid};
use crate::object::seed_tree::{NodePosition, SeedTree};
use crate::object::unit::{PathStep, UnitKind};

pub(crate) const SALT_BYTES: usize = 32;
pub(crate) type Salt = [u8; SALT_BYTES];

/// The secret from which all salts of one object version derive. Only full copies include it.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub struct AttributeSeed {
    bytes: [u8; 32],
    is_tree: bool,
}

impl AttributeSeed {
    /// Wraps 32 fresh random bytes for flat salts, as in versions from before wire version 3. Never reuse a seed for another object or version.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self { bytes, is_tree: false }
    }

    /// Like [`AttributeSeed::new`], for the seed tree of wire version 3.
    pub fn tree(bytes: [u8; 32]) -> Self {
        Self { bytes, is_tree: true }
    }

    /// Whether this is the root of a seed tree.
    pub fn is_tree(&self) -> bool {
        self.is_tree
    }

    /// The bytes, for the payload of a full copy only.
    pub(crate) fn secret_bytes(&self) -> &[u8; 32] {
        &self.bytes
    }
}

impl std::fmt::Debug for AttributeSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AttributeSeed(..)")
    }
}

/// Derives the salts of one object version. Ascending indices are cheapest, so each walk takes its own clone.
#[derive(Clone)]
pub(crate) enum Salts {
    /// HKDF-SHA-256 (RFC 5869) of the seed, extracted once; each salt is one expansion block.
    Flat(Arc<HmacKey>),
    Tree(SeedTree),
}

impl Salts {
    /// The salts of a tree with this many leaves.
    pub(crate) fn new(seed: &AttributeSeed, leaves: u64) -> Self {
        if seed.is_tree {
            return Self::Tree(SeedTree::new(NodePosition::root(leaves), seed.bytes));
        }
        let prk = HmacKey::new(ATTRIBUTE_SALT.as_bytes()).mac(&[seed.secret_bytes()]);
        Self::Flat(Arc::new(HmacKey::new(&prk)))
    }

    pub(crate) fn derive_salt(&mut self, index: u64) -> Salt {
        match self {
            // HKDF-Expand with the leaf's index (u64, big-endian) as info: one block, so the counter byte is 1.
            Self::Flat(key) => {
                let [a, b, c, d, e, f, g, h] = index.to_be_bytes();
                key.mac(&[&[a, b, c, d, e, f, g, h, 1]])
            }
            Self::Tree(tree) => {
                tree.derive_seed(NodePosition::leaf(index)).expect("the layout puts every leaf in the tree")
            }
        }
    }
}

pub(crate) enum LeafContent<'a> {
    /// Leaf 0: digest of the native bytes.
    Native(&'a [u8; 32]),
    /// Leaf 1: the document order of units, run-length encoded as (marking region, count).
    Order(&'a [(u32, u32)]),
    /// First leaf of a unit.
    Unit {
        marking: &'a [u8],
        kind: UnitKind,
        type_name: &'a str,
        uuid: Option<ObjectUuid>,
        attributes: u32,
    },
    Attribute {
        marking: &'a [u8],
        prefix: &'a [PathStep],
        tail: &'a [PathStep],
        value: &'a str,
    },
    /// A filler leaf that pads a region to a power of two. Salted, so that its hash looks like any other.
    Padding,
}

const PLACE_NATIVE: u8 = 0;
const PLACE_ORDER: u8 = 1;
const PLACE_UNIT: u8 = 2;
const PLACE_PADDING: u8 = 3;

/// Hashes leaves through one reused buffer.
pub(crate) struct LeafHasher {
    buffer: Vec<u8>,
}

impl Default for LeafHasher {
    fn default() -> Self {
        Self { buffer: Vec::with_capacity(256) }
    }
}

impl LeafHasher {
    /// SHA-256(0x00 || label || dCBOR [salt, index, place, marking, value]).
    pub(crate) fn hash(&mut self, salt: &Salt, index: u64, content: &LeafContent<'_>) -> NodeHash {
        self.buffer.clear();
        self.buffer.push(0);
        self.buffer.extend_from_slice(ATTRIBUTE.as_bytes());
        encode_leaf(&mut self.buffer, salt, index, content).expect("writing to a Vec cannot fail");
        NodeHash(sha256(&[&self.buffer]))
    }
}

#[cfg(test)]
impl LeafHasher {
    /// CBOR of the leaf that was hashed last.
    pub(crate) fn last_leaf_cbor(&self) -> &[u8] {
        &self.buffer[1 + ATTRIBUTE.as_bytes().len()..]
    }
}

type LeafEncodeResult = Result<(), minicbor::encode::Error<std::convert::Infallible>>;

/// Appends a leaf of the attribute tree to `out`, as the CBOR array `[salt, index, place, marking, value]`.
///
/// The place is an attribute's path, or a number for any other kind of leaf. Markings are already encoded, so they
/// are copied in as they are.
fn encode_leaf(out: &mut Vec<u8>, salt: &Salt, index: u64, content: &LeafContent<'_>) -> LeafEncodeResult {
    Encoder::new(VecWriter(out)).array(5)?.bytes(salt)?.u64(index)?;

    match content {
        LeafContent::Native(digest) => Encoder::new(VecWriter(out)).u8(PLACE_NATIVE)?.null()?.bytes(&digest[..])?.ok(),
        LeafContent::Order(runs) => {
            let mut encoder = Encoder::new(VecWriter(out));
            encoder.u8(PLACE_ORDER)?.null()?;
            runs.encode(&mut encoder, &mut ())
        }
        LeafContent::Unit { marking, kind, type_name, uuid, attributes } => {
            Encoder::new(VecWriter(out)).u8(PLACE_UNIT)?;
            out.extend_from_slice(marking);
            let mut encoder = Encoder::new(VecWriter(out));
            encoder.array(4)?.encode(kind)?.str(type_name)?.encode(uuid)?.u32(*attributes)?.ok()
        }
        LeafContent::Attribute { marking, prefix, tail, value } => {
            encode_path(out, prefix, tail)?;
            out.extend_from_slice(marking);
            Encoder::new(VecWriter(out)).str(value)?.ok()
        }
        LeafContent::Padding => Encoder::new(VecWriter(out)).u8(PLACE_PADDING)?.null()?.null()?.ok(),
    }
}

/// Appends the steps of `prefix` and `tail` to `out`, as one CBOR array.
fn encode_path(out: &mut Vec<u8>, prefix: &[PathStep], tail: &[PathStep]) -> LeafEncodeResult {
    let mut encoder = Encoder::new(VecWriter(out));
    encoder.array((prefix.len() + tail.len()) as u64)?;
    for step in prefix.iter().chain(tail) {
        encoder.encode(step)?;
    }
    Ok(())
}

/// Interior node of RFC 9162 section 2.1.1: SHA-256(0x01 || left || right).
pub(crate) fn hash_parent(left: &NodeHash, right: &NodeHash) -> NodeHash {
    NodeHash(sha256(&[&[1], &left.0, &right.0]))
}
