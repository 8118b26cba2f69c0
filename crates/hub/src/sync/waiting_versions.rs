//! Reads each envelope that waits because of a full disk or a quarantine, so that its restrictions apply meanwhile.
//!
//! Bodies and progress stay in memory, so a full hub writes nothing for an envelope that replaces nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;

use super::Replicator;
use crate::ingest::{self, ArrivalRoute, ReceiveError, WaitCause};
use crate::log::relay::is_log_owner;

/// The pause between rounds, and the time after which a log gives way to the next.
const TICK: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Enough for a notice. An intruder who answers slowly must not hold up the other logs for longer.
const QUARANTINED_PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies the restrictions of waiting versions for as long as the node runs.
pub(crate) async fn run_restriction_checks(sync: Arc<Replicator>) {
    let mut logs = BTreeMap::new();
    let mut last_causes = None;
    loop {
        tokio::time::sleep(TICK).await;

        // What a version restricts depends on why it waits, so start again when that changes.
        let is_full = sync.log.disk.is_full();
        let barred: BTreeSet<_> = sync.membership.snapshot().barred.keys().copied().collect();
        let causes = Some((is_full, barred, *sync.ingest.catalog.quarantine_changes.borrow()));
        if causes != last_causes {
            logs.clear();
            last_causes = causes;
        }

        let has_quarantine = !sync.membership.snapshot().quarantines.is_empty();
        if !is_full && !has_quarantine {
            continue;
        }
        if let Err(error) = check_logs(&sync, &mut logs).await {
            tracing::error!(%error, "cannot check the waiting versions for restrictions");
        }
    }
}

/// Gives a turn to each log whose new leaves have to wait.
async fn check_logs(sync: &Replicator, logs: &mut BTreeMap<LogId, LogProgress>) -> Result<(), StoreError> {
    let first_rows = block_in_place(|| sync.store.queues.due_inbox(UnixSeconds(u64::MAX), 1))?;
    for (log, first, _) in first_rows {
        let size = block_in_place(|| sync.store.logs.log_size(&log))?.0;
        if WaitCause::find(&sync.ingest, &log, LeafIndex(size)).is_none() {
            logs.remove(&log);
            continue;
        }

        let progress = logs.entry(log).or_default();
        progress.next = progress.next.max(first.0);
        progress.check_due_leaves(sync, &log, size).await;
    }
    Ok(())
}

/// Which leaves of one log are still to be checked.
#[derive(Default)]
struct LogProgress {
    /// The first leaf that was never tried.
    next: u64,
    /// Earliest first.
    retries: BTreeSet<Attempt>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    due: Instant,
    index: LeafIndex,
    /// How long to wait if it fails.
    pause: Duration,
}

impl LogProgress {
    async fn check_due_leaves(&mut self, sync: &Replicator, log: &LogId, size: u64) {
        let start = Instant::now();
        while start.elapsed() < TICK {
            let Some(Attempt { index, pause, .. }) = self.take_due_attempt(size, start) else { return };
            let is_done = check_leaf(sync, log, index).await.unwrap_or_else(|error| {
                tracing::warn!(%log, %index, %error, "cannot check a waiting version for restrictions");
                error.is_permanent()
            });
            if !is_done {
                let due = Instant::now() + pause;
                self.retries.insert(Attempt { due, index, pause: RETRY_PAUSE_MAX.min(pause * 2) });
            }

            // Lets a stopping node cancel the task.
            tokio::task::yield_now().await;
        }
    }

    /// New leaves come first, so that envelopes which nobody has cannot delay them.
    fn take_due_attempt(&mut self, size: u64, now: Instant) -> Option<Attempt> {
        if self.next < size {
            let index = LeafIndex(self.next);
            self.next += 1;
            return Some(Attempt { due: now, index, pause: TICK });
        }
        if self.retries.first()?.due <= now { self.retries.pop_first() } else { None }
    }
}

/// Applies the restrictions of one leaf. Returns `false` if it must be checked again.
async fn check_leaf(sync: &Replicator, log: &LogId, index: LeafIndex) -> Result<bool, ReceiveError> {
    let Some(mut received) = block_in_place(|| ingest::find_waiting_envelope(&sync.ingest, log, index))? else {
        return Ok(true);
    };
    if WaitCause::find(&sync.ingest, log, index).is_none() {
        return Ok(false);
    }
    if block_in_place(|| ingest::is_key_missing(&sync.ingest, &received))? {
        return Ok(false);
    }

    let is_stored = block_in_place(|| sync.store.envelopes.holds_envelope(&received.digest()))?;
    if !is_stored {
        let Some(body) = fetch_into_memory(sync, log, &received.header).await else { return Ok(false) };
        received.body = body.into();
        received.arrival = ArrivalRoute::Fetched;
    }

    // The cause may have changed during the download. If it is gone, the disk may be full again before admission.
    let Some(cause) = WaitCause::find(&sync.ingest, log, index) else { return Ok(false) };
    block_in_place(|| ingest::apply_restrictions(&sync.ingest, received, cause))?;
    Ok(true)
}

/// Asks the origin, and then the other hubs, for a body that matches `header`. Hubs in quarantine come last.
async fn fetch_into_memory(sync: &Replicator, log: &LogId, header: &EnvelopeHeader) -> Option<Vec<u8>> {
    let snapshot = sync.membership.snapshot();
    let mut peers = sync.network.peers();
    peers.retain(|peer| !peer.limited);
    peers.sort_by_key(|peer| (snapshot.quarantine_of(&peer.hub).is_some(), !is_log_owner(&sync.log, peer.hub, log)));

    let bytes = header.terms().layout().body_bytes();
    for peer in peers {
        let mut body: Vec<u8> = Vec::new();
        let fetch = sync.network.fetch_envelope(peer.hub, header.digest(), bytes, &mut body);
        let is_fetched = if snapshot.quarantine_of(&peer.hub).is_some() {
            matches!(tokio::time::timeout(QUARANTINED_PEER_TIMEOUT, fetch).await, Ok(Ok(())))
        } else {
            fetch.await.is_ok()
        };
        if is_fetched && block_in_place(|| header.check_body(&body).is_ok()) {
            return Some(body);
        }
    }
    None
}
