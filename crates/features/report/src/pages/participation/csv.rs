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
        text += &format_cells(row, counted_at).join(",");
        text += "\r\n";
    }
    text
}

/// Formats the cells of one row, in the order of [`HEADER`].
fn format_cells(row: &ParticipationRow, counted_at: &str) -> Vec<String> {
    let figures = &row.figures;
    let names = [&row.country, &row.domain, row.contributor.as_deref().unwrap_or_default(), counted_at];
    let mut cells = Vec::from(names.map(quote));
    cells.extend(format_tier_cells(row));

    let volume = [figures.objects, figures.values, figures.first_reported, figures.count_active_weeks() as u64];
    let quality = [figures.with_context, figures.sighted, figures.withdrawn, figures.indicators, figures.listed];
    cells.extend(volume.iter().chain(&quality).map(u64::to_string));

    cells.extend([format_counts(&figures.formats), format_counts(&figures.sectors), format_counts(&figures.labels)]);
    cells.extend(format_delay_cells(figures.to_release));
    cells.extend(format_delay_cells(figures.to_warning));
    cells.extend([figures.contributors.to_string(), figures.consumers.to_string()]);
    cells
}

/// Formats a hub's current and suggested tier. A contributor has neither.
fn format_tier_cells(row: &ParticipationRow) -> [String; 2] {
    match row.contributor {
        None => [row.tier.to_string(), row.figures.suggested_tier().to_string()],
        Some(_) => [String::new(), String::new()],
    }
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
