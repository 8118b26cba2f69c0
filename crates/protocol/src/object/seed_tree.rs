//! The seed tree of wire version 3, in which each node's seed derives those of its two children (`protocol-spec/04-object.md`, 4.4).

use std::ops::Range;

use crate::domain::SEED_TREE;
use crate::hash::sha256;
use crate::ids::NodeHash;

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
