//! The attribute tree: a salted Merkle tree over all attributes of one object version.
//!
//! The origin builds it once; every view of the version discloses a part of the same tree, under the same root. Nodes are
//! not kept: the root needs each leaf once, and a view only the leaves that it hides.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::{fmt, panic, thread};

use super::tree_leaf::{SubtreeNode, Subtrees, padding_hash, split_into_subtrees};
use crate::ids::{NodeHash, ObjectRoot};
use crate::object::cti::CtiObject;
use crate::object::layout::{ObjectError, SYSTEM_LEAVES, TreeLayout};
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::tree_leaf::{LeafContent, LeafHasher, Salts};
use crate::object::unit::{Attribute, Unit};
use crate::object::units::{UnitRef, Units};

pub use crate::object::tree_leaf::AttributeSeed;

/// From this many leaves on, two threads share the hashing.
const TWO_THREADS_LEAVES_MIN: u64 = 1 << 13;

/// A writer that counts bytes and buffers them up to `KEPT_BYTES_MAX`.
#[derive(Default)]
pub(super) struct EncodedViewBuffer {
    pub(super) len: u64,
    pub(super) bytes: Option<Vec<u8>>,
}

/// The tree over an object, with what is needed to disclose any part of it.
pub struct AttributeTree<'a> {
    pub(super) units: &'a Units,
    pub(super) native_digest: [u8; 32],
    pub(super) seed: AttributeSeed,
    pub(super) salts: Salts,
    pub(super) layout: TreeLayout,
    /// The hashes of the padding and system subtrees. Cached, because they are large and the same in every view.
    frame: Vec<SubtreeNode>,
    root: ObjectRoot,
    /// The encoded full view, which the owner's copy and every unrestricted audience share.
    pub(super) full: OnceLock<Arc<EncodedViewBuffer>>,
}

/// A unit with its position in the tree.
pub(super) struct PlacedUnit<'a> {
    pub(super) unit: UnitRef<'a>,
    /// The index of its region in the layout.
    pub(super) region: usize,
    /// The unit's own leaf. Those of its attributes follow.
    pub(super) first_leaf: u64,
}

impl<'a> AttributeTree<'a> {
    /// Commits to an object under a fresh seed.
    ///
    /// # Errors
    /// An [`ObjectError`] if the object exceeds a limit or has duplicate paths.
    pub fn build(object: &'a CtiObject, seed: AttributeSeed) -> Result<Self, ObjectError> {
        Self::from_units(&object.units, object.native_digest, seed)
    }

    /// Like [`AttributeTree::build`], but from the units, document digest and seed that an unredacted copy contains.
    ///
    /// # Errors
    /// As [`AttributeTree::build`].
    pub fn from_units(units: &'a Units, native_digest: [u8; 32], seed: AttributeSeed) -> Result<Self, ObjectError> {
        let layout = TreeLayout::from_units(units)?;
        let salts = Salts::new(&seed, layout.leaves);

        let (nodes, frame_nodes) = hash_all_leaves(units, &layout, &salts, &native_digest);

        let root = merge_into_subtrees(nodes, &frame_nodes)
            .as_slice()
            .first()
            .expect("a tree has at least the system leaves")
            .hash;
        let root = ObjectRoot(root.0);
        Ok(Self { units, native_digest, seed, salts, layout, frame: frame_nodes, root, full: OnceLock::new() })
    }

    /// The root that a PUBLISH commits to.
    pub fn object_root(&self) -> ObjectRoot {
        self.root
    }

    /// Leaves, padding included: a power of two.
    pub fn padded_count(&self) -> u64 {
        self.layout.leaves
    }

    /// Whether the PUBLISH record has this tree's root and size, and a marking at least as strict as every unit's.
    pub(crate) fn matches_publish_record(&self, share: &PublishShare) -> bool {
        let is_same_tree = share.object_root == self.root && share.padded_count == self.padded_count();
        is_same_tree && self.layout.regions.iter().all(|region| share.marking.at_least_as_strict_as(&region.marking))
    }

    /// Iterates over the units in document order. Each takes the next free leaves in the region of its marking.
    pub(super) fn iter_placed_units(&self) -> impl Iterator<Item = PlacedUnit<'_>> {
        let mut next_leaves: Vec<u64> = self.layout.regions.iter().map(|region| region.start).collect();

        self.units.iter().zip(&self.layout.unit_regions).map_while(move |(unit, &region)| {
            let next_leaf = next_leaves.get_mut(region as usize)?;
            let first_leaf = *next_leaf;
            *next_leaf += 1 + unit.attributes.len() as u64;
            Some(PlacedUnit { unit, region: region as usize, first_leaf })
        })
    }

    /// Hashes of the maximal hidden subtrees, left to right. `shown` has one flag per unit, followed by one per attribute of that
    /// unit.
    pub(super) fn hash_hidden_subtrees(&self, shown: &[bool]) -> Vec<NodeHash> {
        let mut shown = shown.iter();
        let hidden =
            hash_unit_leaves(self.units, &self.layout, &self.salts, &mut || !shown.next().copied().unwrap_or_default());
        merge_into_subtrees(hidden, &self.frame).into_nodes().into_iter().map(|node| node.hash).collect()
    }
}

/// Hashes the units' leaves and the frame (system and padding leaves), and returns their subtrees in that order.
fn hash_all_leaves(
    units: &Units,
    layout: &TreeLayout,
    salts: &Salts,
    native_digest: &[u8; 32],
) -> (Vec<SubtreeNode>, Vec<SubtreeNode>) {
    let hash_frame = || hash_system_and_padding(layout, salts.clone(), native_digest);
    if layout.leaves < TWO_THREADS_LEAVES_MIN {
        return (hash_unit_leaves(units, layout, salts, &mut || true), hash_frame());
    }

    // The second thread has the frame, and the rest of its half. Only with flat salts is every padding leaf hashed.
    let unit_leaves = (units.len() + units.values()) as u64;
    let hashed_leaves = if matches!(salts, Salts::Flat(_)) { layout.leaves } else { unit_leaves };
    let middle = hashed_leaves / 2;
    let hash_range = |wanted: Range<u64>| {
        if wanted.is_empty() {
            return Vec::new();
        }
        let mut positions = 0..unit_leaves;
        hash_unit_leaves(units, layout, salts, &mut || positions.next().is_some_and(|at| wanted.contains(&at)))
    };
    let hash_second_half = || (hash_range(middle..unit_leaves), hash_frame());

    thread::scope(|scope| {
        let worker = thread::Builder::new().spawn_scoped(scope, hash_second_half);
        let mut nodes = hash_range(0..middle);
        let (later_nodes, frame_nodes) = match worker {
            Ok(worker) => worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)),
            Err(_) => hash_second_half(),
        };
        nodes.extend(later_nodes);
        (nodes, frame_nodes)
    })
}

/// The progress of hashing one marking's region of the tree.
struct RegionProgress {
    nodes: Subtrees,
    next_leaf: u64,
    salts: Salts,
}

impl RegionProgress {
    /// Advances over a unit's own leaf and those of its attributes, and hashes the wanted ones.
    fn hash_wanted_unit_leaves(
        &mut self,
        hasher: &mut LeafHasher,
        unit: &Unit,
        marking: &[u8],
        is_wanted: &mut dyn FnMut() -> bool,
    ) {
        if is_wanted() {
            self.hash_and_push_leaf(hasher, &build_unit_leaf(unit, marking));
        }
        self.next_leaf += 1;

        for Attribute { path, value } in &unit.attributes {
            if is_wanted() {
                self.hash_and_push_leaf(hasher, &LeafContent::Attribute { marking, prefix: path, tail: &[], value });
            }
            self.next_leaf += 1;
        }
    }

    fn hash_and_push_leaf(&mut self, hasher: &mut LeafHasher, content: &LeafContent<'_>) {
        let index = self.next_leaf;
        self.nodes.push_leaf(index, hasher.hash(&self.salts.derive_salt(index), index, content));
    }
}

/// Hashes the leaves of an object's units, and returns them merged into complete subtrees.
///
/// Each unit has one leaf for itself and one per attribute. `is_wanted` is called for each in document order, and
/// says whether to include it.
fn hash_unit_leaves(
    units: &Units,
    layout: &TreeLayout,
    salts: &Salts,
    is_wanted: &mut dyn FnMut() -> bool,
) -> Vec<SubtreeNode> {
    // Units of different regions are interleaved, but each region's units arrive in leaf order.
    let mut progress_by_region = Vec::with_capacity(layout.regions.len());
    for region in &layout.regions {
        let nodes = Subtrees::default();
        progress_by_region.push(RegionProgress { nodes, next_leaf: region.start, salts: salts.clone() });
    }

    let mut hasher = LeafHasher::default();
    for (unit, &region_index) in units.iter().zip(&layout.unit_regions) {
        let Some(region) = layout.regions.get(region_index as usize) else { continue };
        let Some(progress) = progress_by_region.get_mut(region_index as usize) else { continue };
        progress.hash_wanted_unit_leaves(&mut hasher, &unit, &region.encoded, is_wanted);
    }

    progress_by_region.into_iter().flat_map(|progress| progress.nodes.into_nodes()).collect()
}

/// Merges the unit nodes with the padding and system nodes into maximal complete subtrees.
fn merge_into_subtrees(mut nodes: Vec<SubtreeNode>, frame: &[SubtreeNode]) -> Subtrees {
    nodes.extend(frame);
    Subtrees::from_unsorted(nodes)
}

/// Hashes the system leaves and all padding.
fn hash_system_and_padding(layout: &TreeLayout, mut salts: Salts, native_digest: &[u8; 32]) -> Vec<SubtreeNode> {
    let mut hasher = LeafHasher::default();
    let mut nodes = Subtrees::default();
    nodes.push_leaf(0, hasher.hash(&salts.derive_salt(0), 0, &LeafContent::Native(native_digest)));
    nodes.push_leaf(1, hasher.hash(&salts.derive_salt(1), 1, &LeafContent::Order(&layout.order)));

    // Padding fills the space before each region, and after the last.
    let mut end = SYSTEM_LEAVES;
    for (_, region) in layout.regions_in_tree_order() {
        append_padding_hashes(end..region.start, &mut salts, &mut hasher, &mut nodes);
        end = region.start + region.used;
    }
    append_padding_hashes(end..layout.leaves, &mut salts, &mut hasher, &mut nodes);

    nodes.into_nodes()
}

/// Appends the hashes of the padding `leaves` to `nodes`.
fn append_padding_hashes(leaves: Range<u64>, salts: &mut Salts, hasher: &mut LeafHasher, nodes: &mut Subtrees) {
    match salts {
        // A seed tree gives the hash of a whole subtree of padding in one step.
        Salts::Tree(tree) => {
            for node in split_into_subtrees(leaves) {
                let seed = tree.derive_seed(node).expect("the layout puts all padding in the tree");
                nodes.push_and_merge_siblings(SubtreeNode {
                    level: node.level,
                    index: node.index,
                    hash: padding_hash(&seed),
                });
            }
        }
        Salts::Flat(_) => {
            for index in leaves {
                nodes.push_leaf(index, hasher.hash(&salts.derive_salt(index), index, &LeafContent::Padding));
            }
        }
    }
}

impl fmt::Debug for AttributeTree<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AttributeTree({}, {} units, {} leaves)", self.root, self.units.len(), self.padded_count())
    }
}

fn build_unit_leaf<'a>(unit: &'a Unit, marking: &'a [u8]) -> LeafContent<'a> {
    let attributes = unit.attributes.len() as u32;
    LeafContent::Unit { marking, kind: unit.kind, type_name: &unit.type_name, uuid: unit.uuid, attributes }
}

impl PublishedObject {
    /// Collects the fields from an object and its attribute tree.
    pub fn new(object: &CtiObject, tree: &AttributeTree<'_>) -> Self {
        Self {
            uuid: object.uuid,
            version: object.version,
            object_root: tree.object_root(),
            padded_count: tree.padded_count(),
            media_type: object.media_type.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::marking::{Marking, Tlp};
    use crate::object::unit::{PathStep, UnitKind};

    #[test]
    fn two_threads_compute_the_root_that_one_does() {
        let unit = |number: u32| Unit {
            kind: UnitKind::Attribute,
            type_name: "domain".into(),
            uuid: None,
            marking: Marking::new(if number.is_multiple_of(3) { Tlp::Green } else { Tlp::Amber }),
            attributes: vec![Attribute { path: vec![PathStep::Ordinal(number)], value: number.to_string() }],
        };
        for count in [1_601, 3_001] {
            let units: Units = (0..count).map(unit).collect();
            for seed in [AttributeSeed::new([1; 32]), AttributeSeed::tree([1; 32])] {
                let tree = AttributeTree::from_units(&units, [2; 32], seed).unwrap();
                assert!(tree.padded_count() >= TWO_THREADS_LEAVES_MIN);
                assert_eq!(tree.hash_hidden_subtrees(&[]), [NodeHash(tree.object_root().0)]);
            }
        }
    }
}
