//! Builds a release plan's decision table: one policy decision per marking class and recipient.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{GroupId, HubId};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::Schema;

use super::{Addressing, PlanError, PlannedUnit, Recipient};
use crate::decision::Decision;
use crate::detectors::{DETECTORS_VERSION, Victims};
use crate::engine::{ENGINE_VERSION, Engine};
use crate::input::{DecisionContext, DecisionInput, HubPrincipal, MarkingClass};
use crate::release::{RecordedDecision, ReleaseAudit, ReleaseError, UnitRun};

/// Asks the policy engine whether each recipient may have each part (unit) of an object that is about to be shared.
/// Returns the decisions with all their inputs, so that an auditor can repeat them. `addressing` names the hubs and
/// groups that the publisher chose. Fails if the table is too large for the log.
pub(super) fn build_decision_table(
    schema: &dyn Schema,
    engine: &Engine,
    object: &CtiObject,
    units: &[PlannedUnit],
    recipients: &BTreeMap<HubId, &Recipient>,
    addressing: &Addressing,
    situation: DecisionContext,
) -> Result<ReleaseAudit, PlanError> {
    // Units that look the same to the rules form one class, which is decided once. A thousand indicators with the
    // same labels thus need one decision for each recipient.
    let unit_classes = UnitClasses::classify(schema, object, units);
    let situation = DecisionContext { exercise: unit_classes.is_exercise(), ..situation };

    // Sort the classes by their canonical encoding, as the release record requires.
    let classes: BTreeMap<Vec<u8>, &MarkingClass> =
        unit_classes.numbers.keys().map(|class| (class.to_bytes(), class)).collect();

    // Describe the recipients as the rules see them, and check the size before the costly evaluation.
    let principals = build_principals(recipients, addressing, &classes);
    check_table_fits_record(&classes, &principals)?;

    // Decide who may read each class. Each distinct answer is stored once, and `indices` points to one
    // for every class and recipient.
    let (answers, indices) = decide_releases_and_deduplicate(engine, &classes, &principals, &situation);

    // Decide who may forward each class in encrypted form.
    let relay = classes.values().map(|class| engine.relay(class, &situation)).collect();

    let audit = ReleaseAudit {
        engine: ENGINE_VERSION.to_owned(),
        schema: engine.schema_digest(),
        bundles: engine.bundles().to_vec(),
        object: object.uuid,
        version: object.version,
        named: addressing.to.clone(),
        units: unit_classes.to_runs(&classes),
        classes: classes.into_values().cloned().collect(),
        situation,
        recipients: principals,
        answers,
        decisions: indices,
        relay,
        approval: None,
        detectors: DETECTORS_VERSION.to_owned(),
    };

    // Fail now, before anything is shared, if the table could not be logged later.
    audit.check().map_err(PlanError::TooLarge)?;
    audit.to_bytes().map_err(PlanError::TooLarge)?;
    Ok(audit)
}

/// Decides on every class for every hub. Returns the distinct decisions, and an index into them for each pair.
fn decide_releases_and_deduplicate(
    engine: &Engine,
    classes: &BTreeMap<Vec<u8>, &MarkingClass>,
    principals: &[HubPrincipal],
    situation: &DecisionContext,
) -> (Vec<RecordedDecision>, Vec<u32>) {
    let mut decisions = Vec::new();
    for &class in classes.values() {
        for hub in principals {
            let input = DecisionInput::release(class.clone(), hub.clone(), situation.clone());
            decisions.push(engine.decide(&input));
        }
    }
    deduplicate_with_indices(decisions.iter().map(|decision| RecordedDecision::from(decision.as_ref())))
}

/// The marking class of each unit of an object, deduplicated: even a million units have only a few classes.
struct UnitClasses {
    /// The distinct classes, numbered in order of first use.
    numbers: BTreeMap<MarkingClass, usize>,
    /// The number of each unit's class, in document order.
    by_unit: Vec<usize>,
}

impl UnitClasses {
    fn classify(schema: &dyn Schema, object: &CtiObject, units: &[PlannedUnit]) -> Self {
        let victims = Victims::of_in(schema, &object.units);

        let mut numbers = BTreeMap::new();
        let mut by_unit = Vec::with_capacity(units.len());
        let mut reusable: Option<(&Marking, usize)> = None;
        for (planned, unit) in units.iter().zip(object.units.iter()) {
            if let Some((marking, number)) = reusable
                && marking == &planned.marking
            {
                by_unit.push(number);
                continue;
            }

            let class = MarkingClass::of_unit_in(schema, &unit, &planned.marking, &victims);
            let is_reusable = class.depends_only_on_marking();
            let next_number = numbers.len();
            let number = *numbers.entry(class).or_insert(next_number);
            reusable = is_reusable.then_some((&planned.marking, number));
            by_unit.push(number);
        }
        Self { numbers, by_unit }
    }

    /// Whether the first unit, the container, marks the whole object as exercise data.
    fn is_exercise(&self) -> bool {
        self.numbers.iter().any(|(class, number)| *number == 0 && class.exercise)
    }

    /// Run-length encodes each unit's class as its position in `sorted`.
    fn to_runs(&self, sorted: &BTreeMap<Vec<u8>, &MarkingClass>) -> Vec<UnitRun> {
        let mut positions = vec![0u32; self.numbers.len()];
        for (position, &class) in (0u32..).zip(sorted.values()) {
            if let Some(number) = self.numbers.get(class)
                && let Some(slot) = positions.get_mut(*number)
            {
                *slot = position;
            }
        }

        encode_runs(self.by_unit.iter().filter_map(|number| positions.get(*number).copied()))
    }
}

/// Fails early if the table cannot fit in a record, counting each class's encoding and one byte per decision.
fn check_table_fits_record(
    classes: &BTreeMap<Vec<u8>, &MarkingClass>,
    principals: &[HubPrincipal],
) -> Result<(), PlanError> {
    let class_bytes: usize = classes.keys().map(Vec::len).sum();
    let len = class_bytes + classes.len() * principals.len();
    if len > RELEASE_AUDIT_BYTES_MAX { Err(PlanError::TooLarge(ReleaseError::TooLarge { len })) } else { Ok(()) }
}

/// Converts recipients to principals. Omits groups that are irrelevant to this object, so the record does not reveal them.
fn build_principals(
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
pub(super) fn deduplicate_with_indices<T: Ord + Clone>(items: impl Iterator<Item = T>) -> (Vec<T>, Vec<u32>) {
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

pub(super) fn encode_runs(classes: impl Iterator<Item = u32>) -> Vec<UnitRun> {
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
