//! What each hub receives of an object, and which rules withhold the rest.
//!
//! Hubs and units with identical results are grouped, and each rule is explained once.

use std::collections::BTreeMap;

use cresset_hub::publish::response::{DeliveryMethod, HubRelease, PublishedObject, UnitLabel};

use super::pluralise_count;
use super::table::{Table, format_position_ranges};

/// Formats what each hub receives: by type, or with `verbose` by unit. Hubs that get the same result share one section.
pub(super) fn format_recipient_sections(object: &PublishedObject, verbose: bool) -> String {
    let mut out = String::new();
    for (_, hubs) in group_in_order(object.hubs.iter().map(|hub| (build_hub_outcome_grouping_key(hub), hub))) {
        let Some(first) = hubs.first() else { continue };
        out.push('\n');
        if verbose {
            out.push_str(&format_recipient_heading(&hubs, first.released.len(), object.units, first.carrier));
            out.push_str(&format_unit_outcomes(first));
        } else {
            let mut heading = Table::new(2);
            heading.add_row([if first.released.is_empty() { "Nothing for" } else { "For" }, &name_hubs(&hubs)]);
            out.push_str(&heading.render());
            out.push_str(&format_outcomes_by_type(first));
        }
    }
    out
}

/// Explains each rule that held units back, once for all hubs.
pub(super) fn format_withholding_rules(object: &PublishedObject) -> String {
    let held = object.hubs.iter().flat_map(|hub| hub.held.iter());
    let rules: BTreeMap<&str, &str> = held.map(|held| (held.rule.as_str(), held.words.as_str())).collect();

    let mut table = Table::new(4);
    for (rule, explanation) in rules {
        table.add_row([rule, explanation]);
    }
    table.render_section("Rules that held something back")
}

/// Formats one row for each label that goes, and one for each label and rule that is held.
fn format_outcomes_by_type(hub: &HubRelease) -> String {
    let mut table = Table::new(4);
    for (tlp, units) in group_in_order(hub.released.iter().map(|unit| (&unit.tlp, unit))) {
        table.add_row(["goes", &normalise_tlp_label(tlp), &count_by_type(&units)]);
    }
    for ((tlp, rule), units) in group_in_order(hub.held.iter().map(|held| ((&held.unit.tlp, &held.rule), &held.unit))) {
        table.add_row(["held", &normalise_tlp_label(tlp), &format!("{} ({rule})", count_by_type(&units))]);
    }
    table.render()
}

/// Counts units as an analyst would: `the event, 2 tags, 3 ip-dst`.
fn count_by_type(units: &[&UnitLabel]) -> String {
    let groups = group_in_order(units.iter().map(|unit| (unit.label.as_str(), ())));
    let counts = groups.iter().map(|(label, found)| match label.split_once(' ') {
        Some(("container", name)) => format!("the {name}"),
        Some(("tag", _)) => pluralise_count(found.len(), "tag"),
        Some((_, name)) => format!("{} {name}", found.len()),
        None => format!("{} {label}", found.len()),
    });
    Vec::from_iter(counts).join(", ")
}

/// Names up to three hubs with their domains, and more by country only.
fn name_hubs(hubs: &[&HubRelease]) -> String {
    match hubs.len() {
        ..=3 => Vec::from_iter(hubs.iter().map(|hub| format!("{} {}", hub.country, hub.domain))).join(", "),
        _ => Vec::from_iter(hubs.iter().map(|hub| hub.country.as_str())).join(" "),
    }
}

/// Hubs are printed together if they get the same units in the same way, and the same rules withhold the rest.
fn build_hub_outcome_grouping_key(hub: &HubRelease) -> (Vec<usize>, Vec<(usize, &str)>, DeliveryMethod) {
    let held = hub.held.iter().map(|held| (held.unit.position, held.rule.as_str()));
    (hub.released.iter().map(|unit| unit.position).collect(), held.collect(), hub.carrier)
}

fn format_recipient_heading(hubs: &[&HubRelease], released: usize, units: usize, carrier: DeliveryMethod) -> String {
    let how = match carrier {
        DeliveryMethod::Audience => "for its audience",
        DeliveryMethod::Direct => "by direct delivery",
        DeliveryMethod::Nothing => "nothing goes",
    };
    let mut table = Table::new(2);
    table.add_row([&format!("{released} of {units}"), how, "to", &name_hubs(hubs)]);
    table.render()
}

fn format_unit_outcomes(hub: &HubRelease) -> String {
    let mut table = Table::new(4);
    for ((label, tlp), positions) in
        group_in_order(hub.released.iter().map(|unit| ((&unit.label, &unit.tlp), unit.position)))
    {
        table.add_row(["goes", &format_position_ranges(&positions), label, &normalise_tlp_label(tlp), ""]);
    }
    let held = hub.held.iter().map(|held| ((&held.unit.label, &held.unit.tlp, held.rule.as_str()), held.unit.position));
    for ((label, tlp, rule), positions) in group_in_order(held) {
        table.add_row(["held", &format_position_ranges(&positions), label, &normalise_tlp_label(tlp), rule]);
    }
    table.render()
}

/// Groups values by key, in order of first appearance.
pub fn group_in_order<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

pub fn normalise_tlp_label(tlp: &str) -> String {
    let word = tlp.strip_prefix("TLP:").or_else(|| tlp.strip_prefix("tlp:")).unwrap_or(tlp);
    format!("TLP:{}", word.to_uppercase())
}
