//! Routes envelopes to an urgent or a bulk fetch task, so that replication and urgent envelopes never wait for bulk data.

use std::sync::Arc;

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::limits::ENVELOPE_RANGE_BYTES_MAX;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::sync::engine::MirrorCommit;
use cresset_protocol::sync::envelope_queue::{LeafPosition, QueueInput};
use tokio::sync::{mpsc, watch};

use super::envelopes::{self, EnvelopeFetcher};
use super::{ReplicationStatus, Replicator};
use crate::ingest::{self, ArrivalRoute, ReceivedEnvelope};
use crate::log::relay::may_fetch_envelope;
use crate::supervisor::Supervisor;

/// Commits that a task may be behind before replication waits for it.
const COMMITS_WAITING_MAX: usize = 256;
/// The most envelopes of one commit that count as urgent. The rest of a large urgent publish is treated as bulk.
const URGENT_PER_COMMIT_MAX: usize = 64;

/// The input channels of the urgent and the bulk fetch task.
pub(crate) struct FetchLanes {
    sync: Arc<Replicator>,
    urgent: mpsc::Sender<Vec<QueueInput>>,
    bulk: mpsc::Sender<Vec<QueueInput>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FetchRoute {
    Urgent,
    Bulk,
    /// A key grant is fetched by both tasks, since either may need the key to decrypt what follows.
    Both,
}

/// The envelopes of one commit, by the way in which each is obtained.
#[derive(Default)]
struct SortedEnvelopes {
    inline: Vec<ReceivedEnvelope>,
    urgent: Vec<QueueInput>,
    bulk: Vec<QueueInput>,
}

impl SortedEnvelopes {
    /// Sorts the envelopes of `commit` that this hub may fetch.
    fn from_commit(sync: &Replicator, commit: &MirrorCommit) -> Self {
        let mut sorted = Self::default();
        for (index, entry) in (commit.first.0..).map(LeafIndex).zip(&commit.entries) {
            let Some(header) = entry.header() else { continue };
            if !may_fetch_envelope(&sync.log, header.terms().relay) {
                continue;
            }

            let position = LeafPosition { log: commit.log, index };
            if let Some(envelope) = find_inline_envelope(commit, index, entry.leaf(), header) {
                sorted.inline.push(envelope);
            } else if let Some(request) = ingest::build_fetch_request(&sync.ingest, position, header) {
                sorted.add_request(request, entry.leaf(), header);
            }
        }
        sorted
    }

    /// Queues a request in the urgent lane, the bulk lane or both.
    fn add_request(&mut self, request: QueueInput, leaf: &Leaf, header: &EnvelopeHeader) {
        match choose_route(leaf, header.terms().layout().body_bytes(), self.urgent.len()) {
            FetchRoute::Urgent => self.urgent.push(request),
            FetchRoute::Bulk => self.bulk.push(request),
            FetchRoute::Both => {
                self.urgent.push(request.clone());
                self.bulk.push(request);
            }
        }
    }
}

impl FetchLanes {
    pub(crate) fn start(
        sync: &Arc<Replicator>,
        status: watch::Sender<ReplicationStatus>,
        tasks: &mut Supervisor,
    ) -> Self {
        let (urgent, inputs) = mpsc::channel(COMMITS_WAITING_MAX);
        tasks.spawn_essential("urgent envelopes", EnvelopeFetcher::run(sync.clone(), inputs, status.clone(), false));
        let (bulk, inputs) = mpsc::channel(COMMITS_WAITING_MAX);
        tasks.spawn_essential("envelopes", EnvelopeFetcher::run(sync.clone(), inputs, status, true));
        Self { sync: sync.clone(), urgent, bulk }
    }

    pub(super) async fn notify_peer_change(&self, input: QueueInput) {
        self.send_to_lanes(vec![input.clone()], vec![input]).await;
    }

    /// Ingests the inline envelopes of committed leaves, and queues the others for fetching.
    pub(super) async fn dispatch_envelopes(&self, commit: &MirrorCommit) {
        let sync = &self.sync;
        let log = commit.log;
        if commit.entries.iter().any(|entry| entry.leaf().flags.urgent) {
            sync.log.urgency.record_urgent_work();
        }

        // The inbox has these leaves, and their envelopes are fetched once there is room.
        if sync.log.disk.is_full() {
            return;
        }

        let SortedEnvelopes { inline, urgent, bulk } = SortedEnvelopes::from_commit(sync, commit);
        if !inline.is_empty()
            && let Err(error) = cresset_tasks::block_in_place(|| envelopes::ingest_batch(&sync.ingest, inline, true))
        {
            // The leaves are stored, so the inbox will retry their envelopes.
            tracing::error!(%log, %error, "cannot store inline envelopes yet");
        }
        self.send_to_lanes(urgent, bulk).await;
    }

    async fn send_to_lanes(&self, urgent: Vec<QueueInput>, bulk: Vec<QueueInput>) {
        for (lane, inputs) in [(&self.urgent, urgent), (&self.bulk, bulk)] {
            if !inputs.is_empty() {
                // The tasks end only with the node.
                let _ = lane.send(inputs).await;
            }
        }
    }
}

/// Finds a leaf's envelope among those that came with the announcement, and so need no request.
fn find_inline_envelope(
    commit: &MirrorCommit,
    index: LeafIndex,
    leaf: &Leaf,
    header: &EnvelopeHeader,
) -> Option<ReceivedEnvelope> {
    let position = commit.inline.binary_search_by_key(&index, |envelope| envelope.index).ok()?;
    let body = commit.inline.get(position)?.bytes.clone().into();
    Some(ReceivedEnvelope {
        log: commit.log,
        index,
        leaf: *leaf,
        header: header.clone(),
        body,
        arrival: ArrivalRoute::Inline,
    })
}

/// Picks the lane. `ahead` counts the commit's urgent envelopes so far. A large envelope is bulk, since it would delay the others.
fn choose_route(leaf: &Leaf, bytes: u64, ahead: usize) -> FetchRoute {
    match leaf.kind {
        _ if bytes > ENVELOPE_RANGE_BYTES_MAX || ahead >= URGENT_PER_COMMIT_MAX => FetchRoute::Bulk,
        LeafKind::KeyGrant => FetchRoute::Both,
        _ if leaf.flags.urgent => FetchRoute::Urgent,
        _ => FetchRoute::Bulk,
    }
}

#[cfg(test)]
mod tests;
