//! Decides which units a new version shares with its base, and in which chunks the others go.

use std::collections::BTreeSet;

use cresset_protocol::object::diff::{Step, diff};

use super::base::BaseUnits;
use super::elements::Element;
use super::manifest::{Location, Manifest};
use super::reader::{ChunkedView, StoredUnit};
use super::segment::Segment;
use crate::db::ChunkedId;
use crate::error::Result;

/// A chunk takes elements up to these limits. A larger element has a chunk of its own.
const CHUNK_UNITS_MAX: usize = 128;
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A unit of the new version.
pub(super) struct UnitSummary {
    pub(super) digest: [u8; 32],
    pub(super) len: usize,
    /// Its shape, if it may use the template of that shape.
    pub(super) shape: Option<u64>,
}

/// A unit that has to be written.
#[derive(Clone, Copy)]
pub(super) struct NewUnit {
    pub(super) location: Location,
    /// As in `UnitRecord`.
    pub(super) element_units: usize,
}

/// The default shares nothing.
#[derive(Default)]
pub(crate) struct Plan {
    pub(super) manifest: Manifest,
    pub(super) base: Option<ChunkedId>,
    /// The locations of the shared units, by position in the view.
    locations: Vec<Option<Location>>,
}

impl Plan {
    /// Shares the elements that `base` has too, unless writing the version whole is cheaper by now.
    pub(super) fn from_base(
        base: &ChunkedView,
        base_units: &BaseUnits,
        units: &[UnitSummary],
        elements: &[Element],
    ) -> Result<Self> {
        let BaseUnits { units: stored, digests, .. } = base_units;

        // An element is shared only if all of its units are unchanged.
        let equal = match_stored_units(units, stored, digests);
        let shared =
            Vec::from_iter(elements.iter().filter_map(|element| find_unchanged_element(element, &equal)).flatten());

        // Dropped units keep their space and lengthen every later manifest. Starting again once that has cost as much as a copy
        // keeps both disk use and bytes written within a constant factor of the change.
        let shared_bytes: usize = shared.iter().map(|(_, unit)| unit.stored_bytes).sum();
        let base_bytes: usize = stored.iter().map(|unit| unit.stored_bytes).sum();
        let overhead = base.manifest.overhead + base.manifest_bytes + base_bytes.saturating_sub(shared_bytes);
        if overhead >= shared_bytes {
            return Ok(Self::default());
        }

        Self::from_shared_units(base, shared, overhead)
    }

    /// Builds a plan that reuses the `shared` units of `base`, each at its position in the new version.
    fn from_shared_units(base: &ChunkedView, shared: Vec<(usize, &StoredUnit)>, overhead: usize) -> Result<Self> {
        // Take over only the compression templates and keys that the shared units need.
        let used = BTreeSet::from_iter(shared.iter().filter_map(|(_, unit)| unit.template));
        let templates = base.manifest.templates.copy_used_templates(|number| used.contains(&number));
        let manifest = Manifest { templates, overhead, ..Manifest::default() };
        let positions = shared.iter().map(|(position, _)| position + 1).max().unwrap_or(0);
        let mut plan = Self { manifest, base: Some(base.id), locations: vec![None; positions] };
        plan.inherit_segments(&base.manifest, shared)?;
        Ok(plan)
    }

    /// Takes over the segments of the shared units, with no other unit's key.
    fn inherit_segments(&mut self, base: &Manifest, mut shared: Vec<(usize, &StoredUnit)>) -> Result<()> {
        shared.sort_by_key(|(_, unit)| unit.location.segment);
        for units in shared.chunk_by(|(_, a), (_, b)| a.location.segment == b.location.segment) {
            let Some((_, first)) = units.first() else { continue };
            let segment = base.segment(first.location)?;
            let mut kept = vec![false; segment.unit_count()];
            for (position, unit) in units {
                if let Some(is_kept) = kept.get_mut(unit.location.leaf) {
                    *is_kept = true;
                }
                if let Some(location) = self.locations.get_mut(*position) {
                    *location = Some(Location { segment: self.manifest.segments.len(), ..unit.location });
                }
            }
            self.manifest.segments.push(segment.restrict_to_units(&kept));
        }
        Ok(())
    }

    /// Places the elements that are not shared with the base in a new segment. Returns, for each position in the
    /// view, the unit to write, or `None` if it is shared.
    pub(super) fn place_new_elements(
        &mut self,
        units: &[UnitSummary],
        elements: &[Element],
    ) -> Result<Vec<Option<NewUnit>>> {
        let is_new =
            |element: &&Element| element.positions.iter().all(|position| self.shared_location(*position).is_none());
        let (container, others): (Vec<&Element>, Vec<&Element>) =
            elements.iter().filter(is_new).partition(|element| element.is_container);

        // Every partial read needs the container, so its elements come first, in chunks of their own.
        let mut chunk_ends = Vec::new();
        append_chunk_boundaries(&container, units, &mut chunk_ends);
        let container_units = chunk_ends.last().copied().unwrap_or(0);
        append_chunk_boundaries(&others, units, &mut chunk_ends);

        let start = Location { segment: self.manifest.segments.len(), leaf: 0 };
        let new_units = assign_locations(&[container, others].concat(), start, units.len());
        self.manifest.segments.push(Segment::new(chunk_ends, container_units)?);
        self.record_unit_location_runs(&new_units);
        Ok(new_units)
    }

    fn shared_location(&self, position: usize) -> Option<Location> {
        *self.locations.get(position)?
    }

    /// Lists the locations of all units in the manifest, as runs of consecutive ones.
    fn record_unit_location_runs(&mut self, new_units: &[Option<NewUnit>]) {
        let mut locations = Vec::new();
        for (position, unit) in new_units.iter().enumerate() {
            match unit {
                Some(unit) => locations.push(unit.location),
                None => locations.extend(self.shared_location(position)),
            }
        }

        for run in locations.chunk_by(|a, b| a.offset_by(1) == *b) {
            self.manifest.runs.extend(run.first().map(|first| (first.segment, first.leaf, run.len())));
        }
    }
}

/// Gives the units of `elements` consecutive locations. The result is indexed by position in the view.
fn assign_locations(elements: &[&Element], mut location: Location, unit_count: usize) -> Vec<Option<NewUnit>> {
    let mut new_units = vec![None; unit_count];
    for element in elements {
        // Only the first unit of an element records the element's size. The others get 0.
        let mut element_units = element.positions.len();
        for position in &element.positions {
            if let Some(unit) = new_units.get_mut(*position) {
                *unit = Some(NewUnit { location, element_units: std::mem::take(&mut element_units) });
            }
            location = location.offset_by(1);
        }
    }
    new_units
}

/// Finds, for each unit of the new version, the equal unit of the base. `digests` are those of `stored`.
fn match_stored_units<'u>(
    units: &[UnitSummary],
    stored: &'u [StoredUnit],
    digests: &[[u8; 32]],
) -> Vec<Option<&'u StoredUnit>> {
    let mut equal = Vec::with_capacity(units.len());
    for step in diff(digests, units.iter().map(|unit| &unit.digest)) {
        match step {
            Step::Copy(positions) => equal.extend(positions.map(|position| stored.get(position))),
            Step::Insert(positions) => equal.extend(positions.map(|_| None)),
        }
    }
    equal
}

/// The position and stored copy of each unit of an element, if the base has exactly this element.
fn find_unchanged_element<'u>(
    element: &Element,
    equal: &[Option<&'u StoredUnit>],
) -> Option<Vec<(usize, &'u StoredUnit)>> {
    let units = element.positions.iter().map(|position| Some((*position, (*equal.get(*position)?)?)));
    let units: Vec<(usize, &StoredUnit)> = units.collect::<Option<_>>()?;
    let first = units.first()?.1;
    let is_in_order =
        units.iter().enumerate().all(|(number, (_, unit))| unit.location == first.location.offset_by(number));
    (is_in_order && first.element_units == units.len()).then_some(units)
}

/// Appends chunks for `elements` to `ends`.
fn append_chunk_boundaries(elements: &[&Element], units: &[UnitSummary], ends: &mut Vec<usize>) {
    let mut end = ends.last().copied().unwrap_or(0);
    let mut count = 0;
    let mut bytes = 0;
    for element in elements {
        let len = element_size_in_bytes(element, units);
        if count > 0 && (count + element.positions.len() > CHUNK_UNITS_MAX || bytes + len > CHUNK_BYTES_MAX) {
            ends.push(end);
            count = 0;
            bytes = 0;
        }
        end += element.positions.len();
        count += element.positions.len();
        bytes += len;
    }
    if count > 0 {
        ends.push(end);
    }
}

pub(super) fn element_size_in_bytes(element: &Element, units: &[UnitSummary]) -> usize {
    element.positions.iter().filter_map(|position| units.get(*position)).map(|unit| unit.len).sum()
}
