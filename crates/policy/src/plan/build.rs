//! Builds a release plan from the policy's decisions.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::HubId;
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::Schema;

use super::{
    Addressing, DeliveryMode, PlanError, PlannedUnit, PlannedView, Recipient, ReleaseOrigin, ReleasePlan, table,
};
use crate::engine::Engine;
use crate::input::{CarrierScope, DecisionContext, ObjectFacts};
use crate::obligation::Obligation;
use crate::release::ReleaseAudit;

/// Decides for every recipient and marking class, and groups the outcome into views.
///
/// # Errors
/// The object has no container, `--to` names an unknown hub, or the decisions or markings exceed their size limits.
pub fn plan_release_in(
    schema: &dyn Schema,
    engine: &Engine,
    object: &CtiObject,
    recipients: &[Recipient],
    addressing: &Addressing,
    origin: &ReleaseOrigin,
) -> Result<ReleasePlan, PlanError> {
    let recipients: BTreeMap<HubId, &Recipient> =
        recipients.iter().filter(|r| r.hub != origin.hub).map(|r| (r.hub, r)).collect();
    if let Some(hub) = addressing.to.iter().find(|hub| !recipients.contains_key(hub)) {
        return Err(PlanError::UnknownHub(*hub));
    }

    let units = build_planned_units(object)?;
    let situation = build_context(object, addressing, origin);
    let audit = table::build_decision_table(schema, engine, object, &units, &recipients, addressing, situation)?;
    let domain = |hub: &HubId| recipients.get(hub).map(|recipient| recipient.domain.clone()).unwrap_or_default();
    build_plan(engine, audit, units, &domain)
}

impl ReleaseAudit {
    /// The views that this table gave of its object, ordered by their recipients. Evaluates no policy.
    ///
    /// # Errors
    /// The object has no container.
    pub fn planned_views(&self, object: &CtiObject) -> Result<Vec<PlannedView>, PlanError> {
        Ok(build_views(self, &build_planned_units(object)?))
    }
}

/// The plan that follows from a decision table.
pub(super) fn build_plan(
    engine: &Engine,
    audit: ReleaseAudit,
    units: Vec<PlannedUnit>,
    domain: &dyn Fn(&HubId) -> String,
) -> Result<ReleasePlan, PlanError> {
    let views = build_views(&audit, &units);
    views.iter().try_for_each(|view| view.marking.check_limits()).map_err(PlanError::Marking)?;

    let mut hubs = audit.hub_plans(engine, domain);
    for plan in &mut hubs {
        plan.view = views.iter().position(|view| view.hubs.contains(&plan.hub));
    }
    Ok(ReleasePlan { object: audit.object, version: audit.version, units, views, hubs, audit })
}

/// Merges each unit's marking with the container's, so that no unit is less restricted, whatever the parser produced.
fn build_planned_units(object: &CtiObject) -> Result<Vec<PlannedUnit>, PlanError> {
    match object.units.first() {
        Some(container) if container.kind == UnitKind::Container => {}
        _ => return Err(PlanError::NoContainer),
    }

    // Most units have the marking of the one before.
    let mut stated = object.marking.clone();
    let mut merged = object.marking.clone();
    let mut planned = Vec::with_capacity(object.units.len());
    for unit in object.units.iter() {
        if unit.marking != stated {
            merged = unit.marking.merge(&object.marking);
        }
        stated.clone_from(&unit.marking);
        planned.push(PlannedUnit {
            kind: unit.kind,
            type_name: unit.type_name.as_str().into(),
            marking: merged.clone(),
        });
    }
    Ok(planned)
}

fn build_context(object: &CtiObject, addressing: &Addressing, origin: &ReleaseOrigin) -> DecisionContext {
    DecisionContext {
        object: ObjectFacts { kind: object.kind, ..ObjectFacts::default() },
        lane: origin.lane,
        only: addressing.only,
        addressed_groups: addressing.groups.clone(),
        ..DecisionContext::new(origin.now, origin.country)
    }
}

fn build_views(audit: &ReleaseAudit, units: &[PlannedUnit]) -> Vec<PlannedView> {
    let mut views: Vec<PlannedView> = audit
        .groups_of_recipients()
        .into_iter()
        .map(|(classes, hubs)| build_view(audit, units, &classes, hubs))
        .collect();
    views.sort_by(|a, b| a.hubs.cmp(&b.hubs));
    views
}

/// Builds the view (the subset of an object's units) that `hubs` receive. `classes` maps each marking class that is
/// released to them to its obligations.
fn build_view(
    audit: &ReleaseAudit,
    units: &[PlannedUnit],
    classes: &BTreeMap<u32, BTreeSet<Obligation>>,
    hubs: Vec<HubId>,
) -> PlannedView {
    let mut indices = Vec::new();
    let mut obligations = BTreeMap::<u32, BTreeSet<Obligation>>::new();
    for (index, class) in (0u32..).zip(audit.unit_classes()) {
        let Some(class_obligations) = classes.get(&class) else { continue };
        indices.push(index);
        if !class_obligations.is_empty() {
            obligations.insert(index, class_obligations.clone());
        }
    }
    propagate_strip_attribution_obligation(&mut obligations, &indices);

    // The view is handled as strictly as its strictest unit.
    let marking = merge_unit_markings(units, &indices);
    let relay = classes.keys().filter_map(|class| audit.relay.get(*class as usize)).min().copied();
    let carriage = if marking.tlp == Tlp::Red { DeliveryMode::Direct } else { DeliveryMode::Audience };
    PlannedView { hubs, units: indices, carriage, relay: relay.unwrap_or(CarrierScope::Nobody), marking, obligations }
}

/// Strips attribution from all units if one requires it, because the container names the author.
fn propagate_strip_attribution_obligation(obligations: &mut BTreeMap<u32, BTreeSet<Obligation>>, indices: &[u32]) {
    if obligations.values().any(|unit_obligations| unit_obligations.contains(&Obligation::StripAttribution)) {
        for unit in indices {
            obligations.entry(*unit).or_default().insert(Obligation::StripAttribution);
        }
    }
}

/// Merges the markings of the units at `indices`. Units of one class can differ in details that rules ignore.
fn merge_unit_markings(units: &[PlannedUnit], indices: &[u32]) -> Marking {
    let mut markings = BTreeSet::new();
    for unit in indices.iter().filter_map(|index| units.get(*index as usize)) {
        markings.insert(&unit.marking);
    }
    markings.into_iter().cloned().reduce(|a, b| a.merge(&b)).unwrap_or_else(|| Marking::new(Tlp::Red))
}
