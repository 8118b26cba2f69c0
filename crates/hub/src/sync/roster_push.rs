//! Pushes rosters and suspensions to each connected hub until it has the same state.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{PeerRosterState, RequestError, RequestRejection, RosterRequest, RosterResponse};
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion};
use cresset_protocol::limits::SUSPENSIONS_PER_MESSAGE_MAX;
use cresset_protocol::membership::suspension::SignedSuspension;
use tokio::task::JoinHandle;

use super::Replicator;
use crate::membership::portions::split_into_messages;

/// How often an up-to-date hub is checked again, in case it has newer state.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);
const RETRY_MIN: Duration = Duration::from_millis(500);
/// The longest pause after no response: a hub must act on a suspension within seconds.
const RETRY_MAX: Duration = Duration::from_secs(4);
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The push to one connected hub. It is aborted when dropped.
pub(super) struct PushTask(JoinHandle<()>);

impl Drop for PushTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl PushTask {
    /// Starts without any knowledge of what the hub has.
    pub(super) fn start(sync: Arc<Replicator>, hub: HubId) -> Self {
        Self(cresset_tasks::spawn(RosterPusher { sync, hub, roster: None, sent_suspensions: Vec::new() }.run()))
    }
}

/// Keeps one hub's membership state in sync with this hub's.
struct RosterPusher {
    sync: Arc<Replicator>,
    hub: HubId,
    /// The roster that the hub last reported.
    roster: Option<RosterDigest>,
    sent_suspensions: Vec<SignedSuspension>,
}

impl RosterPusher {
    /// Synchronises the membership state with the peer after each change, and periodically.
    ///
    /// That state is the signed member list (roster) and the suspensions. A round returns `true` once both hubs
    /// agree.
    async fn run(mut self) {
        let mut changes = self.sync.membership.subscribe();
        let mut retry = RETRY_MIN;

        loop {
            // This round covers all changes so far. One that happens during it starts the next round at once.
            changes.mark_unchanged();
            let version = self.sync.membership.snapshot().roster.version();

            // Back off for as long as the two hubs differ.
            let mut pause = retry;
            retry = retry.saturating_mul(2).min(REPEAT_PERIOD);
            match self.synchronise_membership().await {
                Ok(true) => {
                    // Record that the peer confirms this version, and return to the slow, regular rhythm.
                    self.sync.membership.record_peer_roster_confirmation(self.hub, version);
                    pause = REPEAT_PERIOD;
                    retry = RETRY_MIN;
                }

                // They still differ, so try again after the pause.
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(hub = %self.hub, %error, "cannot push membership state to a peer; retrying");
                    // A suspension must reach the peer within seconds once it answers again.
                    pause = pause.min(RETRY_MAX);
                }
            }

            // Wait for the next round. A local change starts it at once.
            tokio::select! {
                changed = changes.changed() => match changed {
                    Ok(()) => retry = RETRY_MIN,

                    // The channel has closed, so the hub is stopping.
                    Err(_) => return,
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Exchanges what either side lacks, and returns whether both now have the same state.
    async fn synchronise_membership(&mut self) -> Result<bool, RequestError> {
        let own_state = self.sync.membership.roster_state();
        let snapshot = self.sync.membership.snapshot();

        self.sent_suspensions.retain(|suspension| snapshot.suspensions.contains(suspension));
        let mut unsent = snapshot.suspensions.clone();
        unsent.retain(|suspension| !self.sent_suspensions.contains(suspension));

        // Sync the roster first, since a suspension refers to the version that lists its signer. Skip this if the rosters are known
        // to match and there are new suspensions.
        if unsent.is_empty() || self.roster != Some(own_state.digest) {
            // An empty push only asks for the peer's state.
            let peer_state = self.push_suspensions(Vec::new()).await?;
            if peer_state == own_state {
                self.sent_suspensions.clone_from(&snapshot.suspensions);
                return Ok(true);
            }
            if peer_state.digest != own_state.digest || unsent.is_empty() {
                self.exchange_rosters(peer_state.version).await?;
            }
        }

        self.push_unsent_suspensions(&unsent).await
    }

    /// Pushes `unsent`, and returns whether the peer's answer to the last push shows the same state as this hub's.
    async fn push_unsent_suspensions(&mut self, unsent: &[SignedSuspension]) -> Result<bool, RequestError> {
        let mut peer_state = None;
        for chunk in unsent.chunks(SUSPENSIONS_PER_MESSAGE_MAX) {
            peer_state = Some(self.push_suspensions(chunk.to_vec()).await?);
            self.sent_suspensions.extend_from_slice(chunk);
        }
        Ok(peer_state == Some(self.sync.membership.roster_state()))
    }

    /// Pushes suspensions; an empty list only asks for the hub's state.
    async fn push_suspensions(&mut self, suspensions: Vec<SignedSuspension>) -> Result<PeerRosterState, RequestError> {
        let pushed = tokio::time::timeout(ANSWER_MAX, self.sync.network.push_suspensions(self.hub, suspensions));
        let standing = pushed.await.map_err(|_| RequestError::TimedOut)??;
        self.roster = Some(standing.digest);
        Ok(standing)
    }

    /// Exchanges missing rosters, starting at the last version that both should have, so that a conflict there is
    /// found.
    async fn exchange_rosters(&self, peer_version: RosterVersion) -> Result<(), RequestError> {
        let membership = &self.sync.membership;
        let own_version = membership.snapshot().roster.version();
        let start_after = RosterVersion(peer_version.min(own_version).0.saturating_sub(1));

        // Conflicting rosters are stored above the version in force. A hub that refuses one has accepted those before
        // it.
        if peer_version <= membership.newest_version() {
            self.push_rosters_after(start_after).await?;
        }

        if peer_version >= own_version {
            let response = self.sync.network.roster(self.hub, RosterRequest::After(start_after)).await?;
            self.accept_peer_rosters(response);
        }
        Ok(())
    }

    /// Verifies the rosters in the peer's response, and puts them in force. A refusal is only logged.
    fn accept_peer_rosters(&self, response: RosterResponse) {
        let RosterResponse::Rosters(rosters) = response else { return };
        let accept = || self.sync.membership.verify_and_apply_rosters(&rosters, self.sync.log.now());
        if let Err(error) = cresset_tasks::block_in_place(accept) {
            tracing::warn!(hub = %self.hub, %error, "rejected a peer's roster");
        }
    }

    /// Pushes the rosters after `version`, and goes on if the peer finds that one does not verify.
    async fn push_rosters_after(&self, version: RosterVersion) -> Result<(), RequestError> {
        for message in split_into_messages(self.sync.membership.rosters_after(version)) {
            match self.sync.network.push_roster(self.hub, message).await {
                Ok(_) | Err(RequestError::Refused(RequestRejection::DoesNotVerify)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
