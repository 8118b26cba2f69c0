//! The attribute tree: a salted Merkle tree over all attributes of one object version.
//!
//! The origin builds it once; every view of the version discloses a part of the same tree, under the same root. Nodes are
//! not kept: the root needs each leaf once, and a view only the leaves that it hides.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::{panic, thread};

use crate::ids::{NodeHash, ObjectRoot};
use crate::object::cti::CtiObject;
use crate::object::layout::{ObjectError, SYSTEM_LEAVES, TreeLayout};
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::seed_tree::{cover, padding_hash};
use crate::object::subtrees::{SubtreeNode, Subtrees};
pub use crate::object::tree_leaf::AttributeSeed;
use crate::object::tree_leaf::{LeafContent, LeafHasher, Salts};
use crate::object::unit::{Attribute, Unit};
use crate::object::units::Units;

/// From this many leaves on, a second thread hashes the padding of flat salts while the first hashes the units.
const TWO_THREADS_LEAVES_MIN: u64 = 1 << 13;

/// A writer that counts bytes and buffers them up to `KEPT_BYTES_MAX`.
#[derive(Default)]
pub(super) struct EncodedViewBuffer {
    pub(super) len: u64,
    pub(super) kept: Option<Vec<u8>>,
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
        let layout = TreeLayout::of(units)?;
        let salts = Salts::new(&seed, layout.leaves);
        let hash_frame = || frame(&layout, salts.clone(), &native_digest);
        let (nodes, frame) = thread::scope(|scope| {
            let is_large = !seed.is_tree() && layout.leaves >= TWO_THREADS_LEAVES_MIN;
            let helper = is_large.then(|| thread::Builder::new().spawn_scoped(scope, hash_frame).ok()).flatten();
            let nodes = unit_nodes(units, &layout, &salts, &mut || true);
            let frame = helper.map(|helper| helper.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
            (nodes, frame.unwrap_or_else(hash_frame))
        });
        let root = join(nodes, &frame).as_slice().first().expect("a tree has at least the system leaves").hash;
        Ok(Self { units, native_digest, seed, salts, layout, frame, root: ObjectRoot(root.0), full: OnceLock::new() })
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
    pub(crate) fn is_published_by(&self, share: &PublishShare) -> bool {
        let is_it = share.object_root == self.root && share.padded_count == self.padded_count();
        is_it && self.layout.regions.iter().all(|region| share.marking.at_least_as_strict_as(&region.marking))
    }

    /// Hashes of the maximal hidden subtrees, left to right. `shown` has one flag per unit, followed by one per attribute of that
    /// unit.
    pub(super) fn hidden(&self, shown: &[bool]) -> Vec<NodeHash> {
        let mut shown = shown.iter();
        let hidden =
            unit_nodes(self.units, &self.layout, &self.salts, &mut || !shown.next().copied().unwrap_or_default());
        join(hidden, &self.frame).into_nodes().into_iter().map(|node| node.hash).collect()
    }
}

/// Hashes the unit and attribute leaves selected by `is_wanted`, which is called in document order.
fn unit_nodes(
    units: &Units,
    layout: &TreeLayout,
    salts: &Salts,
    is_wanted: &mut dyn FnMut() -> bool,
) -> Vec<SubtreeNode> {
    let mut hasher = LeafHasher::default();
    // Units of different regions are interleaved, but each region's units arrive in leaf order.
    let mut regions: Vec<(Subtrees, u64, Salts)> =
        layout.regions.iter().map(|region| (Subtrees::default(), region.start, salts.clone())).collect();
    for (unit, number) in units.iter().zip(&layout.of_units) {
        let number = *number as usize;
        let (Some((nodes, next, salts)), Some(region)) = (regions.get_mut(number), layout.regions.get(number)) else {
            continue;
        };
        let mut put = |content: &LeafContent<'_>| {
            if is_wanted() {
                nodes.push_leaf(*next, hasher.hash(&salts.at(*next), *next, content));
            }
            *next += 1;
        };
        let marking = region.encoded.as_slice();
        put(&unit_leaf(&unit, marking));
        for Attribute { path, value } in &unit.attributes {
            put(&LeafContent::Attribute { marking, prefix: path, tail: &[], value });
        }
    }
    regions.into_iter().flat_map(|(nodes, ..)| nodes.into_nodes()).collect()
}

/// Merges the unit nodes with the padding and system nodes into maximal complete subtrees.
fn join(mut nodes: Vec<SubtreeNode>, frame: &[SubtreeNode]) -> Subtrees {
    nodes.extend(frame);
    nodes.sort_unstable_by_key(SubtreeNode::start);
    let mut all = Subtrees::default();
    nodes.into_iter().for_each(|node| all.push(node));
    all
}

/// Hashes the system leaves and all padding.
fn frame(layout: &TreeLayout, mut salts: Salts, native_digest: &[u8; 32]) -> Vec<SubtreeNode> {
    let mut hasher = LeafHasher::default();
    let mut nodes = Subtrees::default();
    nodes.push_leaf(0, hasher.hash(&salts.at(0), 0, &LeafContent::Native(native_digest)));
    nodes.push_leaf(1, hasher.hash(&salts.at(1), 1, &LeafContent::Order(&layout.order)));
    let mut pad = |leaves: Range<u64>| {
        if let Salts::Tree(tree) = &mut salts {
            for node in cover(leaves) {
                let seed = tree.seed(node).expect("the layout puts all padding in the tree");
                nodes.push(SubtreeNode { level: node.level, index: node.index, hash: padding_hash(&seed) });
            }
        } else {
            leaves
                .for_each(|index| nodes.push_leaf(index, hasher.hash(&salts.at(index), index, &LeafContent::Padding)));
        }
    };
    let mut end = SYSTEM_LEAVES;
    for (_, region) in layout.in_tree_order() {
        pad(end..region.start);
        end = region.start + region.used;
    }
    pad(end..layout.leaves);
    nodes.into_nodes()
}

impl std::fmt::Debug for AttributeTree<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AttributeTree({}, {} units, {} leaves)", self.root, self.units.len(), self.padded_count())
    }
}

fn unit_leaf<'a>(unit: &'a Unit, marking: &'a [u8]) -> LeafContent<'a> {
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
