//! Looks for leaks in hand-written rules, by asking the engine about every label at every way out of a hub, with every
//! combination of the values that a rule compares attributes with.
//!
//! A rule is tried in the scenarios that its own condition tells apart. Where another rule closes a gap, the attributes of that
//! rule are varied too. So the work grows with the number of rules, and not with the product of all that they read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cedar_policy::{Effect, Policy};
use cresset_protocol::object::marking::Tlp;
use serde_json::{Map, Value, json};

use super::finding::{Severity, UncoveredRule, UnlocatedFinding};
use super::ineffective::ParsedPolicy;
use crate::bundle::Layer;
use crate::case::PolicyTestCase;
use crate::decision::{Decision, Obligation};
use crate::engine::{Engine, list_words};
use crate::input::words::PolicyEnum;
use crate::input::{CONTRIBUTION_TIER_MAX, ClientKind, DecisionInput, ExportSurface, PolicyAction};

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

/// Values of attributes, by names such as `principal.country`. The others have their defaults.
type Scenario = BTreeMap<String, Value>;

/// Codes that ISO 3166 leaves to its users, and an id, which stand for those that no rule names.
const OWN_COUNTRY: &str = "XA";
const OTHER_COUNTRY: &str = "XB";
pub(super) const GROUP: &str = "abababababababababababababababab";

/// One question to policy.
#[derive(Clone, Copy)]
enum Question {
    /// A release to a hub that is addressed by name and by group.
    Hub,
    Bridge,
    /// One of our own people reads.
    Serve,
    /// An export to a client with need to know; without a surface, in any format.
    Export(ClientKind, Option<ExportSurface>),
}

/// A way by which content reaches somebody, if policy permits all its questions.
pub(super) struct Exit {
    /// As in `only_to`.
    pub(super) name: &'static str,
    /// Whether it leaves our own organisation.
    is_outside: bool,
    /// The strictest label that it carries, whatever policy permits.
    strictest: Tlp,
    questions: &'static [Question],
}

const TO_SYSTEM: Question = Question::Export(ClientKind::Organisation, None);

const HUBS: Exit = Exit::new("other hubs", &[Question::Hub]);
const CONSTITUENTS: Exit = Exit::new("constituents", &[Question::Export(ClientKind::Constituent, None)]);

pub(super) const EXITS: [Exit; 11] = [
    HUBS,
    Exit::new("bridges", &[Question::Bridge]),
    Exit::new("bridges", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::Bridges)]),
    CONSTITUENTS,
    Exit::new("notify", &[Question::Serve, Question::by(ClientKind::Person, ExportSurface::Notify)]),
    Exit::new("misp-servers", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::MispServers)]),
    Exit {
        strictest: Tlp::Amber,
        ..Exit::new("assistants", &[Question::Serve, Question::by(ClientKind::Person, ExportSurface::Assistant)])
    },
    Exit::new("matching", &[TO_SYSTEM, Question::by(ClientKind::Organisation, ExportSurface::Matching)]),
    Exit::new("public", &[Question::Export(ClientKind::Anyone, None)]),
    Exit { is_outside: false, ..Exit::new("our own people", &[Question::Serve]) },
    Exit { is_outside: false, ..Exit::new("our own systems", &[TO_SYSTEM]) },
];

impl Exit {
    const fn new(name: &'static str, questions: &'static [Question]) -> Self {
        Self { name, is_outside: true, strictest: Tlp::Red, questions }
    }

    fn actions(&self) -> impl Iterator<Item = PolicyAction> {
        self.questions.iter().map(|question| question.action())
    }

    /// Whether an attribute can have this value at this exit.
    fn accepts(&self, name: &str, value: &Value) -> bool {
        let scenario = Scenario::from([(name.to_owned(), value.clone())]);
        self.questions.iter().all(|question| question.read(&scenario).is_some())
    }

    /// The inputs of its questions, without the attributes that mean nothing here. `None` if it is never asked in this scenario.
    fn build_inputs(&self, scenario: &Scenario) -> Option<Vec<DecisionInput>> {
        let mut scenario = scenario.clone();
        scenario.retain(|name, value| !name.starts_with("principal.") || self.accepts(name, value));

        // A hub releases only its own objects.
        let is_asked =
            |input: &DecisionInput| input.question != PolicyAction::Release || input.situation.object.origin.is_none();
        self.questions.iter().map(|question| question.read(&scenario).filter(is_asked)).collect()
    }
}

impl Question {
    const fn by(client: ClientKind, surface: ExportSurface) -> Self {
        Self::Export(client, Some(surface))
    }

    const fn action(self) -> PolicyAction {
        match self {
            Self::Hub | Self::Bridge => PolicyAction::Release,
            Self::Serve => PolicyAction::Serve,
            Self::Export(..) => PolicyAction::Export,
        }
    }

    /// Writes the question as a test case, and reads it. The baseline permits as much as it can in the defaults.
    fn read(self, scenario: &Scenario) -> Option<DecisionInput> {
        let principal = match self {
            Self::Hub | Self::Bridge => json!({ "country": OTHER_COUNTRY, "named": true, "groups": [GROUP] }),
            Self::Serve => json!({ "kind": ClientKind::Person.word() }),
            Self::Export(kind, _) => json!({ "kind": kind.word(), "needToKnow": true }),
        };
        let mut case = json!({
            "question": self.action().name(),
            "expect": "held",
            "principal": principal,
            "resource": { "tlp": "CLEAR", "pap": "CLEAR" },
            "context": { "ownCountry": OWN_COUNTRY, "addressedGroups": [GROUP], "surface": ExportSurface::Misp.word() },
        });

        let fixed = match self {
            Self::Bridge => Some(("principal.roles", json!(["bridge"]))),
            Self::Export(_, Some(surface)) => Some(("context.surface", json!(surface.word()))),
            _ => None,
        };
        let varied = scenario.iter().map(|(name, value)| (name.as_str(), value.clone()));
        for (name, value) in varied.chain(fixed) {
            let (variable, attribute) = name.split_once('.')?;
            let table: &mut Map<String, Value> = case.get_mut(variable)?.as_object_mut()?;
            table.insert(attribute.to_owned(), value);
        }

        PolicyTestCase::read(case.as_object()?).ok().map(|case| case.input)
    }
}

/// The label and the exit determine these.
const GIVEN: [&str; 4] = ["resource.tlp", "principal.kind", "principal.own", "principal.scope"];
const TIMES: [&str; 4] = ["context.now", "resource.logged", "resource.notBefore", "resource.destroyBy"];

/// Every word of an enumeration of this size is tried.
const FEW_WORDS: usize = 5;

/// The attributes that some rules read, each with the texts that they compare it with.
#[derive(Clone, Default, PartialEq)]
struct Reads(BTreeMap<String, BTreeSet<String>>);

impl Reads {
    fn add_rule(&mut self, policy: &Policy) {
        let json = policy.to_json().unwrap_or_default();
        if let Some(id) = json.pointer("/principal/entity/id").and_then(Value::as_str) {
            self.0.entry("principal.id".to_owned()).or_default().insert(id.to_owned());
        }

        let conditions = json.get("conditions").and_then(Value::as_array).into_iter().flatten();
        conditions.filter_map(|condition| condition.get("body")).for_each(|body| self.add_condition(body));
    }

    /// The attributes whose values cannot be enumerated.
    fn list_uncovered(&self) -> Vec<&str> {
        let uncovered = self.0.iter().filter(|(name, texts)| list_values(name, texts).is_empty());
        uncovered.map(|(name, _)| name.as_str()).collect()
    }

    /// Every combination of values, beginning with the one that sets nothing.
    fn list_scenarios(&self) -> impl Iterator<Item = Scenario> + use<> {
        let choices = Vec::from_iter(self.0.iter().map(|(name, texts)| (name.clone(), list_values(name, texts))));
        let count = choices.iter().fold(1_usize, |count, (_, values)| count.saturating_mul(values.len() + 1));

        (0..count).map(move |mut number| {
            let mut scenario = Scenario::new();
            for (name, values) in &choices {
                // The digit 0 leaves an attribute at its default.
                let digit = number % (values.len() + 1);
                number /= values.len() + 1;
                if let Some(value) = digit.checked_sub(1).and_then(|index| values.get(index)) {
                    scenario.insert(name.clone(), value.clone());
                }
            }
            scenario
        })
    }

    /// Splits a condition in Cedar's JSON form into its comparisons.
    fn add_condition(&mut self, condition: &Value) {
        let operands = ["&&", "||", "!", "if-then-else"].into_iter().find_map(|operator| condition.get(operator));
        if let Some(operands) = operands.and_then(Value::as_object) {
            return operands.values().for_each(|operand| self.add_condition(operand));
        }

        let mut comparison = Comparison::default();
        comparison.add(condition);

        // Without a literal, it compares two attributes or asks whether one is set. These make it both true and false.
        if comparison.texts.is_empty() {
            comparison.texts.extend([OTHER_COUNTRY, OWN_COUNTRY, GROUP].map(str::to_owned));
        }
        for name in comparison.attributes.into_iter().filter(|name| !GIVEN.contains(&name.as_str())) {
            self.0.entry(name).or_default().extend(comparison.texts.iter().cloned());
        }
    }
}

#[derive(Default)]
struct Comparison {
    attributes: Vec<String>,
    texts: Vec<String>,
}

impl Comparison {
    fn add(&mut self, json: &Value) {
        let text_at = |pointer| json.pointer(pointer).and_then(Value::as_str);
        if let (Some(variable), Some(attribute)) = (text_at("/left/Var"), text_at("/attr")) {
            return self.attributes.push(format!("{variable}.{attribute}"));
        }
        if text_at("/is/left/Var").is_some() {
            return;
        }

        self.attributes.extend(text_at("/Var").map(|variable| format!("{variable}.id")));
        self.texts.extend(text_at("/Value").or_else(|| text_at("/__entity/id")).map(str::to_owned));

        // A pattern matches its own text without the wildcards.
        if let Some(pattern) = json.get("pattern").and_then(Value::as_array) {
            self.texts.push(pattern.iter().filter_map(|part| part.get("Literal")?.as_str()).collect());
        }

        match json {
            Value::Object(parts) => parts.values().for_each(|part| self.add(part)),
            Value::Array(parts) => parts.iter().for_each(|part| self.add(part)),
            _ => {}
        }
    }
}

/// The values to try for an attribute, besides its default. The reader of test cases knows which ones it can have.
fn list_values(name: &str, literals: &BTreeSet<String>) -> Vec<Value> {
    if TIMES.contains(&name) {
        return Vec::new();
    }

    let texts = list_texts(name, literals);
    let mut values = vec![json!(false), json!(true)];
    values.extend((0..CONTRIBUTION_TIER_MAX).map(Value::from));
    values.extend(texts.iter().flat_map(|text| [json!(text), json!([text])]));
    if texts.len() > 1 {
        values.push(json!(texts));
    }

    values.retain(|value| HUBS.accepts(name, value) || CONSTITUENTS.accepts(name, value));
    values
}

/// The literals, or for an enumeration the words that they can match and one other.
fn list_texts<'a>(name: &str, literals: &'a BTreeSet<String>) -> Vec<&'a str> {
    // A surface that names an exit is asked by that exit alone.
    let formats = ExportSurface::ALL.map(PolicyEnum::word);
    let words = if name == "context.surface" { formats.as_slice() } else { list_words(name) };
    if words.is_empty() {
        return literals.iter().map(String::as_str).collect();
    }

    let is_read = |word: &&str| words.len() <= FEW_WORDS || literals.iter().any(|text| word.contains(text.as_str()));
    let (read, others): (Vec<&str>, Vec<&str>) = words.iter().copied().partition(is_read);
    read.into_iter().chain(others.into_iter().take(1)).collect()
}

#[cfg(test)]
mod tests;
