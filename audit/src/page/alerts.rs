//! Alerts and early warnings, and how long each step took.

use std::cmp::Reverse;

use askama::Template;

use super::text::format_time;
use crate::alerts::{AlertReport, AlertTimeline, format_elapsed};
use crate::formatting::{format_count, format_thousands};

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

pub(super) fn render(report: &AlertReport) -> String {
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
        rows.push((time(step.time), step.elapsed_s.map(format_elapsed).unwrap_or_default(), step.what.as_str()));
    }
    rows
}
