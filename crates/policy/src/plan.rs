//! Release plans: which parts (units) of an object go to which hub, and which rules withheld the rest.

pub mod approval;
mod build;
pub mod file;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, MarkingError};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::Sectors;
use minicbor::{Decode, Encode};
use smol_str::SmolStr;
use thiserror::Error;

use crate::decision::{EVALUATION_FAILED, Obligation, Rule};
use crate::input::{CarrierScope, Lane};
use crate::release::{ReleaseAudit, ReleaseError};

pub use self::build::plan_release_in;
pub use crate::decision::CONTAINER_HELD;
pub use crate::release::Ceiling;

/// A possible recipient: one row of a roster snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// Identity.
    pub hub: HubId,
    /// Member State.
    pub country: Country,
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
    /// What the addressed hubs may get because they are addressed. `None` if a person addressed this very version.
    #[n(3)]
    pub ceiling: Option<Ceiling>,
}

/// Who publishes, when and how urgently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseOrigin {
    /// The publishing hub, which is excluded from the recipients.
    pub hub: HubId,
    /// Its Member State.
    pub country: Country,
    /// The time of publication.
    pub now: UnixSeconds,
    /// The priority.
    pub lane: Lane,
    /// Where the object came from, such as `feed:open`. Rules read `None` as `operators`.
    pub source: Option<String>,
    /// Sectors that the object is about without naming them: those of constituents' assets in it, and of its inputs.
    pub sectors: Sectors,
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
        if self.units.binary_search(&number).is_err() {
            return false;
        }

        let Some(attribute) = attribute else { return true };
        let Some(obligations) = self.obligations.get(&number) else { return true };
        !obligations.iter().any(|obligation| obligation.drops_in(schema, unit, attribute))
    }

    /// Returns a filter like [`Self::discloses_in`] that also hides the object's indicator count if indicators were withheld.
    pub fn payload_filter_in(
        &self,
        schema: &dyn Schema,
        object: &CtiObject,
    ) -> impl Fn(usize, &Unit, Option<&Attribute>) -> bool {
        let hides_count = self.would_count_reveal_more(schema, object);
        let is_whole =
            self.obligations.is_empty() && self.units.iter().map(|unit| *unit as usize).eq(0..object.units.len());

        move |number, unit, field| {
            let is_container = number == 0;
            if hides_count && is_container && field.is_some_and(|field| is_count_field(schema, unit, field)) {
                return false;
            }
            is_whole || self.discloses_in(schema, number, unit, field)
        }
    }

    /// Whether the object states more indicators than this view holds.
    fn would_count_reveal_more(&self, schema: &dyn Schema, object: &CtiObject) -> bool {
        let Some(container) = object.units.first() else { return false };
        let Some(count) = container.attributes.iter().find(|field| is_count_field(schema, &container, field)) else {
            return false;
        };

        let released = object.units.numbered(&self.units).filter(|(_, unit)| unit.kind == UnitKind::Attribute).count();
        count.value.trim_matches('"').parse::<usize>().is_ok_and(|stated| stated > released)
    }
}

fn is_count_field(schema: &dyn Schema, unit: &Unit, field: &Attribute) -> bool {
    schema.roles(unit, field).has(FieldRoles::COUNT)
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
    pub kind: UnitKind,
    /// The format-specific type name.
    pub type_name: SmolStr,
    /// Its effective marking.
    pub marking: Marking,
}

/// The plan of one publish call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasePlan {
    pub object: ObjectUuid,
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

    /// The units that a review could release, listed under each rule that holds them. Excludes units that some hub already gets,
    /// and units that other rules deny to every hub.
    pub fn unclear(&self) -> Vec<UnitsAwaitingReview> {
        let mut by_rule: BTreeMap<(u32, &str), UnitsAwaitingReview> = BTreeMap::new();
        for (unit, rule) in self.list_reviewable_holds() {
            let new_group = || UnitsAwaitingReview { rule: rule.clone(), units: Vec::new() };
            by_rule.entry((rule.rank, &rule.id)).or_insert_with(new_group).units.push(unit);
        }

        for group in by_rule.values_mut() {
            group.units.sort_unstable();
        }
        by_rule.into_values().collect()
    }

    /// Pairs each unit that a review could release with each rule that holds it.
    fn list_reviewable_holds(&self) -> Vec<(u32, &Arc<Rule>)> {
        // Each unit is listed for one hub at most, and not at all if any hub receives it.
        let mut skip = self.build_released_unit_mask();

        let mut holds = Vec::new();
        for held in self.hubs.iter().flat_map(|hub| hub.held.iter()) {
            let Some(unit) = self.units.get(held.unit as usize) else { continue };
            let Some(is_skipped) = skip.get_mut(held.unit as usize) else { continue };

            // An unreadable label is treated as TLP:RED only pending review, so the TLP:RED rule is not a final denial here.
            let is_pending_review = unit.marking.held.is_some();
            let rules = held.rules.iter().filter(|rule| !(is_pending_review && rule.id == RED));
            if !*is_skipped && rules.clone().all(|rule| holds_for_review(rule)) {
                *is_skipped = true;
                holds.extend(rules.map(|rule| (held.unit, rule)));
            }
        }
        holds
    }

    /// Returns, for each unit, whether any hub receives it.
    fn build_released_unit_mask(&self) -> Vec<bool> {
        let mut flags = vec![false; self.units.len()];
        for unit in self.hubs.iter().flat_map(|hub| hub.released.iter()) {
            if let Some(is_released) = flags.get_mut(*unit as usize) {
                *is_released = true;
            }
        }
        flags
    }
}

/// An error from planning a release.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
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

const UNLABELLED: &str = "unlabelled-not-addressed";
const RED: &str = "red-not-named";

/// Units that a rule holds for review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitsAwaitingReview {
    pub rule: Arc<Rule>,
    /// Indices of the units, ascending.
    pub units: Vec<u32>,
}

/// Whether a rule holds content for review instead of denying it outright.
fn holds_for_review(rule: &Rule) -> bool {
    rule.id == UNLABELLED || (rule.review && rule.id != EVALUATION_FAILED)
}
