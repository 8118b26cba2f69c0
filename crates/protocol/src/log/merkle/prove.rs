use std::ops::Range;

use super::{Frontier, MerkleError, empty_root, is_subtree, left_subtree_size, node_hash};
use crate::diagnostic::ensure;
use crate::ids::{LeafIndex, NodeHash, TreeSize};
use crate::limits::TREE_SIZE_MAX;

/// Gives out hashes of perfect subtrees: the node at `level` (0 = leaves) and `index` covers the leaves
/// `[index << level, (index + 1) << level)`.
pub trait NodeSource {
    /// The node's hash, if all its leaves are there.
    fn node(&self, level: u8, index: u64) -> Option<NodeHash>;
}

impl<T: NodeSource + ?Sized> NodeSource for &T {
    fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        (**self).node(level, index)
    }
}

/// Why a proof cannot be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProveError {
    /// The requested index, size or range is invalid.
    #[error(transparent)]
    Merkle(#[from] MerkleError),
    /// The source lacks a node that the tree must have.
    #[error("node {index} of level {level} is missing")]
    Missing {
        /// Level, 0 for leaves.
        level: u8,
        /// Index within the level.
        index: u64,
    },
}

/// Hash of the subtree `[start, end)`.
///
/// # Errors
/// Not a subtree, or a missing node.
pub fn subtree_hash(nodes: &dyn NodeSource, start: u64, end: u64) -> Result<NodeHash, ProveError> {
    if end > TREE_SIZE_MAX || !is_subtree(start, end) {
        return Err(MerkleError::NoSubtree { start, end, size: end }.into());
    }
    if start == end { Ok(empty_root()) } else { compute_range_hash(nodes, start, end) }
}

/// Root of the first `size` leaves.
///
/// # Errors
/// A missing node.
pub fn root_of(nodes: &dyn NodeSource, size: TreeSize) -> Result<NodeHash, ProveError> {
    subtree_hash(nodes, 0, size.0)
}

/// Proof that a leaf is in the tree of `size`.
///
/// # Errors
/// An index outside the tree, or a missing node.
pub fn prove_inclusion(nodes: &dyn NodeSource, index: LeafIndex, size: TreeSize) -> Result<Vec<NodeHash>, ProveError> {
    prove_subtree_inclusion(nodes, index, 0..size.0)
}

/// Builds the Merkle proof that the leaf at `index` is in `subtree`, a range of leaves.
///
/// The proof is the sibling hash at each level, read from `nodes`. With these and the leaf, a verifier can recompute
/// the subtree's hash without seeing the other leaves.
///
/// # Errors
/// Not a subtree, an index outside it, or a missing node.
pub fn prove_subtree_inclusion(
    nodes: &dyn NodeSource,
    index: LeafIndex,
    subtree: Range<u64>,
) -> Result<Vec<NodeHash>, ProveError> {
    let mut start = subtree.start;
    let mut end = subtree.end;

    // Not every range of leaves forms a subtree, and the leaf must lie inside it.
    ensure(end <= TREE_SIZE_MAX && is_subtree(start, end), MerkleError::NoSubtree { start, end, size: end })?;
    ensure(subtree.contains(&index.0), MerkleError::IndexOutside { index: index.0, start, end })?;

    // Walk from the root down to the leaf, and collect the hash of the other child at each level.
    let mut proof = Vec::new();
    while end - start > 1 {
        let middle = start + left_subtree_size(end - start);
        if index.0 < middle {
            proof.push(compute_range_hash(nodes, middle, end)?);
            end = middle;
        } else {
            proof.push(compute_range_hash(nodes, start, middle)?);
            start = middle;
        }
    }

    // A proof lists its hashes from the leaf up.
    proof.reverse();
    Ok(proof)
}

/// Proof that the tree of `old_size` is a prefix of the tree of `new_size`.
///
/// # Errors
/// Sizes out of order, or a missing node.
pub fn prove_consistency(
    nodes: &dyn NodeSource,
    old_size: TreeSize,
    new_size: TreeSize,
) -> Result<Vec<NodeHash>, ProveError> {
    if old_size.0 == 0 || old_size > new_size {
        return Err(MerkleError::SizeOrder { from: old_size.0, to: new_size.0 }.into());
    }
    prove_subtree_consistency(nodes, 0..old_size.0, new_size)
}

/// Proof that a subtree is part of the tree of `size`.
///
/// # Errors
/// Not a subtree of that tree, or a missing node.
pub fn prove_subtree_consistency(
    nodes: &dyn NodeSource,
    subtree: Range<u64>,
    size: TreeSize,
) -> Result<Vec<NodeHash>, ProveError> {
    let start = subtree.start;
    let end = subtree.end;
    if size.0 > TREE_SIZE_MAX || end > size.0 || !is_subtree(start, end) {
        return Err(MerkleError::NoSubtree { start, end, size: size.0 }.into());
    }
    if start == end {
        return Ok(Vec::new());
    }
    build_consistency_proof(nodes, subtree, size.0, StartHashPlace::Omitted)
}

/// A consistency proof that includes its starting hash, so that the verifier can recompute the old root instead of supplying it.
///
/// # Errors
/// Sizes out of order, or a missing node.
pub fn prove_explicit_consistency(
    nodes: &dyn NodeSource,
    old_size: TreeSize,
    new_size: TreeSize,
) -> Result<Vec<NodeHash>, ProveError> {
    if old_size.0 == 0 || old_size > new_size || new_size.0 > TREE_SIZE_MAX {
        return Err(MerkleError::SizeOrder { from: old_size.0, to: new_size.0 }.into());
    }
    build_consistency_proof(nodes, 0..old_size.0, new_size.0, StartHashPlace::InProof)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StartHashPlace {
    Omitted,
    InProof,
}

/// Builds the proof that the leaves `subtree` are part of the Merkle tree of `size` leaves (RFC 9162
/// section 2.1.4). For a range from zero, this shows that a log has only grown since it had that many entries.
///
/// The verifier hashes upwards from the node where our walk ends. `start_hash` says whether the proof includes that
/// node's hash even if the verifier already has it.
fn build_consistency_proof(
    nodes: &dyn NodeSource,
    subtree: Range<u64>,
    size: u64,
    mut start_hash: StartHashPlace,
) -> Result<Vec<NodeHash>, ProveError> {
    let mut start = subtree.start;
    let end = subtree.end;
    let mut proof = Vec::new();

    // Walk down from the root and collect the siblings. `low..high` is the current node, which contains `start..end`.
    let mut low = 0;
    let mut high = size;
    while (low, high) != (start, end) {
        let middle = low + left_subtree_size(high - low);
        if end <= middle {
            // The subtree lies within the left child, so the right one is the sibling.
            proof.push(compute_range_hash(nodes, middle, high)?);
            high = middle;
        } else {
            if start < middle {
                // The subtree spans both children, so the walk ends at a part of it, whose hash the verifier lacks.
                start_hash = StartHashPlace::InProof;
                start = middle;
            }

            // The subtree ends in the right child, so the left one is the sibling.
            proof.push(compute_range_hash(nodes, low, middle)?);
            low = middle;
        }
    }

    // Add the node that we arrived at, from which the verifier starts.
    if start_hash == StartHashPlace::InProof {
        proof.push(compute_range_hash(nodes, low, high)?);
    }

    // A proof lists its hashes from the bottom up.
    proof.reverse();
    Ok(proof)
}

/// Hash over an aligned, non-empty range.
fn compute_range_hash(nodes: &dyn NodeSource, start: u64, end: u64) -> Result<NodeHash, ProveError> {
    let len = end - start;
    if len.is_power_of_two() {
        let level = len.trailing_zeros() as u8;
        let index = start >> level;
        return nodes.node(level, index).ok_or(ProveError::Missing { level, index });
    }
    let middle = start + left_subtree_size(len);
    Ok(node_hash(&compute_range_hash(nodes, start, middle)?, &compute_range_hash(nodes, middle, end)?))
}

/// A whole tree in memory, for slots, simulations and tests.
#[derive(Clone, Debug, Default)]
pub struct MemoryTree {
    levels: Vec<Vec<NodeHash>>,
    frontier: Frontier,
}

impl MemoryTree {
    /// The empty tree.
    pub fn new() -> Self {
        Self::default()
    }

    pub fn append(&mut self, leaf: NodeHash) {
        self.frontier.append(leaf);
        let mut hash = leaf;
        for level in 0.. {
            if self.levels.len() == level {
                self.levels.push(Vec::new());
            }
            let Some(row) = self.levels.get_mut(level) else { return };
            row.push(hash);
            match row.as_slice() {
                [.., left, right] if row.len().is_multiple_of(2) => hash = node_hash(left, right),
                _ => return,
            }
        }
    }

    /// Number of leaves.
    pub const fn size(&self) -> TreeSize {
        self.frontier.size()
    }

    /// Root over all leaves.
    pub fn root(&self) -> NodeHash {
        self.frontier.root()
    }

    /// Compact range over all leaves.
    pub const fn frontier(&self) -> &Frontier {
        &self.frontier
    }
}

impl NodeSource for MemoryTree {
    fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        self.levels.get(usize::from(level))?.get(usize::try_from(index).ok()?).copied()
    }
}

impl FromIterator<NodeHash> for MemoryTree {
    fn from_iter<I: IntoIterator<Item = NodeHash>>(leaves: I) -> Self {
        let mut tree = Self::new();
        leaves.into_iter().for_each(|leaf| tree.append(leaf));
        tree
    }
}
