//! Reads incoming payloads unit by unit, and verifies them against their PUBLISH record.

use std::collections::BTreeSet;
use std::io::Read;
use std::ops::Range;

use super::error::ViewError;
use super::wire::{
    CborItemReader, FULL, FullPart, MARKINGS, REDACTED, RedactedPart, SEEDED, SeededLeaves, SeededPart, TREE_FULL,
    UNITS, ViewUnit,
};
use super::{ReadError, VerifiedView};
use crate::codec::{CodecError, encode};
use crate::diagnostic::ensure;
use crate::ids::{NodeHash, ObjectRoot};
use crate::limits::{ATTRIBUTES_MAX, EXTENSION_KEY_MIN, OBJECT_MARKINGS_MAX, PATH_STEPS_MAX, UNIT_TYPE_BYTES_MAX};
use crate::object::attribute_tree::AttributeTree;
use crate::object::coarser::{self, ValueNeeded};
use crate::object::layout::{ObjectError, PathSizeBudget, SYSTEM_LEAVES, check_distinct_paths};
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::tree_leaf::{LeafContent, LeafHasher, SubtreeNode, Subtrees, hash_parent};
use crate::object::unit::{Attribute, Unit};
use crate::object::units::Units;

/// Verifies a received payload against its PUBLISH log record.
///
/// # Errors
/// A [`ViewError`] for anything that the originator did not commit to, and for a share whose marking is weaker than
/// that of a unit.
pub fn verify(payload: &[u8], share: &PublishShare) -> Result<VerifiedView, ViewError> {
    narrow_read_error(read(payload, share))
}

/// [`verify`] for a payload that need not be in memory.
///
/// # Errors
/// As [`verify`], or an I/O error.
pub fn read(payload: impl Read, share: &PublishShare) -> Result<VerifiedView, ReadError> {
    Ok(read_verified_with_proof(payload, share)?.into_verified(share))
}

/// [`read`], but keeps the proof.
pub(in crate::object) fn read_verified_with_proof(
    payload: impl Read,
    share: &PublishShare,
) -> Result<ParsedView, ReadError> {
    let mut openings = DisclosedLeafHasher::new(share.padded_count);
    let mut disclosed = Subtrees::default();
    let parsed = ParsedView::read(payload, |unit, markings| {
        openings.hash_unit(unit, markings, &mut |index, hash| disclosed.push_leaf(index, hash))
    })?;
    parsed.verify_markings_and_root(share, openings.hashed_units, &disclosed)?;
    Ok(parsed)
}

/// Reads a payload that [`read`] accepted with this share before.
pub(in crate::object) fn read_without_verifying(
    payload: impl Read,
    share: &PublishShare,
) -> Result<VerifiedView, ReadError> {
    Ok(ParsedView::from_items(CborItemReader::from_canonical(payload), |_, _| Ok(()))?.into_verified(share))
}

/// Narrows the error type for an in-memory source, which cannot have I/O errors.
pub(in crate::object) fn narrow_read_error<T>(read: Result<T, ReadError>) -> Result<T, ViewError> {
    read.map_err(|error| match error {
        ReadError::View(error) => error,
        ReadError::Source(_) => ViewError::Empty,
    })
}

/// A parsed payload that is canonical and within limits. Parsing alone verifies nothing.
pub(in crate::object) struct ParsedView {
    markings: Vec<Marking>,
    pub(in crate::object) units: Units,
    shapes: Vec<UnitShape>,
    pub(in crate::object) proof: ProofPart,
}

/// What verification needs to know about a unit's wire form.
struct UnitShape {
    marking_number: u32,
    disclosed_attributes: u32,
}

/// The part of a payload that ties its units to the root.
pub(in crate::object) enum ProofPart {
    Full(FullPart),
    Explicit(RedactedPart),
    Seeded(SeededPart),
}

impl ParsedView {
    /// Parses the payload, calling `visit` with each wire-format unit and the marking table.
    pub(in crate::object) fn read(
        payload: impl Read,
        visit: impl FnMut(&ViewUnit, &[Marking]) -> Result<(), ViewError>,
    ) -> Result<Self, ReadError> {
        Self::from_items(CborItemReader::new(payload), visit)
    }

    /// Parses a payload, which is a CBOR map of the marking table, the units and one proof, in that order.
    fn from_items(
        mut payload: CborItemReader<impl Read>,
        mut visit: impl FnMut(&ViewUnit, &[Marking]) -> Result<(), ViewError>,
    ) -> Result<Self, ReadError> {
        let entries = payload.read_map_len()?;
        let unknown_content = || ViewError::Codec(CodecError::UnknownContent);

        if entries < 1 || payload.decode_item::<u64>()? != MARKINGS {
            return Err(unknown_content().into());
        }
        let markings = read_markings(&mut payload)?;

        if entries < 2 || payload.decode_item::<u64>()? != UNITS {
            return Err(unknown_content().into());
        }
        let (units, shapes) = read_units(&mut payload, &markings, &mut visit)?;

        let proof = read_proof(payload, entries - 2)?;
        Ok(Self { markings, units, shapes, proof })
    }

    /// Verifies that this view's Merkle root and markings agree with the PUBLISH record `share`.
    ///
    /// `salted_units` counts the units that came with explicit salts, and `disclosed` holds the hashes of their
    /// leaves.
    fn verify_markings_and_root(
        &self,
        share: &PublishShare,
        salted_units: usize,
        disclosed: &Subtrees,
    ) -> Result<(), ViewError> {
        // Every marking belongs to a unit, so the share's marking must be at least as strict as each.
        if self.markings.iter().any(|marking| !share.marking.at_least_as_strict_as(marking)) {
            return Err(ViewError::ShareMarkingTooWeak);
        }

        // An explicit proof needs salts on every unit. The other two derive them from seeds, and allow none.
        let root = match &self.proof {
            ProofPart::Full(full) if salted_units == 0 => self.check_size_and_compute_root(share, full)?,
            ProofPart::Explicit(part) if salted_units == self.units.len() => {
                self.validate_and_compute_redacted_root(share, disclosed, &part.rest)?
            }
            ProofPart::Seeded(part) if salted_units == 0 => {
                let disclosed = self.hash_seeded_leaves(&self.locate_seeded_leaves(part, share)?)?;
                self.validate_and_compute_redacted_root(share, &disclosed, &part.rest)?
            }
            _ => return Err(ViewError::Form),
        };

        ensure(root == share.object_root, ViewError::Root)
    }

    /// Rebuilds the tree of an unredacted copy, checks its size against `share`, and returns its root.
    fn check_size_and_compute_root(&self, share: &PublishShare, full: &FullPart) -> Result<ObjectRoot, ViewError> {
        let tree = AttributeTree::from_units(&self.units, full.native_digest, full.seed.clone())?;
        if tree.padded_count() != share.padded_count {
            return Err(ViewError::PaddedCount { found: tree.padded_count(), expected: share.padded_count });
        }
        Ok(tree.object_root())
    }

    fn validate_and_compute_redacted_root(
        &self,
        share: &PublishShare,
        disclosed: &Subtrees,
        rest: &[NodeHash],
    ) -> Result<ObjectRoot, ViewError> {
        check_distinct_paths(&self.units)?;
        if !self.units.iter().all(|unit| coarser::are_generalised_values_valid(&unit, ValueNeeded::No)) {
            return Err(ViewError::Object(ObjectError::CoarserForm));
        }

        let mut rest = rest.iter().copied();
        let root = compute_root(share.depth(), disclosed.as_slice(), &mut |_, _| rest.next())?;
        if rest.next().is_some() { Err(ViewError::RestCount) } else { Ok(root) }
    }

    /// Places the units in the tree as `part` says.
    pub(in crate::object) fn locate_seeded_leaves(
        &self,
        part: &SeededPart,
        share: &PublishShare,
    ) -> Result<SeededLeaves, ViewError> {
        SeededLeaves::new(part, self.shapes.iter().map(|shape| shape.disclosed_attributes), share.padded_count)
    }

    /// Hashes the disclosed leaves of a redacted copy, with the indices and salts that its seeds give.
    fn hash_seeded_leaves(&self, leaves: &SeededLeaves) -> Result<Subtrees, ViewError> {
        let markings: Vec<Vec<u8>> = self.markings.iter().map(encode).collect();
        let mut hasher = LeafHasher::default();
        let mut disclosed = Subtrees::default();
        let mut salts = leaves.derive_salts();

        for ((unit, shape), &attributes) in self.units.iter().zip(&self.shapes).zip(&leaves.attributes) {
            let marking = markings.get(shape.marking_number as usize).ok_or(ViewError::MarkingTable)?;

            // The unit's own leaf commits to the number of all its attributes, withheld ones included.
            let Unit { kind, ref type_name, uuid, .. } = *unit;
            let content = LeafContent::Unit { marking, kind, type_name, uuid, attributes };
            let (index, salt) = salts.next().ok_or(ViewError::SeedCount)?;
            disclosed.push_leaf(index, hasher.hash(&salt, index, &content));

            for Attribute { path, value } in &unit.attributes {
                let content = LeafContent::Attribute { marking, prefix: path, tail: &[], value };
                let (index, salt) = salts.next().ok_or(ViewError::SeedCount)?;
                disclosed.push_leaf(index, hasher.hash(&salt, index, &content));
            }
        }

        Ok(disclosed)
    }

    fn into_verified(self, share: &PublishShare) -> VerifiedView {
        let full = match self.proof {
            ProofPart::Full(full) => Some(full),
            ProofPart::Explicit(_) | ProofPart::Seeded(_) => None,
        };
        VerifiedView { share: share.clone(), units: self.units, full }
    }
}

/// Reads the marking table. Checks the count first, because a marking of three bytes needs about a hundred in memory.
fn read_markings(payload: &mut CborItemReader<impl Read>) -> Result<Vec<Marking>, ReadError> {
    let number = payload.read_array_len()?;
    if number > OBJECT_MARKINGS_MAX as u64 {
        return Err(ViewError::from(ObjectError::TooManyMarkings).into());
    }
    (0..number).map(|_| payload.decode_item()).collect()
}

/// Reads the units (records) of a received document within the size limits, and calls `visit` with each. Returns
/// the units, and for each the two numbers that verification needs later (its shape).
///
/// A unit refers to its handling rules by an index into `markings`. So that a document has only one encoding, the
/// entries of that table must be distinct, all used, and in order of first use.
fn read_units(
    payload: &mut CborItemReader<impl Read>,
    markings: &[Marking],
    mut visit: impl FnMut(&ViewUnit, &[Marking]) -> Result<(), ViewError>,
) -> Result<(Units, Vec<UnitShape>), ReadError> {
    let mut validator = UnitValidator::new(markings);
    let mut units = Units::default();
    let mut shapes = Vec::new();

    for _ in 0..payload.read_array_len()? {
        let unit: ViewUnit = payload.decode_item()?;
        check_limits(&unit, &units)?;
        validator.add_and_check_expanded_size(&unit)?;
        let marking = validator.check_and_record_marking_use(unit.marking)?;

        // The visitor sees the unit as it was sent. Only then is it expanded.
        visit(&unit, markings)?;
        shapes.push(UnitShape { marking_number: unit.marking, disclosed_attributes: unit.leaves.len() as u32 });
        units.push(unit.into_unit(marking));
    }

    // A document needs at least one unit, and its table must have no unused or repeated marking.
    ensure(!units.is_empty(), ViewError::Empty)?;
    check_marking_table(markings, validator.markings_used)?;
    Ok((units, shapes))
}

/// Checks the rules that span all units of a payload.
struct UnitValidator<'m> {
    markings: &'m [Marking],
    /// The encoded length of each marking.
    marking_sizes: Vec<usize>,
    markings_used: u32,
    budget: PathSizeBudget,
}

impl<'m> UnitValidator<'m> {
    fn new(markings: &'m [Marking]) -> Self {
        let marking_sizes = markings.iter().map(|marking| encode(marking).len()).collect();
        Self { markings, marking_sizes, markings_used: 0, budget: PathSizeBudget::default() }
    }

    /// Paths are sent abbreviated, so a small payload could expand to a huge one. Call this before expanding `unit`.
    fn add_and_check_expanded_size(&mut self, unit: &ViewUnit) -> Result<(), ViewError> {
        let marking_bytes = *self.marking_sizes.get(unit.marking as usize).ok_or(ViewError::MarkingTable)?;
        Ok(self.budget.add_and_check_limits(unit.leaves.len(), unit.expanded_paths_size(), marking_bytes)?)
    }

    /// Returns marking `number` if it keeps the order of first use: after 0 and 1, a unit may have 0, 1 or 2, but not 3.
    fn check_and_record_marking_use(&mut self, number: u32) -> Result<Marking, ViewError> {
        ensure(number <= self.markings_used, ViewError::MarkingTable)?;
        self.markings_used = self.markings_used.max(number + 1);
        self.markings.get(number as usize).cloned().ok_or(ViewError::MarkingTable)
    }
}

/// Checks that the table of markings has no unused and no repeated entry.
fn check_marking_table(markings: &[Marking], markings_used: u32) -> Result<(), ViewError> {
    let distinct: BTreeSet<&Marking> = markings.iter().collect();
    ensure(markings_used as usize == markings.len(), ViewError::MarkingTable)?;
    ensure(distinct.len() == markings.len(), ViewError::MarkingTable)
}

/// Reads the end of a received document, and returns its proof: what the reader needs, besides the content, to
/// recompute the document's Merkle root.
///
/// The document is a CBOR map that has been read up to its content (key `UNITS`), with `entries` entries left.
/// Exactly one of them must be a proof, and all others extensions.
fn read_proof(mut payload: CborItemReader<impl Read>, entries: u64) -> Result<ProofPart, ReadError> {
    let mut proofs = Vec::new();
    let mut previous_key = UNITS;

    for _ in 0..entries {
        // The keys of a canonical map strictly ascend.
        let key: u64 = payload.decode_item()?;
        ensure(key > previous_key, ViewError::Codec(CodecError::UnknownContent))?;
        previous_key = key;

        if key >= EXTENSION_KEY_MIN {
            // Later versions may add optional entries in this range.
            payload.read_raw_item()?;
        } else {
            proofs.push(decode_proof_part(&mut payload, key)?);
        }
    }
    payload.expect_end()?;

    // Refuse a document with no proof, or with several.
    match proofs.pop() {
        Some(proof) if proofs.is_empty() => Ok(proof),
        _ => Err(ViewError::Form.into()),
    }
}

/// Decodes the kind of proof that the map key `key` announces.
fn decode_proof_part(payload: &mut CborItemReader<impl Read>, key: u64) -> Result<ProofPart, ReadError> {
    match key {
        FULL => Ok(ProofPart::Full(payload.decode_item()?)),
        REDACTED => Ok(ProofPart::Explicit(payload.decode_item()?)),
        TREE_FULL => Ok(ProofPart::Full(payload.decode_item::<FullPart>()?.with_seed_tree())),
        SEEDED => Ok(ProofPart::Seeded(payload.decode_item()?)),
        _ => Err(ViewError::Codec(CodecError::UnknownContent).into()),
    }
}

fn check_limits(unit: &ViewUnit, before: &Units) -> Result<(), ViewError> {
    let attributes = before.len() + before.values() + unit.leaves.len() + 1;
    if attributes > ATTRIBUTES_MAX {
        return Err(ViewError::TooMany(attributes));
    }
    if unit.type_name.len() > UNIT_TYPE_BYTES_MAX {
        return Err(ViewError::TypeName(unit.type_name.len()));
    }
    let steps = unit.leaves.iter().map(|leaf| unit.prefix.len() + leaf.tail.len()).max().unwrap_or_default();
    if steps > PATH_STEPS_MAX { Err(ViewError::Path(steps)) } else { Ok(()) }
}

/// Hashes the disclosed leaves of a redacted copy, checking that indices ascend and stay within their unit's range.
pub(in crate::object) struct DisclosedLeafHasher {
    hasher: LeafHasher,
    tree_leaves: u64,
    /// The first leaf that the next unit may have.
    next_leaf: u64,
    /// The encoded markings, filled on first use.
    encoded_markings: Vec<Vec<u8>>,
    /// The number of units hashed so far.
    hashed_units: usize,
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
