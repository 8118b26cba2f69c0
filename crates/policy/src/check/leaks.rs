//! Looks for leaks in hand-written rules, by asking the engine about every label at every exit.
//!
//! A rule is tried in the scenarios that its own condition tells apart. Where another rule closes a gap, the attributes of that
//! rule are varied too. So the work grows with the number of rules, and not with the product of all that they read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cedar_policy::{Effect, Policy};
use cresset_protocol::object::marking::Tlp;

use super::exits::{EXITS, Exit, HUBS, Scenario};
use super::finding::{Severity, UncoveredRule, UnlocatedFinding};
use super::ineffective::ParsedPolicy;
use super::scenarios::Reads;
use crate::bundle::Layer;
use crate::decision::{Decision, Obligation};
use crate::engine::Engine;
use crate::input::{DecisionInput, PolicyAction};

/// Maximum number of scenarios for one rule, and for all rules together.
const RULE_SCENARIOS_MAX: usize = 2_048;
const SCENARIOS_MAX: usize = 16_384;

const STRICTER: &str = "stricter";
const ALL_EXITS: &str = "exits";

/// Tries the rules of one layer.
pub(super) struct LeakSearch<'a> {
    engine: &'a Engine,
    /// The layer's rules, by their ids in the engine.
    rules: &'a BTreeMap<String, &'a ParsedPolicy<'a>>,
    scenarios_left: usize,
    pub(super) findings: Vec<UnlocatedFinding>,
    pub(super) uncovered: Vec<UncoveredRule>,
}

impl<'a> LeakSearch<'a> {
    pub(super) fn run(engine: &'a Engine, rules: &'a BTreeMap<String, &'a ParsedPolicy<'a>>) -> Self {
        let mut search =
            Self { engine, rules, scenarios_left: SCENARIOS_MAX, findings: Vec::new(), uncovered: Vec::new() };

        // A limit orders labels and closes exits by construction.
        for (id, parsed) in rules.iter().filter(|(id, _)| !engine.is_limit(id)) {
            search.check_rule(id, parsed);
        }
        search
    }

    fn check_rule(&mut self, id: &str, parsed: &ParsedPolicy<'_>) {
        let mut trial = Trial::new(self.engine, id, &parsed.policy);
        let mut findings = Vec::from_iter(trial.find_unknown_exception());
        if !trial.exits.is_empty() {
            let gap = self.try_scenarios(&mut trial, &parsed.policy);
            findings.extend(trial.describe_leaks());

            if let Some(reason) = gap {
                self.uncovered.push(UncoveredRule { rule: id.to_owned(), reason });
            } else if !trial.has_applied && trial.is_only_about_reading {
                let message = "this rule stops nothing: no reader is asked in this way".to_owned();
                findings.push((Severity::Warning, message, NEVER_ASKED_HINT.to_owned()));
            }
        }

        let range = parsed.statement.keyword_range();
        let locate = |(severity, message, hint)| UnlocatedFinding { severity, message, hint, range: range.clone() };
        self.findings.extend(findings.into_iter().map(locate));
    }

    /// Runs a trial until no further rule turns out to matter. Returns the reason if it is incomplete.
    fn try_scenarios(&mut self, trial: &mut Trial<'_>, policy: &Policy) -> Option<String> {
        let mut reads = Reads::default();
        reads.add_rule(policy);
        loop {
            for (number, scenario) in reads.list_scenarios().enumerate() {
                if number == RULE_SCENARIOS_MAX || self.scenarios_left == 0 {
                    return Some("there are too many combinations to try; split the rule".to_owned());
                }
                self.scenarios_left -= 1;
                trial.try_scenario(&scenario);
            }

            let tried = reads.clone();
            trial
                .helping_rules
                .iter()
                .filter_map(|id| self.rules.get(id))
                .for_each(|rule| reads.add_rule(&rule.policy));
            if reads == tried {
                let uncovered = reads.list_uncovered();
                return (!uncovered.is_empty()).then(|| format!("it depends on {}", uncovered.join(", ")));
            }
        }
    }
}

const NEVER_ASKED_HINT: &str = r#"our own people are asked about `serve`, and all others about `export`; write action in [Action::"serve", Action::"export"]"#;
const STRICTER_HINT: &str = r#"name the stricter labels too, as `at_least` of a [[limit]] in sharing.toml does; if it is meant, add @except("stricter")"#;
const EXITS_HINT: &str = r#"a [[limit]] with `only_to` in sharing.toml closes every exit; if it is meant, name those that stay open, as in @except("constituents, notify"), or add @except("exits")"#;

/// What is known so far about one rule.
struct Trial<'a> {
    engine: &'a Engine,
    id: &'a str,
    /// It asks for a second person, instead of forbidding.
    obliges: bool,
    is_only_about_reading: bool,
    /// The words of its `@except`.
    exceptions: BTreeSet<&'a str>,
    /// The exits at which it can apply.
    exits: Vec<&'static Exit>,

    has_applied: bool,
    /// The rules that closed a gap which this one leaves.
    helping_rules: BTreeSet<String>,
    stricter_passes: Option<String>,
    /// The exits that stay open, in the order in which they were found, and an example of the first.
    open_exits: Vec<&'static str>,
    open_example: Option<String>,
}

impl<'a> Trial<'a> {
    fn new(engine: &'a Engine, id: &'a str, policy: &'a Policy) -> Self {
        let obliges = engine.obligation(id) == Some(Obligation::SecondPerson);
        let forbids = |action| policy.effect() == Effect::Forbid && engine.has_rule_for(action, id);
        let can_apply = |action| forbids(action) || (obliges && action == PolicyAction::Release);
        let is_reading = |action| matches!(action, PolicyAction::Serve | PolicyAction::Export);
        let exceptions = policy.annotation("except").into_iter().flat_map(|words| words.split(',').map(str::trim));

        Self {
            engine,
            id,
            obliges,
            is_only_about_reading: !obliges
                && PolicyAction::ALL.into_iter().all(|action| is_reading(action) || !forbids(action)),
            exceptions: exceptions.collect(),
            exits: EXITS.iter().filter(|exit| exit.actions().any(can_apply)).collect(),
            has_applied: false,
            helping_rules: BTreeSet::new(),
            stricter_passes: None,
            open_exits: Vec::new(),
            open_example: None,
        }
    }

    fn try_scenario(&mut self, scenario: &Scenario) {
        for exit in self.exits.clone() {
            let Some(inputs) = exit.build_inputs(scenario) else { continue };
            let Some(stopped) = Tlp::ALL.into_iter().find(|tlp| self.stops(&inputs, *tlp)) else { continue };
            if self.stricter_passes.is_some() || self.exceptions.contains(STRICTER) {
                continue;
            }

            if let Some(passed) = Tlp::ALL.into_iter().find(|tlp| *tlp > stopped && self.passes(exit, &inputs, *tlp)) {
                let example = format!("{passed} goes to {}{}", exit.name, describe(scenario));
                self.stricter_passes =
                    Some(format!("a stricter label passes where `{}` stops {stopped}: {example}", self.id));
            }
        }

        if !self.obliges && !self.exceptions.contains(ALL_EXITS) {
            self.try_outside_exits(scenario);
        }
    }

    /// Checks that what the rule keeps from a hub that it does not name leaves by no other exit. To exclude one country or
    /// role, or the history of new members, is not to keep something from hubs.
    fn try_outside_exits(&mut self, scenario: &Scenario) {
        let mut for_any_hub = scenario.clone();
        for_any_hub.retain(|name, _| !name.starts_with("principal.") && name != "context.history");
        let Some(to_hub) = HUBS.build_inputs(&for_any_hub) else { return };
        let kept = Vec::from_iter(Tlp::ALL.into_iter().filter(|tlp| self.stops(&to_hub, *tlp)));

        for exit in EXITS.iter().filter(|exit| exit.is_outside && exit.name != HUBS.name) {
            if kept.is_empty() || self.exceptions.contains(exit.name) || self.open_exits.contains(&exit.name) {
                continue;
            }

            let Some(inputs) = exit.build_inputs(scenario) else { continue };
            if let Some(tlp) = kept.iter().find(|tlp| self.passes(exit, &inputs, **tlp)) {
                self.open_exits.push(exit.name);
                self.open_example.get_or_insert_with(|| format!("{tlp} goes to {}{}", exit.name, describe(scenario)));
            }
        }
    }

    /// Whether the rule stops a label that the baseline would let go.
    fn stops(&mut self, inputs: &[DecisionInput], tlp: Tlp) -> bool {
        let decisions = Vec::from_iter(inputs.iter().map(|input| self.decide(input, tlp)));
        let applies = decisions.iter().flat_map(|decision| &decision.rules).any(|rule| rule.id == self.id);
        self.has_applied |= applies;

        let denials = decisions.iter().filter(|decision| !decision.is_permit());
        applies && denials.flat_map(|decision| &decision.rules).all(|rule| rule.layer != Layer::Baseline)
    }

    /// Whether a label gets through. If only other rules of an upper layer prevent that, notes the first of them.
    fn passes(&mut self, exit: &Exit, inputs: &[DecisionInput], tlp: Tlp) -> bool {
        if tlp > exit.strictest {
            return false;
        }

        let mut closing = Vec::new();
        for input in inputs {
            let decision = self.decide(input, tlp);
            if !decision.is_permit() {
                closing.extend(decision.rules.iter().cloned());
            } else if self.obliges || input.question != PolicyAction::Release {
                // Nobody can approve a read, so what needs a second person is hidden from readers.
                let needs_person = |id: &str| self.engine.obligation(id) == Some(Obligation::SecondPerson);
                closing.extend(decision.rules.iter().filter(|rule| needs_person(&rule.id)).cloned());
            }
        }

        let is_covered = |id: &String| id == self.id || self.helping_rules.contains(id);
        if !closing.iter().any(|rule| rule.layer == Layer::Baseline || is_covered(&rule.id)) {
            self.helping_rules.extend(closing.first().map(|rule| rule.id.clone()));
        }
        closing.is_empty()
    }

    fn decide(&self, input: &DecisionInput, tlp: Tlp) -> Arc<Decision> {
        let mut input = input.clone();
        input.marking.tlp = tlp;
        self.engine.decide(&input)
    }

    fn describe_leaks(&self) -> impl Iterator<Item = (Severity, String, String)> {
        let open = self.open_example.as_ref().map(|example| {
            format!("what `{}` keeps from other hubs leaves by {}: {example}", self.id, self.open_exits.join(", "))
        });
        let leaks = [(self.stricter_passes.clone(), STRICTER_HINT), (open, EXITS_HINT)];
        leaks.into_iter().filter_map(|(message, hint)| Some((Severity::Error, message?, hint.to_owned())))
    }

    fn find_unknown_exception(&self) -> Option<(Severity, String, String)> {
        let exits = EXITS.iter().filter(|exit| exit.is_outside && exit.name != HUBS.name).map(|exit| exit.name);
        let known = BTreeSet::from_iter(exits.chain([STRICTER, ALL_EXITS]));
        let word = self.exceptions.difference(&known).next()?;

        let hint = format!("expected some of {}", Vec::from_iter(known.iter().copied()).join(", "));
        Some((Severity::Error, format!("invalid value \"{word}\" for `@except`"), hint))
    }
}

/// For example ` with principal.country = "EE"`, as a test case would say it.
fn describe(scenario: &Scenario) -> String {
    let values = Vec::from_iter(scenario.iter().map(|(name, value)| format!("{name} = {value}")));
    if values.is_empty() { String::new() } else { format!(" with {}", values.join(", ")) }
}

#[cfg(test)]
mod tests;
