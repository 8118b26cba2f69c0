//! Text output of an object's quality findings.

use cresset_hub::review::quality::report::QualityFindings;

use super::table::{Table, format_position_ranges};

/// Maximum number of benign values to print; `--json` has more.
const GUARDED_SHOWN_MAX: usize = 50;

pub(super) fn format_findings(quality: &QualityFindings) -> String {
    format_warning_list_matches(quality) + &format_benign_values(quality) + &format_missing_context(quality)
}

/// Formats the values that are on warning lists.
fn format_warning_list_matches(quality: &QualityFindings) -> String {
    let mut on_lists = Table::new(4);

    for listed in &quality.listed {
        on_lists.add_row([
            &format!("#{}", listed.position),
            &listed.label,
            &format!("{}: {}", listed.list, listed.entry),
        ]);
    }
    on_lists.render_section("Likely false positives: these values are on warning lists")
}

/// Formats the first values that are known to be benign.
fn format_benign_values(quality: &QualityFindings) -> String {
    let mut benign = Table::new(4);
    for guarded in quality.guarded.iter().take(GUARDED_SHOWN_MAX) {
        benign.add_row([&format!("#{}", guarded.position), &guarded.value, &guarded.reason]);
    }

    let more = if quality.guarded.len() > GUARDED_SHOWN_MAX { "    and more, which `--json` shows\n" } else { "" };
    benign.render_section("Benign values: shared as context, but left out of block lists and detection streams") + more
}

/// Formats the context that the object lacks, with advice.
fn format_missing_context(quality: &QualityFindings) -> String {
    let mut lacks = Table::new(4);
    for lack in &quality.lacks {
        let units =
            if lack.units.is_empty() { String::new() } else { format!(" ({})", format_position_ranges(&lack.units)) };
        lacks.add_row([&lack.what, &format!("{}{units}", lack.advice)]);
    }

    lacks.render_section("Missing context ([publish.quality])")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_hub::review::quality::report::{GuardedValue, ListedValue, QualityGap};

    #[test]
    fn each_list_and_each_lack_has_a_line() {
        let listed = ListedValue {
            position: 3,
            label: "attribute ip-dst".into(),
            list: "Public resolvers".into(),
            entry: "8.8.8.8/32".into(),
        };
        let lack = QualityGap { what: "a title".into(), advice: "set `info`".into(), units: vec![1, 2] };
        let guarded = GuardedValue { position: 4, value: "co.uk".into(), reason: "a public suffix".into() };
        let text =
            format_findings(&QualityFindings { listed: vec![listed], guarded: vec![guarded], lacks: vec![lack] });
        assert!(text.contains("#4  co.uk  a public suffix"), "{text}");
        assert!(text.contains("#3  attribute ip-dst  Public resolvers: 8.8.8.8/32"), "{text}");
        assert!(text.contains("a title  set `info` (#1-2)"), "{text}");
        assert!(super::format_findings(&QualityFindings::default()).is_empty());
    }
}
