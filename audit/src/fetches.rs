//! Checks that the content of an attachment was served only to hubs to which it was released.

use cresset_protocol::ids::LogId;

use crate::attachments::{FetchJustification, FetchPermission, FetchRecord};
use crate::context::{ReplayAccumulator, ReplayContext};
use crate::facts::{LeafEvent, LeafEventKind};
use crate::journey::JourneyStep;
use crate::log::{LogReplay, ReplaysByLog};
use crate::names::HubNameTable;
use crate::verdict::Verdict;

/// Checks every logged attachment download (Fetch record), and adds it to the object's history in the report.
pub(crate) fn check(cx: &ReplayContext<'_>, replays: &mut ReplaysByLog, gathered: &mut ReplayAccumulator) {
    let Some(names) = cx.chain.as_ref().map(HubNameTable::of) else { return };
    let mut events = Vec::new();
    for (log, replay) in &*replays {
        let Some(owner) = &replay.owner else { continue };
        for fetch in &replay.records.attachments.fetches {
            let found = ground(replay, fetch, replays);
            let hub = names.domain(&fetch.hub);
            if let Some((verdict, fault)) = fault(replay, fetch, found.map(|(ground, _)| ground.standing)) {
                let what = format!("{hub} was served the attachment {}, but {fault}", fetch.object.hyphenated());
                gathered.findings.of_leaf(verdict, log, fetch.leaf, what);
            }
            let Some((FetchJustification { release, .. }, about)) = found else { continue };
            let FetchRecord { leaf, time, .. } = *fetch;
            let what = format!("content served to {hub}");
            gathered.journeys.about(&about, release, JourneyStep { by: owner.domain.clone(), index: leaf, time, what });
            let event =
                LeafEvent { target: release, by: owner.hub, leaf, time, kind: LeafEventKind::Served(fetch.hub) };
            events.extend((leaf < replay.records.signed_size).then_some((*log, about, event)));
        }
    }
    for (log, about, event) in events {
        if let Some(replay) = replays.get_mut(&log) {
            replay.records.facts.event(about, event);
        }
    }
}

/// Finds the release that best justifies a fetch, in the same log or an earlier generation. Also returns that log's id.
fn ground(replay: &LogReplay, fetch: &FetchRecord, replays: &ReplaysByLog) -> Option<(FetchJustification, LogId)> {
    let hub = |replay: &LogReplay| replay.owner.as_ref().map(|owner| owner.hub);
    let earlier = replays.values().filter(|other| {
        hub(other) == hub(replay) && other.listed.origin.generation() < replay.listed.origin.generation()
    });
    let earlier = earlier
        .filter_map(|other| Some((other.records.attachments.ground(fetch.object, &fetch.hub)?, other.listed.log)));
    earlier.chain(fetch.ground.map(|ground| (ground, replay.listed.log))).max()
}

fn fault(
    replay: &LogReplay,
    fetch: &FetchRecord,
    standing: Option<FetchPermission>,
) -> Option<(Verdict, &'static str)> {
    // If this log continues an earlier one, the RELEASE may have been lost with the end of that log.
    let is_proven = fetch.is_all_shown && replay.prologue.is_none();
    match (standing, is_proven) {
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
