//! Pulls this hub's own log back from its peers after its disk was restored, without a restart.
//!
//! The writer is paused, what it never signed is queued again, the missing leaves are fetched in packages and verified
//! against a head with both signatures, and a new writer starts from there. Its gate asks the peers again: if the log grew
//! meanwhile, all of this repeats.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{EntriesRequest, RequestError};
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize};
use cresset_protocol::limits::ENTRIES_REQUEST_LEAVES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::package::{Package, PackageError};
use cresset_protocol::log::writer::{Head, answers_needed};
use cresset_provenance::logs::StoredHead;
use cresset_provenance::restored::OWN_LOG_LOST as LOST;
use cresset_provenance::{Store, StoreError};
use thiserror::Error;

use super::shared::{self, SharedFault};
use super::standing::Standing;
use super::{envelopes, erasures, gate};
use crate::parts::Parts;
use crate::policy;

/// A hub that takes longer for the leaves of one request is left for the next one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause after an attempt that did not complete the log.
const RETRY: Duration = Duration::from_secs(3);
/// Clocks of two machines may differ by this much before a head counts as signed while this node ran.
const CLOCK_SKEW_S: u64 = 5;

/// Notes that this disk lost the log altogether: it is complete only once enough hubs were asked.
pub(crate) fn mark_lost(store: &Store) -> Result<(), StoreError> {
    store.set_cursor(LOST, &[1])
}

/// Whether the log has to come back before anything is signed.
pub(crate) fn is_wanted(parts: &Parts) -> Result<bool, StoreError> {
    Ok(is_lost(parts)? || parts.store.is_incomplete(&parts.log)?)
}

/// Waits for the gate to find a peer ahead, for as long as the node runs.
pub(crate) async fn run(parts: Arc<Parts>) {
    loop {
        parts.own_log.behind.notified().await;
        tokio::task::block_in_place(|| parts.writer.pause());
        if !recover(&parts).await {
            return;
        }
        // Several peers told the same; the new writer asks them all again.
        let _ = tokio::time::timeout(Duration::ZERO, parts.own_log.behind.notified()).await;
        match parts.home.awaits_next_generation() {
            Ok(false) => {}
            Ok(true) => {
                parts.own_log.set(Standing::Ending);
                continue;
            }
            Err(error) => {
                tracing::error!(%error, "it cannot be told whether this log has ended; nothing is signed");
                continue;
            }
        }
        match tokio::task::block_in_place(|| parts.writer.resume()) {
            Ok(()) => parts.own_log.set(Standing::Writer),
            Err(error) => {
                tracing::error!(%error, "the log is back, but its writer does not start; trying again");
                tokio::time::sleep(RETRY).await;
                parts.own_log.behind.notify_one();
            }
        }
    }
}

/// Tries until the log is complete, or has ended; false if another node signs it, which only people can end.
async fn recover(parts: &Arc<Parts>) -> bool {
    while !matches!(parts.home.awaits_next_generation(), Ok(true)) {
        match attempt(parts).await {
            Ok(()) => return true,
            Err(PullError::SecondNode(size)) => {
                tracing::error!(
                    size = size.0,
                    "another node signs this log with the same keys; this one signs no more"
                );
                parts.own_log.set(Standing::SecondNode { size });
                return false;
            }
            Err(PullError::Diverged { hub, size }) => {
                tracing::error!(%hub, size = size.0, "a peer holds another history of this log; nothing is signed");
                parts.own_log.set(Standing::Diverged { hub, size });
            }
            Err(error) => {
                tracing::warn!(%error, "this log is not complete yet; trying again");
                progress(parts, Some(error.to_string()));
            }
        }
        tokio::time::sleep(RETRY).await;
    }
    true
}

async fn attempt(parts: &Arc<Parts>) -> Result<(), PullError> {
    let aside = tokio::task::block_in_place(|| parts.store.set_aside_unsigned(&parts.log))?;
    if aside > 0 {
        tracing::info!(leaves = aside, "what was never signed is queued again");
    }
    let first = parts.store.log_size(&parts.log)?;
    erasures::look_again_from(parts, first)?;
    let (answers, heads) = heads(parts).await;
    if is_lost(parts)? {
        let needed = answers_needed(parts.membership.snapshot().active().len());
        match heads.first() {
            _ if answers < needed => return Err(PullError::TooFewAnswers { answers, needed }),
            None => return Err(PullError::Gone),
            Some(_) => {}
        }
    }
    if let Some((_, newest)) = heads.first().filter(|(_, head)| head.checkpoint.size > known(parts)) {
        if newest.timestamp.0 > parts.own_log.since().0.saturating_add(CLOCK_SKEW_S) {
            return Err(PullError::SecondNode(newest.checkpoint.size));
        }
        let holders = heads.iter().filter(|(_, head)| head.checkpoint == newest.checkpoint).map(|(hub, _)| *hub);
        if let Some(hub) = contradicted(parts, holders, newest, known(parts).min(first)).await? {
            return Err(PullError::Diverged { hub, size: newest.checkpoint.size });
        }
        // Stored before it is used: whoever is connected later, no smaller log is complete.
        let head = stored_head(parts, newest).ok_or(PullError::NobodyAhead)?;
        tokio::task::block_in_place(|| parts.store.commit_head(&parts.log, &head))?;
    }
    progress(parts, None);
    let mut fault = PullError::NobodyAhead;
    for (hub, head) in heads {
        match fetch(parts, hub, &head).await {
            Ok(()) if parts.store.log_size(&parts.log)? >= known(parts) => break,
            Ok(()) => {}
            Err(error) => fault = error,
        }
    }
    if tokio::task::block_in_place(|| parts.store.is_incomplete(&parts.log))? {
        return Err(fault);
    }
    parts.store.set_cursor(LOST, &[])?;
    tokio::task::block_in_place(|| erasures::apply(parts))?;
    let settled = tokio::task::block_in_place(|| parts.store.settle_queue(&parts.log))?;
    tokio::task::block_in_place(|| policy::log_is_back(parts))?;
    let held = parts.store.log_size(&parts.log)?;
    tracing::info!(from = first.0, to = held.0, ?settled, "this log is back from peers");
    envelopes::want(parts, first, held)?;
    Ok(())
}

/// Who holds a head that the first `size` leaves here are no part of, if anybody does. One holder that proves nothing keeps no other
/// from doing so.
async fn contradicted(
    parts: &Arc<Parts>,
    holders: impl Iterator<Item = HubId>,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<Option<HubId>, PullError> {
    let mut refused = PullError::NobodyAhead;
    for hub in holders {
        match shared::agrees(parts, hub, head, size).await {
            Ok(agrees) => return Ok((!agrees).then_some(hub)),
            Err(error) => refused = error.into(),
        }
    }
    Err(refused)
}

fn is_lost(parts: &Parts) -> Result<bool, StoreError> {
    Ok(parts.store.cursor(LOST)?.is_some_and(|mark| !mark.is_empty()))
}

/// How many connected peers answered, and their verified heads of this log, largest first.
async fn heads(parts: &Arc<Parts>) -> (usize, Vec<(HubId, SignedCheckpoint)>) {
    let (mut answers, mut heads) = (0, Vec::new());
    for peer in parts.network.peers().into_iter().filter(|peer| !peer.limited) {
        match gate::head_at(parts, peer.hub).await {
            Ok(head) => {
                answers += 1;
                heads.extend(head.map(|head| (peer.hub, head)));
            }
            Err(error) => tracing::debug!(hub = %peer.hub, %error, "a peer did not tell its head of this log"),
        }
    }
    // The newest keys first: what somebody signed with old ones does not count against them.
    let since = |head: &SignedCheckpoint| {
        let directory = parts.membership.snapshot().directory.clone();
        let periods = directory.log(&parts.log)?.key_periods().iter();
        periods.rev().find(|period| period.covers(head.timestamp)).map(|period| period.from)
    };
    heads.sort_by_key(|(_, head)| std::cmp::Reverse((since(head), head.checkpoint.size)));
    (answers, heads)
}

/// Fetches everything that a peer has beyond this disk.
async fn fetch(parts: &Arc<Parts>, hub: HubId, head: &SignedCheckpoint) -> Result<(), PullError> {
    loop {
        let from = parts.store.log_size(&parts.log)?;
        if from >= head.checkpoint.size {
            return Ok(());
        }
        let to = head.checkpoint.size.0.min(from.0.saturating_add(ENTRIES_REQUEST_LEAVES_MAX));
        let request =
            EntriesRequest { log: parts.log, from: LeafIndex(from.0), to: LeafIndex(to), head: head.checkpoint.size };
        let mut packages = parts.network.fetch_entries(hub, request).await?;
        let given = async {
            while let Some(bytes) = packages.next().await? {
                tokio::task::block_in_place(|| commit(parts, hub, head, &bytes))?;
                progress(parts, None);
            }
            Ok::<_, PullError>(())
        };
        tokio::time::timeout(REQUEST_TIMEOUT, given).await.unwrap_or(Err(PullError::Slow(hub)))?;
        if parts.store.log_size(&parts.log)? == from {
            return Err(PullError::GaveNothing(hub));
        }
    }
}

/// Verifies one package against the leaves here and the head, and stores it.
fn commit(parts: &Parts, hub: HubId, head: &SignedCheckpoint, bytes: &[u8]) -> Result<(), PullError> {
    let frontier = parts.store.frontier(&parts.log)?;
    let package = Package::decode(bytes)?;
    let verified = package.verify(&parts.consortium, &parts.log, &frontier, &head.checkpoint).map_err(|error| {
        match error {
            // Leaves that do not lead to a signed head: either they are not the log's, or what is here is not.
            PackageError::Merkle(_) => PullError::Diverged { hub, size: head.checkpoint.size },
            error => error.into(),
        }
    })?;
    let entries: Vec<Entry> = verified.entries.into_iter().map(|entry| entry.into_entry()).collect();
    parts.store.commit_mirror(&parts.log, LeafIndex(frontier.size().0), &entries, None, &[])?;
    Ok(())
}

fn stored_head(parts: &Parts, checkpoint: &SignedCheckpoint) -> Option<StoredHead> {
    let directory = parts.membership.snapshot().directory.clone();
    let keys = directory.log(&parts.log)?.keys_at(checkpoint.timestamp)?.clone();
    let head = Head { size: checkpoint.checkpoint.size, root: checkpoint.checkpoint.root };
    Some(StoredHead { head, timestamp: checkpoint.timestamp, note: checkpoint.to_note(&keys) })
}

/// Size of the newest verified head, whether its leaves are here or not.
fn known(parts: &Parts) -> TreeSize {
    parts.store.head(&parts.log).ok().flatten().map_or(TreeSize(0), |head| head.head.size)
}

fn progress(parts: &Parts, trouble: Option<String>) {
    let held = parts.store.log_size(&parts.log).unwrap_or_default();
    parts.own_log.set(Standing::PullingBack { held, of: known(parts).max(held), trouble });
}

/// Why the log is not complete yet.
#[derive(Debug, Error)]
enum PullError {
    #[error("hub `{0}` gives leaves too slowly")]
    Slow(HubId),
    #[error("no connected hub holds the missing leaves")]
    NobodyAhead,
    #[error("{answers} of {needed} hubs have said how large it was")]
    TooFewAnswers { answers: usize, needed: usize },
    #[error("no hub has any of it; it needs a new generation")]
    Gone,
    #[error("hub `{0}` gave no leaves")]
    GaveNothing(HubId),
    #[error("hub `{hub}` holds another history at size {size}")]
    Diverged { hub: HubId, size: TreeSize },
    #[error("another node signed size {0} while this one ran")]
    SecondNode(TreeSize),
    #[error("a package of this log is refused")]
    Package(#[from] PackageError),
    #[error(transparent)]
    Shared(#[from] SharedFault),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
