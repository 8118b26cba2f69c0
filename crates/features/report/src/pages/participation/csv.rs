//! Participation metrics as CSV: one row per hub and contributor, with counts instead of percentages.

use std::collections::BTreeMap;
use std::fmt::Display;

use cresset_interop::spreadsheet::quote;

use super::row::ParticipationRow;
use crate::activity::indicators::DelayPercentiles;

const HEADER: &str = "country,hub,contributor,counted,tier,suggested_tier,objects,values,first_reported,active_weeks,\
    with_context,sighted,withdrawn,indicators,on_warning_lists,formats,sectors,labels,\
    releases_timed,release_median_s,release_p95_s,warnings_timed,warning_median_s,warning_p95_s,contributors,consumers";

pub(super) fn format_table<'r>(rows: impl Iterator<Item = &'r ParticipationRow>, counted_at: &str) -> String {
    // The byte order mark tells spreadsheets that names are in UTF-8.
    let mut text = format!("\u{feff}{HEADER}\r\n");
    for row in rows {
        let figures = &row.figures;
        let tiers = [row.tier, figures.suggested_tier()];
        let tiers = tiers.map(|tier| if row.contributor.is_none() { tier.to_string() } else { String::new() });
        let names = [&row.country, &row.domain, row.contributor.as_deref().unwrap_or_default(), counted_at];
        let volume = [figures.objects, figures.values, figures.first_reported, figures.active_weeks() as u64];
        let quality = [figures.with_context, figures.sighted, figures.withdrawn, figures.indicators, figures.listed];

        let cells = (names.map(quote).into_iter().chain(tiers))
            .chain(volume.iter().chain(&quality).map(u64::to_string))
            .chain([format_counts(&figures.formats), format_counts(&figures.sectors), format_counts(&figures.labels)])
            .chain([figures.to_release, figures.to_warning].into_iter().flat_map(format_delay_cells))
            .chain([figures.contributors, figures.consumers].map(|count| count.to_string()));
        text += &cells.collect::<Vec<_>>().join(",");
        text += "\r\n";
    }
    text
}

/// Formats counts as `misp=12 stix=3`.
fn format_counts(counts: &BTreeMap<impl Display, u64>) -> String {
    counts.iter().map(|(name, count)| format!("{name}={count}")).collect::<Vec<_>>().join(" ")
}

fn format_delay_cells(speed: Option<DelayPercentiles>) -> [String; 3] {
    match speed {
        Some(DelayPercentiles { count, median, p95 }) => [count.to_string(), median.to_string(), p95.to_string()],
        None => ["0".to_owned(), String::new(), String::new()],
    }
}
