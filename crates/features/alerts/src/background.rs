//! Background tasks that notify subscribers of changes, log each alert's lifecycle steps and send receipts.
//!
//! The steps are logged so that an auditor can verify their times. They are derived from stored objects, so one that a
//! crash interrupted is logged after the restart.

use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::jobs::Next;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::suite::Suite;
use cresset_tasks::JoinSetExt;
use tokio::task::JoinSet;

use crate::error::alert_not_found_error;
use crate::service::{AlertIndex, AlertRow, AlertService};
use crate::views::EarlyWarningDelivery;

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

    /// Logs pending lifecycle steps, ends early warnings with their alerts and sends one receipt. Returns whether more
    /// receipts may be pending.
    pub(crate) fn run_maintenance_round(&self) -> Result<bool, ServiceError> {
        self.log_pending_alert_steps()?;
        self.withdraw_orphaned_warnings()?;
        self.clear_ended_warnings()?;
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

    /// Logs that a channel has accepted an early warning from this hub. Idempotent and blocking.
    pub fn record_delivery(&self, warning: &ObjectUuid, channel: &str) -> Result<(), ServiceError> {
        let row = self.find_current_alert_row(warning)?.filter(|row| row.own).ok_or_else(alert_not_found_error)?;
        let name = format!("{warning}/{channel}");
        if self.deliveries.get(&name)?.is_none() {
            let channel = Some(channel.chars().take(CHANNEL_CHARS_MAX).collect());
            let step = AlertShare { channel, ..build_step_record(&row, AlertStep::Delivered) };
            self.publisher.log().log_private_records_once(TOPIC, [step.to_bytes()])?;
            self.deliveries.set_number(&name, self.now())?;
            self.changed.send_replace(());
        }
        Ok(())
    }

    pub(crate) fn load_deliveries(&self, warning: &ObjectUuid) -> Result<Vec<EarlyWarningDelivery>, ServiceError> {
        let rows = self.deliveries.read_range(format!("{warning}/"), "", DELIVERIES_MAX)?;
        let delivery = |(channel, at): (String, Vec<u8>)| {
            Some(EarlyWarningDelivery { channel, at: u64::from_be_bytes(at.try_into().ok()?) })
        };
        Ok(rows.into_iter().filter_map(delivery).collect())
    }

    pub(crate) fn log_pending_alert_steps(&self) -> Result<(), ServiceError> {
        let _logging = self.logging.lock();
        let mut index = self.lock_and_refresh_index()?;
        let ids = std::mem::take(&mut index.unlogged);
        let rows = ids.iter().filter_map(|id| index.alerts.get(id));
        let steps: Vec<AlertShare> = rows.flat_map(|row| self.collect_lifecycle_steps(&index, row)).collect();
        drop(index);
        let logged = self.publisher.log().log_private_records_once(TOPIC, steps.iter().map(AlertShare::to_bytes));
        logged.inspect_err(|_| self.index.lock().unlogged.extend(ids))
    }

    /// Returns the steps of an alert that belong in the log: its sending, if this hub sent it, and its
    /// acknowledgements.
    fn collect_lifecycle_steps(&self, index: &AlertIndex, row: &AlertRow) -> Vec<AlertShare> {
        let log = self.publisher.log().id;

        // These steps are already in an earlier generation of the log. Logging them again would record the wrong time.
        let is_of_earlier_log = |object: &ObjectHandle| self.is_published_here(object) && object.object.log != log;
        if is_of_earlier_log(&row.handle) {
            return Vec::new();
        }

        let mut steps = Vec::new();
        if row.own && !row.is_unsent() {
            steps.push(build_step_record(row, classify_sending_step(row)));
        }

        for hub in self.list_hubs_expected_to_acknowledge(row) {
            let Some(message) = index.find_acknowledgement(row, &hub) else { continue };
            if !is_of_earlier_log(&message.handle) {
                steps.push(build_acknowledgement_record(row, hub, message.about_version));
            }
        }
        steps
    }
}

/// Channel names are truncated to this many characters in the log.
const CHANNEL_CHARS_MAX: usize = 100;
/// Maximum number of deliveries listed for one early warning.
const DELIVERIES_MAX: usize = 1_000;

/// Part of the store keys that record which steps are already logged.
const TOPIC: &str = "alert step";

/// Tells whether an alert's current version is its first, an update or its all-clear.
fn classify_sending_step(row: &AlertRow) -> AlertStep {
    match row.handle.object.version.0 {
        _ if row.is_all_clear => AlertStep::Cleared,
        1 => AlertStep::Sent,
        _ => AlertStep::Updated,
    }
}

/// Builds the log record of an acknowledgement. A hub cannot acknowledge a version that does not exist yet.
fn build_acknowledgement_record(row: &AlertRow, hub: HubId, stated_version: Option<u64>) -> AlertShare {
    let current = row.handle.object.version;
    let version = match stated_version {
        Some(stated) => current.min(ObjectVersion(stated)),
        None => current,
    };
    AlertShare { hub: Some(hub), version, ..build_step_record(row, AlertStep::Acknowledged) }
}

fn build_step_record(row: &AlertRow, step: AlertStep) -> AlertShare {
    AlertShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        alert: row.warns_of.unwrap_or(row.id()),
        warning: row.warns_of.map(|_| row.id()),
        version: row.handle.object.version,
        step,
        aware: row.aware_at.map(UnixSeconds),
        exercise: row.exercise,
        hub: None,
        channel: None,
    }
}
