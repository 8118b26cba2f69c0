//! Text output of `cresset policy explain` and `why-not`.

use std::collections::BTreeMap;

use cresset_api::Table;
use cresset_api::output::publish::{alike, short_tlp};
use cresset_api::output::table::ranges;
use cresset_hub::text::{clean, time};
use serde_json::Value;

use super::types::{ExplainResponse, ExplainedObject, ExplainedRule, ExplainedUnits};

/// Renders each decision with its rule and decisive inputs.
pub fn reasons(answer: &ExplainResponse) -> String {
    let objects = answer.objects.iter().map(|object| {
        let mut text = heading(answer, object);
        for one in &object.answers {
            text += &format!("\n  {}  {}\n{}", if one.released { "goes" } else { "held" }, units(one), why(one));
        }
        text
    });
    objects.collect::<Vec<_>>().join("\n")
}

/// Renders the withheld units, and the changes that would release them.
pub(crate) fn ways(answer: &ExplainResponse) -> String {
    let mut sections = Vec::new();
    for object in &answer.objects {
        let mut section = heading(answer, object);
        for withheld in object.answers.iter().filter(|group| !group.released) {
            section.push_str(&format!("\n  held  {}\n", units(withheld)));
            section.push_str(&render_ways_to_release(withheld));
        }
        sections.push(section);
    }

    let mut text = sections.join("\n");
    if answer.cut_short {
        text.push_str(
            "\nThe search limit was reached, so not every change was tried. Name one object, or one with fewer markings.\n",
        );
    }
    text
}

/// Renders the alternative changes that would release the units or, if there are none, the rule that withholds them.
fn render_ways_to_release(withheld: &ExplainedUnits) -> String {
    let mut table = Table::new(8);
    for (number, changes) in withheld.ways.iter().enumerate() {
        table.row([if number == 0 { "goes if" } else { "or if" }, &changes.join(", and ")]);
    }
    if withheld.ways.is_empty()
        && let Some(rule) = withheld.reasons.first()
    {
        table.row(["stays", &format!("{}: {}", rule.id, rule.words)]);
    }
    table.render()
}

fn heading(answer: &ExplainResponse, object: &ExplainedObject) -> String {
    let verb = if object.published { "got" } else { "would get" };
    let hub = format!("{} {}", clean(&answer.country), clean(&answer.domain));
    let uuid = clean(&object.uuid);
    let version = object.version;
    format!("{hub} {verb} {} of {} units of {uuid} version {version}\n", object.released, object.units)
}

/// Describes a group of units, as in `#0 container event, #1-3 attribute ip-dst; TLP:GREEN`.
fn units(group: &ExplainedUnits) -> String {
    let by_label = alike(group.units.iter().map(|unit| (unit.label.as_str(), unit.position)));
    let labels: Vec<String> =
        by_label.iter().map(|(label, positions)| format!("{} {}", ranges(positions), clean(label))).collect();
    let tlp = group.units.first().map(|unit| short_tlp(&unit.tlp)).unwrap_or_default();
    format!("{}; {tlp}", labels.join(", "))
}

/// Renders the deciding rule in full, and the other matching rules by id.
fn why(decision: &ExplainedUnits) -> String {
    let mut table = Table::new(8);

    // The deciding rule comes first.
    let mut reasons = decision.reasons.iter();
    if let Some(rule) = reasons.next() {
        let clause = rule.clause.as_ref().map(|clause| format!(", clause {clause}")).unwrap_or_default();
        table.row(["rule", &format!("{} ({}{clause}): {}", rule.id, rule.layer, rule.words)]);
        if !rule.inputs.is_empty() {
            table.row(["because", &inputs(&rule.inputs)]);
        }
    }
    if let Some(at) = decision.decided_at {
        table.row(["decided", &time(at)]);
    }

    let other_rules: Vec<&str> = reasons.map(|rule: &ExplainedRule| rule.id.as_str()).collect();
    if !other_rules.is_empty() {
        table.row(["also", &other_rules.join(", ")]);
    }
    if !decision.obligations.is_empty() {
        table.row(["after", &decision.obligations.join(", ")]);
    }

    table.render()
}

/// Formats inputs in the syntax of `cresset policy test` cases.
pub(crate) fn inputs(inputs: &BTreeMap<String, Value>) -> String {
    let one = |(name, value): (&String, &Value)| match value {
        Value::Null => format!("no {name}"),
        value => format!("{name} = {value}"),
    };
    inputs.iter().map(one).collect::<Vec<_>>().join(", ")
}
