//! Suggests changes that would let a hub receive withheld content, by evaluating the policy on modified inputs.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, GroupId, UnixSeconds};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Tlp};

use crate::engine::Engine;
use crate::explain::units_by_class;
use crate::input::{DecisionInput, Principal};
use crate::release::ReleaseAudit;

pub use self::{ReleaseSuggestions as WhyNot, SuggestedChange as Change, SuggestionBudget as Tries}; // former names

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
    tries: &mut SuggestionBudget,
) -> Vec<ReleaseSuggestions> {
    let released = table.released_classes(recipient);
    let container = table.container_class().and_then(|class| table.input(class, recipient));
    let mut found = Vec::new();
    for (class, units) in units_by_class(table).into_iter().filter(|(class, _)| !released.contains(class)) {
        let Some(input) = table.input(class, recipient) else { continue };
        // A unit is released only with its container, so the changes must permit both.
        let mut both: Vec<DecisionInput> = container.iter().filter(|one| **one != input).cloned().collect();
        both.push(input);
        found.push(ReleaseSuggestions { units, ways: ways(engine, &both, groups, tries) });
    }
    found.sort_by(|a, b| a.units.cmp(&b.units));
    found
}

/// The smallest sets of changes under which everything is permitted.
fn ways(
    engine: &Engine,
    inputs: &[DecisionInput],
    groups: &BTreeSet<GroupId>,
    tries: &mut SuggestionBudget,
) -> Vec<Vec<SuggestedChange>> {
    let candidates: BTreeSet<SuggestedChange> = inputs.iter().flat_map(|input| candidates(input, groups)).collect();
    let candidates: Vec<SuggestedChange> = candidates.into_iter().collect();
    let permitted =
        |way: &[SuggestedChange]| inputs.iter().all(|input| engine.evaluate(&changed(input, way)).is_permit());
    let mut found: Vec<Vec<SuggestedChange>> = Vec::new();
    for size in 1..=CHANGES_MAX {
        for way in combinations(&candidates, size) {
            if found.len() == WAYS_MAX || tries.are_used_up() {
                return found;
            }
            if found.iter().any(|known| known.iter().all(|one| has_kind(&way, one))) {
                continue;
            }
            tries.0 -= 1;
            if permitted(&way) {
                found.push(way);
            }
        }
    }
    found
}

/// Whether `way` has a change of the same variant. Once a stricter label suffices, laxer ones need not be suggested.
fn has_kind(way: &[SuggestedChange], change: &SuggestedChange) -> bool {
    way.iter().any(|one| std::mem::discriminant(one) == std::mem::discriminant(change))
}

/// Every choice of `size` items, in order, without two of one kind.
fn combinations(items: &[SuggestedChange], size: usize) -> Vec<Vec<SuggestedChange>> {
    if size == 0 {
        return vec![Vec::new()];
    }
    let mut all = Vec::new();
    for (number, first) in items.iter().enumerate() {
        let rest = items.get(number + 1..).unwrap_or_default();
        let others = combinations(rest, size - 1).into_iter().filter(|others| !has_kind(others, first));
        all.extend(others.map(|others| [vec![first.clone()], others].concat()));
    }
    all
}

/// Changes that could make a difference to this input.
fn candidates(input: &DecisionInput, groups: &BTreeSet<GroupId>) -> Vec<SuggestedChange> {
    let DecisionInput { principal: Principal::Hub(hub), marking, situation, .. } = input else { return Vec::new() };
    let elsewhere = marking.releasable_to.as_ref().is_some_and(|list| !list.contains(&hub.country));
    let single = [
        (!hub.named).then_some(SuggestedChange::NameHub),
        situation.only.then_some(SuggestedChange::WithoutOnly),
        marking.not_before.filter(|time| situation.now < *time).map(SuggestedChange::Wait),
        (marking.exercise && !situation.exercise).then_some(SuggestedChange::WholeExercise),
        (marking.identifier_role != IdentifierRole::Attacker || marking.held == Some(HeldReason::UnknownRole))
            .then_some(SuggestedChange::AttackersIdentifier),
        matches!(marking.held, Some(HeldReason::UnknownLabel | HeldReason::LookAlikeLabel))
            .then_some(SuggestedChange::CorrectLabel),
        (elsewhere || marking.not_releasable_to.contains(&hub.country))
            .then_some(SuggestedChange::AllowCountry(hub.country)),
        (marking.releasable_to_hubs.is_some() || marking.not_releasable_to_hubs.contains(&hub.hub))
            .then_some(SuggestedChange::AllowHub),
        marking.groups.is_some().then_some(SuggestedChange::LiftGroups),
        marking.destroy_by.filter(|time| *time <= situation.now).map(|_| SuggestedChange::KeepLonger),
        (hub.status != HubStatus::Active).then_some(SuggestedChange::ActiveMember),
    ];
    let addressed =
        groups.difference(&situation.addressed_groups).take(GROUPS_MAX).copied().map(SuggestedChange::AddressGroup);
    let joined = marking.groups.iter().flat_map(|list| list.difference(&hub.groups)).take(GROUPS_MAX).copied();
    let labels =
        Tlp::ALL.into_iter().filter(|tlp| *tlp < marking.tlp).map(|tlp| SuggestedChange::Relabel(Reverse(tlp)));
    single.into_iter().flatten().chain(addressed).chain(joined.map(SuggestedChange::JoinGroup)).chain(labels).collect()
}

fn changed(input: &DecisionInput, way: &[SuggestedChange]) -> DecisionInput {
    let mut input = input.clone();
    way.iter().for_each(|change| change.apply(&mut input));
    input
}

impl SuggestedChange {
    fn apply(&self, input: &mut DecisionInput) {
        let DecisionInput { principal: Principal::Hub(hub), marking, situation, .. } = input else { return };
        match self {
            Self::NameHub => hub.named = true,
            Self::AddressGroup(group) => {
                hub.groups.insert(*group);
                situation.addressed_groups.insert(*group);
            }
            Self::WithoutOnly => situation.only = false,
            Self::Wait(until) => situation.now = situation.now.max(*until),
            Self::WholeExercise => (marking.exercise, situation.exercise) = (true, true),
            Self::AttackersIdentifier => {
                marking.identifier_role = IdentifierRole::Attacker;
                // An attacker's identifiers are not personal data and have no coarser forms.
                marking.findings.personal_data.clear();
                marking.findings.coarser.clear();
                marking.held = marking.held.filter(|reason| *reason != HeldReason::UnknownRole);
            }
            Self::CorrectLabel => marking.held = None,
            Self::AllowCountry(country) => {
                marking.releasable_to.as_mut().map(|list| list.insert(*country));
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
            Self::Relabel(Reverse(label)) => {
                if marking.tlp > *label {
                    (marking.tlp, marking.tlp_is_default) = (*label, false);
                }
            }
            Self::ActiveMember => hub.status = HubStatus::Active,
        }
    }
}
