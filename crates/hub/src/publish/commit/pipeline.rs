//! Hands appends to the log writer in rounds, and collects its responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, sync_channel};

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::AppendResponse;
use cresset_provenance::log_writer::{AppendRequest, Lane};

use super::leaves::ObjectLeaves;
use crate::log::openings::{self, JournaledOpening};
use crate::publish::supersede::restriction;
use crate::publish::{ExecutionOutcome, PlannedPublish, PublishError, Publisher, SubmittedPublish};

/// Leaves per round. Kept small, because an alert must wait until every hub has mirrored the preceding flush.
const ROUND_LEAVES: usize = 512;
/// Bytes per round; a larger object ends its round.
const ROUND_BYTES: u64 = 8 << 20;
/// Maximum rounds in flight: enough to fill a flush, but below the writer's queue limit.
const ROUNDS_IN_FLIGHT_MAX: usize = 8;

/// What the log writer's responses have shown so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::publish) enum WriterState {
    Accepting,
    /// It refused an append, and would refuse the following ones.
    Stuck,
}

/// An object that waits for its round.
struct QueuedAppend {
    position: usize,
    planned: PlannedPublish,
    append: ObjectLeaves,
}

/// An object that waits for the writer's response.
struct SubmittedAppend {
    position: usize,
    published: SubmittedPublish,
    response: Receiver<AppendResponse>,
}

/// Appends in flight, in order.
pub(in crate::publish) struct AppendPipeline<'a> {
    pub(in crate::publish) service: &'a Publisher,
    lane: Lane,
    /// Objects that may have no response yet.
    pub(super) pending_objects: BTreeSet<ObjectUuid>,
    pub(in crate::publish) writer: WriterState,
    queued: Vec<QueuedAppend>,
    queued_leaves: usize,
    queued_bytes: u64,
    rounds_in_flight: VecDeque<Vec<SubmittedAppend>>,
    /// By the object's position in the document.
    pub(super) outcomes: BTreeMap<usize, ExecutionOutcome>,
}

impl<'a> AppendPipeline<'a> {
    pub(in crate::publish) fn new(service: &'a Publisher, lane: Lane) -> Self {
        Self {
            service,
            lane,
            pending_objects: BTreeSet::new(),
            writer: WriterState::Accepting,
            queued: Vec::new(),
            queued_leaves: 0,
            queued_bytes: 0,
            rounds_in_flight: VecDeque::new(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Adds an object to the next round, and submits that once it is full.
    pub(super) fn enqueue_and_submit_if_full(
        &mut self,
        position: usize,
        planned: PlannedPublish,
        append: ObjectLeaves,
    ) {
        self.queued_leaves += append.leaves.len();
        self.queued_bytes += append.total_bytes();
        self.pending_objects.insert(planned.plan.object);
        self.queued.push(QueuedAppend { position, planned, append });

        if self.queued_leaves >= ROUND_LEAVES || self.queued_bytes >= ROUND_BYTES {
            self.submit_round();
        }
    }

    /// Hands the queued appends to the log writer, except those that were planned under an outdated policy.
    fn submit_round(&mut self) {
        if self.queued.is_empty() {
            return;
        }

        self.queued_leaves = 0;
        self.queued_bytes = 0;
        self.journal_openings();
        let round = self.flush_queue_to_log_writer();

        if self.lane == Lane::Normal {
            // Flush early to keep flushes small. They grow naturally while the signing token is slow.
            self.service.log.writer.flush_soon();
        }

        self.rounds_in_flight.push_back(round);
        while self.rounds_in_flight.len() > ROUNDS_IN_FLIGHT_MAX {
            self.await_and_record_oldest_round();
        }
    }

    /// Empties the queue into the log writer, and refuses the plans whose policy is no longer in force.
    fn flush_queue_to_log_writer(&mut self) -> Vec<SubmittedAppend> {
        // The guard keeps a change of policy from coming between the check and the append.
        let policy_guard = self.service.policy.lock_for_decision();
        let mut round = Vec::new();
        let mut requests = Vec::new();
        for queued in self.queued.drain(..) {
            if !policy_guard.is_in_force(&queued.planned.plan.audit.bundles) {
                let refusal = ExecutionOutcome::Refused(Box::new(queued.planned), PublishError::PolicyChanged);
                self.outcomes.insert(queued.position, refusal);
                continue;
            }

            let QueuedAppend { position, planned, append: ObjectLeaves { leaves, views, .. } } = queued;
            let leaf_hashes = leaves.iter().map(|leaf| leaf.entry.leaf.hash().to_string()).collect();
            let (sender, response) = sync_channel(1);
            let request = AppendRequest { leaves, reply: Box::new(move |answer| drop(sender.send(answer))) };

            // Stays `Unavailable` if the writer stops without responding.
            let answer = AppendResponse::Unavailable;
            let published = SubmittedPublish { planned, views, release: 0, leaf_hashes, answer };
            requests.push(request);
            round.push(SubmittedAppend { position, published, response });
        }
        self.service.log.writer.append_all(requests, self.lane);
        round
    }

    /// Journals the openings of the next appends that have a direct view, before any recipient can have that view.
    fn journal_openings(&mut self) {
        let mut openings = Vec::new();
        let mut plans = Vec::new();
        for QueuedAppend { planned, append, .. } in &mut self.queued {
            if append.leaves.iter().any(|leaf| !leaf.deliveries.is_empty()) {
                openings.extend(append.leaves.iter().filter_map(JournaledOpening::from_new_leaf));
                plans.push(planned);
            }
        }
        if plans.is_empty() {
            return;
        }

        // The version may be a restriction, so the response warns instead of failing.
        let is_journaled = openings::add_openings(&self.service.log, openings).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot journal the openings of a direct delivery; check the disks");
            false
        });
        for planned in plans {
            planned.has_unjournaled_openings = !is_journaled;
        }
    }

    pub(super) fn submit_and_wait_for_all(&mut self) {
        self.submit_round();
        while !self.rounds_in_flight.is_empty() {
            self.await_and_record_oldest_round();
        }
        self.pending_objects.clear();
    }

    fn await_and_record_oldest_round(&mut self) {
        let Some(round) = self.rounds_in_flight.pop_front() else { return };

        // Wait for the last response first, so that this thread is woken only once.
        for SubmittedAppend { position, mut published, response } in round.into_iter().rev() {
            let answer = response.recv().unwrap_or(AppendResponse::Unavailable);

            // The version is published by now, so the response warns instead of failing.
            if let Err(error) = restriction::journal_supersession(self.service, &published.planned, &answer) {
                tracing::error!(%error, "cannot journal that a version is superseded; check the disks");
            }

            if matches!(answer, AppendResponse::Busy | AppendResponse::Refused(_) | AppendResponse::Unavailable) {
                self.writer = WriterState::Stuck;
            }
            published.answer = answer;
            self.outcomes.insert(position, ExecutionOutcome::Published(Box::new(published)));
        }
    }
}
