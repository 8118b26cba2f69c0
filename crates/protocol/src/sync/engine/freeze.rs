//! Handles fork evidence, also that which mirrored logs report, and freezes the mirror of a log that has forked.
//!
//! All honest hubs freeze a forked log at the same size: the fork point or, while that is unknown, the larger of the two
//! checkpoints. Up to that size the log is mirrored normally.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::mirror::{ActiveLogFetch, ForkBackoff, FrozenLogState, Mirror, PendingForkEvidence, UNJUDGED_MAX};
use super::{MirrorCommit, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LogId, TreeSize, UnixSeconds};
use crate::limits::TREE_SIZE_MAX;
use crate::log::checkpoint::Checkpoint;
use crate::log::evidence::{EvidenceError, EvidenceShare, ProvenFork};
use crate::log::heads::LogHead;
use crate::log::public::PublicShare;
use crate::sync::comparison::{NOTES_PER_REQUEST_MAX, WantedNote};

/// The outcome of verifying fork evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EvidenceOutcome {
    /// The evidence was accepted or permanently rejected.
    Final,
    /// The current roster lacks the accused log or its keys, so the evidence is retried after the next roster update.
    AwaitsRoster,
}

impl SyncEngine {
    /// Restores a freeze from stored evidence after a restart, even if the signing keys have since been retired.
    pub fn resume_frozen(&mut self, share: &EvidenceShare) {
        let Some(known) = self.directory.log(&share.log) else { return };
        let Ok((fork, _)) = known.verify_evidence(share, self.verifier.as_ref()) else { return };

        if self.would_start_or_tighten_freeze(share) {
            self.freeze_log(share.clone(), fork);
        }
    }

    /// The size at which a log is frozen, if it is.
    pub fn frozen_at(&self, log: &LogId) -> Option<TreeSize> {
        self.frozen.get(log).map(|frozen| frozen.at)
    }

    /// Up to which size a log is mirrored.
    pub(super) fn mirror_size_limit(&self, log: &LogId) -> TreeSize {
        self.frozen_at(log).unwrap_or(TreeSize(TREE_SIZE_MAX))
    }

    /// Whether a head of this size can be ignored, because the log is rejected or already mirrored up to its frozen size.
    pub(super) fn can_ignore_head(&self, log: &LogId, size: TreeSize) -> bool {
        let end = self.mirror_size_limit(log);
        self.mirrors.get(log).is_some_and(|mirror| mirror.refused || (size > end && mirror.frontier.size() >= end))
    }

    /// Verifies evidence (`share`) that a log's owner has signed two different histories, and if so stops following
    /// that log. Such a fork can mean a stolen key, or a hub that was restored from an old disk.
    ///
    /// Returns `AwaitsRoster` if the caller should try again with a newer roster (the list of hubs and their keys),
    /// and `Final` if the evidence is dealt with, whether it was valid or not.
    pub(super) fn verify_evidence_and_freeze_log(
        &mut self,
        step: &mut StepContext<'_>,
        share: &EvidenceShare,
    ) -> EvidenceOutcome {
        // An unknown log or unknown keys may only mean that our roster is out of date. Other errors are permanent.
        let directory = self.directory.clone();
        let Some(known) = directory.log(&share.log) else { return EvidenceOutcome::AwaitsRoster };
        let (fork, period) = match known.verify_evidence(share, self.verifier.as_ref()) {
            Ok(proven) => proven,
            Err(EvidenceError::Keys) => return EvidenceOutcome::AwaitsRoster,
            Err(_) => return EvidenceOutcome::Final,
        };

        // `period` says when the signing keys were valid. Ignore the fork if they are retired by now, because a
        // leaked old key could forge it.
        if period.until.is_some_and(|until| until <= step.wall) {
            return EvidenceOutcome::Final;
        }

        // Re-encode the two signed checkpoints (notes) with only the owner's signatures. Otherwise extra signature
        // lines could make one piece of evidence look like many.
        let [older, newer] = [&fork.older, &fork.newer].map(|note| note.to_note(&period.keys));
        let share = EvidenceShare { older, newer, ..share.clone() };

        // Stop following the log, tell the caller, and pass the evidence on through our own log.
        self.freeze_log(share.clone(), fork);
        step.out.push(SyncEngineOutput::Convicted { at: share.freezes_at(), evidence: Box::new(share) });
        self.request_logging_of_due_evidence(step);
        EvidenceOutcome::Final
    }

    /// Asks the caller to write pending fork evidence to this hub's log, subject to back-off.
    pub(super) fn request_logging_of_due_evidence(&mut self, step: &mut StepContext<'_>) {
        for frozen in self.frozen.values_mut() {
            if let Some(share) =
                frozen.unlogged_evidence.take_if(|_| frozen.logging_backoff.try_begin_attempt(step.now))
            {
                step.out.push(SyncEngineOutput::Testify(share));
            }
        }
    }

    /// Whether the evidence would newly freeze the log, or freeze it at a smaller size.
    pub(super) fn would_start_or_tighten_freeze(&self, share: &EvidenceShare) -> bool {
        self.frozen_at(&share.log).is_none_or(|frozen| share.freezes_at() < frozen)
    }

    /// Records that a log's owner has provably signed two histories (a fork), and stops copying the log beyond the
    /// size that the evidence gives.
    ///
    /// `share` is the evidence as hubs exchange it, and `fork` the result of verifying it. A log can be frozen
    /// again when better evidence turns up, and the new state then replaces the old.
    fn freeze_log(&mut self, share: EvidenceShare, fork: ProvenFork) {
        let log = share.log;
        let at = share.freezes_at();
        let is_own_log = self.directory.log(&log).is_some_and(|known| known.hub == self.me);

        // If we know where the histories diverge, keep the size and root hash of the undisputed part before it.
        let origin = fork.older.checkpoint.origin.clone();
        let common = fork.common.map(|common| Checkpoint { origin, size: common.size(), root: common.root() });

        // Carry over the delays between searches and between reports, so that the owner cannot keep us busy by
        // forking again and again.
        let previous = self.frozen.get(&log);
        let state = FrozenLogState {
            at,
            common,
            older: Arc::new(fork.older),
            newer: Arc::new(fork.newer),
            fetches: 0,
            fetch_backoff: ForkBackoff::default(),
            search_backoff: previous.map_or_default(|frozen| frozen.search_backoff),
            logging_backoff: previous.map_or_default(|frozen| frozen.logging_backoff),
            // The evidence waits here to be published in our own log, unless that is the very log that forked.
            unlogged_evidence: if is_own_log { None } else { Some(Box::new(share)) },
        };
        self.frozen.insert(log, state);

        // Apply the limit to our copy of the log, if we have one.
        if let Some(mirror) = self.mirrors.get_mut(&log) {
            mirror.cancel_work_for_freeze(at);
        }
    }

    /// Consumes one fork search attempt, and returns whether it is allowed. Only frozen logs are subject to back-off.
    pub(super) fn try_spend_search_attempt(&mut self, step: &StepContext<'_>, log: &LogId) -> bool {
        self.frozen.get_mut(log).is_none_or(|frozen| frozen.search_backoff.try_begin_attempt(step.now))
    }

    /// Searches frozen logs for an earlier fork point, if none is known or the local copy contradicts the evidence.
    pub(super) fn search_earlier_fork_points(&mut self, step: &mut StepContext<'_>) {
        let mut conflicts = Vec::new();
        for (log, frozen) in &self.frozen {
            let Some(mirror) = self.mirrors.get(log) else { continue };
            if mirror.fork_search.is_some() || mirror.refused || !frozen.search_backoff.is_due(step.now) {
                continue;
            }
            if let Some(checkpoint) = frozen.find_conflicting_checkpoint(|size| step.history.root(log, size)) {
                conflicts.push((*log, checkpoint.clone()));
            }
        }

        for (log, checkpoint) in conflicts {
            self.try_start_fork_search(step, log, checkpoint, self.me, None);
        }
    }

    /// Requests the entries that we still lack of frozen logs.
    ///
    /// A log is frozen when its owner has signed two histories. We accept nothing beyond the size `frozen.at`, but
    /// still complete our copy up to there.
    pub(super) fn start_fetches_for_frozen_logs(&mut self, step: &mut StepContext<'_>) {
        let peers: Vec<HubId> = self.peers.keys().copied().collect();

        for (log, frozen) in &mut self.frozen {
            // We only keep copies of other hubs' logs.
            let is_foreign_log = self.directory.log(log).is_some_and(|known| known.hub != self.me);
            if !is_foreign_log {
                continue;
            }

            let mirror = self.mirrors.entry(*log).or_insert_with(Mirror::empty);
            if !mirror.can_start_fetch(frozen.at) {
                continue;
            }

            // Peers may hold either history, so they are tried in turn. There is no next peer while we are backing
            // off.
            if peers.is_empty() {
                return;
            }
            let Some(peer) = advance_to_next_peer(frozen, &peers, step) else { continue };

            // Pick the root hash that the entries must lead to, and queue the request. Marking the log as busy lets
            // the timer notice if the fetch stalls.
            let (signed_head, target) = frozen.choose_fetch_target();
            let fetch = ActiveLogFetch::with_target(peer, signed_head, target, step.now);
            step.out.push(fetch.build_request(*log, mirror.frontier.size(), frozen.at));
            mirror.fetch = Some(fetch);
            self.busy.insert(*log);
        }
    }

    /// Resets the fetch back-off after a frozen log made progress.
    pub(super) fn reset_fetch_backoff(&mut self, log: &LogId) {
        if let Some(frozen) = self.frozen.get_mut(log) {
            frozen.fetch_backoff = ForkBackoff::default();
        }
    }

    /// Processes a commit's EVIDENCE and HEADS leaves. Runs before they are stored, so that a crash cannot lose the evidence.
    pub(super) fn investigate_reported_forks_and_heads(&mut self, step: &mut StepContext<'_>, commit: &MirrorCommit) {
        let mut reported_heads = Vec::new();
        let Some(mirror) = self.mirrors.get_mut(&commit.log) else { return };
        for entry in &commit.entries {
            match entry.share() {
                Some(PublicShare::Evidence(share)) => {
                    mirror.queue_evidence(share);
                    self.busy.insert(commit.log);
                }
                Some(PublicShare::Heads(share)) => reported_heads.push(share.heads.as_slice()),
                _ => {}
            }
        }

        self.verify_and_apply_pending_evidence(step, &commit.log);
        self.request_conflicting_checkpoints(step, &commit.log, &select_newest_heads(&reported_heads));
    }

    /// Lets evidence about unknown logs or keys be verified again, after a roster change.
    pub(super) fn unblock_pending_evidence(&mut self) {
        for log in &self.busy {
            let Some(mirror) = self.mirrors.get_mut(log) else { continue };
            for evidence in mirror.pending_evidence.values_mut() {
                evidence.awaits_roster = false;
            }
        }
    }

    /// Verifies the pending fork evidence from all logs.
    pub(super) fn verify_and_apply_all_evidence(&mut self, step: &mut StepContext<'_>) {
        for log in self.prune_and_list_busy_logs() {
            if self.mirrors.get(&log).is_some_and(|mirror| !mirror.pending_evidence.is_empty()) {
                self.verify_and_apply_pending_evidence(step, &log);
            }
        }
    }

    /// Verifies the fork evidence that the log `witness` reported about other logs. Evidence that exceeds the rate
    /// limit, or needs a newer roster, stays pending.
    fn verify_and_apply_pending_evidence(&mut self, step: &mut StepContext<'_>, witness: &LogId) {
        let Some(mirror) = self.mirrors.get_mut(witness) else { return };
        let pending = std::mem::take(&mut mirror.pending_evidence);

        let mut still_pending = BTreeMap::new();
        for (accused, mut evidence) in pending {
            if !self.would_start_or_tighten_freeze(&evidence.share) {
                continue;
            }

            if !evidence.awaits_roster && self.try_take_evidence_token(witness, step.now) {
                match self.verify_evidence_and_freeze_log(step, &evidence.share) {
                    EvidenceOutcome::Final => continue,
                    EvidenceOutcome::AwaitsRoster => evidence.awaits_roster = true,
                }
            }
            still_pending.insert(accused, evidence);
        }

        if let Some(mirror) = self.mirrors.get_mut(witness) {
            mirror.pending_evidence = still_pending;
        }
        self.search_earlier_fork_points(step);
    }

    /// Charges one verification to the reporting log, so that a flood affects only its sender.
    fn try_take_evidence_token(&mut self, witness: &LogId, now: UnixSeconds) -> bool {
        self.mirrors.get_mut(witness).is_some_and(|mirror| mirror.evidence_budget.try_take_token(now))
    }

    /// Requests signed checkpoints for reported heads that contradict the local copies.
    fn request_conflicting_checkpoints(&mut self, step: &mut StepContext<'_>, witness: &LogId, heads: &[LogHead]) {
        let mut conflicting = step.history.contradicted(heads);
        conflicting.retain(|head| self.directory.log(&head.log).is_some() && !self.is_rejected_or_frozen(&head.log));
        if conflicting.is_empty() {
            return;
        }

        let wanted: Vec<_> =
            conflicting.iter().map(|head| WantedNote { log: head.log, size: Some(head.size) }).collect();
        let Some(peer) = self.choose_peer_to_ask(witness, step.now) else { return };
        let Some(mirror) = self.mirrors.get_mut(witness) else { return };

        for wanted in wanted.chunks(NOTES_PER_REQUEST_MAX) {
            // Rate-limit, so that invented heads cannot exhaust this hub's request quota with its peers.
            if mirror.note_request_budget.try_take_token(step.now) {
                step.out.push(SyncEngineOutput::AskNotes { peer, wanted: wanted.to_vec() });
            }
        }
    }

    /// Chooses the owner of the log `witness` if it is connected, or else any peer.
    fn choose_peer_to_ask(&self, witness: &LogId, now: UnixSeconds) -> Option<HubId> {
        if let Some(known) = self.directory.log(witness)
            && self.peers.contains_key(&known.hub)
        {
            return Some(known.hub);
        }

        // Rotate through the peers. All connected hubs compare heads anyway.
        let turn = usize::try_from(now.0).unwrap_or_default().checked_rem(self.peers.len())?;
        self.peers.keys().nth(turn).copied()
    }
}

/// Chooses whom to ask for a frozen log's entries, taking `peers` in turn. Returns `None` while backing off.
fn advance_to_next_peer(frozen: &mut FrozenLogState, peers: &[HubId], step: &StepContext<'_>) -> Option<HubId> {
    let turn = frozen.fetches.checked_rem(peers.len())?;
    let peer = *peers.get(turn)?;

    // Back off between rounds, because the peer that has the entries may be offline.
    if turn == 0 && !frozen.fetch_backoff.try_begin_attempt(step.now) {
        return None;
    }
    frozen.fetches = frozen.fetches.wrapping_add(1);
    Some(peer)
}

impl Mirror {
    /// Keeps only the latest evidence per accused log, because honest hubs report the earliest fork last.
    fn queue_evidence(&mut self, share: &EvidenceShare) {
        if self.pending_evidence.len() < UNJUDGED_MAX || self.pending_evidence.contains_key(&share.log) {
            self.pending_evidence.insert(share.log, PendingForkEvidence { share: share.clone(), awaits_roster: false });
        }
    }
}

/// The most recently reported head of each log.
fn select_newest_heads<'a>(reports: &[&'a [LogHead]]) -> Cow<'a, [LogHead]> {
    match reports {
        // A single HEADS leaf has no duplicates.
        [] => Cow::default(),
        [heads] => Cow::Borrowed(heads),
        _ => {
            let newest: BTreeMap<LogId, LogHead> =
                reports.iter().copied().flatten().map(|head| (head.log, *head)).collect();
            Cow::Owned(newest.into_values().collect())
        }
    }
}
