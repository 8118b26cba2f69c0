//! Text output of `cresset search`: details for a single value, or one line per value for several.

use std::collections::BTreeSet;

use cresset_api::Table;
use cresset_api::output::publish::normalise_tlp_label;
use cresset_hub::access::SourceGroups;
use cresset_hub::text::{
    UNDATED, escape_untrusted, format_day_range, format_hubs_with_imports, format_origin_via_hub, format_utc_day,
    format_utc_time, title_with_exercise_marker,
};

use super::{BlockListExplanation, FoundObject, ValueSearchResult, ValueSearchResults};
use crate::log::commands::describe_log_witness_status;

pub fn render_results(answer: &ValueSearchResults) -> String {
    match answer.values.as_slice() {
        [one] => render_value_details(one),
        many => render_overview(many),
    }
}

/// Whether a value is in the block lists, with a line for each report.
pub(crate) fn render_explanation(explanation: &BlockListExplanation) -> String {
    let verdict = match (&explanation.guard, explanation.listed, explanation.reports.is_empty()) {
        (Some(reason), ..) => format!("is kept out of the block lists: it is {}", escape_untrusted(reason)),
        (None, true, _) => match &explanation.entry {
            Some(entry) => format!("is in the block lists as {}", escape_untrusted(entry)),
            None => "is in the block lists".to_owned(),
        },
        (None, false, true) => "is not in the block lists: no object has it as an indicator to block".to_owned(),
        (None, false, false) => "is not in the block lists".to_owned(),
    };
    let mut table = Table::new(2);
    for report in &explanation.reports {
        let listed = if report.listed { "listed" } else { "not listed" };
        table.add_row([&report.country, &format!("{} in {}", report.value, report.object)]);
        table.add_row(["", &format!("{listed}: {}", report.reason)]);
    }
    format!("\n{} {verdict}\n{}", escape_untrusted(&explanation.value), table.render())
}

fn render_value_details(value: &ValueSearchResult) -> String {
    let count = match value.objects.len() {
        0 => "not found in any stored object".to_owned(),
        1 => "in 1 object".to_owned(),
        count => format!("in {count} objects"),
    };
    let more = if value.more { "; there may be more (--limit)" } else { "" };
    let objects: String = value.objects.iter().map(render_object).collect();
    let hubs = match value.reported_by.as_slice() {
        [] | [_] => String::new(),
        hubs => {
            let sources = value.sources.map(|sources| SourceGroups::describe_counts(sources, hubs.len()));
            let sources = sources.unwrap_or_else(|| format!("{} hubs", hubs.len()));
            format!(", reported by {sources} ({})", escape_untrusted(&hubs.join(", ")))
        }
    };
    format!("{} ({}): {count}{hubs}{more}\n{objects}", escape_untrusted(&value.value), value.kind)
}

fn render_object(found: &FoundObject) -> String {
    let summary = &found.summary;
    let mut facts = Table::new(2);
    let title = if found.title.is_empty() { "(none)" } else { &found.title };
    facts.add_row(["title", &title_with_exercise_marker(title, found.exercise)]);
    facts.add_row(["object", &format!("{} version {}", summary.uuid, summary.version)]);
    let hub = format!("{} ({})", summary.country, summary.origin);
    facts.add_row(["from", &format_origin_via_hub(found.imported_from.as_deref(), hub)]);
    if let Some(period) = found.observed {
        facts.add_row(["observed", &format_day_range(period.first, period.last)]);
    }
    facts.add_row(["reported", &(format_utc_day(found.reported_at) + if found.undated { UNDATED } else { "" })]);
    facts.add_row(["here since", &format_utc_time(summary.stored_at)]);
    facts.add_row(["anchored", &describe_log_witness_status(&found.anchoring)]);
    for unit in &found.units {
        let label = format!("{}  {}  {}", unit.unit.label, normalise_tlp_label(&unit.unit.tlp), unit.value);
        facts.add_row([&format!("#{}", unit.unit.position), &label]);
    }
    format!("\n{}", facts.render())
}

fn render_overview(values: &[ValueSearchResult]) -> String {
    let mut table = Table::with_heading(0, &["value", "objects", "from", "since", "newest title"]);
    for value in values {
        let count = format!("{}{}", value.objects.len(), if value.more { "+" } else { "" });
        let listed = value.objects.iter().map(|found| &found.summary.country);
        let countries: BTreeSet<&str> = listed.chain(&value.reported_by).map(String::as_str).collect();
        let origins = BTreeSet::from_iter(value.objects.iter().filter_map(|found| found.imported_from.clone()));
        let countries = format_hubs_with_imports(&Vec::from_iter(countries).join(" "), &Vec::from_iter(origins));
        let first =
            value.objects.iter().map(|found| found.summary.stored_at).min().map(format_utc_time).unwrap_or_default();
        let title = value
            .objects
            .first()
            .map(|found| title_with_exercise_marker(&found.title, found.exercise))
            .unwrap_or_default();
        table.add_row([&value.value, &count, &countries, &first, &title]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Anchoring;
    use crate::objects::ObjectSummary;
    use crate::search::FoundUnit;
    use cresset_hub::log::anchoring::AnchoringLevel;
    use cresset_hub::publish::response::{LeafPosition, LeafState, UnitLabel};

    fn value(objects: Vec<FoundObject>) -> ValueSearchResult {
        let value = "198[.]51.100.7".into();
        let kind = "IPv4 address".into();
        ValueSearchResult { value, kind, objects, reported_by: Vec::new(), sources: Some(1), more: false }
    }

    fn found() -> FoundObject {
        let leaf =
            LeafPosition { state: LeafState::Signed, origin: "o".into(), index: Some(7), size: None, leaf_hash: None };
        FoundObject {
            summary: ObjectSummary {
                uuid: "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e".into(),
                version: 3,
                origin: "at.hub.example/prov/1".into(),
                country: "AT".into(),
                units: 4,
                tlp: "GREEN".into(),
                media_type: "m".into(),
                stored_at: 1_790_000_000,
                leaf,
            },
            hub: None,
            imported_from: None,
            title: "Beacons".into(),
            exercise: false,
            reported_at: 1_492_473_600,
            undated: false,
            observed: None,
            anchoring: Anchoring { level: AnchoringLevel::Confirmed, confirmed_by: vec!["LU".into()], of: 2 },
            units: vec![FoundUnit {
                unit: UnitLabel { position: 2, label: "attribute ip-dst".into(), tlp: "GREEN".into() },
                value: "198.51.100.7".into(),
            }],
        }
    }

    #[test]
    fn an_import_names_its_origin_beside_the_importing_hub() {
        let imported = value(vec![FoundObject { imported_from: Some("FI in north".into()), ..found() }]);
        assert!(render_value_details(&imported).contains("FI in north, through AT (at.hub.example/prov/1)"));
        assert!(render_overview(&[imported]).contains("AT; imported from FI in north"));
    }

    #[test]
    fn several_hubs_that_report_a_value_are_named() {
        let line = |hubs: &[&str]| {
            let reported_by = hubs.iter().map(|hub| (*hub).to_owned()).collect();
            render_value_details(&ValueSearchResult { reported_by, ..value(vec![found(), found()]) })
        };
        assert!(line(&["AT", "EE"]).contains("in 2 objects, reported by one source, held by two hubs (AT, EE)\n"));
        assert!(line(&["AT"]).contains("in 2 objects\n"));
    }

    #[test]
    fn one_value_is_told_in_full_and_many_in_a_line_each() {
        let one = render_results(&ValueSearchResults { values: vec![value(vec![found()])], indexing: false });
        for part in [
            "198[.]51.100.7 (IPv4 address): in 1 object",
            "AT (at.hub.example/prov/1)",
            "2026-09-21T14:13:20Z",
            "reported    2017-04-18\n",
            "log entry witnessed by 1 hub (LU)",
            "#2          attribute ip-dst  TLP:GREEN  198.51.100.7",
        ] {
            assert!(one.contains(part), "no `{part}` in\n{one}");
        }
        let many = render_results(&ValueSearchResults {
            values: vec![value(vec![found()]), value(Vec::new())],
            indexing: false,
        });
        assert_eq!(many.lines().count(), 3, "{many}");
        assert!(many.contains("AT    2026-09-21T14:13:20Z  Beacons"), "{many}");
    }
}
