//! The withdrawal path: this hub takes back an object that it published (`protocol-spec/13-withdrawal.md`, 13.1).
//!
//! The entry function is [`Withdrawals::withdraw_versions`]. A *view* is the part of a version that one set of hubs was
//! given. Those hubs find the withdrawal in this hub's log, and stop serving their copies (`follow.rs`). The request's
//! *class*, such as error or personal data, decides whether and when copies are destroyed (`destruction.rs`).
//!
//! # Steps
//! 1. Check the reason, and end all that waits of these versions.
//! 2. Check that this hub has published one of them.
//! 3. Lock the object and read its copies. For an imported object, record whether its sender may send it again.
//! 4. Append an urgent leaf to the log for each view that is not withdrawn yet.
//! 5. Stop serving the local copies, and queue their destruction and the withdrawal of objects derived from them.
//! 6. Journal the request, delete the views' envelopes, and enter the withdrawal in the register, which collects the other hubs' receipts.
//!
//! Steps 4 to 6 are [`Withdrawals::withdraw_views`].
//!
//! # Invariants
//! - The leaves are durable before a copy is hidden, so a crash or a restore is repaired from the log or the journal.
//! - Above a daily limit (`apply.rs`), copies are hidden, but their destruction waits for a person.
//! - Repeating a withdrawal logs nothing, unless its class is stronger.
//! - Only this hub and its auditor can read the reason. A directly delivered (TLP:RED) view is withdrawn by a private leaf,
//!   which only its recipients recognise.
//!
//! # What is refused
//! - A reason that is blank or too long.
//! - An object of another hub, and one that was never published here.
//! - A direct view whose private record (its opening) is lost. This stops the request before the local copies are hidden;
//!   cancelled holds and leaves that are already logged stay.
//! - A new withdrawal while the log cannot store leaves. A log that merely cannot sign accepts it, and signs later.

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::private::{WithdrawCode, WithdrawShare, withdrawal_binding};
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{AppendResponse, NewLeaf, ProcessedLeaf, StoreError};

use super::follow::LoggedWithdrawal;
use super::{Class, Withdrawals, is_withdrawn};
use crate::activity::WriteAction;
use crate::catalog::ownership::{load_accepted_versions, load_own_versions};
use crate::catalog::views::ReleasedView;
use crate::error::ServiceError;
use crate::log::is_append_accepted;
use crate::log::records::build_blinded_record;
use crate::log::supersession::withdrawal_idempotency_key;
use crate::publish::versions::history::missing_release_record_error;
use crate::tables::{self, Table, leaf_name};

pub(super) const LEAVES_PER_APPEND: usize = 512;
/// Retry while the writer's queue is full, as in a bulk import, which is when a withdrawal is likely to be needed.
const TRIES_WHILE_BUSY: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// A request to withdraw an object.
#[derive(Clone, Debug)]
pub struct LocalWithdrawalRequest {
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

impl LocalWithdrawalOutcome {
    /// Summarises what a withdrawal covers, before anything is logged.
    fn from_scope(copies: &[ObjectRecord], views: Vec<ReleasedView>) -> Self {
        Self {
            versions: BTreeSet::from_iter(copies.iter().map(|copy| copy.object.version)).len(),
            may_lack_hubs: views.iter().any(|view| view.is_release_lost),
            hubs: views.into_iter().flat_map(|view| view.hubs).collect(),
            is_repeated: false,
            is_signed: false,
        }
    }
}

/// Whether a partner may send the withdrawn versions of an imported object again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reimport {
    Allowed,
    Forbidden,
}

/// What became of the leaves that were to be appended to the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LogOutcome {
    /// There were none, because every view had been withdrawn before.
    NothingNew,
    /// They are durable, and are signed as soon as possible.
    Stored,
    /// They are signed, so other hubs learn of them.
    Signed,
}

/// When a hidden local copy is destroyed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DestructionRule {
    /// As the class of the withdrawal says.
    ByClass,
    /// Only once a person confirms it.
    AfterConfirmation,
}

impl Withdrawals {
    /// Runs `work` with withdrawals locked out, so that its log entries about a live object precede any withdrawal of that object.
    pub fn with_withdrawals_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let _ordering = self.ordering.write();
        work()
    }

    /// The hubs that received any version of a local object.
    pub fn list_recipient_hubs(&self, uuid: &ObjectUuid) -> Result<BTreeSet<HubId>, StoreError> {
        let versions = load_own_versions(&self.catalog, uuid)?;
        Ok(self.catalog.load_views_of_copies(&versions)?.into_iter().flat_map(|view| view.hubs).collect())
    }

    /// What [`Self::withdraw`] would cover. Changes nothing.
    pub fn preview_withdrawal(&self, uuid: &ObjectUuid) -> Result<LocalWithdrawalOutcome, ServiceError> {
        let records = self.catalog.load_own_copies(uuid)?;
        if records.is_empty() && self.publisher.review().find_waiting(uuid)?.is_empty() {
            return Err(self.not_withdrawable_error(uuid)?);
        }

        let views = self.catalog.load_views_of_copies(&records)?;
        Ok(LocalWithdrawalOutcome::from_scope(&records, views))
    }

    /// Withdraws all versions of a local object and ends all that waits of it. Only a newer version can be published afterwards.
    pub fn withdraw(&self, request: &LocalWithdrawalRequest) -> Result<LocalWithdrawalOutcome, ServiceError> {
        self.withdraw_up_to(request, ObjectVersion(u64::MAX))
    }

    /// [`Self::withdraw`] for the versions up to and including `last`.
    pub fn withdraw_up_to(
        &self,
        request: &LocalWithdrawalRequest,
        last: ObjectVersion,
    ) -> Result<LocalWithdrawalOutcome, ServiceError> {
        self.withdraw_versions(request, last, Reimport::Forbidden)
    }

    /// Withdraws the versions up to `last` of an object that this hub published, from every hub that was given one.
    pub(super) fn withdraw_versions(
        &self,
        request: &LocalWithdrawalRequest,
        last: ObjectVersion,
        reimport: Reimport,
    ) -> Result<LocalWithdrawalOutcome, ServiceError> {
        check_reason(&request.reason)?;

        // What still waits would otherwise go out after the withdrawal.
        let ended = self.publisher.end_waiting(&request.uuid, last)?;

        // Only the owner can withdraw, and only what it has published.
        if self.own_copies_up_to(&request.uuid, last)?.is_empty() {
            if ended.is_empty() {
                return Err(self.not_withdrawable_error(&request.uuid)?);
            }
            self.log.activity.record_write(WriteAction::Withdrew, request.uuid);
            return Ok(LocalWithdrawalOutcome {
                versions: ended.len(),
                is_signed: true,
                ..LocalWithdrawalOutcome::from_scope(&[], Vec::new())
            });
        }

        // With the lock, a concurrent release to a new member either ends before the views are read, or finds the object
        // withdrawn. The copies are read again, because a held publish may just have been released.
        let _object_lock = self.publisher.under_way.lock([request.uuid].into());
        let copies = self.own_copies_up_to(&request.uuid, last)?;
        if self.catalog.is_imported(&request.uuid)? {
            self.record_reimport_rule(&copies, reimport)?;
        }

        // Log the withdrawal of every view, hide the local copies, and start to collect receipts.
        let views = self.catalog.load_views_of_copies(&copies)?;
        let logged = self.withdraw_views(request, &views, &copies)?;
        self.log.activity.record_write(WriteAction::Withdrew, request.uuid);

        let mut outcome = LocalWithdrawalOutcome::from_scope(&copies, views);
        outcome.is_repeated = logged == LogOutcome::NothingNew;
        outcome.is_signed = match logged {
            LogOutcome::Signed => true,
            LogOutcome::Stored => false,
            // The earlier leaves count as signed if the log can sign.
            LogOutcome::NothingNew => self.log.is_gate_open() && self.log.writer.signing_fault().is_none(),
        };
        Ok(outcome)
    }

    fn own_copies_up_to(&self, uuid: &ObjectUuid, last: ObjectVersion) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut copies = self.catalog.load_own_copies(uuid)?;
        copies.retain(|copy| copy.object.version <= last);
        Ok(copies)
    }

    /// Withdraws the history of a withdrawn copy that was still queued, and so had no leaf, when the copy was withdrawn.
    pub(crate) fn withdraw_belatedly_logged_history_views(&self, copy: &ObjectRecord) -> Result<(), ServiceError> {
        let Some(recall) = self.find_record(&copy.object.uuid)? else { return Ok(()) };
        let mut views = self.catalog.load_history_views(copy)?;
        views.retain(|view| !recall.contains_view(&view.leaf));
        if !views.is_empty() {
            let request = LocalWithdrawalRequest::new(recall.uuid, recall.class.0, &recall.reason, &recall.by);
            self.withdraw_views(&request, &views, &[])?;
        }
        Ok(())
    }

    /// Records whether these imported copies may be imported again after the withdrawal. A permanent withdrawal stays permanent.
    fn record_reimport_rule(&self, copies: &[ObjectRecord], reimport: Reimport) -> Result<(), StoreError> {
        let may_return = reimport == Reimport::Allowed;
        let mut rows = Vec::new();
        for copy in copies.iter().filter(|copy| !may_return || copy.standing == ObjectStatus::Own) {
            if self.catalog.is_reimport_allowed(&copy.object)? != may_return {
                rows.push(
                    Table::Reimportable
                        .change(leaf_name(&copy.object.log, copy.object.index), may_return.then(Vec::new)),
                );
            }
        }
        tables::commit(&self.store, rows)
    }

    /// Carries out a withdrawal: announces it in our log, which tells the other hubs, and then stops serving our
    /// `own` copies. `views` are the versions as they were sent to each group of hubs; those withdrawn before are
    /// skipped. Returns whether anything new was logged, and whether it is signed yet.
    pub(super) fn withdraw_views(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        own: &[ObjectRecord],
    ) -> Result<LogOutcome, ServiceError> {
        // This lock keeps the background scan of our log from mistaking this withdrawal for one that a crash
        // interrupted.
        let _ordering = self.ordering.read();
        let remaining = self.exclude_withdrawn_views(request, views.to_vec())?;
        let logged = self.log_withdrawal(request, &remaining)?;

        self.hide_own_copies(own, request.class, self.log.now(), DestructionRule::ByClass)?;

        // The leaves may be lost with the disk before any peer has them.
        let journal_entry = match logged {
            LogOutcome::NothingNew => None,
            LogOutcome::Stored | LogOutcome::Signed => Some(self.journal_request(request, &remaining, own)?),
        };

        // The register comes last, because recovery after a crash skips whatever is registered.
        self.record_withdrawal_and_delete_envelopes(request, &remaining, self.log.now())?;
        if let Some(name) = journal_entry {
            self.mark_applied(&name)?;
        }
        Ok(logged)
    }

    /// Appends a withdrawal leaf for each per-recipient view.
    pub(super) fn log_withdrawal(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
    ) -> Result<LogOutcome, ServiceError> {
        let mut outcome = LogOutcome::NothingNew;
        for batch in views.chunks(LEAVES_PER_APPEND) {
            outcome = self.append_urgent_leaves(|| {
                batch.iter().map(|view| self.build_withdrawal_leaf(request, view)).collect()
            })?;
        }
        Ok(outcome)
    }

    pub(super) fn exclude_withdrawn_views(
        &self,
        request: &LocalWithdrawalRequest,
        mut views: Vec<ReleasedView>,
    ) -> Result<Vec<ReleasedView>, StoreError> {
        if let Some(recall) = self.find_record(&request.uuid)? {
            views.retain(|view| !recall.covers(&view.leaf, request.class));
        }
        Ok(views)
    }

    /// Builds the log entry (leaf) that withdraws one view: a version as it was sent to one group of hubs. It
    /// points to the entry that published the view, and gives the kind of reason. The written reason goes into its
    /// audit part, which other hubs never get.
    fn build_withdrawal_leaf(
        &self,
        request: &LocalWithdrawalRequest,
        view: &ReleasedView,
    ) -> Result<NewLeaf, ServiceError> {
        let target = view.leaf;
        let share = WithdrawShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            target: target.index,
            target_leaf: target.leaf,

            // The log is named only if it is not our current one.
            target_log: (target.log != self.log.id).then_some(target.log),
            reason: WithdrawCode(request.class),
        };
        let record = build_blinded_record(share.to_bytes(), request.reason.clone().into_bytes())
            .map_err(ServiceError::internal)?;

        // A public entry would reveal a direct (TLP:RED) delivery. For that, derive a tag from the delivery's
        // random secret `r`, so that only its recipients recognise it. In both cases, `true` makes the entry
        // urgent.
        let leaf = if view.is_direct {
            let opening =
                self.store.logs.opening(&target.log, target.index)?.ok_or_else(missing_release_record_error)?;
            self.log.leaf_maker(true).build_private_leaf(record, withdrawal_binding(&opening.r, request.class))
        } else {
            self.log.leaf_maker(true).build_withdraw_leaf(record, target.leaf, request.class)
        };

        // By this key the log writer recognises a repeat of the same withdrawal.
        let key = withdrawal_idempotency_key(&target.leaf, request.class);
        Ok(NewLeaf { publish_key: Some(key), ..leaf })
    }

    /// Makes leaves durable in the log's urgent lane, and retries while the writer is busy.
    pub(super) fn append_urgent_leaves(
        &self,
        build_leaves: impl Fn() -> Result<Vec<NewLeaf>, ServiceError>,
    ) -> Result<LogOutcome, ServiceError> {
        for _ in 0..TRIES_WHILE_BUSY {
            let leaves = build_leaves()?;
            if leaves.is_empty() {
                return Ok(LogOutcome::NothingNew);
            }

            match self.log.writer.append_and_wait(leaves, Lane::Urgent) {
                AppendResponse::Signed { .. } | AppendResponse::Repeated { first: Some(_) } => {
                    return Ok(LogOutcome::Signed);
                }
                response if is_append_accepted(&response) => return Ok(LogOutcome::Stored),
                AppendResponse::Busy => std::thread::sleep(BUSY_PAUSE),
                AppendResponse::Refused(error) => return Err((&*error).into()),
                _ => break,
            }
        }

        Err(ServiceError::retryable_error("the log does not accept entries at the moment")
            .with_hint("`cresset status` says why; then repeat the command"))
    }

    /// Stops serving copies of this hub's objects, and opens their withdrawal cases.
    pub(super) fn hide_own_copies(
        &self,
        records: &[ObjectRecord],
        class: Class,
        at: UnixSeconds,
        rule: DestructionRule,
    ) -> Result<(), StoreError> {
        let log_size = self.log.size()?.0;
        let needs_person = rule == DestructionRule::AfterConfirmation;

        let mut withdrawn = Vec::new();
        for record in records {
            let withdrawal =
                LoggedWithdrawal { log: record.object.log, index: record.object.index, class, at, needs_person };
            withdrawn.push((withdrawal, Some(record.clone())));
        }
        self.hide_copies_and_open_cases(self.log.me, log_size, withdrawn)
    }

    /// Explains why this hub has nothing to withdraw: the object is another hub's, or unknown.
    fn not_withdrawable_error(&self, uuid: &ObjectUuid) -> Result<ServiceError, ServiceError> {
        let id = uuid.hyphenated();
        if let Some(record) =
            load_accepted_versions(&self.store, uuid)?.iter().find(|record| record.origin != self.log.me)
        {
            let owner = self.log.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.domain.clone());
            let message =
                format!("object {id} belongs to {}, and only its owner can withdraw it", owner.unwrap_or_default());
            return Ok(ServiceError::usage_error(message)
                .with_hint("ask that hub; `cresset peer contacts` shows whom to call"));
        }

        Ok(ServiceError::not_found_with_message(format!("this hub has not published object {id}"))
            .with_hint("`cresset list --from self` shows its objects"))
    }

    /// Allows a withdrawn object's content to be published again; `false` if it is not on the suppression list.
    pub fn allow_republishing(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        self.publisher.suppressions().allow_object(uuid)
    }

    /// Stores a new copy of a received version, and returns whether it did.
    pub(crate) fn store_unless_withdrawn(&self, copy: NewObject) -> Result<bool, StoreError> {
        // Prevent a withdrawal from being applied between the check and the write.
        let _following = self.following.lock();
        let ObjectRef { log, index, .. } = copy.record.object;
        if is_withdrawn(&self.store, &log, index)? {
            return Ok(false);
        }

        self.serving.receive(vec![ProcessedLeaf { object: Some(copy), ..ProcessedLeaf::nothing(log, index) }])?;
        Ok(true)
    }
}

fn check_reason(reason: &str) -> Result<(), ServiceError> {
    if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX {
        return Err(ServiceError::usage_error(format!("a withdrawal needs a reason of 1 to {REASON_BYTES_MAX} bytes")));
    }
    Ok(())
}
