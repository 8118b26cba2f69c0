//! Applies the withdrawals in mirrored logs, and collects receipts for this hub's own withdrawals.
//!
//! Before a starting hub serves anything, it learns what was withdrawn while it was away or since its backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_network::{RECEIPTS_PER_REQUEST_MAX, Receipt, ReceiptsRequest, RequestError};
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_tasks::block_in_place;

use super::{Replicator, heads};
use crate::catalog::Cursor;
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
fn apply_next_withdrawals(sync: &Replicator) -> bool {
    block_in_place(|| sync.withdrawals.apply_withdrawals_from_logs(&sync.ingest.ingest_lock)).unwrap_or_else(|error| {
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

        let recalls = block_in_place(|| sync.withdrawals.list_pending_records());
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
        if let Err(error) = block_in_place(|| sync.withdrawals.store_reports(hub, reports)) {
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

const POLL_PERIOD: Duration = Duration::from_millis(50);
/// How long to wait for more responses after the first. One is enough, because every hub mirrors every log.
const FURTHER_ANSWERS: Duration = Duration::from_secs(1);
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest delay of a start; systemd gives up after 90 s.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Waits until the mirrors are as long as the peers' and their withdrawals are applied. Gives up after `max_wait` without progress: in a
/// crisis a hub that is cut off must still serve.
pub(crate) async fn await_and_apply_missed_withdrawals(sync: &Replicator, max_wait: Duration) {
    if sync.ingest.catalog.feed_head().is_ok_and(|head| head == Cursor::START) {
        return;
    }

    let deadline = Instant::now() + WAIT_MAX;
    let mut is_current = max_wait.is_zero() || wait_for_mirrors(sync, max_wait, deadline).await;
    while apply_next_withdrawals(sync) {
        if Instant::now() > deadline {
            is_current = false;
            break;
        }
    }

    if !is_current {
        tracing::warn!("starting without the newest entries of other hubs: their withdrawals apply as they arrive");
    }
}

/// Waits until this hub's copies of the logs are as long as its peers report. Returns `false` at the `deadline`, or
/// after `max_wait` without progress.
async fn wait_for_mirrors(sync: &Replicator, max_wait: Duration, deadline: Instant) -> bool {
    let mut unanswered: BTreeSet<HubId> = {
        let snapshot = sync.membership.snapshot();
        let others = snapshot.active_hubs().into_iter().map(|hub| hub.id);
        others.filter(|hub| *hub != sync.me && snapshot.may_receive(hub)).collect()
    };
    let mut first_answer: Option<Instant> = None;
    let mut sizes = BTreeMap::<LogId, u64>::new();
    let mut last_progress = Instant::now();
    let mut last_missing = 0;

    while Instant::now() < deadline.min(last_progress + max_wait) {
        // Ask the connected peers that have not answered yet, and keep the largest size reported for each log.
        let peers = sync.network.full_peers().into_iter().filter(|peer| unanswered.contains(&peer.hub));
        let comparisons = peers.map(|peer| async move {
            (peer.hub, tokio::time::timeout(COMPARISON_TIMEOUT, heads::find_differing_peer_heads(sync, peer.hub)).await)
        });
        for (hub, heads) in futures::future::join_all(comparisons).await {
            let Ok(Ok(heads)) = heads else { continue };
            unanswered.remove(&hub);
            first_answer.get_or_insert_with(Instant::now);
            for head in heads {
                let size = sizes.entry(head.log).or_default();
                *size = head.size.0.max(*size);
            }
        }

        // Every hub mirrors every log, so after the first answer the others get only a short time.
        let missing = count_missing_leaves(sync, &sizes);
        let has_enough_answers =
            unanswered.is_empty() || first_answer.is_some_and(|at| at.elapsed() >= FURTHER_ANSWERS);
        if missing == 0 && has_enough_answers {
            return true;
        }

        if missing != last_missing {
            last_missing = missing;
            last_progress = Instant::now();
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    false
}

/// Counts the leaves that the mirrors lack to reach these sizes. A frozen log does not grow, and is left out.
fn count_missing_leaves(sync: &Replicator, sizes: &BTreeMap<LogId, u64>) -> u64 {
    let mut missing = 0_u64;
    for (log, size) in sizes {
        if matches!(sync.store.logs.frozen_at(log), Ok(Some(_))) {
            continue;
        }
        let mirrored = sync.store.logs.log_size(log).map_or(0, |mirrored| mirrored.0);
        missing = missing.saturating_add(size.saturating_sub(mirrored));
    }
    missing
}
