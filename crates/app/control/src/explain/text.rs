//! Text output of `cresset policy explain` and `why-not`.

use std::collections::BTreeMap;

use cresset_api::Table;
use cresset_api::output::publish::{group_in_order, normalise_tlp_label};
use cresset_api::output::table::format_position_ranges;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use serde_json::Value;

use super::{ExplainResponse, ExplainedObject, ExplainedRule, ExplainedUnits};

/// Renders each decision with its rule and decisive inputs.
pub fn render_decisions(answer: &ExplainResponse) -> String {
    let objects = answer.objects.iter().map(|object| {
        let mut text = render_heading(answer, object);
        for one in &object.answers {
            text += &format!(
                "\n  {}  {}\n{}",
                if one.released { "goes" } else { "held" },
                describe_units(one),
                render_reasons(one)
            );
        }
        text
    });
    objects.collect::<Vec<_>>().join("\n")
}

/// Renders the withheld units, and the changes that would release them.
pub(crate) fn render_suggestions(answer: &ExplainResponse) -> String {
    let mut sections = Vec::new();
    for object in &answer.objects {
        let mut section = render_heading(answer, object);
        for withheld in object.answers.iter().filter(|group| !group.released) {
            section.push_str(&format!("\n  held  {}\n", describe_units(withheld)));

            let mut table = Table::new(8);
            for (number, changes) in withheld.ways.iter().enumerate() {
                table.add_row([if number == 0 { "goes if" } else { "or if" }, &changes.join(", and ")]);
            }
            if withheld.ways.is_empty()
                && let Some(rule) = withheld.reasons.first()
            {
                table.add_row(["stays", &format!("{}: {}", rule.id, rule.words)]);
            }
            section.push_str(&table.render());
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

fn render_heading(answer: &ExplainResponse, object: &ExplainedObject) -> String {
    let verb = if object.published { "got" } else { "would get" };
    let hub = format!("{} {}", escape_untrusted(&answer.country), escape_untrusted(&answer.domain));
    let uuid = escape_untrusted(&object.uuid);
    let version = object.version;
    format!("{hub} {verb} {} of {} units of {uuid} version {version}\n", object.released, object.units)
}

/// Describes a group of units, as in `#0 container event, #1-3 attribute ip-dst; TLP:GREEN`.
fn describe_units(group: &ExplainedUnits) -> String {
    let by_label = group_in_order(group.units.iter().map(|unit| (unit.label.as_str(), unit.position)));
    let labels: Vec<String> = by_label
        .iter()
        .map(|(label, positions)| format!("{} {}", format_position_ranges(positions), escape_untrusted(label)))
        .collect();
    let tlp = group.units.first().map_or_default(|unit| normalise_tlp_label(&unit.tlp));
    format!("{}; {tlp}", labels.join(", "))
}

/// Renders the deciding rule in full, and the other matching rules by id.
fn render_reasons(decision: &ExplainedUnits) -> String {
    let mut table = Table::new(8);

    // The deciding rule comes first.
    let mut reasons = decision.reasons.iter();
    if let Some(rule) = reasons.next() {
        let clause = rule.clause.as_ref().map_or_default(|clause| format!(", clause {clause}"));
        table.add_row(["rule", &format!("{} ({}{clause}): {}", rule.id, rule.layer, rule.words)]);
        if !rule.inputs.is_empty() {
            table.add_row(["because", &format_inputs(&rule.inputs)]);
        }
    }
    if let Some(at) = decision.decided_at {
        table.add_row(["decided", &format_utc_time(at)]);
    }

    let other_rules: Vec<&str> = reasons.map(|rule: &ExplainedRule| rule.id.as_str()).collect();
    if !other_rules.is_empty() {
        table.add_row(["also", &other_rules.join(", ")]);
    }
    if !decision.obligations.is_empty() {
        table.add_row(["after", &decision.obligations.join(", ")]);
    }

    table.render()
}

/// Formats inputs in the syntax of `cresset policy test` cases.
pub(crate) fn format_inputs(inputs: &BTreeMap<String, Value>) -> String {
    let one = |(name, value): (&String, &Value)| match value {
        Value::Null => format!("no {name}"),
        value => format!("{name} = {value}"),
    };
    inputs.iter().map(one).collect::<Vec<_>>().join(", ")
}
