//! The result as one HTML page for non-technical readers. It has no script, loads nothing, and prints on A4.

mod activity;
mod alerts;
mod findings;
mod items;
mod matrix;
mod operations;
mod text;
mod timeline;
mod withdrawals;

use askama::Template;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle_signature::Period;

use self::activity::SharingActivity;
use self::text::format_date;
use crate::formatting::{format_list, sanitise_for_terminal};
use crate::history::AuditHistory;
use crate::replay::ReplayOutput;
use crate::report::Report;
use crate::verdict::Verdict;

/// The `_html` fields and the `render` functions give the output of other templates, which is already escaped.
#[derive(Template)]
#[template(path = "page.html")]
struct AuditPage<'a> {
    report: &'a Report,
    activity: Option<&'a SharingActivity<'a>>,
    style: &'static str,
    consortium: String,
    scope: String,
    verdict_html: String,
    findings_html: String,
    operations_html: String,
    hubs_without_records: String,
    is_scope_limited: bool,
    has_matching: bool,
}

/// Renders the page for a replay with [`RetainedData::Releases`](crate::replay::RetainedData::Releases). Omits statistics if verification failed.
pub fn render(examined: &ReplayOutput) -> String {
    let report = &examined.report;
    let history = if report.verdict < Verdict::Diverged { examined.history.as_ref() } else { None };
    let activity = history.and_then(|history| summarise_activity(report, history));
    let activity = activity.as_ref();

    let page = AuditPage {
        report,
        activity,
        style: include_str!("style.css"),
        consortium: history
            .map_or("Cresset".to_owned(), |history| sanitise_for_terminal(&history.chain.current().body().name)),
        scope: describe_audit_scope(report),
        verdict_html: findings::render_verdict(report, activity),
        findings_html: findings::render_findings(report, activity),
        operations_html: if history.is_some() { operations::render(&report.operations) } else { String::new() },
        hubs_without_records: format_list(
            activity.map(|activity| activity.history.list_hubs_without_records()).unwrap_or_default(),
        ),
        is_scope_limited: report.logs.iter().any(|log| log.records.openings_out_of_scope > 0),
        has_matching: report.logs.iter().any(|log| log.records.matching_views > 0),
    };
    page.to_string()
}

/// Sums up the sharing in the report's period. `None` if no hub's private records were audited.
fn summarise_activity<'h>(report: &Report, history: &'h AuditHistory) -> Option<SharingActivity<'h>> {
    if history.audited_hubs().is_empty() {
        return None;
    }
    let period = Period { since: report.since.map(UnixSeconds), until: report.until.map(UnixSeconds) };
    Some(SharingActivity::from_history(history, period))
}

fn describe_audit_scope(report: &Report) -> String {
    let newest = report.end_of_records();
    let end = [report.until, newest].into_iter().flatten().min();

    let mut scope = format!("Records of {}", findings::format_audited_hubs(report));
    if let Some(since) = report.since {
        scope += &format!(" from {}", format_date(since));
    }
    if let Some(end) = end {
        scope += &format!(" up to {}", format_date(end));
    }
    if !report.concerning.is_empty() {
        scope += &format!(", as far as they concern {}", format_list(&report.concerning));
    }
    scope
}
