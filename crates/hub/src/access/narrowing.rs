//! Narrows what policy shows of victims to those inside a principal's assets.
//!
//! Policy decides on classes of units, and assets on their values. So an object with victims is opened once for all principals that
//! policy treats alike, and the victims' identifiers are cached with its summary.

use std::sync::Arc;

use cresset_interop::assets::{Assets, Exposure, VictimUnits};
use cresset_protocol::domain;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use super::cache::Memo;

/// The victims that one verdict of policy shows of a version.
pub(super) struct VictimIndex {
    victims: VictimUnits,
    /// The class of each of them.
    classes: Vec<usize>,
    /// Units and fields of the view that their positions refer to.
    size: (usize, usize),
}

/// What one principal's assets leave of them.
pub(super) struct Narrowing {
    index: Arc<VictimIndex>,
    exposures: Vec<Exposure>,
    /// Equal for principals that see the same, so that the many without a victim in an object share what is derived from it.
    pub(super) digest: [u8; 32],
}

impl Memo for VictimIndex {
    fn bytes(&self) -> usize {
        self.victims.bytes() + size_of_val(&*self.classes)
    }
}

impl VictimIndex {
    /// `by_unit` has the class of each unit of the view.
    pub(super) fn new(victims: VictimUnits, view: &VerifiedView, by_unit: &[usize]) -> Option<Self> {
        let classes = victims.units().map(|(number, _)| by_unit.get(number).copied()).collect::<Option<_>>()?;
        Some(Self { victims, classes, size: view_size(view) })
    }

    /// Whether one of the victims lies inside the assets.
    pub(super) fn any_inside(&self, assets: &Assets) -> bool {
        self.victims.units().any(|(_, identifiers)| identifiers.iter().any(|value| assets.covers(value)))
    }
}

impl Narrowing {
    /// `None` if every victim is inside.
    pub(super) fn new(index: Arc<VictimIndex>, assets: &Assets) -> Option<Self> {
        let exposures = index.victims.select(assets);
        if exposures.iter().all(|exposure| *exposure == Exposure::Whole) {
            return None;
        }
        let mut selected = Vec::new();
        for ((number, _), exposure) in index.victims.units().zip(&exposures) {
            selected.extend(number.to_be_bytes());
            selected.push(*exposure as u8);
        }
        Some(Self { digest: domain::NATIVE.digest(&[selected.as_slice()]), index, exposures })
    }

    /// The class of each victim's unit of which something is left.
    pub(super) fn shown_classes(&self) -> impl Iterator<Item = usize> {
        let classes = self.index.classes.iter().zip(&self.exposures);
        classes.filter(|(_, exposure)| **exposure != Exposure::Hidden).map(|(class, _)| *class)
    }

    /// Says whether a field of the unit at a position stays. `None` if an erasure has changed the view since it was indexed.
    pub(super) fn filter<'a>(
        &'a self,
        view: &VerifiedView,
        schema: &'a dyn Schema,
    ) -> Option<impl Fn(usize, &Unit, &Attribute) -> bool + use<'a>> {
        (view_size(view) == self.index.size).then(|| self.index.victims.filter(schema, &self.exposures))
    }
}

fn view_size(view: &VerifiedView) -> (usize, usize) {
    (view.units().len(), view.units().values())
}
