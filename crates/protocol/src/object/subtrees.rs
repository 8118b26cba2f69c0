//! Merges the known leaves of a Merkle tree into maximal complete subtrees.

use crate::ids::NodeHash;
use crate::object::tree_leaf::hash_parent;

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
