//! Restricts the victim data that policy permits to the victims within a principal's assets.
//!
//! Policy decides per marking class, but assets are matched against values. An object with victims is therefore opened once per
//! policy verdict, and the victims' identifiers are cached with its summary.

use std::sync::Arc;

use cresset_interop::assets::{Assets, UnitVisibility, VictimUnits};
use cresset_protocol::domain;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use super::cache::Memo;

/// The victims in an object version that are visible under one policy verdict.
pub(super) struct VictimIndex {
    victims: VictimUnits,
    /// The marking class of each victim unit.
    classes: Vec<usize>,
    /// Number of units and fields in the indexed view.
    size: (usize, usize),
}

/// The result of filtering an object's victims by one principal's assets.
pub(super) struct VictimFilter {
    index: Arc<VictimIndex>,
    exposures: Vec<UnitVisibility>,
    /// Equal for principals who see the same victims (usually none), so that they can share memoised values.
    pub(super) digest: [u8; 32],
}

impl Memo for VictimIndex {
    fn heap_bytes(&self) -> usize {
        self.victims.bytes() + size_of_val(&*self.classes)
    }
}

impl VictimIndex {
    pub(super) fn new(victims: VictimUnits, view: &VerifiedView, by_unit: &[usize]) -> Option<Self> {
        let classes = victims.units().map(|(number, _)| by_unit.get(number).copied()).collect::<Option<_>>()?;
        Some(Self { victims, classes, size: count_units_and_values(view) })
    }

    pub(super) fn has_victim_in(&self, assets: &Assets) -> bool {
        self.victims.units().any(|(_, identifiers)| identifiers.iter().any(|value| assets.covers(value)))
    }
}

impl VictimFilter {
    /// Selects the victims that `assets` cover. `None` if they cover all, so that nothing needs hiding.
    pub(super) fn new(index: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let exposures = index.victims.select(assets);
        if exposures.iter().all(|exposure| *exposure == UnitVisibility::Whole) {
            return None;
        }

        let mut selected = Vec::new();
        for ((number, _), exposure) in index.victims.units().zip(&exposures) {
            selected.extend(number.to_be_bytes());
            selected.push(*exposure as u8);
        }
        Some(Self { digest: domain::NATIVE.digest(&[selected.as_slice()]), index, exposures })
    }

    /// The marking class of each victim unit that is at least partly visible.
    pub(super) fn shown_classes(&self) -> impl Iterator<Item = usize> {
        let classes = self.index.classes.iter().zip(&self.exposures);
        classes.filter(|(_, exposure)| **exposure != UnitVisibility::Hidden).map(|(class, _)| *class)
    }

    /// Returns a predicate for the visible fields. `None` if an erasure has changed the view since it was indexed.
    pub(super) fn build_field_filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        (count_units_and_values(view) == self.index.size).then(|| self.index.victims.filter(schema, &self.exposures))
    }
}

fn count_units_and_values(view: &VerifiedView) -> (usize, usize) {
    (view.units().len(), view.units().values())
}
