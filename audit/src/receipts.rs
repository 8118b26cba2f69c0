//! Checks the receipts that hubs logged against the senders' release decisions.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, LogId};

use crate::context::{LogOwner, ReplayContext};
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
