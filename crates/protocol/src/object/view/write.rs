//! Encodes outgoing views. The encoding is cached unless it is too large.

use std::io::{self, Write};
use std::sync::Arc;

use super::ViewError;
use super::seeded::SeededPartBuilder;
use super::wire::{
    FULL, FullPart, MARKINGS, REDACTED, RedactedPart, SEEDED, SeededPart, TREE_FULL, UNITS, UnitOpening, ViewUnitRef,
    head,
};
use crate::codec::{VecWriter, encode};
use crate::object::attribute_tree::{AttributeTree, EncodedViewBuffer};
use crate::object::marking::Marking;
use crate::object::publish_share::PublishShare;
use crate::object::seed_tree::NodePosition;
use crate::object::unit::{Attribute, Unit};

/// Encoded payloads up to this size are cached.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// Objects with more values than this would exceed `KEPT_BYTES_MAX`, so their encoding is never buffered.
const KEPT_VALUES_MAX: usize = 1 << 19;

/// The part of an object that is disclosed to one audience. Its encoding is the payload of an envelope.
pub struct View<'t> {
    tree: &'t AttributeTree<'t>,
    /// Absent where nothing is hidden.
    redaction: Option<Redaction>,
    encoded: Arc<EncodedViewBuffer>,
}

struct Redaction {
    /// Disclosure flags in document order: one per unit, followed by one per attribute of that unit.
    shown: Vec<bool>,
    units: usize,
    /// Layout indices of the regions with a disclosed unit, in tree order.
    regions: Vec<u32>,
    proof: RedactionProof,
}

enum RedactionProof {
    Explicit(RedactedPart),
    Seeded(SeededPart),
}

impl<'t> View<'t> {
    /// Without `allows_seeds`, a view of a seed tree gets explicit salts, even if it hides nothing.
    fn of(
        tree: &'t AttributeTree<'t>,
        allows_seeds: bool,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<Self, ViewError> {
        let mut shown = Vec::with_capacity(tree.units.len() + tree.units.values());
        let mut regions = vec![false; tree.layout.regions.len()];
        let mut next: Vec<u64> = tree.layout.regions.iter().map(|region| region.start).collect();
        // The first leaf of each disclosed unit, and where the flags of its attributes are.
        let mut placed = Vec::new();
        for (number, (unit, region)) in tree.units.iter().zip(&tree.layout.of_units).enumerate() {
            let start = shown.len();
            shown.push(keep(number, &unit, None));
            let is_kept = shown.last() == Some(&true);
            shown.extend(unit.attributes.iter().map(|attribute| is_kept && keep(number, &unit, Some(attribute))));
            let attributes = shown.get(start + 1..).unwrap_or_default();
            let stays = is_kept && (attributes.is_empty() || attributes.contains(&true));
            if let Some(shown) = shown.get_mut(start) {
                *shown = stays;
            }
            if let Some(index) = next.get_mut(*region as usize) {
                placed.extend(stays.then_some((*index, start + 1..shown.len())));
                *index += (shown.len() - start) as u64;
            }
            if let Some(region) = regions.get_mut(*region as usize) {
                *region |= stays;
            }
        }
        let units = placed.len();
        if units == 0 {
            return Err(ViewError::Empty);
        }
        if !shown.contains(&false) && (allows_seeds || !tree.seed.is_tree()) {
            return Ok(Self::new(tree, None));
        }
        let in_tree = tree.layout.in_tree_order().into_iter().map(|(number, _)| number);
        let regions = in_tree.filter(|number| regions.get(*number as usize) == Some(&true)).collect();
        let rest = tree.hidden(&shown);
        let proof = if allows_seeds && tree.seed.is_tree() {
            placed.sort_unstable_by_key(|(index, _)| *index);
            let mut part = SeededPartBuilder::new();
            for (index, flags) in placed {
                part.add_unit(index, shown.get(flags).unwrap_or_default());
            }
            let root = (NodePosition::root(tree.layout.leaves), *tree.seed.expose());
            RedactionProof::Seeded(part.finish(&[root], rest)?)
        } else {
            RedactionProof::Explicit(RedactedPart { rest })
        };
        Ok(Self::new(tree, Some(Redaction { shown, units, regions, proof })))
    }

    fn new(tree: &'t AttributeTree<'t>, redaction: Option<Redaction>) -> Self {
        let view = Self { tree, redaction, encoded: Arc::default() };
        let encoded = if view.is_full() { tree.full.get_or_init(|| view.measure()).clone() } else { view.measure() };
        Self { encoded, ..view }
    }

    fn measure(&self) -> Arc<EncodedViewBuffer> {
        let units = self.tree.units;
        let may_fit = units.values() <= KEPT_VALUES_MAX && units.octets() <= KEPT_BYTES_MAX as u64;
        let mut measured = EncodedViewBuffer { len: 0, kept: may_fit.then(Vec::new) };
        self.write_anew(&mut measured).expect("measuring cannot fail");
        Arc::new(measured)
    }

    /// Whether it discloses everything.
    pub fn is_full(&self) -> bool {
        self.redaction.is_none()
    }

    /// Units that it discloses.
    pub fn unit_count(&self) -> usize {
        self.redaction.as_ref().map_or(self.tree.units.len(), |redaction| redaction.units)
    }

    /// Length of the canonical bytes.
    pub fn bytes(&self) -> u64 {
        self.encoded.len
    }

    /// Whether the PUBLISH record names this object's Merkle root, with a marking at least as strict as every unit's.
    pub(in crate::object) fn is_published_by(&self, share: &PublishShare) -> bool {
        self.tree.is_published_by(share)
    }

    /// Writes the canonical bytes: the same each time.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.encoded.kept {
            Some(kept) => out.write_all(kept),
            None => self.write_anew(out),
        }
    }

    /// The canonical bytes in memory.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(usize::try_from(self.bytes()).unwrap_or_default());
        self.write_to(&mut out).expect("writing to a Vec cannot fail");
        out
    }

    fn write_anew(&self, out: &mut dyn Write) -> io::Result<()> {
        let regions = &self.tree.layout.regions;
        let markings: Vec<&Marking> = match &self.redaction {
            None => regions.iter().map(|region| &region.marking).collect(),
            Some(redaction) => {
                let disclosed = redaction.regions.iter().filter_map(|number| regions.get(*number as usize));
                disclosed.map(|region| &region.marking).collect()
            }
        };
        const PARTS: u64 = 3;
        out.write_all(&head(|e| e.map(PARTS)?.u64(MARKINGS)?.ok()))?;
        out.write_all(&encode(&markings))?;
        out.write_all(&head(|e| e.u64(UNITS)?.array(self.unit_count() as u64)?.ok()))?;
        match &self.redaction {
            None => {
                self.write_document(out)?;
                let part = FullPart { seed: self.tree.seed.clone(), native_digest: self.tree.native_digest };
                let key = if part.seed.is_tree() { TREE_FULL } else { FULL };
                out.write_all(&head(|e| e.u64(key)?.encode(&part)?.ok()))
            }
            Some(redaction) => {
                self.write_disclosed(redaction, out)?;
                out.write_all(&head(|e| match &redaction.proof {
                    RedactionProof::Explicit(part) => e.u64(REDACTED)?.encode(part)?.ok(),
                    RedactionProof::Seeded(part) => e.u64(SEEDED)?.encode(part)?.ok(),
                }))
            }
        }
    }

    fn write_document(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut encoded = Vec::new();
        // Regions and the marking table are both in order of first use, so their indices agree.
        for (unit, region) in self.tree.units.iter().zip(&self.tree.layout.of_units) {
            put(&mut encoded, &ViewUnitRef::whole(&unit, *region));
            out.write_all(&encoded)?;
        }
        Ok(())
    }

    /// Writes the disclosed units in leaf order. Buffers the smaller regions for sorting, and streams the last and largest.
    fn write_disclosed(&self, redaction: &Redaction, out: &mut dyn Write) -> io::Result<()> {
        let Some((last, smaller)) = redaction.regions.split_last() else { return Ok(()) };
        if !smaller.is_empty() {
            let mut units = Vec::new();
            self.each_disclosed(redaction, smaller, 0, &mut |index, encoded| {
                units.push((index, encoded.to_vec()));
                Ok(())
            })?;
            units.sort_unstable_by_key(|(index, _)| *index);
            units.into_iter().try_for_each(|(_, encoded)| out.write_all(&encoded))?;
        }
        self.each_disclosed(redaction, &[*last], smaller.len() as u32, &mut |_, encoded| out.write_all(encoded))
    }

    /// Calls `visit` with the first leaf index and encoding of each disclosed unit of `regions`, in document order. `first` is the
    /// index of the first region's marking in the payload's table.
    fn each_disclosed(
        &self,
        redaction: &Redaction,
        regions: &[u32],
        first: u32,
        visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let layout = &self.tree.layout;
        let mut next: Vec<u64> = layout.regions.iter().map(|region| region.start).collect();
        let numbers: Vec<Option<u32>> = (0..layout.regions.len() as u32)
            .map(|region| (first..).zip(regions).find(|(_, wanted)| **wanted == region).map(|(number, _)| number))
            .collect();
        let is_explicit = matches!(redaction.proof, RedactionProof::Explicit(_));
        let mut salts = self.tree.salts.clone();
        let mut shown = redaction.shown.as_slice();
        let mut encoded = Vec::new();
        for (unit, region) in self.tree.units.iter().zip(&layout.of_units) {
            let attributes = unit.attributes.len();
            let region = *region as usize;
            let (flags, rest) = shown.split_at_checked(1 + attributes).unwrap_or_default();
            shown = rest;
            let (Some(next), Some(marking)) = (next.get_mut(region), numbers.get(region)) else { continue };
            let index = *next;
            *next += 1 + attributes as u64;
            if let (Some(marking), Some((true, flags))) = (marking, flags.split_first()) {
                let mut salt = |index: u64| is_explicit.then(|| salts.at(index));
                let opening =
                    salt(index).map(|salt| UnitOpening { index, salt: salt.into(), attributes: attributes as u32 });
                let unit = ViewUnitRef::with_leaves(&unit, *marking, opening, |offset| {
                    let is_shown = flags.get(offset as usize) == Some(&true);
                    is_shown.then(|| salt(index + 1 + u64::from(offset)).map(|salt| (offset, salt.into())))
                });
                put(&mut encoded, &unit);
                visit(index, &encoded)?;
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for View<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = if self.is_full() { "full" } else { "redacted" };
        write!(f, "View({form}, {} units)", self.unit_count())
    }
}

fn put(encoded: &mut Vec<u8>, unit: &ViewUnitRef<'_>) {
    encoded.clear();
    minicbor::encode(unit, VecWriter(encoded)).expect("writing to a Vec cannot fail");
}

impl Write for EncodedViewBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len() as u64;
        match &mut self.kept {
            Some(kept) if kept.len() + bytes.len() <= KEPT_BYTES_MAX => kept.extend_from_slice(bytes),
            _ => self.kept = None,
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
        View::of(self, true, keep)
    }

    /// Like [`AttributeTree::view_attributes`], in a form of wire versions 1 and 2: a view of a seed tree gets explicit salts.
    pub fn view_without_seed_tree(
        &self,
        keep: &dyn Fn(usize, &Unit, Option<&Attribute>) -> bool,
    ) -> Result<View<'_>, ViewError> {
        View::of(self, false, keep)
    }
}
