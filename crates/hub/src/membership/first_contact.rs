//! First contact: the roster in the welcome bundle may be outdated, and list hubs that were removed since. Nothing is released
//! under it until more than half of its hubs have confirmed it (`protocol-spec/05-membership.md` section 4).

use std::sync::Arc;

use cresset_network::NetworkHandle;
use cresset_protocol::ids::{HubId, UnixSeconds};

use crate::error::ServiceError;
use crate::membership::Membership;

/// Holds releases back until a majority has confirmed the first roster.
#[derive(Clone)]
pub struct FirstContactCheck {
    membership: Arc<Membership>,
    network: NetworkHandle,
}

impl FirstContactCheck {
    /// Counts the peers of `network` as confirmations.
    pub fn new(membership: Arc<Membership>, network: NetworkHandle) -> Self {
        Self { membership, network }
    }

    /// Fails until a majority has confirmed the roster. After that it always succeeds, since the roster only moves
    /// forward.
    pub fn require_confirmed_roster(&self, now: UnixSeconds) -> Result<(), ServiceError> {
        let awaits = self.membership.data_dir.is_roster_unconfirmed();
        if !awaits.map_err(|error| ServiceError::retryable_error(error.to_string()))? {
            return Ok(());
        }
        // A peer gets an unrestricted session only if it has the same newest roster, so such a session is a confirmation.
        let agreeing = self.network.full_peers().into_iter().map(|peer| peer.hub);
        let named_by: Vec<HubId> = agreeing.chain([self.membership.me]).collect();
        self.membership.check_majority_confirms_roster(&named_by, now).map_err(|error| {
            ServiceError::retryable_error(format!("the roster is not confirmed yet: {error}")).with_hint(
                "the hub continues automatically once enough other hubs are connected; `cresset peer list` shows them",
            )
        })?;
        tracing::info!(hubs = named_by.len(), "a majority of the hubs has confirmed the roster");
        self.membership.data_dir.mark_roster_confirmed().map_err(ServiceError::from)
    }
}
