//! Checks that the content of an attachment was served only to hubs to which it was released.

use cresset_protocol::ids::LogId;

use crate::attachments::{FetchJustification, FetchPermission, FetchRecord};
use crate::context::{ReplayAccumulator, ReplayContext};
use crate::facts::{LeafEvent, LeafEventKind};
use crate::formatting::HubNameTable;
use crate::journey::JourneyStep;
use crate::log::{LogReplay, ReplaysByLog};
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
            let hub = names.domain(&fetch.hub);
            let closest = find_fetch_justification_across_logs(replay, fetch, replays);
            if let Some((verdict, fault)) = find_fetch_fault(replay, fetch, closest.map(|(best, _)| best.permission)) {
                let what = format!("{hub} was served the attachment {}, but {fault}", fetch.object.hyphenated());
                results.findings.of_leaf(verdict, log, fetch.leaf, what);
            }

            // The closest release gets the download into its history, even if it does not permit it.
            let Some((FetchJustification { release, .. }, release_log)) = closest else { continue };
            let FetchRecord { leaf, time, .. } = *fetch;
            let step =
                JourneyStep { by: owner.domain.clone(), index: leaf, time, what: format!("content served to {hub}") };
            results.journeys.add_step_for_leaf(&release_log, release, step);

            // Queries may use only log entries that the hub has validly signed.
            if leaf < replay.records.signed_size {
                let kind = LeafEventKind::Served(fetch.hub);
                events.push((*log, release_log, LeafEvent { target: release, by: owner.hub, leaf, time, kind }));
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
