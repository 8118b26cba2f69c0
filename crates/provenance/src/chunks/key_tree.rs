//! The keys of a segment's units: the leaves of a GGM tree, in which each node derives its two children.
//!
//! A few nodes stand for a long range of units, and reveal nothing about the keys outside it.

use std::ops::Range;

use cresset_protocol::hash::sha256;
use minicbor::{Decode, Encode};
use zeroize::{ZeroizeOnDrop, Zeroizing};

pub(super) type UnitKey = Zeroizing<[u8; 32]>;

/// First leaf (u32), height and key.
const NODE_BYTES: usize = 37;

/// The roots of disjoint subtrees, from left to right. They stay encoded, because a search needs only a few of them.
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
    pub(super) fn restrict_to_leaves(&self, kept: &[bool]) -> Self {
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
