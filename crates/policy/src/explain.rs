//! Explains why a part of an object (unit) is released to a hub or withheld: the deciding rules and the inputs that matched.
//!
//! Works on a decision table, so that a plan and the record of a release years ago are explained by the same code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use crate::condition::CedarRequest;
use crate::decision::{Outcome, Rule};
use crate::engine::Engine;
use crate::input::DecisionInput;
use crate::obligation::Obligation;
use crate::plan::CONTAINER_HELD;
use crate::release::ReleaseAudit;

pub use self::{DecisionExplanation as Explained, RuleExplanation as Reason}; // former names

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
    /// The rule.
    pub rule: Arc<Rule>,
    /// Inputs that decided whether it applies, by the names that policies use (`resource.tlp`); null is an absent one.
    pub inputs: BTreeMap<String, Value>,
}

/// Explains every decision on a recipient, in the order of the units.
///
/// `engine` holds the bundles that the table names; rules that it does not know are left out.
pub fn explain(engine: &Engine, table: &ReleaseAudit, recipient: usize) -> Vec<DecisionExplanation> {
    let released = table.released_classes(recipient);
    let duties_of = |class| table.answer(class, recipient).map(|answer| &answer.obligations);
    // The container names the author, so if one unit requires stripping attribution, it is stripped from all.
    let strips = released.iter().filter_map(|class| duties_of(*class)).flatten().any(|duty| *duty == STRIP);
    let mut explained = Vec::new();
    for (class, units) in units_by_class(table) {
        let (Some(answer), Some(input)) = (table.answer(class, recipient), table.input(class, recipient)) else {
            continue;
        };
        let goes = released.contains(&class);
        let follows_container = !goes && answer.outcome == Outcome::Permit;
        let rules = if follows_container { vec![CONTAINER_HELD.to_owned()] } else { answer.rules.clone() };
        let obligations = answer.obligations.iter().copied().chain(strips.then_some(STRIP));
        let reason = |id: &String| {
            Some(RuleExplanation { rule: engine.rule(id)?.clone(), inputs: decisive_inputs(engine, &input, id) })
        };
        explained.push(DecisionExplanation {
            units,
            outcome: if goes { Outcome::Permit } else { Outcome::Forbid },
            reasons: rules.iter().filter_map(reason).collect(),
            obligations: if goes { obligations.collect() } else { BTreeSet::new() },
        });
    }
    explained.sort_by(|a, b| a.units.cmp(&b.units));
    explained
}

/// Positions of the units of each marking class.
pub(crate) fn units_by_class(table: &ReleaseAudit) -> BTreeMap<u32, Vec<u32>> {
    let mut classes: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for (unit, class) in (0u32..).zip(table.unit_classes()) {
        classes.entry(class).or_default().push(unit);
    }
    classes
}

/// The inputs that decided whether a rule applies, with their values. Empty for a rule without a condition.
pub fn decisive_inputs(engine: &Engine, input: &DecisionInput, rule: &str) -> BTreeMap<String, Value> {
    let asked = engine.asked(input, rule).and_then(|(action, policy, case)| {
        let request = case.request(action, None).ok()?;
        Some(CedarRequest { request: &request, entities: &case.entities }.decisive(policy))
    });
    asked.unwrap_or_default()
}

#[cfg(test)]
mod tests;
