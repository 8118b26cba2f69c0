//! The recovery path: pulls this hub's own log back from peers after a restore or a disk loss, without a restart
//! (`protocol-spec/08-storage.md` section 8.5). A hub that signed on from an old copy of its log would fork it.
//!
//! [`run_log_recovery`] pauses the log writer and repeats `recover_log`, the entry function, until it succeeds. The writer then
//! resumes and asks the peers again. After a disk loss, [`super::recover`] also fetches the private data behind the leaves.
//!
//! # Steps
//! 1. Move the unsigned leaves from the log back into the queue.
//! 2. Ask the connected peers for their newest tree head (signed size and root hash) of this log. Newer keys outrank a
//!    larger size.
//! 3. If the newest head is larger than the stored one, check it against the local leaves, and store it as the size to reach.
//! 4. Fetch the missing leaves, and verify each package against a signed head.
//! 5. Apply what the leaves record: erasures, completed publishes and the policy in force.
//! 6. Schedule the search for the leaves' envelopes (the encrypted content).
//!
//! # Invariants
//! - Nothing is signed while the log is incomplete.
//! - Peers are not trusted: a head counts only with both of this hub's own signatures, and a leaf only under such a head.
//! - The head is stored before its leaves, so that a crash or a silent peer cannot make a shorter log count as complete.
//! - Account keys and releases wait for an operator if the restore may have undone a restriction.
//! - What the log records as erased is erased again before the writer resumes.
//!
//! # What is refused
//! - A head that is invalid, or that extends the stored head under keys that were replaced, and so may be stolen. The peer
//!   that sent it does not count as having answered.
//! - If the whole log was lost: going on before enough peers have answered to be a majority of all active hubs (of two
//!   hubs, the other one), or if none has a copy.
//! - A newest head that is larger, and was signed more than five seconds after this node started or resumed.
//!   A second node has the same keys, so this one stops signing until
//!   an operator acts. Every other refusal is retried, until an operator asks for a successor log; the writer then stays paused.
//! - A larger head that does not extend the local leaves, and leaves that do not hash to the head: two histories exist.
//! - Finishing while leaves are still missing.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{EntriesRequest, PathRequest, RequestError};
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize, UnixSeconds};
use cresset_protocol::limits::ENTRIES_REQUEST_LEAVES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::events::HubEvent;
use cresset_protocol::log::package::{Package, PackageError};
use cresset_protocol::log::writer::answers_needed;
use cresset_provenance::{Store, StoreError};
use cresset_tasks::block_in_place;
use thiserror::Error;

use super::{LifecycleService, own_envelopes};
use crate::log::status::LogStatus;
use crate::log::{LocalLog, erasures};
use crate::policy;
use crate::state::journal::horizon::{NO_HORIZON, is_log_beyond_horizon, load_horizon, remove_horizon};
use crate::state::orders::OperatorDecision;
use crate::sync::gate;
use crate::tables::Table;

/// After this time the next hub is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(3);
/// Tolerated clock skew when deciding whether a tree head was signed while this node ran.
const CLOCK_SKEW_S: u64 = 5;

const LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Records that this disk lost the whole log: it counts as complete only after enough hubs have answered.
pub(crate) fn mark_whole_log_lost(store: &Store) -> Result<(), StoreError> {
    Table::LogLost.open(store).set("", &[1])
}

/// Whether the log must be pulled back before anything is signed.
pub fn is_recovery_needed(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    let was_interrupted = own_envelopes::load_recovery_start(lifecycle)?.is_some();
    Ok(was_interrupted || is_whole_log_lost(lifecycle)? || lifecycle.store.is_incomplete(&lifecycle.log.id)?)
}

/// Recovers the log whenever the start-up check finds that a peer has more of it.
pub async fn run_log_recovery(lifecycle: Arc<LifecycleService>) {
    loop {
        lifecycle.log.state.peer_is_ahead.notified().await;

        // Signing on from an incomplete log would fork it.
        block_in_place(|| lifecycle.log.writer.pause());
        if !retry_until_recovered(&lifecycle).await {
            return;
        }

        // Discard duplicate notifications. The new writer asks all peers again.
        let _ = tokio::time::timeout(Duration::ZERO, lifecycle.log.state.peer_is_ahead.notified()).await;

        // A log for which a successor was requested must not grow, so its writer stays paused.
        match lifecycle.log.data_dir.awaits_next_generation() {
            Ok(false) => resume_writer(&lifecycle).await,
            Ok(true) => lifecycle.log.state.set_status(LogStatus::Ending),
            Err(error) => tracing::error!(%error, "cannot determine whether this log has ended; signing stays stopped"),
        }
    }
}

/// Resumes the log writer. If that fails, schedules another round of recovery.
async fn resume_writer(lifecycle: &LifecycleService) {
    match block_in_place(|| lifecycle.log.writer.resume()) {
        Ok(()) => lifecycle.log.state.set_status(LogStatus::Writer),
        Err(error) => {
            tracing::error!(%error, "the log is recovered, but its writer does not start; retrying");
            tokio::time::sleep(RETRY).await;
            lifecycle.log.state.peer_is_ahead.notify_one();
        }
    }
}

/// Recovers this hub's own log from its peers' copies, retrying until the log is complete or has ended. Returns
/// `false` if another node signs the same log, which an operator must resolve.
///
/// After a restore from backup, the local log may be too short. Signing it would create two conflicting histories.
async fn retry_until_recovered(lifecycle: &Arc<LifecycleService>) -> bool {
    // Stop trying if an operator has given this log up, and asked for a new one (its next generation).
    while !matches!(lifecycle.log.data_dir.awaits_next_generation(), Ok(true)) {
        match recover_log(lifecycle).await {
            Ok(()) => return true,

            // No retry helps while two nodes hold the same keys.
            Err(PullError::SecondNode(size)) => {
                tracing::error!(
                    size = size.0,
                    "another node signs this log with the same keys; this one signs no more"
                );
                lifecycle.log.state.set_status(LogStatus::SecondNode { size });
                return false;
            }

            // A peer's copy contradicts ours. Show that in the status, and keep trying.
            Err(PullError::Diverged { hub, size }) => {
                tracing::error!(%hub, size = size.0, "a peer holds another history of this log; nothing is signed");
                lifecycle.log.state.set_status(LogStatus::Diverged { hub, size });
            }

            // Anything else, such as too few peers being connected, may pass.
            Err(error) => {
                tracing::warn!(%error, "this log is not complete yet; trying again");
                update_log_recovery_status(lifecycle, Some(error.to_string()));
            }
        }

        tokio::time::sleep(RETRY).await;
    }
    true
}

/// Makes one attempt to complete this hub's own log from its peers' copies. The log writer must be paused.
async fn recover_log(lifecycle: &Arc<LifecycleService>) -> Result<(), PullError> {
    // Peers may hold other, signed leaves at the positions of the unsigned ones.
    let initial_size = requeue_unsigned_leaves(lifecycle)?;

    // Without any local copy, only the peers can tell how long the log was.
    let peers = fetch_peer_heads(lifecycle).await;
    if is_whole_log_lost(lifecycle)? {
        require_quorum_and_log_replica(lifecycle, &peers)?;
    }

    // The head is stored before its leaves, so that no shorter log counts as complete later.
    if let Some(newest) = peers.newest()
        && newest.checkpoint.size > stored_head_size(lifecycle)
    {
        refuse_second_signer(lifecycle, newest)?;
        refuse_diverged_history(lifecycle, &peers, newest, initial_size).await?;

        let head = lifecycle.sync.to_stored_head(&lifecycle.log.id, newest).ok_or(PullError::NobodyAhead)?;
        block_in_place(|| lifecycle.store.logs.commit_head(&lifecycle.log.id, &head))?;
    }

    own_envelopes::mark_recovery_start(lifecycle, initial_size)?;
    fetch_missing_leaves(lifecycle, peers).await?;
    Table::LogLost.open(&lifecycle.store).set("", &[])?;

    // The restored database is older than these leaves, and has to catch up with what they record.
    block_in_place(|| stop_if_log_is_newer(&lifecycle.log));
    block_in_place(|| erasures::apply_new_erasures(&lifecycle.log))?;
    let settled = block_in_place(|| lifecycle.store.settle_queue(&lifecycle.log.id))?;
    block_in_place(|| policy::reapply_policy_after_recovery(lifecycle.publisher.policy()))?;

    let recovered_size = lifecycle.log.size()?;
    tracing::info!(from = initial_size.0, to = recovered_size.0, ?settled, "recovered this hub's log from peers");

    // Tell the auditors which leaves came back from peers, in all attempts, because their private records may be lost.
    if let Some(start) = own_envelopes::load_recovery_start(lifecycle)?
        && start < recovered_size.0
    {
        lifecycle.log.log_event(HubEvent::LogRecovery { from: TreeSize(start), to: recovered_size });
    }

    own_envelopes::schedule_lost_envelope_fetch(lifecycle, recovered_size)?;
    Ok(())
}

/// Moves the unsigned leaves back into the queue, and returns the size of the log without them.
fn requeue_unsigned_leaves(lifecycle: &LifecycleService) -> Result<TreeSize, StoreError> {
    let requeued = block_in_place(|| lifecycle.store.set_aside_unsigned(&lifecycle.log.id))?;
    if requeued > 0 {
        tracing::info!(leaves = requeued, "requeued the unsigned leaves");
    }

    let size = lifecycle.log.size()?;
    erasures::rewind_cursors(&lifecycle.log, size)?;
    Ok(size)
}

/// Fails unless enough hubs have answered, and at least one of them has a copy of the log.
fn require_quorum_and_log_replica(lifecycle: &LifecycleService, peers: &PeerHeads) -> Result<(), PullError> {
    let needed = answers_needed(lifecycle.membership.snapshot().active_hubs().len());
    if peers.answers < needed {
        return Err(PullError::TooFewAnswers { answers: peers.answers, needed });
    }
    if peers.heads.is_empty() {
        return Err(PullError::Gone);
    }
    Ok(())
}

/// Fails if an unknown head was signed while this node ran, which only another node with the same keys can have done.
fn refuse_second_signer(lifecycle: &LifecycleService, head: &SignedCheckpoint) -> Result<(), PullError> {
    if head.timestamp.0 > lifecycle.log.state.sole_signer_since().0.saturating_add(CLOCK_SKEW_S) {
        return Err(PullError::SecondNode(head.checkpoint.size));
    }
    Ok(())
}

/// Fails unless a peer that holds `newest` proves that it extends the local leaves. The first proof decides.
async fn refuse_diverged_history(
    lifecycle: &Arc<LifecycleService>,
    peers: &PeerHeads,
    newest: &SignedCheckpoint,
    local_size: TreeSize,
) -> Result<(), PullError> {
    let signed_size = stored_head_size(lifecycle).min(local_size);

    let mut last_error = PullError::NobodyAhead;
    for (hub, head) in &peers.heads {
        if head.checkpoint != newest.checkpoint {
            continue;
        }

        match is_prefix_of_peer_head(lifecycle, *hub, newest, signed_size).await {
            Ok(true) => return Ok(()),
            Ok(false) => return Err(PullError::Diverged { hub: *hub, size: newest.checkpoint.size }),
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

/// Fetches from one peer after the other until the log reaches the stored head. Fails if it stays incomplete.
async fn fetch_missing_leaves(lifecycle: &Arc<LifecycleService>, peers: PeerHeads) -> Result<(), PullError> {
    update_log_recovery_status(lifecycle, None);

    let mut last_error = PullError::NobodyAhead;
    for (hub, head) in peers.heads {
        match fetch_leaves_from_peer(lifecycle, hub, &head).await {
            Ok(()) if lifecycle.log.size()? >= stored_head_size(lifecycle) => break,
            Ok(()) => {}
            Err(error) => last_error = error,
        }
    }

    if block_in_place(|| lifecycle.store.is_incomplete(&lifecycle.log.id))? {
        return Err(last_error);
    }
    Ok(())
}

fn is_whole_log_lost(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    Ok(Table::LogLost.open(&lifecycle.store).get("")?.is_some_and(|mark| !mark.is_empty()))
}

/// What the connected peers hold of this hub's log.
struct PeerHeads {
    /// How many peers answered, with or without a head.
    answers: usize,
    /// Their verified tree heads, the newest first.
    heads: Vec<(HubId, SignedCheckpoint)>,
}

impl PeerHeads {
    fn newest(&self) -> Option<&SignedCheckpoint> {
        self.heads.first().map(|(_, head)| head)
    }
}

/// Asks every connected peer for its tree head of this log.
async fn fetch_peer_heads(lifecycle: &Arc<LifecycleService>) -> PeerHeads {
    let mut answers = 0;
    let mut heads = Vec::new();
    for peer in lifecycle.network.full_peers() {
        match gate::fetch_own_head_from(&lifecycle.sync, peer.hub).await {
            Ok(head) => {
                answers += 1;
                heads.extend(head.map(|head| (peer.hub, head)));
            }
            Err(error) => tracing::debug!(hub = %peer.hub, %error, "cannot get a peer's checkpoint of this log"),
        }
    }

    // Newest keys first: a tree head signed with old keys must not outrank them.
    heads.sort_by_key(|(_, head)| std::cmp::Reverse((key_period_start(lifecycle, head), head.checkpoint.size)));
    PeerHeads { answers, heads }
}

/// When the keys that signed `head` came into use.
fn key_period_start(lifecycle: &LifecycleService, head: &SignedCheckpoint) -> Option<UnixSeconds> {
    let directory = lifecycle.membership.snapshot().directory.clone();
    let periods = directory.log(&lifecycle.log.id)?.key_periods().iter();
    periods.rev().find(|period| period.covers(head.timestamp)).map(|period| period.from)
}

/// Downloads entries (leaves) of this hub's own log from the peer `hub`, until the local log is as long as the
/// signed checkpoint `head`. Each batch is verified before it is stored.
///
/// This is how a hub gets back what it lost in a restore. The peer need not be trusted: the checkpoint is the log's
/// size and root hash, signed by this hub itself.
async fn fetch_leaves_from_peer(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
) -> Result<(), PullError> {
    loop {
        let from = lifecycle.log.size()?;
        if from >= head.checkpoint.size {
            return Ok(());
        }

        // Request the next range, up to the limit for one request.
        let to = LeafIndex(head.checkpoint.size.0.min(from.0.saturating_add(ENTRIES_REQUEST_LEAVES_MAX)));
        let request = EntriesRequest { log: lifecycle.log.id, from: LeafIndex(from.0), to, head: head.checkpoint.size };
        let mut packages = lifecycle.network.fetch_entries(hub, request).await?;

        // One deadline covers the whole response, so that a slow peer cannot stall the recovery.
        let download = async {
            while let Some(bytes) = packages.next().await? {
                block_in_place(|| verify_and_store_package(lifecycle, hub, head, &bytes))?;
                update_log_recovery_status(lifecycle, None);
            }
            Ok::<_, PullError>(())
        };
        tokio::time::timeout(REQUEST_TIMEOUT, download).await.unwrap_or(Err(PullError::Slow(hub)))?;

        // Without this check, a peer that sends empty responses would be asked for ever.
        if lifecycle.log.size()? == from {
            return Err(PullError::GaveNothing(hub));
        }
    }
}

/// Verifies one package against the leaves here and the tree head, and stores it.
fn verify_and_store_package(
    lifecycle: &LifecycleService,
    hub: HubId,
    head: &SignedCheckpoint,
    bytes: &[u8],
) -> Result<(), PullError> {
    let frontier = lifecycle.store.logs.frontier(&lifecycle.log.id)?;
    let package = Package::decode(bytes)?;
    let verified = match package.verify(&lifecycle.log.consortium, &lifecycle.log.id, &frontier, &head.checkpoint) {
        // The leaves do not hash to the signed tree head, so either the fetched or the local leaves belong to another history.
        Err(PackageError::Merkle(_)) => return Err(PullError::Diverged { hub, size: head.checkpoint.size }),
        verified => verified?,
    };

    let entries: Vec<Entry> = verified.entries.into_iter().map(|entry| entry.into_entry()).collect();
    lifecycle.store.logs.commit_mirror(&lifecycle.log.id, LeafIndex(frontier.size().0), &entries, None, &[])?;
    Ok(())
}

/// Size of the newest verified tree head, whether its leaves are here or not.
fn stored_head_size(lifecycle: &LifecycleService) -> TreeSize {
    lifecycle.store.logs.signed_size(&lifecycle.log.id).unwrap_or_default()
}

fn update_log_recovery_status(lifecycle: &LifecycleService, trouble: Option<String>) {
    let held = lifecycle.log.size().unwrap_or_default();
    lifecycle.log.state.set_status(LogStatus::PullingBack { held, of: stored_head_size(lifecycle).max(held), trouble });
}

#[derive(Debug, Error)]
enum PullError {
    #[error("hub `{0}` sends leaves too slowly")]
    Slow(HubId),
    #[error("no connected hub holds the missing leaves")]
    NobodyAhead,
    #[error("{answers} of {needed} hubs have reported the log's size")]
    TooFewAnswers { answers: usize, needed: usize },
    #[error("no hub has a copy of the log; it needs a new generation")]
    Gone,
    #[error("hub `{0}` sent no leaves")]
    GaveNothing(HubId),
    #[error("hub `{hub}` has a conflicting history of this log at size {size}")]
    Diverged { hub: HubId, size: TreeSize },
    #[error("another node signed this log at size {0} while this node was running")]
    SecondNode(TreeSize),
    #[error("received an invalid package of this log's leaves")]
    Package(#[from] PackageError),
    #[error(transparent)]
    Shared(#[from] CommonPrefixError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Waits for an operator if the restore found no current journal. Call it before anything is served.
pub(crate) fn stop_if_journal_was_lost(log: &LocalLog) {
    if load_horizon(log.data_dir.fence_dir()) == Some(NO_HORIZON) {
        stop_keys_and_releases(log);
    }
}

/// Waits for an operator if the restored journal ends before the log, which has just come back from the peers.
pub(crate) fn stop_if_log_is_newer(log: &LocalLog) {
    if load_horizon(log.data_dir.fence_dir()).is_some_and(|horizon| is_log_beyond_horizon(&log.store, horizon)) {
        stop_keys_and_releases(log);
    }
}

/// Trusts the restored journal once the hub signs, because its log is complete then.
pub(crate) async fn trust_once_log_is_complete(log: Arc<LocalLog>) {
    if load_horizon(log.data_dir.fence_dir()).is_none() {
        return;
    }
    while !log.is_gate_open() {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    if load_horizon(log.data_dir.fence_dir()).is_some_and(|horizon| horizon != NO_HORIZON) {
        block_in_place(|| forget_horizon(&log));
    }
}

fn stop_keys_and_releases(log: &LocalLog) {
    let at = log.now();
    let reason = "the hub was restored without a current journal".to_owned();
    tracing::warn!(reason, "account keys and releases wait for an operator");

    let stopped = log.membership.update_restrictions(at, |restrictions| {
        let uid = rustix::process::geteuid().as_raw();
        restrictions.releases.get_or_insert(OperatorDecision { uid, at, reason });
        restrictions.unconfirmed_restore = Some(at);
    });
    match stopped {
        Ok(()) => forget_horizon(log),
        Err(error) => tracing::error!(%error, "cannot store that the hub waits for an operator"),
    }
}

fn forget_horizon(log: &LocalLog) {
    if let Err(error) = remove_horizon(log.data_dir.fence_dir()) {
        tracing::warn!(%error, "cannot record that the restore is over; the hub may wait for an operator again");
    }
}

/// The longest prefix of the first `size` leaves that a peer does not contradict. Leaves that the peer lacks count as agreed.
pub(crate) async fn find_common_log_prefix_size(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<TreeSize, CommonPrefixError> {
    let comparable = size.min(head.checkpoint.size);
    if is_prefix_of_peer_head(lifecycle, hub, head, comparable).await? {
        return Ok(size);
    }

    // Binary search: every prefix of a common prefix is common.
    let mut common = 0;
    let mut diverged = comparable.0;
    while diverged - common > 1 {
        let middle = common + (diverged - common) / 2;
        if is_prefix_of_peer_head(lifecycle, hub, head, TreeSize(middle)).await? {
            common = middle
        } else {
            diverged = middle
        }
    }
    Ok(TreeSize(common))
}

/// Whether the first `size` leaves here are a prefix of a peer's verified tree head, which is not smaller.
async fn is_prefix_of_peer_head(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<bool, CommonPrefixError> {
    let checkpoint = &head.checkpoint;
    let local_frontier = lifecycle.store.logs.tree(&lifecycle.log.id)?.frontier_at(size)?;
    if size == TreeSize(0) || size == checkpoint.size {
        return Ok(size == TreeSize(0) || local_frontier.root() == checkpoint.root);
    }

    // The inclusion proof of leaf `size` contains the hashes of the peer's tree over all earlier leaves.
    let index = LeafIndex(size.0);
    let request = PathRequest { log: lifecycle.log.id, index, size: checkpoint.size, root: checkpoint.root };
    let path = lifecycle.network.request_path(hub, request).await.map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    let peer_frontier = path.frontier_before(index, checkpoint).map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    Ok(peer_frontier == local_frontier)
}

/// Why the common prefix is unknown.
#[derive(Debug, Error)]
pub enum CommonPrefixError {
    /// The peer gives no proof.
    #[error("hub `{0}` did not prove how much of this log matches its copy")]
    NoAnswer(HubId),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}
