//! Release plans: which parts (units) of an object go to which hub, and which rules withheld the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, MarkingError, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use minicbor::{Decode, Encode};
use smol_str::SmolStr;
use thiserror::Error;

use crate::decision::Rule;
use crate::engine::Engine;
use crate::input::{CarrierScope, DecisionContext, Lane, ObjectFacts};
use crate::obligation::Obligation;
use crate::release::{ReleaseAudit, ReleaseError};

pub mod approval;
pub mod file;
mod hubs;
mod table;
mod unclear;

pub use crate::decision::CONTAINER_HELD;
pub use crate::misp_defaults::plan_release;
pub use unclear::UnitsAwaitingReview;

pub use self::{DeliveryMode as Carriage, ReleaseOrigin as Origin, UnitsAwaitingReview as Unclear}; // former names

/// A possible recipient: one row of a roster snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// Identity.
    pub hub: HubId,
    /// Member State.
    pub country: Country,
    /// Jurisdiction.
    pub jurisdiction: Country,
    /// DNS name, for display only.
    pub domain: String,
    /// Membership status.
    pub status: HubStatus,
    /// Roster roles.
    pub roles: BTreeSet<String>,
    /// The sharing groups that this recipient belongs to, as far as the publishing hub knows.
    pub groups: BTreeSet<GroupId>,
    /// Where its post-quantum signature keys live.
    pub pq: PqCustody,
    /// Sharing groups that list the hub but exclude it because its post-quantum keys are in software.
    pub refused_by: BTreeSet<GroupId>,
}

/// The recipients that the publisher addressed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Addressing {
    /// Sharing groups named with `--group`.
    #[n(0)]
    pub groups: BTreeSet<GroupId>,
    /// Hubs named with `--to`.
    #[n(1)]
    pub to: BTreeSet<HubId>,
    /// `--only`: release to addressed hubs only.
    #[n(2)]
    pub only: bool,
}

/// Who publishes, when and how urgently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReleaseOrigin {
    /// The publishing hub, which is excluded from the recipients.
    pub hub: HubId,
    /// Its Member State.
    pub country: Country,
    /// The time of publication.
    pub now: UnixSeconds,
    /// The priority.
    pub lane: Lane,
}

/// How a view (the part of an object released to a set of hubs) is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryMode {
    /// Encrypted under a key shared by the recipients, announced by gossip, and relayed by other hubs.
    Audience,
    /// Sent directly to each recipient and never relayed, because the view contains TLP:RED.
    Direct,
}

/// A view: a subset of an object, and the hubs that receive it. Every hub gets at most one view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedView {
    /// Hubs, ascending.
    pub hubs: Vec<HubId>,
    /// Indices of the units in the object, ascending; the container is among them.
    pub units: Vec<u32>,
    /// How the view is delivered.
    pub carriage: DeliveryMode,
    /// Who may relay the ciphertext: the narrowest scope among the view's units.
    pub relay: CarrierScope,
    /// Strictest marking of the view.
    pub marking: Marking,
    /// Obligations by unit index. Units without obligations are omitted.
    pub obligations: BTreeMap<u32, BTreeSet<Obligation>>,
}

impl PlannedView {
    /// Whether the recipients get the unit at index `number` and, if given, this attribute of the unit.
    pub fn discloses_in(&self, schema: &dyn Schema, number: usize, unit: &Unit, attribute: Option<&Attribute>) -> bool {
        let Ok(number) = u32::try_from(number) else { return false };
        let mut duties = self.obligations.get(&number).into_iter().flatten();
        self.units.binary_search(&number).is_ok()
            && attribute.is_none_or(|attribute| !duties.any(|duty| duty.drops_in(schema, unit, attribute)))
    }

    /// Returns a filter like [`Self::discloses_in`] that also hides the object's indicator count if indicators were withheld.
    pub fn payload_filter_in(
        &self,
        schema: &dyn Schema,
        object: &CtiObject,
    ) -> impl Fn(usize, &Unit, Option<&Attribute>) -> bool {
        let is_count = move |unit: &Unit, field: &Attribute| schema.roles(unit, field).has(FieldRoles::COUNT);
        let container = object.units.first();
        let count = container.and_then(|unit| unit.attributes.iter().find(|field| is_count(&unit, field)).cloned());
        let tells_of_more = count.is_some_and(|count| {
            let shown = object.units.numbered(&self.units).filter(|(_, unit)| unit.kind == UnitKind::Attribute).count();
            count.value.trim_matches('"').parse::<usize>().is_ok_and(|stated| stated > shown)
        });
        let is_whole =
            self.obligations.is_empty() && self.units.iter().map(|unit| *unit as usize).eq(0..object.units.len());
        move |number, unit, field| {
            !(tells_of_more && number == 0 && field.is_some_and(|field| is_count(unit, field)))
                && (is_whole || self.discloses_in(schema, number, unit, field))
        }
    }
}

/// A part of an object that policy withholds from a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldUnit {
    /// Index of the unit in the object.
    pub unit: u32,
    /// The rules that withheld the unit, ordered by rank. Never empty.
    pub rules: Arc<[Arc<Rule>]>,
}

/// The units released to and withheld from one hub. Hubs with identical decisions share the lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubPlan {
    /// The hub.
    pub hub: HubId,
    /// Its Member State.
    pub country: Country,
    /// Its DNS name.
    pub domain: String,
    /// Indices of the units that it gets, ascending.
    pub released: Arc<[u32]>,
    /// Units that it does not get, ascending.
    pub held: Arc<[HeldUnit]>,
    /// Index into [`ReleasePlan::views`]; none if it gets nothing.
    pub view: Option<usize>,
}

/// A unit's description for display, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedUnit {
    /// Kind.
    pub kind: UnitKind,
    /// The format-specific type name.
    pub type_name: SmolStr,
    /// Its effective marking.
    pub marking: Marking,
}

/// The plan of one publish call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasePlan {
    /// The object.
    pub object: ObjectUuid,
    /// Its version.
    pub version: ObjectVersion,
    /// Its units in document order.
    pub units: Vec<PlannedUnit>,
    /// The distinct subsets of the object to send, sorted by their first recipient.
    pub views: Vec<PlannedView>,
    /// Every possible recipient, ascending by hub id.
    pub hubs: Vec<HubPlan>,
    /// The record that an auditor re-evaluates.
    pub audit: ReleaseAudit,
}

impl ReleasePlan {
    /// Whether no hub gets anything.
    pub fn releases_nothing(&self) -> bool {
        self.views.is_empty()
    }
}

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
    let units = planned_units(object)?;
    let situation = situation(object, addressing, origin);
    let audit = table::decide(schema, engine, object, &units, &recipients, addressing, situation)?;
    let views = views(&audit, &units);
    views.iter().try_for_each(|view| view.marking.check_limits()).map_err(PlanError::Marking)?;
    let domain = |hub: &HubId| recipients.get(hub).map(|recipient| recipient.domain.clone()).unwrap_or_default();
    let mut hubs = audit.hub_plans(engine, &domain);
    hubs.iter_mut().for_each(|plan| plan.view = views.iter().position(|view| view.hubs.contains(&plan.hub)));
    Ok(ReleasePlan { object: object.uuid, version: object.version, units, views, hubs, audit })
}

/// Merges each unit's marking with the container's, so that no unit is less restricted, whatever the parser produced.
fn planned_units(object: &CtiObject) -> Result<Vec<PlannedUnit>, PlanError> {
    match object.units.first() {
        Some(container) if container.kind == UnitKind::Container => {}
        _ => return Err(PlanError::NoContainer),
    }
    let planned = object.units.iter().map(|unit| PlannedUnit {
        kind: unit.kind,
        type_name: unit.type_name.as_str().into(),
        marking: unit.marking.merge(&object.marking),
    });
    Ok(planned.collect())
}

fn situation(object: &CtiObject, addressing: &Addressing, origin: &ReleaseOrigin) -> DecisionContext {
    DecisionContext {
        object: ObjectFacts { kind: object.kind, ..ObjectFacts::default() },
        lane: origin.lane,
        only: addressing.only,
        addressed_groups: addressing.groups.clone(),
        ..DecisionContext::new(origin.now, origin.country)
    }
}

fn views(audit: &ReleaseAudit, units: &[PlannedUnit]) -> Vec<PlannedView> {
    let mut views: Vec<PlannedView> =
        audit.groups_of_recipients().into_iter().map(|(classes, hubs)| view(audit, units, &classes, hubs)).collect();
    views.sort_by(|a, b| a.hubs.cmp(&b.hubs));
    views
}

fn view(
    audit: &ReleaseAudit,
    units: &[PlannedUnit],
    classes: &BTreeMap<u32, BTreeSet<Obligation>>,
    hubs: Vec<HubId>,
) -> PlannedView {
    let members = (0u32..).zip(audit.unit_classes()).filter(|(_, class)| classes.contains_key(class));
    let mut indices = Vec::new();
    let mut obligations = BTreeMap::<u32, BTreeSet<Obligation>>::new();
    // Merge all distinct markings: units of one class can differ in details that rules ignore, such as an explicit role.
    let mut markings = BTreeSet::new();
    for ((index, class), unit) in members.map(|m| (m, units.get(m.0 as usize))) {
        indices.push(index);
        markings.extend(unit.map(|unit| &unit.marking));
        if let Some(duties) = classes.get(&class).filter(|duties| !duties.is_empty()) {
            obligations.insert(index, duties.clone());
        }
    }
    // The container names the author, so if one unit requires stripping attribution, it is stripped from all.
    if obligations.values().any(|duties| duties.contains(&Obligation::StripAttribution)) {
        for unit in &indices {
            obligations.entry(*unit).or_default().insert(Obligation::StripAttribution);
        }
    }
    let marking = markings.into_iter().cloned().reduce(|a, b| a.merge(&b)).unwrap_or_else(|| Marking::new(Tlp::Red));
    let relay = classes.keys().filter_map(|class| audit.relay.get(*class as usize)).min().copied();
    let carriage = if marking.tlp == Tlp::Red { DeliveryMode::Direct } else { DeliveryMode::Audience };
    PlannedView { hubs, units: indices, carriage, relay: relay.unwrap_or(CarrierScope::Nobody), marking, obligations }
}

/// An error from planning a release.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The first unit is not a container.
    #[error("the object does not start with its top-level fields (the container unit)")]
    NoContainer,
    /// `--to` names a hub that is not a possible recipient.
    #[error("hub `{0}` is not in the roster, or is this hub itself")]
    UnknownHub(HubId),
    /// The decision table cannot be logged.
    #[error("the policy decisions on this object are too large for one log record; hint: publish it in parts")]
    TooLarge(#[source] ReleaseError),
    /// The merged marking of a view exceeds the size limits.
    #[error("the combined markings of this object are too large; hint: publish it in parts")]
    Marking(#[source] MarkingError),
}

#[cfg(test)]
mod tests;
