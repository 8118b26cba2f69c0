//! Before a starting hub serves anything, it learns what was withdrawn while it was away or since its backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HubId, LogId};

use super::{Replicator, heads, withdrawals};
use crate::catalog::Cursor;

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
    while withdrawals::apply_next_withdrawals(sync) {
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
    let mut survey = LogSizeSurvey::new(sync);
    let mut last_progress = Instant::now();
    let mut last_missing = 0;

    while Instant::now() < deadline.min(last_progress + max_wait) {
        survey.ask_peers_for_log_sizes(sync).await;
        let missing = count_missing_leaves(sync, &survey.sizes);
        if missing == 0 && survey.has_enough_answers() {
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

/// The largest size that peers have reported for each log.
struct LogSizeSurvey {
    unanswered: BTreeSet<HubId>,
    first_answer: Option<Instant>,
    sizes: BTreeMap<LogId, u64>,
}

impl LogSizeSurvey {
    fn new(sync: &Replicator) -> Self {
        let snapshot = sync.membership.snapshot();
        let others = snapshot.active_hubs().into_iter().map(|hub| hub.id);
        let unanswered = others.filter(|hub| *hub != sync.me && snapshot.may_receive(hub)).collect();
        Self { unanswered, first_answer: None, sizes: BTreeMap::new() }
    }

    /// Asks the connected peers that have not answered yet.
    async fn ask_peers_for_log_sizes(&mut self, sync: &Replicator) {
        let peers =
            sync.network.peers().into_iter().filter(|peer| !peer.limited && self.unanswered.contains(&peer.hub));
        let comparisons = peers.map(|peer| async move {
            (peer.hub, tokio::time::timeout(COMPARISON_TIMEOUT, heads::find_differing_peer_heads(sync, peer.hub)).await)
        });

        for (hub, heads) in futures::future::join_all(comparisons).await {
            let Ok(Ok(heads)) = heads else { continue };
            self.unanswered.remove(&hub);
            self.first_answer.get_or_insert_with(Instant::now);
            for head in heads {
                let size = self.sizes.entry(head.log).or_default();
                *size = head.size.0.max(*size);
            }
        }
    }

    /// Every hub mirrors every log, so after the first answer the others get only a short time.
    fn has_enough_answers(&self) -> bool {
        self.unanswered.is_empty() || self.first_answer.is_some_and(|at| at.elapsed() >= FURTHER_ANSWERS)
    }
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
