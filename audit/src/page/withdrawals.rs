//! How fast the hubs reacted, for the HTML page: to withdrawals, and at each step of alerts and early warnings.

use std::cmp::Reverse;

use askama::Template;
use cresset_protocol::log::leaf::WithdrawReason;

use super::activity::{SharingActivity, Withdrawal, WithdrawalCompliance};
use super::text::{self, format_duration_bound, format_time};
use crate::alerts::{AlertReport, AlertTimeline, format_elapsed};
use crate::formatting::{HubNameTable, format_count, format_list, format_thousands};
use crate::history::CopyState;

/// Maximum number of table rows. Unanswered withdrawals come first, then the latest.
const ROWS_MAX: usize = 20;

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
pub(super) fn render(activity: &SharingActivity<'_>) -> String {
    let mut withdrawals: Vec<&Withdrawal<'_>> = activity.withdrawals.iter().collect();
    withdrawals.sort_by_key(|withdrawal| {
        (withdrawal.hubs_in_state(CopyState::Unanswered).next().is_none(), Reverse(withdrawal.time))
    });

    let rows =
        withdrawals.iter().take(ROWS_MAX).map(|withdrawal| build_row(&activity.history.names, withdrawal)).collect();
    let omitted = withdrawals.len().saturating_sub(ROWS_MAX) as u64;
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

/// Maximum number of alerts on the page. Those with an early warning come first, then the latest.
const ALERTS_MAX: usize = 10;
const STEPS_MAX: usize = 100;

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
