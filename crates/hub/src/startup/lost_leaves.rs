//! Fetches the leaves of this hub's log that a repair dropped, because the start reads the policy and the erasures from them.

use std::time::{Duration, Instant};

use cresset_network::NetworkHandle;
use cresset_network::transport::Clock;
use cresset_protocol::ids::LogId;
use cresset_provenance::{Store, StoreError};

use crate::lifecycle::current_log;
use crate::lifecycle::repair::GapFiller;
use crate::membership::Membership;
use crate::policy::history;

/// Allows for a connection attempt that times out, and the pause before the next.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// After this time the next hub is asked.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(1);

/// Fetches from peers the leaves that are missing in `own_log`. Returns when it has no gap, or after [`WAIT_MAX`].
///
/// # Errors
/// [`StoreError::Gap`] if the policy in force is still unknown then: readers must not be served without it.
pub(super) async fn fetch_missing_own_log_leaves(
    store: &Store,
    network: &NetworkHandle,
    membership: &Membership,
    clock: &Clock,
    own_log: LogId,
) -> Result<(), StoreError> {
    // A database repair may have dropped damaged entries (leaves) of our own log. Start-up reads the policy and the
    // erasures from that log, so first try to get them back from the copies that peers keep.
    let filler = GapFiller { store, network, consortium: membership.snapshot().consortium() };
    let deadline = Instant::now() + WAIT_MAX;

    loop {
        let mut is_complete = true;
        // The newest leaves first, because the start mostly reads those.
        for (log, range) in store.logs.gaps()?.into_iter().rev() {
            if log == own_log {
                is_complete &= Instant::now() < deadline && filler.fill(log, range, PEER_TIMEOUT).await;
            }
        }
        if is_complete {
            return Ok(());
        }

        if Instant::now() >= deadline {
            tracing::warn!(
                "no peer has sent the damaged leaves of this hub's log; check the connections, or restore a backup"
            );
            // The hub can start with gaps, as long as the history of its policy is readable. Load it only to check
            // that.
            history::load_logged_and_queued_changes(store, &own_log)?;
            return Ok(());
        }

        // A peer with a newer member list (roster) sends no leaves until we have that list too, so fetch it.
        for peer in network.peers() {
            if peer.limited && Instant::now() < deadline {
                current_log::sync_rosters_and_find_log(membership, network, peer.hub, clock).await;
            }
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}
