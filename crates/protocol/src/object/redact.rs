//! Redaction by anyone who holds a view: needs no key and can only remove.

use super::tree_leaf::{SubtreeNode, Subtrees};
use super::view::read::{DisclosedLeafHasher, compute_root};
use super::view::wire::{SeededLeaves, SeededPartBuilder};
use crate::codec::encode;
use crate::diagnostic::ensure;
use crate::ids::NodeHash;
use crate::object::attribute_tree::AttributeTree;
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::tree_leaf::Salt;
use crate::object::unit::{Attribute, Unit};
use crate::object::view::ViewError;
use crate::object::view::read::{ParsedView, ProofPart, narrow_read_error, read_verified_with_proof};
use crate::object::view::wire::{RedactedPart, UnitOpening, ViewPayload, ViewUnit};

/// Keeps the units for which `keep` returns true, and replaces the others with hashes.
///
/// # Errors
/// The payload does not verify against the share, or nothing is kept ([`ViewError::Empty`]).
pub fn redact(payload: &[u8], share: &PublishShare, keep: &dyn Fn(&Unit) -> bool) -> Result<Vec<u8>, ViewError> {
    redact_attributes(payload, share, &|unit, _| keep(unit))
}

/// Like [`redact`], per attribute. Units left without attributes are dropped. The copy verifies under the same root.
pub fn redact_attributes(
    payload: &[u8],
    share: &PublishShare,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<Vec<u8>, ViewError> {
    let view = narrow_read_error(read_verified_with_proof(payload, share))?;

    // Each leaf of the tree is salted, so that hidden values cannot be guessed. Copies differ in how they carry the
    // salts.
    match &view.proof {
        ProofPart::Full(full) => {
            // Nothing is hidden yet, and one seed yields all salts, so the whole tree can be rebuilt.
            let tree = AttributeTree::from_units(&view.units, full.native_digest, full.seed.clone())?;
            let redacted = tree.view_attributes(&|_, unit, attribute| keep(unit, attribute))?;
            Ok(redacted.to_bytes())
        }
        ProofPart::Explicit(part) => {
            // Already redacted, and each disclosed leaf has its own salt. The callback that supplies salts therefore
            // does nothing. `rest` has the hashes of what was hidden before.
            let redacted = redact_partial_copy(payload, share, &part.rest, &mut |_| Ok(()), keep)?;
            Ok(encode(&redacted))
        }
        ProofPart::Seeded(part) => {
            // Already redacted, in the compact form. Its seeds would also reveal the salts of the leaves that we
            // remove. Expand them to one salt per leaf, redact, and then derive seeds that cover only what remains.
            let leaves = view.locate_seeded_leaves(part, share)?;
            let mut redacted = redact_seeded_copy(payload, share, &part.rest, &leaves, keep)?;
            replace_salts_with_seeds(&mut redacted, &leaves)?;
            Ok(encode(&redacted))
        }
    }
}

/// Redacts a copy whose salts come from the seeds in `leaves`. The result has one explicit salt per leaf.
fn redact_seeded_copy(
    payload: &[u8],
    share: &PublishShare,
    hidden: &[NodeHash],
    leaves: &SeededLeaves,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<ViewPayload, ViewError> {
    let mut attribute_counts = leaves.attributes.iter();
    let mut salts = leaves.derive_salts();
    let mut supply_salts = |unit: &mut ViewUnit| {
        let count = attribute_counts.next().ok_or(ViewError::SeedCount)?;
        assign_indices_and_salts(unit, *count, &mut salts).ok_or(ViewError::SeedCount)
    };

    redact_partial_copy(payload, share, hidden, &mut supply_salts, keep)
}

/// Gives a unit the next indices and salts. `attributes` counts its withheld attributes too.
fn assign_indices_and_salts(
    unit: &mut ViewUnit,
    attributes: u32,
    salts: &mut impl Iterator<Item = (u64, Salt)>,
) -> Option<()> {
    let (first, salt) = salts.next()?;
    unit.opening = Some(UnitOpening { index: first, salt: salt.into(), attributes });
    for leaf in &mut unit.leaves {
        let (index, salt) = salts.next()?;
        leaf.opened = Some(((index - first - 1) as u32, salt.into()));
    }
    Some(())
}

/// Converts a copy with explicit salts, given the seeds of the copy that it was cut from.
fn replace_salts_with_seeds(payload: &mut ViewPayload, source: &SeededLeaves) -> Result<(), ViewError> {
    let mut part = SeededPartBuilder::new();
    for unit in &mut payload.units {
        let opening = unit.opening.take().ok_or(ViewError::Form)?;
        let mut shown = vec![false; opening.attributes as usize];
        for (offset, _) in unit.leaves.iter_mut().filter_map(|leaf| leaf.opened.take()) {
            *shown.get_mut(offset as usize).ok_or(ViewError::Index)? = true;
        }
        part.add_unit(opening.index, &shown);
    }

    let rest = payload.redacted.take().ok_or(ViewError::Form)?.rest;
    payload.seeded = Some(part.finish(&source.seeds, rest)?);
    Ok(())
}

/// Redacts an already redacted copy further, merging the removed leaves into its `hidden` subtrees. The result has explicit salts,
/// which `supply_salts` must add to units that lack them.
fn redact_partial_copy(
    payload: &[u8],
    share: &PublishShare,
    hidden: &[NodeHash],
    supply_salts: &mut dyn FnMut(&mut ViewUnit) -> Result<(), ViewError>,
    keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
) -> Result<ViewPayload, ViewError> {
    let mut redactor = Redactor::new(share.padded_count);
    narrow_read_error(ParsedView::read(payload, |unit, markings| {
        let mut unit = unit.clone();
        supply_salts(&mut unit)?;
        redactor.redact_unit(&unit, markings, keep)
    }))?;

    redactor.finish(share.depth(), hidden)
}

/// Sorts the leaves of a redacted copy into those that stay and those that become hashes.
struct Redactor {
    hasher: DisclosedLeafHasher,
    /// All leaves that the source discloses.
    source_leaves: Subtrees,
    /// The nodes that the result hides, in any order.
    hidden_nodes: Vec<SubtreeNode>,
    /// The units of the result.
    units: Vec<ViewUnit>,
    /// The marking table of the result.
    markings: Vec<Marking>,
}

impl Redactor {
    fn new(tree_leaves: u64) -> Self {
        Self {
            hasher: DisclosedLeafHasher::new(tree_leaves),
            source_leaves: Subtrees::default(),
            hidden_nodes: Vec::new(),
            units: Vec::new(),
            markings: Vec::new(),
        }
    }

    /// Copies the parts of a unit that `keep` selects to the result, and records the leaf hashes of the other parts.
    fn redact_unit(
        &mut self,
        source: &ViewUnit,
        source_markings: &[Marking],
        keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool,
    ) -> Result<(), ViewError> {
        let marking = source_markings.get(source.marking as usize).ok_or(ViewError::MarkingTable)?;
        let unit = source.clone().into_unit(marking.clone());

        let (is_shown, attribute_flags) = compute_keep_flags(&unit, keep);
        if is_shown {
            self.append_filtered_unit(source, marking, &attribute_flags);
        }

        // The hasher reports the unit's own leaf first, and then one leaf per attribute.
        let mut leaf_flags = std::iter::once(is_shown).chain(attribute_flags);
        self.hasher.hash_unit(source, source_markings, &mut |index, hash| {
            self.source_leaves.push_leaf(index, hash);
            if leaf_flags.next() == Some(false) {
                self.hidden_nodes.push(SubtreeNode { level: 0, index, hash });
            }
        })
    }

    /// Adds a unit to the result, with the attributes whose flag is set.
    fn append_filtered_unit(&mut self, source: &ViewUnit, marking: &Marking, attribute_flags: &[bool]) {
        let marking_number = match self.markings.iter().position(|known| known == marking) {
            Some(number) => number,
            None => {
                self.markings.push(marking.clone());
                self.markings.len() - 1
            }
        };

        let mut leaves = Vec::new();
        for (leaf, &is_shown) in source.leaves.iter().zip(attribute_flags) {
            if is_shown {
                leaves.push(leaf.clone());
            }
        }
        self.units.push(ViewUnit { leaves, marking: marking_number as u32, ..source.clone() });
    }

    /// Builds the payload. `source_hidden` are the hashes of the subtrees that the source already hid.
    fn finish(mut self, depth: u8, source_hidden: &[NodeHash]) -> Result<ViewPayload, ViewError> {
        ensure(!self.units.is_empty(), ViewError::Empty)?;

        // Those hashes come without positions. Computing the root asks for each in turn, and so reveals where it lies.
        let mut hashes = source_hidden.iter().copied();
        compute_root(depth, self.source_leaves.as_slice(), &mut |level, index| {
            let hash = hashes.next()?;
            self.hidden_nodes.push(SubtreeNode { level, index, hash });
            Some(hash)
        })?;

        let merged = Subtrees::from_unsorted(self.hidden_nodes);
        let rest = merged.as_slice().iter().map(|node| node.hash).collect();
        let redacted = Some(RedactedPart { rest });
        Ok(ViewPayload { markings: self.markings, units: self.units, full: None, redacted, seeded: None })
    }
}

/// Returns whether a unit stays in the redacted copy, and whether each of its attributes does.
fn compute_keep_flags(unit: &Unit, keep: &dyn Fn(&Unit, Option<&Attribute>) -> bool) -> (bool, Vec<bool>) {
    let is_selected = keep(unit, None);
    let attribute_flags: Vec<bool> =
        unit.attributes.iter().map(|attribute| is_selected && keep(unit, Some(attribute))).collect();

    // A unit that loses all its attributes is removed too.
    let is_shown = is_selected && (attribute_flags.is_empty() || attribute_flags.contains(&true));
    (is_shown, attribute_flags)
}
