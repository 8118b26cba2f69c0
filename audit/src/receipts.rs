//! Checks that hubs got only what was released to them: the receipts that they logged, and the attachments that they
//! were served.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, LogId};

use crate::attachments::{FetchJustification, FetchPermission, FetchRecord};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::facts::{LeafEvent, LeafEventKind};
use crate::formatting::HubNameTable;
use crate::journey::JourneyStep;
use crate::log::{LogReplay, ReplaysByLog};
use crate::records::Receipt;
use crate::verdict::{Findings, Verdict};

/// Checks every receipt whose sender's bundle is available. [`crate::coverage`] handles receipts for leaves beyond that bundle.
pub(crate) fn check_receipts(cx: &ReplayContext<'_>, replays: &mut ReplaysByLog, findings: &mut Findings) {
    let mut confirmed: BTreeMap<LogId, u64> = BTreeMap::new();
    for receiver in replays.values() {
        let Some(owner) = &receiver.owner else { continue };
        for receipt in &receiver.records.receipts {
            // Only the sender's own bundle has its release decisions.
            let Some(sender) = replays.get(&receipt.log) else { continue };
            if receipt.index >= sender.listed.size.0 || !sender.listed.own {
                continue;
            }

            if check_receipt(cx, sender, owner, receipt, findings) {
                *confirmed.entry(receipt.log).or_default() += 1;
            }
        }
    }

    for (log, replay) in replays {
        replay.records.counts.receipts_confirmed = confirmed.get(log).copied().unwrap_or(0);
    }
}

/// Checks that a hub got only what the sender decided to give it. In `receipt`, the `receiver` states that it got
/// the data of one entry in the `sender`'s log; the sender's own decision (RELEASE) says who may have that data.
/// Returns whether the decision permits it. Otherwise adds a finding if a fault can be proven.
fn check_receipt(
    cx: &ReplayContext<'_>,
    sender: &LogReplay,
    receiver: &LogOwner,
    receipt: &Receipt,
    findings: &mut Findings,
) -> bool {
    // The outer option says whether a decision covers the entry, the inner whether its recipients are known.
    match sender.records.recipients.get(&receipt.index) {
        Some(Some(hubs)) if hubs.contains(&receiver.hub) => return true,

        // The receiver is not among the intended recipients.
        Some(Some(_)) => {
            report_invalid_receipt(receiver, receipt, "its RELEASE does not give this view to that hub", findings)
        }

        // No decision covers the entry. That is proven only if the sender has shown us all its records.
        None if receipt.accepted && sender.records.unopened_count == 0 => {
            report_invalid_receipt(receiver, receipt, "this leaf is not a view of any RELEASE", findings);
        }

        // The recipients are unknown, which matters only if the sender's export should have shown them.
        _ if receipt.accepted && proves_omitted_record(cx, sender, &receiver.hub, receipt) => {
            let message =
                format!("{} logged it as received, and its record was left out of the bundle", receiver.domain);
            findings.of_leaf(Verdict::Incomplete, &receipt.log, receipt.index, message);
        }

        // Nothing can be proven either way.
        _ => {}
    }
    false
}

/// Reports a receipt that contradicts the sender's log.
fn report_invalid_receipt(receiver: &LogOwner, receipt: &Receipt, fault: &str, findings: &mut Findings) {
    let message = format!("{} logged it as received (its leaf {}), but {fault}", receiver.domain, receipt.slot);
    findings.of_leaf(Verdict::Invalid, &receipt.log, receipt.index, message);
}

/// Whether a receipt proves that the sender omitted an in-scope record. Uses the receiver's clock, to defeat post-dating.
fn proves_omitted_record(cx: &ReplayContext<'_>, sender: &LogReplay, receiver: &HubId, receipt: &Receipt) -> bool {
    let selection = &sender.records.selection;
    let is_in_period = selection.period.contains(&receipt.index);
    let is_post_dated = receipt.index >= selection.period.end && cx.period.contains(receipt.time);
    if selection.is_by_hub {
        cx.concerning.contains(receiver) && (is_in_period || is_post_dated)
    } else {
        is_post_dated
    }
}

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
                events.push((release_log, LeafEvent { target: release, by: owner.hub, log: *log, leaf, time, kind }));
            }
        }
    }

    // The loop above borrows all replays, so the events can be stored only now.
    for (release_log, event) in events {
        if let Some(replay) = replays.get_mut(&event.log) {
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
