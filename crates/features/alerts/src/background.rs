//! Background tasks that notify subscribers of changes, log each alert's lifecycle steps and send receipts.

use std::sync::Arc;
use std::time::Duration;

use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::jobs::Next;
use cresset_tasks::JoinSetExt;
use tokio::task::JoinSet;

use crate::service::AlertService;

/// Interval between checks for passed deadlines and policy changes.
const TICK: Duration = Duration::from_secs(1);
/// Delay before each receipt, so that notifications go first and a flood of alerts cannot use up the urgent signing budget.
const RECEIPT_PAUSE: Duration = Duration::from_millis(250);
const ERROR_PAUSE: Duration = Duration::from_secs(5);

impl AlertService {
    /// Runs the background tasks until the future is dropped.
    pub(crate) async fn run_background_tasks(self: Arc<Self>) {
        // This one blocks its task while it waits for the log, so it has its own.
        let mut cases = JoinSet::new();
        cases.spawn_boxed(self.clone().follow_case_participants());

        tokio::join!(self.notify_subscribers_of_changes(), self.run_receipt_loop());
    }

    /// Runs forever, and wakes the subscribers whenever an alert changes or a deadline passes. The signal carries
    /// no data: subscribers read the alerts themselves. This task never waits for the hub's signed log, so a slow
    /// signature cannot delay a notification.
    async fn notify_subscribers_of_changes(self: &Arc<Self>) {
        let mut job = self.hub.create_job("alert changes").watching(self.access.subscribe_to_commits());
        let mut announced_generation = None;
        let mut next_deadline = None::<u64>;

        loop {
            // A change is a new state (generation) of the alert index, or a deadline that has passed.
            let change = self.run_blocking_with_service(move |alerts| {
                alerts.detect_index_change_or_deadline(announced_generation, next_deadline)
            });
            let change = change.await;
            if let Ok(Some((generation, deadline))) = change {
                // Remember what was announced, so that it is announced only once.
                announced_generation = Some(generation);
                next_deadline = deadline;
                self.changed.send_replace(());
            }

            // Sleep for one tick at most, because deadlines pass without any write.
            job.finish_step(change.map(|_| Next::NoticeOrAfter(TICK)), Next::After(ERROR_PAUSE)).await;
        }
    }

    /// Returns the index's generation and next deadline, if the index has changed or an alert may have become overdue.
    fn detect_index_change_or_deadline(
        &self,
        announced_generation: Option<u64>,
        next_deadline: Option<u64>,
    ) -> Result<Option<(u64, Option<u64>)>, ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let now = self.now();
        let deadline_passed = next_deadline.is_some_and(|deadline| deadline <= now);
        if announced_generation == Some(index.generation) && !deadline_passed {
            return Ok(None);
        }
        Ok(Some((index.generation, index.find_next_deadline(now))))
    }

    async fn run_receipt_loop(self: &Arc<Self>) {
        let mut job = self.hub.create_job("alert receipts").watching(self.subscribe());
        loop {
            job.wait(Next::After(RECEIPT_PAUSE)).await;
            let round = self.run_blocking_with_service(Self::run_maintenance_round).await;
            let outcome = round.map(|has_more| if has_more { Next::Now } else { Next::Notice });
            job.finish_step(outcome, Next::After(ERROR_PAUSE)).await;
        }
    }

    /// Logs pending lifecycle steps, withdraws orphaned early warnings and sends one receipt. Returns whether more
    /// receipts may be pending.
    pub(crate) fn run_maintenance_round(&self) -> Result<bool, ServiceError> {
        self.log_pending_alert_steps()?;
        self.withdraw_orphaned_warnings()?;
        self.send_next_receipt()
    }

    /// Sends the newest receipt that is due and allowed. Returns `false` if there is none.
    fn send_next_receipt(&self) -> Result<bool, ServiceError> {
        loop {
            let Some(id) = self.index.lock().unreceipted.pop_last() else { return Ok(false) };
            match self.send_receipt_if_due(&id) {
                Ok(false) => {}
                Ok(true) => return Ok(true),
                // Policy or an operator forbids this receipt. Skip it, so that it does not block the others.
                Err(error) if error.kind == ErrorKind::Invalid && self.publisher.check_ready().is_ok() => {
                    tracing::warn!(alert = %id.hyphenated(), %error, "skipping the receipt for this alert");
                }
                Err(error) => {
                    self.index.lock().unreceipted.insert(id);
                    return Err(error);
                }
            }
        }
    }
}
