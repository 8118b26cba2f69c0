//! What happened when, for the HTML page: a bar chart of releases, a list of notable events, and how each hub was run.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::activity::SharingActivity;
use super::text;
use super::withdrawals::reason_label;
use crate::formatting::{format_count, format_duration, format_list};
use crate::membership::{MemberKind, MembershipPeriod, list_membership_periods};
use crate::operations::{HubOperations, Operation};
use crate::report::Report;

/// The possible intervals of one bar: length in seconds, name, and time format of the axis.
const INTERVALS: [(u64, &str, &str); 7] = [
    (10, "ten seconds", "%H:%M:%S"),
    (60, "minute", "%-d %b, %H:%M"),
    (3_600, "hour", "%-d %b, %H:%M"),
    (86_400, "day", "%-d %b %Y"),
    (7 * 86_400, "week", "%-d %b %Y"),
    (30 * 86_400, "30 days", "%b %Y"),
    (365 * 86_400, "year", "%Y"),
];
const BARS_MIN: u64 = 12;
const BARS_MAX: u64 = 96;
/// Maximum number of events listed. Older ones are only counted.
const EVENTS_MAX: usize = 12;

#[derive(Template)]
#[template(path = "timeline.html")]
struct TimelineSection {
    chart: Option<BarChart>,
    omitted: Option<String>,
    events: Vec<(String, String)>,
}

struct BarChart {
    unit: &'static str,
    highest: u64,
    labels: BTreeSet<Tlp>,
    /// The segments of each bar, with their height in percent.
    bars: Vec<Vec<(Tlp, String)>>,
    ticks: [String; 3],
}

pub(super) fn render(report: &Report, activity: &SharingActivity<'_>) -> String {
    let mut events = collect_events(report, activity);
    events.sort_by_key(|(time, _)| *time);
    let earlier = events.len().saturating_sub(EVENTS_MAX);
    let omitted = (earlier > 0).then(|| format_count(earlier as u64, "earlier event"));
    let events = events.into_iter().skip(earlier).map(|(time, event)| (text::format_date_time(time), event)).collect();
    TimelineSection { chart: build_chart(activity), omitted, events }.to_string()
}

/// Charts the releases over time, with the shortest interval per bar that fits. `None` without releases.
fn build_chart(activity: &SharingActivity<'_>) -> Option<BarChart> {
    let first = activity.releases.first()?.0;
    let last = activity.releases.last()?.0;
    let (step, unit, format) = INTERVALS.into_iter().find(|(step, ..)| last / step - first / step < BARS_MAX)?;
    let start = first / step;
    let bars = (last / step - first / step + 1).max(BARS_MIN);

    let mut counts: BTreeMap<(u64, Tlp), u64> = BTreeMap::new();
    for (time, tlp) in &activity.releases {
        *counts.entry((time / step - start, *tlp)).or_default() += 1;
    }

    let highest =
        (0..bars).map(|bar| list_tlp_counts_in_bar(&counts, bar).map(|(_, count)| count).sum::<u64>()).max()?;
    let to_segment = |(tlp, count): (Tlp, u64)| (tlp, format!("{:.1}", 100.0 * count as f64 / highest as f64));
    let segments = (0..bars).map(|bar| list_tlp_counts_in_bar(&counts, bar).map(to_segment).collect()).collect();

    let tick = |bar: u64| text::format_time(start.saturating_add(bar).saturating_mul(step), format);
    let ticks = [0, bars / 2, bars - 1].map(tick);
    let labels = counts.keys().map(|(_, tlp)| *tlp).collect();
    Some(BarChart { unit, highest, labels, bars: segments, ticks })
}

/// Yields the number of releases for each label in one bar.
fn list_tlp_counts_in_bar(counts: &BTreeMap<(u64, Tlp), u64>, bar: u64) -> impl Iterator<Item = (Tlp, u64)> {
    counts.range((bar, Tlp::Clear)..=(bar, Tlp::Red)).map(|((_, tlp), count)| (*tlp, *count))
}

/// Returns the time and description of each notable event in the audited period, in no particular order.
fn collect_events(report: &Report, activity: &SharingActivity<'_>) -> Vec<(u64, String)> {
    let history = activity.history;
    let mut events = vec![(history.chain.founding().body().issued.0, "The consortium is founded.".to_owned())];

    let periods = list_membership_periods(&history.chain);

    // The first root key is the founding one, so it replaces nothing.
    for term in periods.iter().filter(|term| term.listing.kind == MemberKind::Root).skip(1) {
        events.push((term.since, "The consortium's root key is replaced.".to_owned()));
    }

    for ((time, change), hubs) in group_hubs_by_change(report, &periods) {
        events.push((time, format!("{change}: {}.", format_list(hubs))));
    }

    for suspension in report.rosters.iter().flat_map(|rosters| &rosters.suspensions) {
        let length = format_duration(suspension.until.saturating_sub(suspension.from));
        let sentence = format!("An officer suspends {} for {}: {}", suspension.hub, length, suspension.reason);
        events.push((suspension.from, sentence));
    }

    if let Some((time, _)) = activity.releases.first() {
        events.push((*time, "The first release covered by this audit.".to_owned()));
    }
    for withdrawal in &activity.withdrawals {
        let owner = activity.history.names.long_name(&withdrawal.owner);
        let reason = reason_label(withdrawal.class).to_lowercase();
        events.push((withdrawal.time, format!("{owner} withdraws an item ({reason}).")));
    }

    events.retain(|(time, _)| activity.period.contains(UnixSeconds(*time)));

    // The end of the records is shown even if it lies outside the period.
    if let Some(end) = report.end_of_records() {
        events.push((end, "The available records end.".to_owned()));
    }
    events
}

/// Groups the hubs whose status or policy changed in the same way at the same time.
fn group_hubs_by_change(report: &Report, periods: &[MembershipPeriod]) -> BTreeMap<(u64, String), BTreeSet<String>> {
    let mut hubs_by_change: BTreeMap<(u64, String), BTreeSet<String>> = BTreeMap::new();
    for term in periods.iter().filter(|term| term.listing.kind == MemberKind::Hub) {
        let change = match term.listing.roles.as_str() {
            "" => format!("Listed as {}", term.listing.status),
            roles => format!("Listed as {} (roles: {roles})", term.listing.status),
        };
        let hub = country_name_or_fallback(term.listing.country.as_deref(), &term.listing.name);
        hubs_by_change.entry((term.since, change)).or_default().insert(hub);
    }

    // A hub's first policy is not a change.
    for log in report.logs_in_scope() {
        for policy in log.policies.iter().skip(1) {
            let change = "New sharing rules in force".to_owned();
            let hub = country_name_or_fallback(log.country.as_deref(), &log.origin);
            hubs_by_change.entry((policy.time, change)).or_default().insert(hub);
        }
    }

    hubs_by_change
}

fn country_name_or_fallback(code: Option<&str>, fallback: &str) -> String {
    code.and_then(cresset_cli::country::look_up_name).unwrap_or(fallback).to_owned()
}

/// Maximum number of events listed for a hub. Older ones are only counted.
const ROWS_MAX: usize = 40;

#[derive(Template)]
#[template(path = "operations.html")]
struct OperationsSection<'a> {
    hubs: Vec<HubSection<'a>>,
}

struct HubSection<'a> {
    operations: &'a HubOperations,
    latest: Vec<&'a Operation>,
    omitted: u64,
}

pub(super) fn render_operations(hubs: &[HubOperations]) -> String {
    if hubs.is_empty() {
        return String::new();
    }
    OperationsSection { hubs: hubs.iter().map(select_latest_events).collect() }.to_string()
}

fn select_latest_events(operations: &HubOperations) -> HubSection<'_> {
    let excess = operations.events.len().saturating_sub(ROWS_MAX);
    let latest = operations.events.iter().skip(excess).collect();
    HubSection { operations, latest, omitted: operations.events_omitted + excess as u64 }
}
