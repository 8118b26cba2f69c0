//! Withdraws a local object.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::private::{WithdrawCode, WithdrawShare, withdrawal_binding};
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{AppendResponse, NewLeaf, StoreError};

use super::follow::LoggedWithdrawal;
use super::{Class, Withdrawals};
use crate::catalog::ownership::{accepted_versions, own_versions, returnable_row};
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::log::erasures::version_at;
use crate::log::is_kept;
use crate::log::records::record;
use crate::log::supersession::withdrawal_key;
use crate::publish::history::no_record;
use crate::publish::hold;

pub(super) const LEAVES_PER_APPEND: usize = 512;
/// Retry while the writer's queue is full, as in a bulk import, which is when a withdrawal is likely to be needed.
const TRIES_WHILE_BUSY: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// A request to withdraw an object.
#[derive(Clone, Debug)]
pub struct LocalWithdrawalRequest {
    /// The object.
    pub uuid: ObjectUuid,
    /// What the holders are asked to do.
    pub class: Class,
    /// The reason. Only this hub and its auditor can read it, and it cannot be erased.
    pub reason: String,
    /// The requester: a user, an account or a connector.
    pub by: String,
}

impl LocalWithdrawalRequest {
    pub(crate) fn new(uuid: ObjectUuid, class: Class, reason: &str, by: &str) -> Self {
        Self { uuid, class, reason: reason.to_owned(), by: by.to_owned() }
    }
}

/// The result of a withdrawal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalWithdrawalOutcome {
    /// The number of versions.
    pub versions: usize,
    /// The hubs that received a withdrawn version.
    pub hubs: BTreeSet<HubId>,
    /// The record of a release was lost with the disk, so there may be more hubs.
    pub may_lack_hubs: bool,
    /// All of it had been withdrawn before.
    pub is_repeated: bool,
    /// Whether the withdrawal is signed, so that other hubs learn of it. Otherwise it is stored, and signed as soon as possible.
    pub is_signed: bool,
}

impl Withdrawals {
    /// Runs `work` with withdrawals locked out, so that its log entries about a live object precede any withdrawal of that object.
    pub fn with_withdrawals_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let _ordering = self.ordering.write();
        work()
    }

    /// The hubs that received any version of a local object.
    pub fn recipients(&self, uuid: &ObjectUuid) -> Result<BTreeSet<HubId>, StoreError> {
        let versions = own_versions(&self.publisher.catalog, uuid)?;
        Ok(self.publisher.catalog.views_of_all(&versions)?.into_iter().flat_map(|view| view.hubs).collect())
    }

    /// What [`Self::withdraw`] would cover. Changes nothing.
    pub fn preview(&self, uuid: &ObjectUuid) -> Result<LocalWithdrawalOutcome, ServiceError> {
        let records = self.publisher.catalog.own_copies(uuid)?;
        if records.is_empty() {
            return Err(self.not_withdrawable(uuid)?);
        }

        let views = self.publisher.catalog.views_of_all(&records)?;
        Ok(LocalWithdrawalOutcome {
            versions: BTreeSet::from_iter(records.iter().map(|record| record.object.version)).len(),
            may_lack_hubs: views.iter().any(|view| view.is_release_lost),
            hubs: views.into_iter().flat_map(|view| view.hubs).collect(),
            is_repeated: false,
            is_signed: false,
        })
    }

    /// Withdraws all versions of a local object and cancels its held publishes. Only a newer version can be published afterwards.
    pub fn withdraw(&self, order: &LocalWithdrawalRequest) -> Result<LocalWithdrawalOutcome, ServiceError> {
        self.withdraw_up_to(order, ObjectVersion(u64::MAX))
    }

    /// [`Self::withdraw`] for the versions up to and including `last`.
    pub fn withdraw_up_to(
        &self,
        order: &LocalWithdrawalRequest,
        last: ObjectVersion,
    ) -> Result<LocalWithdrawalOutcome, ServiceError> {
        self.withdraw_copies(order, last, false)
    }

    /// Withdraws the versions up to `last`. With `may_return`, a partner may send these versions of an imported object again.
    pub(super) fn withdraw_copies(
        &self,
        order: &LocalWithdrawalRequest,
        last: ObjectVersion,
        may_return: bool,
    ) -> Result<LocalWithdrawalOutcome, ServiceError> {
        if order.reason.trim().is_empty() || order.reason.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage(format!("a withdrawal needs a reason of 1 to {REASON_BYTES_MAX} bytes")));
        }
        let covered = || {
            let records = self.publisher.catalog.own_copies(&order.uuid)?;
            Ok::<Vec<_>, StoreError>(records.into_iter().filter(|record| record.object.version <= last).collect())
        };
        if covered()?.is_empty() {
            return Err(self.not_withdrawable(&order.uuid)?);
        }
        hold::withhold(&self.publisher, |(uuid, version)| *uuid == order.uuid && *version <= last)?;
        // A history release of the object either ends before its views are read, or finds it withdrawn.
        let _object = self.publisher.under_way.enter([order.uuid].into());
        // Reload, because a held publish may just have been released.
        let records = covered()?;
        if self.publisher.catalog.is_imported(&order.uuid)? {
            self.note_returnable(&records, may_return)?;
        }
        let views = self.publisher.catalog.views_of_all(&records)?;
        let signed = self.withdraw_views(order, &views, &records)?;
        let versions = records.iter().map(|record| record.object.version).collect::<BTreeSet<_>>().len();
        let may_lack_hubs = views.iter().any(|view| view.is_release_lost);
        let hubs = views.into_iter().flat_map(|view| view.hubs).collect();
        let is_signed = signed.unwrap_or_else(|| self.log.writer.status().gate_open);
        Ok(LocalWithdrawalOutcome { versions, hubs, may_lack_hubs, is_repeated: signed.is_none(), is_signed })
    }

    /// Withdraws the history of a withdrawn copy that was still queued, and so had no leaf, when the copy was withdrawn.
    pub(crate) fn withdraw_late_history(&self, copy: &ObjectRecord) -> Result<(), ServiceError> {
        let Some(recall) = self.recall(&copy.object.uuid)? else { return Ok(()) };
        let mut views = self.publisher.catalog.history_views(copy)?;
        views.retain(|view| !recall.lists(&view.leaf));
        if !views.is_empty() {
            let order = LocalWithdrawalRequest::new(recall.uuid, recall.class.0, &recall.reason, &recall.by);
            self.withdraw_views(&order, &views, &[])?;
        }
        Ok(())
    }

    /// Records whether these imported copies may be imported again after the withdrawal. A permanent withdrawal stays permanent.
    fn note_returnable(&self, copies: &[ObjectRecord], may_return: bool) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        for copy in copies.iter().filter(|copy| !may_return || copy.standing == ObjectStatus::Own) {
            if self.publisher.catalog.is_returnable(&copy.object)? != may_return {
                rows.push(returnable_row(&copy.object, may_return));
            }
        }
        if rows.is_empty() { Ok(()) } else { self.store.cursors.change_cursors(rows) }
    }

    /// Logs the withdrawal of any remaining views, and stops serving `own`. Returns whether it is signed; `None` if none remained.
    pub(super) fn withdraw_views(
        &self,
        order: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        own: &[ObjectRecord],
    ) -> Result<Option<bool>, ServiceError> {
        let _ordering = self.ordering.read();
        let views = self.not_yet_withdrawn(order, views.to_vec())?;
        let is_signed = self.log_withdrawal(order, &views)?;
        let stored = is_signed.map(|_| self.store_order(order, &views, own)).transpose()?;
        // Update the register last, because a replay of the log skips withdrawals that are already in it.
        self.hide_own(own, order.class, self.log.now(), false)?;
        self.register_withdrawal(order, &views, self.log.now())?;
        stored.map_or(Ok(()), |name| self.mark_applied(&name))?;
        Ok(is_signed)
    }

    /// Appends a leaf for each per-recipient view. Returns whether they are signed; `None` without views.
    pub(super) fn log_withdrawal(
        &self,
        order: &LocalWithdrawalRequest,
        views: &[ReleasedView],
    ) -> Result<Option<bool>, ServiceError> {
        let mut is_signed = None;
        for views in views.chunks(LEAVES_PER_APPEND) {
            is_signed = Some(self.append(|| views.iter().map(|view| self.withdraw_leaf(order, view)).collect())?);
        }
        Ok(is_signed)
    }

    pub(super) fn not_yet_withdrawn(
        &self,
        order: &LocalWithdrawalRequest,
        mut views: Vec<ReleasedView>,
    ) -> Result<Vec<ReleasedView>, StoreError> {
        if let Some(recall) = self.recall(&order.uuid)? {
            views.retain(|view| !recall.covers(&view.leaf, order.class));
        }
        Ok(views)
    }

    fn withdraw_leaf(&self, order: &LocalWithdrawalRequest, view: &ReleasedView) -> Result<NewLeaf, ServiceError> {
        let target = view.leaf;
        let share = WithdrawShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            target: target.index,
            target_leaf: target.leaf,
            target_log: (target.log != self.log.id).then_some(target.log),
            reason: WithdrawCode(order.class),
        };
        let record = record(share.to_bytes(), order.reason.clone().into_bytes()).map_err(ServiceError::internal)?;
        let leaf = if view.is_direct {
            let opening = self.store.logs.opening(&target.log, target.index)?.ok_or_else(no_record)?;
            self.log.maker(true).private(record, withdrawal_binding(&opening.r, order.class))
        } else {
            self.log.maker(true).withdraw(record, target.leaf, order.class)
        };
        let key = withdrawal_key(&target.leaf, order.class);
        Ok(NewLeaf { publish_key: Some(key), ..leaf })
    }

    /// Makes leaves durable, and returns whether they are signed.
    pub(super) fn append(&self, leaves: impl Fn() -> Result<Vec<NewLeaf>, ServiceError>) -> Result<bool, ServiceError> {
        for _ in 0..TRIES_WHILE_BUSY {
            match self.log.writer.append_and_wait(leaves()?, Lane::Urgent) {
                AppendResponse::Signed { .. } | AppendResponse::Repeated { first: Some(_) } => return Ok(true),
                answer if is_kept(&answer) => return Ok(false),
                AppendResponse::Busy => std::thread::sleep(BUSY_PAUSE),
                AppendResponse::Refused(error) => return Err((&*error).into()),
                _ => break,
            }
        }
        Err(ServiceError::not_yet("the log does not accept entries at the moment")
            .hint("`cresset status` says why; then repeat the command"))
    }

    /// Applies withdrawals found in the local log, with their reasons. This has an effect only after a crash or restore.
    pub(super) fn apply_own(&self, found: Vec<(LoggedWithdrawal, String)>) -> Result<(), StoreError> {
        let mut orders = BTreeMap::new();
        let mut unknown = Vec::new();
        for (found, reason) in found {
            let Some((uuid, _)) = version_at(&self.store, &found.log, found.index)? else {
                // The envelope may still come back from a hub that has not heard of the withdrawal.
                unknown.push((found, None));
                continue;
            };
            let order = LocalWithdrawalRequest { uuid, class: found.class, reason, by: String::new() };
            let (.., leaves) =
                orders.entry((uuid, found.class as u8)).or_insert_with(|| (order, found.at, BTreeSet::new()));
            leaves.insert((found.log, found.index));
        }
        for (order, at, leaves) in orders.into_values() {
            let records = own_versions(&self.publisher.catalog, &order.uuid)?;
            let mut views = self.publisher.catalog.views_of_all(&records)?;
            views.retain(|view| leaves.contains(&(view.leaf.log, view.leaf.index)));
            let views = self.not_yet_withdrawn(&order, views)?;
            self.hide_covered(&order, &views, at)?;
            self.register_withdrawal(&order, &views, at)?;
        }
        self.open_cases_for(self.log.me, 0, unknown)
    }

    /// Hides the local copies up to the newest version of these withdrawn per-recipient views.
    pub(super) fn hide_covered(
        &self,
        order: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        at: UnixSeconds,
    ) -> Result<(), StoreError> {
        let Some(last) = views.iter().map(|view| view.version).max() else { return Ok(()) };
        let records = own_versions(&self.publisher.catalog, &order.uuid)?;
        let (covered, later): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.object.version <= last);
        // Publishing a stricter version also uses this class, but keeps the local copies. The log does not distinguish the two.
        let is_doubtful = order.class == Class::SourceProtection;
        if !is_doubtful || later.iter().all(|record| record.standing != ObjectStatus::Own) {
            self.hide_own(&covered, order.class, at, is_doubtful)?;
        }
        Ok(())
    }

    pub(super) fn hide_own(
        &self,
        records: &[ObjectRecord],
        class: Class,
        at: UnixSeconds,
        needs_person: bool,
    ) -> Result<(), StoreError> {
        let withdrawn = |record: &ObjectRecord| {
            let found =
                LoggedWithdrawal { log: record.object.log, index: record.object.index, class, at, needs_person };
            (found, Some(record.clone()))
        };
        let size = self.store.logs.log_size(&self.log.id)?.0;
        self.open_cases_for(self.log.me, size, records.iter().map(withdrawn).collect())
    }

    fn not_withdrawable(&self, uuid: &ObjectUuid) -> Result<ServiceError, ServiceError> {
        let id = uuid.hyphenated();
        if let Some(record) = accepted_versions(&self.store, uuid)?.iter().find(|record| record.origin != self.log.me) {
            let owner = self.log.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.domain.clone());
            let message =
                format!("object {id} belongs to {}, and only its owner can withdraw it", owner.unwrap_or_default());
            return Ok(ServiceError::usage(message).hint("ask that hub; `cresset contacts` shows whom to call"));
        }
        let holds = hold::list(&self.publisher)?;
        Ok(match holds.iter().find(|(_, held)| held.objects.iter().any(|(held, _)| held == uuid)) {
            Some((number, _)) => ServiceError::usage(format!("object {id} is on hold and has not been sent"))
                .hint(format!("cancel it with `cresset publish undo {}`", number.0)),
            None => ServiceError::not_found_text(format!("this hub has not published object {id}"))
                .hint("`cresset list --from self` shows its objects; a publish that is still queued appears once it is logged"),
        })
    }
}
