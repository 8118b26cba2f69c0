//! Logs again the withdrawals whose leaves were discarded when a log generation ended.
//!
//! The register already has them, so neither the journal nor a repeated command would tell the other hubs.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::StoreError;

use super::{Class, LocalWithdrawalRequest, Withdrawals};
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::log::supersession::withdrawal_idempotency_key;

const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Returns once the current log has each such withdrawal.
pub(crate) async fn log_cut_off_withdrawals(service: Arc<Withdrawals>) {
    loop {
        match cresset_tasks::block_in_place(|| service.try_log_cut_off_withdrawals()) {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "a withdrawal from the previous log generation cannot be logged yet"),
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

impl Withdrawals {
    /// Returns false if a withdrawal has to wait for the log to open.
    fn try_log_cut_off_withdrawals(&self) -> Result<bool, ServiceError> {
        for record in self.list_pending_records()? {
            for (view, class) in record.views_with_classes() {
                if !self.needs_new_withdrawal_leaf(view, class)? {
                    continue;
                }
                if !self.log.writer.status().gate_open {
                    return Ok(false);
                }

                let request = LocalWithdrawalRequest::new(record.uuid, class, &record.reason, &record.by);
                self.log_withdrawal(&request, std::slice::from_ref(view))?;
            }
        }
        Ok(true)
    }

    /// Whether `view` is in an earlier generation, and its withdrawal is in no log but can be logged.
    fn needs_new_withdrawal_leaf(&self, view: &ReleasedView, class: Class) -> Result<bool, StoreError> {
        let LeafRef { log, index, leaf } = view.leaf;
        // Discarding a leaf frees its idempotency key.
        if log == self.log.id || self.store.publish_state(&withdrawal_idempotency_key(&leaf, class))?.is_some() {
            return Ok(false);
        }

        // A withdrawal must not name a leaf that was discarded too.
        if !self.store.logs.entry(&log, index).is_ok_and(|entry| entry.leaf.hash() == leaf) {
            return Ok(false);
        }

        // The leaf for a direct view derives from its opening.
        Ok(!view.is_direct || self.store.logs.opening(&log, index)?.is_some())
    }
}
