//! Handles the heads that peers report: fetches new entries, and finds the fork point of a conflicting history.
//!
//! The fork point is found by a binary search over inclusion proofs, each of which reveals the root of all preceding leaves.
//! Every proof is verified against the signed checkpoint, so the peer need not be trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::mirror::{ForkSearch, ForkSearchStep, Mirror, PendingProofRequest};
use super::{ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput, SyncPeerState};
use crate::ids::{HubId, LeafIndex, LogId, NodeHash};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::evidence::{EvidenceShare, ForkPoint, LeafPath};
use crate::log::heads::LogHead;
use crate::log::key_period::LogKeyPeriod;
use crate::log::kinds::KindTag;
use crate::log::merkle::prove_explicit_consistency;
use crate::suite::Suite;
use crate::sync::comparison::{NOTES_PER_REQUEST_MAX, WantedNote};
use crate::sync::directory::{KnownLog, NoteVerifyError, UnverifiedNote};

impl SyncEngine {
    /// Requests signed checkpoints for the heads that are not a prefix of the local copy.
    pub(super) fn compare_heads_and_request_checkpoints(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        heads: &[LogHead],
    ) {
        let mut wanted = Vec::new();
        for head in heads {
            let Some(known) = self.directory.log(&head.log) else { continue };
            // Always process heads of this hub's own log, because the writer must learn of a mismatch.
            if known.hub != self.me && self.can_ignore_head(&head.log, head.size) {
                continue;
            }

            match step.history.root(&head.log, head.size) {
                Some(root) if root == head.root => self.record_peer_size(from, head.log, head.size),
                // Request exactly the conflicting checkpoint, because a newer one may not be available.
                Some(_) => wanted.push(WantedNote { log: head.log, size: Some(head.size) }),
                None => wanted.push(WantedNote { log: head.log, size: None }),
            }
        }

        for wanted in wanted.chunks(NOTES_PER_REQUEST_MAX) {
            step.out.push(SyncEngineOutput::AskNotes { peer: from, wanted: wanted.to_vec() });
        }
    }

    /// Processes checkpoint notes, stopping at the first invalid one.
    pub(super) fn reconcile_peer_checkpoints(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        notes: Vec<(LogId, String)>,
    ) {
        for (log, note) in notes {
            if let Err(violation) = self.verify_and_reconcile_checkpoint(step, from, log, &note) {
                step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: violation });
                return;
            }
        }
    }

    /// Verifies a note that peer `from` sent, and compares it with our copy of `log`. A note is the text form of a
    /// checkpoint or "head": the log's size and Merkle root, signed by its owner.
    ///
    /// Hubs exchange these to find out whether they lack entries, or were shown different histories. An error means
    /// that the peer sent a malformed or forged note.
    fn verify_and_reconcile_checkpoint(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        log: LogId,
        note: &str,
    ) -> Result<(), ProtocolViolation> {
        // Unknown logs and keys are no violation, because the peer may have a newer member list.
        let directory = self.directory.clone();
        let Some(known) = directory.log(&log) else { return Ok(()) };
        let unverified = match known.parse_note(note) {
            Ok(unverified) => unverified,
            Err(NoteVerifyError::UnknownKeys) => return Ok(()),
            Err(_) => return Err(ProtocolViolation::Head),
        };

        if known.hub == self.me {
            // Tell the writer of our log. If a peer holds more than we do, our database may have been restored from a
            // backup.
            let head = self.verify_and_record_peer_size(from, log, known, unverified)?;
            step.out.push(SyncEngineOutput::OwnHead { from, log, head: Box::new(head) });
            return Ok(());
        }

        // Ignore a checkpoint beyond the size at which we stop following that log.
        let size = unverified.checkpoint.size;
        if self.can_ignore_head(&log, size) {
            return Ok(());
        }

        if step.history.root(&log, size) == Some(unverified.checkpoint.root) {
            // We only learn how much of our copy the peer holds, so skip the costly signature check.
            self.record_peer_size(from, log, size);
        } else {
            // Fetch what we lack, or investigate a contradiction.
            let head = self.verify_and_record_peer_size(from, log, known, unverified)?;
            self.reconcile_checkpoint(step, from, log, Arc::new(head));
        }
        Ok(())
    }

    /// Verifies the signatures of a checkpoint, and records that peer `from` holds that much of `log`.
    fn verify_and_record_peer_size(
        &mut self,
        from: HubId,
        log: LogId,
        known: &KnownLog,
        note: UnverifiedNote,
    ) -> Result<SignedCheckpoint, ProtocolViolation> {
        let size = note.checkpoint.size;
        let head = known.verify_note(note, self.verifier.as_ref()).map_err(|_| ProtocolViolation::Head)?;
        self.record_peer_size(from, log, size);
        Ok(head)
    }

    /// Whether `head` extends the log using superseded keys, which indicates key theft.
    pub(super) fn extends_with_superseded_keys(&self, log: &LogId, head: &SignedCheckpoint) -> bool {
        let Some(newest) = self.mirror_head(log) else { return false };
        let Some(known) = self.directory.log(log) else { return false };

        let extends_log = newest.checkpoint.size < head.checkpoint.size;
        extends_log && !LogKeyPeriod::may_extend(known.key_periods(), newest.timestamp, head.timestamp)
    }

    /// Compares `head`, a verified checkpoint (the signed size and Merkle root) of another hub's log, with our copy
    /// of that log. `informer` is the peer that showed it to us.
    ///
    /// If it is ahead of our copy, we fetch the new entries. If it contradicts our copy, we search for the fork:
    /// the entry at which the two histories diverge.
    pub(super) fn reconcile_checkpoint(
        &mut self,
        step: &mut StepContext<'_>,
        informer: HubId,
        log: LogId,
        head: Arc<SignedCheckpoint>,
    ) {
        // If our copy has reached this size, the roots must agree. Otherwise the log has two histories.
        if let Some(local_root) = step.history.root(&log, head.checkpoint.size) {
            if local_root != head.checkpoint.root {
                // `None`: no peer is blamed if the search finds no fork.
                self.try_start_fork_search(step, log, head, informer, None);
            }
            return;
        }

        // The checkpoint is ahead of our copy. Do not follow it if the log has since moved on to newer keys.
        if self.extends_with_superseded_keys(&log, &head) {
            return;
        }

        // Fetch up to the checkpoint, and remember that this peer can serve it.
        self.mirrors.entry(log).or_insert_with(Mirror::empty).raise_fetch_target(&head);
        if let Some(report) = self.get_or_create_peer_report(informer, log) {
            report.head = Some(head);
        }
        self.start_fetch_if_needed(step, log);
    }

    /// Starts a binary search for the first entry in which our copy of `log` differs from the history behind
    /// `other`, a signed size and Merkle root (checkpoint). That entry would prove that the owner has forked the
    /// log.
    ///
    /// The peer `informer` is asked first, and the peer `accused` is blamed if there turns out to be no fork.
    /// Returns false if the search cannot start yet.
    pub(super) fn try_start_fork_search(
        &mut self,
        step: &mut StepContext<'_>,
        log: LogId,
        other: Arc<SignedCheckpoint>,
        informer: HubId,
        accused: Option<HubId>,
    ) -> bool {
        // Only one search runs for each log. One that is already under way counts as started.
        let Some(mirror) = self.mirrors.get_mut(&log) else { return false };
        if mirror.fork_search.is_some() {
            return true;
        }

        // Proving a fork takes a signed checkpoint of our own copy too.
        let other_size = other.checkpoint.size;
        let Some(local_head) = mirror.find_comparable_checkpoint(other_size) else {
            // In the middle of a fetch we may have none. Park `other` as the contender, to be retried afterwards.
            mirror.contender = Some((other, informer));
            return false;
        };

        // Searches in a log that has already forked are rate-limited.
        if !self.try_spend_search_attempt(step, &log) {
            return false;
        }

        // Register the search. Index 0 is a placeholder: `continue_fork_search` picks the entry and sends the request.
        let request = PendingProofRequest { to: informer, at: step.now, index: LeafIndex(0) };
        let search = create_fork_search(local_head, other, request, accused);
        let Some(mirror) = self.mirrors.get_mut(&log) else { return false };
        mirror.fork_search = Some(Box::new(search));
        self.busy.insert(log);
        self.continue_fork_search(step, log);
        true
    }

    /// Handles a peer's response to a proof request.
    pub(super) fn advance_fork_search_with_proof(
        &mut self,
        step: &mut StepContext<'_>,
        from: HubId,
        log: LogId,
        index: LeafIndex,
        path: Option<LeafPath>,
    ) {
        let Some(search) = self.mirrors.get_mut(&log).and_then(|mirror| mirror.fork_search.as_mut()) else { return };
        if search.request.to != from || search.request.index != index {
            return;
        }

        let is_valid = match path {
            Some(path) => search.narrow_with_proof(step.history, &log, index, path),
            None => false,
        };
        if !is_valid {
            search.failed_peers.insert(from);
        }
        self.continue_fork_search(step, log);
    }

    /// Moves fork searches on to another peer after a timeout or disconnect.
    pub(super) fn retry_stalled_searches(&mut self, step: &mut StepContext<'_>) {
        let mut stalled = Vec::new();
        for log in self.prune_and_list_busy_logs() {
            let search = self.mirrors.get_mut(&log).and_then(|mirror| mirror.fork_search.as_mut());
            let Some(search) = search else { continue };

            let PendingProofRequest { to, at, .. } = search.request;
            if !self.peers.contains_key(&to) || step.now.0.saturating_sub(at.0) >= INQUIRY_STALL_S {
                search.failed_peers.insert(to);
                stalled.push(log);
            } else if search.is_timed_out(step.now) {
                stalled.push(log);
            }
        }

        for log in stalled {
            self.continue_fork_search(step, log);
        }
    }

    /// Takes the next step in the binary search for the entry at which two signed histories of `log` diverge.
    ///
    /// We hold only one history, and probe the other by asking peers for Merkle inclusion proofs. Each call either
    /// asks for another proof, or ends the search with its result.
    fn continue_fork_search(&mut self, step: &mut StepContext<'_>, log: LogId) {
        // Take the search out of our state. It ends here, unless an arm below puts it back.
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let Some(mut search) = mirror.fork_search.take() else { return };

        // Whenever peers cannot complete the search, fall back to what the local copy alone can prove.
        match search.next_step() {
            ForkSearchStep::Ask(_) if search.is_timed_out(step.now) => {
                self.prove_fork_or_resume_fetch(step, log, &search)
            }
            ForkSearchStep::Ask(index) => {
                let Some(to) = choose_peer_to_ask(&search, &self.peers) else {
                    return self.prove_fork_or_resume_fetch(step, log, &search);
                };

                // Send the request, and keep the search until the answer arrives.
                request_inclusion_proof(step, &mut search, to, log, index);
                mirror.fork_search = Some(search);
            }

            // The first differing entry is found. With its proof in both histories, the evidence needs no
            // consistency proof, hence the empty list.
            ForkSearchStep::Found(index, other) => match search.build_fork_point(step.history, &log, index, other) {
                Some(fork) => self.build_evidence_and_freeze_log(step, log, &search, Vec::new(), Some(fork)),
                None => self.prove_fork_or_resume_fetch(step, log, &search),
            },
            ForkSearchStep::NoFork => {
                // The histories agree after all. Report the suspected peer, if there is one, and resume copying.
                report_accused_peer(step, &search);
                self.start_fetch_if_needed(step, log);
            }
        }
    }

    /// Tries to prove the fork from local data alone, which is possible if the other history is not longer.
    fn prove_fork_or_resume_fetch(&mut self, step: &mut StepContext<'_>, log: LogId, search: &ForkSearch) {
        let from = search.other.checkpoint.size;
        let to = search.local.checkpoint.size;
        let transcript = match from == to {
            true => Some(Vec::new()),
            false => step.history.tree(&log).and_then(|tree| prove_explicit_consistency(&*tree, from, to).ok()),
        };
        match transcript {
            Some(transcript) => self.build_evidence_and_freeze_log(step, log, search, transcript, None),
            None => self.start_fetch_if_needed(step, log),
        }
    }

    /// Turns a finished search into evidence that the owner of `log` has signed two histories. If the evidence is
    /// new and valid, freezes the log, which means that we stop following it.
    ///
    /// The contradiction is shown either by `fork`, the first entry that differs, or by `transcript`, a Merkle
    /// consistency proof that leads to another root than the signed one.
    fn build_evidence_and_freeze_log(
        &mut self,
        step: &mut StepContext<'_>,
        log: LogId,
        search: &ForkSearch,
        transcript: Vec<NodeHash>,
        fork: Option<ForkPoint>,
    ) {
        let directory = self.directory.clone();
        let Some(known) = directory.log(&log) else { return };

        // Evidence holds the two conflicting checkpoints (size and root hash) as signed text, the shorter history
        // first. Writing that text needs the keys that the log had at the time of each.
        let (older, newer) =
            if search.is_local_shorter() { (&search.local, &search.other) } else { (&search.other, &search.local) };
        let Some(older_keys) = known.keys_at(older.timestamp) else { return };
        let Some(newer_keys) = known.keys_at(newer.timestamp) else { return };
        let older = older.to_note(older_keys);
        let newer = newer.to_note(newer_keys);

        // Only act if the log is not yet frozen, or this evidence narrows the freeze. Our own evidence then passes the
        // same verification as a peer's.
        let share = EvidenceShare { kind: KindTag, suite: Suite::Hybrid2026, log, older, newer, transcript, fork };
        if self.would_start_or_tighten_freeze(&share) {
            self.verify_evidence_and_freeze_log(step, &share);
            // Count this search towards the back-off of the newly frozen log.
            self.try_spend_search_attempt(step, &log);
        }
    }
}

/// Seconds after which an unanswered proof request is sent to another peer.
pub const INQUIRY_STALL_S: u64 = 3;

/// Creates the state of a search that knows no common leaf yet, and starts at the time of its first `request`.
fn create_fork_search(
    local: Arc<SignedCheckpoint>,
    other: Arc<SignedCheckpoint>,
    request: PendingProofRequest,
    accused: Option<HubId>,
) -> ForkSearch {
    // A longer history may just extend the local one, so no size is known to differ yet.
    let other_size = other.checkpoint.size;
    let differing = if other_size > local.checkpoint.size { None } else { Some(other_size.0) };

    ForkSearch {
        local,
        other,
        common: 0,
        differing,
        path: None,
        accused,
        started_at: request.at,
        request,
        failed_peers: BTreeSet::new(),
    }
}

/// Chooses a connected peer that has not failed this search, and prefers the one that was asked last.
fn choose_peer_to_ask(search: &ForkSearch, peers: &BTreeMap<HubId, SyncPeerState>) -> Option<HubId> {
    let mut candidates = std::iter::once(&search.request.to).chain(peers.keys()).copied();
    candidates.find(|hub| peers.contains_key(hub) && !search.failed_peers.contains(hub))
}

/// Asks `peer` to prove the leaf at `index` of the conflicting history, and remembers the request.
fn request_inclusion_proof(
    step: &mut StepContext<'_>,
    search: &mut ForkSearch,
    peer: HubId,
    log: LogId,
    index: LeafIndex,
) {
    search.request = PendingProofRequest { to: peer, at: step.now, index };

    let checkpoint = &search.other.checkpoint;
    step.out.push(SyncEngineOutput::AskPath { peer, log, index, size: checkpoint.size, root: checkpoint.root });
}

/// Blames the sender of the invalid package that began a search, once it is clear that no fork explains it.
fn report_accused_peer(step: &mut StepContext<'_>, search: &ForkSearch) {
    if let Some(peer) = search.accused
        && !search.failed_peers.contains(&peer)
    {
        step.out.push(SyncEngineOutput::Misbehaviour { peer, what: ProtocolViolation::Package });
    }
}
