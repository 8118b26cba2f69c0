//! Makes account keys and releases wait for an operator if a restore may have undone a restriction.

use std::sync::Arc;
use std::time::Duration;

use crate::log::LocalLog;
use crate::state::journal::horizon::{NO_HORIZON, is_log_beyond_horizon, load_horizon, remove_horizon};
use crate::state::orders::OperatorDecision;

const LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Waits for an operator if the restore found no current journal. Call it before anything is served.
pub(crate) fn stop_if_journal_was_lost(log: &LocalLog) {
    if load_horizon(log.data_dir.fence_dir()) == Some(NO_HORIZON) {
        stop_keys_and_releases(log);
    }
}

/// Waits for an operator if the restored journal ends before the log, which has just come back from the peers.
pub(crate) fn stop_if_log_is_newer(log: &LocalLog) {
    if load_horizon(log.data_dir.fence_dir()).is_some_and(|horizon| is_log_beyond_horizon(&log.store, horizon)) {
        stop_keys_and_releases(log);
    }
}

/// Trusts the restored journal once the hub signs, because its log is complete then.
pub(crate) async fn trust_once_log_is_complete(log: Arc<LocalLog>) {
    if load_horizon(log.data_dir.fence_dir()).is_none() {
        return;
    }
    while !log.writer.status().gate_open {
        tokio::time::sleep(LOOK_PERIOD).await;
    }
    if load_horizon(log.data_dir.fence_dir()).is_some_and(|horizon| horizon != NO_HORIZON) {
        cresset_tasks::block_in_place(|| forget_horizon(&log));
    }
}

fn stop_keys_and_releases(log: &LocalLog) {
    let at = log.now();
    let reason = "the hub was restored without a current journal".to_owned();
    tracing::warn!(reason, "account keys and releases wait for an operator");

    let stopped = log.membership.update_restrictions(at, |restrictions| {
        let uid = rustix::process::geteuid().as_raw();
        restrictions.releases.get_or_insert(OperatorDecision { uid, at, reason });
        restrictions.unconfirmed_restore = Some(at);
    });
    match stopped {
        Ok(()) => forget_horizon(log),
        Err(error) => tracing::error!(%error, "cannot store that the hub waits for an operator"),
    }
}

fn forget_horizon(log: &LocalLog) {
    if let Err(error) = remove_horizon(log.data_dir.fence_dir()) {
        tracing::warn!(%error, "cannot record that the restore is over; the hub may wait for an operator again");
    }
}
