//! Releases over time as a bar chart, and the events that an outsider would ask about.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::activity::Activity;
use super::html::{escape, formatted, minute, section, tlp_class, tlp_label};
use super::withdrawals::ground;
use crate::report::Report;
use crate::terms::{MemberKind, terms};
use crate::words::{count, list, thousands};

/// What one bar can stand for, and how its start is written.
const INTERVALS: [(u64, &str, &str); 7] = [
    (10, "ten seconds", "%H:%M:%S"),
    (60, "minute", "%-d %b, %H:%M"),
    (3_600, "hour", "%-d %b, %H:%M"),
    (86_400, "day", "%-d %b %Y"),
    (7 * 86_400, "week", "%-d %b %Y"),
    (30 * 86_400, "30 days", "%b %Y"),
    (365 * 86_400, "year", "%Y"),
];
const BARS_MIN: u64 = 12;
const BARS_MAX: u64 = 96;
/// The latest events are listed, the others counted.
const EVENTS_MAX: usize = 12;

pub(super) fn render(report: &Report, activity: &Activity<'_>) -> String {
    let mut events = events(report, activity);
    events.sort_by_key(|(time, _)| *time);
    let earlier = events.len().saturating_sub(EVENTS_MAX);
    let item = |(time, text): &(u64, String)| {
        format!("<li><time>{}</time> <span>{}</span></li>\n", minute(*time), escape(text))
    };
    let mut items: String = events.iter().skip(earlier).map(item).collect();
    if earlier > 0 {
        items.insert_str(
            0,
            &format!("<li><time>Before that</time> <span>{}</span></li>\n", count(earlier as u64, "earlier event")),
        );
    }
    let body = format!("{}<ol class=\"events\">\n{items}</ol>", chart(activity).unwrap_or_default());
    section("Time line", "All times are UTC, by the clock of the hub that logged them.", &body)
}

fn chart(activity: &Activity<'_>) -> Option<String> {
    let first = activity.releases.first()?.0;
    let last = activity.releases.last()?.0;
    let (step, unit, format) = INTERVALS.into_iter().find(|(step, ..)| last / step - first / step < BARS_MAX)?;
    let start = first / step;
    let bars = (last / step - first / step + 1).max(BARS_MIN);
    let mut counts: BTreeMap<(u64, Tlp), u64> = BTreeMap::new();
    for (time, tlp) in &activity.releases {
        *counts.entry((time / step - start, *tlp)).or_default() += 1;
    }
    let of_bar = |bar: u64| counts.range((bar, Tlp::Clear)..=(bar, Tlp::Red));
    let highest = (0..bars).map(|bar| of_bar(bar).map(|(_, count)| count).sum::<u64>()).max()?;
    let bar = |bar| {
        let part = |((_, tlp), count): (&(u64, Tlp), &u64)| {
            format!(
                "<i class=\"{}\" style=\"height:{:.1}%\"></i>",
                tlp_class(*tlp),
                100.0 * *count as f64 / highest as f64
            )
        };
        format!("<div>{}</div>", of_bar(bar).map(part).collect::<String>())
    };
    let tick = |bar: u64| format!("<span>{}</span>", formatted(start.saturating_add(bar).saturating_mul(step), format));
    let labels: BTreeSet<Tlp> = counts.keys().map(|(_, tlp)| *tlp).collect();
    Some(format!(
        "<figure>\n<figcaption><b>Releases per {unit}, by their strictest label</b> {}</figcaption>\n\
         <div class=\"chart\" role=\"img\" aria-label=\"At most {highest} releases per {unit}\"><span>{}</span>{}</div>\n\
         <div class=\"axis\">{}</div>\n</figure>\n",
        labels.into_iter().map(tlp_label).collect::<Vec<_>>().join(" "),
        thousands(highest),
        (0..bars).map(bar).collect::<String>(),
        [0, bars / 2, bars - 1].map(tick).concat(),
    ))
}

fn events(report: &Report, activity: &Activity<'_>) -> Vec<(u64, String)> {
    let history = activity.history;
    let country = |code: Option<&str>, name: &str| code.and_then(cresset_cli::country::name).unwrap_or(name).to_owned();
    let mut events = vec![(history.chain.founding().body().issued.0, "The consortium is founded.".to_owned())];
    let mut alike: BTreeMap<(u64, String), BTreeSet<String>> = BTreeMap::new();
    for term in terms(&history.chain).into_iter().filter(|term| term.standing.kind == MemberKind::Hub) {
        let what = format!("Listed as {}", term.standing.status);
        alike
            .entry((term.since, what))
            .or_default()
            .insert(country(term.standing.country.as_deref(), &term.standing.name));
    }
    for log in report.logs.iter().filter(|log| log.in_scope) {
        for policy in log.policies.iter().skip(1) {
            let what = "New sharing rules in force".to_owned();
            alike.entry((policy.time, what)).or_default().insert(country(log.country.as_deref(), &log.origin));
        }
    }
    events.extend(alike.into_iter().map(|((time, what), hubs)| (time, format!("{what}: {}.", list(hubs)))));
    let suspensions = report.rosters.iter().flat_map(|rosters| &rosters.suspensions);
    events.extend(suspensions.map(|by| (by.from, format!("An officer suspends {}: {}", by.hub, by.reason))));
    events.extend(
        activity.releases.first().map(|(time, _)| (*time, "The first release covered by this audit.".to_owned())),
    );
    for withdrawal in &activity.withdrawals {
        let owner = history.names.long(&withdrawal.owner);
        events.push((
            withdrawal.time,
            format!("{owner} withdraws an item ({}).", ground(withdrawal.class).to_lowercase()),
        ));
    }
    events.retain(|(time, _)| activity.period.contains(UnixSeconds(*time)));
    let end = report.logs.iter().filter(|log| log.in_scope).filter_map(|log| log.newest).min();
    events.extend(end.map(|end| (end, "The evidence ends.".to_owned())));
    events
}
