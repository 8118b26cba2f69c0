//! Builds a release plan, also one for [history](crate::history), from one policy decision per marking class and recipient.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{GroupId, HubId};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::Schema;

use super::{
    Addressing, CONTAINER_HELD, Ceiling, DeliveryMode, HeldUnit, HubPlan, PlanError, PlannedUnit, PlannedView,
    Recipient, ReleaseOrigin, ReleasePlan,
};
use crate::decision::{Decision, Obligation, Outcome, Rule};
use crate::detectors::{DETECTORS_VERSION, Victims};
use crate::engine::{ENGINE_VERSION, Engine, HISTORY_SUFFIX, TERMS_SUFFIX};
use crate::history::HistoryScope;
use crate::input::{CarrierScope, DecisionContext, HubPrincipal, MarkingClass, ObjectFacts};
use crate::release::{RecordedDecision, ReleaseAudit, ReleaseError, UnitRun};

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
    let situation = build_context(engine, object, addressing, origin);

    // Units that look the same to the rules form one class, which is decided once. A thousand indicators with the
    // same labels thus need one decision for each recipient.
    let victims = Victims::of_in(schema, &object.units).with_sectors(origin.sectors);
    let unit_classes = UnitClasses::classify(schema, object, &units, &victims);

    let audit = build_decision_table(engine, object, &unit_classes, &recipients, addressing, situation)?;
    let domain = |hub: &HubId| recipients.get(hub).map_or_default(|recipient| recipient.domain.clone());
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

    /// One row per recipient, sorted by hub id. `engine` supplies the rules' descriptions, and `domain` the hubs' names.
    pub fn hub_plans(&self, engine: &Engine, domain: &dyn Fn(&HubId) -> String) -> Vec<HubPlan> {
        // Hubs with the same decisions share their lists, which can be long.
        let mut lists_by_decisions = BTreeMap::new();
        let mut plans = Vec::with_capacity(self.recipients.len());
        for (index, recipient) in self.recipients.iter().enumerate() {
            let decisions: Vec<_> = (0..self.classes.len() as u32).map(|class| self.answer(class, index)).collect();
            let (released, held) =
                lists_by_decisions.entry(decisions).or_insert_with(|| self.partition_units(engine, index)).clone();

            let hub = recipient.hub;
            plans.push(HubPlan { hub, country: recipient.country, domain: domain(&hub), released, held, view: None });
        }
        plans
    }

    /// A recipient's released and withheld units. Depends only on its decisions, so the result can be shared.
    fn partition_units(&self, engine: &Engine, recipient: usize) -> (Arc<[u32]>, Arc<[HeldUnit]>) {
        let classes: BTreeSet<u32> = self.released_classes(recipient);
        let mut released = Vec::new();
        let mut held = Vec::new();
        let mut reasons = BTreeMap::new();
        for (unit, class) in (0u32..).zip(self.unit_classes()) {
            if classes.contains(&class) {
                released.push(unit);
            } else {
                let rules = reasons
                    .entry(class)
                    .or_insert_with(|| self.find_withholding_rules(engine, class, recipient))
                    .clone();
                held.push(HeldUnit { unit, rules });
            }
        }
        (released.into(), held.into())
    }

    /// The rules that withheld a marking class. A permitted class is withheld only if the object's top-level unit is.
    fn find_withholding_rules(&self, engine: &Engine, class: u32, recipient: usize) -> Arc<[Arc<Rule>]> {
        match self.answer(class, recipient) {
            Some(answer) if answer.outcome == Outcome::Forbid => {
                answer.rules.iter().filter_map(|id| engine.rule(id).cloned()).collect()
            }
            _ => engine.rule(CONTAINER_HELD).cloned().into_iter().collect(),
        }
    }

    /// Fills in the decisions from the table's inputs. A class and recipient that `is_granted` rejects is denied unasked.
    fn decide(&mut self, engine: &Engine, is_granted: impl Fn(u32, &HubPrincipal) -> bool) {
        let mut decisions = Vec::new();
        for class in 0..self.classes.len() as u32 {
            for (index, recipient) in self.recipients.iter().enumerate() {
                decisions.push(match self.input(class, index) {
                    Some(input) if is_granted(class, recipient) => {
                        RecordedDecision::from(engine.decide(&input).as_ref())
                    }
                    _ => RecordedDecision::outside_history_grant(),
                });
            }
        }
        (self.answers, self.decisions) = deduplicate_with_indices(decisions.into_iter());

        let context = self.build_decision_context();
        self.relay = self.classes.iter().map(|class| engine.relay(class, &context)).collect();
    }
}

/// The plan that follows from a decision table.
fn build_plan(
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

fn build_context(
    engine: &Engine,
    object: &CtiObject,
    addressing: &Addressing,
    origin: &ReleaseOrigin,
) -> DecisionContext {
    let source = engine.filter_source(origin.source.as_deref()).map(str::to_owned);
    DecisionContext {
        object: ObjectFacts { kind: object.kind, source, ..ObjectFacts::default() },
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

/// Asks the policy engine whether each recipient may have each part (unit) of an object that is about to be shared.
/// Returns the decisions with all their inputs, so that an auditor can repeat them. `addressing` names the hubs and
/// groups that the publisher chose. Fails if the table is too large for the log.
fn build_decision_table(
    engine: &Engine,
    object: &CtiObject,
    unit_classes: &UnitClasses,
    recipients: &BTreeMap<HubId, &Recipient>,
    addressing: &Addressing,
    situation: DecisionContext,
) -> Result<ReleaseAudit, PlanError> {
    let situation = DecisionContext { exercise: unit_classes.is_exercise(), ..situation };

    // Sort the classes by their canonical encoding, as the release record requires.
    let classes: BTreeMap<Vec<u8>, &MarkingClass> =
        unit_classes.numbers.keys().map(|class| (class.to_bytes(), class)).collect();

    // Describe the recipients as the rules see them, and check the size before the costly evaluation.
    let principals = build_principals(engine, recipients, addressing, &classes);
    check_table_fits_record(&classes, &principals)?;

    // A ceiling that changes no input is left out, so that earlier verifiers can replay the table.
    let is_addressed = !addressing.to.is_empty() || !addressing.groups.is_empty();
    let matters = |ceiling: &Ceiling| is_addressed && !classes.values().all(|class| ceiling.covers(class, object.kind));
    let ceiling = addressing.ceiling.filter(matters);

    let mut audit = ReleaseAudit {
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
        answers: Vec::new(),
        decisions: Vec::new(),
        relay: Vec::new(),
        approval: None,
        detectors: DETECTORS_VERSION.to_owned(),
        ceiling,
    };
    if audit.has_terms() {
        audit.engine.push_str(TERMS_SUFFIX);
    }
    audit.decide(engine, |_, _| true);

    // Fail now, before anything is shared, if the table could not be logged later.
    audit.check().map_err(PlanError::TooLarge)?;
    audit.to_bytes().map_err(PlanError::TooLarge)?;
    Ok(audit)
}

/// The marking class of each unit of an object, deduplicated: even a million units have only a few classes.
struct UnitClasses {
    /// The distinct classes, numbered in order of first use.
    numbers: BTreeMap<MarkingClass, usize>,
    /// The number of each unit's class, in document order.
    by_unit: Vec<usize>,
}

impl UnitClasses {
    fn classify(schema: &dyn Schema, object: &CtiObject, units: &[PlannedUnit], victims: &Victims) -> Self {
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

            let class = MarkingClass::of_unit_in(schema, &unit, &planned.marking, victims);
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
    engine: &Engine,
    recipients: &BTreeMap<HubId, &Recipient>,
    addressing: &Addressing,
    classes: &BTreeMap<Vec<u8>, &MarkingClass>,
) -> Vec<HubPrincipal> {
    let marked = classes.values().flat_map(|class| class.groups.iter().flatten());
    let mut relevant: BTreeSet<GroupId> = addressing.groups.iter().chain(marked).copied().collect();
    relevant.extend(engine.sharing().limiting_groups());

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

impl ReleasePlan {
    /// Turns this plan into a history release, which gives an already published version to `hubs` that joined
    /// later.
    ///
    /// Policy decides again with `context.history` set, and only on the units of the `earlier` release that are
    /// eligible under `scope`. The plan must have the addressing of that release.
    ///
    /// # Errors
    /// Fails if a view's marking exceeds its size limits.
    pub fn into_history(
        self,
        engine: &Engine,
        earlier: &ReleaseAudit,
        scope: &HistoryScope,
        hubs: &BTreeSet<HubId>,
    ) -> Result<Self, PlanError> {
        let Self { mut audit, units, hubs: hub_plans, .. } = self;
        audit.engine.push_str(HISTORY_SUFFIX);
        let granted_classes = find_granted_classes(&audit, earlier, scope);

        audit.decide(engine, |class, to| granted_classes.contains(&class) && hubs.contains(&to.hub) && !to.named);

        let find_domain = |hub: &HubId| match hub_plans.iter().find(|plan| plan.hub == *hub) {
            Some(plan) => plan.domain.clone(),
            None => String::new(),
        };
        build_plan(engine, audit, units, &find_domain)
    }
}

/// The classes of `audit` that `scope` covers, and all of whose units were eligible in the `earlier` release.
fn find_granted_classes(audit: &ReleaseAudit, earlier: &ReleaseAudit, scope: &HistoryScope) -> BTreeSet<u32> {
    let eligible = scope.eligible_classes(earlier);
    let mut granted = scope.covered_classes(audit);

    // Compare by unit, because newer detectors may classify the same units differently.
    let mut earlier_classes = earlier.unit_classes();
    for class in audit.unit_classes() {
        let was_eligible = earlier_classes.next().is_some_and(|earlier_class| eligible.contains(&earlier_class));
        if !was_eligible {
            granted.remove(&class);
        }
    }
    granted
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{GroupId, UnixSeconds};

    use cresset_protocol::object::schema::MispSchema;

    use super::*;
    use crate::bundle::{Layer, PolicyBundle};
    use crate::engine::ENGINE_VERSION;
    use crate::plan::tests::{GROUP, LU, event, origin, recipient, recipients};
    use crate::plan::{Addressing, plan_release_in};
    use crate::release::Approver;
    use crate::replay::{BundleSet, ReplayResult, replay};

    const PT: HubId = HubId([5; 16]);
    const APPROVED: HistoryScope =
        HistoryScope { group: Some(GROUP), approver: Some(Approver { user: 7, at: UnixSeconds(1) }) };

    fn to_group(only: bool) -> Addressing {
        Addressing { groups: [GROUP].into(), to: [LU].into(), only, ceiling: None }
    }

    fn history(then: &Engine, now: &Engine, addressing: &Addressing, scope: HistoryScope) -> ReleasePlan {
        let earlier = plan_release_in(&MispSchema, then, &event(), &recipients(), addressing, &origin()).unwrap();
        let hubs = [recipients(), vec![recipient(PT, "PT", &[GROUP])]].concat();
        let plan = plan_release_in(&MispSchema, now, &event(), &hubs, addressing, &origin()).unwrap();
        let plan = plan.into_history(now, &earlier.audit, &scope, &[PT].into()).unwrap();
        assert!(plan.views.iter().all(|view| view.hubs == [PT]));
        plan
    }

    fn forbidding(condition: &str) -> (Engine, BundleSet) {
        let rule = format!(
            r#"@id("no") @words("no") forbid (principal, action == Action::"release", resource) when {{ {condition} }};"#
        );
        let national = PolicyBundle::overlay("test", 1, Layer::National, &rule);
        let mut bundles = BundleSet::with_baseline();
        bundles.insert(national.clone());
        (Engine::with_bundles(&[PolicyBundle::baseline(), national]).unwrap(), bundles)
    }

    #[test]
    fn a_grant_covers_green_and_with_approval_the_amber_of_its_group() {
        let engine = Engine::baseline().unwrap();
        let units = |addressing: Addressing, scope: HistoryScope| {
            history(&engine, &engine, &addressing, scope).views.pop().map(|view| view.units)
        };
        let green = Some(vec![0, 1, 2]);
        assert_eq!(units(to_group(false), HistoryScope::default()), green);
        assert_eq!(units(to_group(true), HistoryScope { approver: None, ..APPROVED }), green);
        assert_eq!(units(to_group(true), APPROVED), Some(vec![0, 1, 2, 3]));
        assert_eq!(units(to_group(true), HistoryScope::default()), None);
        assert_eq!(units(to_group(false), HistoryScope { group: Some(GroupId([8; 16])), ..APPROVED }), None);
        assert_eq!(units(Addressing::default(), APPROVED), None);
    }

    #[test]
    fn a_unit_that_no_hub_got_is_not_history_under_a_laxer_policy() {
        let (strict, _) = forbidding(r#"resource.tlp == "AMBER""#);
        let plan = history(&strict, &Engine::baseline().unwrap(), &to_group(false), APPROVED);
        assert_eq!(plan.views[0].units, [0, 1, 2]);
    }

    #[test]
    fn what_went_only_to_named_hubs_is_not_history_under_a_laxer_policy() {
        let (strict, _) = forbidding("!principal.named");
        for scope in [HistoryScope::default(), APPROVED] {
            assert!(history(&strict, &Engine::baseline().unwrap(), &to_group(false), scope).views.is_empty());
        }
    }

    #[test]
    fn a_rule_sees_history_and_the_table_replays_only_as_history() {
        let (engine, bundles) = forbidding(r#"context.history && resource.tlp == "AMBER""#);
        let ReleasePlan { mut audit, views, .. } = history(&engine, &engine, &to_group(false), APPROVED);
        assert_eq!(views[0].units, [0, 1, 2]);
        assert!(audit.answers.iter().any(|answer| answer.rules == ["no"]));
        assert!(matches!(replay(&audit, &bundles), ReplayResult::Confirmed { .. }));
        ENGINE_VERSION.clone_into(&mut audit.engine);
        assert!(matches!(replay(&audit, &bundles), ReplayResult::Differs { .. }));
    }
}
