//! Explains why a part of an object (unit) is released to a hub or withheld: the deciding rules and the inputs that matched.
//!
//! Works on a decision table, so that a plan and the record of a release years ago are explained by the same code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use crate::condition::CedarRequest;
use crate::decision::{Obligation, Outcome, Rule};
use crate::engine::Engine;
use crate::input::DecisionInput;
use crate::plan::CONTAINER_HELD;
use crate::release::{RecordedDecision, ReleaseAudit};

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

        explanations.push(if is_released {
            explain_released(engine, &input, answer, units, strips_attribution)
        } else {
            // Withheld: by a rule of its own, or because the hub may not have the object at all.
            explain_withheld(engine, &input, answer, units)
        });
    }

    explanations.sort_by(|a, b| a.units.cmp(&b.units));
    explanations
}

/// Explains why `units` are released: the rules that permit it, and the conditions attached (obligations).
fn explain_released(
    engine: &Engine,
    input: &DecisionInput,
    answer: &RecordedDecision,
    units: Vec<u32>,
    strips_attribution: bool,
) -> DecisionExplanation {
    let mut obligations = answer.obligations.clone();
    if strips_attribution {
        obligations.insert(STRIP);
    }
    let reasons = explain_rules(engine, input, &answer.rules);
    DecisionExplanation { units, outcome: Outcome::Permit, reasons, obligations }
}

/// Explains why `units` are withheld. Even permitted ones are, if the recipient may not have the object's container.
fn explain_withheld(
    engine: &Engine,
    input: &DecisionInput,
    answer: &RecordedDecision,
    units: Vec<u32>,
) -> DecisionExplanation {
    let reasons = if answer.outcome == Outcome::Permit {
        explain_rules(engine, input, &[CONTAINER_HELD.to_owned()])
    } else {
        explain_rules(engine, input, &answer.rules)
    };
    DecisionExplanation { units, outcome: Outcome::Forbid, reasons, obligations: BTreeSet::new() }
}

/// Explains those of the rules that the engine knows.
fn explain_rules(engine: &Engine, input: &DecisionInput, rule_ids: &[String]) -> Vec<RuleExplanation> {
    let mut explanations = Vec::new();
    for id in rule_ids {
        if let Some(rule) = engine.rule(id) {
            explanations.push(RuleExplanation { rule: rule.clone(), inputs: decisive_inputs(engine, input, id) });
        }
    }
    explanations
}

/// Positions of the units of each marking class.
pub(crate) fn group_units_by_class(table: &ReleaseAudit) -> BTreeMap<u32, Vec<u32>> {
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

#[cfg(test)]
mod tests;
