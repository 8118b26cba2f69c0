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
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, TreeSize};
use cresset_protocol::log::leaf::Leaf;
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::{SpooledBytes, Store, StoreError};
use cresset_tasks::block_in_place;

use super::LifecycleService;
use crate::ingest::{self, ArrivalRoute, ReceivedBody, ReceivedEnvelope};
use crate::jobs::{Job, Next, Wake};
use crate::log::rebuild_queue;
use crate::log::status::RecoveredEnvelopeCounts;
use crate::sync::envelopes::fetch_envelope;
use crate::tables::Table;

const LOOK_PERIOD: Duration = Duration::from_secs(3);

/// Stores where a recovery of the log begins, unless an unfinished attempt began earlier. Otherwise a retry or a
/// restart would never look for the envelopes of the leaves that the first attempt fetched.
pub(super) fn mark_recovery_start(lifecycle: &LifecycleService, log_size: TreeSize) -> Result<(), StoreError> {
    if load_recovery_start(lifecycle)?.is_some_and(|start| start <= log_size.0) {
        return Ok(());
    }
    Table::RecoveryStarts.open(&lifecycle.store).set_number(lifecycle.log.id, log_size.0)
}

/// The first leaf of a recovery whose envelopes are not scheduled yet.
pub(super) fn load_recovery_start(lifecycle: &LifecycleService) -> Result<Option<u64>, StoreError> {
    Table::RecoveryStarts.open(&lifecycle.store).get_number(lifecycle.log.id)
}

/// Schedules the envelopes of all leaves from the start of the recovery up to `log_size`.
pub(super) fn schedule_lost_envelope_fetch(lifecycle: &LifecycleService, log_size: TreeSize) -> Result<(), StoreError> {
    let start = load_recovery_start(lifecycle)?.unwrap_or(0);
    add_pending_leaves(&lifecycle.store, start..log_size.0)?;
    Table::RecoveryStarts.open(&lifecycle.store).remove(lifecycle.log.id)?;

    lifecycle.log.state.envelopes.notify_one();
    Ok(())
}

/// Records leaves whose envelopes the running node should fetch.
pub fn add_pending_leaves(store: &Store, leaves: Range<u64>) -> Result<(), StoreError> {
    // An empty range is finished, and must not widen the new one.
    let (first, end) =
        load_pending_range(store)?.filter(|(first, end)| first < end).unwrap_or((leaves.start, leaves.end));
    save_pending_range(store, first.min(leaves.start), end.max(leaves.end))
}

/// The result of the last pass, or an empty result if there is nothing to fetch.
pub fn last_envelope_recovery_counts(
    lifecycle: &LifecycleService,
) -> Result<Option<RecoveredEnvelopeCounts>, StoreError> {
    let is_over = load_pending_range(&lifecycle.store)?.is_none_or(|(first, end)| first >= end);
    let last_result = *lifecycle.log.state.recovered_envelopes.lock();
    if last_result.is_none() && is_over {
        return Ok(Some(RecoveredEnvelopeCounts::default()));
    }
    Ok(last_result)
}

/// Fetches this hub's lost envelopes from peers while the node runs. Each hub is asked once for each pending range
/// of leaves, when it is connected.
pub async fn run_envelope_recovery(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    let mut job = job.woken_by(&lifecycle.log.state.envelopes);
    let mut queried_hubs = BTreeSet::new();
    loop {
        let has_new_range = job.wait(Next::NoticeOrAfter(LOOK_PERIOD)).await == Wake::Notice;
        if has_new_range {
            queried_hubs.clear();
        }

        let outcome = recover_pending_range(&lifecycle, &mut queried_hubs).await;
        job.record(outcome);
    }
}

/// Tries to recover the pending range of leaves if a connected hub is not among `queried_hubs` yet, and adds it.
async fn recover_pending_range(
    lifecycle: &Arc<LifecycleService>,
    queried_hubs: &mut BTreeSet<HubId>,
) -> Result<(), StoreError> {
    let connected: BTreeSet<HubId> = lifecycle.network.peers().iter().map(|peer| peer.hub).collect();
    if connected.is_subset(queried_hubs) {
        return Ok(());
    }
    let Some((first, end)) = load_pending_range(&lifecycle.store)?.filter(|(first, end)| first < end) else {
        return Ok(());
    };

    queried_hubs.extend(connected);
    let outcome = recover_envelopes_and_save_progress(lifecycle, first..end, queried_hubs).await;
    if outcome.is_err() {
        // Ask all hubs again: a gap in the leaves may be filled by then.
        queried_hubs.clear();
    }
    outcome
}

/// Tries once to recover the envelope of each of `leaves`, and stores which of them are left for the next attempt.
///
/// After a restore, the hub has its log entries (leaves) back, but not their encrypted content (envelopes), which
/// other hubs may have kept. `queried_hubs` are those that have been asked so far.
async fn recover_envelopes_and_save_progress(
    lifecycle: &Arc<LifecycleService>,
    leaves: Range<u64>,
    queried_hubs: &BTreeSet<HubId>,
) -> Result<(), StoreError> {
    let (recovered, missing) = recover_envelopes(lifecycle, &leaves).await?;

    // Have the database rows that derive from these entries rebuilt in the background.
    block_in_place(|| rebuild_queue::enqueue_own_leaves(&lifecycle.log, &lifecycle.log.id, leaves.clone()))?;

    // If an active hub has not been asked yet, the next attempt starts at the first missing envelope. Otherwise the
    // search is over.
    let others_may_have_it = has_unasked_hub(lifecycle, queried_hubs);
    let next = match missing.first() {
        Some(index) if others_may_have_it => index.0,
        _ => leaves.end,
    };
    // The range may have grown meanwhile.
    let end = load_pending_range(&lifecycle.store)?.map_or(leaves.end, |(_, end)| end.max(leaves.end));

    let found = RecoveredEnvelopeCounts { back: recovered, missing: missing.len() as u64 };
    tracing::info!(?found, "finished searching for the envelopes of recovered leaves");
    // Set before the range, so that a reader who sees an empty range finds the result.
    *lifecycle.log.state.recovered_envelopes.lock() = Some(found);
    save_pending_range(&lifecycle.store, next, end)
}

/// Whether some other active hub is not among `queried_hubs`.
fn has_unasked_hub(lifecycle: &LifecycleService, queried_hubs: &BTreeSet<HubId>) -> bool {
    let snapshot = lifecycle.membership.snapshot();
    snapshot.active_hubs().iter().any(|hub| hub.id != lifecycle.me && !queried_hubs.contains(&hub.id))
}

/// Tries to recover the envelope (encrypted content) of each log entry in `leaves`. Returns how many are back, and
/// which are missing.
///
/// After a restore from backup, this hub's log names objects whose content it no longer has. Other hubs may still
/// hold copies.
async fn recover_envelopes(
    lifecycle: &Arc<LifecycleService>,
    leaves: &Range<u64>,
) -> Result<(u64, Vec<LeafIndex>), StoreError> {
    let log = &lifecycle.log;
    let mut recovered = 0;
    let mut missing = Vec::new();

    for entry in lifecycle.store.logs.scan_entries(&log.id, leaves.start..leaves.end.min(log.size()?.0)) {
        let (index, entry) = entry?;

        // Only an entry with a readable header has an envelope to look for.
        let Some(wire) = entry.header.as_deref() else { continue };
        let Ok(header) = EnvelopeHeader::from_wire(wire, &log.consortium, &log.id) else { continue };

        if recover_envelope(lifecycle, index, entry.leaf, header).await? {
            recovered += 1;
        } else {
            missing.push(index);
        }
    }
    Ok((recovered, missing))
}

/// Fetches the envelope of one leaf if necessary, and stores its content. Returns whether the envelope is back.
///
/// A leaf is an entry of this hub's log, and its envelope is the encrypted content that the entry commits to.
/// `false` means that an intact copy is still missing.
async fn recover_envelope(
    lifecycle: &Arc<LifecycleService>,
    index: LeafIndex,
    leaf: Leaf,
    header: EnvelopeHeader,
) -> Result<bool, StoreError> {
    // Nothing to do if the content is here. Otherwise get the encrypted bytes, from a peer if need be.
    if is_fully_stored(lifecycle, index, &header)? {
        return Ok(true);
    }
    if !ensure_envelope_stored(lifecycle, &header).await? {
        return Ok(false);
    }

    // Decrypt and store it with the same code as an envelope from another hub. `Kept` points to the bytes that are
    // now in the store.
    let body = ReceivedBody::Kept(header.digest(), header.terms().layout().body_bytes());
    let arrival = ArrivalRoute::Stored;
    let received = ReceivedEnvelope { log: lifecycle.log.id, index, leaf, header, body, arrival };

    match block_in_place(|| ingest::receive_envelope(&lifecycle.sync.ingest, received)) {
        Ok(_) => Ok(true),
        Err(error) if error.is_damaged_copy() => {
            tracing::warn!(%index, %error, "an envelope of this log is damaged here");
            Ok(false)
        }
        // Another copy would fail in the same way, so the search for it ends.
        Err(error) => {
            tracing::warn!(%index, %error, "cannot decrypt an envelope of this log");
            Ok(true)
        }
    }
}

/// Whether a leaf's envelope, opening, and object or key are all stored.
fn is_fully_stored(
    lifecycle: &LifecycleService,
    index: LeafIndex,
    header: &EnvelopeHeader,
) -> Result<bool, StoreError> {
    let digest = header.digest();
    match lifecycle.store.envelopes.status(&digest)?.map(|standing| standing.holding) {
        // Erased on purpose.
        Some(EnvelopeRetention::Erased) => return Ok(true),
        Some(_) if lifecycle.store.envelopes.holds_envelope(&digest)? => {}
        _ => return Ok(false),
    }

    let opening = lifecycle.store.logs.opening(&lifecycle.log.id, index)?;
    Ok(opening.is_some_and(|opening| ingest::is_content_stored(&lifecycle.sync.ingest, index, header, &opening)))
}

/// Fetches an envelope from the first hub that has it, unless it is on disk. Returns whether it is here.
async fn ensure_envelope_stored(
    lifecycle: &Arc<LifecycleService>,
    header: &EnvelopeHeader,
) -> Result<bool, StoreError> {
    let digest = header.digest();
    if lifecycle.store.envelopes.holds_envelope(&digest)? {
        // Restore the database row of an envelope whose body survived on disk, if that row is lost.
        if lifecycle.store.envelopes.status(&digest)?.is_none()
            && let Some(body) = lifecycle.store.envelopes.envelope(&digest)?
        {
            lifecycle.store.envelopes.take_back_envelope(&digest, body.into())?;
        }

        return Ok(true);
    }

    for peer in lifecycle.network.full_peers() {
        match fetch_envelope(&lifecycle.sync, peer.hub, header).await {
            Ok(Some(body)) => return store_fetched_envelope(&lifecycle.store, &digest, body),
            Ok(None) => tracing::warn!(hub = %peer.hub, "a hub sent the wrong envelope"),
            Err(error) => tracing::debug!(hub = %peer.hub, %error, "cannot fetch an envelope"),
        }
    }

    Ok(false)
}

/// Stores a fetched envelope. Returns false if it was erased on purpose, and so must not come back.
fn store_fetched_envelope(store: &Store, digest: &HeaderDigest, body: SpooledBytes) -> Result<bool, StoreError> {
    match block_in_place(|| store.envelopes.take_back_envelope(digest, body)) {
        Ok(()) => Ok(true),
        Err(StoreError::Erased) => Ok(false),
        Err(error) => Err(error),
    }
}

fn load_pending_range(store: &Store) -> Result<Option<(u64, u64)>, StoreError> {
    let bytes = Table::LostEnvelopes.open(store).get("")?;
    let halves = bytes.as_deref().and_then(|bytes| Some((bytes.first_chunk::<8>()?, bytes.last_chunk::<8>()?)));
    Ok(halves.map(|(first, end)| (u64::from_be_bytes(*first), u64::from_be_bytes(*end))))
}

fn save_pending_range(store: &Store, first: u64, end: u64) -> Result<(), StoreError> {
    Table::LostEnvelopes.open(store).set("", &[first.to_be_bytes(), end.to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::pull;
    use crate::startup::fixture::TestHub;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_second_attempt_schedules_the_leaves_that_the_first_one_fetched() {
        let hub = TestHub::start(|_| ()).await;
        let lifecycle = &hub.services.lifecycle;

        mark_recovery_start(lifecycle, TreeSize(3)).unwrap();
        assert!(pull::is_recovery_needed(lifecycle).unwrap(), "a restart must finish the recovery");

        mark_recovery_start(lifecycle, TreeSize(7)).unwrap();
        schedule_lost_envelope_fetch(lifecycle, TreeSize(9)).unwrap();
        assert_eq!(load_pending_range(&lifecycle.store).unwrap(), Some((3, 9)));
        assert!(!pull::is_recovery_needed(lifecycle).unwrap());
    }
}
