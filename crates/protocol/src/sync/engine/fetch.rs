//! Extends mirrors: from announcements (the fast path), or by fetching what is missing.
//!
//! Announcements that arrive out of order are queued. Entries are fetched in packages of up to 256, from one peer at a time per
//! log.

use std::sync::Arc;

use super::mirror::{ActiveLogFetch, Mirror, MirrorJoinOutcome};
use super::{
    AnnouncementCheck, GossipVerdict, MessageId, ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput,
};
use crate::ids::{HubId, LogId, TreeSize};
use crate::limits::ANNOUNCEMENTS_QUEUED_MAX;
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::package::Package;
use crate::sync::announcement::{Announcement, AnnouncementError, VerifiedAnnouncement};

impl SyncEngine {
    /// Verifies a package (a batch of entries) of `log` that peer `from` sent at our request, and appends it to the
    /// mirror, our copy of that log. This is how a hub catches up after it has missed entries.
    ///
    /// Nothing is written here: commands to store the entries or to report the peer are pushed to `step.out`.
    pub(super) fn verify_and_commit_package(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        log: LogId,
        bytes: &[u8],
    ) {
        // If a log's owner has signed two histories (a fork), the log is frozen: we copy it only up to a fixed
        // size.
        let end = self.mirror_size_limit(&log);

        // Only the peer that was asked may send entries.
        let Some(mirror) = self.mirrors.get_mut(&log) else {
            return step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Unsolicited });
        };
        let Some(fetch) = mirror.fetch.as_mut().filter(|fetch| fetch.peer == from) else {
            return step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Unsolicited });
        };

        // The entries must continue our copy, and lead to the checkpoint (signed Merkle root) that we are fetching.
        let checkpoint = fetch.head.clone();
        let verified = Package::decode(bytes)
            .and_then(|package| package.verify(self.directory.consortium(), &log, &mirror.frontier, &fetch.target));
        let Ok(package) = verified else {
            return self.handle_invalid_package(step, from, log, checkpoint);
        };

        if package.frontier.size() > end {
            // The log was frozen at a smaller size while the request was under way. Drop the package without blaming
            // the peer. What is still missing is asked for again.
            mirror.fetch = None;
            return;
        }

        // The peer has delivered, so its stall timer starts again.
        fetch.last_progress = step.now;
        fetch.delivered = true;

        let commit = mirror.append_package(log, package, checkpoint);
        self.reset_fetch_backoff(&log);

        // Act on any fork evidence in the entries before they are stored, so that a crash cannot lose it.
        self.investigate_reported_forks_and_heads(step, &commit);
        step.out.push(SyncEngineOutput::Commit(Box::new(commit)));
    }

    /// Handles a package that does not lead to `head`: either the peer sent bad data, or the log forked.
    fn handle_invalid_package(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        log: LogId,
        head: Arc<SignedCheckpoint>,
    ) {
        self.stop_fetching_from(from, log);

        // A fork search decides later whom to blame. Honest peers may disagree about a frozen log.
        let is_searching = self.try_start_fork_search(step, log, head, from, Some(from));
        if !is_searching && !self.is_rejected_or_frozen(&log) {
            step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Package });
        }

        self.start_fetch_if_needed(step, log);
    }

    pub(super) fn finish_or_continue_fetch(&mut self, step: &mut StepContext<'_>, from: HubId, log: LogId) {
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let Some(fetch) = mirror.fetch.take_if(|fetch| fetch.peer == from) else { return };

        if mirror.has_reached_target() {
            mirror.target = None;
            if let Some((other, informer)) = mirror.contender.take() {
                self.reconcile_checkpoint(step, informer, log, other);
            }
            self.apply_queued_announcements(step, log);
        } else {
            // Skip a peer that delivered nothing, until it reports a new head.
            if !fetch.delivered {
                self.stop_fetching_from(from, log);
            }
            self.start_fetch_if_needed(step, log);
        }
    }

    /// Requests the missing entries from a connected peer that has them, unless a fetch is already running.
    pub(super) fn start_fetch_if_needed(&mut self, step: &mut StepContext<'_>, log: LogId) {
        let end = self.mirror_size_limit(&log);
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let Some(target) = mirror.target.clone() else { return };
        if mirror.fetch.is_some() || mirror.fork_search.is_some() {
            return;
        }

        let local_size = mirror.frontier.size();
        if target.checkpoint.size.min(end) <= local_size {
            mirror.target = None;
            return;
        }

        let Some((peer, head)) = self.choose_fetch_source(&log, target, local_size) else { return };

        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let fetch = ActiveLogFetch::new(peer, head, step.now);
        step.out.push(fetch.build_request(log, local_size, end));
        mirror.fetch = Some(fetch);
        self.busy.insert(log);
    }

    /// Chooses a peer to fetch from, and the checkpoint to fetch up to.
    fn choose_fetch_source(
        &self,
        log: &LogId,
        target: Arc<SignedCheckpoint>,
        local_size: TreeSize,
    ) -> Option<(HubId, Arc<SignedCheckpoint>)> {
        match self.find_peer_with_size(log, target.checkpoint.size) {
            Some(peer) => Some((peer, target)),
            // No connected peer has the whole target, so fetch as much as one of them has.
            None => self.find_largest_peer_head(log, local_size),
        }
    }

    /// Finds a connected peer with at least `size` leaves of `log`, preferring the log's owner.
    fn find_peer_with_size(&self, log: &LogId, size: TreeSize) -> Option<HubId> {
        let has_enough = |hub: &HubId| {
            let report = self.peers.get(hub).and_then(|peer| peer.reports.get(log));
            report.is_some_and(|report| report.size >= size)
        };

        if let Some(known) = self.directory.log(log)
            && has_enough(&known.hub)
        {
            return Some(known.hub);
        }
        self.peers.keys().copied().find(has_enough)
    }

    /// Finds the largest verified head of `log` that a connected peer reported, if it exceeds `local_size`.
    fn find_largest_peer_head(&self, log: &LogId, local_size: TreeSize) -> Option<(HubId, Arc<SignedCheckpoint>)> {
        let heads = self.peers.iter().filter_map(|(hub, peer)| Some((*hub, peer.reports.get(log)?.head.as_ref()?)));
        let (hub, head) = heads.max_by_key(|(_, head)| head.checkpoint.size)?;
        if head.checkpoint.size > local_size { Some((hub, head.clone())) } else { None }
    }

    pub(super) fn record_peer_size(&mut self, hub: HubId, log: LogId, size: TreeSize) {
        if let Some(report) = self.get_or_create_peer_report(hub, log) {
            report.size = report.size.max(size);
        }
    }

    pub(super) fn stop_fetching_from(&mut self, hub: HubId, log: LogId) {
        if let Some(report) = self.get_or_create_peer_report(hub, log) {
            report.size = TreeSize(0);
            report.head = None;
        }
        if let Some(mirror) = self.mirrors.get_mut(&log).filter(|mirror| mirror.is_fetching_from(hub)) {
            mirror.fetch = None;
        }
    }

    pub(super) fn verify_and_apply_announcement(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        id: MessageId,
        bytes: &[u8],
    ) {
        // Read the log id first, to apply the rate limit before any signature is verified.
        let Some(log) = Announcement::peek_log(bytes) else {
            step.out.push(SyncEngineOutput::Report { id, from, verdict: GossipVerdict::Reject });
            step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Announcement });
            return;
        };
        if self.admit_or_report_ignored(step, from, id, &log) {
            let examined = Announcement::verify(bytes, &self.directory, self.verifier.as_ref());
            self.apply_or_refuse_announcement(step, from, id, examined);
        }
    }

    /// Handles an announcement that the caller has already verified on behalf of several engines.
    pub(super) fn handle_checked_announcement(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        id: MessageId,
        examined: AnnouncementCheck,
    ) {
        if self.admit_or_report_ignored(step, from, id, &examined.log) {
            self.apply_or_refuse_announcement(step, from, id, examined.result);
        }
    }

    /// Returns whether the log accepts announcements and the neighbour is within its rate limit. If not, reports
    /// `Ignore`.
    fn admit_or_report_ignored(&mut self, step: &mut StepContext<'_>, from: HubId, id: MessageId, log: &LogId) -> bool {
        let live = self.directory.log(log).is_some_and(|known| known.live && known.hub != self.me);
        let admitted = live && !self.is_rejected_or_frozen(log) && self.try_take_neighbour_token(from, *log, step.now);
        if !admitted {
            step.out.push(SyncEngineOutput::Report { id, from, verdict: GossipVerdict::Ignore });
        }
        admitted
    }

    /// Tells gossip whether to forward the announcement `id` from peer `from`, and applies it if it is valid.
    fn apply_or_refuse_announcement(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        id: MessageId,
        result: Result<VerifiedAnnouncement, AnnouncementError>,
    ) {
        let report = |verdict| SyncEngineOutput::Report { id, from, verdict };

        match result {
            Ok(verified) => self.report_verdict_and_apply_announcement(step, from, id, verified),
            Err(error) if error.is_invalid_for_anybody() => {
                step.out.push(report(GossipVerdict::Reject));
                step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Announcement });
            }
            // The peer may simply have another roster version.
            Err(_) => step.out.push(report(GossipVerdict::Ignore)),
        }
    }

    /// Applies a verified announcement of new log entries from peer `from`, and tells the gossip layer what to do
    /// with message `id`: `Accept` forwards it to other peers, and `Ignore` drops it without blaming anybody.
    ///
    /// The peer may only be a relay. The entries belong to the log's owner, and `mirror` is our copy of that log.
    fn report_verdict_and_apply_announcement(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        id: MessageId,
        verified: VerifiedAnnouncement,
    ) {
        let report = |verdict| SyncEngineOutput::Report { id, from, verdict };

        // Charge the log owner's rate limit only after verification, so that forged messages cannot exhaust it.
        let mirror = self.mirrors.entry(verified.log).or_insert_with(Mirror::empty);
        if !mirror.bucket.try_take_token(step.now) {
            return step.out.push(report(GossipVerdict::Ignore));
        }

        // Forward only what goes beyond earlier announcements. Never forward attached content that this software
        // version could not check: if it is invalid, newer hubs would blame us.
        let size = verified.checkpoint.checkpoint.size;
        let should_forward = size > mirror.announced && !verified.has_unchecked_inline();
        let verdict = if should_forward { GossipVerdict::Accept } else { GossipVerdict::Ignore };
        mirror.announced = mirror.announced.max(size);
        step.out.push(report(verdict));

        // Forwarded or not, remember that this peer has these entries, and add them to our copy.
        self.record_peer_size(from, verified.log, size);
        self.apply_announcement(step, from, verified);
    }

    /// Appends the entries of a verified announcement to the mirror, our copy of another hub's log.
    ///
    /// Gossip can lose, repeat and reorder messages, so the entries do not always fit. We fetch first if some are
    /// missing before them, and search for a fork (two signed histories) if they contradict our copy.
    fn apply_announcement(&mut self, step: &mut StepContext<'_>, from: HubId, announcement: VerifiedAnnouncement) {
        let log = announcement.log;

        // Once a log has moved on to new keys, the old ones may not extend it.
        if self.extends_with_superseded_keys(&log, &announcement.checkpoint) {
            return;
        }

        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        match mirror.try_append_announcement(announcement) {
            MirrorJoinOutcome::Commit(commit) => {
                // The entries fit. Act on what they say about other logs, then have the caller store them.
                self.investigate_reported_forks_and_heads(step, &commit);
                step.out.push(SyncEngineOutput::Commit(commit));

                // Announcements that arrived too early may fit now.
                self.apply_queued_announcements(step, log);
            }
            MirrorJoinOutcome::Gap(announcement) => {
                // Fetch what is missing, and keep the announcement until then.
                mirror.raise_fetch_target(&announcement.checkpoint);
                queue_announcement(mirror, from, *announcement);
                self.start_fetch_if_needed(step, log);
            }

            MirrorJoinOutcome::Known => {}

            // Our copy is already longer, but the announced root hash must still match it at that size.
            MirrorJoinOutcome::Older(checkpoint) => self.reconcile_checkpoint(step, from, log, checkpoint),
            MirrorJoinOutcome::Contradiction(checkpoint) => {
                // Ask the sender where the histories diverge. `None`: nobody is blamed if they turn out not to.
                self.try_start_fork_search(step, log, checkpoint, from, None);
            }
        }
    }

    fn apply_queued_announcements(&mut self, step: &mut StepContext<'_>, log: LogId) {
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        for (from, announcement) in std::mem::take(&mut mirror.queued) {
            self.apply_announcement(step, from, announcement);
        }
    }
}

/// Keeps an announcement that came too early. A full queue drops its oldest one, which the fetch covers.
fn queue_announcement(mirror: &mut Mirror, from: HubId, announcement: VerifiedAnnouncement) {
    if mirror.queued.len() >= ANNOUNCEMENTS_QUEUED_MAX {
        mirror.queued.pop_front();
    }
    mirror.queued.push_back((from, announcement));
}
