//! Serves this hub's attachments to the hubs that received their keys (`protocol-spec/20-attachments.md`, 20.3).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Bytes;
use cresset_network::{AttachmentPiece, AttachmentSource, RequestRejection};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::suite::Suite;
use cresset_tasks::spawn_blocking;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::AttachmentContext;
use crate::directory::FileStage;
use crate::file::ContentFile;

/// The `log_private_records_once` topic that deduplicates Fetch records.
const FETCH_TOPIC: &str = "attachment-fetch";
/// Maximum size of the cache of logged fetches.
const LOGGED_MAX: usize = 4_096;
/// The longest wait for the rate limit. A receiver gives up after 30 s of silence.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Burst allowance after an idle period, so that coarse timers do not lower the rate.
const BURST: Duration = Duration::from_millis(50);

pub(crate) struct AttachmentServer {
    context: Arc<AttachmentContext>,
    /// Cache of the (attachment, hub) pairs whose Fetch record is already logged.
    logged: Mutex<BTreeSet<(ObjectUuid, HubId)>>,
    /// The time at which the rate limit allows the next piece.
    next_turn: Mutex<Instant>,
}

impl AttachmentServer {
    pub(crate) fn new(context: Arc<AttachmentContext>) -> Self {
        Self { context, logged: Mutex::default(), next_turn: Mutex::new(Instant::now()) }
    }

    /// Checks that `hub` may fetch the file. Runs for every piece, so a withdrawal, a change of members or an emergency stop acts at once.
    fn authorise(&self, hub: HubId, id: ObjectUuid) -> Result<(), RequestRejection> {
        let AttachmentContext { log, publisher, .. } = &*self.context;
        // Serve nothing until the start-up rollback check passes: a restored disk may hold withdrawn content.
        if !log.writer.status().gate_open {
            return Err(RequestRejection::Busy);
        }

        let membership = log.membership.snapshot();
        let record = self.context.manifests.find_live_record(&id).map_err(log_and_reject)?;
        let is_served = record
            .is_some_and(|record| record.origin == log.me && record.retain_until.is_none_or(|end| end > log.now()));
        if !is_served
            || !membership.may_receive(&hub)
            || !publisher.find_key_holders(&id).map_err(log_and_reject)?.contains(&hub)
        {
            return Err(RequestRejection::NotFound);
        }

        log.check_release_allowed().map_err(|_| RequestRejection::Busy)
    }

    fn authorise_and_log_first_fetch(&self, hub: HubId, object: ObjectUuid) -> Result<(), RequestRejection> {
        if self.logged.lock().contains(&(object, hub)) {
            return Ok(());
        }
        let share = FetchShare { kind: KindTag, suite: Suite::Hybrid2026, object, hub };
        // Exclude concurrent withdrawals, because an audit treats a Fetch record after the withdrawal as a violation.
        self.context.withdrawals.with_withdrawals_paused(|| {
            self.authorise(hub, object)?;
            self.context
                .log
                .log_private_records_once(FETCH_TOPIC, [share.to_bytes()])
                .map_err(|_| RequestRejection::Busy)
        })?;

        let mut logged = self.logged.lock();
        if logged.len() >= LOGGED_MAX {
            logged.clear();
        }
        logged.insert((object, hub));
        Ok(())
    }

    /// Reads a piece for `hub` and logs the fetch. The piece is not hashed here, because the receiver verifies it.
    fn read_piece_and_log_fetch(
        &self,
        hub: HubId,
        id: ObjectUuid,
        piece: AttachmentPiece,
    ) -> Result<Bytes, RequestRejection> {
        self.authorise(hub, id)?;
        let file = ContentFile::open(&FileStage::Own.path(&self.context.directory.path, &id), false)
            .map_err(log_and_reject)?;
        let bytes = match piece {
            AttachmentPiece::Digests => file.read_digests().map(Bytes::from),
            AttachmentPiece::Chunk(number) if number < file.layout.chunk_count() => file.read_chunk_uncached(number),
            AttachmentPiece::Chunk(_) => return Err(RequestRejection::Invalid),
        };
        let bytes = bytes.map_err(log_and_reject)?;
        self.authorise_and_log_first_fetch(hub, id)?;
        Ok(bytes)
    }

    /// Reserves `bytes` under the rate limit, and returns how long to wait before sending.
    fn reserve_bandwidth(&self, bytes: usize) -> Result<Duration, RequestRejection> {
        let Some(rate) = self.context.config.bytes_per_s else { return Ok(Duration::ZERO) };
        let mut next = self.next_turn.lock();
        let now = Instant::now();
        let wait = next.saturating_duration_since(now + BURST);
        if wait > WAIT_MAX {
            return Err(RequestRejection::Busy);
        }
        *next = now.max(*next) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        Ok(wait)
    }

    /// Answers another hub's request for one piece of an attachment: a chunk of the encrypted file, or the list of
    /// chunk hashes (digests). Refuses a hub that may not have it, and delays the answer to stay within the
    /// bandwidth limit.
    async fn serve_piece(
        self: Arc<Self>,
        hub: HubId,
        id: ObjectUuid,
        piece: AttachmentPiece,
    ) -> Result<Bytes, RequestRejection> {
        // Let urgent traffic, such as alerts, go first.
        self.context.log.urgency.wait_for_urgent_work().await;

        // Check permission, read from disk and log the fetch.
        let server = self.clone();
        let bytes =
            spawn_blocking(move || server.read_piece_and_log_fetch(hub, id, piece)).await.map_err(log_and_reject)??;

        let wait = self.reserve_bandwidth(bytes.len())?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;

            // The attachment may have been withdrawn during the wait.
            let server = self.clone();
            spawn_blocking(move || server.authorise(hub, id)).await.map_err(log_and_reject)??;
        }

        // The metric counts only file content.
        if piece != AttachmentPiece::Digests {
            self.context.served_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        Ok(bytes)
    }
}

impl AttachmentSource for AttachmentServer {
    fn piece(
        self: Arc<Self>,
        hub: HubId,
        object: ObjectUuid,
        piece: AttachmentPiece,
    ) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        self.serve_piece(hub, object, piece).boxed()
    }
}

/// Logs at debug level, because receivers retry every few seconds. Status and `doctor` report missing content.
fn log_and_reject(error: impl std::fmt::Display) -> RequestRejection {
    tracing::debug!(%error, "an attachment cannot be served");
    RequestRejection::Failed
}
