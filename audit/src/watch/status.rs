//! The watcher's result, as text, JSON and Prometheus metrics.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde::Serialize;

use super::state::{FindingKind, WatchState};
use crate::demand::QuorumFraction;
use crate::silence::STALE_SECONDS;
use crate::verdict::Verdict;
use crate::words::{count, plain, when};

/// Each kind's name, and the verdict whose exit code it gives. Worst first.
const KINDS: [(FindingKind, &str, Option<Verdict>); 9] = [
    (FindingKind::Invalid, "invalid", Some(Verdict::Invalid)),
    (FindingKind::Fork, "fork", Some(Verdict::Diverged)),
    (FindingKind::Rollback, "rollback", Some(Verdict::Diverged)),
    (FindingKind::NotReplayed, "not-replayed", Some(Verdict::Incomplete)),
    (FindingKind::Waiting, "waiting", Some(Verdict::Incomplete)),
    (FindingKind::Silent, "silent", Some(Verdict::Stale)),
    (FindingKind::Overdue, "overdue", Some(Verdict::Stale)),
    (FindingKind::ExpiredRoster, "expired-roster", None),
    (FindingKind::PastSilence, "past-silence", None),
];

/// The auditor's clock, and what to report.
#[derive(Clone, Copy, Debug)]
pub struct WatchLimits {
    /// The current time.
    pub now: UnixSeconds,
    /// A hub is overdue when its newest bundle is older than this many seconds.
    pub max_age: u64,
    /// Findings that were made before this time have been dealt with, and are left out.
    pub since: Option<UnixSeconds>,
}

/// What a watcher has found, and how far it has verified each log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WatchStatus {
    format: &'static str,
    /// `CONSISTENT`, or the verdict of the worst finding.
    verdict: &'static str,
    exit_code: u8,
    findings: Vec<FindingStatus>,
    logs: Vec<LogStatus>,
    exports: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct FindingStatus {
    kind: &'static str,
    subject: String,
    what: String,
    /// When it was found; `None` for a finding that ends with its cause.
    found: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct LogStatus {
    origin: String,
    size: u64,
    confirmed_size: u64,
    releases: u64,
    newest: u64,
}

impl WatchStatus {
    pub(super) fn of(state: &WatchState, chain: Option<&RosterChain>, limits: &WatchLimits) -> Self {
        let roster = chain.map(RosterChain::effective);
        let current = conditions(state, roster.as_deref(), limits).into_iter();
        let mut all: Vec<_> = current.map(|(kind, subject, what)| (kind, subject, what, None)).collect();
        let stored = state.findings.iter().filter(|finding| limits.since.is_none_or(|since| since.0 <= finding.time));
        all.extend(
            stored.map(|finding| (finding.kind, finding.subject.clone(), finding.what.clone(), Some(finding.time))),
        );
        let mut findings = Vec::new();
        let mut worst: Option<Verdict> = None;
        for (kind, name, verdict) in KINDS {
            for (_, subject, what, found) in all.iter().filter(|(of, ..)| *of == kind) {
                findings.push(FindingStatus { kind: name, subject: plain(subject), what: plain(what), found: *found });
                worst = worst.max(verdict);
            }
        }
        Self {
            format: "cresset-audit-watch/1",
            verdict: worst.map_or("CONSISTENT", Verdict::name),
            exit_code: worst.map_or(0, Verdict::exit_code),
            findings,
            logs: roster.map(|roster| logs(state, &roster)).unwrap_or_default(),
            exports: state.exports.clone(),
        }
    }

    /// 0, or the exit code of the worst finding's verdict.
    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }

    /// The status as text. After an `earlier` one, it has only the verdict and the new findings.
    pub fn to_text(&self, new_leaves: u64, earlier: Option<&Self>) -> String {
        let mut text = format!(
            "{}: {new_leaves} new leaves verified, {}\n",
            self.verdict,
            count(self.findings.len() as u64, "finding")
        );
        for finding in self.findings.iter().filter(|finding| earlier.is_none_or(|old| !old.findings.contains(finding)))
        {
            let found = finding.found.map(|time| format!(" [found {}]", when(time))).unwrap_or_default();
            text += &format!("  {} {}: {}{found}\n", finding.kind.to_uppercase(), finding.subject, finding.what);
        }
        for LogStatus { origin, size, confirmed_size, releases, newest } in
            self.logs.iter().filter(|_| earlier.is_none())
        {
            let releases = count(*releases, "release");
            text += &format!(
                "{origin}: {size} leaves, {confirmed_size} confirmed, {releases} checked, signed {}\n",
                when(*newest)
            );
        }
        text
    }

    /// The status in the text format of Prometheus. The roster's rules keep the label values free of special characters.
    pub fn to_metrics(&self, now: UnixSeconds) -> String {
        let by_log = |value: fn(&LogStatus) -> u64| -> Vec<String> {
            self.logs.iter().map(|log| format!("{{log=\"{}\"}} {}", log.origin, value(log))).collect()
        };
        let findings = KINDS.map(|(_, kind, _)| {
            format!("{{kind=\"{kind}\"}} {}", self.findings.iter().filter(|finding| finding.kind == kind).count())
        });
        let exports: Vec<String> = self.exports.iter().map(|(hub, time)| format!("{{hub=\"{hub}\"}} {time}")).collect();
        let gauges = [
            ("scan_timestamp_seconds", "When the watcher last looked for bundles.", vec![format!(" {}", now.0)]),
            ("findings", "Findings by kind.", findings.to_vec()),
            ("bundle_timestamp_seconds", "When a hub exported its newest bundle.", exports),
            ("checkpoint_timestamp_seconds", "When a log signed its newest checkpoint.", by_log(|log| log.newest)),
            ("leaves", "Verified leaves.", by_log(|log| log.size)),
            (
                "confirmed_leaves",
                "Leaves that a majority of the other Member States confirm.",
                by_log(|log| log.confirmed_size),
            ),
            ("releases", "Releases whose decisions were checked.", by_log(|log| log.releases)),
        ];
        let mut text = String::new();
        for (name, help, samples) in gauges {
            text += &format!("# HELP cresset_audit_{name} {help}\n# TYPE cresset_audit_{name} gauge\n");
            text.extend(samples.iter().map(|sample| format!("cresset_audit_{name}{sample}\n")));
        }
        text
    }
}

/// The findings that describe the present.
fn conditions(
    state: &WatchState,
    roster: Option<&VerifiedRoster>,
    limits: &WatchLimits,
) -> Vec<(FindingKind, String, String)> {
    let files = state.files.iter();
    let mut found: Vec<_> =
        files.filter_map(|(name, file)| Some((FindingKind::Waiting, name.clone(), file.problem.clone()?))).collect();
    let is_overdue = |time: u64| limits.now.0.saturating_sub(time) > limits.max_age;
    let latest = state.exports.values().copied().max();
    if latest.is_none_or(is_overdue) {
        found.push((
            FindingKind::Overdue,
            "all hubs".to_owned(),
            "no recent signed bundle has been verified".to_owned(),
        ));
    }
    let Some(roster) = roster else { return found };
    if roster.body().expires <= limits.now {
        let what = format!("version {} expired at {}", roster.version(), when(roster.body().expires.0));
        found.push((FindingKind::ExpiredRoster, "roster".to_owned(), what));
    }
    for hub in roster.active_hubs() {
        let Some(entry) = hub.current_log() else { continue };
        let log = state.logs.get(&entry.id).filter(|log| log.largest.size > 0);
        if log.is_some_and(|log| log.is_closed) {
            continue;
        }
        let exported = state.exports.get(&hub.domain).copied();
        // A hub that stopped exporting before `since` has been dealt with, like a stored finding.
        let is_open = |time: u64| limits.since.is_none_or(|since| since.0 <= time.saturating_add(limits.max_age));
        if let Some(time) = exported.filter(|time| is_overdue(*time) && is_open(*time)) {
            found.push((FindingKind::Overdue, hub.domain.clone(), format!("its newest bundle is from {}", when(time))));
        }
        let newest = log.map_or(roster.body().issued.0, |log| log.newest);
        if latest.unwrap_or(0).saturating_sub(newest) > STALE_SECONDS {
            found.push((
                FindingKind::Silent,
                entry.origin.clone(),
                format!("no bundle has a checkpoint after {}", when(newest)),
            ));
        } else if newest.saturating_sub(limits.now.0) > STALE_SECONDS {
            let what = format!("its newest checkpoint is dated in the future, {}; check the hub's clock", when(newest));
            found.push((FindingKind::Silent, entry.origin.clone(), what));
        }
        if let Some(log) = log.filter(|log| log.verified.size < log.largest.size) {
            let what = format!("{} leaves are signed, and {} are verified", log.largest.size, log.verified.size);
            found.push((FindingKind::Waiting, entry.origin.clone(), what));
        } else if let Some(log) = log.filter(|log| log.private.size < log.exported.size) {
            let what = format!("its hub's bundles lack the private records from leaf {} on", log.private.size);
            found.push((FindingKind::Waiting, entry.origin.clone(), what));
        } else if let Some(first) = log.and_then(|log| log.private.unopened.first()) {
            let what = format!("its hub's bundles lack the private record of leaf {first}");
            found.push((FindingKind::Waiting, entry.origin.clone(), what));
        }
    }
    found
}

fn logs(state: &WatchState, roster: &VerifiedRoster) -> Vec<LogStatus> {
    let mut logs = Vec::new();
    for (hub, entry) in roster.logs() {
        logs.extend(state.logs.get(&entry.id).map(|log| LogStatus {
            origin: entry.origin.clone(),
            size: log.verified.size,
            confirmed_size: confirmed_size(state, roster, hub, &entry.id),
            releases: log.private.releases,
            newest: log.newest,
        }));
    }
    logs.sort_by(|a, b| a.origin.cmp(&b.origin));
    logs
}

/// The largest size that a majority of the other Member States confirm.
fn confirmed_size(state: &WatchState, roster: &VerifiedRoster, owner: &HubEntry, log: &LogId) -> u64 {
    let mut votes: BTreeMap<_, u64> = BTreeMap::new();
    for hub in roster.active_hubs().filter(|hub| hub.country != owner.country) {
        let sizes = hub.logs.iter().filter_map(|witness| state.logs.get(&witness.id)?.confirms.get(log).copied());
        let vote = votes.entry(hub.country).or_default();
        *vote = sizes.fold(*vote, u64::max);
    }
    let mut sizes: Vec<u64> = votes.into_values().collect();
    sizes.sort_unstable();
    let needed = QuorumFraction::Majority.needed(sizes.len());
    needed.and_then(|needed| sizes.get(sizes.len() - needed)).copied().unwrap_or(0)
}
