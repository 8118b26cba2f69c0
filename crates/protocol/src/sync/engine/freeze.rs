//! Freezing the mirror of a log when evidence proves a fork.
//!
//! All honest hubs freeze a forked log at the same size: the fork point or, while that is unknown, the larger of the two
//! checkpoints. Up to that size the log is mirrored normally.

use std::sync::Arc;

use super::budget::ForkBackoff;
use super::frozen_log::FrozenLogState;
use super::mirror::{ActiveLogFetch, Mirror};
use super::{StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LogId, TreeSize};
use crate::limits::TREE_SIZE_MAX;
use crate::log::checkpoint::Checkpoint;
use crate::log::evidence::{EvidenceError, EvidenceShare, ProvenFork};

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

    /// Verifies evidence that a log's owner has signed two different histories, and if so stops following that log.
    ///
    /// The result says whether to try again with a newer roster (the list of hubs and their keys).
    pub(super) fn verify_and_apply_evidence(
        &mut self,
        step: &mut StepContext<'_>,
        share: &EvidenceShare,
    ) -> EvidenceOutcome {
        let directory = self.directory.clone();
        let Some(known) = directory.log(&share.log) else { return EvidenceOutcome::AwaitsRoster };
        let (fork, period) = match known.verify_evidence(share, self.verifier.as_ref()) {
            Ok(proven) => proven,
            Err(EvidenceError::Keys) => return EvidenceOutcome::AwaitsRoster,
            Err(_) => return EvidenceOutcome::Final,
        };

        // Ignore forks signed with retired keys, because a leaked old key could forge them.
        if period.until.is_some_and(|until| until <= step.wall) {
            return EvidenceOutcome::Final;
        }

        // Normalise the notes, so that extra signature lines cannot multiply one piece of evidence.
        let [older, newer] = [&fork.older, &fork.newer].map(|note| note.to_note(&period.keys));
        let share = EvidenceShare { older, newer, ..share.clone() };

        // Stop following the log, tell the caller, and pass the evidence on through our own log.
        self.freeze_log(share.clone(), fork);
        step.out.push(SyncEngineOutput::Convicted { at: share.freezes_at(), evidence: Box::new(share) });
        self.append_pending_evidence_to_log(step);
        EvidenceOutcome::Final
    }

    /// Writes pending fork evidence to this hub's log, subject to back-off.
    pub(super) fn append_pending_evidence_to_log(&mut self, step: &mut StepContext<'_>) {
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

    /// Records that a log has provably forked, and stops mirroring it beyond the size that the evidence gives.
    fn freeze_log(&mut self, share: EvidenceShare, fork: ProvenFork) {
        let log = share.log;
        let at = share.freezes_at();
        let is_own_log = self.directory.log(&log).is_some_and(|known| known.hub == self.me);

        // If the fork point is known, the history before it is undisputed.
        let origin = fork.older.checkpoint.origin.clone();
        let common = fork.common.map(|common| Checkpoint { origin, size: common.size(), root: common.root() });

        // The back-offs outlast an earlier freeze, so that repeated forks cannot reset them.
        let previous = self.frozen.get(&log);
        let state = FrozenLogState {
            at,
            common,
            older: Arc::new(fork.older),
            newer: Arc::new(fork.newer),
            fetches: 0,
            fetch_backoff: ForkBackoff::default(),
            search_backoff: previous.map(|frozen| frozen.search_backoff).unwrap_or_default(),
            logging_backoff: previous.map(|frozen| frozen.logging_backoff).unwrap_or_default(),
            // If the hub's own log forked, it can no longer record the evidence.
            unlogged_evidence: if is_own_log { None } else { Some(Box::new(share)) },
        };
        self.frozen.insert(log, state);

        if let Some(mirror) = self.mirrors.get_mut(&log) {
            mirror.freeze_at(at);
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
            self.start_fork_search(step, log, checkpoint, self.me, None);
        }
    }

    /// Starts fetches for frozen logs: those whose owner has signed two histories, and which are therefore copied
    /// only up to a fixed size.
    pub(super) fn fetch_frozen_logs(&mut self, step: &mut StepContext<'_>) {
        let peers: Vec<HubId> = self.peers.keys().copied().collect();

        for (log, frozen) in &mut self.frozen {
            let is_foreign_log = self.directory.log(log).is_some_and(|known| known.hub != self.me);
            if !is_foreign_log {
                continue;
            }

            // Skip a local copy (mirror) that is busy, refused, or already complete.
            let mirror = self.mirrors.entry(*log).or_insert_with(Mirror::empty);
            let local_size = mirror.frontier.size();
            let is_busy = mirror.fetch.is_some() || mirror.fork_search.is_some();
            if is_busy || mirror.refused || local_size >= frozen.at {
                continue;
            }

            if peers.is_empty() {
                return;
            }
            let Some(peer) = choose_next_peer(frozen, &peers, step) else { continue };

            let (signed_head, target) = frozen.choose_fetch_target();
            let fetch = ActiveLogFetch::with_target(peer, signed_head, target, step.now);
            step.out.push(fetch.build_request(*log, local_size, frozen.at));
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
}

/// Chooses whom to ask for a frozen log's entries, taking `peers` in turn. Returns `None` while backing off.
fn choose_next_peer(frozen: &mut FrozenLogState, peers: &[HubId], step: &StepContext<'_>) -> Option<HubId> {
    let turn = frozen.fetches.checked_rem(peers.len())?;
    let peer = *peers.get(turn)?;

    // Back off between rounds, because the peer that has the entries may be offline.
    if turn == 0 && !frozen.fetch_backoff.try_begin_attempt(step.now) {
        return None;
    }
    frozen.fetches = frozen.fetches.wrapping_add(1);
    Some(peer)
}
