//! The fast path: applies announcements to mirrors, and queues those that arrive out of order.

use super::mirror::{Mirror, MirrorJoinOutcome};
use super::{
    AnnouncementCheck, GossipVerdict, MessageId, ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput,
};
use crate::ids::{HubId, LogId};
use crate::limits::ANNOUNCEMENTS_QUEUED_MAX;
use crate::sync::announcement::{Announcement, AnnouncementError, VerifiedAnnouncement};

impl SyncEngine {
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

    pub(super) fn apply_queued_announcements(&mut self, step: &mut StepContext<'_>, log: LogId) {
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
