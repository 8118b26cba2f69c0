//! Tracks pending appends and reports their outcome to callers.

use super::io::Lane;
use super::lanes::QueuedAppend;
use super::start::WriterTime;
use super::{AppendOutcome, AppendState, AppendTicket, Durability, LogWriterOutput, PendingAppend, Writer};
use crate::ids::TreeSize;
use crate::limits::{FLUSH_BYTES_MAX, FLUSH_LEAVES_MAX, WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};

impl Writer {
    /// Queues a caller's log entries (leaves) for the next flush, which stores and signs them as a batch.
    ///
    /// Refuses them at once if they cannot fit in one flush, or if too many leaves already await a signature.
    /// Answers and I/O commands go to `out`.
    pub(super) fn enqueue_or_refuse_append(
        &mut self,
        now: WriterTime,
        append: QueuedAppend,
        durability: Durability,
        out: &mut Vec<LogWriterOutput>,
    ) {
        let ticket = append.ticket;
        let leaves = append.leaves.len();
        if leaves == 0 || leaves > FLUSH_LEAVES_MAX || append.announced_bytes > FLUSH_BYTES_MAX {
            return out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::TooLarge });
        }

        // The limit applies only to volatile appends, because durable ones were already acknowledged in an earlier run.
        if durability == Durability::Volatile && self.outstanding + leaves > outstanding_leaves_max(append.lane) {
            return out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::Busy });
        }

        let state = self.choose_state_and_request_storage(ticket, durability, out);

        let answered = durability == Durability::Queued;
        self.track_pending(ticket, PendingAppend { since: now.millis, leaves, state, answered });
        self.lanes.push(now, append);
    }

    /// Returns the state in which an accepted append begins, and asks for it to be stored if it cannot be signed yet.
    fn choose_state_and_request_storage(
        &self,
        ticket: AppendTicket,
        durability: Durability,
        out: &mut Vec<LogWriterOutput>,
    ) -> AppendState {
        match durability {
            Durability::Queued => AppendState::Queued,
            Durability::Volatile if self.gate.is_open() => AppendState::Volatile,
            Durability::Volatile => {
                // Signing may stay blocked for long, so write the append to the durable queue now.
                out.push(LogWriterOutput::Queue(ticket));
                AppendState::Queueing
            }
        }
    }

    /// Registers an append that awaits its signature.
    fn track_pending(&mut self, ticket: AppendTicket, pending: PendingAppend) {
        // Remember the oldest caller without an answer, so that the writer wakes up in time to give one.
        if !pending.answered {
            let oldest = self.unanswered_since.unwrap_or(pending.since);
            self.unanswered_since = Some(oldest.min(pending.since));
        }

        self.outstanding += pending.leaves;
        self.waiting.insert(ticket, pending);
    }

    /// Reports whether queueing succeeded. After a failure, the leaves stay in the lane and may still be written.
    pub(super) fn record_and_report_queueing_result(
        &mut self,
        ticket: AppendTicket,
        is_queued: bool,
        out: &mut Vec<LogWriterOutput>,
    ) {
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        if waiting.state == AppendState::Queueing {
            waiting.state = if is_queued { AppendState::Queued } else { AppendState::Volatile };
        }
        if !waiting.answered {
            waiting.answered = true;
            let answer = if is_queued { AppendOutcome::Queued } else { AppendOutcome::Unavailable };
            out.push(LogWriterOutput::Answer { ticket, answer });
        }
    }

    /// Reports the status to each caller that has waited for `sign_wait_ms`, or first queues its append durably.
    pub(super) fn answer_or_queue_overdue_appends(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        for (ticket, append) in &mut self.waiting {
            if append.answered || append.since.saturating_add(self.config.pace.sign_wait_ms) > now.millis {
                continue;
            }

            let answer = match append.state {
                AppendState::Flushing { first, persisted: true } => AppendOutcome::Pending { first },
                // The write to disk did not finish in time.
                AppendState::Flushing { persisted: false, .. } | AppendState::Queueing => AppendOutcome::Unavailable,
                AppendState::Queued => AppendOutcome::Queued,
                AppendState::Volatile => {
                    // Make the append durable first. The caller is answered when that ends.
                    append.state = AppendState::Queueing;
                    append.since = now.millis;
                    out.push(LogWriterOutput::Queue(*ticket));
                    continue;
                }
            };

            append.answered = true;
            out.push(LogWriterOutput::Answer { ticket: *ticket, answer });
        }
    }

    pub(super) fn finish_append(&mut self, ticket: AppendTicket, size: TreeSize, out: &mut Vec<LogWriterOutput>) {
        let Some(waiting) = self.waiting.remove(&ticket) else { return };
        self.outstanding = self.outstanding.saturating_sub(waiting.leaves);
        if !waiting.answered
            && let AppendState::Flushing { first, .. } = waiting.state
        {
            out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::Signed { first, size } });
        }
    }
}

/// How many leaves may await a signature. The normal lane leaves a reserve for urgent appends.
const fn outstanding_leaves_max(lane: Lane) -> usize {
    match lane {
        Lane::Urgent | Lane::Barrier => WRITER_OUTSTANDING_MAX,
        Lane::Normal => WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE,
    }
}
