//! Runs the connectors: the background work that pulls from or delivers to a system outside the consortium.
//!
//! A [`Connector`] implements one step. The runner schedules the steps and tracks their health for status, console and metrics. A
//! gateway creates a [`ConnectorHandle`] for each connector, reports [`ConnectorHandle::status`] in
//! [`HubFeature::connector_statuses`](crate::HubFeature::connector_statuses), and calls [`run_connectors_until_stopped`].

mod account;
mod download;
mod failure;
mod handle;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use account::{AccountPin, AccountPinError};
pub use download::{DownloadError, Downloader, KeyFile, Redactor, check_key_placeholder};
pub use failure::{ConnectorFailure, RETRY_AFTER_MAX, parse_retry_after};
pub use handle::{ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger};

/// How often the backlog of a failing connector is counted.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);
/// One run withdraws at most 1 % of a source's objects, clamped to this range.
const WITHDRAWALS_MAX: RangeInclusive<usize> = 10..=100;

/// Whether so many objects are `gone` from a source that lost access, or a restored or emptied server, is likelier than
/// deletion. `listed` counts the remaining ones.
pub fn is_mass_loss(gone: usize, listed: usize) -> bool {
    let allowed = (listed / 100).clamp(*WITHDRAWALS_MAX.start(), *WITHDRAWALS_MAX.end());
    gone > allowed || (gone > 1 && listed == 0)
}

/// Background work that exchanges data with one external system.
pub trait Connector: Send + 'static {
    /// Does one bounded piece of work, and stores its position after the work is durable. The future may be dropped at any `await`.
    ///
    /// An error in a single item is not a [`ConnectorFailure`]: continue with the others, and report it with [`ConnectorHandle::set_item_problem`].
    fn run_sync_step(
        &mut self,
        trigger: StepTrigger,
    ) -> impl Future<Output = Result<StepProgress, ConnectorFailure>> + Send;

    /// Called every second during a back-off, for a connector whose backlog grows meanwhile. It must not contact the peer.
    fn refresh_backlog(&mut self) {}
}

/// Runs each connector on a task of its own until `stop` is cancelled, and returns when all have ended.
///
/// Shutdown waits for a step inside `block_in_place`, so a long-running step must check `stop` itself.
pub async fn run_connectors_until_stopped<C: Connector>(
    connectors: Vec<(ConnectorHandle, C)>,
    stop: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    for (handle, connector) in connectors.into_iter().filter(|(handle, _)| !handle.is_manual()) {
        tasks.spawn_boxed(run_steps(handle, connector));
    }
    stop.cancelled().await;
    tasks.shutdown().await;
}

/// Runs a connector's steps whenever they are due, until its task is aborted.
async fn run_steps<C: Connector>(handle: ConnectorHandle, mut connector: C) {
    loop {
        while handle.must_wait_after_restore() {
            tokio::time::sleep(BACKLOG_INTERVAL).await;
        }

        let step_guard = handle.lock_step().await;
        if let Some(trigger) = handle.take_trigger() {
            // A panic on one peer's data must neither stop the hub nor end this connector unnoticed.
            let outcome = AssertUnwindSafe(connector.run_sync_step(trigger)).catch_unwind().await;
            handle.record_step(trigger, outcome.unwrap_or_else(|_| Err(ConnectorFailure::panic_error())));
            drop(step_guard);
            // Yield, so that the task can be aborted even if its steps never await.
            tokio::task::yield_now().await;
            continue;
        }
        drop(step_guard);

        if handle.last_failure().is_some() {
            connector.refresh_backlog();
            let _ = tokio::time::timeout(BACKLOG_INTERVAL, handle.wait_for_next_step()).await;
        } else {
            handle.wait_for_next_step().await;
        }
    }
}
