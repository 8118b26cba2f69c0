//! The verdict in a headline and two sentences, and the key figures.

use std::collections::BTreeSet;

use askama::Template;
use cresset_protocol::object::marking::Tlp;

use super::activity::SharingActivity;
use super::text;
use crate::formatting::format_list;
use crate::report::Report;
use crate::verdict::Verdict;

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

pub(super) const fn severity_css_class(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Witnessed | Verdict::Recovered => "good",
        Verdict::SignedOnly | Verdict::Stale | Verdict::Incomplete | Verdict::Unanchored => "open",
        Verdict::Diverged | Verdict::Invalid => "bad",
    }
}

/// The hubs in scope, by the names of their countries.
pub(super) fn format_audited_hubs(report: &Report) -> String {
    let logs = report.logs.iter().filter(|log| log.in_scope);
    let names: BTreeSet<&str> = logs
        .map(|log| log.country.as_deref().and_then(cresset_cli::country::look_up_name).unwrap_or(&log.origin))
        .collect();
    match names.len() {
        0 => "the audited hubs".to_owned(),
        1..=NAMED_MAX => format_list(names),
        many => format!("{many} national hubs"),
    }
}

pub(super) fn render(report: &Report, activity: Option<&SharingActivity<'_>>) -> String {
    let verdict = report.verdict();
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
