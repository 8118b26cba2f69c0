//! Turns a release plan into a plan for [history](crate::history).

use std::collections::BTreeSet;

use cresset_protocol::ids::HubId;

use super::build::build_plan;
use super::table::deduplicate_with_indices;
use super::{PlanError, ReleasePlan};
use crate::engine::{Engine, HISTORY_ENGINE_VERSION};
use crate::history::HistoryScope;
use crate::input::DecisionInput;
use crate::release::{RecordedDecision, ReleaseAudit};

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
        HISTORY_ENGINE_VERSION.clone_into(&mut audit.engine);
        let granted_classes = find_granted_classes(&audit, earlier, scope);

        let decisions = decide_within_grant(engine, &audit, &granted_classes, hubs);
        let context = audit.build_decision_context();
        (audit.answers, audit.decisions) = deduplicate_with_indices(decisions.into_iter());
        audit.relay = audit.classes.iter().map(|class| engine.relay(class, &context)).collect();

        let find_domain = |hub: &HubId| match hub_plans.iter().find(|plan| plan.hub == *hub) {
            Some(plan) => plan.domain.clone(),
            None => String::new(),
        };
        build_plan(engine, audit, units, &find_domain)
    }
}

/// Returns a decision for every class and recipient. All that the grant does not cover is denied without asking policy.
fn decide_within_grant(
    engine: &Engine,
    audit: &ReleaseAudit,
    granted_classes: &BTreeSet<u32>,
    hubs: &BTreeSet<HubId>,
) -> Vec<RecordedDecision> {
    let context = audit.build_decision_context();
    let mut decisions = Vec::with_capacity(audit.decisions.len());
    for (index, class) in (0u32..).zip(&audit.classes) {
        for recipient in &audit.recipients {
            if granted_classes.contains(&index) && hubs.contains(&recipient.hub) && !recipient.named {
                let input = DecisionInput::release(class.clone(), recipient.clone(), context.clone());
                decisions.push(RecordedDecision::from(engine.decide(&input).as_ref()));
            } else {
                decisions.push(RecordedDecision::outside_history_grant());
            }
        }
    }
    decisions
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

    use super::*;
    use crate::bundle::{Layer, PolicyBundle};
    use crate::engine::ENGINE_VERSION;
    use crate::plan::tests::{GROUP, LU, event, origin, recipient, recipients};
    use crate::plan::{Addressing, plan_release};
    use crate::release::Approver;
    use crate::replay::{BundleSet, ReplayResult, replay};

    const PT: HubId = HubId([5; 16]);
    const APPROVED: HistoryScope =
        HistoryScope { group: Some(GROUP), approver: Some(Approver { user: 7, at: UnixSeconds(1) }) };

    fn to_group(only: bool) -> Addressing {
        Addressing { groups: [GROUP].into(), to: [LU].into(), only }
    }

    fn history(then: &Engine, now: &Engine, addressing: &Addressing, scope: HistoryScope) -> ReleasePlan {
        let earlier = plan_release(then, &event(), &recipients(), addressing, &origin()).unwrap();
        let hubs = [recipients(), vec![recipient(PT, "PT", &[GROUP])]].concat();
        let plan = plan_release(now, &event(), &hubs, addressing, &origin()).unwrap();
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
