//! Findings by kind with what to do, and what deserves a question although it does not change the verdict.

use super::activity::Activity;
use super::html::{escape, prose, section};
use super::verdict::tone;
use crate::history::State;
use crate::report::Report;
use crate::verdict::Verdict;
use crate::words::{count, list};

/// Findings of one kind that the page quotes.
const QUOTED_MAX: usize = 5;

pub(super) fn render(report: &Report, activity: Option<&Activity<'_>>) -> String {
    let mut cards: Vec<String> =
        Verdict::ALL.into_iter().rev().filter_map(|verdict| of_verdict(report, verdict)).collect();
    let faults = cards.len();
    if let Some(activity) = activity {
        cards.extend(of_activity(activity));
    }
    let unsigned = report.bundles.iter().filter(|bundle| bundle.signed.is_none()).count() as u64;
    if unsigned > 0 && report.verdict() < Verdict::Diverged {
        let title = format!("{} without the exporting hub's signature", count(unsigned, "bundle"));
        cards.push(card(
            "note",
            &title,
            "",
            "Ask for a signed archive if you need proof of who handed it over. The logs in it are signed.",
        ));
    }
    let lead = match (faults, cards.len()) {
        (_, 0) => "The verification found no fault, and there is nothing to do.",
        (0, _) => "The verification found no fault, but there is something to follow up.",
        _ => "The gravest comes first.",
    };
    section("Findings and what to do", lead, &cards.concat())
}

fn of_verdict(report: &Report, verdict: Verdict) -> Option<String> {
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
    let remedy = report.confirmation.as_ref().and_then(|confirmation| confirmation.remedy.as_deref());
    let action = remedy.filter(|_| verdict == Verdict::SignedOnly).map_or_else(|| action.to_owned(), prose);
    let findings = report.findings.iter().filter(|finding| finding.verdict == verdict.name());
    let mut details: Vec<String> = findings.map(|finding| report.finding_in_words(finding)).collect();
    if details.is_empty() {
        let logs = report.logs.iter().filter(|log| log.in_scope && log.verdict == verdict.name());
        details.extend(logs.map(|log| format!("{verdict} {}: {}", log.origin, verdict.words())));
    }
    if details.is_empty() && report.verdict() != verdict {
        return None;
    }
    if details.len() > QUOTED_MAX {
        let at_least = if report.findings_omitted > 0 { "at least " } else { "" };
        let more = format!("and {at_least}{} more, in the full report", details.len() - QUOTED_MAX);
        details.truncate(QUOTED_MAX);
        details.push(more);
    }
    let items: String = details.iter().map(|detail| format!("<li>{}</li>", escape(detail))).collect();
    Some(card(tone(verdict), title, &format!("<ul class=\"detail\">{items}</ul>"), &action))
}

fn of_activity(activity: &Activity<'_>) -> Vec<String> {
    let mut cards = Vec::new();
    if activity.red_to_unnamed > 0 {
        let action = "List the cases with <code>cresset-audit releases --tlp red --unnamed</code>, and ask the sender.";
        cards.push(card("bad", "TLP:RED went to a hub that was not named", "", action));
    }
    let states = [
        (
            State::Unanswered,
            "open",
            "A withdrawal is not answered by",
            "Ask whether the material is still in use. A hub that was offline complies when it returns.",
        ),
        (
            State::Kept,
            "note",
            "Withdrawn material is kept on a legal ground by",
            "Ask whether that ground still applies.",
        ),
    ];
    for (state, tone, title, action) in states {
        let hubs = activity.hubs_in(state);
        if !hubs.is_empty() {
            cards.push(card(tone, &format!("{title} {}", list(hubs)), "", action));
        }
    }
    cards
}

/// `details` and `action` are HTML.
fn card(tone: &str, title: &str, details: &str, action: &str) -> String {
    format!(
        "<div class=\"finding {tone}\">\n<h3>{}</h3>\n<p><b>What to do:</b> {action}</p>{details}\n</div>\n",
        escape(title)
    )
}
