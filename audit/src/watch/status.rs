//! The watcher's result, as text, JSON and Prometheus metrics.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde::Serialize;

use super::logs::NewFindings;
use super::state::{FindingKind, WatchState, WatchedLog};
use crate::demand::{QuorumFraction, StateVotes};
use crate::events::STALE_SECONDS;
use crate::formatting::{format_count, format_rfc3339, sanitise_for_terminal};
use crate::verdict::Verdict;

/// Each kind's name, and the verdict whose exit code it gives. Worst first.
const KINDS: [(FindingKind, &str, Option<Verdict>); 10] = [
    (FindingKind::Invalid, "invalid", Some(Verdict::Invalid)),
    (FindingKind::Fork, "fork", Some(Verdict::Diverged)),
    (FindingKind::Rollback, "rollback", Some(Verdict::Diverged)),
    (FindingKind::NotReplayed, "not-replayed", Some(Verdict::Incomplete)),
    (FindingKind::Waiting, "waiting", Some(Verdict::Incomplete)),
    (FindingKind::Silent, "silent", Some(Verdict::Stale)),
    (FindingKind::Overdue, "overdue", Some(Verdict::Stale)),
    (FindingKind::ExpiredRoster, "expired-roster", None),
    (FindingKind::PastSilence, "past-silence", None),
    (FindingKind::ClockJump, "clock-jump", None),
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

impl WatchLimits {
    fn is_export_overdue(&self, last_export: u64) -> bool {
        self.now.0.saturating_sub(last_export) > self.max_age
    }

    /// Whether a hub became overdue before `since`. It has then been dealt with, like a stored finding.
    fn became_overdue_before_cutoff(&self, last_export: u64) -> bool {
        self.since.is_some_and(|since| last_export.saturating_add(self.max_age) < since.0)
    }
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
    /// Builds the status from the stored findings and the present conditions. The worst of them gives the verdict.
    pub(super) fn from_state(state: &WatchState, chain: Option<&RosterChain>, limits: &WatchLimits) -> Self {
        let roster = chain.map(RosterChain::effective);
        let findings = collect_findings(state, roster.as_deref(), limits);
        let present_kinds = KINDS.iter().filter(|(_, name, _)| findings.iter().any(|finding| finding.kind == *name));
        let worst = present_kinds.filter_map(|(_, _, verdict)| *verdict).max();

        Self {
            format: "cresset-audit-watch/1",
            verdict: worst.map_or("CONSISTENT", Verdict::name),
            exit_code: worst.map_or(0, Verdict::exit_code),
            findings,
            logs: chain.map_or_default(|chain| build_log_statuses(state, chain)),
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
            format_count(self.findings.len() as u64, "finding")
        );

        for finding in &self.findings {
            if earlier.is_some_and(|earlier| earlier.findings.contains(finding)) {
                continue;
            }
            let found = finding.found.map_or_default(|time| format!(" [found {}]", format_rfc3339(time)));
            text += &format!("  {} {}: {}{found}\n", finding.kind.to_uppercase(), finding.subject, finding.what);
        }
        if earlier.is_some() {
            return text;
        }

        for LogStatus { origin, size, confirmed_size, releases, newest } in &self.logs {
            let releases = format_count(*releases, "release");
            text += &format!(
                "{origin}: {size} leaves, {confirmed_size} confirmed, {releases} checked, signed {}\n",
                format_rfc3339(*newest)
            );
        }
        text
    }

    /// Renders the state of the continuous audit as Prometheus gauges, so that monitoring can raise an alarm on a
    /// finding or on a hub that has stopped exporting. `now` is reported as the time of the last scan. Label values
    /// need no escaping: the rules for the member list keep hub and log names free of special characters.
    pub fn to_metrics(&self, now: UnixSeconds) -> String {
        // A sample is the text that follows the metric's name, such as `{kind="fork"} 0`.
        let findings = KINDS.map(|(_, kind, _)| {
            let total = self.findings.iter().filter(|finding| finding.kind == kind).count();
            format!("{{kind=\"{kind}\"}} {total}")
        });
        let per_log = |value: fn(&LogStatus) -> u64| -> Vec<String> {
            self.logs.iter().map(|log| format!("{{log=\"{}\"}} {}", log.origin, value(log))).collect()
        };
        let exports: Vec<String> = self.exports.iter().map(|(hub, time)| format!("{{hub=\"{hub}\"}} {time}")).collect();

        // This sample has no labels, which leaves only the space and the value.
        let scanned = [format!(" {}", now.0)];

        [
            format_gauge("scan_timestamp_seconds", "When the watcher last looked for bundles.", &scanned),
            format_gauge("findings", "Findings by kind.", &findings),
            format_gauge("bundle_timestamp_seconds", "When a hub exported its newest bundle.", &exports),
            format_gauge(
                "checkpoint_timestamp_seconds",
                "When a log signed its newest checkpoint.",
                &per_log(|log| log.newest),
            ),
            format_gauge("leaves", "Verified leaves.", &per_log(|log| log.size)),
            format_gauge(
                "confirmed_leaves",
                "Leaves that a majority of the other Member States confirm.",
                &per_log(|log| log.confirmed_size),
            ),
            format_gauge("releases", "Releases whose decisions were checked.", &per_log(|log| log.releases)),
        ]
        .concat()
    }
}

/// Lists the present problems and the stored findings, worst first like [`KINDS`].
fn collect_findings(state: &WatchState, roster: Option<&VerifiedRoster>, limits: &WatchLimits) -> Vec<FindingStatus> {
    // Only stored findings have a time. Those before `since` have been dealt with.
    let mut unsorted = Vec::new();
    for (kind, subject, message) in find_current_problems(state, roster, limits) {
        unsorted.push((kind, subject, message, None));
    }
    for finding in &state.findings {
        if limits.since.is_none_or(|since| since.0 <= finding.time) {
            unsorted.push((finding.kind, finding.subject.clone(), finding.what.clone(), Some(finding.time)));
        }
    }

    let mut findings = Vec::new();
    for (kind, name, _) in KINDS {
        for (_, subject, message, found) in unsorted.iter().filter(|(other_kind, ..)| *other_kind == kind) {
            let subject = sanitise_for_terminal(subject);
            findings.push(FindingStatus { kind: name, subject, what: sanitise_for_terminal(message), found: *found });
        }
    }
    findings
}

/// Formats a gauge. A sample is the part of a line after the metric's name: labels and value.
fn format_gauge(name: &str, help: &str, samples: &[String]) -> String {
    let mut text = format!("# HELP cresset_audit_{name} {help}\n# TYPE cresset_audit_{name} gauge\n");
    for sample in samples {
        text += &format!("cresset_audit_{name}{sample}\n");
    }
    text
}

/// Lists what is wrong right now in a continuous audit, to which hubs regularly deliver exports of their logs.
/// Unlike proof of a forgery, these findings are not stored: an overdue export, for example, is no longer reported
/// once it arrives. Each finding is its kind, what it is about, and a message. `roster` is the member list, if one
/// is known.
fn find_current_problems(state: &WatchState, roster: Option<&VerifiedRoster>, limits: &WatchLimits) -> NewFindings {
    let mut findings = Vec::new();

    // Files that could not be processed yet.
    for (name, file) in &state.files {
        if let Some(problem) = &file.problem {
            findings.push((FindingKind::Waiting, name.clone(), problem.clone()));
        }
    }

    // At least one hub must have exported its log recently.
    let latest_export = state.exports.values().copied().max();
    if latest_export.is_none_or(|time| limits.is_export_overdue(time)) {
        let message = "no recent signed bundle has been verified".to_owned();
        findings.push((FindingKind::Overdue, "all hubs".to_owned(), message));
    }

    // The member list must still be valid, and each hub on it up to date.
    let Some(roster) = roster else { return findings };
    if roster.body().expires <= limits.now {
        let message = format!("version {} expired at {}", roster.version(), format_rfc3339(roster.body().expires.0));
        findings.push((FindingKind::ExpiredRoster, "roster".to_owned(), message));
    }

    for hub in roster.active_hubs() {
        findings.extend(find_hub_problems(state, roster, hub, limits));
    }
    findings
}

/// Finds out whether a hub is late with its export, has a silent log, or has entries that wait for verification.
fn find_hub_problems(state: &WatchState, roster: &VerifiedRoster, hub: &HubEntry, limits: &WatchLimits) -> NewFindings {
    let Some(entry) = hub.current_log() else { return Vec::new() };
    let log = state.logs.get(&entry.id).filter(|log| log.largest.size > 0);
    if log.is_some_and(|log| log.is_closed) {
        return Vec::new();
    }

    let mut findings = Vec::new();
    if let Some(&time) = state.exports.get(&hub.domain)
        && limits.is_export_overdue(time)
        && !limits.became_overdue_before_cutoff(time)
    {
        let message = format!("its newest bundle is from {}", format_rfc3339(time));
        findings.push((FindingKind::Overdue, hub.domain.clone(), message));
    }

    // A log that no bundle has shown yet counts as silent since the roster was issued.
    let newest_checkpoint = log.map_or(roster.body().issued.0, |log| log.newest);
    let latest_export = state.exports.values().copied().max().unwrap_or(0);
    if let Some(message) = describe_stale_or_future_checkpoint(newest_checkpoint, latest_export, limits.now) {
        findings.push((FindingKind::Silent, entry.origin.clone(), message));
    }
    if let Some(message) = log.and_then(describe_verification_backlog) {
        findings.push((FindingKind::Waiting, entry.origin.clone(), message));
    }
    findings
}

/// Says why a log's newest checkpoint does not show that its hub is running, if it does not.
fn describe_stale_or_future_checkpoint(newest: u64, latest_export: u64, now: UnixSeconds) -> Option<String> {
    if latest_export.saturating_sub(newest) > STALE_SECONDS {
        Some(format!("no bundle has a checkpoint after {}", format_rfc3339(newest)))
    } else if newest.saturating_sub(now.0) > STALE_SECONDS {
        Some(format!("its newest checkpoint is dated in the future, {}; check the hub's clock", format_rfc3339(newest)))
    } else {
        None
    }
}

/// Says which leaves or private records of a log are known to exist, but are not verified yet.
fn describe_verification_backlog(log: &WatchedLog) -> Option<String> {
    if log.verified.size < log.largest.size {
        return Some(format!("{} leaves are signed, and {} are verified", log.largest.size, log.verified.size));
    }
    if log.private.size < log.exported.size {
        return Some(format!("its hub's bundles lack the private records from leaf {} on", log.private.size));
    }

    let first = log.private.unopened.first()?;
    Some(format!("its hub's bundles lack the private record of leaf {first}"))
}

fn build_log_statuses(state: &WatchState, chain: &RosterChain) -> Vec<LogStatus> {
    let roster = chain.effective();
    let mut logs = Vec::new();
    for (hub, entry) in roster.logs() {
        let Some(log) = state.logs.get(&entry.id) else { continue };
        let votes = collect_state_votes(state, &roster, &entry.id);
        let spans = log.roster_spans.clone().unwrap_or_default();
        let owner = hub.country.to_string();
        logs.push(LogStatus {
            origin: entry.origin.clone(),
            size: log.verified.size,
            confirmed_size: spans.find_confirmed_size(chain, Some(&owner), &votes, QuorumFraction::Majority),
            releases: log.private.releases,
            newest: log.newest,
        });
    }
    logs.sort_by(|a, b| a.origin.cmp(&b.origin));
    logs
}

/// Collects the votes for `log` of all states, including former members.
fn collect_state_votes(state: &WatchState, roster: &VerifiedRoster, log: &LogId) -> StateVotes {
    let mut votes = StateVotes::new();
    for (hub, witness) in roster.logs() {
        let Some(&size) = state.logs.get(&witness.id).and_then(|witness| witness.confirms.get(log)) else { continue };
        let vote = votes.entry(hub.country.to_string()).or_default();
        *vote = size.max(*vote);
    }
    votes
}
