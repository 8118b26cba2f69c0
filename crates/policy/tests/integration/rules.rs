//! Rules that upper layers add, for both evaluators: as conditions and as Cedar.

use cresset_policy::{Engine, Layer, PolicyBundle};
use serde_json::{Value, json};

/// The engine with the rules of one consortium and one Member State.
pub(crate) struct RuleBook {
    pub(crate) engine: Engine,
    pub(crate) json: Value,
}

/// Layer, action and conditions. The rule forbids when all conditions hold.
type Rule = (Layer, &'static str, &'static [(&'static str, &'static str)]);

const BOOKS: [&[Rule]; 6] = [
    &[],
    &[(Layer::National, "release", &[("hub-country", "LU")])],
    &[(Layer::Consortium, "release", &[("hub-contribution-below", "2")])],
    &[
        (Layer::Consortium, "release", &[("hub-contribution-below", "3"), ("urgent", "false")]),
        (Layer::National, "serve", &[("client-kind", "constituent"), ("tlp", "AMBER")]),
    ],
    &[
        (Layer::National, "release", &[("tlp", "GREEN"), ("hub-country", "EE")]),
        (Layer::National, "export", &[("pap", "GREEN")]),
    ],
    &[
        (Layer::Consortium, "serve", &[("urgent", "true"), ("tlp", "GREEN")]),
        (Layer::National, "release", &[("pap", "RED")]),
    ],
];

impl RuleBook {
    /// One engine for each set of rules.
    pub(crate) fn some() -> Vec<Self> {
        BOOKS.into_iter().map(Self::new).collect()
    }

    fn new(rules: &[Rule]) -> Self {
        let of = |layer: Layer| {
            let own = rules.iter().enumerate().filter(|(_, rule)| rule.0 == layer);
            let policies: Vec<String> = own.map(|(number, rule)| cedar(number, rule)).collect();
            PolicyBundle::overlay("reference", 1, layer, &policies.join("\n"))
        };
        let bundles = [PolicyBundle::baseline(), of(Layer::Consortium), of(Layer::National)];
        Self { engine: Engine::with_bundles(&bundles).unwrap(), json: rules.iter().map(in_json).collect() }
    }
}

fn cedar(number: usize, (_, question, conditions): &Rule) -> String {
    let when: Vec<String> = conditions.iter().map(|(name, value)| condition(name, value)).collect();
    format!(
        r#"@id("added-{number}") @words("added") forbid (principal, action == Action::"{question}", resource) when {{ {} }};"#,
        when.join(" && ")
    )
}

fn condition(name: &str, value: &str) -> String {
    match name {
        "hub-country" => format!("principal.country == \"{value}\""),
        "hub-contribution-below" => format!("principal.contribution < {value}"),
        "client-kind" => format!("principal.kind == \"{value}\""),
        "tlp" => format!("resource.tlp == \"{value}\""),
        "pap" => format!("resource.pap == \"{value}\""),
        "urgent" => format!("(context.lane == \"urgent\") == {value}"),
        other => unreachable!("no condition {other}"),
    }
}

fn in_json((layer, question, conditions): &Rule) -> Value {
    let layer = if *layer == Layer::Consortium { "consortium" } else { "national" };
    let value = |name: &str, value: &str| match name {
        "hub-contribution-below" | "urgent" => serde_json::from_str(value).unwrap(),
        _ => json!(value),
    };
    let when: Vec<Value> = conditions.iter().map(|(name, text)| json!([name, value(name, text)])).collect();
    json!({ "layer": layer, "question": question, "when": when })
}
