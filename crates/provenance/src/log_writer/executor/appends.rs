//! Tracks each append from its submission to its response.

use std::sync::Arc;

use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::writer::{AppendOutcome, AppendTicket, Durability, Lane, LogWriterInput, WriterStep};

use super::{InFlightAppend, WriterLoop};
use crate::log_writer::{AppendCallback, AppendResponse};
use crate::own_log::{DurableAppend, PreparedLeaf, PublishKey};

impl WriterLoop {
    /// Submits new entries (leaves) for this hub's log with the priority `lane`, unless they repeat an earlier
    /// append.
    ///
    /// A caller may retry a publish whose answer it never saw, and that must not be logged twice. Such a retry is
    /// recognised by the leaves' idempotency keys. In every case `reply` gets the outcome, now or later.
    pub(super) fn append_unless_duplicate(&mut self, leaves: Vec<PreparedLeaf>, lane: Lane, reply: AppendCallback) {
        let keys: Vec<PublishKey> = leaves.iter().filter_map(|leaf| leaf.publish_key).collect();
        if let Some(original) = self.find_identical_append(&keys) {
            // The original is still in progress. Repeat its response, or wait along with it if it has none yet.
            return match &original.sent_response {
                Some(response) => reply(response.clone()),
                None => original.replies.push(reply),
            };
        }

        // An earlier append that is no longer in progress has left its keys in the store.
        match self.store.find_earlier_publish(&keys) {
            Ok(None) => {}
            Ok(Some(state)) => return reply(AppendResponse::Repeated { first: state.index }),
            Err(error) => return reply(AppendResponse::Refused(Arc::new(error))),
        }

        self.submit_new_append(leaves, keys, lane, reply);
    }

    /// Submits an append that repeats no earlier one. `keys` are its idempotency keys.
    fn submit_new_append(
        &mut self,
        leaves: Vec<PreparedLeaf>,
        keys: Vec<PublishKey>,
        lane: Lane,
        reply: AppendCallback,
    ) {
        // Remember its keys under its ticket (its id while in progress), so that a retry finds it.
        let ticket = self.issue_ticket();
        self.tickets_by_key.extend(keys.into_iter().map(|key| (key, ticket)));
        let is_heads = leaves.iter().any(|leaf| leaf.entry.leaf.kind == LeafKind::Heads);

        // So far it exists only in memory: it is volatile, and has no number in the queue on disk (`intake`).
        let append = InFlightAppend { leaves, lane, replies: vec![reply], sent_response: None, intake: None };
        self.submit_append(ticket, append, Durability::Volatile);

        // A HEADS leaf confirms other hubs' logs, and the status shows whether one is pending.
        if is_heads {
            self.heads_ticket = Some(ticket);
            // Update the status before the caller gets its response and reads it.
            self.publish_status();
        }
    }

    /// Finds an append in progress that publishes exactly the same views.
    fn find_identical_append(&mut self, keys: &[PublishKey]) -> Option<&mut InFlightAppend> {
        let ticket = self.tickets_by_key.get(keys.first()?)?;
        let append = self.appends.get_mut(ticket)?;
        let append_keys = append.leaves.iter().filter_map(|leaf| leaf.publish_key.as_ref());
        append_keys.eq(keys.iter()).then_some(append)
    }

    pub(super) fn resume_queued_append(&mut self, number: u64, intake: DurableAppend) {
        let ticket = self.issue_ticket();
        let lane = intake.lane();
        let append = InFlightAppend {
            leaves: intake.leaves,
            lane,
            replies: Vec::new(),
            sent_response: Some(AppendResponse::Queued),
            intake: Some(number),
        };
        self.submit_append(ticket, append, Durability::Queued);
    }

    fn submit_append(&mut self, ticket: AppendTicket, append: InFlightAppend, durability: Durability) {
        let input = LogWriterInput::Append {
            ticket,
            lane: append.lane,
            leaves: append.leaves.iter().map(|leaf| leaf.entry.leaf.hash()).collect(),
            announced_bytes: append.leaves.iter().map(|leaf| announced_entry_size(&leaf.entry)).sum(),
            durability,
        };
        self.appends.insert(ticket, append);
        self.step_state_machine(input);
    }

    fn issue_ticket(&mut self) -> AppendTicket {
        self.next_ticket += 1;
        AppendTicket(self.next_ticket)
    }

    pub(super) fn queue_durably(&mut self, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let intake = DurableAppend { urgent: append.lane == Lane::Urgent, leaves: append.leaves.clone() };
        match self.store.enqueue_append(&intake) {
            Ok(number) => {
                append.intake = Some(number);
                self.step_state_machine(LogWriterInput::Queued(ticket));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Queue(ticket)),
        }
    }

    /// Moves waiting appends to the durable queue before a pause. Persisted but unsigned leaves are requeued later by the store.
    pub(super) fn queue_and_answer_waiting_appends(&mut self) {
        for append in self.appends.values_mut().filter(|append| !append.replies.is_empty()) {
            let intake =
                DurableAppend { urgent: append.lane == Lane::Urgent, leaves: std::mem::take(&mut append.leaves) };
            let queued = match append.intake {
                None if !intake.leaves.is_empty() => self.store.enqueue_append(&intake).map(drop),
                _ => Ok(()),
            };
            let response = match queued {
                Ok(()) => AppendResponse::Queued,
                Err(fault) => AppendResponse::Refused(Arc::new(fault)),
            };
            std::mem::take(&mut append.replies).into_iter().for_each(|reply| reply(response.clone()));
        }
    }

    /// Frees the memory of persisted leaves. The ticket is kept while a caller awaits a response.
    pub(super) fn free_persisted_leaves(&mut self, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        for key in append.leaves.drain(..).filter_map(|leaf| leaf.publish_key) {
            self.tickets_by_key.remove(&key);
        }
        if append.replies.is_empty() {
            self.appends.remove(&ticket);
        }
    }

    pub(super) fn respond_and_release_append(&mut self, ticket: AppendTicket, outcome: AppendOutcome) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let response = to_append_response(outcome);
        for reply in std::mem::take(&mut append.replies) {
            reply(response.clone());
        }
        append.sent_response = Some(response);

        let refused = matches!(outcome, AppendOutcome::Busy | AppendOutcome::TooLarge);
        if refused {
            for key in append.leaves.iter().filter_map(|leaf| leaf.publish_key) {
                self.tickets_by_key.remove(&key);
            }
        }
        if refused || append.leaves.is_empty() {
            self.appends.remove(&ticket);
        }
    }
}

fn to_append_response(answer: AppendOutcome) -> AppendResponse {
    match answer {
        AppendOutcome::Signed { first, size } => AppendResponse::Signed { first, size },
        AppendOutcome::Pending { first } => AppendResponse::Pending { first },
        AppendOutcome::Queued => AppendResponse::Queued,
        AppendOutcome::Busy => AppendResponse::Busy,
        AppendOutcome::TooLarge => AppendResponse::TooLarge,
        AppendOutcome::Unavailable => AppendResponse::Unavailable,
    }
}

/// Size of an entry in an announcement: leaf, header, public opening and CBOR heads.
fn announced_entry_size(entry: &Entry) -> usize {
    const FRAMING: usize = 16;
    let opening = entry.opening.as_ref().map_or(0, |opening| opening.share.len() + 2 * 32 + FRAMING);
    cresset_protocol::log::leaf::LEAF_BYTES + FRAMING + entry.header.as_ref().map_or(0, Vec::len) + opening
}
