//! The steps of a flush: store the leaves, move the fence, sign, store the checkpoint, and announce it.

use std::time::Instant;

use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{FenceValue, Flush, Head, LogWriterInput, WriterStep};

use super::WriterLoop;
use crate::error::StoreError;
use crate::log_writer::health::SigningFault;
use crate::log_writer::signer::SigningOutcome;
use crate::log_writer::{FlushSigned, WriterEvent};
use crate::logs::StoredHead;
use crate::own_log::PreparedLeaf;

impl WriterLoop {
    pub(super) fn persist_flush(&mut self, flush: Flush) {
        let appends = flush.tickets.iter().filter_map(|ticket| self.appends.get(ticket));
        let leaves: Vec<&PreparedLeaf> = appends.clone().flat_map(|append| &append.leaves).collect();
        let intakes: Vec<u64> = appends.filter_map(|append| append.intake).collect();

        match self.store.commit_unsigned_leaves(&self.log, flush.first, &leaves, flush.head, &intakes) {
            Ok(()) => {
                self.flushed_entries = Some(leaves.into_iter().map(|leaf| leaf.entry.clone()).collect());
                for ticket in &flush.tickets {
                    self.free_persisted_leaves(*ticket);
                }
                self.step_state_machine(LogWriterInput::Persisted(flush.head));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Persist),
        }
    }

    pub(super) fn compare_and_swap_fence(&mut self, old: Option<FenceValue>, new: FenceValue) {
        match self.fence.compare_and_swap(old.as_ref(), &new) {
            Ok(()) => self.step_state_machine(LogWriterInput::Fenced(new.head)),
            Err(fault @ StoreError::FenceConflict { .. }) => {
                self.report_storage_error(fault, WriterStep::FenceConflict)
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Fence),
        }
    }

    pub(super) fn start_signing_checkpoint(&mut self, checkpoint: Checkpoint, timestamp: UnixSeconds) {
        let timestamp = timestamp.max(self.last_key_period_start());
        let Some(signing) = self.keys.iter().find(|signing| signing.period.covers(timestamp)) else {
            self.health.record_fault(SigningFault::NoKeys);
            (self.events)(WriterEvent::NoKeys { at: timestamp });
            return self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
        };

        let message = checkpoint.bytes_to_sign(timestamp);
        self.signing = Some((checkpoint, timestamp));
        self.signed_with = Some(signing.period.keys.clone());
        self.health.record_attempt(Instant::now());
        if !self.signers.try_start_signing(&signing.names, message.as_bytes()) {
            self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
        }
    }

    /// The start of the key period that signed last. If the clock goes back, older keys must not be reused: they may be destroyed,
    /// and peers no longer accept them.
    fn last_key_period_start(&self) -> UnixSeconds {
        let used =
            self.newest_timestamp.and_then(|newest| self.keys.iter().find(|signing| signing.period.covers(newest)));
        used.map_or(UnixSeconds(0), |signing| signing.period.from)
    }

    pub(super) fn handle_signing_outcome(&mut self, (result, took): SigningOutcome) {
        let Some((checkpoint, timestamp)) = self.signing.take() else { return };
        match result {
            Ok(signatures) => {
                self.sign_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                self.step_state_machine(LogWriterInput::Signed(SignedCheckpoint { checkpoint, timestamp, signatures }));
            }
            Err(error) => {
                self.health.record_fault(SigningFault::Token);
                (self.events)(WriterEvent::TokenTrouble(error));
                self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
            }
        }
    }

    pub(super) fn persist_signed_checkpoint(&mut self, note: &SignedCheckpoint) {
        let head = Head { size: note.checkpoint.size, root: note.checkpoint.root };
        let Some(keys) = &self.signed_with else {
            return self.step_state_machine(LogWriterInput::Failed(WriterStep::PersistNote));
        };
        let stored = StoredHead { head, timestamp: note.timestamp, note: note.to_note(keys) };
        match self.store.commit_signed_head(&self.log, &stored) {
            Ok(()) => {
                self.health.record_signed_checkpoint();
                self.newest_timestamp = Some(note.timestamp);
                self.step_state_machine(LogWriterInput::NotePersisted(head));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::PersistNote),
        }
    }

    pub(super) fn announce_flush(&mut self, checkpoint: SignedCheckpoint, first: LeafIndex, before: Frontier) {
        let entries = match self.flushed_entries.take() {
            Some(entries) => entries,
            // The entries are not in memory if they were persisted before a restart, so read them from the store.
            None => match self.store.logs.entries(&self.log, first.0..checkpoint.checkpoint.size.0) {
                Ok(entries) => entries,
                Err(fault) => return (self.events)(WriterEvent::StorageTrouble(fault)),
            },
        };

        let Some(keys) = &self.signed_with else { return };
        let sign_us = self.sign_us;
        let note = checkpoint.to_note(keys);
        (self.events)(WriterEvent::FlushSigned(FlushSigned { checkpoint, note, first, before, entries, sign_us }));
    }
}
