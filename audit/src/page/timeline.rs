//! What happened when, for the HTML page: a bar chart of releases, notable events, how each hub was run, and how fast the hubs
//! reacted to withdrawals, alerts and early warnings.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use super::activity::{SharingActivity, Withdrawal, WithdrawalCompliance};
use super::text::{self, format_duration_bound, format_time};
use crate::alerts::{AlertReport, AlertTimeline, format_elapsed};
use crate::formatting::{HubNameTable, format_count, format_duration, format_list, format_thousands};
use crate::history::CopyState;
use crate::membership::{MemberKind, MembershipPeriod, list_membership_periods};
use crate::operations::{HubOperations, Operation};
use crate::report::Report;

const BARS_MIN: u64 = 12;
const BARS_MAX: u64 = 96;
/// Maximum number of events listed. Older ones are only counted.
const EVENTS_MAX: usize = 12;

/// Maximum number of events listed for a hub. Older ones are only counted.
const ROWS_MAX: usize = 40;

/// Maximum number of table rows. Unanswered withdrawals come first, then the latest.
const WITHDRAWAL_ROWS_MAX: usize = 20;

/// Maximum number of alerts on the page. Those with an early warning come first, then the latest.
const ALERTS_MAX: usize = 10;
const STEPS_MAX: usize = 100;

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

#[derive(Template)]
#[template(path = "withdrawals.html")]
struct WithdrawalsSection<'a> {
    lead: String,
    rows: Vec<WithdrawalRow<'a>>,
    omitted: u64,
}

struct WithdrawalRow<'a> {
    withdrawal: &'a Withdrawal<'a>,
    owner: &'a str,
    ground: &'static str,
    must_destroy: bool,
    stopped: WithdrawalTiming,
    destroyed: WithdrawalTiming,
    /// Notes on recipients that have not confirmed compliance, each with its CSS class.
    open: Vec<(&'static str, String)>,
}

/// How many recipients complied with one stage of a withdrawal, and how long the slowest took.
struct WithdrawalTiming {
    hubs: usize,
    slowest: Option<String>,
}

pub(super) const fn reason_label(class: WithdrawReason) -> &'static str {
    match class {
        WithdrawReason::Error => "Error",
        WithdrawReason::PersonalData => "Personal data",
        WithdrawReason::SourceProtection => "Source protection",
        WithdrawReason::LegalOrder => "Legal order",
    }
}

/// Renders the page's section on withdrawals.
pub(super) fn render_withdrawals(activity: &SharingActivity<'_>) -> String {
    let mut withdrawals: Vec<&Withdrawal<'_>> = activity.withdrawals.iter().collect();
    withdrawals.sort_by_key(|withdrawal| {
        (withdrawal.hubs_in_state(CopyState::Unanswered).next().is_none(), Reverse(withdrawal.time))
    });

    let rows = withdrawals
        .iter()
        .take(WITHDRAWAL_ROWS_MAX)
        .map(|withdrawal| build_row(&activity.history.names, withdrawal))
        .collect();
    let omitted = withdrawals.len().saturating_sub(WITHDRAWAL_ROWS_MAX) as u64;
    WithdrawalsSection { lead: summarise_responses(activity), rows, omitted }.to_string()
}

/// Says how many recipients confirmed that they stopped serving withdrawn items, and how fast.
fn summarise_responses(activity: &SharingActivity<'_>) -> String {
    let responses: Vec<_> = activity.withdrawals.iter().flat_map(|withdrawal| withdrawal.holders.values()).collect();
    let stopped: Vec<_> = responses.iter().filter(|response| has_stopped_serving(response)).collect();
    let mut summary = format!(
        "A sender can take an item back. Recipients confirmed in {} of {} that they stopped serving it",
        format_thousands(stopped.len() as u64),
        format_count(responses.len() as u64, "case"),
    );

    let delays = stopped.iter().filter_map(|response| response.stopped_after).collect();
    summary += &describe_median_and_longest_delay(delays);

    let unknown = responses.iter().filter(|response| response.state == CopyState::Unknown).count() as u64;
    if unknown > 0 {
        summary += &format!(" In {} the recipient's records are not available.", format_count(unknown, "case"));
    }
    summary
}

/// Ends the summary's sentence with the median and the longest of `delays`.
fn describe_median_and_longest_delay(mut delays: Vec<u64>) -> String {
    delays.sort_unstable();
    let median = delays.get(delays.len().saturating_sub(1) / 2).copied().map(format_duration_bound);
    let slowest = delays.last().copied().map(format_duration_bound);

    match (median, slowest) {
        // Durations are rounded, so mention the median only if it reads differently.
        (Some(median), Some(slowest)) if median != slowest => {
            format!(": half of those within {median}, the slowest within {slowest}.")
        }
        (_, Some(slowest)) => format!(", each within {slowest}."),
        _ => ".".to_owned(),
    }
}

fn has_stopped_serving(response: &WithdrawalCompliance<'_>) -> bool {
    matches!(response.state, CopyState::StoppedServing | CopyState::Kept | CopyState::Destroyed)
}

fn summarise_delays(delays: &[Option<u64>]) -> WithdrawalTiming {
    WithdrawalTiming { hubs: delays.len(), slowest: delays.iter().flatten().max().copied().map(format_duration_bound) }
}

/// Builds the table row of one withdrawal: how fast its recipients complied, and which of them have not.
fn build_row<'a>(names: &'a HubNameTable, withdrawal: &'a Withdrawal<'a>) -> WithdrawalRow<'a> {
    let mut stop_delays = Vec::new();
    let mut destroy_delays = Vec::new();
    for response in withdrawal.holders.values() {
        if has_stopped_serving(response) {
            stop_delays.push(response.stopped_after);
        }
        if response.state == CopyState::Destroyed {
            destroy_delays.push(response.destroyed_after);
        }
    }

    WithdrawalRow {
        withdrawal,
        owner: names.long_name(&withdrawal.owner),
        ground: reason_label(withdrawal.class),
        must_destroy: requires_destruction(withdrawal),
        stopped: summarise_delays(&stop_delays),
        destroyed: summarise_delays(&destroy_delays),
        open: describe_unconfirmed_compliance(names, withdrawal),
    }
}

/// Returns whether recipients must destroy their copies. An item that was withdrawn as an error may stay.
fn requires_destruction(withdrawal: &Withdrawal<'_>) -> bool {
    withdrawal.class != WithdrawReason::Error
}

/// Returns notes on the recipients that are not known to have complied, each as a CSS class and a text.
fn describe_unconfirmed_compliance(names: &HubNameTable, withdrawal: &Withdrawal<'_>) -> Vec<(&'static str, String)> {
    let mut notes = Vec::new();
    for (state, class, label) in
        [(CopyState::Unanswered, "alert", "No response"), (CopyState::Unknown, "", "No evidence")]
    {
        let hubs = format_list(withdrawal.hubs_in_state(state).map(|hub| names.short_name(hub)));
        if !hubs.is_empty() {
            notes.push((class, format!("{label}: {hubs}")));
        }
    }

    for (hub, response) in withdrawal.holders.iter().filter(|(_, response)| response.state == CopyState::Kept) {
        notes.push(("", format!("{} keeps it: {}", names.short_name(hub), response.kept_on.unwrap_or_default())));
    }

    let waiting = format_list(withdrawal.hubs_in_state(CopyState::StoppedServing).map(|hub| names.short_name(hub)));
    if !waiting.is_empty() && requires_destruction(withdrawal) {
        notes.push(("", format!("Not yet destroyed: {waiting}")));
    }
    notes
}

#[derive(Template)]
#[template(path = "alerts.html")]
struct AlertsSection<'a> {
    alerts: String,
    warnings: String,
    timelines: Vec<&'a AlertTimeline>,
    is_truncated: bool,
}

pub(super) fn render_alerts(report: &AlertReport) -> String {
    if report.timelines.is_empty() {
        return String::new();
    }
    let has_warning = |timeline: &AlertTimeline| timeline.steps.iter().any(|step| step.warning.is_some());
    let mut timelines: Vec<&AlertTimeline> = report.timelines.iter().rev().collect();
    timelines.sort_by_key(|timeline| (timeline.exercise, Reverse(has_warning(timeline))));
    let alerts = format_count(timelines.len() as u64, "alert");
    let warnings = format_thousands(timelines.iter().filter(|timeline| has_warning(timeline)).count() as u64);
    let is_truncated =
        timelines.len() > ALERTS_MAX || timelines.iter().any(|timeline| timeline.steps.len() > STEPS_MAX);
    timelines.truncate(ALERTS_MAX);
    AlertsSection { alerts, warnings, timelines, is_truncated }.to_string()
}

/// Returns each step's time, its delay since the sender learned of the incident, and its description.
fn build_rows(timeline: &AlertTimeline) -> Vec<(String, String, &str)> {
    let time = |seconds: u64| format_time(seconds, "%-d %b %Y, %H:%M:%S");
    let mut rows = Vec::from_iter(timeline.aware.map(|aware| (time(aware), String::new(), "The sender becomes aware")));
    for step in timeline.steps.iter().take(STEPS_MAX) {
        rows.push((time(step.time), step.elapsed_s.map_or_default(format_elapsed), step.what.as_str()));
    }
    rows
}
