//! The steps of a flush: persist the leaves, update the anti-rollback fence, sign, then persist the signed checkpoint.

use super::lanes::QueuedAppend;
use super::start::{FenceValue, Head, WriterTime};
use super::{AppendState, Flush, FlushStage, InFlightFlush, LogWriterOutput, PendingAppend, Writer, WriterStep};
use crate::ids::LeafIndex;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::key_period::LogKeyPeriod;

impl Writer {
    /// Begins to persist the queued appends, if they are due, signing is allowed, and no other flush is running.
    pub(super) fn start_flush_if_due(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        if !self.gate.is_open() || !matches!(self.stage, FlushStage::Idle) {
            return;
        }
        let Some(appends) = self.lanes.take_batch_if_due(now) else { return };

        let flush = self.sequence_appends(appends);
        out.push(LogWriterOutput::Persist(flush.clone()));
        self.stage = FlushStage::Persisting(InFlightFlush { flush, retry_at: None });
    }

    /// Gives the leaves of `appends` their positions in the log, and computes the resulting head.
    fn sequence_appends(&mut self, appends: Vec<QueuedAppend>) -> Flush {
        // Extend a copy of the tree's frontier. The writer adopts it only after the leaves are on disk.
        let before = self.frontier.clone();
        let first = LeafIndex(before.size().0);
        let mut after = before.clone();
        let mut tickets = Vec::with_capacity(appends.len());
        for append in appends {
            let index = LeafIndex(after.size().0);
            for leaf in append.leaves {
                after.append(leaf);
            }
            if let Some(pending) = self.waiting.get_mut(&append.ticket) {
                pending.state = AppendState::Flushing { first: index, persisted: false };
            }
            tickets.push(append.ticket);
        }

        let head = Head { size: after.size(), root: after.root() };
        Flush { first, tickets, head, before, after }
    }

    pub(super) fn advance_to_fencing(&mut self, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match std::mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Persisting(flight) if flight.flush.head == head => {
                self.frontier = flight.flush.after.clone();
                for ticket in &flight.flush.tickets {
                    if let Some(PendingAppend { state: AppendState::Flushing { persisted, .. }, .. }) =
                        self.waiting.get_mut(ticket)
                    {
                        *persisted = true;
                    }
                }
                out.push(self.build_fence_command(head));
                FlushStage::Fencing(InFlightFlush { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    pub(super) fn advance_to_signing(&mut self, now: WriterTime, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match std::mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Fencing(flight) if flight.flush.head == head => {
                self.fence =
                    Some(FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot });
                out.push(self.build_sign_command(now, head));
                FlushStage::Signing(InFlightFlush { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    pub(super) fn persist_signature_or_schedule_retry(
        &mut self,
        now: WriterTime,
        note: SignedCheckpoint,
        out: &mut Vec<LogWriterOutput>,
    ) {
        self.stage = match std::mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Signing(flight) if self.is_valid_checkpoint_for_head(&note, flight.flush.head) => {
                out.push(LogWriterOutput::PersistNote(note.clone()));
                FlushStage::PersistingNote(InFlightFlush { retry_at: None, ..flight }, note)
            }
            FlushStage::Signing(mut flight) => {
                // Never publish an invalid signature from a faulty token. Retry later instead.
                flight.retry_at = Some(now.millis.saturating_add(self.config.pace.retry_ms));
                FlushStage::Signing(flight)
            }
            other => other,
        };
    }

    /// Whether `note` states `head` for this log, and is signed by the keys for its time stamp.
    fn is_valid_checkpoint_for_head(&self, note: &SignedCheckpoint, head: Head) -> bool {
        let checkpoint = &note.checkpoint;
        if checkpoint.origin != self.config.origin || checkpoint.size != head.size || checkpoint.root != head.root {
            return false;
        }

        let keys = LogKeyPeriod::keys_at(&self.config.keys, note.timestamp);
        keys.is_some_and(|keys| note.verify(keys, &*self.config.verifier).is_ok())
    }

    pub(super) fn finish_and_announce_flush(&mut self, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match std::mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::PersistingNote(flight, note) if flight.flush.head == head => {
                self.signed = Some(head);
                for ticket in &flight.flush.tickets {
                    self.finish_append(*ticket, head.size, out);
                }
                out.push(LogWriterOutput::Announce {
                    checkpoint: note,
                    first: flight.flush.first,
                    before: flight.flush.before,
                });
                FlushStage::Idle
            }
            other => other,
        };
    }

    pub(super) fn handle_failed_command(&mut self, now: WriterTime, step: WriterStep, out: &mut Vec<LogWriterOutput>) {
        let retry_at = now.millis.saturating_add(self.config.pace.retry_ms);
        let flight = match (&mut self.stage, step) {
            (_, WriterStep::FenceConflict) => return self.halt(out),
            (_, WriterStep::Queue(ticket)) => return self.record_and_report_queueing_result(ticket, false, out),
            (FlushStage::Persisting(flight), WriterStep::Persist)
            | (FlushStage::Fencing(flight), WriterStep::Fence)
            | (FlushStage::Signing(flight), WriterStep::Sign)
            | (FlushStage::PersistingNote(flight, _), WriterStep::PersistNote) => flight,
            _ => return,
        };
        flight.retry_at = Some(retry_at);
    }

    pub(super) fn retry_failed_command(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        let Some(flight) = self.current_flush_mut() else { return };
        if flight.retry_at.is_none_or(|at| at > now.millis) {
            return;
        }

        flight.retry_at = None;
        let command = match &self.stage {
            FlushStage::Persisting(flight) => LogWriterOutput::Persist(flight.flush.clone()),
            FlushStage::Fencing(flight) => self.build_fence_command(flight.flush.head),
            FlushStage::Signing(flight) => self.build_sign_command(now, flight.flush.head),
            FlushStage::PersistingNote(_, note) => LogWriterOutput::PersistNote(note.clone()),
            FlushStage::Idle | FlushStage::Halted => return,
        };
        out.push(command);
    }

    pub(super) fn build_fence_command(&self, head: Head) -> LogWriterOutput {
        let new = FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot };
        LogWriterOutput::Fence { old: self.fence, new }
    }

    fn build_sign_command(&self, now: WriterTime, head: Head) -> LogWriterOutput {
        let checkpoint = Checkpoint { origin: self.config.origin.clone(), size: head.size, root: head.root };
        LogWriterOutput::Sign { checkpoint, timestamp: now.wall }
    }

    pub(super) fn current_flush(&self) -> Option<&InFlightFlush> {
        match &self.stage {
            FlushStage::Persisting(f)
            | FlushStage::Fencing(f)
            | FlushStage::Signing(f)
            | FlushStage::PersistingNote(f, _) => Some(f),
            FlushStage::Idle | FlushStage::Halted => None,
        }
    }

    fn current_flush_mut(&mut self) -> Option<&mut InFlightFlush> {
        match &mut self.stage {
            FlushStage::Persisting(f)
            | FlushStage::Fencing(f)
            | FlushStage::Signing(f)
            | FlushStage::PersistingNote(f, _) => Some(f),
            FlushStage::Idle | FlushStage::Halted => None,
        }
    }
}
