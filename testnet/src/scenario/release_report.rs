//! Prints a publish result: what each hub gets, and which rules withheld the rest.

use std::collections::BTreeMap;

use crate::answers::{HubRelease, PublishedObject, Unit};
use crate::story::StepReporter;

/// Maximum number of unit labels listed in a row.
const LABELS_SHOWN: usize = 5;

/// Prints the released and withheld units for each hub. `name` maps a country code to its name.
pub(crate) fn print_releases(story: &StepReporter, object: &PublishedObject, name: &dyn Fn(&str) -> String) {
    for hub in &object.hubs {
        let way = match hub.carrier.as_str() {
            "direct" => "delivered directly, never relayed",
            "audience" => "encrypted for its recipients only",
            _ => "nothing is sent",
        };
        let released = hub.released.len();
        let name = name(&hub.country);
        story.print_text(&format!("{name} gets {released} of {} units ({way}):", object.units));
        story.print_table(&[vec!["released".to_owned(), format_tlp_counts(&hub.released)]]);
        story.print_table(&format_held_rows(hub));
    }
}

/// One row per rule, with its name, its explanation and the units that it withheld.
fn format_held_rows(hub: &HubRelease) -> Vec<Vec<String>> {
    let mut rules: BTreeMap<(&str, &str), Vec<&Unit>> = BTreeMap::new();
    for held in &hub.held {
        rules.entry((&held.rule, &held.words)).or_default().push(&held.unit);
    }
    let row = |((rule, words), units): ((&str, &str), Vec<&Unit>)| {
        let text = format!("{rule}: {words} ({})", format_labels(&units));
        vec!["HELD BACK".to_owned(), format!("{:>2}", units.len()), text]
    };
    rules.into_iter().map(row).collect()
}

fn format_tlp_counts(units: &[Unit]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for unit in units {
        *counts.entry(unit.tlp.trim_start_matches("TLP:")).or_default() += 1;
    }
    let parts: Vec<String> = counts.iter().map(|(tlp, count)| format!("{count} {tlp}")).collect();
    if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
}

/// Summarises units by label, without their values.
fn format_labels(units: &[&Unit]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for unit in units {
        *counts.entry(shorten_label(&unit.label)).or_default() += 1;
    }
    let times = |(label, count): (&&str, &usize)| match count {
        1 => (*label).to_owned(),
        _ => format!("{count} x {label}"),
    };
    let mut shown: Vec<String> = counts.iter().take(LABELS_SHOWN).map(times).collect();
    if counts.len() > LABELS_SHOWN {
        shown.push(format!("{} more kinds", counts.len() - LABELS_SHOWN));
    }
    shown.join(", ")
}

/// Drops the redundant first word of labels such as `tag tag` and `other sharing-group`.
fn shorten_label(label: &str) -> &str {
    match label.split_once(' ') {
        Some((kind, name)) if kind == name || kind == "other" => name,
        _ => label,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(label: &str, tlp: &str) -> Unit {
        Unit { label: label.to_owned(), tlp: tlp.to_owned() }
    }

    #[test]
    fn units_are_counted_by_level_and_kind() {
        let units =
            [unit("attribute domain", "TLP:GREEN"), unit("attribute domain", "GREEN"), unit("report", "TLP:RED")];
        assert_eq!(format_tlp_counts(&units), "2 GREEN, 1 RED");
        assert_eq!(format_labels(&units.iter().collect::<Vec<_>>()), "2 x attribute domain, report");
        assert_eq!(format_tlp_counts(&[]), "nothing");
        assert_eq!(
            ["tag tag", "other sharing-group", "attribute url"].map(shorten_label),
            ["tag", "sharing-group", "attribute url"]
        );
    }
}
