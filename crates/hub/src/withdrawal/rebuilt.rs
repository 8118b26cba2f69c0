//! Applies to rebuilt copies what was withdrawn or restricted while this hub had no record of them.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_provenance::objects::{ObjectRef, ObjectStatus};

use super::follow::load_scan_position;
use super::{Class, LocalWithdrawalRequest, Withdrawals};
use crate::catalog::ownership::load_own_versions;
use crate::counted_lock::CountedLock;
use crate::error::ServiceError;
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
        if !self.log.writer.status().gate_open {
            return Ok(Table::RebuiltCopies.open(&self.store).is_empty()?);
        }

        let names = Table::RebuiltCopies.open(&self.store).list_names("")?;
        let copies = BTreeSet::from_iter(Table::RebuiltCopies.open(&self.store).list_cbor::<ObjectRef>("")?);

        // Find where to reread our log: from the earliest copy, or from the start if one is in a predecessor of
        // this log.
        let position = |copy: &ObjectRef| if copy.log == self.log.id { copy.index } else { LeafIndex(0) };
        let Some(first) = copies.iter().map(position).min() else { return Ok(true) };

        // First apply the withdrawals in the journal, the record that survives a restore.
        self.apply_journaled_requests_to(&copies)?;

        // Then those in the log. Only after that log the missing ones, so that none is logged twice.
        if !self.rewind_and_reapply_withdrawals(first, intake)? {
            return Ok(false);
        }

        // Log whatever is still missing for the objects of these rebuilt copies.
        self.complete_waiting_requests()?;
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
        let size = self.store.logs.log_size(&self.log.id)?;
        while self.apply_withdrawals_from_logs(intake)? {}
        Ok(load_scan_position(&self.store, &self.log.id)? >= size.0)
    }

    /// Repeats the withdrawals of an own object, so that they also cover the views that were unknown when they were
    /// logged.
    fn repeat_withdrawals_of_object(&self, uuid: &ObjectUuid) -> Result<(), ServiceError> {
        // An imported version may have returned after its withdrawal.
        if self.publisher.catalog().is_imported(uuid)? {
            return Ok(());
        }
        // Cases come oldest first, so the newest version of each class remains.
        let mut newest_by_class = BTreeMap::new();
        for case in self.list_cases_of_object(uuid)? {
            let Some(copy) = case.object else { continue };

            // Such a case may stem from a stricter version, which withdraws from some hubs only.
            let is_doubtful = case.class.0 == Class::SourceProtection && case.awaits_confirmation();
            if case.origin == self.log.me && !is_doubtful {
                newest_by_class.insert(case.class.0, copy.version);
            }
        }

        // The original reason and requester may have been lost in the restore.
        let recall = self.find_record(uuid)?.filter(|recall| !recall.reason.trim().is_empty());
        for (class, version) in newest_by_class {
            let request = match &recall {
                Some(recall) => LocalWithdrawalRequest::new(*uuid, class, &recall.reason, &recall.by),
                None => LocalWithdrawalRequest::new(*uuid, class, REASON, ""),
            };
            self.withdraw_up_to(&request, version)?;
        }
        Ok(())
    }

    /// Withdraws each rebuilt version from the hubs that its successor, published after the restore, excludes.
    fn withdraw_overshared_rebuilt_versions(
        &self,
        uuid: &ObjectUuid,
        rebuilt: &BTreeSet<ObjectRef>,
    ) -> Result<(), ServiceError> {
        let copies = load_own_versions(self.publisher.catalog(), uuid)?;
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
}
