//! Handles the heads that peers report: fetches new entries and investigates contradictions.

use std::sync::Arc;

use super::mirror::Mirror;
use super::{ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LogId};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::heads::LogHead;
use crate::log::key_period::LogKeyPeriod;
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
}
