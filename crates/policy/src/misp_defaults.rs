//! Shorthands that assume the MISP schema. Each has a counterpart ending in `_in` that accepts any schema.

use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::object::units::Units;

use crate::detectors::{DetectorError, Detectors, RepeatedValueReport, Victims, findings_in, stated_kind_in};
use crate::engine::Engine;
use crate::input::{DetectorFindings, MarkingClass};
use crate::obligation::Obligation;
use crate::plan::{Addressing, PlanError, PlannedView, Recipient, ReleaseOrigin, ReleasePlan, plan_release_in};

/// [`plan_release_in`] for a MISP event.
pub fn plan_release(
    engine: &Engine,
    object: &CtiObject,
    recipients: &[Recipient],
    addressing: &Addressing,
    origin: &ReleaseOrigin,
) -> Result<ReleasePlan, PlanError> {
    plan_release_in(&MispSchema, engine, object, recipients, addressing, origin)
}

/// [`findings_in`] for a unit of a MISP event.
pub fn findings(unit: &Unit, role: IdentifierRole, victims: &Victims) -> DetectorFindings {
    findings_in(&MispSchema, unit, role, victims)
}

/// [`stated_kind_in`] for a MISP event.
pub fn stated_kind(units: &Units) -> ObjectKind {
    stated_kind_in(&MispSchema, units)
}

impl Detectors {
    /// [`Detectors::examine_in`] for a MISP event, without the report.
    pub fn examine(&self, object: &mut CtiObject) -> Result<(), DetectorError> {
        self.examine_with_report(object).map(drop)
    }

    /// [`Detectors::examine_in`] for a MISP event.
    pub fn examine_with_report(&self, object: &mut CtiObject) -> Result<RepeatedValueReport, DetectorError> {
        self.examine_in(&MispSchema, object)
    }
}

impl Victims {
    /// [`Victims::of_in`] for a MISP event.
    pub fn of(units: &Units) -> Self {
        Self::of_in(&MispSchema, units)
    }
}

impl MarkingClass {
    /// [`MarkingClass::of_unit_in`] for a unit of a MISP event.
    pub fn of_unit(unit: &Unit, effective: &Marking, victims: &Victims) -> Self {
        Self::of_unit_in(&MispSchema, unit, effective, victims)
    }
}

impl Obligation {
    /// [`Obligation::concerns_in`] for a unit of a MISP event.
    pub fn concerns(self, unit: &Unit) -> bool {
        self.concerns_in(&MispSchema, unit)
    }

    /// [`Obligation::drops_in`] for a unit of a MISP event.
    pub fn drops(self, unit: &Unit, attribute: &Attribute) -> bool {
        self.drops_in(&MispSchema, unit, attribute)
    }
}

impl PlannedView {
    /// [`PlannedView::discloses_in`] for a MISP event.
    pub fn discloses(&self, number: usize, unit: &Unit, attribute: Option<&Attribute>) -> bool {
        self.discloses_in(&MispSchema, number, unit, attribute)
    }

    /// [`PlannedView::payload_filter_in`] for a MISP event.
    pub fn payload_filter(&self, object: &CtiObject) -> impl Fn(usize, &Unit, Option<&Attribute>) -> bool {
        self.payload_filter_in(&MispSchema, object)
    }
}
