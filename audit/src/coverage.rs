//! Checks that the bundles are complete: nothing in scope may be missing if signed data proves that it exists.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::bundle::{LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::tile::TILE_WIDTH;

use crate::context::ReplayContext;
use crate::finding::Findings;
use crate::log::{LogReplay, ReplaysByLog};
use crate::membership::log_entry;
use crate::replicas::{Replica, Replicas};
use crate::silence::STALE_SECONDS;
use crate::verdict::Verdict;
use crate::words::when;

/// Reports missing parts of the logs in scope, and stale logs.
pub(crate) fn check(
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
        if let Some(replay) = replays.get_mut(log).filter(|_| !cx.public_only && !cx.opened.contains(log)) {
            let counts = &mut replay.records.counts;
            counts.openings_missing = replay.records.unopened_count - counts.erased;
            findings.of_log(Verdict::Incomplete, log, only_a_replica(replay));
        }
        let Some(replay) = replays.get(log) else { continue };
        let faults = [
            later_leaves(cx, replay, longest),
            later_heads(replay, longest, replays),
            later_receipts(cx, replay, replays),
            ends_before_period(cx, replay),
        ];
        for what in faults.into_iter().flatten().chain(short_replicas(cx, replay, replicas, replays)) {
            findings.of_log(Verdict::Incomplete, log, what);
        }
    }
    // The manifest's time is unsigned. The newest checkpoint of any log gives a signed lower bound for the current time.
    let signed = replays.values().map(|replay| replay.newest_anywhere).max().unwrap_or_default();
    let signed = cx.period.until.map_or(signed, |until| signed.min(until));
    for primary in replicas.primaries() {
        let Some(replay) = replays.get(&primary.listed.log).filter(|replay| should_grow(replay)) else { continue };
        let age = primary.bundle.manifest().created.max(signed).0.saturating_sub(replay.newest_anywhere.0);
        if age > STALE_SECONDS {
            let what = format!("its newest checkpoint is {} min older than the bundle", age / 60);
            findings.of_log(Verdict::Stale, &replay.listed.log, what);
        }
    }
}

fn should_grow(replay: &LogReplay) -> bool {
    !replay.records.closed && replay.owner.as_ref().is_none_or(|owner| owner.active)
}

fn only_a_replica(replay: &LogReplay) -> String {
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
fn later_leaves(cx: &ReplayContext<'_>, replay: &LogReplay, longest: &Replica<'_>) -> Option<String> {
    let end = replay.listed.size.0;
    let paths = LogPaths(replay.listed.log);
    let mut kinds: BTreeMap<&str, u64> = BTreeMap::new();
    let mut earliest = UnixSeconds(u64::MAX);
    for (number, width) in leaf_bundles(longest.listed.size).filter(|(n, width)| n * TILE_WIDTH + width > end) {
        // Read errors are already reported by the replay of that replica.
        let leaves = decode_leaves(&longest.bundle.require(&paths.leaves(number, width)).ok()?).ok()?;
        for (_, leaf) in (number * TILE_WIDTH..).zip(leaves).filter(|(index, _)| *index >= end) {
            let harmless = leaf.kind == LeafKind::Heads || (cx.public_only && leaf.kind == LeafKind::Private);
            if !harmless && cx.period.until.is_none_or(|until| leaf.time <= until) {
                *kinds.entry(leaf.kind.name()).or_default() += 1;
                earliest = earliest.min(leaf.time);
            }
        }
    }
    let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    (!kinds.is_empty()).then(|| {
        format!(
            "the hub's own bundle ends at size {end}, another has it at size {}, with {}: ask for a newer bundle, or end \
             the audit with `--until {}`",
            longest.listed.size,
            kinds.join(", "),
            when(earliest.0.saturating_sub(1))
        )
    })
}

/// Reports if another hub confirmed more of the log than any bundle contains.
fn later_heads(replay: &LogReplay, longest: &Replica<'_>, replays: &ReplaysByLog) -> Option<String> {
    let named = replays.values().filter_map(|other| Some((*other.named_anywhere.get(&replay.listed.log)?, other)));
    let (size, other) = named.max_by_key(|(size, _)| *size).filter(|(size, _)| *size > longest.listed.size.0)?;
    let by = other.listed.origin.domain();
    let end = longest.listed.size;
    Some(format!("{by} has seen this log at size {size}, but the bundle ends at size {end}: ask for a newer bundle"))
}

/// Reports receipts for leaves beyond the hub's own bundle. Uses the receivers' clocks, so post-dating a leaf cannot hide it.
fn later_receipts(cx: &ReplayContext<'_>, replay: &LogReplay, replays: &ReplaysByLog) -> Option<String> {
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
        when(first.time.0)
    ))
}

fn ends_before_period(cx: &ReplayContext<'_>, replay: &LogReplay) -> Option<String> {
    let until = cx.period.until?.0;
    let newest = replay.newest_anywhere.0;
    (should_grow(replay) && until.saturating_sub(newest) > STALE_SECONDS).then(|| {
        format!("the log is available only up to {}, but the period under audit ends at {}", when(newest), when(until))
    })
}

/// Reports replicas that are missing or shorter than the hub's HEADS leaves state. They could hide evidence of a fork.
fn short_replicas(
    cx: &ReplayContext<'_>,
    replay: &LogReplay,
    replicas: &Replicas<'_>,
    replays: &ReplaysByLog,
) -> Vec<String> {
    let fault = |(log, named): (&LogId, &u64)| {
        // When a new log generation replaces a log, other hubs truncate their copies at the size from which it continues.
        let cut = replays.values().filter_map(|other| other.prologue.as_ref()).find(|before| before.log == *log);
        let needed = cut.map_or(*named, |before| before.size.0.min(*named));
        let shown = replicas.longest(log).map_or(0, |replica| replica.listed.size.0);
        let entry = cx.chain.as_ref().and_then(|chain| log_entry(chain, log));
        let name = entry.map_or_else(|| log.to_string(), |(_, entry)| entry.origin.clone());
        (shown < needed).then(|| {
            format!("this hub confirms {needed} leaves of log {name}, and the bundles have {shown}: add another hub's bundle")
        })
    };
    replay.records.named.iter().filter(|_| replay.listed.own).filter_map(fault).collect()
}
