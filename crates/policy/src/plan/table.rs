//! Builds a release plan's decision table: one policy decision per marking class and recipient.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{GroupId, HubId};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::schema::Schema;

use super::{Addressing, PlanError, PlannedUnit, Recipient};
use crate::decision::Decision;
use crate::detectors::{DETECTORS_VERSION, Victims};
use crate::engine::{ENGINE_VERSION, Engine};
use crate::input::{DecisionContext, DecisionInput, HubPrincipal, MarkingClass};
use crate::release::{RecordedDecision, ReleaseAudit, ReleaseError, UnitRun};

pub(super) fn decide(
    schema: &dyn Schema,
    engine: &Engine,
    object: &CtiObject,
    units: &[PlannedUnit],
    recipients: &BTreeMap<HubId, &Recipient>,
    addressing: &Addressing,
    situation: DecisionContext,
) -> Result<ReleaseAudit, PlanError> {
    let victims = Victims::of_in(schema, &object.units);
    // Deduplicate: even a million units have only a few marking classes.
    let mut distinct: BTreeMap<MarkingClass, usize> = BTreeMap::new();
    let of_units: Vec<usize> = units
        .iter()
        .zip(object.units.iter())
        .map(|(planned, unit)| {
            let class = MarkingClass::of_unit_in(schema, &unit, &planned.marking, &victims);
            let next = distinct.len();
            *distinct.entry(class).or_insert(next)
        })
        .collect();
    let exercise = distinct.iter().any(|(class, first)| *first == 0 && class.exercise);
    // Sort the classes by their canonical encoding, as the release record requires.
    let classes: BTreeMap<Vec<u8>, &MarkingClass> = distinct.keys().map(|class| (class.to_bytes(), class)).collect();
    let mut numbers = vec![0u32; distinct.len()];
    for (class, number) in classes.values().zip(0u32..) {
        if let Some(of_class) = distinct.get(*class).and_then(|first| numbers.get_mut(*first)) {
            *of_class = number;
        }
    }
    let situation = DecisionContext { exercise, ..situation };
    let principals = principals(recipients, addressing, &classes);
    check_size(&classes, &principals)?;
    let ask = |class: &MarkingClass, hub: &HubPrincipal| {
        engine.decide(&DecisionInput::release(class.clone(), hub.clone(), situation.clone()))
    };
    let decisions: Vec<Arc<Decision>> =
        classes.values().flat_map(|class| principals.iter().map(|hub| ask(class, hub))).collect();
    let relay = classes.values().map(|class| engine.relay(class, &situation)).collect();
    let (answers, indices) =
        number_distinct(decisions.iter().map(|decision| RecordedDecision::from(decision.as_ref())));
    let audit = ReleaseAudit {
        engine: ENGINE_VERSION.to_owned(),
        schema: engine.schema_digest(),
        bundles: engine.bundles().to_vec(),
        object: object.uuid,
        version: object.version,
        named: addressing.to.clone(),
        units: runs(of_units.iter().filter_map(|class| numbers.get(*class).copied())),
        classes: classes.into_values().cloned().collect(),
        situation,
        recipients: principals,
        answers,
        decisions: indices,
        relay,
        approval: None,
        detectors: DETECTORS_VERSION.to_owned(),
    };
    audit.check().and_then(|()| audit.to_bytes()).map_err(PlanError::TooLarge)?;
    Ok(audit)
}

/// Fails early if the table cannot fit in a record, counting each class's encoding and one byte per decision.
fn check_size(classes: &BTreeMap<Vec<u8>, &MarkingClass>, principals: &[HubPrincipal]) -> Result<(), PlanError> {
    let of_classes: usize = classes.keys().map(Vec::len).sum();
    let len = of_classes + classes.len() * principals.len();
    if len > RELEASE_AUDIT_BYTES_MAX { Err(PlanError::TooLarge(ReleaseError::TooLarge { len })) } else { Ok(()) }
}

/// Converts recipients to principals. Omits groups that are irrelevant to this object, so the record does not reveal them.
fn principals(
    recipients: &BTreeMap<HubId, &Recipient>,
    addressing: &Addressing,
    classes: &BTreeMap<Vec<u8>, &MarkingClass>,
) -> Vec<HubPrincipal> {
    let marked = classes.values().flat_map(|class| class.groups.iter().flatten());
    let relevant: BTreeSet<GroupId> = addressing.groups.iter().chain(marked).copied().collect();
    let principal = |recipient: &&Recipient| HubPrincipal {
        hub: recipient.hub,
        country: recipient.country,
        jurisdiction: recipient.jurisdiction,
        status: recipient.status,
        roles: recipient.roles.clone(),
        groups: recipient.groups.intersection(&relevant).copied().collect(),
        named: addressing.to.contains(&recipient.hub),
        pq: recipient.pq,
        refused_by: recipient.refused_by.intersection(&relevant).copied().collect(),
    };
    recipients.values().map(principal).collect()
}

/// The distinct items in the order of first use, and for each item its number among them.
pub(super) fn number_distinct<T: Ord + Clone>(items: impl Iterator<Item = T>) -> (Vec<T>, Vec<u32>) {
    let mut distinct = Vec::new();
    let mut known = BTreeMap::<T, u32>::new();
    let numbers = items.map(|item| {
        *known.entry(item).or_insert_with_key(|item| {
            distinct.push(item.clone());
            u32::try_from(distinct.len() - 1).unwrap_or(u32::MAX)
        })
    });
    let numbers = numbers.collect();
    (distinct, numbers)
}

pub(super) fn runs(classes: impl Iterator<Item = u32>) -> Vec<UnitRun> {
    let mut runs: Vec<UnitRun> = Vec::new();
    for class in classes {
        match runs.last_mut() {
            Some(run) if run.class == class => run.count += 1,
            _ => runs.push(UnitRun { count: 1, class }),
        }
    }
    runs
}

impl From<&Decision> for RecordedDecision {
    fn from(decision: &Decision) -> Self {
        let rules = decision.rules.iter().map(|rule| rule.id.clone()).collect();
        Self { outcome: decision.outcome, rules, obligations: decision.obligations.clone() }
    }
}
