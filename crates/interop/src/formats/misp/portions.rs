//! Splits large events into portions, because a rebuilt document needs many times the memory of its units.
//!
//! Each portion has all event-level fields and a consecutive range of complete elements. In a redacted copy the units of one
//! element can be far apart, so all units are scanned first.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::units::ELEMENT_UNITS_MAX;
use super::{WRAPPER, build_event_document, has_event_wrapper};
use crate::formats::format::RebuildError;
use crate::values::json::DocumentBuilder;

/// The lists that are split across portions, in order. All other fields are event-level.
pub const CONTENT: [&str; 6] =
    ["Attribute", "Object", "ShadowAttribute", "RelatedEvent", "EventReport", "CryptographicKey"];

/// Bits needed for an index into `CONTENT`.
const LIST_BITS: u32 = usize::BITS - CONTENT.len().leading_zeros();

/// Memory budget for the elements of one portion: a few thousand attributes.
const PORTION_BYTES: usize = 8 << 20;
/// Estimated memory overhead per value.
const VALUE_BYTES: usize = 128;
/// Estimated memory overhead per element, for the fields added when it is served.
const ELEMENT_BYTES: usize = 2 << 10;

/// Assigns the units of a view to portions.
#[derive(Clone, Debug)]
pub struct PortionPlan {
    is_wrapped: bool,
    /// The event-level units.
    event_units: Units,
    /// The portion and unit index of every other unit, sorted.
    placements: Vec<(u32, u32)>,
    /// Whether the event contains a number that [`serde_json::Value`] cannot represent.
    pub(super) has_out_of_range_number: bool,
}

struct ElementSize {
    list: usize,
    /// Attributes and objects in it, itself included.
    members: usize,
    bytes: usize,
}

/// The sizes of a view's elements, in the order of their first units.
#[derive(Default)]
struct ElementSizes {
    sizes: Vec<ElementSize>,
    /// Indices into `sizes`, keyed by hash. A collision only puts two elements of one list into the same portion.
    indices: HashMap<u64, u32>,
    hasher: RandomState,
}

impl ElementSizes {
    /// Counts a unit towards the element at `step` in `list`, and returns that element's index.
    fn add_unit(&mut self, list: usize, step: impl Hash, kind: UnitKind, bytes: usize) -> Result<u32, RebuildError> {
        let key = self.hasher.hash_one(step) << LIST_BITS | list as u64;
        let next_index = self.sizes.len() as u32;
        let index = *self.indices.entry(key).or_insert(next_index);
        if index == next_index {
            self.sizes.push(ElementSize { list, members: 0, bytes: 0 });
        }

        if let Some(size) = self.sizes.get_mut(index as usize) {
            size.bytes += bytes;
            if size.members == 0 || matches!(kind, UnitKind::Attribute | UnitKind::Object) {
                size.members += 1;
                size.bytes += ELEMENT_BYTES;
            }
            if size.members > ELEMENT_UNITS_MAX {
                return Err(RebuildError::Overfull);
            }
        }
        Ok(index)
    }
}

impl PortionPlan {
    /// Plans portions of the usual size.
    ///
    /// # Errors
    /// A unit spans several elements, so its labels would be ambiguous.
    pub fn from_view(view: &VerifiedView) -> Result<Self, RebuildError> {
        Self::plan_within_byte_budget(view, PORTION_BYTES)
    }

    /// Plans how to rebuild a large MISP event in portions of about `budget` bytes, since rebuilding it at once
    /// takes too much memory. The event (`view`) is stored as small pieces called units. Those of one element, such
    /// as an attribute and its tags, stay in one portion, and the event's own fields are repeated in every portion.
    pub fn plan_within_byte_budget(view: &VerifiedView, budget: usize) -> Result<Self, RebuildError> {
        // Record whether the JSON has the outer `{"Event": ...}`, which adds a step to every path.
        let is_wrapped = has_event_wrapper(view.units());
        let mut event_units = Units::default();
        let mut event_bytes = 0;
        let mut has_out_of_range_number = false;
        let mut elements = ElementSizes::default();
        let mut placements = Vec::new();

        // Find the element that each unit belongs to, and measure the elements.
        for (unit_index, unit) in (0..).zip(view.units().iter()) {
            has_out_of_range_number |= unit.attributes.iter().any(|attribute| is_out_of_range_number(&attribute.value));
            let bytes = estimate_unit_bytes(&unit);

            let Some((list, step)) = find_element_containing_unit(&unit, is_wrapped)? else {
                // The unit is in no element, so it belongs to the event itself.
                event_bytes += bytes;
                event_units.push(unit.into_owned());
                continue;
            };
            let element = elements.add_unit(list, step, unit.kind, bytes)?;
            placements.push((element, unit_index));
        }

        // Grow the budget, so that the repeated event-level fields are at most half of a portion.
        let portions = assign_portions(&elements.sizes, budget.max(event_bytes));

        // Turn each (element, unit) pair into (portion, unit), and sort to bring each portion's units together.
        for (place, _) in &mut placements {
            *place = portions.get(*place as usize).copied().unwrap_or_default();
        }
        placements.sort_unstable();
        Ok(Self { is_wrapped, event_units, placements, has_out_of_range_number })
    }

    /// The number of portions, at least one.
    pub fn portion_count(&self) -> u32 {
        self.placements.last().map_or(1, |(last, _)| last + 1)
    }

    /// The number of units that are not event-level.
    pub(super) fn element_unit_count(&self) -> usize {
        self.placements.len()
    }

    /// Builds the document of one portion. `view` must be the view that was planned.
    pub fn build_document(&self, view: &VerifiedView, portion: u32) -> Result<DocumentBuilder, RebuildError> {
        let start = self.placements.partition_point(|(unit_portion, _)| *unit_portion < portion);
        let placed = self.placements.get(start..).unwrap_or_default().iter();
        let numbers =
            placed.take_while(|(unit_portion, _)| *unit_portion == portion).map(|(_, number)| *number as usize);
        build_event_document(view, self.is_wrapped, self.event_units.iter().chain(view.units().at(numbers)))
    }
}

/// Estimates the memory that a unit takes in a rebuilt document.
fn estimate_unit_bytes(unit: &Unit) -> usize {
    unit.attributes.iter().map(|attribute| VALUE_BYTES + attribute.value.len()).sum()
}

/// The portion of each element. Lists follow each other, and elements of one stay in their order.
fn assign_portions(elements: &[ElementSize], budget: usize) -> Vec<u32> {
    let mut portions = vec![0; elements.len()];
    let mut portion = 0;
    let mut used_bytes = 0;
    for list in 0..CONTENT.len() {
        let of_list = elements.iter().zip(&mut portions).filter(|(element, _)| element.list == list);
        for (element, place) in of_list {
            if used_bytes > 0 && used_bytes + element.bytes > budget {
                (portion, used_bytes) = (portion + 1, 0);
            }
            used_bytes += element.bytes;
            *place = portion;
        }
    }
    portions
}

/// The list and element that contain a unit; `None` for an event-level unit.
fn find_element_containing_unit(unit: &Unit, is_wrapped: bool) -> Result<Option<(usize, &PathStep)>, RebuildError> {
    let mut places = unit.attributes.iter().map(|attribute| find_element_containing_attribute(attribute, is_wrapped));
    let first = places.next().flatten();
    let is_one = places.all(|place| place == first) && (first.is_none() || unit.kind != UnitKind::Container);
    if is_one { Ok(first) } else { Err(RebuildError::Astride) }
}

fn find_element_containing_attribute(attribute: &Attribute, is_wrapped: bool) -> Option<(usize, &PathStep)> {
    let path = match attribute.path.as_slice() {
        [PathStep::Key(wrapper), inside @ ..] if is_wrapped && wrapper == WRAPPER => inside,
        _ if is_wrapped => return None,
        path => path,
    };
    match path {
        [PathStep::Key(list), step @ (PathStep::Uuid(_) | PathStep::Tag(_) | PathStep::Ordinal(_)), ..] => {
            Some((CONTENT.iter().position(|known| known == list)?, step))
        }
        _ => None,
    }
}

/// Shorter numbers without an exponent are never out of range.
const PLAIN_DIGITS: usize = 300;

/// Whether a token is a number outside the range of `f64`.
fn is_out_of_range_number(token: &str) -> bool {
    token.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && (token.len() > PLAIN_DIGITS || token.contains(['e', 'E']))
        && serde_json::from_str::<f64>(token).is_err()
}
