//! The one flush in flight: persisted, fenced, signed, and persisted with its note, in that order.

use super::callers::{Waiting, WaitingState};
use super::start::{FenceValue, Head, Moment};
use super::{Flush, Output, Step, Writer};
use crate::ids::LeafIndex;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::key_period::LogKeyPeriod;

/// The stage of the current flush.
pub(super) enum Stage {
    Idle,
    Persisting(InFlight),
    Fencing(InFlight),
    Signing(InFlight),
    PersistingNote(InFlight, SignedCheckpoint),
    Halted,
}

pub(super) struct InFlight {
    pub(super) flush: Flush,
    /// When to repeat the command that failed.
    pub(super) retry_at: Option<u64>,
}

impl Writer {
    pub(super) fn start_flush_if_due(&mut self, now: Moment, out: &mut Vec<Output>) {
        if !self.gate.is_open() || !matches!(self.stage, Stage::Idle) {
            return;
        }
        let Some(taken) = self.lanes.take_if_due(now) else { return };
        let before = self.frontier.clone();
        let first = LeafIndex(before.size().0);
        let mut after = before.clone();
        let mut tickets = Vec::with_capacity(taken.len());
        for append in taken {
            let index = LeafIndex(after.size().0);
            for leaf in append.leaves {
                after.append(leaf);
            }
            if let Some(waiting) = self.waiting.get_mut(&append.ticket) {
                waiting.state = WaitingState::Flushing { first: index, persisted: false };
            }
            tickets.push(append.ticket);
        }
        let head = Head { size: after.size(), root: after.root() };
        let flush = Flush { first, tickets, head, before, after };
        out.push(Output::Persist(flush.clone()));
        self.stage = Stage::Persisting(InFlight { flush, retry_at: None });
    }

    pub(super) fn persisted(&mut self, head: Head, out: &mut Vec<Output>) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Persisting(flight) if flight.flush.head == head => {
                self.frontier = flight.flush.after.clone();
                for ticket in &flight.flush.tickets {
                    if let Some(Waiting { state: WaitingState::Flushing { persisted, .. }, .. }) =
                        self.waiting.get_mut(ticket)
                    {
                        *persisted = true;
                    }
                }
                out.push(self.fence_command(head));
                Stage::Fencing(InFlight { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    pub(super) fn fenced(&mut self, now: Moment, head: Head, out: &mut Vec<Output>) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Fencing(flight) if flight.flush.head == head => {
                self.fence =
                    Some(FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot });
                out.push(self.sign_command(now, head));
                Stage::Signing(InFlight { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    pub(super) fn signed(&mut self, now: Moment, note: SignedCheckpoint, out: &mut Vec<Output>) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Signing(mut flight) => {
                let wanted = flight.flush.head;
                let names_it = note.checkpoint.origin == self.config.origin
                    && note.checkpoint.size == wanted.size
                    && note.checkpoint.root == wanted.root;
                let keys = LogKeyPeriod::keys_at(&self.config.keys, note.timestamp);
                // Never publish an invalid signature from a faulty token. Retry later instead.
                if names_it && keys.is_some_and(|keys| note.verify(keys, &*self.config.verifier).is_ok()) {
                    out.push(Output::PersistNote(note.clone()));
                    Stage::PersistingNote(InFlight { retry_at: None, ..flight }, note)
                } else {
                    flight.retry_at = Some(now.millis.saturating_add(self.config.pace.retry_ms));
                    Stage::Signing(flight)
                }
            }
            other => other,
        };
    }

    pub(super) fn note_persisted(&mut self, head: Head, out: &mut Vec<Output>) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::PersistingNote(flight, note) if flight.flush.head == head => {
                self.signed = Some(head);
                for ticket in &flight.flush.tickets {
                    self.finish(*ticket, head.size, out);
                }
                out.push(Output::Announce { checkpoint: note, first: flight.flush.first, before: flight.flush.before });
                Stage::Idle
            }
            other => other,
        };
    }

    pub(super) fn failed(&mut self, now: Moment, step: Step, out: &mut Vec<Output>) {
        let at = now.millis.saturating_add(self.config.pace.retry_ms);
        let flight = match (&mut self.stage, step) {
            (_, Step::FenceConflict) => return self.halt(out),
            (_, Step::Queue(ticket)) => return self.queue_failed(ticket, out),
            (Stage::Persisting(flight), Step::Persist)
            | (Stage::Fencing(flight), Step::Fence)
            | (Stage::Signing(flight), Step::Sign)
            | (Stage::PersistingNote(flight, _), Step::PersistNote) => flight,
            _ => return,
        };
        flight.retry_at = Some(at);
    }

    pub(super) fn repeat_failed(&mut self, now: Moment, out: &mut Vec<Output>) {
        let Some(flight) = self.in_flight_mut() else { return };
        if flight.retry_at.is_none_or(|at| at > now.millis) {
            return;
        }
        flight.retry_at = None;
        let command = match &self.stage {
            Stage::Persisting(flight) => Output::Persist(flight.flush.clone()),
            Stage::Fencing(flight) => self.fence_command(flight.flush.head),
            Stage::Signing(flight) => self.sign_command(now, flight.flush.head),
            Stage::PersistingNote(_, note) => Output::PersistNote(note.clone()),
            Stage::Idle | Stage::Halted => return,
        };
        out.push(command);
    }

    pub(super) fn fence_command(&self, head: Head) -> Output {
        let new = FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot };
        Output::Fence { old: self.fence, new }
    }

    fn sign_command(&self, now: Moment, head: Head) -> Output {
        let checkpoint = Checkpoint { origin: self.config.origin.clone(), size: head.size, root: head.root };
        Output::Sign { checkpoint, timestamp: now.wall }
    }

    pub(super) fn in_flight(&self) -> Option<&InFlight> {
        match &self.stage {
            Stage::Persisting(f) | Stage::Fencing(f) | Stage::Signing(f) | Stage::PersistingNote(f, _) => Some(f),
            Stage::Idle | Stage::Halted => None,
        }
    }

    fn in_flight_mut(&mut self) -> Option<&mut InFlight> {
        match &mut self.stage {
            Stage::Persisting(f) | Stage::Fencing(f) | Stage::Signing(f) | Stage::PersistingNote(f, _) => Some(f),
            Stage::Idle | Stage::Halted => None,
        }
    }
}
