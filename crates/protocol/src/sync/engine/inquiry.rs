//! Finds the fork point between the local copy of a log and a peer's conflicting history.
//!
//! This is a binary search over inclusion proofs, each of which reveals the root of all preceding leaves. Every proof is verified
//! against the signed checkpoint, so the peer need not be trusted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::fork_search::{ForkSearch, ForkSearchStep, PendingProofRequest};
use super::{ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LeafIndex, LogId, NodeHash, TreeSize};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::evidence::{EvidenceShare, ForkPoint, LeafPath};
use crate::log::kinds::KindTag;
use crate::log::merkle::prove_explicit_consistency;
use crate::suite::Suite;

/// Seconds after which an unanswered proof request is sent to another peer.
pub const INQUIRY_STALL_S: u64 = 3;

impl SyncEngine {
    /// Starts a search for the fork point between `other` and the local copy. Returns false if it cannot start yet.
    pub(super) fn inquire(
        &mut self,
        step: &mut StepContext<'_>,
        log: LogId,
        other: Arc<SignedCheckpoint>,
        informer: HubId,
        accused: Option<HubId>,
    ) -> bool {
        let Some(mirror) = self.mirrors.get_mut(&log) else { return false };
        if mirror.inquiry.is_some() {
            return true;
        }
        let size = other.checkpoint.size;
        let is_comparable = |held: TreeSize| size <= held || held == mirror.frontier.size();
        let Some(held) = mirror.complete.clone().filter(|held| is_comparable(held.checkpoint.size)) else {
            // During a fetch there is no complete local checkpoint to compare with, so retry afterwards.
            mirror.contender = Some((other, informer));
            return false;
        };
        if !self.may_search(step, &log) {
            return false;
        }
        let Some(mirror) = self.mirrors.get_mut(&log) else { return false };
        let differing = (size <= held.checkpoint.size).then_some(size.0);
        let question = PendingProofRequest { to: informer, at: step.now, index: LeafIndex(0) };
        let without = BTreeSet::new();
        let began = step.now;
        let inquiry = ForkSearch { held, other, common: 0, differing, path: None, accused, question, began, without };
        mirror.inquiry = Some(Box::new(inquiry));
        self.busy.insert(log);
        self.continue_fork_search(step, log);
        true
    }

    /// Handles a peer's response to a proof request.
    pub(super) fn path(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        log: LogId,
        index: LeafIndex,
        path: Option<LeafPath>,
    ) {
        let inquiry = self.mirrors.get_mut(&log).and_then(|mirror| mirror.inquiry.as_mut());
        let Some(inquiry) = inquiry.filter(|it| it.question.to == from && it.question.index == index) else { return };
        if !path.is_some_and(|path| inquiry.learn(step.history, &log, index, path)) {
            inquiry.without.insert(from);
        }
        self.continue_fork_search(step, log);
    }

    /// Moves fork searches on to another peer after a timeout or disconnect.
    pub(super) fn retry_stalled_searches(&mut self, step: &mut StepContext<'_>) {
        let mut stalled = Vec::new();
        for log in self.busy() {
            let inquiry = self.mirrors.get_mut(&log).and_then(|mirror| mirror.inquiry.as_mut());
            let Some(inquiry) = inquiry else { continue };
            let PendingProofRequest { to, at, .. } = inquiry.question;
            if !self.peers.contains_key(&to) || step.now.0.saturating_sub(at.0) >= INQUIRY_STALL_S {
                inquiry.without.insert(to);
                stalled.push(log);
            } else if inquiry.is_over(step.now) {
                stalled.push(log);
            }
        }
        for log in stalled {
            self.continue_fork_search(step, log);
        }
    }

    fn continue_fork_search(&mut self, step: &mut StepContext<'_>, log: LogId) {
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let Some(mut inquiry) = mirror.inquiry.take() else { return };
        match inquiry.next() {
            ForkSearchStep::Ask(_) if inquiry.is_over(step.now) => self.prove_fork_locally(step, log, &inquiry),
            ForkSearchStep::Ask(index) => {
                let able = |hub: &HubId| self.peers.contains_key(hub) && !inquiry.without.contains(hub);
                let last = Some(inquiry.question.to).filter(able);
                let Some(to) = last.or_else(|| self.peers.keys().copied().find(able)) else {
                    return self.prove_fork_locally(step, log, &inquiry);
                };
                inquiry.question = PendingProofRequest { to, at: step.now, index };
                let size = inquiry.other.checkpoint.size;
                let root = inquiry.other.checkpoint.root;
                step.out.push(SyncEngineOutput::AskPath { peer: to, log, index, size, root });
                mirror.inquiry = Some(inquiry);
            }
            ForkSearchStep::Found(index, other) => match inquiry.fork_point(step.history, &log, index, other) {
                Some(fork) => self.accuse(step, log, &inquiry, Vec::new(), Some(fork)),
                None => self.prove_fork_locally(step, log, &inquiry),
            },
            ForkSearchStep::NoFork => {
                if let Some(peer) = inquiry.accused.filter(|peer| !inquiry.without.contains(peer)) {
                    step.out.push(SyncEngineOutput::Misbehaviour { peer, what: ProtocolViolation::Package });
                }
                self.start_fetch(step, log);
            }
        }
    }

    /// Tries to prove the fork from local data alone, which is possible if the other history is not longer.
    fn prove_fork_locally(&mut self, step: &mut StepContext<'_>, log: LogId, inquiry: &ForkSearch) {
        let from = inquiry.other.checkpoint.size;
        let to = inquiry.held.checkpoint.size;
        let transcript = match from == to {
            true => Some(Vec::new()),
            false => step.history.tree(&log).and_then(|tree| prove_explicit_consistency(&*tree, from, to).ok()),
        };
        match transcript {
            Some(transcript) => self.accuse(step, log, inquiry, transcript, None),
            None => self.start_fetch(step, log),
        }
    }

    fn accuse(
        &mut self,
        step: &mut StepContext<'_>,
        log: LogId,
        inquiry: &ForkSearch,
        transcript: Vec<NodeHash>,
        fork: Option<ForkPoint>,
    ) {
        let directory = self.directory.clone();
        let Some(known) = directory.log(&log) else { return };
        let note = |signed: &SignedCheckpoint| Some(signed.to_note(known.keys_at(signed.timestamp)?));
        let ForkSearch { held, other, .. } = inquiry;
        let (older, newer) = if inquiry.held_is_older() { (held, other) } else { (other, held) };
        let (Some(older), Some(newer)) = (note(older), note(newer)) else { return };
        let share = EvidenceShare { kind: KindTag, suite: Suite::Hybrid2026, log, older, newer, transcript, fork };
        if self.is_news(&share) {
            self.judge(step, &share);
            // Count this search towards the back-off of the newly frozen log.
            self.may_search(step, &log);
        }
    }
}
