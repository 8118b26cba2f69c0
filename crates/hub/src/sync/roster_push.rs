//! Pushes rosters and suspensions to each connected hub until it has the same state.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{PeerRosterState, RequestError, RequestRejection, RosterRequest, RosterResponse};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, SUSPENSIONS_PER_MESSAGE_MAX};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::membership::suspension::SignedSuspension;
use tokio::task::JoinHandle;

use super::Replicator;
use crate::membership::long_file::take_message;
use crate::state::data_dir::DataDirError;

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
        let pusher = RosterPusher {
            sync,
            hub,
            roster: None,
            sent_suspensions: Vec::new(),
            sent_rivals: Vec::new(),
            search: None,
        };
        Self(cresset_tasks::spawn(pusher.run()))
    }
}

/// Keeps one hub's membership state in sync with this hub's.
struct RosterPusher {
    sync: Arc<Replicator>,
    hub: HubId,
    /// The roster that the hub last reported.
    roster: Option<RosterDigest>,
    sent_suspensions: Vec<SignedSuspension>,
    sent_rivals: Vec<RosterDigest>,
    /// Kept between rounds, because the peer's rate limit may interrupt it.
    search: Option<SplitSearch>,
}

/// A binary search for the first version in which a peer's chain differs from this hub's.
#[derive(Clone, Copy)]
struct SplitSearch {
    /// The rosters in force, here and at the peer, for which the bounds hold.
    heads: [RosterDigest; 2],
    /// The peer's roster of this version follows one that this hub has.
    attached: u64,
    /// Its roster of this version does not.
    detached: u64,
    /// Whether the peer has shown a valid rival, so that there is nothing left to exchange.
    is_proven: bool,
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
                self.push_unsent_rivals().await;
                return Ok(true);
            }
            if peer_state.digest != own_state.digest || unsent.is_empty() {
                self.exchange_rosters(peer_state.version, [own_state.digest, peer_state.digest]).await?;
            }
        }

        // The peer's answer to the last push shows whether it has the same state as this hub.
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
    /// found. If the chains part earlier, finds that version. `heads` are the rosters in force here and at the peer.
    async fn exchange_rosters(
        &mut self,
        peer_version: RosterVersion,
        heads: [RosterDigest; 2],
    ) -> Result<(), RequestError> {
        self.search.take_if(|search| search.heads != heads);
        if let Some(search) = self.search {
            return self.continue_split_search(search).await;
        }

        let membership = &self.sync.membership;
        let own_version = membership.snapshot().roster.version();
        let first = peer_version.min(own_version).0.max(1);

        // Conflicting rosters are stored above the version in force. A hub that refuses one has accepted those before
        // it.
        let mut is_refused = false;
        if peer_version <= membership.newest_version() {
            is_refused = !self.push_rosters(membership.read_rosters_after(RosterVersion(first - 1))).await?;
        }
        if peer_version < own_version && !is_refused {
            return Ok(());
        }

        let rosters = self.fetch_rosters_from(first).await?;
        if self.is_attached(&rosters) {
            self.accept_peer_rosters(&rosters);
            return Ok(());
        }

        // Version 1 follows the founding roster, which the consortium's id fixes.
        self.continue_split_search(SplitSearch { heads, attached: 1, detached: first, is_proven: false }).await
    }

    /// Narrows the search down to the peer's rival of one of this hub's rosters, and accepts that as evidence.
    async fn continue_split_search(&mut self, mut search: SplitSearch) -> Result<(), RequestError> {
        if search.is_proven {
            return Ok(());
        }

        self.search = Some(search);
        while search.detached.saturating_sub(search.attached) > 1 {
            let middle = search.attached.midpoint(search.detached);
            if self.is_attached(&self.fetch_rosters_from(middle).await?) {
                search.attached = middle;
            } else {
                search.detached = middle;
            }
            self.search = Some(search);
        }

        let rosters = self.fetch_rosters_from(search.attached).await?;
        search.is_proven = self.accept_peer_rosters(&rosters);
        self.search = search.is_proven.then_some(search);
        Ok(())
    }

    /// One message of the peer's rosters, from `version` on.
    async fn fetch_rosters_from(&self, version: u64) -> Result<Vec<SignedRoster>, RequestError> {
        let request = RosterRequest::After(RosterVersion(version - 1));
        match self.sync.network.roster(self.hub, request).await? {
            RosterResponse::Rosters(rosters) => Ok(rosters),
            RosterResponse::Refused(rejection) => Err(RequestError::Refused(rejection)),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Whether this hub has the predecessors of the first roster. What cannot be decoded is left for verification to refuse.
    fn is_attached(&self, rosters: &[SignedRoster]) -> bool {
        let Some(Ok(body)) = rosters.first().map(|first| codec::decode::<RosterBody>(&first.body, ROSTER_BYTES_MAX))
        else {
            return true;
        };
        let chain = self.sync.membership.chain();
        body.predecessors.iter().all(|digest| chain.contains(digest))
    }

    /// Verifies the peer's rosters, and puts them in force. A refusal is only logged. Returns whether they prove that the peer
    /// follows another chain.
    fn accept_peer_rosters(&self, rosters: &[SignedRoster]) -> bool {
        let membership = &self.sync.membership;
        cresset_tasks::block_in_place(|| {
            if let Err(error) = membership.verify_and_apply_rosters(rosters, self.sync.log.now()) {
                tracing::warn!(hub = %self.hub, %error, "rejected a peer's roster");
            }
            membership.check_peer_follows_rival(self.hub, rosters)
        })
    }

    /// Passes the evidence of conflicts on to a hub with the same chain, which may never meet a hub that follows the rival.
    async fn push_unsent_rivals(&mut self) {
        for rival in self.sync.membership.list_rival_rosters() {
            let digest = roster_digest(&rival.body);
            if !self.sent_rivals.contains(&digest) && self.push_rosters(std::iter::once(Ok(rival))).await.is_ok() {
                self.sent_rivals.push(digest);
            }
        }
    }

    /// Pushes rosters, and goes on if the peer finds that one does not verify. Returns whether it has accepted all.
    async fn push_rosters(
        &self,
        rosters: impl Iterator<Item = Result<SignedRoster, DataDirError>>,
    ) -> Result<bool, RequestError> {
        let mut rosters = rosters.peekable();
        let mut is_accepted = true;
        loop {
            // The peer can get the rest from another hub.
            let message = cresset_tasks::block_in_place(|| take_message(&mut rosters)).unwrap_or_else(|error| {
                tracing::error!(%error, "cannot send old rosters to a peer");
                Vec::new()
            });
            if message.is_empty() {
                return Ok(is_accepted);
            }

            match self.sync.network.push_roster(self.hub, message).await {
                Ok(_) => {}
                Err(RequestError::Refused(RequestRejection::DoesNotVerify)) => is_accepted = false,
                Err(error) => return Err(error),
            }
        }
    }
}
