//! The result as one HTML page for non-technical readers, headed by the verdict with its key figures, the rules
//! that were checked, and the findings.
//!
//! It has no script, loads nothing, and prints on A4.

mod activity;
mod text;
mod timeline;

use std::collections::BTreeSet;

use askama::Template;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::Tlp;

use crate::formatting::{format_count, format_list, sanitise_for_terminal};
use crate::history::CopyState;
use crate::operations::Notice;
use crate::questions::RuleOutcome;
use crate::replay::ReplayOutput;
use crate::report::Report;
use crate::rule::RuleAnswer;
use crate::verdict::Verdict;
use activity::SharingActivity;
use text::format_date;

/// The `_html` fields and the `render` functions give the output of other templates, which is already escaped.
#[derive(Template)]
#[template(path = "page.html")]
struct AuditPage<'a> {
    report: &'a Report,
    rules: &'a [RuleOutcome],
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
pub fn render(examined: &ReplayOutput, rules: &[RuleOutcome]) -> String {
    let report = &examined.report;
    let history = if report.verdict < Verdict::Diverged { examined.history.as_ref() } else { None };
    let period = Period { since: report.since.map(UnixSeconds), until: report.until.map(UnixSeconds) };
    let audited = history.filter(|history| !history.audited_hubs().is_empty());
    let activity = audited.map(|history| SharingActivity::from_history(history, period));
    let activity = activity.as_ref();

    let page = AuditPage {
        report,
        rules: if report.verdict <= Verdict::Incomplete { rules } else { &[] },
        activity,
        style: include_str!("style.css"),
        consortium: history
            .map_or("Cresset".to_owned(), |history| sanitise_for_terminal(&history.chain.current().body().name)),
        scope: describe_audit_scope(report),
        verdict_html: render_verdict(report, activity),
        findings_html: render_findings(report, activity),
        operations_html: if history.is_some() {
            timeline::render_operations(&report.operations)
        } else {
            String::new()
        },
        hubs_without_records: format_list(
            activity.map_or_default(|activity| activity.history.list_hubs_without_records()),
        ),
        is_scope_limited: report.logs.iter().any(|log| log.records.openings_out_of_scope > 0),
        has_matching: report.logs.iter().any(|log| log.records.matching_views > 0),
    };
    page.to_string()
}

fn describe_audit_scope(report: &Report) -> String {
    let newest = report.end_of_records();
    let end = [report.until, newest].into_iter().flatten().min();

    let mut scope = format!("Records of {}", format_audited_hubs(report));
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

const QUOTED_MAX: usize = 5;

#[derive(Template)]
#[template(path = "findings.html")]
struct FindingsSection<'a> {
    has_faults: bool,
    cards: Vec<FindingCard<'a>>,
}

struct FindingCard<'a> {
    tone: &'static str,
    title: String,
    action: &'a str,
    details: Vec<String>,
}

fn render_findings(report: &Report, activity: Option<&SharingActivity<'_>>) -> String {
    let mut cards: Vec<_> =
        Verdict::ALL.into_iter().rev().filter_map(|verdict| build_verdict_card(report, verdict)).collect();
    let has_faults = !cards.is_empty();
    if let Some(activity) = activity {
        cards.extend(build_sharing_concern_cards(activity));
    }
    cards.extend(build_notice_cards(report));

    let unsigned = report.bundles.iter().filter(|bundle| bundle.signed.is_none()).count() as u64;
    if unsigned > 0 && report.verdict < Verdict::Diverged {
        let title = format!("{} without the exporting hub's signature", format_count(unsigned, "bundle"));
        let action = "Ask for a signed archive if you need proof of who handed it over. The logs in it are signed.";
        cards.push(new_card("note", &title, action));
    }
    FindingsSection { has_faults, cards }.to_string()
}

/// Returns a headline in everyday words for audit findings with this verdict, and what the reader should do about
/// them. Returns `None` for the verdict of a clean audit. A bundle is the export that a hub gave to the auditor.
const fn advice_for_verdict(verdict: Verdict) -> Option<(&'static str, &'static str)> {
    let (title, action) = match verdict {
        Verdict::Invalid => (
            "Verification failed",
            "Get a fresh copy of the bundle. If it fails again, keep both copies and tell the consortium's officers.",
        ),
        Verdict::Diverged => (
            "Two histories were signed",
            "Keep all bundles and tell the consortium's officers today. They can suspend the hub.",
        ),
        Verdict::Unanchored => {
            ("Not tied to the consortium", "Get the consortium id from an officer, and repeat the audit with it.")
        }
        Verdict::Incomplete => (
            "Something is missing",
            "Ask the hub for a complete, fresh export, and for an explanation of anything that it cannot produce.",
        ),
        Verdict::Stale => ("A log had stopped", "Ask the hub why, and compare its log with another hub's copy."),
        Verdict::SignedOnly => (
            "Confirmations are missing",
            "Ask for a new export. Hubs that are online confirm each other within minutes.",
        ),
        Verdict::Recovered => {
            ("A log was restarted", "Ask the hub and the officers why, and for the bundle of the earlier log.")
        }
        Verdict::Witnessed => return None,
    };

    Some((title, action))
}

/// Builds the card that quotes the findings with this verdict, or `None` if there is nothing to say about it.
fn build_verdict_card(report: &Report, verdict: Verdict) -> Option<FindingCard<'_>> {
    let (title, general_action) = advice_for_verdict(verdict)?;

    // For missing confirmations, the report may have more specific advice.
    let remedy = report.confirmation.as_ref().and_then(|confirmation| confirmation.remedy.as_deref());
    let action = match remedy {
        Some(remedy) if verdict == Verdict::SignedOnly => remedy,
        _ => general_action,
    };

    let details = quote_findings(report, verdict);
    if details.is_empty() && report.verdict != verdict {
        return None;
    }
    Some(FindingCard { tone: severity_css_class(verdict), title: title.to_owned(), action, details })
}

/// Quotes the first findings with this verdict, and says how many more there are.
fn quote_findings(report: &Report, verdict: Verdict) -> Vec<String> {
    // A finding about a whole log often explains those about its leaves, as after a restore.
    let mut findings: Vec<_> = report.findings.iter().filter(|finding| finding.verdict == verdict).collect();
    findings.sort_by_key(|finding| finding.index.is_some());

    let mut details: Vec<String> = findings.into_iter().map(|finding| report.format_finding(finding)).collect();
    if details.is_empty() {
        // A log can have a verdict without any finding. Then name the logs instead.
        let logs = report.logs_in_scope().filter(|log| log.verdict == verdict);
        details.extend(logs.map(|log| format!("{verdict} {}: {}", log.origin, verdict.words())));
    }

    shorten_details(&mut details, if report.findings_omitted > 0 { "at least " } else { "" });
    details
}

/// Keeps the first details, and says how many more there are.
fn shorten_details(details: &mut Vec<String>, at_least: &str) {
    if details.len() > QUOTED_MAX {
        let more = details.split_off(QUOTED_MAX).len();
        details.push(format!("and {at_least}{more} more, in the full report"));
    }
}

/// Builds one card each for expired rosters, silent logs and clock jumps, if the report has such notices.
fn build_notice_cards(report: &Report) -> Vec<FindingCard<'static>> {
    let mut silences =
        new_card("note", "A log was silent", "Ask the hub why. A running hub logs something every ten minutes.");
    let mut jumps =
        new_card("note", "A clock jumped", "Ask the hub why, and whether anything was destroyed before its time.");
    let mut rosters = new_card(
        "open",
        "The roster had expired",
        "Ask the officers why they renewed it late, and whether all members still qualified.",
    );

    for notice in &report.notices {
        let card = match notice {
            Notice::Silence { .. } => &mut silences,
            Notice::ClockJump { .. } => &mut jumps,
            Notice::ExpiredRoster { .. } => &mut rosters,
        };
        card.details.push(notice.to_string());
    }

    let mut cards = vec![rosters, silences, jumps];
    cards.retain(|card| !card.details.is_empty());
    for card in &mut cards {
        shorten_details(&mut card.details, "");
    }
    cards
}

/// Builds the cards for sharing that deserves a question: TLP:RED for unnamed hubs, and withdrawn copies that
/// remain.
fn build_sharing_concern_cards(activity: &SharingActivity<'_>) -> Vec<FindingCard<'static>> {
    let mut cards = Vec::new();
    if activity.red_to_unnamed > 0 {
        let action = "List the cases with `cresset-audit releases --tlp red --unnamed`, and ask the sender.";
        cards.push(new_card("bad", "TLP:RED went to a hub that was not named", action));
    }

    let unanswered = activity.hubs_in_state(CopyState::Unanswered);
    if !unanswered.is_empty() {
        let title = format!("A withdrawal is not answered by {}", format_list(unanswered));
        let action = "Ask whether the material is still in use. A hub that was offline complies when it returns.";
        cards.push(new_card("open", &title, action));
    }

    let keepers = activity.hubs_in_state(CopyState::Kept);
    if !keepers.is_empty() {
        let title = format!("Withdrawn material is kept on a legal ground by {}", format_list(keepers));
        cards.push(new_card("note", &title, "Ask whether that ground still applies."));
    }

    cards
}

fn new_card(tone: &'static str, title: &str, action: &'static str) -> FindingCard<'static> {
    FindingCard { tone, title: title.to_owned(), action, details: Vec::new() }
}

/// Maximum number of hubs listed by name. More are shown as a count.
const NAMED_MAX: usize = 6;

#[derive(Template)]
#[template(path = "verdict.html")]
struct VerdictSection {
    verdict: Verdict,
    tone: &'static str,
    hubs: String,
    figures: Option<KeyFigures>,
}

struct KeyFigures {
    objects: u64,
    releases: u64,
    decisions: u64,
    red: u64,
    red_to_unnamed: u64,
    withdrawals: u64,
}

const fn severity_css_class(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Witnessed | Verdict::Recovered => "good",
        Verdict::SignedOnly | Verdict::Stale | Verdict::Incomplete | Verdict::Unanchored => "open",
        Verdict::Diverged | Verdict::Invalid => "bad",
    }
}

/// The hubs in scope, by the names of their countries.
fn format_audited_hubs(report: &Report) -> String {
    let logs = report.logs_in_scope();
    let names: BTreeSet<&str> = logs
        .map(|log| log.country.as_deref().and_then(cresset_cli::country::look_up_name).unwrap_or(&log.origin))
        .collect();
    match names.len() {
        0 => "the audited hubs".to_owned(),
        1..=NAMED_MAX => format_list(names),
        many => format!("{many} national hubs"),
    }
}

fn render_verdict(report: &Report, activity: Option<&SharingActivity<'_>>) -> String {
    let verdict = report.verdict;
    let figures = activity.map(|activity| KeyFigures {
        objects: activity.objects,
        releases: activity.releases.len() as u64,
        decisions: report.logs.iter().map(|log| log.records.decisions).sum(),
        red: activity.count_deliveries(Tlp::Red),
        red_to_unnamed: activity.red_to_unnamed,
        withdrawals: activity.withdrawals.len() as u64,
    });
    VerdictSection { verdict, tone: severity_css_class(verdict), hubs: format_audited_hubs(report), figures }
        .to_string()
}
