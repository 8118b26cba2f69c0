//! Reads each envelope that waits because of a full disk or a quarantine, so that its restrictions apply meanwhile.
//!
//! Bodies and progress stay in memory, so a full hub writes nothing for an envelope that replaces nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_network::EnvelopeRange;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::limits::ENVELOPE_RANGE_BYTES_MAX;
use cresset_provenance::StoreError;
use cresset_tasks::{BlockingTask, block_in_place};
use tokio::runtime::Handle;

use super::Replicator;
use crate::ingest::{self, ArrivalRoute, ReceiveError, ReceivedEnvelope, WaitCause};
use crate::jobs::{Job, Next};
use crate::log::relay::is_log_owner;

/// The pause between rounds, and the time after which a log gives way to the next.
const TICK: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Enough for a notice. An intruder who answers slowly must not hold up the other logs for longer.
const QUARANTINED_PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Applies the restrictions of waiting versions for as long as the node runs.
pub(crate) async fn run_restriction_checks(sync: Arc<Replicator>, mut job: Job<'_>) {
    let mut logs = BTreeMap::new();
    let mut last_causes = None;
    loop {
        job.wait(Next::After(TICK)).await;

        // What a version restricts depends on why it waits, so start again when that changes.
        let is_full = sync.log.disk.is_full();
        let barred: BTreeSet<_> = sync.membership.snapshot().barred.keys().copied().collect();
        let causes = Some((is_full, barred, *sync.ingest.catalog.quarantine_changes.borrow()));
        if causes != last_causes {
            logs.clear();
            last_causes = causes;
        }

        let has_quarantine = !sync.membership.snapshot().quarantines.is_empty();
        let outcome = if is_full || has_quarantine { check_logs(&sync, &mut logs).await } else { Ok(()) };
        job.record(outcome);
    }
}

/// Gives a turn to each log whose new leaves have to wait.
async fn check_logs(sync: &Arc<Replicator>, logs: &mut BTreeMap<LogId, LogProgress>) -> Result<(), StoreError> {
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
    large: LargeVersionCheck,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    due: Instant,
    index: LeafIndex,
    /// How long to wait if it fails.
    pause: Duration,
}

impl LogProgress {
    async fn check_due_leaves(&mut self, sync: &Arc<Replicator>, log: &LogId, size: u64) {
        let start = Instant::now();
        while start.elapsed() < TICK {
            let Some(Attempt { index, pause, .. }) = self.take_due_attempt(size, start) else { return };
            let is_done = check_leaf(sync, log, index, &mut self.large).await.unwrap_or_else(|error| {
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
async fn check_leaf(
    sync: &Arc<Replicator>,
    log: &LogId,
    index: LeafIndex,
    large: &mut LargeVersionCheck,
) -> Result<bool, ReceiveError> {
    let Some(mut received) = block_in_place(|| ingest::find_waiting_envelope(&sync.ingest, log, index))? else {
        return Ok(true);
    };
    let Some(cause) = WaitCause::find(&sync.ingest, log, index) else { return Ok(false) };

    // In a quarantine only a notice restricts anything, and a notice is small.
    if cause == WaitCause::Quarantine && received.is_large() {
        return Ok(true);
    }
    if block_in_place(|| ingest::is_key_missing(&sync.ingest, &received))? {
        return Ok(false);
    }

    let is_stored = block_in_place(|| sync.store.envelopes.holds_envelope(&received.digest()))?;
    if !is_stored && received.is_large() {
        return large.start_or_collect(sync, received).await;
    }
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

/// The download of one large version of a log. It runs on a thread of its own, so that no notice waits for it.
#[derive(Default)]
struct LargeVersionCheck {
    running: Option<(LeafIndex, BlockingTask<Result<bool, ReceiveError>>)>,
    /// Leaves whose check ended while another one asked.
    checked: BTreeSet<LeafIndex>,
}

impl LargeVersionCheck {
    /// Returns whether the restrictions of `received` are applied. If not, starts its check unless one is running.
    async fn start_or_collect(
        &mut self,
        sync: &Arc<Replicator>,
        received: ReceivedEnvelope,
    ) -> Result<bool, ReceiveError> {
        if let Some((index, task)) = self.running.take_if(|(_, task)| task.is_finished()) {
            match task.await {
                Ok(Ok(true)) => self.checked.extend([index]),
                Ok(Err(error)) if index == received.index => return Err(error),
                // Its leaf asks again.
                _ => {}
            }
        }
        if self.checked.remove(&received.index) {
            return Ok(true);
        }

        if self.running.is_none() {
            let sync = sync.clone();
            self.running =
                Some((received.index, cresset_tasks::spawn_blocking(move || check_large_version(&sync, &received))));
        }
        Ok(false)
    }
}

/// Streams a large version from the first hub that has it, and applies its restrictions. Returns whether one had it.
fn check_large_version(sync: &Replicator, received: &ReceivedEnvelope) -> Result<bool, ReceiveError> {
    let snapshot = sync.membership.snapshot();
    for hub in list_sources(sync, &received.log) {
        // An intruder could stretch this download over many slow responses.
        if snapshot.quarantine_of(&hub).is_some() && !is_log_owner(&sync.log, hub, &received.log) {
            continue;
        }

        let fetch =
            |offset, length| Handle::current().block_on(fetch_range(sync, hub, received.digest(), offset, length));
        let body = RemoteBody::new(received.body.len(), fetch);
        match ingest::apply_restrictions_of_large(&sync.ingest, received, body) {
            Err(error @ ReceiveError::Open(_)) if error.is_damaged_copy() => {
                tracing::debug!(%hub, %error, "cannot read a waiting version from this hub");
            }
            result => return result.map(|()| true),
        }
    }
    Ok(false)
}

async fn fetch_range(
    sync: &Replicator,
    hub: HubId,
    header: HeaderDigest,
    offset: u64,
    length: u64,
) -> io::Result<Vec<u8>> {
    let range = EnvelopeRange { header, offset, length };
    let mut responses = sync.network.fetch_envelopes(hub, vec![range]).await.map_err(io::Error::other)?;
    match responses.pop() {
        Some(Ok(part)) => Ok(part.bytes),
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

/// The hubs to ask for an envelope: the origin, and then the others. Hubs in quarantine come last.
fn list_sources(sync: &Replicator, log: &LogId) -> Vec<HubId> {
    let snapshot = sync.membership.snapshot();
    let mut hubs = Vec::from_iter(sync.network.full_peers().iter().map(|peer| peer.hub));
    hubs.sort_by_key(|hub| (snapshot.quarantine_of(hub).is_some(), !is_log_owner(&sync.log, *hub, log)));
    hubs
}

/// Asks each hub in turn for a body that matches `header`.
async fn fetch_into_memory(sync: &Replicator, log: &LogId, header: &EnvelopeHeader) -> Option<Vec<u8>> {
    let snapshot = sync.membership.snapshot();
    let bytes = header.terms().layout().body_bytes();
    for hub in list_sources(sync, log) {
        let mut body: Vec<u8> = Vec::new();
        let fetch = sync.network.fetch_envelope(hub, header.digest(), bytes, &mut body);
        let is_fetched = if snapshot.quarantine_of(&hub).is_some() {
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

/// A body of known length. `fetch` gets an offset and a length, and returns those bytes.
struct RemoteBody<F> {
    fetch: F,
    len: u64,
    position: u64,
    /// The last fetched range, and where it begins.
    range: Vec<u8>,
    range_start: u64,
}

impl<F: FnMut(u64, u64) -> io::Result<Vec<u8>>> RemoteBody<F> {
    pub(super) const fn new(len: u64, fetch: F) -> Self {
        Self { fetch, len, position: 0, range: Vec::new(), range_start: 0 }
    }
}

impl<F: FnMut(u64, u64) -> io::Result<Vec<u8>>> Read for RemoteBody<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.len {
            return Ok(0);
        }
        if !(self.range_start..self.range_start + self.range.len() as u64).contains(&self.position) {
            let length = ENVELOPE_RANGE_BYTES_MAX.min(self.len - self.position);
            let range = (self.fetch)(self.position, length)?;

            // Otherwise a peer could stall the reader by sending one byte at a time.
            if range.len() as u64 != length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.range = range;
            self.range_start = self.position;
        }

        let mut unread = self.range.get((self.position - self.range_start) as usize..).unwrap_or_default();
        let count = unread.read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl<F> Seek for RemoteBody<F> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.len.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_range_is_fetched_once_and_a_short_one_fails() {
        let body = Vec::from_iter((0..2 * ENVELOPE_RANGE_BYTES_MAX + 7).map(|position| (position % 251) as u8));
        let mut offsets = Vec::new();
        let mut remote = RemoteBody::new(body.len() as u64, |offset, length| {
            offsets.push(offset);
            Ok(body[offset as usize..][..length as usize].to_vec())
        });
        assert_eq!(remote.seek(SeekFrom::End(0)).unwrap(), body.len() as u64);
        remote.rewind().unwrap();

        let mut read = Vec::new();
        remote.read_to_end(&mut read).unwrap();
        assert!(read == body);
        assert_eq!(offsets, [0, 1, 2].map(|number| number * ENVELOPE_RANGE_BYTES_MAX));

        let error = RemoteBody::new(9, |_, _| Ok(vec![0])).read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
