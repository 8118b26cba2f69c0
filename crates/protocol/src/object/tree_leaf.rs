//! The leaves of an attribute tree: their salts, encoding and hashes, and the complete subtrees that they form.

use std::ops::Range;
use std::sync::Arc;

use minicbor::{Encode, Encoder};
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::codec::VecWriter;
use crate::domain::{ATTRIBUTE, ATTRIBUTE_SALT, SEED_TREE};
use crate::hash::{HmacKey, sha256};
use crate::ids::{NodeHash, ObjectUuid};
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

/// The seed of a node. That of a leaf is its salt.
pub(crate) type NodeSeed = [u8; 32];

/// The selector for the hash of a padding subtree; 0 and 1 select the children.
const PADDING: u8 = 2;

/// The position of a node, which covers `1 << level` leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodePosition {
    pub(crate) level: u8,
    pub(crate) index: u64,
}

impl NodePosition {
    pub(crate) fn leaf(index: u64) -> Self {
        Self { level: 0, index }
    }

    /// The root of a tree whose number of leaves is a power of two.
    pub(crate) fn root(leaves: u64) -> Self {
        Self { level: leaves.trailing_zeros() as u8, index: 0 }
    }

    pub(crate) fn leaf_range(self) -> Range<u64> {
        (self.index << self.level)..((self.index + 1) << self.level)
    }
}

/// The largest subtrees that have exactly these leaves, from left to right.
pub(crate) fn split_into_subtrees(mut leaves: Range<u64>) -> impl Iterator<Item = NodePosition> {
    std::iter::from_fn(move || {
        let level = leaves.end.checked_sub(leaves.start)?.checked_ilog2()?.min(leaves.start.trailing_zeros());
        let node = NodePosition { level: level as u8, index: leaves.start >> level };
        leaves.start += 1 << level;
        Some(node)
    })
}

/// Derives the seeds of one subtree. It keeps the last path, so that a walk from left to right derives each seed once.
///
/// Each node's seed derives those of its two children (`protocol-spec/04-object.md`, 4.4).
#[derive(Clone)]
pub(crate) struct SeedTree {
    /// For each level, the index and seed of the node that was derived last.
    path: Vec<Option<(u64, NodeSeed)>>,
}

impl SeedTree {
    pub(crate) fn new(top: NodePosition, seed: NodeSeed) -> Self {
        let mut path = vec![None; usize::from(top.level)];
        path.push(Some((top.index, seed)));
        Self { path }
    }

    /// The seed of a node, or `None` if it is outside this subtree.
    pub(crate) fn derive_seed(&mut self, node: NodePosition) -> Option<NodeSeed> {
        let level = usize::from(node.level);
        if let Some((index, seed)) = self.path.get(level)?
            && *index == node.index
        {
            return Some(*seed);
        }

        let parent = self.derive_seed(NodePosition { level: node.level + 1, index: node.index / 2 })?;
        let seed = hash_seed_with_selector(&parent, (node.index % 2) as u8);
        *self.path.get_mut(level)? = Some((node.index, seed));
        Some(seed)
    }
}

/// The hash of a subtree that has only padding, from the seed of its top node.
pub(crate) fn padding_hash(seed: &NodeSeed) -> NodeHash {
    NodeHash(hash_seed_with_selector(seed, PADDING))
}

/// The input has 53 bytes. With a longer label it would no longer fit one block of SHA-256.
fn hash_seed_with_selector(seed: &NodeSeed, selector: u8) -> [u8; 32] {
    sha256(&[SEED_TREE.as_bytes(), seed, &[selector]])
}

/// A Merkle tree node that covers the leaves from `index << level` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubtreeNode {
    pub(super) level: u8,
    pub(super) index: u64,
    pub(super) hash: NodeHash,
}

impl SubtreeNode {
    pub(super) fn first_leaf_index(&self) -> u64 {
        self.index << self.level
    }
}

/// The maximal complete subtrees so far. Nodes must be pushed from left to right.
#[derive(Clone, Debug, Default)]
pub(super) struct Subtrees(Vec<SubtreeNode>);

impl Subtrees {
    /// Merges nodes that do not overlap, given in any order.
    pub(super) fn from_unsorted(mut nodes: Vec<SubtreeNode>) -> Self {
        nodes.sort_unstable_by_key(SubtreeNode::first_leaf_index);

        let mut subtrees = Self::default();
        for node in nodes {
            subtrees.push_and_merge_siblings(node);
        }
        subtrees
    }

    pub(super) fn push_leaf(&mut self, index: u64, hash: NodeHash) {
        self.push_and_merge_siblings(SubtreeNode { level: 0, index, hash });
    }

    pub(super) fn push_and_merge_siblings(&mut self, mut node: SubtreeNode) {
        while let Some(left) = self.0.last()
            && node.index % 2 == 1
            && (left.level, left.index + 1) == (node.level, node.index)
        {
            node =
                SubtreeNode { level: node.level + 1, index: node.index / 2, hash: hash_parent(&left.hash, &node.hash) };
            self.0.pop();
        }
        self.0.push(node);
    }

    pub(super) fn as_slice(&self) -> &[SubtreeNode] {
        &self.0
    }

    pub(super) fn into_nodes(self) -> Vec<SubtreeNode> {
        self.0
    }
}
