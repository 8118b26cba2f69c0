//! The situations in which a rule is tried: every combination of the values that it compares attributes with, and one other.

use std::collections::{BTreeMap, BTreeSet};

use cedar_policy::Policy;
use serde_json::{Value, json};

use super::exits::{CONSTITUENTS, GROUP, HUBS, OTHER_COUNTRY, OWN_COUNTRY, Scenario};
use crate::engine::list_words;
use crate::input::words::PolicyEnum;
use crate::input::{CONTRIBUTION_TIER_MAX, ExportSurface};

/// The label and the exit determine these.
const GIVEN: [&str; 4] = ["resource.tlp", "principal.kind", "principal.own", "principal.scope"];
const TIMES: [&str; 4] = ["context.now", "resource.logged", "resource.notBefore", "resource.destroyBy"];

/// Every word of an enumeration of this size is tried.
const FEW_WORDS: usize = 5;

/// The attributes that some rules read, each with the texts that they compare it with.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Reads(BTreeMap<String, BTreeSet<String>>);

impl Reads {
    pub(super) fn add_rule(&mut self, policy: &Policy) {
        let json = policy.to_json().unwrap_or_default();
        if let Some(id) = json.pointer("/principal/entity/id").and_then(Value::as_str) {
            self.0.entry("principal.id".to_owned()).or_default().insert(id.to_owned());
        }

        let conditions = json.get("conditions").and_then(Value::as_array).into_iter().flatten();
        conditions.filter_map(|condition| condition.get("body")).for_each(|body| self.add_condition(body));
    }

    /// The attributes whose values cannot be enumerated.
    pub(super) fn list_uncovered(&self) -> Vec<&str> {
        let uncovered = self.0.iter().filter(|(name, texts)| list_values(name, texts).is_empty());
        uncovered.map(|(name, _)| name.as_str()).collect()
    }

    /// Every combination of values, beginning with the one that sets nothing.
    pub(super) fn list_scenarios(&self) -> impl Iterator<Item = Scenario> + use<> {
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
