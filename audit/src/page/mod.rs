//! The result as one HTML page for non-technical readers. It has no script, loads nothing, and prints on A4.

mod activity;
mod alerts;
mod findings;
mod html;
mod items;
mod matrix;
mod timeline;
mod transfers;
mod verdict;
mod withdrawals;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle_signature::Period;

use self::activity::Activity;
use self::html::{day, escape, minute, prose, section};
use crate::replay::Examined;
use crate::report::Report;
use crate::verdict::Verdict;
use crate::words::{list, plain};

const STYLE: &str = include_str!("style.css");

/// The page for a replay that kept [`Keep::Releases`](crate::replay::Keep::Releases). Records that fail verification give no figures.
pub fn render(examined: &Examined) -> String {
    let report = &examined.report;
    let period = Period { since: report.since.map(UnixSeconds), until: report.until.map(UnixSeconds) };
    let history = examined.history.as_ref().filter(|_| report.verdict() < Verdict::Diverged);
    let activity = history.filter(|history| !history.senders().is_empty()).map(|history| Activity::of(history, period));
    let activity = activity.as_ref();
    let consortium = history.map_or("Cresset".to_owned(), |history| plain(&history.chain.current().body().name));
    let account = match activity {
        Some(activity) => {
            let alerts = alerts::render(&report.alerts);
            let items = items::render(activity, &report.titles);
            let withdrawals = withdrawals::render(activity);
            let transfers = transfers::render(&report.transfers);
            [timeline::render(report, activity), alerts, matrix::render(activity), items, withdrawals, transfers]
                .concat()
        }
        None => section(
            "What was shared",
            "No figures are given, because no verified private records stand behind them.",
            "",
        ),
    };
    format!(
        "<!DOCTYPE html>
<html lang=\"en\">
<head>
<meta charset=\"utf-8\">
<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">
<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">
<title>Audit of threat information sharing: {word}</title>
<style>
{STYLE}</style>
</head>
<body>
<main>
<header>
<p class=\"kicker\">{consortium}</p>
<h1>Audit of threat information sharing</h1>
<p>{scope}</p>
</header>
{verdict}{findings}{confirmation}{account}{limits}{sources}</main>
</body>
</html>
",
        word = report.verdict,
        consortium = escape(&consortium),
        scope = escape(&scope(report)),
        verdict = verdict::render(report, activity),
        findings = findings::render(report, activity),
        confirmation = confirmation(report),
        limits = limits(report, activity),
        sources = sources(report),
    )
}

fn scope(report: &Report) -> String {
    let newest = report.logs.iter().filter(|log| log.in_scope).filter_map(|log| log.newest).min();
    let end = [report.until, newest].into_iter().flatten().min();
    let mut scope = format!("Records of {}", verdict::audited(report));
    scope.extend(report.since.map(|since| format!(" from {}", day(since))));
    scope.extend(end.map(|end| format!(" up to {}", day(end))));
    scope.extend(
        (!report.concerning.is_empty()).then(|| format!(", as far as they concern {}", list(&report.concerning))),
    );
    scope
}

fn confirmation(report: &Report) -> String {
    let Some(confirmation) = &report.confirmation else { return String::new() };
    let logs: Vec<String> = confirmation.logs.iter().map(|log| format!("<p>{}</p>", prose(log))).collect();
    let lead = format!("A leaf is one entry of a hub's log. {}", prose(&confirmation.rule));
    section("Confirmation by other Member States", &lead, &logs.join("\n"))
}

fn limits(report: &Report, activity: Option<&Activity<'_>>) -> String {
    let mut limits = vec![
        (
            "The content was not seen.",
            "The audit shows that the records are unchanged, not that labels and named recipients were well chosen."
                .to_owned(),
        ),
        (
            "Destruction is each hub's signed word.",
            "Copies in e-mail, on paper or in connected systems leave no trace here.".to_owned(),
        ),
        ("Times are the hubs' own.", "Only the order of the records is proven.".to_owned()),
    ];
    let absent = activity.map(|activity| activity.history.without_records()).unwrap_or_default();
    if !absent.is_empty() {
        let text =
            format!("Without the own records of {}, what they gave, received or destroyed is unknown.", list(absent));
        limits.push(("Not every hub took part.", text));
    }
    if report.logs.iter().any(|log| log.records.openings_out_of_scope > 0) {
        let text = "The hubs left out records outside the scope. A later withdrawal or destruction may be among them.";
        limits.push(("The scope was limited.", text.to_owned()));
    }
    if report.logs.iter().any(|log| log.records.matching_views > 0) {
        let text = "Its messages were checked like every release, and are not counted as sharing. The records show who asked \
                    whom, and neither the values nor the results.";
        limits.push(("Private matching was used.", text.to_owned()));
    }
    let items: String =
        limits.iter().map(|(title, text)| format!("<li><b>{title}</b> {}</li>\n", escape(text))).collect();
    section(
        "Limits of the evidence",
        "What this audit cannot show, whatever its verdict.",
        &format!("<ul class=\"limits\">\n{items}</ul>"),
    )
}

/// What another auditor needs to get the same result.
fn sources(report: &Report) -> String {
    let named = if report.consortium_named { "Consortium id" } else { "Consortium id, not checked" };
    let mut facts = vec![("Result (SHA-256)".to_owned(), report.digest())];
    facts.extend(report.consortium.iter().map(|id| (named.to_owned(), id.clone())));
    facts.extend(report.bundles.iter().map(|bundle| {
        let signed =
            bundle.signed.as_ref().map(|signed| format!("Bundle signed by {}, {}", signed.by, minute(signed.time)));
        (signed.unwrap_or_else(|| "Bundle, not signed".to_owned()), bundle.digest.clone())
    }));
    let facts: String = facts
        .iter()
        .map(|(name, value)| format!("<dt>{}</dt><dd><code>{}</code></dd>\n", escape(name), escape(value)))
        .collect();
    format!(
        "<footer>\n<p>Anyone with the same bundles and options gets the same result from <code>cresset-audit replay</code>, which also \
         prints the full technical report. This page shows who got what: handle it with the same care as the bundles.</p>\n<dl>\n{facts}</dl>\n</footer>\n"
    )
}
