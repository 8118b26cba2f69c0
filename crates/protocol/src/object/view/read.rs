//! Reads incoming payloads unit by unit, and verifies them against their PUBLISH record.

use std::collections::BTreeSet;
use std::io::Read;

use super::items::CborItemReader;
use super::seeded::SeededLeaves;
use super::wire::{FULL, FullPart, MARKINGS, REDACTED, RedactedPart, SEEDED, SeededPart, TREE_FULL, UNITS, ViewUnit};
use super::{ReadError, VerifiedView, ViewError};
use crate::codec::{CodecError, encode};
use crate::ids::{NodeHash, ObjectRoot};
use crate::limits::{ATTRIBUTES_MAX, EXTENSION_KEY_MIN, OBJECT_MARKINGS_MAX, PATH_STEPS_MAX, UNIT_TYPE_BYTES_MAX};
use crate::object::attribute_tree::AttributeTree;
use crate::object::coarser::{self, ValueNeeded};
use crate::object::layout::{ObjectError, PathSizeBudget, SYSTEM_LEAVES, check_distinct_paths};
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::subtrees::{SubtreeNode, Subtrees};
use crate::object::tree_leaf::{LeafContent, LeafHasher, parent};
use crate::object::unit::Attribute;
use crate::object::units::Units;

/// Verifies a received payload against its PUBLISH log record.
///
/// # Errors
/// A [`ViewError`] for anything that the originator did not commit to, and for a share whose marking is weaker than
/// that of a unit.
pub fn verify(payload: &[u8], share: &PublishShare) -> Result<VerifiedView, ViewError> {
    in_memory(read(payload, share))
}

/// [`verify`] for a payload that need not be in memory.
///
/// # Errors
/// As [`verify`], or an I/O error.
pub fn read(payload: impl Read, share: &PublishShare) -> Result<VerifiedView, ReadError> {
    Ok(read_checked(payload, share)?.into_verified(share))
}

/// [`read`], but keeps the proof.
pub(in crate::object) fn read_checked(payload: impl Read, share: &PublishShare) -> Result<ParsedView, ReadError> {
    let mut openings = DisclosedLeafHasher::new(share.padded_count);
    let mut disclosed = Subtrees::default();
    let parsed = ParsedView::read(payload, |unit, markings| {
        openings.open(unit, markings, &mut |index, hash| disclosed.push_leaf(index, hash))
    })?;
    parsed.check(share, openings.units, &disclosed)?;
    Ok(parsed)
}

/// Reads a payload that [`read`] accepted with this share before.
pub(in crate::object) fn read_again(payload: impl Read, share: &PublishShare) -> Result<VerifiedView, ReadError> {
    Ok(ParsedView::of_items(CborItemReader::of_canonical(payload), |_, _| Ok(()))?.into_verified(share))
}

/// Narrows the error type for an in-memory source, which cannot have I/O errors.
pub(in crate::object) fn in_memory<T>(read: Result<T, ReadError>) -> Result<T, ViewError> {
    read.map_err(|error| match error {
        ReadError::View(error) => error,
        ReadError::Source(_) => ViewError::Empty,
    })
}

/// A parsed payload that is canonical and within limits. Parsing alone verifies nothing.
pub(in crate::object) struct ParsedView {
    markings: Vec<Marking>,
    pub(in crate::object) units: Units,
    /// For each unit, the number of its marking and how many attributes it shows.
    shapes: Vec<(u32, u32)>,
    pub(in crate::object) proof: ProofPart,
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
        Self::of_items(CborItemReader::new(payload), visit)
    }

    fn of_items(
        mut payload: CborItemReader<impl Read>,
        mut visit: impl FnMut(&ViewUnit, &[Marking]) -> Result<(), ViewError>,
    ) -> Result<Self, ReadError> {
        let mut entries = payload.map()?;
        let mut key = |payload: &mut CborItemReader<_>| match entries.checked_sub(1) {
            Some(left) => {
                entries = left;
                payload.item::<u64>().map(Some)
            }
            None => Ok(None),
        };
        let unknown = || ReadError::from(ViewError::Codec(CodecError::UnknownContent));
        if key(&mut payload)? != Some(MARKINGS) {
            return Err(unknown());
        }
        let markings = markings(&mut payload)?;
        if key(&mut payload)? != Some(UNITS) {
            return Err(unknown());
        }
        let mut units = Units::default();
        let mut paths = PathSizeBudget::default();
        let lengths: Vec<usize> = markings.iter().map(|marking| encode(marking).len()).collect();
        let mut next = 0;
        let mut shapes = Vec::new();
        for _ in 0..payload.array()? {
            let unit: ViewUnit = payload.item()?;
            check_limits(&unit, &units)?;
            let marking_bytes = *lengths.get(unit.marking as usize).ok_or(ViewError::MarkingTable)?;
            paths.add(unit.leaves.len(), unit.paths_bytes(), marking_bytes).map_err(ViewError::from)?;
            // In a canonical table, markings are distinct, all used, and in order of first use.
            if unit.marking > next {
                return Err(ViewError::MarkingTable.into());
            }
            next = next.max(unit.marking + 1);
            let marking = markings.get(unit.marking as usize).ok_or(ViewError::MarkingTable)?.clone();
            visit(&unit, &markings)?;
            shapes.push((unit.marking, unit.leaves.len() as u32));
            units.push(unit.into_unit(marking));
        }
        if units.is_empty() {
            return Err(ViewError::Empty.into());
        }
        let distinct: BTreeSet<&Marking> = markings.iter().collect();
        if next as usize != markings.len() || distinct.len() != markings.len() {
            return Err(ViewError::MarkingTable.into());
        }
        let mut proofs = Vec::new();
        let mut last = UNITS;
        while let Some(key) = key(&mut payload)? {
            match key {
                FULL if last < key => proofs.push(ProofPart::Full(payload.item()?)),
                REDACTED if last < key => proofs.push(ProofPart::Explicit(payload.item()?)),
                TREE_FULL if last < key => proofs.push(ProofPart::Full(payload.item::<FullPart>()?.with_seed_tree())),
                SEEDED if last < key => proofs.push(ProofPart::Seeded(payload.item()?)),
                EXTENSION_KEY_MIN.. if last < key => payload.pass()?,
                _ => return Err(unknown()),
            }
            last = key;
        }
        payload.end()?;
        let proof = proofs.pop().filter(|_| proofs.is_empty()).ok_or(ViewError::Form)?;
        Ok(Self { markings, units, shapes, proof })
    }

    /// Verifies the payload against `share`. `opened` counts the units with an opening; `disclosed` holds their subtree hashes.
    fn check(&self, share: &PublishShare, opened: usize, disclosed: &Subtrees) -> Result<(), ViewError> {
        // Every marking belongs to a unit, so the share's marking must be at least as strict as each.
        if self.markings.iter().any(|marking| !share.marking.at_least_as_strict_as(marking)) {
            return Err(ViewError::ShareMarkingTooWeak);
        }
        let root = match &self.proof {
            ProofPart::Full(full) if opened == 0 => {
                let tree = AttributeTree::from_units(&self.units, full.native_digest, full.seed.clone())?;
                if tree.padded_count() != share.padded_count {
                    return Err(ViewError::PaddedCount { found: tree.padded_count(), expected: share.padded_count });
                }
                tree.object_root()
            }
            ProofPart::Explicit(part) if opened == self.units.len() => {
                self.redacted_root(share, disclosed, &part.rest)?
            }
            ProofPart::Seeded(part) if opened == 0 => {
                let disclosed = self.hash_seeded(&self.seeded_leaves(part, share)?)?;
                self.redacted_root(share, &disclosed, &part.rest)?
            }
            _ => return Err(ViewError::Form),
        };
        if root == share.object_root { Ok(()) } else { Err(ViewError::Root) }
    }

    fn redacted_root(
        &self,
        share: &PublishShare,
        disclosed: &Subtrees,
        rest: &[NodeHash],
    ) -> Result<ObjectRoot, ViewError> {
        check_distinct_paths(&self.units)?;
        if !self.units.iter().all(|unit| coarser::are_consistent(&unit, ValueNeeded::No)) {
            return Err(ViewError::Object(ObjectError::CoarserForm));
        }
        let mut rest = rest.iter().copied();
        let root = fold(share.depth(), disclosed.as_slice(), &mut |_, _| rest.next())?;
        if rest.next().is_some() { Err(ViewError::RestCount) } else { Ok(root) }
    }

    /// Places the units in the tree as `part` says.
    pub(in crate::object) fn seeded_leaves(
        &self,
        part: &SeededPart,
        share: &PublishShare,
    ) -> Result<SeededLeaves, ViewError> {
        SeededLeaves::new(part, self.shapes.iter().map(|(_, shown)| *shown), share.padded_count)
    }

    fn hash_seeded(&self, leaves: &SeededLeaves) -> Result<Subtrees, ViewError> {
        let markings: Vec<Vec<u8>> = self.markings.iter().map(encode).collect();
        let mut hasher = LeafHasher::default();
        let mut disclosed = Subtrees::default();
        let mut salts = leaves.salts();
        let mut put = |content: &LeafContent<'_>| -> Result<(), ViewError> {
            let (index, salt) = salts.next().ok_or(ViewError::SeedCount)?;
            disclosed.push_leaf(index, hasher.hash(&salt, index, content));
            Ok(())
        };
        for ((unit, (marking, _)), &attributes) in self.units.iter().zip(&self.shapes).zip(&leaves.attributes) {
            let marking = markings.get(*marking as usize).ok_or(ViewError::MarkingTable)?;
            put(&LeafContent::Unit {
                marking,
                kind: unit.kind,
                type_name: &unit.type_name,
                uuid: unit.uuid,
                attributes,
            })?;
            for Attribute { path, value } in &unit.attributes {
                put(&LeafContent::Attribute { marking, prefix: path, tail: &[], value })?;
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
fn markings(payload: &mut CborItemReader<impl Read>) -> Result<Vec<Marking>, ReadError> {
    let number = payload.array()?;
    if number > OBJECT_MARKINGS_MAX as u64 {
        return Err(ViewError::from(ObjectError::TooManyMarkings).into());
    }
    (0..number).map(|_| payload.item()).collect()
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
    /// Leaves of the tree.
    total: u64,
    /// The first leaf that the next unit may have.
    next: u64,
    /// The encoded markings, filled on first use.
    encoded: Vec<Vec<u8>>,
    /// The number of units hashed so far.
    units: usize,
}

impl DisclosedLeafHasher {
    pub(in crate::object) fn new(total: u64) -> Self {
        Self { hasher: LeafHasher::default(), total, next: SYSTEM_LEAVES, encoded: Vec::new(), units: 0 }
    }

    /// Calls `put` with the leaf hashes of a unit and its attributes. Without explicit salts, `put` is not called.
    pub(in crate::object) fn open(
        &mut self,
        unit: &ViewUnit,
        markings: &[Marking],
        put: &mut dyn FnMut(u64, NodeHash),
    ) -> Result<(), ViewError> {
        let Some(opening) = &unit.opening else {
            let is_whole = unit.leaves.iter().all(|leaf| leaf.opened.is_none());
            return if is_whole && self.units == 0 { Ok(()) } else { Err(ViewError::Form) };
        };
        let end = opening.index.checked_add(1 + u64::from(opening.attributes)).filter(|end| *end <= self.total);
        let end = end.ok_or(ViewError::Index)?;
        if opening.index < self.next {
            return Err(ViewError::Index);
        }
        for marking in markings.iter().take(unit.marking as usize + 1).skip(self.encoded.len()) {
            self.encoded.push(encode(marking));
        }
        let marking = self.encoded.get(unit.marking as usize).ok_or(ViewError::MarkingTable)?;
        let ViewUnit { kind, ref type_name, uuid, .. } = *unit;
        let own = LeafContent::Unit { marking, kind, type_name, uuid, attributes: opening.attributes };
        put(opening.index, self.hasher.hash(&opening.salt, opening.index, &own));
        let mut lowest = opening.index + 1;
        for leaf in &unit.leaves {
            let (offset, salt) = leaf.opened.as_ref().ok_or(ViewError::Form)?;
            let index = opening.index + 1 + u64::from(*offset);
            if index < lowest || index >= end {
                return Err(ViewError::Index);
            }
            lowest = index + 1;
            let content =
                LeafContent::Attribute { marking, prefix: &unit.prefix, tail: &leaf.tail, value: &leaf.value };
            put(index, self.hasher.hash(salt, index, &content));
        }
        (self.next, self.units) = (end, self.units + 1);
        Ok(())
    }
}

/// Computes the root from the disclosed nodes. `rest(level, index)` supplies the hash of each hidden subtree, left to right.
pub(in crate::object) fn fold(
    depth: u8,
    disclosed: &[SubtreeNode],
    rest: &mut dyn FnMut(u8, u64) -> Option<NodeHash>,
) -> Result<ObjectRoot, ViewError> {
    fold_node(depth, 0, disclosed, rest).map(|root| ObjectRoot(root.0))
}

fn fold_node(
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
            let (left, right) = inside.split_at(inside.partition_point(|node| node.start() < middle));
            let left = fold_node(below, index * 2, left, rest)?;
            let right = fold_node(below, index * 2 + 1, right, rest)?;
            Ok(parent(&left, &right))
        }
    }
}
