//! The verdict in a headline and two sentences, and the key figures.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::Tlp;

use super::activity::Activity;
use super::html::escape;
use crate::report::Report;
use crate::verdict::Verdict;
use crate::words::{count, list, thousands};

/// Hubs that a sentence names one by one.
const NAMED_MAX: usize = 6;

/// The CSS class for how grave a verdict is.
pub(super) const fn tone(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Witnessed | Verdict::Recovered => "good",
        Verdict::SignedOnly | Verdict::Stale | Verdict::Incomplete | Verdict::Unanchored => "open",
        Verdict::Diverged | Verdict::Invalid => "bad",
    }
}

/// The hubs in scope, by the names of their countries.
pub(super) fn audited(report: &Report) -> String {
    let logs = report.logs.iter().filter(|log| log.in_scope);
    let names: BTreeSet<&str> =
        logs.map(|log| log.country.as_deref().and_then(cresset_cli::country::name).unwrap_or(&log.origin)).collect();
    match names.len() {
        0 => "the audited hubs".to_owned(),
        1..=NAMED_MAX => list(names),
        many => format!("{many} national hubs"),
    }
}

pub(super) fn render(report: &Report, activity: Option<&Activity<'_>>) -> String {
    let verdict = report.verdict();
    let hubs = audited(report);
    let (headline, first) = match verdict {
        Verdict::Witnessed => {
            ("The records hold up", format!("The records of {hubs} are intact, and other hubs have confirmed them."))
        }
        Verdict::Recovered => (
            "The records hold up, after a recovery",
            format!("The records of {hubs} are intact and confirmed by other hubs, but a log had to be restarted."),
        ),
        Verdict::SignedOnly => (
            "Intact, but not yet confirmed",
            format!("The records of {hubs} are intact and signed, but too few other hubs have confirmed all of them."),
        ),
        Verdict::Stale => (
            "Intact, but out of date",
            format!("The records of {hubs} are intact, but a log had stopped before the export."),
        ),
        Verdict::Incomplete => {
            ("Records are missing", format!("Some records of {hubs} are missing or could not be checked."))
        }
        Verdict::Unanchored => (
            "The origin is not established",
            "Nothing ties these records to the consortium that you mean to audit.".to_owned(),
        ),
        Verdict::Diverged => {
            ("The records contradict each other", "Two different versions of the same history were signed.".to_owned())
        }
        Verdict::Invalid => (
            "The records fail verification",
            "A record was altered, is damaged, or shows a breach of the rules.".to_owned(),
        ),
    };
    let second = match activity.filter(|_| verdict <= Verdict::Stale) {
        Some(activity) => conduct(activity),
        None if verdict >= Verdict::Diverged => {
            "Do not rely on these records until the findings below are explained.".to_owned()
        }
        None if verdict >= Verdict::Incomplete => "This report cannot say that the sharing rules were kept.".to_owned(),
        None => "What was shared was not examined.".to_owned(),
    };
    format!(
        "<section class=\"verdict {}\">\n<p class=\"badge\">Verdict: {verdict}</p>\n<h2>{headline}</h2>\n<p>{} {second}</p>\n</section>\n{}",
        tone(verdict),
        escape(&first),
        activity.map(|activity| figures(report, activity)).unwrap_or_default()
    )
}

fn conduct(activity: &Activity<'_>) -> String {
    let releases = match activity.releases.len() as u64 {
        0 => return "They show no sharing in this period.".to_owned(),
        1 => "The one release".to_owned(),
        many => format!("All {} releases", thousands(many)),
    };
    let red = match (activity.total(Tlp::Red), activity.red_to_unnamed) {
        (0, _) => "and nothing marked TLP:RED was shared",
        (_, 0) => "and TLP:RED, the most sensitive label, went only to hubs that the sender had named",
        _ => "but TLP:RED went to a hub that the sender had not named",
    };
    format!("{releases} followed the rules in force, {red}.")
}

fn figures(report: &Report, activity: &Activity<'_>) -> String {
    let plural = |number: u64, noun: &str| format!("{noun}{}", if number == 1 { "" } else { "s" });
    let decisions: u64 = report.logs.iter().map(|log| log.records.decisions).sum();
    let red = activity.total(Tlp::Red);
    let withdrawals = activity.withdrawals.len() as u64;
    let named = match (red, activity.red_to_unnamed) {
        (0, _) => String::new(),
        (_, 0) => " to named hubs".to_owned(),
        (_, unnamed) => format!(", {} to hubs not named", thousands(unnamed)),
    };
    let figures = [
        (
            activity.objects,
            format!(
                "{} shared, in {}",
                plural(activity.objects, "item"),
                count(activity.releases.len() as u64, "release")
            ),
        ),
        (decisions, format!("{} repeated by this audit", plural(decisions, "decision"))),
        (red, format!("TLP:RED {}{named}", if red == 1 { "delivery" } else { "deliveries" })),
        (withdrawals, format!("{} by the sender", plural(withdrawals, "withdrawal"))),
    ];
    let items = figures.map(|(number, label)| format!("<li><b>{}</b> {label}</li>\n", thousands(number)));
    format!("<ul class=\"figures\">\n{}</ul>\n", items.concat())
}
