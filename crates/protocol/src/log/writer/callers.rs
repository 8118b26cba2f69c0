//! Tracks pending appends and reports their outcome to callers.

use super::io::Lane;
use super::lanes::Append;
use super::start::Moment;
use super::{Answer, Durability, Output, Ticket, Writer};
use crate::ids::{LeafIndex, TreeSize};
use crate::limits::{FLUSH_BYTES_MAX, FLUSH_LEAVES_MAX, WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};

/// An append that has been accepted but not yet signed.
pub(super) struct Waiting {
    pub(super) since: u64,
    pub(super) leaves: usize,
    pub(super) state: WaitingState,
    pub(super) answered: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingState {
    Volatile,
    Queueing,
    Queued,
    Flushing { first: LeafIndex, persisted: bool },
}

impl Writer {
    pub(super) fn append(&mut self, now: Moment, append: Append, durability: Durability, out: &mut Vec<Output>) {
        let ticket = append.ticket;
        let leaves = append.leaves.len();
        if leaves == 0 || leaves > FLUSH_LEAVES_MAX || append.announced_bytes > FLUSH_BYTES_MAX {
            return out.push(Output::Answer { ticket, answer: Answer::TooLarge });
        }
        // The limit applies only to volatile appends, because durable ones were already acknowledged in an earlier run.
        let room = match append.lane {
            Lane::Urgent | Lane::Barrier => WRITER_OUTSTANDING_MAX,
            Lane::Normal => WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE,
        };
        if durability == Durability::Volatile && self.outstanding + leaves > room {
            return out.push(Output::Answer { ticket, answer: Answer::Busy });
        }
        let state = match durability {
            Durability::Queued => WaitingState::Queued,
            Durability::Volatile if self.gate.is_open() => WaitingState::Volatile,
            Durability::Volatile => {
                out.push(Output::Queue(ticket));
                WaitingState::Queueing
            }
        };
        let answered = durability == Durability::Queued;
        self.waiting.insert(ticket, Waiting { since: now.millis, leaves, state, answered });
        if !answered {
            self.unanswered_since = Some(self.unanswered_since.map_or(now.millis, |since| since.min(now.millis)));
        }
        self.outstanding += leaves;
        self.lanes.push(now, append);
    }

    pub(super) fn queued(&mut self, ticket: Ticket, out: &mut Vec<Output>) {
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        if waiting.state == WaitingState::Queueing {
            waiting.state = WaitingState::Queued;
        }
        if !waiting.answered {
            waiting.answered = true;
            out.push(Output::Answer { ticket, answer: Answer::Queued });
        }
    }

    /// Reports the failure to the caller. The leaves stay in the lane and may still be written.
    pub(super) fn queue_failed(&mut self, ticket: Ticket, out: &mut Vec<Output>) {
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        if waiting.state == WaitingState::Queueing {
            waiting.state = WaitingState::Volatile;
        }
        if !waiting.answered {
            waiting.answered = true;
            out.push(Output::Answer { ticket, answer: Answer::Unavailable });
        }
    }

    /// Reports the current status to each caller that has waited for `sign_wait_ms`.
    pub(super) fn answer_late(&mut self, now: Moment, out: &mut Vec<Output>) {
        for (ticket, waiting) in &mut self.waiting {
            if waiting.answered || waiting.since.saturating_add(self.config.pace.sign_wait_ms) > now.millis {
                continue;
            }
            let answer = match waiting.state {
                WaitingState::Flushing { first, persisted: true } => Answer::Pending { first },
                // The write to disk did not finish in time.
                WaitingState::Flushing { persisted: false, .. } | WaitingState::Queueing => Answer::Unavailable,
                WaitingState::Queued => Answer::Queued,
                WaitingState::Volatile => {
                    waiting.state = WaitingState::Queueing;
                    waiting.since = now.millis;
                    out.push(Output::Queue(*ticket));
                    continue;
                }
            };
            waiting.answered = true;
            out.push(Output::Answer { ticket: *ticket, answer });
        }
    }

    pub(super) fn finish(&mut self, ticket: Ticket, size: TreeSize, out: &mut Vec<Output>) {
        let Some(waiting) = self.waiting.remove(&ticket) else { return };
        self.outstanding = self.outstanding.saturating_sub(waiting.leaves);
        if let (false, WaitingState::Flushing { first, .. }) = (waiting.answered, waiting.state) {
            out.push(Output::Answer { ticket, answer: Answer::Signed { first, size } });
        }
    }
}
