//! Logs the lifecycle steps of each alert, so that an auditor can verify their times.
//!
//! Steps are derived from stored objects, so one that a crash interrupted is logged after the restart.

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::suite::Suite;

use crate::error::alert_not_found_error;
use crate::index::{AlertIndex, AlertRow};
use crate::service::AlertService;
use crate::views::EarlyWarningDelivery;

/// Channel names are truncated to this many characters in the log.
const CHANNEL_CHARS_MAX: usize = 100;
/// Maximum number of deliveries listed for one early warning.
const DELIVERIES_MAX: usize = 1_000;

/// Part of the store keys that record which steps are already logged.
const TOPIC: &str = "alert step";

impl AlertService {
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

/// Tells whether an alert's current version is its first, an update or its all-clear.
fn classify_sending_step(row: &AlertRow) -> AlertStep {
    match row.handle.object.version.0 {
        _ if row.cleared => AlertStep::Cleared,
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
