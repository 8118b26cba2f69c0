//! Checks that the content of an attachment was served only to hubs to which it was released.

use cresset_protocol::ids::LogId;

use crate::attachments::{FetchJustification, FetchPermission, FetchRecord};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::facts::{LeafEvent, LeafEventKind};
use crate::journey::JourneyStep;
use crate::log::{LogReplay, ReplaysByLog};
use crate::names::HubNameTable;
use crate::verdict::Verdict;

/// Checks that hubs served large attachments only to hubs with which they had been shared. Each logged download
/// (fetch) is matched with a release, the logged decision to share the file. Violations go into `results`. Matched
/// downloads are added to the object's history in the report, and to `replays` for later queries.
pub(crate) fn check_and_record_fetches(
    cx: &ReplayContext<'_>,
    replays: &mut ReplaysByLog,
    results: &mut ReplayAccumulator,
) {
    // Without a verified member list, the hubs cannot be identified.
    let Some(names) = cx.chain.as_ref().map(HubNameTable::from_chain) else { return };

    let mut events = Vec::new();
    for (log, replay) in &*replays {
        let Some(owner) = &replay.owner else { continue };
        for fetch in &replay.records.attachments.fetches {
            // Find the log and position of the closest release, which may not permit this download. The call reports
            // any fault itself.
            let Some((release_log, release)) = check_fetch_and_find_release(replay, fetch, replays, &names, results)
            else {
                continue;
            };
            results.journeys.add_step_for_leaf(
                &release_log,
                release,
                build_download_journey_step(owner, fetch, &names),
            );

            // Queries may use only log entries that the hub has validly signed.
            if fetch.leaf < replay.records.signed_size {
                events.push((*log, release_log, build_served_event(owner, fetch, release)));
            }
        }
    }

    // The loop above borrows all replays, so the events can be stored only now.
    for (log, release_log, event) in events {
        if let Some(replay) = replays.get_mut(&log) {
            replay.records.facts.record_event(release_log, event);
        }
    }
}

/// Reports a download that no release permits. Returns the log and index of the closest release, if there is one.
fn check_fetch_and_find_release(
    replay: &LogReplay,
    fetch: &FetchRecord,
    replays: &ReplaysByLog,
    names: &HubNameTable,
    results: &mut ReplayAccumulator,
) -> Option<(LogId, u64)> {
    let justification = find_fetch_justification_across_logs(replay, fetch, replays);
    let permission = justification.map(|(best, _)| best.permission);

    if let Some((verdict, fault)) = find_fetch_fault(replay, fetch, permission) {
        let hub = names.domain(&fetch.hub);
        let what = format!("{hub} was served the attachment {}, but {fault}", fetch.object.hyphenated());
        results.findings.of_leaf(verdict, &replay.listed.log, fetch.leaf, what);
    }
    justification.map(|(best, release_log)| (release_log, best.release))
}

/// Describes a download for the object's history in the report.
fn build_download_journey_step(owner: &LogOwner, fetch: &FetchRecord, names: &HubNameTable) -> JourneyStep {
    let hub = names.domain(&fetch.hub);
    let what = format!("content served to {hub}");
    JourneyStep { by: owner.domain.clone(), index: fetch.leaf, time: fetch.time, what }
}

/// Describes a download for the query commands.
fn build_served_event(owner: &LogOwner, fetch: &FetchRecord, release: u64) -> LeafEvent {
    let kind = LeafEventKind::Served(fetch.hub);
    LeafEvent { target: release, by: owner.hub, leaf: fetch.leaf, time: fetch.time, kind }
}

/// Finds the release that best justifies a fetch, in the same log or an earlier generation. Also returns that log's id.
fn find_fetch_justification_across_logs(
    replay: &LogReplay,
    fetch: &FetchRecord,
    replays: &ReplaysByLog,
) -> Option<(FetchJustification, LogId)> {
    let hub = |replay: &LogReplay| replay.owner.as_ref().map(|owner| owner.hub);
    let earlier = replays.values().filter(|other| {
        hub(other) == hub(replay) && other.listed.origin.generation() < replay.listed.origin.generation()
    });
    let earlier = earlier.filter_map(|other| {
        Some((other.records.attachments.find_release_justifying_fetch(fetch.object, &fetch.hub)?, other.listed.log))
    });
    earlier.chain(fetch.justification.map(|ground| (ground, replay.listed.log))).max()
}

fn find_fetch_fault(
    replay: &LogReplay,
    fetch: &FetchRecord,
    permission: Option<FetchPermission>,
) -> Option<(Verdict, &'static str)> {
    // If this log continues an earlier one, the RELEASE may have been lost with the end of that log.
    let is_proven = fetch.is_all_shown && replay.prologue.is_none();
    match (permission, is_proven) {
        (Some(FetchPermission::Given), _) => None,
        (Some(FetchPermission::Withdrawn), true) => Some((Verdict::Invalid, "it had already been withdrawn")),
        (Some(FetchPermission::NotGiven) | None, true) => {
            Some((Verdict::Invalid, "no earlier RELEASE gives it to that hub"))
        }
        (_, false) if !replay.records.selection.period.contains(&fetch.leaf) => None,
        (_, false) => {
            Some((Verdict::Incomplete, "no RELEASE in the bundle permits that: ask for all records since its release"))
        }
    }
}
