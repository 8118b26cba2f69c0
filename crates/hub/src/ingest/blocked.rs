//! Objects of a hub that this hub's operators have blocked still arrive through other hubs. They wait in the inbox, unopened.
//!
//! Their rows stay due and are skipped, so lifting the block is enough to admit them. Withdrawals are read from the log, and do not wait.

use cresset_protocol::ids::LogId;
use cresset_protocol::log::leaf::LeafKind;

use super::{ArrivalRoute, IngestService, ReceivedEnvelope};
use crate::membership::{HubBlockReason, MembershipSnapshot};

/// Whether a log belongs to a blocked member. What a former member has published is left to policy, which refuses it.
pub(super) fn is_blocked(snapshot: &MembershipSnapshot, log: &LogId) -> bool {
    if snapshot.barred.is_empty() {
        return false;
    }
    let Some(origin) = snapshot.roster.hub_by_log(log) else { return false };
    origin.status.in_standing() && matches!(snapshot.barred.get(&origin.id), Some(HubBlockReason::Blocked(_)))
}

/// Whether an envelope must wait for the end of a block.
pub(super) fn is_deferred_by_sender_block(ingest: &IngestService, received: &ReceivedEnvelope) -> bool {
    // A key grant has no content, and the key that opens it may be retired before the block ends.
    // A direct delivery needs a session, so it came before the block.
    received.leaf.kind != LeafKind::KeyGrant
        && received.arrival != ArrivalRoute::Delivered
        && is_blocked(&ingest.membership.snapshot(), &received.log)
}
