//! The start-up check: asks peers for their tree head of the local log before the writer may sign, and afterwards to detect a
//! second node with the same keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_crypto::Verifier;
use cresset_network::{RequestError, RequestRejection};
use cresset_protocol::ids::HubId;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::writer::{Head, PeerHeadReport};
use cresset_provenance::StoreError;
use cresset_tasks::{JoinSetExt, block_in_place};
use tokio::task::JoinSet;

use super::Replicator;
use crate::jobs::{Job, Next};
use crate::log::status::LogStatus;

/// How often one peer is asked. Heads are compared with all of them every minute; this finds a second node sooner.
const WATCH_PERIOD: Duration = Duration::from_secs(10);
/// How often all peers are asked until the start-up check passes.
const ROUND_PERIOD: Duration = Duration::from_secs(3);
/// Peers connect one by one after a start; wait, so that the first does not answer for all.
const GATHERING: Duration = Duration::from_secs(1);
/// A peer's subscription to announcements follows its hello at once.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(2);
const SUBSCRIPTION_PERIOD: Duration = Duration::from_millis(50);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks all peers until the start-up check passes, and then one peer at a time.
pub async fn poll_peers_about_own_log(sync: Arc<Replicator>, job: Job<'_>) {
    let mut job = job.woken_by(&sync.log.state.heads_wanted);
    // Once a peer subscribes to this process, another node cannot be holding all sessions.
    let mut heard = false;
    loop {
        let period = if sync.log.is_gate_open() { WATCH_PERIOD } else { ROUND_PERIOD };
        job.wait(Next::NoticeOrAfter(period)).await;
        let is_open = sync.log.is_gate_open();
        heard |= sync.network.full_peers().iter().any(|peer| sync.network.listens(peer));
        // The start-up check may have passed before the first peer connected.
        if !(is_open && heard) && is_other_node_connected(&sync).await {
            // Pause the writer, so that the start-up check cannot pass by timeout.
            if sync.log.state.status() == LogStatus::Writer {
                tracing::error!(
                    "another node is connected with this hub's keys; this one signs nothing until that is gone"
                );
                block_in_place(|| sync.log.writer.pause());
                sync.log.state.set_status(LogStatus::Elsewhere);
            }
        } else if is_open {
            check_head_with_next_peer(&sync).await;
        } else {
            resume_after_other_node(&sync);
            check_head_with_all_peers(&sync).await;
        }
        job.record_success();
    }
}

/// Whether every connected peer has its session with another node that has this hub's keys, so that nobody would
/// receive this one's announcements. After a power cut that may be the previous run, until its connections time out.
async fn is_other_node_connected(sync: &Replicator) -> bool {
    let end = Instant::now() + SUBSCRIPTION_TIMEOUT;
    loop {
        let peers = sync.network.full_peers();
        if peers.is_empty() {
            // Without peers, keep the previous conclusion.
            return sync.log.state.status() == LogStatus::Elsewhere;
        }
        let is_heard = peers.iter().any(|peer| sync.network.listens(peer));
        if is_heard || Instant::now() >= end {
            return !is_heard;
        }
        tokio::time::sleep(SUBSCRIPTION_PERIOD).await;
    }
}

fn resume_after_other_node(sync: &Replicator) {
    if sync.log.state.status() == LogStatus::Elsewhere {
        // Signatures that the other node has made so far no longer raise the second-node alarm.
        sync.log.state.set_sole_signer_since(sync.log.now());
        match block_in_place(|| sync.log.writer.resume()) {
            Ok(()) => sync.log.state.set_status(LogStatus::Writer),
            Err(error) => tracing::error!(%error, "the writer does not start; trying again"),
        }
    }
}

/// Asks every peer at once, then tells the writer that the round is complete, unless more peers connected meanwhile.
async fn check_head_with_all_peers(sync: &Arc<Replicator>) {
    let connected = || -> BTreeSet<HubId> { sync.network.full_peers().into_iter().map(|peer| peer.hub).collect() };
    let queried = connected();
    let mut questions = JoinSet::new();
    for hub in queried.iter().copied() {
        let sync = sync.clone();
        questions.spawn_boxed(async move { fetch_and_report_peer_head(&sync, hub).await });
    }
    questions.join_all().await;
    tokio::time::sleep(GATHERING).await;
    if connected().is_subset(&queried) {
        block_in_place(|| sync.log.writer.peers_asked());
    }
}

/// Asks the next peer in turn. Later appends are signed only if that peer knows no newer head.
pub(crate) async fn check_head_with_next_peer(sync: &Arc<Replicator>) {
    let peers = sync.network.full_peers();
    let turn = sync.log.state.advance_peer_index();
    if let Some(peer) = peers.get(turn % peers.len().max(1)) {
        fetch_and_report_peer_head(sync, peer.hub).await;
    }
}

/// Asks a peer for its newest tree head of this log and reports it. A missing response proves nothing.
async fn fetch_and_report_peer_head(sync: &Replicator, hub: HubId) {
    match tokio::time::timeout(ANSWER_TIMEOUT, fetch_own_head_from(sync, hub)).await {
        Ok(Ok(Some(head))) => block_in_place(|| compare_and_report_peer_head(sync, hub, &head)),
        Ok(Ok(None)) => block_in_place(|| sync.log.writer.peer_head(hub, PeerHeadReport::Nothing)),
        Ok(Err(error)) => tracing::debug!(%hub, %error, "cannot get a peer's checkpoint of this log"),
        Err(_) => tracing::debug!(%hub, "timed out waiting for a peer's checkpoint of this log"),
    }
}

/// A peer's newest tree head of this log, both signatures verified; `None` if it has none.
pub(crate) async fn fetch_own_head_from(
    sync: &Replicator,
    hub: HubId,
) -> Result<Option<SignedCheckpoint>, RequestError> {
    match sync.network.request_checkpoint(hub, sync.log.id).await {
        Ok(head) => {
            let verified = block_in_place(|| verify_own_checkpoint(sync, &head.note));
            if verified.is_none() {
                tracing::warn!(%hub, "a peer's head of this log does not verify");
            }
            // An invalid tree head is an error. It must not count as "the peer has nothing".
            verified.map(Some).ok_or(RequestError::UnexpectedAnswer)
        }
        Err(RequestError::Refused(RequestRejection::NotFound)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reports a verified tree head. A smaller one than this disk has signed must be a prefix of what is on disk.
pub(crate) fn compare_and_report_peer_head(sync: &Replicator, from: HubId, head: &SignedCheckpoint) {
    if extends_log_with_retired_keys(sync, head) {
        return tracing::error!(hub = %from, "somebody signs this log with keys that were replaced; they were stolen");
    }
    match check_peer_head_for_contradiction(sync, head) {
        Ok(view) => sync.log.writer.peer_head(from, view),
        Err(error) => tracing::error!(%error, "a peer's head of this log cannot be compared"),
    }
}

/// Compares a peer's tree head with the local log. Only signed leaves can be contradicted, since later ones were never released.
fn check_peer_head_for_contradiction(sync: &Replicator, head: &SignedCheckpoint) -> Result<PeerHeadReport, StoreError> {
    let peer_head = Head { size: head.checkpoint.size, root: head.checkpoint.root };
    let signed = sync.store.logs.signed_size(&sync.log.id)?;
    let tree = sync.store.logs.tree(&sync.log.id)?;
    let comparable = peer_head.size < signed && peer_head.size <= tree.size();
    let agrees = !comparable || tree.frontier_at(peer_head.size)?.root() == peer_head.root;
    Ok(if agrees { PeerHeadReport::Head(peer_head) } else { PeerHeadReport::Contradicts(peer_head) })
}

fn verify_own_checkpoint(sync: &Replicator, note: &str) -> Option<SignedCheckpoint> {
    let directory = sync.membership.snapshot().directory.clone();
    let known = directory.log(&sync.log.id)?;
    let head = known.verify_note(known.parse_note(note).ok()?, &Verifier).ok()?;
    (!extends_log_with_retired_keys(sync, &head)).then_some(head)
}

/// Whether a tree head extends the log under keys that this hub has replaced, which means that they were stolen.
fn extends_log_with_retired_keys(sync: &Replicator, head: &SignedCheckpoint) -> bool {
    let directory = sync.membership.snapshot().directory.clone();
    let Ok(Some(signed)) = sync.store.logs.head(&sync.log.id) else { return false };
    let Some(own_log) = directory.log(&sync.log.id) else { return false };

    head.checkpoint.size > signed.head.size
        && !LogKeyPeriod::may_extend(own_log.key_periods(), signed.timestamp, head.timestamp)
}
