//! Completes this hub's own withdrawals after a crash, a restore or the end of a log generation.
//!
//! Those in the log are applied again. Those whose leaves were discarded are logged again: the register already has them, so neither
//! the journal nor a repeated command would tell the other hubs.
//!
//! Requests are in the [journal](crate::state::journal), so one whose leaves a restore has lost is logged again too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};

use super::follow::{LoggedWithdrawal, load_scan_position};
use super::order::{DestructionRule, LocalWithdrawalRequest};
use super::{Class, Withdrawals, is_withdrawn};
use crate::catalog::ownership::load_own_versions;
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::erasures::find_version_at_leaf;
use crate::log::supersession::withdrawal_idempotency_key;
use crate::tables::Table;

const RETRY_PERIOD: Duration = Duration::from_secs(2);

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
            let records = load_own_versions(&self.catalog, &request.uuid)?;
            let mut views = self.catalog.load_views_of_copies(&records)?;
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
    fn hide_covered_copies(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        at: UnixSeconds,
    ) -> Result<(), StoreError> {
        let Some(last) = views.iter().map(|view| view.version).max() else { return Ok(()) };
        let records = load_own_versions(&self.catalog, &request.uuid)?;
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

    /// Logs the withdrawals that the log lacks. The caller has followed it to its end. One that fails holds up no other.
    pub(super) fn log_missing_withdrawals(&self) -> Result<(), ServiceError> {
        let mut outcome = Ok(());
        for name in self.list_unapplied_requests()? {
            outcome = outcome.and(self.complete_journaled_withdrawal(&name));
        }

        for record in self.list_pending_records()? {
            for (view, class) in record.views_with_classes() {
                if self.needs_new_withdrawal_leaf(view, class)? {
                    let request = LocalWithdrawalRequest::new(record.uuid, class, &record.reason, &record.by);
                    outcome = outcome.and(self.log_withdrawal(&request, std::slice::from_ref(view)).map(drop));
                }
            }
        }
        outcome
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

    /// Stores a request whose leaves are durable, and returns its row name.
    pub(super) fn journal_request(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        own: &[ObjectRecord],
    ) -> Result<String, StoreError> {
        let LocalWithdrawalRequest { uuid, class, reason, by } = request.clone();
        let class = WithdrawCode(class);
        let name = HEXLOWER.encode(&domain::WITHDRAW.digest(&[b"order", &codec::encode(&(class, views))]));

        let copies = own.iter().map(|record| record.object).collect();
        let stored = JournaledWithdrawal { uuid, class, reason, by, at: self.log.now(), views: views.to_vec(), copies };
        Table::WithdrawalRequests.open(&self.store).set_cbor(&name, &stored)?;
        Ok(name)
    }

    pub(super) fn mark_applied(&self, name: &str) -> Result<(), StoreError> {
        Table::AppliedRequests.open(&self.store).set(name, &[])
    }

    /// Hides the copies of the requests in the journal of a release up to 0.5.0, which journaled no exclusions.
    pub(crate) fn hide_copies_of_unapplied_requests(&self) -> Result<(), StoreError> {
        self.list_unapplied_requests()?.iter().try_for_each(|name| self.load_request_and_hide_copies(name).map(drop))
    }

    fn list_unapplied_requests(&self) -> Result<Vec<String>, StoreError> {
        let applied = Table::AppliedRequests.open(&self.store).list_names("")?;
        let mut names = Table::WithdrawalRequests.open(&self.store).list_names("")?;
        names.retain(|name| applied.binary_search(name).is_err());
        Ok(names)
    }

    fn load_request_and_hide_copies(&self, name: &str) -> Result<Option<JournaledWithdrawal>, StoreError> {
        let Some(stored) = Table::WithdrawalRequests.open(&self.store).get_cbor::<JournaledWithdrawal>(name)? else {
            return Ok(None);
        };

        if stored.copies.is_empty() {
            self.hide_covered_copies(&stored.to_request(), &stored.views, stored.at)?;
        } else {
            let mut records = self.store.catalog.object_records(&stored.uuid)?;
            records.retain(|record| stored.copies.contains(&record.object));
            self.hide_own_copies(&records, stored.class.0, stored.at, DestructionRule::ByClass)?;
        }
        Ok(Some(stored))
    }

    pub(super) fn has_scanned_own_log(&self) -> Result<bool, StoreError> {
        let log = &self.log.id;
        Ok(self.log.is_gate_open() && load_scan_position(&self.store, log)? >= self.store.logs.log_size(log)?.0)
    }

    /// Appends any of a request's leaves that are missing from the recovered log, and adds it to the withdrawal register.
    fn complete_journaled_withdrawal(&self, name: &str) -> Result<(), ServiceError> {
        let _ordering = self.ordering.read();
        let Some(journaled) = self.load_request_and_hide_copies(name)? else { return Ok(()) };
        let request = journaled.to_request();

        let mut views = self.exclude_withdrawn_views(&request, journaled.views)?;
        // Skip views whose log entries were lost unsigned in the restore; other entries may now have their indexes.
        views.retain(|ReleasedView { leaf, .. }| {
            self.store.logs.entry(&leaf.log, leaf.index).is_ok_and(|entry| entry.leaf.hash() == leaf.leaf)
        });

        let withdrawn = self.log_missing_withdrawal_leaves(&request, &views)?;
        self.record_withdrawal_and_delete_envelopes(&request, &withdrawn, journaled.at)?;

        // A request with skipped views stays unapplied, so that it is tried again.
        if withdrawn.len() < views.len() {
            tracing::warn!(
                "a withdrawal from the journal needs a private opening that is lost; run `cresset hub recover`"
            );
            return Ok(());
        }
        Ok(self.mark_applied(name)?)
    }

    /// Logs the withdrawal of those views that lack one, as far as possible. Returns all that are withdrawn now.
    fn log_missing_withdrawal_leaves(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
    ) -> Result<Vec<ReleasedView>, ServiceError> {
        let mut unlogged = Vec::new();
        let mut withdrawn = Vec::new();
        for view in views {
            let LeafRef { log, index, .. } = view.leaf;
            // The leaf for a direct view derives from its opening, so the request waits until that is recovered.
            if view.is_direct && self.store.logs.opening(&log, index)?.is_none() {
                continue;
            }

            // If this hub no longer has the view, a logged withdrawal creates a case but no register entry.
            if view.is_direct || !is_withdrawn(&self.store, &log, index)? {
                unlogged.push(view.clone());
            }
            withdrawn.push(view.clone());
        }

        self.log_withdrawal(request, &unlogged)?;
        Ok(withdrawn)
    }
}

/// Returns once the current log has every withdrawal that a restore or the end of a generation has cost it.
pub(crate) async fn log_lost_withdrawals(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.run(retry, || {
        if !service.has_scanned_own_log()? {
            service.arrived.notify_one();
            return Ok(retry);
        }
        service.log_missing_withdrawals().map(|()| Next::Done)
    })
    .await;
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct JournaledWithdrawal {
    #[n(0)]
    uuid: ObjectUuid,
    #[n(1)]
    class: WithdrawCode,
    #[n(2)]
    reason: String,
    #[n(3)]
    by: String,
    #[n(4)]
    at: UnixSeconds,
    #[n(5)]
    views: Vec<ReleasedView>,
    /// The local copies to hide; empty if a later version replaces them.
    #[n(6)]
    copies: Vec<ObjectRef>,
}

impl JournaledWithdrawal {
    fn to_request(&self) -> LocalWithdrawalRequest {
        LocalWithdrawalRequest::new(self.uuid, self.class.0, &self.reason, &self.by)
    }
}
