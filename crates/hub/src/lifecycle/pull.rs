//! Pulls the local log back from peers after a restore, without a restart.
//!
//! The writer is paused and its unsigned leaves are queued again. The missing leaves are fetched in packages and verified against a
//! tree head with both signatures. A new writer then asks the peers again, and the process repeats if the log has grown.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{EntriesRequest, RequestError};
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize};
use cresset_protocol::limits::ENTRIES_REQUEST_LEAVES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::package::{Package, PackageError};
use cresset_protocol::log::writer::answers_needed;
use cresset_provenance::restored::OWN_LOG_LOST as LOST;
use cresset_provenance::{Store, StoreError};
use thiserror::Error;

use super::{LifecycleService, own_envelopes};
use crate::lifecycle::common_prefix::{self, CommonPrefixError};
use crate::log::erasures;
use crate::log::status::LogStatus;
use crate::policy;
use crate::sync::gate;

/// After this time the next hub is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(3);
/// Tolerated clock skew when deciding whether a tree head was signed while this node ran.
const CLOCK_SKEW_S: u64 = 5;

/// Records that this disk lost the whole log: it counts as complete only after enough hubs have answered.
pub(crate) fn mark_lost(store: &Store) -> Result<(), StoreError> {
    store.cursors.set_cursor(LOST, &[1])
}

/// Whether the log must be pulled back before anything is signed.
pub fn is_wanted(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    Ok(is_lost(lifecycle)? || lifecycle.store.is_incomplete(&lifecycle.log.id)?)
}

/// Recovers the log whenever the start-up check finds that a peer has more of it.
pub async fn run(lifecycle: Arc<LifecycleService>) {
    loop {
        lifecycle.log.state.behind.notified().await;
        cresset_tasks::block_in_place(|| lifecycle.log.writer.pause());
        if !recover(&lifecycle).await {
            return;
        }
        // Discard duplicate notifications. The new writer asks all peers again.
        let _ = tokio::time::timeout(Duration::ZERO, lifecycle.log.state.behind.notified()).await;
        match lifecycle.log.data_dir.awaits_next_generation() {
            Ok(false) => {}
            Ok(true) => {
                lifecycle.log.state.set(LogStatus::Ending);
                continue;
            }
            Err(error) => {
                tracing::error!(%error, "cannot determine whether this log has ended; signing stays stopped");
                continue;
            }
        }
        match cresset_tasks::block_in_place(|| lifecycle.log.writer.resume()) {
            Ok(()) => lifecycle.log.state.set(LogStatus::Writer),
            Err(error) => {
                tracing::error!(%error, "the log is recovered, but its writer does not start; retrying");
                tokio::time::sleep(RETRY).await;
                lifecycle.log.state.behind.notify_one();
            }
        }
    }
}

/// Retries until the log is complete or has ended. False if another node signs it, which an operator must resolve.
async fn recover(lifecycle: &Arc<LifecycleService>) -> bool {
    while !matches!(lifecycle.log.data_dir.awaits_next_generation(), Ok(true)) {
        match attempt(lifecycle).await {
            Ok(()) => return true,
            Err(PullError::SecondNode(size)) => {
                tracing::error!(
                    size = size.0,
                    "another node signs this log with the same keys; this one signs no more"
                );
                lifecycle.log.state.set(LogStatus::SecondNode { size });
                return false;
            }
            Err(PullError::Diverged { hub, size }) => {
                tracing::error!(%hub, size = size.0, "a peer holds another history of this log; nothing is signed");
                lifecycle.log.state.set(LogStatus::Diverged { hub, size });
            }
            Err(error) => {
                tracing::warn!(%error, "this log is not complete yet; trying again");
                progress(lifecycle, Some(error.to_string()));
            }
        }
        tokio::time::sleep(RETRY).await;
    }
    true
}

async fn attempt(lifecycle: &Arc<LifecycleService>) -> Result<(), PullError> {
    let aside = cresset_tasks::block_in_place(|| lifecycle.store.set_aside_unsigned(&lifecycle.log.id))?;
    if aside > 0 {
        tracing::info!(leaves = aside, "requeued the unsigned leaves");
    }
    let first = lifecycle.store.logs.log_size(&lifecycle.log.id)?;
    erasures::rewind_cursors(&lifecycle.log, first)?;
    let (answers, heads) = heads(lifecycle).await;
    if is_lost(lifecycle)? {
        let needed = answers_needed(lifecycle.membership.snapshot().active().len());
        match heads.first() {
            _ if answers < needed => return Err(PullError::TooFewAnswers { answers, needed }),
            None => return Err(PullError::Gone),
            Some(_) => {}
        }
    }
    if let Some((_, newest)) = heads.first().filter(|(_, head)| head.checkpoint.size > known(lifecycle)) {
        if newest.timestamp.0 > lifecycle.log.state.since().0.saturating_add(CLOCK_SKEW_S) {
            return Err(PullError::SecondNode(newest.checkpoint.size));
        }
        let holders = heads.iter().filter(|(_, head)| head.checkpoint == newest.checkpoint).map(|(hub, _)| *hub);
        if let Some(hub) = contradicted(lifecycle, holders, newest, known(lifecycle).min(first)).await? {
            return Err(PullError::Diverged { hub, size: newest.checkpoint.size });
        }
        // Stored before use, so that no shorter log counts as complete later.
        let head = lifecycle.sync.stored_head(&lifecycle.log.id, newest).ok_or(PullError::NobodyAhead)?;
        cresset_tasks::block_in_place(|| lifecycle.store.logs.commit_head(&lifecycle.log.id, &head))?;
    }
    progress(lifecycle, None);
    let mut fault = PullError::NobodyAhead;
    for (hub, head) in heads {
        match fetch(lifecycle, hub, &head).await {
            Ok(()) if lifecycle.store.logs.log_size(&lifecycle.log.id)? >= known(lifecycle) => break,
            Ok(()) => {}
            Err(error) => fault = error,
        }
    }
    if cresset_tasks::block_in_place(|| lifecycle.store.is_incomplete(&lifecycle.log.id))? {
        return Err(fault);
    }
    lifecycle.store.cursors.set_cursor(LOST, &[])?;
    cresset_tasks::block_in_place(|| erasures::apply(&lifecycle.log))?;
    let settled = cresset_tasks::block_in_place(|| lifecycle.store.settle_queue(&lifecycle.log.id))?;
    cresset_tasks::block_in_place(|| policy::on_log_recovered(&lifecycle.publisher.policy))?;
    let held = lifecycle.store.logs.log_size(&lifecycle.log.id)?;
    tracing::info!(from = first.0, to = held.0, ?settled, "recovered this hub's log from peers");
    own_envelopes::want(lifecycle, first, held)?;
    Ok(())
}

/// The hub, if any, whose tree head does not extend the first `size` local leaves. A hub without a proof is skipped.
async fn contradicted(
    lifecycle: &Arc<LifecycleService>,
    holders: impl Iterator<Item = HubId>,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<Option<HubId>, PullError> {
    let mut refused = PullError::NobodyAhead;
    for hub in holders {
        match common_prefix::agrees(lifecycle, hub, head, size).await {
            Ok(agrees) => return Ok((!agrees).then_some(hub)),
            Err(error) => refused = error.into(),
        }
    }
    Err(refused)
}

fn is_lost(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    Ok(lifecycle.store.cursors.cursor(LOST)?.is_some_and(|mark| !mark.is_empty()))
}

/// How many connected peers answered, and their verified tree heads of this log, largest first.
async fn heads(lifecycle: &Arc<LifecycleService>) -> (usize, Vec<(HubId, SignedCheckpoint)>) {
    let mut answers = 0;
    let mut heads = Vec::new();
    for peer in lifecycle.network.peers().into_iter().filter(|peer| !peer.limited) {
        match gate::head_at(&lifecycle.sync, peer.hub).await {
            Ok(head) => {
                answers += 1;
                heads.extend(head.map(|head| (peer.hub, head)));
            }
            Err(error) => tracing::debug!(hub = %peer.hub, %error, "cannot get a peer's checkpoint of this log"),
        }
    }
    // Newest keys first: a tree head signed with old keys must not outrank them.
    let since = |head: &SignedCheckpoint| {
        let directory = lifecycle.membership.snapshot().directory.clone();
        let periods = directory.log(&lifecycle.log.id)?.key_periods().iter();
        periods.rev().find(|period| period.covers(head.timestamp)).map(|period| period.from)
    };
    heads.sort_by_key(|(_, head)| std::cmp::Reverse((since(head), head.checkpoint.size)));
    (answers, heads)
}

/// Fetches the leaves that a peer has and this disk lacks.
async fn fetch(lifecycle: &Arc<LifecycleService>, hub: HubId, head: &SignedCheckpoint) -> Result<(), PullError> {
    loop {
        let from = lifecycle.store.logs.log_size(&lifecycle.log.id)?;
        if from >= head.checkpoint.size {
            return Ok(());
        }
        let to = LeafIndex(head.checkpoint.size.0.min(from.0.saturating_add(ENTRIES_REQUEST_LEAVES_MAX)));
        let request = EntriesRequest { log: lifecycle.log.id, from: LeafIndex(from.0), to, head: head.checkpoint.size };
        let mut packages = lifecycle.network.fetch_entries(hub, request).await?;
        let given = async {
            while let Some(bytes) = packages.next().await? {
                cresset_tasks::block_in_place(|| commit(lifecycle, hub, head, &bytes))?;
                progress(lifecycle, None);
            }
            Ok::<_, PullError>(())
        };
        tokio::time::timeout(REQUEST_TIMEOUT, given).await.unwrap_or(Err(PullError::Slow(hub)))?;
        if lifecycle.store.logs.log_size(&lifecycle.log.id)? == from {
            return Err(PullError::GaveNothing(hub));
        }
    }
}

/// Verifies one package against the leaves here and the tree head, and stores it.
fn commit(lifecycle: &LifecycleService, hub: HubId, head: &SignedCheckpoint, bytes: &[u8]) -> Result<(), PullError> {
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
fn known(lifecycle: &LifecycleService) -> TreeSize {
    lifecycle.store.logs.head(&lifecycle.log.id).ok().flatten().map_or(TreeSize(0), |head| head.head.size)
}

fn progress(lifecycle: &LifecycleService, trouble: Option<String>) {
    let held = lifecycle.store.logs.log_size(&lifecycle.log.id).unwrap_or_default();
    lifecycle.log.state.set(LogStatus::PullingBack { held, of: known(lifecycle).max(held), trouble });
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
