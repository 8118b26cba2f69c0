//! The page's timeline: a bar chart of releases, and a list of notable events.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::activity::SharingActivity;
use super::text;
use super::withdrawals::ground;
use crate::report::Report;
use crate::terms::{MemberKind, terms};
use crate::words::{count, duration, list};

/// The possible intervals of one bar: length in seconds, name, and time format of the axis.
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
/// Maximum number of events listed. Older ones are only counted.
const EVENTS_MAX: usize = 12;

#[derive(Template)]
#[template(path = "timeline.html")]
struct TimelineSection {
    chart: Option<BarChart>,
    omitted: Option<String>,
    events: Vec<(String, String)>,
}

struct BarChart {
    unit: &'static str,
    highest: u64,
    labels: BTreeSet<Tlp>,
    /// The segments of each bar, with their height in percent.
    bars: Vec<Vec<(Tlp, String)>>,
    ticks: [String; 3],
}

pub(super) fn render(report: &Report, activity: &SharingActivity<'_>) -> String {
    let mut events = events(report, activity);
    events.sort_by_key(|(time, _)| *time);
    let earlier = events.len().saturating_sub(EVENTS_MAX);
    let omitted = (earlier > 0).then(|| count(earlier as u64, "earlier event"));
    let events = events.into_iter().skip(earlier).map(|(time, event)| (text::minute(time), event)).collect();
    TimelineSection { chart: chart(activity), omitted, events }.to_string()
}

fn chart(activity: &SharingActivity<'_>) -> Option<BarChart> {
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
    let percent = |count: u64| format!("{:.1}", 100.0 * count as f64 / highest as f64);
    let segments = |bar: u64| of_bar(bar).map(|((_, tlp), count)| (*tlp, percent(*count))).collect::<Vec<_>>();
    let tick = |bar: u64| text::formatted(start.saturating_add(bar).saturating_mul(step), format);
    let ticks = [0, bars / 2, bars - 1].map(tick);
    let labels = counts.keys().map(|(_, tlp)| *tlp).collect();
    Some(BarChart { unit, highest, labels, bars: (0..bars).map(segments).collect(), ticks })
}

fn events(report: &Report, activity: &SharingActivity<'_>) -> Vec<(u64, String)> {
    let history = activity.history;
    let country = |code: Option<&str>, name: &str| code.and_then(cresset_cli::country::name).unwrap_or(name).to_owned();
    let mut events = vec![(history.chain.founding().body().issued.0, "The consortium is founded.".to_owned())];
    let mut alike: BTreeMap<(u64, String), BTreeSet<String>> = BTreeMap::new();
    let periods = terms(&history.chain);
    let new_roots = periods.iter().filter(|term| term.standing.kind == MemberKind::Root).skip(1);
    events.extend(new_roots.map(|term| (term.since, "The consortium's root key is replaced.".to_owned())));
    for term in periods.iter().filter(|term| term.standing.kind == MemberKind::Hub) {
        let what = match term.standing.roles.as_str() {
            "" => format!("Listed as {}", term.standing.status),
            roles => format!("Listed as {} (roles: {roles})", term.standing.status),
        };
        let hub = country(term.standing.country.as_deref(), &term.standing.name);
        alike.entry((term.since, what)).or_default().insert(hub);
    }
    for log in report.logs.iter().filter(|log| log.in_scope) {
        for policy in log.policies.iter().skip(1) {
            let what = "New sharing rules in force".to_owned();
            alike.entry((policy.time, what)).or_default().insert(country(log.country.as_deref(), &log.origin));
        }
    }
    events.extend(alike.into_iter().map(|((time, what), hubs)| (time, format!("{what}: {}.", list(hubs)))));
    let suspensions = report.rosters.iter().flat_map(|rosters| &rosters.suspensions);
    events.extend(suspensions.map(|by| {
        (
            by.from,
            format!("An officer suspends {} for {}: {}", by.hub, duration(by.until.saturating_sub(by.from)), by.reason),
        )
    }));
    events.extend(
        activity.releases.first().map(|(time, _)| (*time, "The first release covered by this audit.".to_owned())),
    );
    for withdrawal in &activity.withdrawals {
        let owner = history.names.long(&withdrawal.owner);
        let reason = ground(withdrawal.class).to_lowercase();
        events.push((withdrawal.time, format!("{owner} withdraws an item ({reason}).")));
    }
    events.retain(|(time, _)| activity.period.contains(UnixSeconds(*time)));
    let end = report.logs.iter().filter(|log| log.in_scope).filter_map(|log| log.newest).min();
    events.extend(end.map(|end| (end, "The available records end.".to_owned())));
    events
}
