//! Completes this hub's own withdrawals after a crash, a restore or the end of a log generation.
//!
//! Those in the log are applied again. Those whose leaves were discarded are logged again: the register already has them, so neither
//! the journal nor a repeated command would tell the other hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;

use super::follow::LoggedWithdrawal;
use super::order::{DestructionRule, LocalWithdrawalRequest};
use super::{Class, WithdrawalRecord, Withdrawals};
use crate::catalog::ownership::load_own_versions;
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::erasures::find_version_at_leaf;
use crate::log::supersession::withdrawal_idempotency_key;

/// A request, as far as it can be reconstructed from the local log.
struct ReplayedRequest {
    request: LocalWithdrawalRequest,
    at: UnixSeconds,
    withdrawn_leaves: BTreeSet<(LogId, LeafIndex)>,
}

impl Withdrawals {
    /// Applies again the withdrawals `found` in this hub's own log, each with its written reason. A withdrawal is
    /// logged before our copies are hidden, so a crash or a restored backup can leave it logged but not applied. At
    /// any other time this has no effect.
    pub(super) fn replay_own_withdrawals(&self, found: Vec<(LoggedWithdrawal, String)>) -> Result<(), StoreError> {
        // The log has an entry for each group of recipients. Merge them into one request for each object and kind
        // of reason.
        let mut requests = BTreeMap::new();
        let mut unknown = Vec::new();
        for (withdrawal, reason) in found {
            let LoggedWithdrawal { log, index, class, at, .. } = withdrawal;
            let Some((uuid, _)) = find_version_at_leaf(&self.store, &log, index)? else {
                // We no longer know what this entry published. It may still come back from a hub that has not heard
                // of the withdrawal, so it must be recorded anyway.
                unknown.push((withdrawal, None));
                continue;
            };

            let replayed = requests.entry((uuid, class as u8)).or_insert_with(|| ReplayedRequest {
                request: LocalWithdrawalRequest { uuid, class, reason, by: String::new() },
                at,
                withdrawn_leaves: BTreeSet::new(),
            });
            replayed.withdrawn_leaves.insert((log, index));
        }

        for ReplayedRequest { request, at, withdrawn_leaves } in requests.into_values() {
            // Hide and register the views of a logged request that the register does not have yet.
            let records = load_own_versions(self.publisher.catalog(), &request.uuid)?;
            let mut views = self.publisher.catalog().load_views_of_copies(&records)?;
            views.retain(|view| withdrawn_leaves.contains(&(view.leaf.log, view.leaf.index)));

            let remaining = self.exclude_withdrawn_views(&request, views)?;
            self.hide_covered_copies(&request, &remaining, at)?;
            self.record_withdrawal_and_delete_envelopes(&request, &remaining, at)?;
        }

        // Record the unknown ones, without a copy. The 0 stands for the log size, from which the daily limit on
        // withdrawals is computed.
        self.hide_copies_and_open_cases(self.log.me, 0, unknown)
    }

    /// Hides the local copies up to the newest version of these withdrawn per-recipient views.
    pub(super) fn hide_covered_copies(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        at: UnixSeconds,
    ) -> Result<(), StoreError> {
        let Some(last) = views.iter().map(|view| view.version).max() else { return Ok(()) };
        let records = load_own_versions(self.publisher.catalog(), &request.uuid)?;
        let (covered, later): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.object.version <= last);

        if request.class != Class::SourceProtection {
            return self.hide_own_copies(&covered, request.class, at, DestructionRule::ByClass);
        }

        // Publishing a stricter version also uses this class, but keeps the local copies. The log does not distinguish the two.
        if later.iter().all(|record| record.standing != ObjectStatus::Own) {
            self.hide_own_copies(&covered, request.class, at, DestructionRule::AfterConfirmation)?;
        }
        Ok(())
    }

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

const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Returns once the current log has each such withdrawal.
pub(crate) async fn log_cut_off_withdrawals(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.run(retry, || Ok(if service.try_log_cut_off_withdrawals()? { Next::Done } else { retry })).await;
}
