//! Fetches this hub's own envelopes back from other hubs: after a restore for the recovered leaves, after a repair for
//! whatever is missing.
//!
//! Grants precede their envelopes in the log, so audience keys are recovered first. An envelope that no hub has kept is lost: the
//! log proves only that it was published.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize};
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::{Store, StoreError};

use super::LifecycleService;
use crate::ingest::{self, ArrivalRoute, ReceivedBody, ReceivedEnvelope};
use crate::log::rebuild_queue;
use crate::log::status::RecoveredEnvelopeCounts;
use crate::sync::envelopes::fetch_envelope;

/// Cursor with the range of leaves still to be checked.
const RANGE: &str = "own-log/envelopes";
const LOOK_PERIOD: Duration = Duration::from_secs(3);
const ENTRIES_PER_READ: u64 = 256;

pub(crate) fn want(lifecycle: &LifecycleService, from: TreeSize, to: TreeSize) -> Result<(), StoreError> {
    note(&lifecycle.store, from.0..to.0)?;
    lifecycle.log.state.envelopes.notify_one();
    Ok(())
}

/// Records leaves whose envelopes the running node should fetch.
pub fn note(store: &Store, leaves: Range<u64>) -> Result<(), StoreError> {
    // An empty range is finished, and must not widen the new one.
    let (first, end) = range(store)?.filter(|(first, end)| first < end).unwrap_or((leaves.start, leaves.end));
    set_range(store, first.min(leaves.start), end.max(leaves.end))
}

/// The result of the last pass, or an empty result if there is nothing to fetch.
pub fn found(lifecycle: &LifecycleService) -> Result<Option<RecoveredEnvelopeCounts>, StoreError> {
    let is_over = range(&lifecycle.store)?.is_none_or(|(first, end)| first >= end);
    Ok(lifecycle.log.state.found.lock().or_else(|| is_over.then(RecoveredEnvelopeCounts::default)))
}

/// Fetches while the node runs. Each hub is asked once per range, when it is connected.
pub async fn run(lifecycle: Arc<LifecycleService>) {
    let mut asked = BTreeSet::new();
    loop {
        if tokio::time::timeout(LOOK_PERIOD, lifecycle.log.state.envelopes.notified()).await.is_ok() {
            asked.clear();
        }
        let connected: BTreeSet<HubId> = lifecycle.network.peers().iter().map(|peer| peer.hub).collect();
        if connected.is_subset(&asked) {
            continue;
        }
        match range(&lifecycle.store) {
            Ok(Some((first, end))) if first < end => {
                asked.extend(connected);
                if let Err(error) = pass(&lifecycle, first..end, &asked).await {
                    tracing::error!(%error, "cannot recover published objects from peers yet");
                    // Ask all hubs again: a gap in the leaves may be filled by then.
                    asked.clear();
                }
            }
            Ok(_) => {}
            Err(error) => tracing::error!(%error, "the range of recovered leaves cannot be read"),
        }
    }
}

/// One pass over a range. Missing envelopes are retried until every active hub has been asked.
async fn pass(
    lifecycle: &Arc<LifecycleService>,
    leaves: Range<u64>,
    asked: &BTreeSet<HubId>,
) -> Result<(), StoreError> {
    let mut back = 0;
    let mut missing = Vec::new();
    let mut at = leaves.start;
    while at < leaves.end {
        let entries = lifecycle.store.logs.entries(&lifecycle.log.id, at..leaves.end.min(at + ENTRIES_PER_READ))?;
        if entries.is_empty() {
            break;
        }
        for (index, entry) in (at..).map(LeafIndex).zip(&entries) {
            let wire = entry.header.as_deref();
            let header = wire
                .and_then(|wire| EnvelopeHeader::from_wire(wire, &lifecycle.log.consortium, &lifecycle.log.id).ok());
            let Some(header) = header else { continue };
            if is_whole(lifecycle, index, &header)? {
                back += 1;
                continue;
            }
            if !take_back(lifecycle, &header).await? {
                missing.push(index);
                continue;
            }
            let body = ReceivedBody::Kept(header.digest(), header.terms().layout().body_bytes());
            let arrival = ArrivalRoute::Stored;
            let received = ReceivedEnvelope { log: lifecycle.log.id, index, leaf: entry.leaf, header, body, arrival };
            match cresset_tasks::block_in_place(|| ingest::take(&lifecycle.sync.ingest, received)) {
                Err(error) if error.is_damaged_copy() => {
                    tracing::warn!(%index, %error, "an envelope of this log is damaged here");
                    missing.push(index);
                }
                Err(error) => {
                    tracing::warn!(%index, %error, "cannot decrypt an envelope of this log");
                    back += 1;
                }
                Ok(_) => back += 1,
            }
        }
        at += entries.len() as u64;
    }
    cresset_tasks::block_in_place(|| rebuild_queue::push(&lifecycle.log, &lifecycle.log.id, leaves.clone()))?;

    let others_may_have_it =
        lifecycle.membership.snapshot().active().iter().any(|hub| hub.id != lifecycle.me && !asked.contains(&hub.id));
    let next = missing.first().filter(|_| others_may_have_it).map_or(leaves.end, |index| index.0);
    // The range may have grown meanwhile.
    let end = range(&lifecycle.store)?.map_or(leaves.end, |(_, end)| end.max(leaves.end));
    let found = RecoveredEnvelopeCounts { back, missing: missing.len() as u64 };
    tracing::info!(?found, "finished searching for the envelopes of recovered leaves");
    // Set before the range, so that a reader who sees an empty range finds the result.
    *lifecycle.log.state.found.lock() = Some(found);
    set_range(&lifecycle.store, next, end)
}

/// Whether a leaf's envelope, opening, and object or key are all stored.
fn is_whole(lifecycle: &LifecycleService, index: LeafIndex, header: &EnvelopeHeader) -> Result<bool, StoreError> {
    let digest = header.digest();
    match lifecycle.store.envelopes.status(&digest)?.map(|standing| standing.holding) {
        // Erased on purpose.
        Some(EnvelopeRetention::Erased) => return Ok(true),
        Some(_) if lifecycle.store.envelopes.holds_envelope(&digest)? => {}
        _ => return Ok(false),
    }
    let opening = lifecycle.store.logs.opening(&lifecycle.log.id, index)?;
    Ok(opening.is_some_and(|opening| ingest::is_held(&lifecycle.sync.ingest, index, header, &opening)))
}

/// Fetches an envelope from the first hub that has it, unless it is on disk. Returns whether it is here.
async fn take_back(lifecycle: &Arc<LifecycleService>, header: &EnvelopeHeader) -> Result<bool, StoreError> {
    let digest = header.digest();
    if lifecycle.store.envelopes.holds_envelope(&digest)? {
        if lifecycle.store.envelopes.status(&digest)?.is_none()
            && let Some(body) = lifecycle.store.envelopes.envelope(&digest)?
        {
            lifecycle.store.envelopes.take_back_envelope(&digest, body.into())?;
        }
        return Ok(true);
    }
    for peer in lifecycle.network.peers().into_iter().filter(|peer| !peer.limited) {
        match fetch_envelope(&lifecycle.sync, peer.hub, header).await {
            Ok(Some(body)) => {
                return match cresset_tasks::block_in_place(|| {
                    lifecycle.store.envelopes.take_back_envelope(&digest, body)
                }) {
                    Ok(()) => Ok(true),
                    Err(StoreError::Erased) => Ok(false),
                    Err(error) => Err(error),
                };
            }
            Ok(None) => tracing::warn!(hub = %peer.hub, "a hub sent the wrong envelope"),
            Err(error) => tracing::debug!(hub = %peer.hub, %error, "cannot fetch an envelope"),
        }
    }
    Ok(false)
}

fn range(store: &Store) -> Result<Option<(u64, u64)>, StoreError> {
    let bytes = store.cursors.cursor(RANGE)?;
    let halves = bytes.as_deref().and_then(|bytes| Some((bytes.first_chunk::<8>()?, bytes.last_chunk::<8>()?)));
    Ok(halves.map(|(first, end)| (u64::from_be_bytes(*first), u64::from_be_bytes(*end))))
}

fn set_range(store: &Store, first: u64, end: u64) -> Result<(), StoreError> {
    store.cursors.set_cursor(RANGE, &[first.to_be_bytes(), end.to_be_bytes()].concat())
}
