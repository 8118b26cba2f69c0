//! Checks that the bundles are complete: nothing in scope may be missing if signed data proves that it exists.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;

use crate::anchor::{Replica, Replicas};
use crate::context::ReplayContext;
use crate::events::STALE_SECONDS;
use crate::formatting::format_rfc3339;
use crate::log::{LogReplay, ReplaysByLog};
use crate::membership::find_log_entry;
use crate::verdict::{Findings, Verdict};

/// Checks that the auditor was given all of each log under audit, since a hub could hide an entry by cutting its
/// export (bundle) short. Each gap is added to `findings`. `replicas` has the copies of each log from all bundles,
/// and `replays` the result of verifying each log.
pub(crate) fn report_log_coverage_gaps(
    cx: &ReplayContext<'_>,
    replicas: &Replicas<'_>,
    replays: &mut ReplaysByLog,
    findings: &mut Findings,
) {
    for (log, origin) in &cx.scope.logs {
        // Hubs mirror each other's logs, so there may be several copies. The longest shows how far the log goes.
        let Some(longest) = replicas.find_longest_replica(log) else {
            findings.of_bundle(Verdict::Incomplete, format!("log {origin} is in scope, and no bundle has it"));
            continue;
        };

        // A mirror is not enough: only the owner's export has the private records.
        report_missing_own_bundle(cx, log, replays, findings);

        // A log that could not be verified gives nothing to compare.
        let Some(replay) = replays.get(log) else { continue };

        // Signed data may prove that this log, or a log that its hub has seen, is longer than our copy.
        let truncations = [
            describe_leaves_beyond_bundle(cx, replay, longest),
            describe_confirmation_beyond_bundles(replay, longest, replays),
            describe_receipts_beyond_bundle(cx, replay, replays),
            describe_gap_before_period_end(cx, replay),
        ];
        let short_replicas = describe_short_replicas(cx, replay, replicas, replays);
        for message in truncations.into_iter().flatten().chain(short_replicas) {
            findings.of_log(Verdict::Incomplete, log, message);
        }
    }

    report_stale_logs(cx, replicas, replays, findings);
}

/// Reports a log whose private records are needed but absent. They are only in the bundle of its own hub.
fn report_missing_own_bundle(cx: &ReplayContext<'_>, log: &LogId, replays: &mut ReplaysByLog, findings: &mut Findings) {
    if cx.public_only || cx.opened.contains(log) {
        return;
    }
    let Some(replay) = replays.get_mut(log) else { return };

    let counts = &mut replay.records.counts;
    counts.openings_missing = replay.records.unopened_count - counts.erased;

    let missing = match replay.records.counts.openings_missing {
        0 => String::new(),
        count => format!(" and {count} private openings are missing (leaves {})", replay.records.unopened),
    };
    let message = format!(
        "the bundle of the log's own hub was not provided, so no decision was replayed{missing}: ask that hub for the \
         bundle of this log, or audit the public part with `--public-only`"
    );
    findings.of_log(Verdict::Incomplete, log, message);
}

/// Reports logs that should still grow, but have no recent checkpoint.
fn report_stale_logs(cx: &ReplayContext<'_>, replicas: &Replicas<'_>, replays: &ReplaysByLog, findings: &mut Findings) {
    // The manifest's time is unsigned. The newest checkpoint of any log gives a signed lower bound for the current time.
    let newest_checkpoint = replays.values().map(|replay| replay.newest_anywhere).max().unwrap_or_default();
    let signed_time = cx.period.until.map_or(newest_checkpoint, |until| newest_checkpoint.min(until));

    for primary in replicas.primaries() {
        let Some(replay) = replays.get(&primary.listed.log).filter(|replay| is_open_and_active(replay)) else {
            continue;
        };
        let now = primary.bundle.manifest().created.max(signed_time);
        let age = now.0.saturating_sub(replay.newest_anywhere.0);
        if age > STALE_SECONDS {
            let message = format!("its newest checkpoint is {} min older than the bundle", age / 60);
            findings.of_log(Verdict::Stale, &replay.listed.log, message);
        }
    }
}

fn is_open_and_active(replay: &LogReplay) -> bool {
    !replay.records.closed && replay.owner.as_ref().is_none_or(|owner| owner.active)
}

/// Reports leaves that another bundle has and the hub's own lacks. Ignores HEADS leaves, which a hub adds every few minutes.
fn describe_leaves_beyond_bundle(cx: &ReplayContext<'_>, replay: &LogReplay, longest: &Replica<'_>) -> Option<String> {
    let end = replay.listed.size.0;
    let mut counts_by_kind = BTreeMap::<_, u64>::new();
    let mut earliest = UnixSeconds(u64::MAX);
    longest.visit_leaves_from(end, |_, leaf| {
        let is_harmless = leaf.kind == LeafKind::Heads || (cx.public_only && leaf.kind == LeafKind::Private);
        if !is_harmless && cx.period.until.is_none_or(|until| leaf.time <= until) {
            *counts_by_kind.entry(leaf.kind.name()).or_default() += 1;
            earliest = earliest.min(leaf.time);
        }
    })?;
    if counts_by_kind.is_empty() {
        return None;
    }

    let counts: Vec<String> = counts_by_kind.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    Some(format!(
        "the hub's own bundle ends at size {end}, another has it at size {}, with {}: ask for a newer bundle, or end \
         the audit with `--until {}`",
        longest.listed.size,
        counts.join(", "),
        format_rfc3339(earliest.0.saturating_sub(1))
    ))
}

/// Reports if another hub confirmed more of the log than any bundle contains.
fn describe_confirmation_beyond_bundles(
    replay: &LogReplay,
    longest: &Replica<'_>,
    replays: &ReplaysByLog,
) -> Option<String> {
    let named = replays.values().filter_map(|other| Some((*other.named_anywhere.get(&replay.listed.log)?, other)));
    let (size, other) = named.max_by_key(|(size, _)| *size).filter(|(size, _)| *size > longest.listed.size.0)?;
    let by = other.listed.origin.domain();
    let end = longest.listed.size;
    Some(format!("{by} has seen this log at size {size}, but the bundle ends at size {end}: ask for a newer bundle"))
}

/// Reports receipts for leaves beyond the hub's own bundle. Uses the receivers' clocks, so post-dating a leaf cannot hide it.
fn describe_receipts_beyond_bundle(
    cx: &ReplayContext<'_>,
    replay: &LogReplay,
    replays: &ReplaysByLog,
) -> Option<String> {
    let all = replays.values().flat_map(|other| other.records.receipts.iter().map(move |receipt| (other, receipt)));
    let mut later = all.filter(|(_, receipt)| {
        let is_later = receipt.log == replay.listed.log && receipt.index >= replay.listed.size.0;
        is_later && cx.period.until.is_none_or(|until| receipt.time <= until)
    });
    let (other, first) = later.next()?;
    Some(format!(
        "{} receipts refer to leaves that its bundle lacks; {} received leaf {} at {}: ask for a newer bundle",
        later.count() + 1,
        other.listed.origin.domain(),
        first.index,
        format_rfc3339(first.time.0)
    ))
}

fn describe_gap_before_period_end(cx: &ReplayContext<'_>, replay: &LogReplay) -> Option<String> {
    let until = cx.period.until?.0;
    let newest = replay.newest_anywhere.0;
    if !is_open_and_active(replay) || until.saturating_sub(newest) <= STALE_SECONDS {
        return None;
    }

    Some(format!(
        "the log is available only up to {}, but the period under audit ends at {}",
        format_rfc3339(newest),
        format_rfc3339(until)
    ))
}

/// Checks that the auditor's copies (replicas) of other hubs' logs are as long as the hub of `replay` says it has
/// seen. If it logged seeing 500 entries of a log and the exports hold only 400, the missing part could hide a
/// fork, which is a second, conflicting history. Returns one message for each log that falls short.
fn describe_short_replicas(
    cx: &ReplayContext<'_>,
    replay: &LogReplay,
    replicas: &Replicas<'_>,
    replays: &ReplaysByLog,
) -> Vec<String> {
    // Only a hub that made an export itself is expected to supply the logs that it has seen.
    if !replay.listed.own {
        return Vec::new();
    }

    let mut faults = Vec::new();
    for (log, &confirmed_size) in &replay.records.reported_sizes {
        // A copy in any export will do. If there is none, zero entries are available.
        let needed = required_replica_size(log, confirmed_size, replays);
        let available = replicas.find_longest_replica(log).map_or(0, |replica| replica.listed.size.0);
        if available >= needed {
            continue;
        }

        let name = match cx.chain.as_ref().and_then(|chain| find_log_entry(chain, log)) {
            Some((_, entry)) => entry.origin.clone(),
            None => log.to_string(),
        };
        faults.push(format!(
            "this hub confirms {needed} leaves of log {name}, and the bundles have {available}: add another hub's bundle"
        ));
    }
    faults
}

/// Returns how many leaves a copy of `log` must have. Copies of a replaced log end where its successor continues.
fn required_replica_size(log: &LogId, confirmed_size: u64, replays: &ReplaysByLog) -> u64 {
    let mut prologues = replays.values().filter_map(|other| other.prologue.as_ref());
    match prologues.find(|prologue| prologue.log == *log) {
        Some(prologue) => prologue.size.0.min(confirmed_size),
        None => confirmed_size,
    }
}
