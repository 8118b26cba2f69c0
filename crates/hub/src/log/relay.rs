//! Which hubs may hold or pass on an envelope.

use cresset_network::Peer;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{HubId, LogId};

use super::LocalLog;

/// Whether a peer may be given an envelope. The relay rule decides, except for the envelope's origin.
pub fn may_receive_envelope(local: &LocalLog, peer: &Peer, log: &LogId, relay: RelayScope) -> bool {
    let snapshot = local.membership.snapshot();
    let is_origin = |hub| is_log_owner(local, hub, log);
    let european = |hub| snapshot.roster.hub(hub).is_some_and(|hub| hub.jurisdiction.is_eea());
    match relay {
        // A restored hub gets its own envelopes back.
        _ if is_origin(peer.hub) => true,
        RelayScope::Members => true,
        RelayScope::Europe => european(&peer.hub) && (is_origin(local.me) || european(&local.me)),
        // Only from the origin itself, and only to European hubs.
        RelayScope::Nobody => european(&peer.hub) && is_origin(local.me),
    }
}

pub(crate) fn is_log_owner(local: &LocalLog, hub: HubId, log: &LogId) -> bool {
    local.membership.snapshot().roster.hub_by_log(log).is_some_and(|owner| owner.id == hub)
}

/// Whether an envelope may be sent inline in gossip, which every member forwards.
pub(crate) fn may_gossip(local: &LocalLog, relay: RelayScope) -> bool {
    match relay {
        RelayScope::Members => true,
        RelayScope::Europe => local.membership.snapshot().active_hubs().iter().all(|hub| hub.jurisdiction.is_eea()),
        RelayScope::Nobody => false,
    }
}

pub(crate) fn may_fetch_envelope(local: &LocalLog, relay: RelayScope) -> bool {
    let snapshot = local.membership.snapshot();
    let european = snapshot.roster.hub(&local.me).is_some_and(|hub| hub.jurisdiction.is_eea());
    !local.leaving.is_requested() && (relay == RelayScope::Members || european)
}
