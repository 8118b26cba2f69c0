//! Works off the queue of leaves whose rows have to be rebuilt.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::StoreError;

use super::{LifecycleService, own_envelopes};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::rebuild_queue;
use crate::publish::rebuild::PublishLeaf;

const RETRY: Duration = Duration::from_secs(10);
/// Pages that are rebuilt before the hub serves. The rest of a long log must not delay the start.
const PAGES_AT_START_MAX: usize = 4;
/// The pause while the start-up check has not ended, or a withdrawal is under way.
const LOG_PAUSE: Duration = Duration::from_millis(200);

/// Begins to repair a store that an earlier release may have recovered. [`run_rebuild_loop`] continues, and retries after an error.
pub(crate) fn start_catalog_rebuild(lifecycle: &LifecycleService) {
    if let Err(error) = rebuild_queued_log_pages(lifecycle, PAGES_AT_START_MAX) {
        tracing::warn!(%error, "the records of recovered publishes cannot be rebuilt yet");
    }
}

/// Rebuilds whatever is queued, for as long as the node runs.
pub(crate) async fn run_rebuild_loop(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    job.woken_by(&lifecycle.log.state.rebuild_queued)
        .run(Next::After(RETRY), || rebuild_page_or_reapply_withdrawals(&lifecycle))
        .await;
}

/// Rebuilds the rows of all of this hub's logs now.
pub(crate) fn rebuild_catalog_from_own_logs(lifecycle: &LifecycleService) -> Result<(), StoreError> {
    rebuild_queue::reset_backfill_marker(&lifecycle.log)?;
    rebuild_queued_log_pages(lifecycle, usize::MAX)?;

    // Whatever this leaves is done by `run_rebuild_loop`, also after the next start.
    if let Err(error) = rebuild_page_or_reapply_withdrawals(lifecycle) {
        tracing::warn!(%error, "withdrawals cannot be applied to recovered publishes yet");
    }
    Ok(())
}

/// Whether the catalog has caught up with the log, as far as other hubs have given it back.
pub(crate) fn is_complete(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    Ok(own_envelopes::last_envelope_recovery_counts(lifecycle)?.is_some() && rebuild_queue::is_empty(&lifecycle.log)?)
}

/// Lets live publishes finish, and applies logged withdrawals. Fails unless this hub may release, and its catalog shows every
/// version in its log.
pub(crate) fn catch_up_for_release(lifecycle: &LifecycleService) -> Result<(), ServiceError> {
    let publisher = &lifecycle.publisher;
    publisher.under_way.wait_for_running_publishes();
    publisher.check_may_publish()?;
    publisher.check_ready().map_err(ServiceError::retryable_error)?;
    if !lifecycle.log.is_gate_open() || may_have_queued_version(lifecycle)? {
        return Err(ServiceError::retryable_error("the log does not accept entries at the moment"));
    }

    // After a restore, the log may have later versions and withdrawals of the stored objects.
    if !is_complete(lifecycle)? {
        return Err(ServiceError::retryable_error("this hub is still recovering its objects from other hubs"));
    }

    let sync = &lifecycle.sync;
    while sync.withdrawals.apply_withdrawals_from_logs(&sync.ingest.ingest_lock)? {}
    Ok(())
}

/// Whether the log's queue may hold a version that the catalog does not show yet. Every version has a private RELEASE leaf,
/// whereas a TLP:RED one has no PUBLISH leaf.
pub(crate) fn may_have_queued_version(lifecycle: &LifecycleService) -> Result<bool, StoreError> {
    Ok(!lifecycle.store.queued_entries(LeafKind::Private)?.is_empty())
}

fn rebuild_page_or_reapply_withdrawals(lifecycle: &LifecycleService) -> Result<Next, ServiceError> {
    if rebuild_queued_log_pages(lifecycle, 1)? {
        return Ok(Next::Now);
    }

    let _turn = lifecycle.log.state.rebuilding.lock();
    let sync = &lifecycle.sync;
    let is_done = sync.withdrawals.reapply_withdrawals_to_rebuilt_copies(&sync.ingest.ingest_lock)?;
    Ok(if is_done { Next::Notice } else { Next::After(LOG_PAUSE) })
}

/// Rebuilds up to `limit` pages, and returns whether there may be more.
fn rebuild_queued_log_pages(lifecycle: &LifecycleService, limit: usize) -> Result<bool, StoreError> {
    rebuild_queue::enqueue_own_logs_once(&lifecycle.log)?;

    for _ in 0..limit {
        let has_page = rebuild_queue::rebuild_and_dequeue_page(&lifecycle.log, |log, range| {
            let leaves = PublishLeaf::find_in_range(&lifecycle.publisher, log, range)?;
            leaves.iter().try_for_each(|leaf| rebuild_rows_of_leaf(lifecycle, leaf))
        })?;
        if !has_page {
            return Ok(false);
        }
    }
    Ok(true)
}

fn rebuild_rows_of_leaf(lifecycle: &LifecycleService, leaf: &PublishLeaf) -> Result<(), StoreError> {
    let publisher = &lifecycle.publisher;
    if leaf.is_intact(publisher)? {
        return Ok(());
    }

    let _object = publisher.under_way.lock([leaf.object().uuid].into());
    lifecycle.sync.withdrawals.with_withdrawals_paused(|| leaf.rebuild_rows(publisher))?;
    publisher.serving.reconsider(leaf.object().uuid)
}
