//! Applies the withdrawals in mirrored logs, and collects receipts for this hub's own withdrawals.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::{RECEIPTS_PER_REQUEST_MAX, Receipt, ReceiptsRequest, RequestError};
use cresset_protocol::ids::HubId;
use cresset_protocol::limits::REASON_BYTES_MAX;

use super::Replicator;
use crate::jobs::{Job, Next, Wake};
use crate::withdrawal::{ComplianceReport, WithdrawalRecord};

/// How often the logs are read without a notification.
const FOLLOW_PERIOD: Duration = Duration::from_secs(5);
/// The pause before hubs are asked for receipts. It doubles until something else is withdrawn.
const ASK_PAUSE_MIN: Duration = Duration::from_secs(1);
const ASK_PAUSE_MAX: Duration = Duration::from_secs(900);
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

/// Applies the withdrawals in all logs, for as long as the node runs.
pub(crate) async fn run_withdrawal_loop(sync: Arc<Replicator>, job: Job<'_>) {
    let idle = Next::NoticeOrAfter(FOLLOW_PERIOD);
    job.woken_by(&sync.withdrawals.arrived)
        .run(idle, || {
            let has_more = sync.withdrawals.apply_withdrawals_from_logs(&sync.ingest.ingest_lock)?;
            Ok(if has_more { Next::Now } else { idle })
        })
        .await;
}

/// Returns whether there are more leaves to read.
pub(super) fn apply_next_withdrawals(sync: &Replicator) -> bool {
    cresset_tasks::block_in_place(|| sync.withdrawals.apply_withdrawals_from_logs(&sync.ingest.ingest_lock))
        .unwrap_or_else(|error| {
            tracing::error!(%error, "withdrawals cannot be applied");
            false
        })
}

/// Polls hubs for receipts until each has sent its final one.
pub(crate) async fn run_receipt_polling_loop(sync: Arc<Replicator>, job: Job<'_>) {
    let mut job = job.woken_by(&sync.withdrawals.recalled).gathering(ASK_PAUSE_MIN);
    let mut pause = ASK_PAUSE_MIN;
    loop {
        if job.wait(Next::NoticeOrAfter(pause)).await == Wake::Notice {
            pause = ASK_PAUSE_MIN;
        }
        pause = (pause * 2).min(ASK_PAUSE_MAX);

        let recalls = cresset_tasks::block_in_place(|| sync.withdrawals.list_pending_records());
        if let Ok(recalls) = &recalls {
            poll_peers_for_receipts(&sync, recalls, |recall, hub| !recall.needs_no_further_receipt_from(hub)).await;
        }
        job.record(recalls.map(drop));
    }
}

/// Asks every connected hub about these withdrawals now, even if it has reported before: it may have been restored since.
pub async fn refresh_receipts(sync: &Replicator, recalls: &[WithdrawalRecord]) {
    poll_peers_for_receipts(sync, recalls, |recall, hub| !recall.list_views_visible_to(hub).is_empty()).await;
}

async fn poll_peers_for_receipts(
    sync: &Replicator,
    recalls: &[WithdrawalRecord],
    is_asked: fn(&WithdrawalRecord, &HubId) -> bool,
) {
    let hubs = sync.network.full_peers().into_iter().map(|peer| peer.hub);
    let polls = hubs.map(|hub| async move {
        let recalls: Vec<&WithdrawalRecord> = recalls.iter().filter(|recall| is_asked(recall, &hub)).collect();
        poll_hub_for_receipts(sync, hub, &recalls).await;
    });
    futures::future::join_all(polls).await;
}

/// Fetches and stores one hub's receipts for `recalls`. Stops at the first failure.
async fn poll_hub_for_receipts(sync: &Replicator, hub: HubId, recalls: &[&WithdrawalRecord]) {
    for recalls in recalls.chunks(RECEIPTS_PER_REQUEST_MAX) {
        let response = tokio::time::timeout(ASK_TIMEOUT, fetch_worst_receipt_per_withdrawal(sync, hub, recalls)).await;
        let receipts = match response.unwrap_or(Err(RequestError::TimedOut)) {
            Ok(receipts) => receipts,
            Err(error) => return tracing::debug!(%hub, %error, "cannot fetch receipts"),
        };

        let reports = receipts.into_iter().map(|receipt| ComplianceReport { receipt, at: sync.log.now() });
        let reports = recalls.iter().copied().zip(reports).collect();
        if let Err(error) = cresset_tasks::block_in_place(|| sync.withdrawals.store_reports(hub, reports)) {
            return tracing::error!(%hub, %error, "receipts cannot be stored");
        }
    }
}

/// For each withdrawal, the worst of a hub's receipts for its views.
async fn fetch_worst_receipt_per_withdrawal(
    sync: &Replicator,
    hub: HubId,
    recalls: &[&WithdrawalRecord],
) -> Result<Vec<Option<Receipt>>, RequestError> {
    let views: Vec<_> = recalls.iter().map(|recall| recall.list_views_visible_to(&hub)).collect();
    let mut receipts = Vec::new();
    for views in views.concat().chunks(RECEIPTS_PER_REQUEST_MAX) {
        receipts.extend(sync.network.receipts(hub, &ReceiptsRequest { views: views.to_vec() }).await?);
    }

    if receipts.iter().any(|receipt| matches!(receipt, Receipt::Held(ground) if ground.len() > REASON_BYTES_MAX)) {
        return Err(RequestError::UnexpectedAnswer);
    }

    let mut receipts = receipts.into_iter();
    Ok(views.iter().map(|views| receipts.by_ref().take(views.len()).max()).collect())
}
