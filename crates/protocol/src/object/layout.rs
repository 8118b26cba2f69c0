//! The positions of an object's units in its attribute tree.
//!
//! Leaves 0 and 1 are the system region (native digest, document order). Each distinct marking has one region, a subtree of 2^k
//! leaves, so a copy without that marking reveals only one hash and k. Regions are sorted by size, then by first appearance, and
//! aligned to their size.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use thiserror::Error;

use super::marking::MarkingInterner;
use crate::codec::encode;
use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::limits::{
    ATTRIBUTES_MAX, OBJECT_MARKINGS_MAX, OBJECT_PATHS_BYTES_MAX, PATH_STEPS_MAX, UNIT_ATTRIBUTES_MAX,
    UNIT_PATHS_BYTES_MAX, UNIT_TYPE_BYTES_MAX,
};
use crate::object::coarser::{self, ValueNeeded};
use crate::object::marking::{Marking, MarkingError};
use crate::object::unit::{Attribute, Unit, path_bytes};
use crate::object::units::Units;

/// The number of reserved leaves at the start of the tree: the original document's digest and the order of its units.
pub(crate) const SYSTEM_LEAVES: u64 = 2;

/// The layout of one object: a function of its units alone.
pub(crate) struct TreeLayout {
    /// One for each distinct marking, in order of first appearance.
    pub(crate) regions: Vec<MarkingRegion>,
    /// For each unit, its index in `regions`.
    pub(crate) unit_regions: Vec<u32>,
    /// The document order of units, run-length encoded as (region, count). Regions are numbered from 0 in tree order.
    pub(crate) order: Vec<(u32, u32)>,
    /// Leaves of the whole tree, a power of two.
    pub(crate) leaves: u64,
}

/// The subtree of all units with one marking.
pub(crate) struct MarkingRegion {
    pub(crate) marking: Marking,
    pub(crate) encoded: Vec<u8>,
    /// The index of the region's first leaf.
    pub(crate) start: u64,
    /// The number of leaves before padding.
    pub(crate) used: u64,
    /// The region's position in tree order.
    rank: u32,
}

impl MarkingRegion {
    fn empty(marking: &Marking) -> Result<Self, ObjectError> {
        marking.check_limits()?;
        Ok(Self { marking: marking.clone(), encoded: encode(marking), start: 0, used: 0, rank: 0 })
    }

    /// Makes room for a unit and its attributes, and charges their paths to `budget`.
    fn reserve_leaves(&mut self, unit: &Unit, budget: &mut PathSizeBudget) -> Result<(), ObjectError> {
        let paths_bytes = unit.attributes.iter().map(|attribute| path_bytes(&attribute.path)).sum();
        budget.add_and_check_limits(unit.attributes.len(), paths_bytes, self.encoded.len())?;
        self.used += 1 + unit.attributes.len() as u64;
        Ok(())
    }

    /// The end of the region's leaf range, exclusive.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.used.next_power_of_two()
    }
}

impl TreeLayout {
    /// Computes where each unit lies in the object's Merkle tree, and rejects an object that exceeds a limit.
    ///
    /// All units with the same marking share one region of the tree, so that they can be withheld as a single hash.
    pub(crate) fn from_units(units: &Units) -> Result<Self, ObjectError> {
        let leaves = units.len() + units.values();
        ensure(leaves <= ATTRIBUTES_MAX, ObjectError::TooManyAttributes { leaves })?;

        let mut markings = MarkingInterner::default();
        let mut regions = Vec::new();
        let mut region_indices = Vec::with_capacity(units.len());
        let mut budget = PathSizeBudget::default();
        let mut path_hashes = Vec::with_capacity(units.values());
        for unit in units.iter() {
            check_unit(&unit)?;

            let region_index = find_or_add_region(&unit.marking, &mut markings, &mut regions)?;
            if let Some(region) = regions.get_mut(region_index as usize) {
                region.reserve_leaves(&unit, &mut budget)?;
            }
            region_indices.push(region_index);
            path_hashes.extend(hash_paths(&unit));
        }
        check_distinct_hashed_paths(units, path_hashes)?;

        // A region's position depends on its size, which is known only now.
        let padded_leaves = place_regions(&mut regions);
        let order = encode_document_order(&region_indices, &regions);
        Ok(Self { regions, unit_regions: region_indices, order, leaves: padded_leaves })
    }

    /// The regions in tree order, each with its index in `regions`.
    pub(crate) fn regions_in_tree_order(&self) -> Vec<(u32, &MarkingRegion)> {
        let mut regions: Vec<_> = (0..).zip(&self.regions).collect();
        regions.sort_unstable_by_key(|(_, region)| region.rank);
        regions
    }
}

/// Returns the index of the region for `marking`, and adds an empty region when the marking first appears.
fn find_or_add_region(
    marking: &Marking,
    markings: &mut MarkingInterner,
    regions: &mut Vec<MarkingRegion>,
) -> Result<u32, ObjectError> {
    if let Some(index) = markings.look_up_and_cache_number(marking) {
        return Ok(index);
    }

    regions.push(MarkingRegion::empty(marking)?);
    ensure(regions.len() <= OBJECT_MARKINGS_MAX, ObjectError::TooManyMarkings)?;
    Ok(markings.assign_next_number(marking))
}

/// Run-length encodes the region of each unit, as (the region's position in tree order, count).
fn encode_document_order(region_indices: &[u32], regions: &[MarkingRegion]) -> Vec<(u32, u32)> {
    let mut order = Vec::new();
    for run in region_indices.chunk_by(|a, b| a == b) {
        let region = run.first().and_then(|index| regions.get(*index as usize));
        let rank = region.map_or(0, |region| region.rank);
        order.push((rank, run.len() as u32));
    }
    order
}

/// The running total of expanded path and marking sizes. A view encodes shared prefixes and markings only once, so without a limit
/// a tiny payload could exhaust a reader's memory or CPU.
#[derive(Default)]
pub(crate) struct PathSizeBudget(u64);

impl PathSizeBudget {
    /// Adds a unit's sizes and enforces the limits.
    pub(crate) fn add_and_check_limits(
        &mut self,
        attributes: usize,
        octets: u64,
        marking_bytes: usize,
    ) -> Result<(), ObjectError> {
        if attributes > UNIT_ATTRIBUTES_MAX || octets > UNIT_PATHS_BYTES_MAX {
            return Err(ObjectError::UnitTooLarge { attributes, octets });
        }
        self.0 += octets + (1 + attributes as u64) * marking_bytes as u64;
        if self.0 > OBJECT_PATHS_BYTES_MAX { Err(ObjectError::PathsTooLong) } else { Ok(()) }
    }
}

fn check_unit(unit: &Unit) -> Result<(), ObjectError> {
    ensure(unit.type_name.len() <= UNIT_TYPE_BYTES_MAX, ObjectError::TypeNameTooLong { len: unit.type_name.len() })?;
    if let Some(deep) = unit.attributes.iter().find(|attribute| attribute.path.len() > PATH_STEPS_MAX) {
        return Err(ObjectError::PathTooDeep { steps: deep.path.len() });
    }
    ensure(coarser::are_generalised_values_valid(unit, ValueNeeded::Yes), ObjectError::CoarserForm)
}

/// Rejects duplicate attribute paths. Compares hashes first, to avoid holding millions of paths in memory.
pub(crate) fn check_distinct_paths(units: &Units) -> Result<(), ObjectError> {
    let mut path_hashes = Vec::with_capacity(units.values());
    for unit in units.iter() {
        path_hashes.extend(hash_paths(&unit));
    }
    check_distinct_hashed_paths(units, path_hashes)
}

/// [`check_distinct_paths`] for a caller that has the [`hash_paths`] of all units.
fn check_distinct_hashed_paths(units: &Units, path_hashes: Vec<u64>) -> Result<(), ObjectError> {
    let repeated = find_repeated_path_hashes(path_hashes);
    if repeated.is_empty() {
        return Ok(());
    }

    // A repeated 64-bit hash may be a collision, so compare those paths again by SHA-256.
    let mut seen = BTreeSet::new();
    for unit in units.iter() {
        for (digest, Attribute { path, .. }) in hash_paths(&unit).zip(&unit.attributes) {
            if repeated.contains(&digest) && !seen.insert(sha256(&[&encode(path)])) {
                return Err(ObjectError::DuplicatePath);
            }
        }
    }

    Ok(())
}

/// Returns the path hashes that occur more than once.
fn find_repeated_path_hashes(mut digests: Vec<u64>) -> BTreeSet<u64> {
    // Sorting puts equal hashes into one run, so a run with a second member is a repetition.
    digests.sort_unstable();
    digests.chunk_by(|a, b| a == b).filter_map(|run| run.get(1).copied()).collect()
}

/// Hashes each path of a unit. The common prefix is hashed only once.
fn hash_paths(unit: &Unit) -> impl Iterator<Item = u64> {
    let prefix = unit.common_path_prefix();
    let mut prefix_hasher = DefaultHasher::new();
    prefix.iter().for_each(|step| step.hash(&mut prefix_hasher));
    unit.attributes.iter().map(move |attribute| {
        let mut hasher = prefix_hasher.clone();
        attribute.path_after_prefix(prefix).iter().for_each(|step| step.hash(&mut hasher));
        hasher.finish()
    })
}

/// Assigns each region its position, and returns the tree's leaf count.
fn place_regions(regions: &mut [MarkingRegion]) -> u64 {
    let mut by_size: Vec<&mut MarkingRegion> = regions.iter_mut().collect();
    // Stable: regions of one size stay in order of first appearance.
    by_size.sort_by_key(|region| region.used.next_power_of_two());

    let mut end = SYSTEM_LEAVES;
    for (rank, region) in (0..).zip(by_size) {
        region.start = end.next_multiple_of(region.used.next_power_of_two());
        region.rank = rank;
        end = region.end();
    }
    end.next_power_of_two()
}

/// Why no attribute tree can be built for an object.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ObjectError {
    /// More attributes than the limit.
    #[error("object has {leaves} attributes and units where at most {ATTRIBUTES_MAX} are allowed")]
    TooManyAttributes {
        /// Attributes and units together.
        leaves: usize,
    },
    /// A single unit exceeds its size limits.
    #[error(
        "a unit has {attributes} attributes and {octets} bytes of paths where at most {UNIT_ATTRIBUTES_MAX} and {UNIT_PATHS_BYTES_MAX} are allowed"
    )]
    UnitTooLarge {
        /// The number of attributes.
        attributes: usize,
        /// The total size of their paths in bytes.
        octets: u64,
    },
    /// Paths beyond their limit.
    #[error("paths and markings of all attributes have more than {OBJECT_PATHS_BYTES_MAX} bytes")]
    PathsTooLong,
    /// More different markings than the limit.
    #[error("object has more than {OBJECT_MARKINGS_MAX} different markings")]
    TooManyMarkings,
    #[error("two attributes have the same path")]
    DuplicatePath,
    /// A generalised value, such as a /24, does not directly follow the original that it was derived from.
    #[error("a generalised value does not match the original value before it")]
    CoarserForm,
    #[error("attribute path has {steps} steps where at most {PATH_STEPS_MAX} are allowed")]
    PathTooDeep { steps: usize },
    #[error("unit type name has {len} bytes where at most {UNIT_TYPE_BYTES_MAX} are allowed")]
    TypeNameTooLong {
        /// Its length.
        len: usize,
    },
    /// A marking beyond its limits.
    #[error(transparent)]
    Marking(#[from] MarkingError),
}
