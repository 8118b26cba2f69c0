//! Logs again the withdrawals whose leaves were discarded when a log generation ended.
//!
//! The register already has them, so neither the journal nor a repeated command would tell the other hubs.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::StoreError;

use super::{Class, LocalWithdrawalRequest, WithdrawalRecord, Withdrawals};
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::supersession::withdrawal_idempotency_key;

const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Returns once the current log has each such withdrawal.
pub(crate) async fn log_cut_off_withdrawals(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.run(retry, || Ok(if service.try_log_cut_off_withdrawals()? { Next::Done } else { retry })).await;
}

impl Withdrawals {
    /// Returns false if a withdrawal has to wait for the log to open. One that fails does not hold up the others.
    fn try_log_cut_off_withdrawals(&self) -> Result<bool, ServiceError> {
        let mut outcome = Ok(true);
        for record in self.list_pending_records()? {
            for (view, class) in record.views_with_classes() {
                match self.log_withdrawal_if_cut_off(&record, view, class) {
                    Ok(true) => {}
                    Ok(false) => return Ok(false),
                    Err(error) => {
                        let object = record.uuid.hyphenated();
                        tracing::error!(object, %error, "cannot log a withdrawal again; other hubs may still serve the object");
                        outcome = Err(error);
                    }
                }
            }
        }
        outcome
    }

    /// Returns false if it has to wait for the log to open.
    fn log_withdrawal_if_cut_off(
        &self,
        record: &WithdrawalRecord,
        view: &ReleasedView,
        class: Class,
    ) -> Result<bool, ServiceError> {
        if !self.needs_new_withdrawal_leaf(view, class)? {
            return Ok(true);
        }
        if !self.log.writer.status().gate_open {
            return Ok(false);
        }

        let request = LocalWithdrawalRequest::new(record.uuid, class, &record.reason, &record.by);
        self.log_withdrawal(&request, std::slice::from_ref(view))?;
        Ok(true)
    }

    /// Whether `view` is in an earlier generation, and its withdrawal is in no log.
    fn needs_new_withdrawal_leaf(&self, view: &ReleasedView, class: Class) -> Result<bool, StoreError> {
        let LeafRef { log, index, leaf } = view.leaf;
        // Discarding a leaf frees its idempotency key.
        if log == self.log.id || self.store.publish_state(&withdrawal_idempotency_key(&leaf, class))?.is_some() {
            return Ok(false);
        }

        // A withdrawal must not name a leaf that was discarded too.
        match self.store.logs.entry(&log, index) {
            Ok(entry) => Ok(entry.leaf.hash() == leaf),
            Err(StoreError::OutOfRange { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
