//! Applies to rebuilt copies what was withdrawn or restricted while this hub had no record of them.
//!
//! Rebuilt derived objects are also tied to their inputs. The log names an input only by its leaf, and a restored hub
//! may receive that later, or never: its owner may have withdrawn it meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};

use super::follow::load_scan_position;
use super::order::DestructionRule;
use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals, cascade, is_stronger_class};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::load_own_versions;
use crate::counted_lock::CountedLock;
use crate::error::ServiceError;
use crate::log::erasures::find_version_at_leaf;
use crate::publish::rebuild::PendingInput;
use crate::serving::{Cause, Update, find_cause, load_exclusions};
use crate::tables::Table;

/// For a withdrawal whose own reason was lost.
const REASON: &str = "the object was withdrawn before this version was recovered";

impl Withdrawals {
    /// After a restore from backup, this hub rebuilds its lost objects from its log and from other hubs. Some may
    /// have been withdrawn since they were published, so this applies those withdrawals to the rebuilt copies,
    /// which are listed under `COPIES`. Returns `false` if it has to wait for the log and be called again.
    pub(crate) fn reapply_withdrawals_to_rebuilt_copies(&self, intake: &CountedLock) -> Result<bool, ServiceError> {
        // Rebuilding may also have found what objects were derived from, so wake the task that checks those.
        self.cascading.notify_one();

        // While the log is closed nothing can be logged, so the work is done only if no copy waits.
        if !self.log.is_gate_open() {
            return Ok(Table::RebuiltCopies.open(&self.store).is_empty()?);
        }

        let names = Table::RebuiltCopies.open(&self.store).list_names("")?;
        let copies = BTreeSet::from_iter(Table::RebuiltCopies.open(&self.store).list_cbor::<ObjectRef>("")?);

        // Find where to reread our log: from the earliest copy, or from the start if one is in a predecessor of
        // this log.
        let position = |copy: &ObjectRef| if copy.log == self.log.id { copy.index } else { LeafIndex(0) };
        let Some(first) = copies.iter().map(position).min() else { return Ok(true) };

        // Apply the withdrawals in the log before logging the missing ones, so that none is logged twice.
        if !self.rewind_and_reapply_withdrawals(first, intake)? {
            return Ok(false);
        }

        // Log whatever is still missing for the objects of these rebuilt copies.
        self.log_missing_withdrawals()?;
        for uuid in BTreeSet::from_iter(copies.iter().map(|copy| copy.uuid)) {
            self.repeat_withdrawals_of_object(&uuid)?;
            self.withdraw_overshared_rebuilt_versions(&uuid, &copies)?;
        }

        // Take the copies off the list last, so that a crash repeats the work.
        Table::RebuiltCopies.open(&self.store).commit_removals(names)?;
        Ok(true)
    }

    /// Applies the withdrawals in this hub's log again, from `first` on. Returns whether the scan reached the end.
    fn rewind_and_reapply_withdrawals(&self, first: LeafIndex, intake: &CountedLock) -> Result<bool, ServiceError> {
        {
            let _following = self.following.lock();
            self.rewind_scan_to(&self.log.id, first)?;
        }
        let size = self.log.size()?;
        while self.apply_withdrawals_from_logs(intake)? {}
        Ok(load_scan_position(&self.store, &self.log.id)? >= size.0)
    }

    /// Extends the withdrawals of an own object to the copies and views that were unknown when they were logged.
    fn repeat_withdrawals_of_object(&self, uuid: &ObjectUuid) -> Result<(), ServiceError> {
        let catalog = &self.catalog;
        let _object = self.publisher.under_way.lock([*uuid].into());
        let exclusions = load_exclusions(&self.store, uuid)?;

        let mut by_class = BTreeMap::<_, Vec<_>>::new();
        for copy in catalog.load_own_copies(uuid)? {
            // Such a case may stem from a stricter version, which withdraws from some hubs only.
            let case = WithdrawalCase::get(&self.store, &copy.object.log, copy.object.index)?;
            let is_doubtful =
                case.is_some_and(|case| case.class.0 == Class::SourceProtection && case.awaits_confirmation());
            if !is_doubtful
                && let Some(class) = find_cause(&copy.object, &[], &exclusions).and_then(Cause::withdrawal_class)
            {
                by_class.entry(class).or_default().push(copy);
            }
        }

        // The original reason, requester and time may have been lost in the restore.
        let recall = self.find_record(uuid)?;
        let (reason, by) = match &recall {
            Some(recall) if !recall.reason.trim().is_empty() => (recall.reason.as_str(), recall.by.as_str()),
            _ => (REASON, ""),
        };
        let at = recall.as_ref().map_or_else(|| self.log.now(), |recall| recall.at);

        for (class, copies) in by_class {
            self.hide_own_copies(&copies, class, at, DestructionRule::ByClass)?;
            let request = LocalWithdrawalRequest::new(*uuid, class, reason, by);
            self.withdraw_views(&request, &catalog.load_views_of_copies(&copies)?, &copies)?;
        }
        Ok(())
    }

    /// Withdraws each rebuilt version from the hubs that its successor, published after the restore, excludes.
    fn withdraw_overshared_rebuilt_versions(
        &self,
        uuid: &ObjectUuid,
        rebuilt: &BTreeSet<ObjectRef>,
    ) -> Result<(), ServiceError> {
        let copies = load_own_versions(&self.catalog, uuid)?;
        let versions = copies.chunk_by(|one, other| one.object.version == other.object.version);

        for (earlier, later) in versions.clone().zip(versions.skip(1)) {
            if !earlier.iter().any(|copy| rebuilt.contains(&copy.object)) {
                continue;
            }
            // A rebuilt successor is in the change feed, and is examined like any new version.
            for copy in later.iter().filter(|copy| !rebuilt.contains(&copy.object)) {
                if copy.standing == ObjectStatus::Own {
                    self.withdraw_overshared_earlier_views(copy)?;
                }
            }
        }
        Ok(())
    }

    /// Records the inputs that have arrived, and follows the withdrawals of the others. Returns whether any has arrived.
    pub(super) fn resolve_pending_inputs(&self) -> Result<bool, ServiceError> {
        let mut pending = Vec::new();
        let rows = Table::RebuiltInputs.open(&self.store);
        for name in rows.list_names("")? {
            pending.extend(rows.get_cbor(&name)?.map(|input| PendingRow { name, input }));
        }

        let mut has_arrivals = false;
        for of_version in pending.chunk_by(|one, other| one.input.derived == other.input.derived) {
            has_arrivals |= self.link_inputs_or_withdraw_derived(of_version)?;
        }
        Ok(has_arrivals)
    }

    /// After a restore from backup, links a derived object, such as a report, to the inputs that it was made from
    /// as they come back from other hubs. All `pending` rows belong to one derived version. Returns whether any
    /// input has arrived. If one was withdrawn and will never arrive, the derived object is withdrawn too.
    fn link_inputs_or_withdraw_derived(&self, pending: &[PendingRow]) -> Result<bool, ServiceError> {
        let Some(derived) = pending.first().map(|row| row.input.derived) else { return Ok(false) };
        let mut sources = BTreeSet::new();
        let mut resolved = Vec::new();

        // Find the inputs that have arrived.
        for PendingRow { name, input } in pending {
            if let Some(source) = self.resolve_input_or_withdraw_derived(&derived, input)? {
                sources.insert(source);
                resolved.push(Table::RebuiltInputs.removal(name));
            }
        }
        if resolved.is_empty() {
            return Ok(false);
        }

        lineage::store_sources(&self.catalog, derived.uuid, derived.version, sources.clone())?;

        // Delete those rows, and queue a check of each input: it may have been withdrawn or restricted while the
        // link was missing.
        let mut update = Update::default();
        update.rows = resolved;
        for source in sources {
            cascade::queue_dependents_check(&source.uuid, &mut update);
        }
        self.serving.apply(update)?;
        Ok(true)
    }

    /// The version of an input, if it has arrived. If it was withdrawn meanwhile, it never will, and `derived` goes too.
    fn resolve_input_or_withdraw_derived(
        &self,
        derived: &ObjectRef,
        input: &PendingInput,
    ) -> Result<Option<LineageSource>, ServiceError> {
        let log = input.leaf.log;
        let index = self.store.logs.index_of(&log, &input.leaf.leaf).or_else(StoreError::empty_if_unknown_log)?;
        // The input's leaf may not be replicated yet.
        let Some(index) = index else { return Ok(None) };

        let source = self.find_source_at_leaf(&log, index)?;
        if source.is_none()
            && let Some(case) = WithdrawalCase::get(&self.store, &log, index)?
        {
            self.withdraw_derived_object(derived, &case)?;
        }
        Ok(source)
    }

    /// The version at a leaf, once a record of it is here. Only then does its withdrawal reach derived objects.
    fn find_source_at_leaf(&self, log: &LogId, index: LeafIndex) -> Result<Option<LineageSource>, StoreError> {
        let Some((uuid, version)) = find_version_at_leaf(&self.store, log, index)? else { return Ok(None) };
        let copies = self.store.version_records(&uuid, version)?;
        Ok(copies.iter().find(|copy| copy.object.log == *log).map(LineageSource::from_record))
    }

    fn withdraw_derived_object(&self, derived: &ObjectRef, input: &WithdrawalCase) -> Result<(), ServiceError> {
        // A stolen key must not have copies destroyed in this hub's name.
        let class = if input.awaits_confirmation() { Class::Error } else { input.class.0 };

        for copy in self.store.version_records(&derived.uuid, derived.version)? {
            let case = WithdrawalCase::get(&self.store, &copy.object.log, copy.object.index)?;
            let is_due = case.is_none_or(|case| case.destroyed.is_none() && is_stronger_class(class, case.class.0));

            if is_due && copy.origin == self.log.me {
                let request = LocalWithdrawalRequest::new(derived.uuid, class, "an input was withdrawn", "an input");
                self.withdraw_up_to(&request, derived.version)?;
            }
        }
        Ok(())
    }
}

struct PendingRow {
    name: String,
    input: PendingInput,
}
