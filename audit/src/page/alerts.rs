//! Alerts and early warnings, and how long each step took.

use std::cmp::Reverse;

use super::html::{escape, formatted, section};
use crate::alerts::{AlertReport, Timeline, elapsed};
use crate::words::{count, thousands};

/// Alerts on the page: those with an early warning first, then the latest.
const ALERTS_MAX: usize = 10;
/// Steps of one alert.
const STEPS_MAX: usize = 100;
const COLUMNS: [&str; 3] = ["Time (UTC)", "Since awareness", "Step"];

pub(super) fn render(report: &AlertReport) -> String {
    if report.timelines.is_empty() {
        return String::new();
    }
    let has_warning = |timeline: &Timeline| timeline.steps.iter().any(|step| step.warning.is_some());
    let mut timelines: Vec<&Timeline> = report.timelines.iter().rev().collect();
    timelines.sort_by_key(|timeline| (timeline.exercise, Reverse(has_warning(timeline))));
    let lead = format!(
        "The records show {}, {} with an early warning for the CSIRTs network and EU-CyCLONe. The time of awareness is the sender's \
         own statement.",
        count(timelines.len() as u64, "alert"),
        thousands(timelines.iter().filter(|timeline| has_warning(timeline)).count() as u64),
    );
    let mut body: String = timelines.iter().take(ALERTS_MAX).map(|timeline| table(timeline)).collect();
    if timelines.len() > ALERTS_MAX || timelines.iter().any(|timeline| timeline.steps.len() > STEPS_MAX) {
        body += "<p class=\"lead\">There is more: <code>cresset-audit replay</code> prints it.</p>";
    }
    section("Alerts and early warnings", &lead, &body)
}

fn table(timeline: &Timeline) -> String {
    let aware = timeline.aware.map(|aware| row(aware, None, "The sender becomes aware"));
    let steps = timeline.steps.iter().take(STEPS_MAX).map(|step| row(step.time, step.elapsed_s, &step.what));
    let rows: String = aware.into_iter().chain(steps).collect();
    let headings = COLUMNS.map(|column| format!("<th scope=\"col\">{column}</th>")).concat();
    let name = if timeline.exercise { "Exercise" } else { "Alert" };
    let id = &timeline.alert;
    format!(
        "<h3 class=\"steps\">{name} <code>{id}</code></h3>\n<table class=\"list steps\">\n<thead><tr>{headings}</tr></thead>\n<tbody>\n{rows}</tbody></table>\n"
    )
}

fn row(time: u64, elapsed_s: Option<u64>, what: &str) -> String {
    let cells = [formatted(time, "%-d %b %Y, %H:%M:%S"), elapsed_s.map(elapsed).unwrap_or_default(), escape(what)];
    let cell = |(column, cell): (&&str, String)| format!("<td data-label=\"{column}\"><div>{cell}</div></td>");
    format!("<tr>{}</tr>\n", COLUMNS.iter().zip(cells).map(cell).collect::<String>())
}
