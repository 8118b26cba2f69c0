//! The participation page and its CSV download, which has one row per hub and contributor, with counts instead of percentages.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use cresset_gateway::{HubInfo, NavEntry, NavGroup};
use cresset_interop::spreadsheet::quote;
use cresset_policy::input::contribution_tier;
use cresset_protocol::membership::roster::HubEntry;
use cresset_ui::text::{self, humanise_format_name};
use cresset_ui::{BarChartTable, CSV, Page, PageError, PageResult, Sparkline, Viewer, build_download_response, render};

use crate::activity::ActivityTracker;
use crate::activity::counts::{DelayPercentiles, Participation, ParticipationMetrics, WEEKS};

pub(crate) const PARTICIPATION: NavEntry =
    NavEntry::new(NavGroup::Share, 60, "Participation", "/participation", "chart-column");

/// Maximum number of contributors on the page. The CSV file lists all.
const CONTRIBUTORS_SHOWN_MAX: usize = 200;

pub(crate) fn routes(activity: Arc<ActivityTracker>) -> Router {
    Router::new()
        .route("/participation", get(handle_show))
        .route("/participation.csv", get(handle_download))
        .with_state(activity)
}

#[derive(Template)]
#[template(path = "participation.html")]
struct ParticipationPage {
    page: Page,
    /// `None` while the first count is under way.
    counted_at: Option<u64>,
    is_estimated: bool,
    hubs: Vec<ParticipationRow>,
    contributors: Vec<ParticipationRow>,
    more_contributors: usize,
    /// Objects of all hubs by format, sector and label.
    types: [(&'static str, BarChartTable); 3],
}

/// Renders the participation page. Its figures are empty until the first count has finished.
async fn handle_show(State(activity): State<Arc<ActivityTracker>>, viewer: Viewer) -> PageResult {
    let snapshot = activity.refresh_detailed_snapshot(viewer.account.principal()).await?;
    let empty = Participation::default();
    let participation = snapshot.as_ref().map_or(&empty, |snapshot| &snapshot.participation);

    let (hubs, mut contributors) = build_rows(&viewer.context().hub, participation);
    let more_contributors = contributors.len().saturating_sub(CONTRIBUTORS_SHOWN_MAX);
    contributors.truncate(CONTRIBUTORS_SHOWN_MAX);

    let types = [
        ("By format", build_bar_chart("Format", &hubs, |figures| &figures.formats, humanise_format_name)),
        ("By sector", build_bar_chart("Sector", &hubs, |figures| &figures.sectors, text::humanise_identifier)),
        ("By label", build_bar_chart("Label", &hubs, |figures| &figures.labels, |tlp| tlp.to_string())),
    ];
    render(&ParticipationPage {
        page: viewer.new_page(PARTICIPATION, "Participation"),
        counted_at: snapshot.as_ref().map(|snapshot| snapshot.at.0),
        is_estimated: participation.is_estimated,
        hubs,
        contributors,
        more_contributors,
        types,
    })
}

async fn handle_download(State(activity): State<Arc<ActivityTracker>>, viewer: Viewer) -> PageResult {
    let snapshot = activity.refresh_detailed_snapshot(viewer.account.principal()).await?.ok_or_else(|| {
        PageError::new(StatusCode::SERVICE_UNAVAILABLE, "The participation metrics are still being counted.")
            .with_hint("Try again in a minute.")
    })?;
    let (hubs, contributors) = build_rows(&viewer.context().hub, &snapshot.participation);
    let table = format_table(hubs.iter().chain(&contributors), &text::format_rfc3339(snapshot.at));
    Ok(build_download_response("participation.csv", CSV, table))
}

/// Returns the rows of all hubs and contributors. They are sorted by name, because a ranking would reward volume.
fn build_rows(hub: &HubInfo, participation: &Participation) -> (Vec<ParticipationRow>, Vec<ParticipationRow>) {
    let membership = hub.membership();
    let hubs = membership.roster.hubs().iter().map(|entry| build_row(entry, None, participation.hubs.get(&entry.id)));

    let mut contributors = Vec::new();
    for ((id, name), figures) in &participation.contributors {
        if let Some(entry) = membership.roster.hub(id) {
            contributors.push(build_row(entry, Some(name), Some(figures)));
        }
    }
    (sort_rows_by_name(hubs.collect()), sort_rows_by_name(contributors))
}

/// Builds the row of a hub, or of one of its contributors. Without `figures`, all counts are zero.
fn build_row(hub: &HubEntry, contributor: Option<&String>, figures: Option<&ParticipationMetrics>) -> ParticipationRow {
    ParticipationRow {
        country: hub.country.to_string(),
        domain: hub.domain.clone(),
        contributor: contributor.cloned(),
        tier: contribution_tier(&hub.roles),
        figures: figures.cloned().unwrap_or_default(),
    }
}

fn sort_rows_by_name(mut rows: Vec<ParticipationRow>) -> Vec<ParticipationRow> {
    rows.sort_by_cached_key(|row| {
        (text::look_up_country_name(&row.country), row.domain.clone(), row.contributor.clone())
    });
    rows
}

fn build_bar_chart<K: Ord + Copy>(
    name: &str,
    hubs: &[ParticipationRow],
    counts: impl Fn(&ParticipationMetrics) -> &BTreeMap<K, u64>,
    label: impl Fn(K) -> String,
) -> BarChartTable {
    let mut sums = BTreeMap::<K, u64>::new();
    for (key, objects) in hubs.iter().flat_map(|row| counts(&row.figures)) {
        *sums.entry(*key).or_default() += objects;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, objects)| std::cmp::Reverse(*objects));
    let mut bars = BarChartTable::new(name, "Objects");
    sums.into_iter().for_each(|(key, objects)| bars.add_row(label(key), objects, None, None));
    bars
}

const HEADER: &str = "country,hub,contributor,counted,tier,suggested_tier,objects,values,first_reported,active_weeks,\
    with_context,sighted,withdrawn,indicators,on_warning_lists,formats,sectors,labels,\
    releases_timed,release_median_s,release_p95_s,warnings_timed,warning_median_s,warning_p95_s,contributors,consumers";

fn format_table<'r>(rows: impl Iterator<Item = &'r ParticipationRow>, counted_at: &str) -> String {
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

struct ParticipationRow {
    country: String,
    domain: String,
    contributor: Option<String>,
    /// The hub's contribution tier in the roster.
    tier: u8,
    figures: ParticipationMetrics,
}

impl ParticipationRow {
    fn weekly_sparkline(&self) -> Sparkline {
        Sparkline::new(&self.figures.weeks)
    }

    /// The rates for context, sightings, warning list hits and withdrawals, each as a percentage and as "3 of 40".
    fn format_quality_rates(&self) -> [(String, String); 4] {
        let ParticipationMetrics { objects, with_context, sighted, listed, indicators, withdrawn, .. } = self.figures;
        [(with_context, objects), (sighted, objects), (listed, indicators), (withdrawn, objects + withdrawn)].map(
            |(part, all)| match (part * 100 + all / 2).checked_div(all) {
                Some(percent) => {
                    (format!("{percent}%"), format!("{} of {}", text::format_number(part), text::format_number(all)))
                }
                None => ("–".to_owned(), String::new()),
            },
        )
    }

    /// The median and 95th percentile of time to release and time to warning.
    fn format_delays(&self) -> [(String, String); 2] {
        [self.figures.to_release, self.figures.to_warning].map(|speed| match speed {
            Some(speed) => (text::format_duration(speed.median), format!("95%: {}", text::format_duration(speed.p95))),
            None => ("–".to_owned(), String::new()),
        })
    }
}
