//! The proof of a redacted copy with seeds: where its units are in the tree, and which seeds open them.

use std::ops::Range;

use super::error::ViewError;
use super::wire::{Gap, SeededPart};
use crate::diagnostic::ensure;
use crate::ids::NodeHash;
use crate::object::layout::SYSTEM_LEAVES;
use crate::object::seed_tree::{NodePosition, NodeSeed, SeedTree, split_into_subtrees};
use crate::object::tree_leaf::Salt;

/// The disclosed leaves, as maximal ranges in ascending order.
#[derive(Default)]
struct LeafRanges(Vec<Range<u64>>);

impl LeafRanges {
    /// Adds the leaves of a unit, except for the attributes at the ascending offsets `withheld`.
    fn add_unit(&mut self, leaves: Range<u64>, withheld: &[u32]) {
        let mut start = leaves.start;
        let holes = withheld.iter().map(|offset| leaves.start + 1 + u64::from(*offset));
        for end in holes.chain([leaves.end]) {
            match self.0.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ if start < end => self.0.push(start..end),
                _ => {}
            }
            start = end + 1;
        }
    }

    /// The nodes that get a seed. None covers a leaf that was not added.
    fn into_nodes(self) -> impl Iterator<Item = NodePosition> {
        self.0.into_iter().flat_map(split_into_subtrees)
    }
}

/// Builds the proof from the disclosed units, which must be added by ascending index.
pub(in crate::object) struct SeededPartBuilder {
    disclosed: LeafRanges,
    gaps: Vec<Gap>,
    units: u32,
    /// The leaf after the last unit.
    next: u64,
}

impl SeededPartBuilder {
    pub(in crate::object) fn new() -> Self {
        Self { disclosed: LeafRanges::default(), gaps: Vec::new(), units: 0, next: SYSTEM_LEAVES }
    }

    /// Adds the unit at leaf `index`. `shown` has a flag for each attribute of the whole unit.
    pub(in crate::object) fn add_unit(&mut self, index: u64, shown: &[bool]) {
        let withheld: Vec<u32> = (0..).zip(shown).filter(|(_, shown)| !**shown).map(|(offset, _)| offset).collect();
        let skipped = index - self.next;
        self.next = index + 1 + shown.len() as u64;
        self.disclosed.add_unit(index..self.next, &withheld);
        if skipped > 0 || !withheld.is_empty() {
            self.gaps.push(Gap { unit: self.units, skipped, withheld });
        }
        self.units += 1;
    }

    /// Derives the seeds from the `known` ones, which must ascend and cover every disclosed leaf.
    pub(in crate::object) fn finish(
        self,
        known: &[(NodePosition, NodeSeed)],
        rest: Vec<NodeHash>,
    ) -> Result<SeededPart, ViewError> {
        let mut wanted = self.disclosed.into_nodes().peekable();
        let mut seeds = Vec::new();
        for (top, seed) in known {
            let mut tree = SeedTree::new(*top, *seed);
            while let Some(seed) = wanted.peek().and_then(|node| tree.derive_seed(*node)) {
                seeds.push(seed.into());
                wanted.next();
            }
        }

        ensure(wanted.next().is_none(), ViewError::SeedCount)?;
        Ok(SeededPart { rest, seeds, gaps: self.gaps })
    }
}

/// A received proof whose gaps and seeds fit the units of its payload.
pub(in crate::object) struct SeededLeaves {
    pub(in crate::object) seeds: Vec<(NodePosition, NodeSeed)>,
    /// For each unit, the number of its attributes, withheld ones included.
    pub(in crate::object) attributes: Vec<u32>,
}

impl SeededLeaves {
    /// Works out which leaves a redacted copy discloses, and pairs its seeds with the subtrees that cover those
    /// leaves.
    ///
    /// `shown` gives the number of disclosed attributes of each unit, and `total` is the number of leaves in the
    /// tree.
    pub(super) fn new(part: &SeededPart, shown: impl Iterator<Item = u32>, total: u64) -> Result<Self, ViewError> {
        let mut gaps = part.gaps.iter().peekable();
        let mut disclosed = LeafRanges::default();
        let mut attributes = Vec::new();
        let mut next_leaf = SYSTEM_LEAVES;

        for (unit_number, shown_count) in (0u32..).zip(shown) {
            let (skipped, withheld) = parse_gap(gaps.next_if(|gap| gap.unit == unit_number))?;
            let count = count_attributes_and_check_offsets(shown_count, withheld)?;

            // A unit takes one leaf for itself and one per attribute.
            let start = next_leaf.saturating_add(skipped);
            let end = start.checked_add(1 + u64::from(count)).ok_or(ViewError::Index)?;
            ensure(end <= total, ViewError::Index)?;

            disclosed.add_unit(start..end, withheld);
            attributes.push(count);
            next_leaf = end;
        }
        ensure(gaps.next().is_none(), ViewError::Index)?;

        Ok(Self { seeds: assign_seeds(part, disclosed)?, attributes })
    }

    /// The index and salt of each disclosed leaf, in the order of the payload.
    pub(in crate::object) fn derive_salts(&self) -> impl Iterator<Item = (u64, Salt)> {
        self.seeds.iter().flat_map(|(top, seed)| {
            let mut tree = SeedTree::new(*top, *seed);
            top.leaf_range().filter_map(move |index| Some((index, tree.derive_seed(NodePosition::leaf(index))?)))
        })
    }
}

/// Returns the number of hidden leaves before a unit, and the offsets of its withheld attributes. Refuses an empty gap.
fn parse_gap(gap: Option<&Gap>) -> Result<(u64, &[u32]), ViewError> {
    match gap {
        Some(gap) if gap.skipped == 0 && gap.withheld.is_empty() => Err(ViewError::Index),
        Some(gap) => Ok((gap.skipped, &gap.withheld)),
        None => Ok((0, &[])),
    }
}

/// Counts all attributes of a unit. The `withheld` offsets must ascend, and stay below that count.
fn count_attributes_and_check_offsets(shown_count: u32, withheld: &[u32]) -> Result<u32, ViewError> {
    let count = u32::try_from(shown_count as usize + withheld.len()).map_err(|_| ViewError::Index)?;
    ensure(withheld.iter().chain([&count]).is_sorted_by(|a, b| a < b), ViewError::Index)?;
    Ok(count)
}

/// Pairs the subtrees that cover `disclosed` with the seeds of `part`. There must be exactly one seed for each.
fn assign_seeds(part: &SeededPart, disclosed: LeafRanges) -> Result<Vec<(NodePosition, NodeSeed)>, ViewError> {
    let mut nodes = disclosed.into_nodes();
    let seeds: Vec<_> = part.seeds.iter().zip(nodes.by_ref()).map(|(seed, node)| (node, **seed)).collect();
    ensure(seeds.len() == part.seeds.len() && nodes.next().is_none(), ViewError::SeedCount)?;
    Ok(seeds)
}
