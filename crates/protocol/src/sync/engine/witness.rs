//! Processes what mirrored logs report about other logs: fork evidence and conflicting heads.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::budget::UNJUDGED_MAX;
use super::freeze::EvidenceOutcome;
use super::mirror::PendingForkEvidence;
use super::{MirrorCommit, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LogId, UnixSeconds};
use crate::log::evidence::EvidenceShare;
use crate::log::heads::LogHead;
use crate::log::public::PublicShare;
use crate::sync::comparison::{NOTES_PER_REQUEST_MAX, WantedNote};

impl SyncEngine {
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

impl super::mirror::Mirror {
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
