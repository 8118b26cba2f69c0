//! Objects of a hub that this hub's operators have blocked still arrive through other hubs. They wait in the inbox, unopened.
//! So do those that a quarantine covers, except for the notices that `restrictions.rs` finds among them.
//!
//! Their rows stay due and are skipped, so lifting the block is enough to admit them. Withdrawals are read from the log, and do not wait.

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::leaf::LeafKind;

use super::{ArrivalRoute, IngestService, ReceivedEnvelope};
use crate::membership::{HubBlockReason, MembershipSnapshot};

/// Whether a leaf is from a blocked member, or in quarantine. What a former member has published is left to policy, which refuses it.
pub(super) fn is_blocked(snapshot: &MembershipSnapshot, log: &LogId, index: LeafIndex) -> bool {
    if snapshot.barred.is_empty() && snapshot.quarantines.is_empty() {
        return false;
    }
    let Some(origin) = snapshot.roster.hub_by_log(log) else { return false };
    let is_hub_blocked = matches!(snapshot.barred.get(&origin.id), Some(HubBlockReason::Blocked(_)));
    origin.status.in_standing() && (is_hub_blocked || snapshot.is_quarantined(&origin.id, log, index))
}

/// Whether an envelope must wait for the end of a block.
pub(super) fn is_deferred_by_sender_block(ingest: &IngestService, received: &ReceivedEnvelope) -> bool {
    // A key grant has no content, and the key that opens it may be retired before the block ends.
    // A direct delivery needs a session, so it came before the block. In a quarantine it is stored, and set aside.
    received.leaf.kind != LeafKind::KeyGrant
        && !matches!(received.arrival, ArrivalRoute::Delivered | ArrivalRoute::Notice)
        && is_blocked(&ingest.membership.snapshot(), &received.log, received.index)
}
