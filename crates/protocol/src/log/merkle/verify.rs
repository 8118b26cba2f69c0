use super::{Frontier, MerkleError, empty_root, is_subtree, left_subtree_size, node_hash};
use crate::diagnostic::ensure;
use crate::ids::{LeafIndex, NodeHash, TreeSize};
use crate::limits::TREE_SIZE_MAX;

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
    if compute_inclusion_root(leaf_hash, index.0 - start, end - start, proof)? == *root {
        Ok(())
    } else {
        Err(MerkleError::Root)
    }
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
