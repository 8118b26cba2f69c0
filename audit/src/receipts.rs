//! Checks the receipts that hubs logged against the senders' release decisions.

use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, LogId};

use crate::context::ReplayContext;
use crate::finding::Findings;
use crate::log::{LogReplay, ReplaysByLog};
use crate::records::Receipt;
use crate::verdict::Verdict;

/// Checks every receipt whose sender's bundle is available. [`crate::coverage`] handles receipts for leaves beyond that bundle.
pub(crate) fn check(cx: &ReplayContext<'_>, replays: &mut ReplaysByLog, findings: &mut Findings) {
    let mut confirmed: BTreeMap<LogId, u64> = BTreeMap::new();
    for receiver in replays.values() {
        let Some(owner) = &receiver.owner else { continue };
        for receipt in &receiver.records.receipts {
            let sender = replays.get(&receipt.log).filter(|sender| receipt.index < sender.listed.size.0);
            let Some(sender) = sender.filter(|sender| sender.listed.own) else { continue };
            let fault = match sender.records.recipients.get(&receipt.index) {
                Some(Some(hubs)) if hubs.contains(&owner.hub) => {
                    *confirmed.entry(receipt.log).or_default() += 1;
                    continue;
                }
                Some(Some(_)) => "its RELEASE does not give this view to that hub",
                // This is proven only if the sender's bundle reveals every leaf; a hidden one could be the matching PUBLISH.
                None if receipt.accepted && sender.records.unopened_count == 0 => {
                    "this leaf is not a view of any RELEASE"
                }
                None | Some(None) if receipt.accepted && is_left_out(cx, sender, &owner.hub, receipt) => {
                    let what =
                        format!("{} logged it as received, and its record was left out of the bundle", owner.domain);
                    findings.of_leaf(Verdict::Incomplete, &receipt.log, receipt.index, what);
                    continue;
                }
                _ => continue,
            };
            let what = format!("{} logged it as received (its leaf {}), but {fault}", owner.domain, receipt.slot);
            findings.of_leaf(Verdict::Invalid, &receipt.log, receipt.index, what);
        }
    }
    for (log, replay) in replays {
        replay.records.counts.receipts_confirmed = confirmed.get(log).copied().unwrap_or(0);
    }
}

/// Whether a receipt proves that the sender omitted an in-scope record. Uses the receiver's clock, to defeat post-dating.
fn is_left_out(cx: &ReplayContext<'_>, sender: &LogReplay, receiver: &HubId, receipt: &Receipt) -> bool {
    let selection = &sender.records.selection;
    let is_in_period = selection.period.contains(&receipt.index);
    let is_post_dated = receipt.index >= selection.period.end && cx.period.contains(receipt.time);
    if selection.is_by_hub {
        cx.concerning.contains(receiver) && (is_in_period || is_post_dated)
    } else {
        is_post_dated
    }
}
