//! Hashes the leaves that a redacted copy discloses, and computes the Merkle root from them.

use std::ops::Range;

use super::error::ViewError;
use super::wire::ViewUnit;
use crate::codec::encode;
use crate::diagnostic::ensure;
use crate::ids::{NodeHash, ObjectRoot};
use crate::object::layout::SYSTEM_LEAVES;
use crate::object::marking::Marking;
use crate::object::subtrees::SubtreeNode;
use crate::object::tree_leaf::{LeafContent, LeafHasher, hash_parent};

/// Hashes the disclosed leaves of a redacted copy, checking that indices ascend and stay within their unit's range.
pub(in crate::object) struct DisclosedLeafHasher {
    hasher: LeafHasher,
    tree_leaves: u64,
    /// The first leaf that the next unit may have.
    next_leaf: u64,
    /// The encoded markings, filled on first use.
    encoded_markings: Vec<Vec<u8>>,
    /// The number of units hashed so far.
    pub(super) hashed_units: usize,
}

impl DisclosedLeafHasher {
    pub(in crate::object) fn new(total: u64) -> Self {
        Self {
            hasher: LeafHasher::default(),
            tree_leaves: total,
            next_leaf: SYSTEM_LEAVES,
            encoded_markings: Vec::new(),
            hashed_units: 0,
        }
    }

    /// Computes the Merkle leaf hashes of a unit (one record of a document) and of its disclosed attributes, and
    /// calls `put` with the index and hash of each. From these, the reader of a redacted copy recomputes the root.
    ///
    /// This needs the unit's opening: its position, salt and original number of attributes. A unit without one is
    /// skipped.
    pub(in crate::object) fn hash_unit(
        &mut self,
        unit: &ViewUnit,
        markings: &[Marking],
        put: &mut dyn FnMut(u64, NodeHash),
    ) -> Result<(), ViewError> {
        let Some(opening) = &unit.opening else {
            return self.check_unsalted_unit(unit);
        };

        // The unit takes one leaf for itself and one per attribute. They must lie in the tree, after the previous unit.
        let end = opening.index.checked_add(1 + u64::from(opening.attributes)).ok_or(ViewError::Index)?;
        if end > self.tree_leaves || opening.index < self.next_leaf {
            return Err(ViewError::Index);
        }

        // Every leaf's hash covers the unit's handling rules (its marking), so that nobody can swap them. Units
        // share markings, so each is encoded once and cached.
        self.encode_markings_up_to(unit.marking, markings);
        let marking = self.encoded_markings.get(unit.marking as usize).ok_or(ViewError::MarkingTable)?;

        // The unit's own leaf comes first, and then those of its attributes.
        let ViewUnit { kind, ref type_name, uuid, .. } = *unit;
        let own = LeafContent::Unit { marking, kind, type_name, uuid, attributes: opening.attributes };
        put(opening.index, self.hasher.hash(&opening.salt, opening.index, &own));
        hash_disclosed_attributes(&mut self.hasher, unit, marking, opening.index + 1..end, put)?;

        // The next unit must start after this one, including the leaves of its hidden attributes.
        self.next_leaf = end;
        self.hashed_units += 1;
        Ok(())
    }

    /// Checks a unit without an opening: explicit salts must appear neither in it nor in an earlier unit.
    fn check_unsalted_unit(&self, unit: &ViewUnit) -> Result<(), ViewError> {
        let has_no_salts = unit.leaves.iter().all(|leaf| leaf.opened.is_none());
        ensure(has_no_salts && self.hashed_units == 0, ViewError::Form)
    }

    /// Caches the encodings of the markings up to number `last`, so that each is encoded only once.
    fn encode_markings_up_to(&mut self, last: u32, markings: &[Marking]) {
        for marking in markings.iter().take(last as usize + 1).skip(self.encoded_markings.len()) {
            self.encoded_markings.push(encode(marking));
        }
    }
}

/// Calls `put` with the leaf hash of each disclosed attribute of a unit whose attributes occupy `leaves`.
fn hash_disclosed_attributes(
    hasher: &mut LeafHasher,
    unit: &ViewUnit,
    marking: &[u8],
    leaves: Range<u64>,
    put: &mut dyn FnMut(u64, NodeHash),
) -> Result<(), ViewError> {
    // Withheld attributes leave gaps, but the disclosed ones must ascend and stay within the unit.
    let mut allowed = leaves.clone();
    for leaf in &unit.leaves {
        let (offset, salt) = leaf.opened.as_ref().ok_or(ViewError::Form)?;
        let index = leaves.start + u64::from(*offset);
        ensure(allowed.contains(&index), ViewError::Index)?;
        allowed.start = index + 1;

        let content = LeafContent::Attribute { marking, prefix: &unit.prefix, tail: &leaf.tail, value: &leaf.value };
        put(index, hasher.hash(salt, index, &content));
    }
    Ok(())
}

/// Computes the root from the disclosed nodes. `rest(level, index)` supplies the hash of each hidden subtree, left to right.
pub(in crate::object) fn compute_root(
    depth: u8,
    disclosed: &[SubtreeNode],
    rest: &mut dyn FnMut(u8, u64) -> Option<NodeHash>,
) -> Result<ObjectRoot, ViewError> {
    compute_node_hash(depth, 0, disclosed, rest).map(|root| ObjectRoot(root.0))
}

fn compute_node_hash(
    level: u8,
    index: u64,
    inside: &[SubtreeNode],
    rest: &mut dyn FnMut(u8, u64) -> Option<NodeHash>,
) -> Result<NodeHash, ViewError> {
    match (inside, level.checked_sub(1)) {
        ([], _) => rest(level, index).ok_or(ViewError::RestCount),
        ([node], _) if (node.level, node.index) == (level, index) => Ok(node.hash),
        (_, None) => Err(ViewError::Index),
        (_, Some(below)) => {
            let middle = (index * 2 + 1) << below;
            let (left, right) = inside.split_at(inside.partition_point(|node| node.first_leaf_index() < middle));
            let left = compute_node_hash(below, index * 2, left, rest)?;
            let right = compute_node_hash(below, index * 2 + 1, right, rest)?;
            Ok(hash_parent(&left, &right))
        }
    }
}
