//! Handles the heads that peers report: fetches new entries and investigates contradictions.

use std::sync::Arc;

use super::mirror::Mirror;
use super::{ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LogId};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::heads::LogHead;
use crate::log::key_period::LogKeyPeriod;
use crate::sync::comparison::{NOTES_PER_REQUEST_MAX, WantedNote};
use crate::sync::directory::NoteVerifyError;

impl SyncEngine {
    /// Requests signed checkpoints for the heads that are not a prefix of the local copy.
    pub(super) fn heads(&mut self, step: &mut StepContext<'_>, from: HubId, heads: &[LogHead]) {
        let mut wanted = Vec::new();
        for head in heads {
            let Some(known) = self.directory.log(&head.log) else { continue };
            // Always process heads of this hub's own log, because the writer must learn of a mismatch.
            if known.hub != self.me && self.is_beyond_end(&head.log, head.size) {
                continue;
            }
            match step.history.root(&head.log, head.size) {
                Some(root) if root == head.root => self.note_peer_size(from, head.log, head.size),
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
    pub(super) fn notes(&mut self, step: &mut StepContext<'_>, from: HubId, notes: Vec<(LogId, String)>) {
        for (log, note) in notes {
            if self.note(step, from, log, &note).is_none() {
                step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Head });
                return;
            }
        }
    }

    /// Processes one note, returning `None` if it is invalid. Skips unknown logs, because the peer may have a newer roster.
    fn note(&mut self, step: &mut StepContext<'_>, from: HubId, log: LogId, note: &str) -> Option<()> {
        let directory = self.directory.clone();
        let Some(known) = directory.log(&log) else { return Some(()) };
        let own = known.hub == self.me;
        let unverified = match known.parse_note(note) {
            Ok(unverified) => unverified,
            Err(NoteVerifyError::UnknownKeys) => return Some(()),
            Err(_) => return None,
        };
        let claimed = unverified.checkpoint.clone();
        if !own && self.is_beyond_end(&log, claimed.size) {
            return Some(());
        }
        // Skip the signature check for a head that matches the local copy.
        if !own && step.history.root(&log, claimed.size) == Some(claimed.root) {
            self.note_peer_size(from, log, claimed.size);
            return Some(());
        }
        let head = known.verify_note(unverified, self.verifier.as_ref()).ok()?;
        self.note_peer_size(from, log, claimed.size);
        if own {
            step.out.push(SyncEngineOutput::OwnHead { from, log, head: Box::new(head) });
        } else {
            self.weigh(step, from, log, Arc::new(head));
        }
        Some(())
    }

    /// Whether `head` extends the log using superseded keys, which indicates key theft.
    pub(super) fn is_backdated(&self, log: &LogId, head: &SignedCheckpoint) -> bool {
        let newest = self.mirrors.get(log).and_then(|mirror| mirror.head.as_ref());
        let known = newest.filter(|newest| newest.checkpoint.size < head.checkpoint.size).zip(self.directory.log(log));
        known
            .is_some_and(|(newest, log)| !LogKeyPeriod::may_extend(log.key_periods(), newest.timestamp, head.timestamp))
    }

    /// Compares a verified checkpoint with the local copy. Fetches new entries, or starts a fork search on a mismatch.
    pub(super) fn weigh(
        &mut self,
        step: &mut StepContext<'_>,
        informer: HubId,
        log: LogId,
        head: Arc<SignedCheckpoint>,
    ) {
        match step.history.root(&log, head.checkpoint.size) {
            Some(root) if root == head.checkpoint.root => {}
            Some(_) => {
                self.inquire(step, log, head, informer, None);
            }
            None if self.is_backdated(&log, &head) => {}
            None => {
                self.mirrors.entry(log).or_insert_with(Mirror::empty).aim_at(&head);
                if let Some(told) = self.peer_log_report(informer, log) {
                    told.head = Some(head);
                }
                self.start_fetch(step, log);
            }
        }
    }
}
