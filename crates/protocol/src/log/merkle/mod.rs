//! The Merkle tree of RFC 9162 section 2.1 over SHA-256: compact range, proofs and their verification.
//!
//! Subtrees `[start, end)` follow draft-ietf-plants-merkle-tree-certs: `start` is a multiple of the smallest power of
//! two that is not below `end - start`, so that a subtree's hash is the hash of a tree over those leaves alone.

mod prove;
#[cfg(test)]
mod tests;

use thiserror::Error;

use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::ids::{LeafIndex, NodeHash, TreeSize};
use crate::limits::TREE_SIZE_MAX;

pub use prove::{
    MemoryTree, NodeSource, ProveError, prove_consistency, prove_explicit_consistency, prove_inclusion,
    prove_subtree_consistency, prove_subtree_inclusion, root_of, subtree_hash,
};

/// Hash of an inner node: SHA-256(0x01 || left || right).
pub fn node_hash(left: &NodeHash, right: &NodeHash) -> NodeHash {
    NodeHash(sha256(&[&[1], &left.0, &right.0]))
}

/// Hash of arbitrary leaf data: SHA-256(0x00 || data).
pub fn leaf_hash(data: &[u8]) -> NodeHash {
    NodeHash(sha256(&[&[0], data]))
}

/// Root of the tree without leaves: SHA-256 of nothing.
fn empty_root() -> NodeHash {
    NodeHash(sha256(&[]))
}

/// Whether `[start, end)` is a subtree: not reversed, and aligned to its own rounded-up size. May be empty.
pub fn is_subtree(start: u64, end: u64) -> bool {
    match end.checked_sub(start) {
        Some(0) => true,
        Some(len) => len.checked_next_power_of_two().is_some_and(|unit| start.is_multiple_of(unit)),
        None => false,
    }
}

/// Largest power of two below `n`, the size of the left child; `n` is at least 2.
fn left_subtree_size(n: u64) -> u64 {
    n.next_power_of_two() / 2
}

/// Why a proof or a frontier is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MerkleError {
    /// Larger than any tree that this protocol handles.
    #[error("tree size {0} is over the limit")]
    SizeOverLimit(u64),
    /// The leaf is not in the tree or subtree.
    #[error("leaf {index} is not in [{start}, {end})")]
    IndexOutside {
        /// Leaf index.
        index: u64,
        /// First leaf of the subtree.
        start: u64,
        /// End of the subtree, exclusive.
        end: u64,
    },
    #[error("[{start}, {end}) is not a subtree of a tree of {size} leaves")]
    NoSubtree {
        /// First leaf.
        start: u64,
        /// End, exclusive.
        end: u64,
        /// Size of the tree.
        size: u64,
    },
    /// A consistency proof from a larger tree, or from the empty tree, which proves nothing.
    #[error("no consistency proof leads from size {from} to size {to}")]
    SizeOrder {
        /// Older size.
        from: u64,
        /// Newer size.
        to: u64,
    },
    /// Too few or too many hashes for the sizes.
    #[error("wrong number of hashes")]
    ProofLength,
    /// The hashes do not lead to the older root or the subtree's hash.
    #[error("proof does not lead to the older root")]
    OldRoot,
    /// The hashes do not lead to the root.
    #[error("proof does not lead to the root")]
    Root,
}

/// Compact range from leaf 0: hashes of the perfect subtrees that make up the tree, largest (leftmost) first.
///
/// There is one hash per set bit of the size, so at most 48. They are sufficient for appending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    size: u64,
    hashes: Vec<NodeHash>,
}

impl Frontier {
    /// The frontier of the empty tree.
    pub const fn new() -> Self {
        Self { size: 0, hashes: Vec::new() }
    }

    /// Creates a frontier from stored or received parts. The caller must verify its root.
    ///
    /// # Errors
    /// A size over the limit, or a number of hashes that does not fit the size.
    pub fn from_parts(size: TreeSize, hashes: Vec<NodeHash>) -> Result<Self, MerkleError> {
        if size.0 > TREE_SIZE_MAX {
            return Err(MerkleError::SizeOverLimit(size.0));
        }
        if hashes.len() != size.0.count_ones() as usize {
            return Err(MerkleError::ProofLength);
        }
        Ok(Self { size: size.0, hashes })
    }

    /// Number of leaves.
    pub const fn size(&self) -> TreeSize {
        TreeSize(self.size)
    }

    /// The perfect subtrees, leftmost first.
    pub fn hashes(&self) -> &[NodeHash] {
        &self.hashes
    }

    pub fn append(&mut self, leaf: NodeHash) {
        let mut hash = leaf;
        for _ in 0..self.size.trailing_ones() {
            if let Some(left) = self.hashes.pop() {
                hash = node_hash(&left, &hash);
            }
        }
        self.hashes.push(hash);
        self.size += 1;
    }

    /// Root of the tree.
    pub fn root(&self) -> NodeHash {
        let mut from_right = self.hashes.iter().rev();
        let Some(last) = from_right.next() else { return empty_root() };
        from_right.fold(*last, |right, left| node_hash(left, &right))
    }
}

/// Root over the given leaf hashes.
pub fn root_over(leaves: &[NodeHash]) -> NodeHash {
    let mut frontier = Frontier::new();
    for leaf in leaves {
        frontier.append(*leaf);
    }
    frontier.root()
}

/// Verifies that a leaf is at `index` of the tree with this size and root (RFC 9162 section 2.1.3).
pub fn verify_inclusion(
    leaf_hash: &NodeHash,
    index: LeafIndex,
    size: TreeSize,
    proof: &[NodeHash],
    root: &NodeHash,
) -> Result<(), MerkleError> {
    verify_subtree_inclusion(leaf_hash, index, 0..size.0, proof, root)
}

/// The root that an inclusion proof leads to, for a caller that has the root in a signature only.
///
/// # Errors
/// As [`verify_inclusion`], except for the root.
pub fn root_from_inclusion(
    leaf_hash: &NodeHash,
    index: LeafIndex,
    size: TreeSize,
    proof: &[NodeHash],
) -> Result<NodeHash, MerkleError> {
    ensure(size.0 <= TREE_SIZE_MAX, MerkleError::SizeOverLimit(size.0))?;
    ensure(index.0 < size.0, MerkleError::IndexOutside { index: index.0, start: 0, end: size.0 })?;
    compute_inclusion_root(leaf_hash, index.0, size.0, proof)
}

/// Extracts the frontier of the leaves before `index` from the left siblings in that leaf's inclusion proof.
///
/// A frontier is the list of roots of the complete Merkle subtrees that cover those leaves. For index 6, these are
/// the roots of the leaves `0..4` and `4..6`. Two logs with the same frontier agree on everything before `index`.
///
/// # Errors
/// The index, size or number of hashes is invalid. The hashes are not verified; use [`root_from_inclusion`] for that.
pub fn frontier_before(index: LeafIndex, size: TreeSize, proof: &[NodeHash]) -> Result<Frontier, MerkleError> {
    if index.0 >= size.0 {
        return Err(MerkleError::IndexOutside { index: index.0, start: 0, end: size.0 });
    }

    // Walk from the root down to the leaf. `position` is the leaf's index within the current node of `width`
    // leaves.
    let mut position = index.0;
    let mut width = size.0;
    let mut left_siblings = Vec::new();
    let mut from_root = proof.iter().rev();
    while width > 1 {
        let sibling = from_root.next().ok_or(MerkleError::ProofLength)?;
        let left_width = left_subtree_size(width);
        if position < left_width {
            // The leaf is in the left child. The sibling covers later leaves, so skip it.
            width = left_width;
        } else {
            // The leaf is in the right child. The sibling covers earlier leaves, so it is part of the frontier.
            left_siblings.push(*sibling);
            position -= left_width;
            width -= left_width;
        }
    }

    // A proof has exactly one hash for each level, so none may be left over.
    if from_root.next().is_some() {
        return Err(MerkleError::ProofLength);
    }
    Frontier::from_parts(TreeSize(index.0), left_siblings)
}

/// Verifies that a leaf is at `index` of the log, inside the subtree with this hash.
pub fn verify_subtree_inclusion(
    leaf_hash: &NodeHash,
    index: LeafIndex,
    subtree: std::ops::Range<u64>,
    proof: &[NodeHash],
    root: &NodeHash,
) -> Result<(), MerkleError> {
    let start = subtree.start;
    let end = subtree.end;
    ensure(end <= TREE_SIZE_MAX, MerkleError::SizeOverLimit(end))?;
    ensure(is_subtree(start, end), MerkleError::NoSubtree { start, end, size: end })?;
    ensure(subtree.contains(&index.0), MerkleError::IndexOutside { index: index.0, start, end })?;
    ensure(compute_inclusion_root(leaf_hash, index.0 - start, end - start, proof)? == *root, MerkleError::Root)
}

/// Verifies that the tree of `old_size` is a prefix of the tree of `new_size` (RFC 9162 section 2.1.4).
///
/// # Errors
/// A [`MerkleError`] if the proof is invalid or `old_size` is 0.
pub fn verify_consistency(
    old_size: TreeSize,
    old_root: &NodeHash,
    new_size: TreeSize,
    new_root: &NodeHash,
    proof: &[NodeHash],
) -> Result<(), MerkleError> {
    if old_size.0 == 0 || old_size > new_size {
        return Err(MerkleError::SizeOrder { from: old_size.0, to: new_size.0 });
    }
    verify_subtree_consistency(0..old_size.0, old_root, new_size, new_root, proof)
}

/// Verifies that a subtree with this hash is part of the tree of `size`.
///
/// The empty subtree is part of every tree that reaches it; its hash is the empty root and its proof has no hashes.
pub fn verify_subtree_consistency(
    subtree: std::ops::Range<u64>,
    subtree_hash: &NodeHash,
    size: TreeSize,
    root: &NodeHash,
    proof: &[NodeHash],
) -> Result<(), MerkleError> {
    let start = subtree.start;
    let end = subtree.end;
    let size = size.0;
    ensure(size <= TREE_SIZE_MAX, MerkleError::SizeOverLimit(size))?;
    ensure(end <= size && is_subtree(start, end), MerkleError::NoSubtree { start, end, size })?;

    if start == end {
        ensure(proof.is_empty(), MerkleError::ProofLength)?;
        return ensure(*subtree_hash == empty_root(), MerkleError::OldRoot);
    }

    let (computed_subtree, computed_root) =
        compute_consistency_roots(start, end, size, ProofStartHash::Known(*subtree_hash), proof)?;
    ensure(computed_subtree == *subtree_hash, MerkleError::OldRoot)?;
    ensure(computed_root == *root, MerkleError::Root)
}

/// Computes the older and the newer root from a consistency proof that includes its starting hash.
///
/// Unlike the usual proof it does not assume the older root, so it can show that a signed older root is wrong.
///
/// # Errors
/// Sizes out of order or over the limit, or a wrong number of hashes.
pub fn explicit_consistency_roots(
    old_size: TreeSize,
    new_size: TreeSize,
    transcript: &[NodeHash],
) -> Result<(NodeHash, NodeHash), MerkleError> {
    ensure(new_size.0 <= TREE_SIZE_MAX, MerkleError::SizeOverLimit(new_size.0))?;
    ensure(old_size.0 != 0 && old_size <= new_size, MerkleError::SizeOrder { from: old_size.0, to: new_size.0 })?;
    compute_consistency_roots(0, old_size.0, new_size.0, ProofStartHash::InProof, transcript)
}

/// From a leaf to the root of a tree of `size`; the last hash of a proof is the sibling nearest to the root.
fn compute_inclusion_root(leaf: &NodeHash, index: u64, size: u64, proof: &[NodeHash]) -> Result<NodeHash, MerkleError> {
    if size == 1 {
        return if proof.is_empty() { Ok(*leaf) } else { Err(MerkleError::ProofLength) };
    }
    let (sibling, rest) = proof.split_last().ok_or(MerkleError::ProofLength)?;
    let left = left_subtree_size(size);
    if index < left {
        Ok(node_hash(&compute_inclusion_root(leaf, index, left, rest)?, sibling))
    } else {
        Ok(node_hash(sibling, &compute_inclusion_root(leaf, index - left, size - left, rest)?))
    }
}

/// Where the hash of the deepest common node comes from.
#[derive(Clone, Copy)]
enum ProofStartHash {
    /// The subtree's own hash, which the proof omits.
    Known(NodeHash),
    /// The first hash of the proof.
    InProof,
}

/// Computes two hashes from a Merkle consistency proof: that of the subtree with the leaves `start..end`, and the
/// root of the whole tree of `size` leaves.
///
/// If both match the hashes that the caller trusts, the tree contains those leaves unchanged. Each level of
/// recursion descends to one child, and uses up the last hash of the proof.
fn compute_consistency_roots(
    start: u64,
    end: u64,
    size: u64,
    start_hash: ProofStartHash,
    proof: &[NodeHash],
) -> Result<(NodeHash, NodeHash), MerkleError> {
    // Base case: this node is the subtree itself, so both hashes are the same. Either the caller knows that hash
    // and the proof is used up, or it is the only one left in the proof.
    if start == 0 && end == size {
        return match (start_hash, proof) {
            (ProofStartHash::Known(hash), []) => Ok((hash, hash)),
            (ProofStartHash::InProof, [hash]) => Ok((*hash, *hash)),
            _ => Err(MerkleError::ProofLength),
        };
    }

    // `sibling` is the hash of the child that we do not descend into.
    let (sibling, rest) = proof.split_last().ok_or(MerkleError::ProofLength)?;
    let left_width = left_subtree_size(size);
    if end <= left_width {
        // The subtree lies within the left child.
        let (subtree_hash, child_hash) = compute_consistency_roots(start, end, left_width, start_hash, rest)?;
        Ok((subtree_hash, node_hash(&child_hash, sibling)))
    } else if left_width <= start {
        // The subtree lies within the right child, whose leaves are numbered from zero again.
        let (subtree_hash, child_hash) =
            compute_consistency_roots(start - left_width, end - left_width, size - left_width, start_hash, rest)?;
        Ok((subtree_hash, node_hash(sibling, &child_hash)))
    } else {
        // The subtree is the whole left child plus the start of the right one. The caller does not know the hash of
        // that second part, so it comes from the proof, and the left child is hashed into both results.
        let (subtree_hash, child_hash) =
            compute_consistency_roots(0, end - left_width, size - left_width, ProofStartHash::InProof, rest)?;
        Ok((node_hash(sibling, &subtree_hash), node_hash(sibling, &child_hash)))
    }
}
