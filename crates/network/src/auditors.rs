//! Sends archives to the auditors that the transport has admitted (`protocol-spec/26-audit-fetch.md`).

use std::fs::File;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::limits::{AUDIT_ARCHIVE_SECONDS_MAX, AUDIT_ARCHIVES_PER_HOUR_MAX};
use cresset_protocol::log::audit_fetch::{ArchiveHead, AuditRefusal, AuditResponse, ExportPosition};
use cresset_protocol::membership::associate::Associate;
use futures::{AsyncWrite, AsyncWriteExt};
use governor::{Quota, RateLimiter};
use tokio::io::AsyncReadExt;

use crate::frame::{self, CHUNK_BYTES, FRAME_TIMEOUT, FrameError};
use crate::handle::NetworkHandle;
use crate::transport::audit_door::{AuditRequest, write_response};

const QUOTA: Quota = Quota::per_hour(NonZeroU32::new(AUDIT_ARCHIVES_PER_HOUR_MAX).expect("the limit is not zero"));

/// Writes the archives that auditors fetch.
pub trait AuditHandler: Send + Sync + 'static {
    /// Writes the archive that follows `position`, and records that `auditor` gets it at `address`. May block.
    fn export(
        &self,
        auditor: &Associate,
        address: &str,
        position: &ExportPosition,
    ) -> Result<(ArchiveHead, File), AuditRefusal>;
}

impl NetworkHandle {
    /// Serves auditors until the future is dropped. They take turns, so that only one archive occupies the disk.
    pub async fn serve_auditors(&self, handler: Arc<dyn AuditHandler>) {
        let Some(handshaker) = &self.handshaker else { return };
        let mut requests = handshaker.audit_door.open();
        let budgets = RateLimiter::keyed(QUOTA);

        while let Some(AuditRequest { auditor, address, position, mut stream }) = requests.recv().await {
            // A roster may have removed the auditor while its request was waiting.
            let archive = if !handshaker.audit_door.is_listed(&auditor) {
                Err(AuditRefusal::NotListed)
            } else if budgets.check_key(&auditor.name).is_err() {
                Err(AuditRefusal::Busy)
            } else {
                // Not on a detached thread, which would keep the database open after the hub has stopped.
                cresset_tasks::block_in_place(|| handler.export(&auditor, &address, &position))
            };

            let sending = send_response(&mut stream, archive);
            if let Err(error) = frame::within(Duration::from_secs(AUDIT_ARCHIVE_SECONDS_MAX), sending).await {
                tracing::warn!(auditor = auditor.name, address, %error, "an auditor's fetch was interrupted");
            }
        }
    }
}

async fn send_response<W: AsyncWrite + Unpin>(
    stream: &mut W,
    archive: Result<(ArchiveHead, File), AuditRefusal>,
) -> Result<(), FrameError> {
    let response =
        archive.as_ref().map_or_else(|why| AuditResponse::Refused(*why), |(head, _)| AuditResponse::Archive(*head));
    frame::within(FRAME_TIMEOUT, write_response(stream, &response)).await?;

    if let Ok((_, file)) = archive {
        let mut file = tokio::fs::File::from_std(file);
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        while file.read_buf(&mut chunk).await? > 0 {
            frame::within(FRAME_TIMEOUT, stream.write_all(&chunk)).await?;
            chunk.clear();
        }
    }
    frame::within(FRAME_TIMEOUT, stream.close()).await
}
