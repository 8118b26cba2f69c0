//! Objects that this version cannot read wait for an upgrade: every start tries them again.

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_provenance::StoreError;
use cresset_provenance::queues::deferred::DeferredRetry;

use super::IngestService;

const PAGE: usize = 1_024;

pub(crate) fn defer_until_upgrade(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    retry: DeferredRetry,
    reason: &str,
) -> Result<(), StoreError> {
    tracing::warn!(%log, %index, reason, "an object cannot be read by this version and waits for an upgrade");
    ingest.store.queues.defer(log, index, retry)
}

/// Queues everything that was set aside. Called at start, before anything is received.
pub(crate) fn requeue_deferred_envelopes(ingest: &IngestService) -> Result<(), StoreError> {
    while ingest.store.queues.resume_deferred(PAGE)? == PAGE {}
    Ok(())
}

#[cfg(test)]
mod tests;
