//! Notices jumps of the wall clock, and asks the peers to confirm them.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::HubEvent;
use cresset_tasks::block_in_place;
use futures::future::join_all;

use super::Replicator;
use crate::ingest;
use crate::jobs::{Job, Next};
use crate::state::clock::is_same_time;
use crate::text::format_utc_time;

const TICK: Duration = Duration::from_secs(1);
/// Well below the allowed skew, so that a quick restart after a crash needs no confirmation.
const SAVE_PERIOD_S: u64 = 60;

/// Keeps the confirmed time current and stored, until the node stops.
pub(crate) async fn run_time_checks(sync: Arc<Replicator>, mut job: Job<'_>) {
    let clock = &sync.log.confirmed_clock;
    let mut previous_wall = sync.log.now();
    let mut previous_monotonic_s = clock.monotonic_s();
    let mut saved_at = previous_monotonic_s;
    loop {
        job.wait(Next::After(TICK)).await;

        let wall = sync.log.now();
        let monotonic_s = clock.monotonic_s();
        let expected = previous_wall.0.saturating_add(monotonic_s.saturating_sub(previous_monotonic_s));
        let has_jumped = !is_same_time(expected, wall.0);

        // Also ask after a correction, so that `status` stops reporting the old difference.
        let should_ask = has_jumped || clock.needs_confirmation();
        if has_jumped {
            block_in_place(|| report_jump(&sync, UnixSeconds(expected), wall));
        }
        let is_confirmed = should_ask && clock.confirm_by_majority(&fetch_peer_times(&sync).await);
        if is_confirmed {
            tracing::info!("most connected hubs confirm this hub's clock");
            sync.withdrawals.wake_destruction();
        }

        if is_confirmed || monotonic_s.saturating_sub(saved_at) >= SAVE_PERIOD_S {
            block_in_place(|| clock.save(&sync.store));
            saved_at = monotonic_s;
        }
        previous_wall = wall;
        previous_monotonic_s = monotonic_s;
        job.record_success();
    }
}

/// The time of each connected hub, or `None` if it does not answer.
async fn fetch_peer_times(sync: &Replicator) -> Vec<Option<UnixSeconds>> {
    let requests = sync.network.full_peers().into_iter().map(|peer| sync.network.fetch_time(peer.hub, &sync.log.clock));
    join_all(requests).await.into_iter().map(Result::ok).collect()
}

/// Tells operators, auditors and the inbox of a jump.
fn report_jump(sync: &Replicator, from: UnixSeconds, to: UnixSeconds) {
    let detail = format!("the clock jumped from {} to {}", format_utc_time(from.0), format_utc_time(to.0));
    tracing::warn!("{detail}; destruction follows only a confirmed time");
    sync.log.log_event(HubEvent::ClockJump { from, to });

    // Retries that were scheduled while the clock was ahead would wait until it is there again.
    if to < from
        && let Err(error) = ingest::mark_missing_envelopes_due(&sync.ingest)
    {
        tracing::error!(%error, "cannot reschedule the inbox entries");
    }
}
