//! Explains why a part of an object (unit) is released to a hub or withheld: the deciding rules, the inputs that they
//! read, and the changes to those inputs that would let the hub receive it.
//!
//! Works on a decision table, so that a plan and the record of a release years ago are explained by the same code.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{Country, GroupId, UnixSeconds};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Tlp};
use serde_json::Value;

use crate::cedar::is_expired;
use crate::condition::CedarRequest;
use crate::decision::{Obligation, Outcome, Rule};
use crate::engine::Engine;
use crate::input::{DecisionContext, DecisionInput, HubPrincipal, MarkingClass, Principal};
use crate::plan::CONTAINER_HELD;
use crate::release::ReleaseAudit;

const STRIP: Obligation = Obligation::StripAttribution;

/// The explained decision for one hub on a set of identically marked units.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionExplanation {
    /// Positions of the units in the object, ascending.
    pub units: Vec<u32>,
    /// Whether the units are released to the hub.
    pub outcome: Outcome,
    /// The deciding rules, ordered by rank.
    pub reasons: Vec<RuleExplanation>,
    /// The obligations applied to the units before release.
    pub obligations: BTreeSet<Obligation>,
}

/// A rule, and why it applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleExplanation {
    pub rule: Arc<Rule>,
    /// Inputs that decided whether it applies, by the names that policies use (`resource.tlp`); null is an absent one.
    pub inputs: BTreeMap<String, Value>,
}

/// Explains why one hub gets, or does not get, each part (unit) of an object. `table` holds the recorded decisions,
/// and `recipient` is the hub's index in it. Units that look the same to the rules form a class and share one
/// explanation; the explanations are returned in the order of the units.
///
/// `engine` holds the rule sets that the table names; rules that it does not know are left out.
pub fn explain(engine: &Engine, table: &ReleaseAudit, recipient: usize) -> Vec<DecisionExplanation> {
    let released = table.released_classes(recipient);

    // The author is named once for the whole object. So if one shared unit requires removing the author's name
    // (stripping attribution), that holds for all of them.
    let mut released_answers = released.iter().filter_map(|class| table.answer(*class, recipient));
    let strips_attribution = released_answers.any(|answer| answer.obligations.contains(&STRIP));

    // For each class, look up the recorded result and the facts that it was based on.
    let mut explanations = Vec::new();
    for (class, units) in group_units_by_class(table) {
        let Some(answer) = table.answer(class, recipient) else { continue };
        let Some(input) = table.input(class, recipient) else { continue };
        let is_released = released.contains(&class);

        // Even permitted units are withheld if the recipient may not have the object's container.
        let is_container_held = !is_released && answer.outcome == Outcome::Permit;
        let rule_ids = if is_container_held { vec![CONTAINER_HELD.to_owned()] } else { answer.rules.clone() };
        let explain_rule = |id: &String| {
            Some(RuleExplanation { rule: engine.rule(id)?.clone(), inputs: decisive_inputs(engine, &input, id) })
        };
        let reasons = rule_ids.iter().filter_map(explain_rule).collect();

        let (outcome, obligations) = if is_released {
            (Outcome::Permit, answer.obligations.iter().copied().chain(strips_attribution.then_some(STRIP)).collect())
        } else {
            (Outcome::Forbid, BTreeSet::new())
        };
        explanations.push(DecisionExplanation { units, outcome, reasons, obligations });
    }

    explanations.sort_by(|a, b| a.units.cmp(&b.units));
    explanations
}

/// Positions of the units of each marking class.
fn group_units_by_class(table: &ReleaseAudit) -> BTreeMap<u32, Vec<u32>> {
    let mut classes: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for (unit, class) in (0u32..).zip(table.unit_classes()) {
        classes.entry(class).or_default().push(unit);
    }
    classes
}

/// The inputs that decided whether a rule applies, with their values. Empty for a rule without a condition.
pub fn decisive_inputs(engine: &Engine, input: &DecisionInput, rule: &str) -> BTreeMap<String, Value> {
    let Some((action, policy, cedar_input)) = engine.find_policy_and_input(input, rule) else { return BTreeMap::new() };
    let Ok(request) = cedar_input.build_request(action, None) else { return BTreeMap::new() };
    CedarRequest { request: &request, entities: &cedar_input.entities }.find_decisive_attributes(policy)
}

/// A change that might allow a release, ordered from least to most effort.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SuggestedChange {
    /// Publish with `--to` this hub.
    NameHub,
    /// Publish with `--group`, naming a group that the hub is in.
    AddressGroup(GroupId),
    /// Publish without `--only`.
    WithoutOnly,
    /// Publish again at this time.
    Wait(UnixSeconds),
    /// Publish the whole object as an exercise.
    WholeExercise,
    /// A person says that the identifier is the attacker's.
    AttackersIdentifier,
    /// Correct the unreadable TLP label.
    CorrectLabel,
    /// The marking also allows the hub's country.
    AllowCountry(Country),
    /// The marking no longer excludes this hub.
    AllowHub,
    /// The hub joins a sharing group of the marking.
    JoinGroup(GroupId),
    /// The marking is no longer limited to sharing groups.
    LiftGroups,
    /// A later destroy-by time.
    KeepLonger,
    /// The owner lowers the label to this one. Stricter labels are tried first.
    Relabel(Reverse<Tlp>),
    /// The hub is an active member again.
    ActiveMember,
}

/// Ways for a hub to get the units of one marking class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseSuggestions {
    /// Positions of the units, ascending.
    pub units: Vec<u32>,
    /// Minimal sets of changes that allow the release, easiest first. Empty if the search found none.
    pub ways: Vec<Vec<SuggestedChange>>,
}

/// Maximum number of changes in one suggestion.
const CHANGES_MAX: usize = 3;
/// Maximum number of suggestions per marking class.
const WAYS_MAX: usize = 3;
const GROUPS_MAX: usize = 8;
/// Maximum number of change sets tried per request, across all objects. Takes about a second.
const TRIES_MAX: usize = 10_000;

/// The remaining number of change sets that the search may try.
#[derive(Clone, Copy, Debug)]
pub struct SuggestionBudget(usize);

impl Default for SuggestionBudget {
    fn default() -> Self {
        Self(TRIES_MAX)
    }
}

impl SuggestionBudget {
    /// Whether the budget is spent, so that results may be incomplete.
    pub const fn are_used_up(&self) -> bool {
        self.0 == 0
    }
}

/// Suggests changes for each class withheld from a recipient. `groups` are the recipient's known sharing groups.
pub fn why_not(
    engine: &Engine,
    table: &ReleaseAudit,
    recipient: usize,
    groups: &BTreeSet<GroupId>,
    budget: &mut SuggestionBudget,
) -> Vec<ReleaseSuggestions> {
    let released = table.released_classes(recipient);
    let container = table.container_class().and_then(|class| table.input(class, recipient));

    let mut suggestions = Vec::new();
    for (class, units) in group_units_by_class(table).into_iter().filter(|(class, _)| !released.contains(class)) {
        let Some(input) = table.input(class, recipient) else { continue };

        // A unit is released only with its container, so the changes must permit both.
        let mut inputs: Vec<DecisionInput> = container.iter().filter(|other| **other != input).cloned().collect();
        inputs.push(input);
        suggestions.push(ReleaseSuggestions { units, ways: find_minimal_change_sets(engine, &inputs, groups, budget) });
    }

    suggestions.sort_by(|a, b| a.units.cmp(&b.units));
    suggestions
}

/// Answers "what would it take for this hub to get the data?" by trial: applies changes, such as naming the hub or
/// lowering a label, to copies of `inputs`, and asks the policy again. Returns a few alternative sets of changes
/// that get all `inputs` permitted, smallest first. `groups` are the hub's sharing groups. Stops early when
/// `budget`, the number of tries left, is spent.
fn find_minimal_change_sets(
    engine: &Engine,
    inputs: &[DecisionInput],
    groups: &BTreeSet<GroupId>,
    budget: &mut SuggestionBudget,
) -> Vec<Vec<SuggestedChange>> {
    // Each candidate once, from least to most effort.
    let candidates = BTreeSet::from_iter(inputs.iter().flat_map(|input| list_candidate_changes(input, groups)));
    let sorted_changes = Vec::from_iter(candidates);

    // Try single changes first, then pairs, and so on. Each try uses up some of the budget.
    let mut solutions: Vec<Vec<SuggestedChange>> = Vec::new();
    for changes in (1..=CHANGES_MAX).flat_map(|size| list_combinations(&sorted_changes, size)) {
        if solutions.len() == WAYS_MAX || budget.are_used_up() {
            break;
        }

        // If naming the hub is enough, there is no point in suggesting that together with something else.
        if solutions.iter().any(|known| known.iter().all(|change| contains_same_change_variant(&changes, change))) {
            continue;
        }

        budget.0 -= 1;
        if inputs.iter().all(|input| engine.evaluate(&apply_changes(input, &changes)).is_permit()) {
            solutions.push(changes);
        }
    }

    solutions
}

/// Whether `way` has a change of the same variant. Once a stricter label suffices, laxer ones need not be suggested.
fn contains_same_change_variant(way: &[SuggestedChange], change: &SuggestedChange) -> bool {
    way.iter().any(|one| std::mem::discriminant(one) == std::mem::discriminant(change))
}

/// Every choice of `size` items, in order, without two of one kind.
fn list_combinations(items: &[SuggestedChange], size: usize) -> Vec<Vec<SuggestedChange>> {
    if size == 0 {
        return vec![Vec::new()];
    }

    let mut all = Vec::new();
    for (number, first) in items.iter().enumerate() {
        let rest = items.get(number + 1..).unwrap_or_default();
        let others =
            list_combinations(rest, size - 1).into_iter().filter(|others| !contains_same_change_variant(others, first));
        all.extend(others.map(|others| [vec![first.clone()], others].concat()));
    }
    all
}

/// Lists what a publisher could change so that a hub gets data that the sharing rules now withhold from it. These
/// are only candidates, in no particular order: the caller tries them against the rules. `groups` are the sharing
/// groups that the hub belongs to. The list is empty if the recipient is not a hub.
fn list_candidate_changes(input: &DecisionInput, groups: &BTreeSet<GroupId>) -> Vec<SuggestedChange> {
    let DecisionInput { principal: Principal::Hub(hub), marking, situation, .. } = input else { return Vec::new() };

    // Relax the data's own handling restrictions (its marking).
    let mut changes = list_marking_changes(marking, hub, situation);

    // Address the hub by name or through one of its groups, or stop limiting the data to the addressees.
    if !hub.named {
        changes.push(SuggestedChange::NameHub);
    }
    for group in groups.difference(&situation.addressed_groups).take(GROUPS_MAX) {
        changes.push(SuggestedChange::AddressGroup(*group));
    }
    if situation.only {
        changes.push(SuggestedChange::WithoutOnly);
    }

    // Wait for an embargo to end.
    if let Some(embargo_end) = marking.not_before
        && situation.now < embargo_end
    {
        changes.push(SuggestedChange::Wait(embargo_end));
    }

    // This part is exercise data in a real object, so mark the whole object as an exercise.
    if marking.exercise && !situation.exercise {
        changes.push(SuggestedChange::WholeExercise);
    }

    // Change the hub's own standing, for example by adding it to a group.
    if let Some(marked_groups) = &marking.groups {
        changes.extend(marked_groups.difference(&hub.groups).take(GROUPS_MAX).copied().map(SuggestedChange::JoinGroup));
    }
    if hub.status != HubStatus::Active {
        changes.push(SuggestedChange::ActiveMember);
    }
    changes
}

/// Lists the ways to relax `marking` that could let `hub` receive the content.
fn list_marking_changes(
    marking: &MarkingClass,
    hub: &HubPrincipal,
    situation: &DecisionContext,
) -> Vec<SuggestedChange> {
    let mut changes = Vec::new();

    // Resolve what needs a person's review.
    if marking.identifier_role != IdentifierRole::Attacker || marking.held == Some(HeldReason::UnknownRole) {
        changes.push(SuggestedChange::AttackersIdentifier);
    }
    if matches!(marking.held, Some(HeldReason::UnknownLabel | HeldReason::LookAlikeLabel)) {
        changes.push(SuggestedChange::CorrectLabel);
    }

    // Widen the audience towards the hub.
    let is_for_other_countries = marking.releasable_to.as_ref().is_some_and(|list| !list.contains(&hub.country));
    if is_for_other_countries || marking.not_releasable_to.contains(&hub.country) {
        changes.push(SuggestedChange::AllowCountry(hub.country));
    }
    if marking.releasable_to_hubs.is_some() || marking.not_releasable_to_hubs.contains(&hub.hub) {
        changes.push(SuggestedChange::AllowHub);
    }
    if marking.groups.is_some() {
        changes.push(SuggestedChange::LiftGroups);
    }
    changes.extend(Tlp::ALL.into_iter().filter(|tlp| *tlp < marking.tlp).map(Reverse).map(SuggestedChange::Relabel));

    if is_expired(marking, situation) {
        changes.push(SuggestedChange::KeepLonger);
    }

    changes
}

fn apply_changes(input: &DecisionInput, changes: &[SuggestedChange]) -> DecisionInput {
    let mut input = input.clone();
    changes.iter().for_each(|change| change.apply_to_input(&mut input));
    input
}

impl SuggestedChange {
    /// Simulates this suggestion, to find out whether it would let a hub get data that is now withheld. Edits only
    /// `input`, the facts that the sharing rules decide on: the receiving `hub`, the data's handling restrictions
    /// (`marking`), and the circumstances of publishing (`situation`).
    fn apply_to_input(&self, input: &mut DecisionInput) {
        let DecisionInput { principal: Principal::Hub(hub), marking, situation, .. } = input else { return };

        match self {
            // Publish differently: to other addressees, not only to the addressees, later, or as an exercise.
            Self::NameHub => hub.named = true,
            Self::AddressGroup(group) => {
                hub.groups.insert(*group);
                situation.addressed_groups.insert(*group);
            }
            Self::WithoutOnly => situation.only = false,
            Self::Wait(until) => situation.now = situation.now.max(*until),
            Self::WholeExercise => {
                marking.exercise = true;
                situation.exercise = true;
            }

            // A reviewer declares that the value identifies an attacker, and not someone who needs protection.
            Self::AttackersIdentifier => attribute_identifier_to_attacker(marking),

            // Once an unreadable label is corrected, the data no longer waits for review.
            Self::CorrectLabel => marking.held = None,

            // A recipient must pass both the allow list, if there is one, and the deny list.
            Self::AllowCountry(country) => {
                if let Some(allowed) = &mut marking.releasable_to {
                    allowed.insert(*country);
                }
                marking.not_releasable_to.remove(country);
            }
            Self::AllowHub => {
                marking.releasable_to_hubs = None;
                marking.not_releasable_to_hubs.remove(&hub.hub);
            }
            Self::JoinGroup(group) => {
                hub.groups.insert(*group);
            }
            Self::LiftGroups => marking.groups = None,
            Self::KeepLonger => marking.destroy_by = None,
            Self::Relabel(Reverse(label)) => lower_tlp(marking, *label),
            Self::ActiveMember => hub.status = HubStatus::Active,
        }
    }
}

/// Gives the identifier the attacker's role, and drops what followed from its former role.
fn attribute_identifier_to_attacker(marking: &mut MarkingClass) {
    marking.identifier_role = IdentifierRole::Attacker;
    // An attacker's identifiers are not personal data and have no coarser forms.
    marking.findings.personal_data.clear();
    marking.findings.coarser.clear();

    // If the role was why the data was held for review, the hold ends.
    if marking.held == Some(HeldReason::UnknownRole) {
        marking.held = None;
    }
}

/// Never raises the label: the same change is applied to a part and to its document, and one may be lower already.
fn lower_tlp(marking: &mut MarkingClass, label: Tlp) {
    if marking.tlp > label {
        marking.tlp = label;
        marking.tlp_is_default = false;
    }
}

#[cfg(test)]
mod tests;
