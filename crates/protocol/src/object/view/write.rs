//! Encodes outgoing views. The encoding is cached unless it is too large.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use super::ViewError;
use super::wire::{
    FULL, FullPart, MARKINGS, REDACTED, RedactedPart, SEEDED, SeededPart, SeededPartBuilder, TREE_FULL, UNITS,
    UnitOpening, ViewUnitRef, encode_framing,
};
use crate::codec::{VecWriter, encode};
use crate::ids::NodeHash;
use crate::object::attribute_tree::{AttributeTree, EncodedViewBuffer, PlacedUnit};
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::tree_leaf::{NodePosition, Salts};
use crate::object::unit::{Attribute, Unit};

/// Encoded payloads up to this size are cached.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// Objects with more values than this would exceed `KEPT_BYTES_MAX`, so their encoding is never buffered.
const KEPT_VALUES_MAX: usize = 1 << 20;

/// The part of an object that is disclosed to one audience. Its encoding is the payload of an envelope.
pub struct View<'t> {
    tree: &'t AttributeTree<'t>,
    /// Absent where nothing is hidden.
    redaction: Option<Redaction>,
    encoded: Arc<EncodedViewBuffer>,
}

struct Redaction {
    /// Disclosure flags in document order: one per unit, followed by one per attribute of that unit.
    flags: Vec<bool>,
    unit_count: usize,
    /// Layout indices of the regions with a disclosed unit, in tree order.
    regions: Vec<u32>,
    proof: RedactionProof,
}

enum RedactionProof {
    Explicit(RedactedPart),
    Seeded(SeededPart),
}

/// The units and attributes that a view discloses.
struct Selection {
    /// Disclosure flags, as in [`Redaction`].
    flags: Vec<bool>,
    /// The disclosed units.
    units: Vec<SelectedUnit>,
    /// For each region of the layout, whether it has a disclosed unit.
    region_flags: Vec<bool>,
}

struct SelectedUnit {
    /// The index of the unit's own leaf in the tree.
    first_leaf: u64,
    /// Where the flags of its attributes are in [`Selection::flags`].
    attribute_flags: Range<usize>,
}

impl Selection {
    /// Asks `keep` about each unit and its attributes, and records where the disclosed units lie in the tree.
    fn new(tree: &AttributeTree<'_>, keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool) -> Self {
        let mut flags = Vec::with_capacity(tree.units.len() + tree.units.values());
        let mut units = Vec::new();
        let mut region_flags = vec![false; tree.layout.regions.len()];

        for (number, PlacedUnit { unit, region, first_leaf }) in tree.iter_placed_units().enumerate() {
            let start = flags.len();
            let is_disclosed = push_unit_flags(&mut flags, &unit, &|attribute| keep(number, &unit, attribute));

            if is_disclosed && let Some(is_region_disclosed) = region_flags.get_mut(region) {
                units.push(SelectedUnit { first_leaf, attribute_flags: start + 1..flags.len() });
                *is_region_disclosed = true;
            }
        }

        Self { flags, units, region_flags }
    }

    /// Layout indices of the regions with a disclosed unit, in tree order.
    fn list_disclosed_regions(&self, tree: &AttributeTree<'_>) -> Vec<u32> {
        let regions = tree.layout.regions_in_tree_order().into_iter().map(|(index, _)| index);
        regions.filter(|index| self.region_flags.get(*index as usize) == Some(&true)).collect()
    }

    /// Derives the seeds that give the salts of the disclosed leaves, and of no others.
    fn build_seeded_proof(
        &mut self,
        tree: &AttributeTree<'_>,
        hidden_hashes: Vec<NodeHash>,
    ) -> Result<SeededPart, ViewError> {
        self.units.sort_unstable_by_key(|unit| unit.first_leaf);

        let mut builder = SeededPartBuilder::new();
        for unit in &self.units {
            builder.add_unit(unit.first_leaf, self.flags.get(unit.attribute_flags.clone()).unwrap_or_default());
        }

        let root = (NodePosition::root(tree.layout.leaves), *tree.seed.secret_bytes());
        builder.finish(&[root], hidden_hashes)
    }
}

/// Appends the disclosure flags of a unit and of its attributes, and returns whether the unit is disclosed.
fn push_unit_flags(flags: &mut Vec<bool>, unit: &Unit, keep: &dyn Fn(Option<&Attribute>) -> bool) -> bool {
    let start = flags.len();
    let is_selected = keep(None);
    flags.extend(unit.attributes.iter().map(|attribute| is_selected && keep(Some(attribute))));

    // A unit that loses all its attributes is hidden too.
    let attribute_flags = flags.get(start..).unwrap_or_default();
    let is_disclosed = is_selected && (attribute_flags.is_empty() || attribute_flags.contains(&true));
    flags.insert(start, is_disclosed);
    is_disclosed
}

impl<'t> View<'t> {
    /// Builds a copy of a document with only the units (records) and attributes that `keep` selects, and the proof
    /// that they belong to its salted Merkle `tree`.
    fn from_filter(
        tree: &'t AttributeTree<'t>,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<Self, ViewError> {
        let mut selection = Selection::new(tree, keep);
        if selection.units.is_empty() {
            return Err(ViewError::Empty);
        }

        // If nothing is hidden, send a full copy (`None`: no redaction). That carries the one seed of all salts
        // instead of a proof.
        if !selection.flags.contains(&false) {
            return Ok(Self::new(tree, None));
        }

        // Hidden parts are replaced by their hashes, so that the recipient can still compute the root. The salts of
        // the disclosed parts travel as seeds if the document has a seed tree, and otherwise one by one.
        let hidden_hashes = tree.hash_hidden_subtrees(&selection.flags);
        let proof = if tree.seed.is_tree() {
            RedactionProof::Seeded(selection.build_seeded_proof(tree, hidden_hashes)?)
        } else {
            RedactionProof::Explicit(RedactedPart { rest: hidden_hashes })
        };

        // A region is the subtree of all units with the same handling rules. Note which of them the copy touches.
        let regions = selection.list_disclosed_regions(tree);
        let redaction = Redaction { flags: selection.flags, unit_count: selection.units.len(), regions, proof };
        Ok(Self::new(tree, Some(redaction)))
    }

    fn new(tree: &'t AttributeTree<'t>, redaction: Option<Redaction>) -> Self {
        let view = Self { tree, redaction, encoded: Arc::default() };
        let encoded = if view.is_full() {
            tree.full.get_or_init(|| view.encode_to_bounded_buffer()).clone()
        } else {
            view.encode_to_bounded_buffer()
        };
        Self { encoded, ..view }
    }

    fn encode_to_bounded_buffer(&self) -> Arc<EncodedViewBuffer> {
        let units = self.tree.units;
        let may_fit = units.values() <= KEPT_VALUES_MAX && units.octets() <= KEPT_BYTES_MAX as u64;
        let mut measured = EncodedViewBuffer { len: 0, bytes: may_fit.then(Vec::new) };
        self.encode_payload(&mut measured).expect("measuring cannot fail");
        Arc::new(measured)
    }

    /// Whether it discloses everything.
    pub fn is_full(&self) -> bool {
        self.redaction.is_none()
    }

    /// Units that it discloses.
    pub fn unit_count(&self) -> usize {
        self.redaction.as_ref().map_or(self.tree.units.len(), |redaction| redaction.unit_count)
    }

    /// Length of the canonical bytes.
    pub fn bytes(&self) -> u64 {
        self.encoded.len
    }

    /// Whether the PUBLISH record names this object's Merkle root, with a marking at least as strict as every unit's.
    pub(in crate::object) fn matches_publish_record(&self, share: &PublishShare) -> bool {
        self.tree.matches_publish_record(share)
    }

    /// Writes the canonical bytes: the same each time.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.encoded.bytes {
            Some(kept) => out.write_all(kept),
            None => self.encode_payload(out),
        }
    }

    /// The canonical bytes, unless they were too large to keep.
    pub fn cached_bytes(&self) -> Option<&[u8]> {
        self.encoded.bytes.as_deref()
    }

    /// The canonical bytes in memory.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(usize::try_from(self.bytes()).unwrap_or_default());
        self.write_to(&mut out).expect("writing to a Vec cannot fail");
        out
    }

    /// Encodes the payload: a CBOR map of the marking table, the units and the proof.
    fn encode_payload(&self, out: &mut dyn Write) -> io::Result<()> {
        const ENTRIES: u64 = 3;
        out.write_all(&encode_framing(|encoder| encoder.map(ENTRIES)?.u64(MARKINGS)?.ok()))?;
        out.write_all(&encode(&self.list_disclosed_markings()))?;

        out.write_all(&encode_framing(|encoder| encoder.u64(UNITS)?.array(self.unit_count() as u64)?.ok()))?;
        match &self.redaction {
            None => self.write_all_units(out)?,
            Some(redaction) => self.write_disclosed_units(redaction, out)?,
        }

        out.write_all(&self.encode_proof_entry())
    }

    /// The marking table of the payload.
    fn list_disclosed_markings(&self) -> Vec<&Marking> {
        let regions = &self.tree.layout.regions;
        let Some(redaction) = &self.redaction else {
            return regions.iter().map(|region| &region.marking).collect();
        };

        let disclosed = redaction.regions.iter().filter_map(|index| regions.get(*index as usize));
        disclosed.map(|region| &region.marking).collect()
    }

    /// Encodes the last entry of the payload's map, whose key says which kind of proof it is.
    fn encode_proof_entry(&self) -> Vec<u8> {
        let Some(redaction) = &self.redaction else {
            let part = FullPart { seed: self.tree.seed.clone(), native_digest: self.tree.native_digest };
            let key = if part.seed.is_tree() { TREE_FULL } else { FULL };
            return encode_framing(|encoder| encoder.u64(key)?.encode(&part)?.ok());
        };

        encode_framing(|encoder| match &redaction.proof {
            RedactionProof::Explicit(part) => encoder.u64(REDACTED)?.encode(part)?.ok(),
            RedactionProof::Seeded(part) => encoder.u64(SEEDED)?.encode(part)?.ok(),
        })
    }

    fn write_all_units(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut encoded = Vec::new();
        // Regions and the marking table are both in order of first use, so their indices agree.
        for (unit, region) in self.tree.units.iter().zip(&self.tree.layout.unit_regions) {
            encode_unit_into(&mut encoded, &ViewUnitRef::with_all_attributes(&unit, *region));
            out.write_all(&encoded)?;
        }
        Ok(())
    }

    /// Writes the disclosed units in leaf order. Buffers the smaller regions for sorting, and streams the last and largest.
    fn write_disclosed_units(&self, redaction: &Redaction, out: &mut dyn Write) -> io::Result<()> {
        let Some((last, smaller)) = redaction.regions.split_last() else { return Ok(()) };

        if !smaller.is_empty() {
            let mut units = Vec::new();
            self.encode_and_visit_disclosed_units(redaction, smaller, 0, &mut |index, encoded| {
                units.push((index, encoded.to_vec()));
                Ok(())
            })?;
            units.sort_unstable_by_key(|(index, _)| *index);
            units.into_iter().try_for_each(|(_, encoded)| out.write_all(&encoded))?;
        }

        self.encode_and_visit_disclosed_units(redaction, &[*last], smaller.len() as u32, &mut |_, encoded| {
            out.write_all(encoded)
        })
    }

    /// Encodes each unit (record) that a redacted copy of a document discloses, in document order, and calls
    /// `visit` with the index of its first Merkle leaf and its bytes.
    ///
    /// The Merkle tree groups units by their handling rules (their marking), one subtree or "region" for each. Only
    /// units in `regions` are visited. The copy numbers their markings consecutively from `first_marking`.
    fn encode_and_visit_disclosed_units(
        &self,
        redaction: &Redaction,
        regions: &[u32],
        first_marking: u32,
        visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let marking_numbers = number_regions(regions, first_marking, self.tree.layout.regions.len());
        let is_explicit = matches!(redaction.proof, RedactionProof::Explicit(_));
        let mut explicit_salts = is_explicit.then(|| self.tree.salts.clone());
        let mut remaining_flags = redaction.flags.as_slice();
        let mut encoded = Vec::new();

        for PlacedUnit { unit, region, first_leaf } in self.tree.iter_placed_units() {
            // Disclosed or not, a unit has one flag for itself, and one per attribute.
            let (flags, later_flags) = remaining_flags.split_at_checked(1 + unit.attributes.len()).unwrap_or_default();
            remaining_flags = later_flags;

            // Skip the unit if its region was not asked for, and so has no number, or if its own flag (the first) says
            // that it is hidden.
            let Some(&Some(marking)) = marking_numbers.get(region) else { continue };
            let Some((true, attribute_flags)) = flags.split_first() else { continue };

            // Encode it with only its disclosed attributes, reusing one buffer.
            let view_unit = build_redacted_unit(&unit, marking, first_leaf, attribute_flags, explicit_salts.as_mut());
            encode_unit_into(&mut encoded, &view_unit);
            visit(first_leaf, &encoded)?;
        }

        Ok(())
    }
}

/// Numbers `regions` from `first` on. The result has one slot for each of the layout's `region_count` regions.
fn number_regions(regions: &[u32], first: u32, region_count: usize) -> Vec<Option<u32>> {
    let mut numbers = vec![None; region_count];
    for (number, &region) in (first..).zip(regions) {
        if let Some(slot) = numbers.get_mut(region as usize) {
            *slot = Some(number);
        }
    }
    numbers
}

/// Builds the form in which one record (unit) of a document is sent, with only the attributes whose flag is set.
///
/// The unit and each attribute are salted leaves of a Merkle tree, starting at `first_leaf`. With `explicit_salts`,
/// each disclosed leaf carries its position and salt, so that the recipient can hash it; otherwise the proof
/// supplies them. `marking` is the number of the unit's handling rules in the payload.
fn build_redacted_unit<'u>(
    unit: &'u Unit,
    marking: u32,
    first_leaf: u64,
    attribute_flags: &[bool],
    mut explicit_salts: Option<&mut Salts>,
) -> ViewUnitRef<'u> {
    // The opening is what the recipient needs to hash the unit's own leaf. Its count includes hidden attributes.
    let opening = explicit_salts.as_mut().map(|salts| UnitOpening {
        index: first_leaf,
        salt: salts.derive_salt(first_leaf).into(),
        attributes: unit.attributes.len() as u32,
    });
    let mut view_unit = ViewUnitRef::without_attributes(unit, marking, opening);

    for (offset, attribute) in (0u32..).zip(&unit.attributes) {
        // A hidden attribute is left out along with its salt, so that its value cannot be guessed from a hash.
        if attribute_flags.get(offset as usize) != Some(&true) {
            continue;
        }

        // The attributes' leaves follow the unit's own.
        let leaf = first_leaf + 1 + u64::from(offset);
        let opened = explicit_salts.as_mut().map(|salts| (offset, salts.derive_salt(leaf).into()));
        view_unit.push_attribute(attribute, opened);
    }

    view_unit
}

impl std::fmt::Debug for View<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = if self.is_full() { "full" } else { "redacted" };
        write!(f, "View({form}, {} units)", self.unit_count())
    }
}

fn encode_unit_into(encoded: &mut Vec<u8>, unit: &ViewUnitRef<'_>) {
    encoded.clear();
    minicbor::encode(unit, VecWriter(encoded)).expect("writing to a Vec cannot fail");
}

impl Write for EncodedViewBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len() as u64;
        match &mut self.bytes {
            Some(kept) if kept.len() + bytes.len() <= KEPT_BYTES_MAX => kept.extend_from_slice(bytes),
            _ => self.bytes = None,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AttributeTree<'_> {
    /// A view that discloses everything, including the seed of the salts.
    pub fn full_view(&self) -> View<'_> {
        View::new(self, None)
    }

    /// A view of the units for which `keep(index, unit)` is true. If all are kept, this is the full view.
    ///
    /// # Errors
    /// [`ViewError::Empty`] where nothing is kept.
    pub fn view(&self, keep: &dyn Fn(usize, &Unit) -> bool) -> Result<View<'_>, ViewError> {
        self.view_attributes(&|number, unit, _| keep(number, unit))
    }

    /// Like [`AttributeTree::view`], per attribute. `keep` gets `None` for the unit itself. Units left without attributes are
    /// dropped.
    pub fn view_attributes(
        &self,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<View<'_>, ViewError> {
        View::from_filter(self, keep)
    }
}
