//! Checks that the bundles are complete: nothing in scope may be missing if signed data proves that it exists.

use std::collections::BTreeMap;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle::{LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::tile::TILE_WIDTH;

use crate::context::ReplayContext;
use crate::finding::Findings;
use crate::formatting::format_rfc3339;
use crate::log::{LogReplay, ReplaysByLog};
use crate::membership::find_log_entry;
use crate::replicas::{Replica, Replicas};
use crate::silence::STALE_SECONDS;
use crate::verdict::Verdict;

/// Reports missing parts of the logs in scope, and stale logs.
pub(crate) fn check_coverage(
    cx: &ReplayContext<'_>,
    replicas: &Replicas<'_>,
    replays: &mut ReplaysByLog,
    findings: &mut Findings,
) {
    for (log, origin) in &cx.scope.logs {
        let Some(longest) = replicas.longest(log) else {
            findings.of_bundle(Verdict::Incomplete, format!("log {origin} is in scope, and no bundle has it"));
            continue;
        };

        // A log's private records are only in the bundle of its own hub.
        let lacks_own_bundle = !cx.public_only && !cx.opened.contains(log);
        if lacks_own_bundle && let Some(replay) = replays.get_mut(log) {
            let counts = &mut replay.records.counts;
            counts.openings_missing = replay.records.unopened_count - counts.erased;
            findings.of_log(Verdict::Incomplete, log, describe_missing_own_bundle(replay));
        }

        // Look for signs that the log goes on beyond what the bundles show.
        let Some(replay) = replays.get(log) else { continue };
        let faults = [
            check_later_leaves(cx, replay, longest),
            check_later_heads(replay, longest, replays),
            check_later_receipts(cx, replay, replays),
            check_period_end(cx, replay),
        ];
        for message in faults.into_iter().flatten() {
            findings.of_log(Verdict::Incomplete, log, message);
        }
        for message in check_replica_sizes(cx, replay, replicas, replays) {
            findings.of_log(Verdict::Incomplete, log, message);
        }
    }

    report_stale_logs(cx, replicas, replays, findings);
}

/// Reports logs that should still grow, but have no recent checkpoint.
fn report_stale_logs(cx: &ReplayContext<'_>, replicas: &Replicas<'_>, replays: &ReplaysByLog, findings: &mut Findings) {
    // The manifest's time is unsigned. The newest checkpoint of any log gives a signed lower bound for the current time.
    let newest_checkpoint = replays.values().map(|replay| replay.newest_anywhere).max().unwrap_or_default();
    let signed_time = cx.period.until.map_or(newest_checkpoint, |until| newest_checkpoint.min(until));

    for primary in replicas.primaries() {
        let Some(replay) = replays.get(&primary.listed.log).filter(|replay| should_grow(replay)) else { continue };
        let now = primary.bundle.manifest().created.max(signed_time);
        let age = now.0.saturating_sub(replay.newest_anywhere.0);
        if age > STALE_SECONDS {
            let message = format!("its newest checkpoint is {} min older than the bundle", age / 60);
            findings.of_log(Verdict::Stale, &replay.listed.log, message);
        }
    }
}

fn should_grow(replay: &LogReplay) -> bool {
    !replay.records.closed && replay.owner.as_ref().is_none_or(|owner| owner.active)
}

fn describe_missing_own_bundle(replay: &LogReplay) -> String {
    let missing = match replay.records.counts.openings_missing {
        0 => String::new(),
        count => format!(" and {count} private openings are missing (leaves {})", replay.records.unopened),
    };
    format!(
        "the bundle of the log's own hub was not provided, so no decision was replayed{missing}: ask that hub for the \
         bundle of this log, or audit the public part with `--public-only`"
    )
}

/// Reports leaves that another bundle has and the hub's own lacks. Ignores HEADS leaves, which a hub adds every few minutes.
fn check_later_leaves(cx: &ReplayContext<'_>, replay: &LogReplay, longest: &Replica<'_>) -> Option<String> {
    let end = replay.listed.size.0;
    let paths = LogPaths(replay.listed.log);

    // Count the leaves that the longest replica has beyond the end of the hub's own bundle.
    let mut counts_by_kind: BTreeMap<&str, u64> = BTreeMap::new();
    let mut earliest = UnixSeconds(u64::MAX);
    for (number, width) in leaf_bundles(longest.listed.size) {
        let first_index = number * TILE_WIDTH;
        if first_index + width <= end {
            continue;
        }

        // Read errors are already reported by the replay of that replica.
        let bytes = longest.bundle.require(&paths.leaves(number, width)).ok()?;
        let leaves = decode_leaves(&bytes).ok()?;
        for (index, leaf) in (first_index..).zip(leaves) {
            let is_harmless = leaf.kind == LeafKind::Heads || (cx.public_only && leaf.kind == LeafKind::Private);
            let is_in_period = cx.period.until.is_none_or(|until| leaf.time <= until);
            if index >= end && is_in_period && !is_harmless {
                *counts_by_kind.entry(leaf.kind.name()).or_default() += 1;
                earliest = earliest.min(leaf.time);
            }
        }
    }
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
fn check_later_heads(replay: &LogReplay, longest: &Replica<'_>, replays: &ReplaysByLog) -> Option<String> {
    let named = replays.values().filter_map(|other| Some((*other.named_anywhere.get(&replay.listed.log)?, other)));
    let (size, other) = named.max_by_key(|(size, _)| *size).filter(|(size, _)| *size > longest.listed.size.0)?;
    let by = other.listed.origin.domain();
    let end = longest.listed.size;
    Some(format!("{by} has seen this log at size {size}, but the bundle ends at size {end}: ask for a newer bundle"))
}

/// Reports receipts for leaves beyond the hub's own bundle. Uses the receivers' clocks, so post-dating a leaf cannot hide it.
fn check_later_receipts(cx: &ReplayContext<'_>, replay: &LogReplay, replays: &ReplaysByLog) -> Option<String> {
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

fn check_period_end(cx: &ReplayContext<'_>, replay: &LogReplay) -> Option<String> {
    let until = cx.period.until?.0;
    let newest = replay.newest_anywhere.0;
    if !should_grow(replay) || until.saturating_sub(newest) <= STALE_SECONDS {
        return None;
    }

    Some(format!(
        "the log is available only up to {}, but the period under audit ends at {}",
        format_rfc3339(newest),
        format_rfc3339(until)
    ))
}

/// Reports replicas that are missing or shorter than the hub's HEADS leaves state. They could hide evidence of a fork.
fn check_replica_sizes(
    cx: &ReplayContext<'_>,
    replay: &LogReplay,
    replicas: &Replicas<'_>,
    replays: &ReplaysByLog,
) -> Vec<String> {
    if !replay.listed.own {
        return Vec::new();
    }

    let mut faults = Vec::new();
    for (log, &confirmed_size) in &replay.records.reported_sizes {
        // When a new log generation replaces a log, other hubs truncate their copies at the size from which it continues.
        let mut prologues = replays.values().filter_map(|other| other.prologue.as_ref());
        let needed = match prologues.find(|prologue| prologue.log == *log) {
            Some(prologue) => prologue.size.0.min(confirmed_size),
            None => confirmed_size,
        };
        let available = replicas.longest(log).map_or(0, |replica| replica.listed.size.0);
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
