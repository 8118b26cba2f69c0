//! Stops serving a version whose successor is not served here (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! Unlike a withdrawal, this opens no case: nothing is destroyed or suppressed.

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::{Class, Withdrawals, cascade};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::superseded::{self, SupersededScope, UnservedSuccessor};
use crate::tables::{Table, leaf_name};

impl Withdrawals {
    /// Hides the predecessors of a received version that is refused or unreadable, including those that arrive later.
    /// The caller holds the ingest lock.
    pub(crate) fn hide_predecessors_and_queue_dependents(
        &self,
        successor: &ObjectRef,
        marking: &Marking,
    ) -> Result<(), StoreError> {
        self.record_successor_and_hide_predecessors(successor, marking)?;
        self.queue_dependents_of_superseded(successor)
    }

    /// The first half of [`Self::hide_predecessors_and_queue_dependents`], which leaves derived objects alone.
    pub(crate) fn record_successor_and_hide_predecessors(
        &self,
        successor: &ObjectRef,
        marking: &Marking,
    ) -> Result<(), StoreError> {
        let ObjectRef { uuid, version, log, index } = *successor;
        let snapshot = self.log.membership.snapshot();
        let Some(origin) = snapshot.roster.hub_by_log(&log).map(|hub| hub.id) else { return Ok(()) };
        let Some(last) = version.0.checked_sub(1).map(ObjectVersion) else { return Ok(()) };

        // The key of a blocked, suspended or forked origin may be stolen, and must not hide what the hub really sent.
        if origin == self.log.me || !snapshot.may_receive(&origin) || self.store.logs.is_behind_fork(&log, index)? {
            return Ok(());
        }

        if UnservedSuccessor::find_for_copy(&self.store, successor)?.is_none() {
            let row = UnservedSuccessor { version, index, marking: marking.clone() };
            Table::UnservedSuccessors.open(&self.store).set_cbor(UnservedSuccessor::row_name(successor), &row)?;
        }

        let mut update = WithdrawalBatch::default();
        self.hide_versions_up_to(origin, &uuid, last, &mut update)?;
        self.commit_unless_empty(update)
    }

    /// The second half. A version that is held for review must be stored first, so that it can be compared.
    pub(crate) fn queue_dependents_of_superseded(&self, successor: &ObjectRef) -> Result<(), StoreError> {
        let snapshot = self.log.membership.snapshot();
        let Some(origin) = snapshot.roster.hub_by_log(&successor.log) else { return Ok(()) };

        let mut update = WithdrawalBatch::default();
        self.queue_dependents_check_or_hiding(origin.id, &successor.uuid, None, &mut update)?;
        self.commit_unless_empty(update)
    }

    fn commit_unless_empty(&self, update: WithdrawalBatch) -> Result<(), StoreError> {
        // Most objects are new, and must not cost a synced write each.
        if !update.standings.is_empty() || !update.cursors.is_empty() {
            self.store.update(update)?;
            self.cascading.notify_one();
        }
        Ok(())
    }

    /// Protects an object whose next version is not served here, for example because we refused it. That version
    /// may restrict something that derived objects, such as reports, still quote. So this queues in `update` either
    /// a check of those objects or their removal. `superseded_up_to` is the newest version that `update` itself
    /// records as replaced.
    pub(super) fn queue_dependents_check_or_hiding(
        &self,
        origin: HubId,
        uuid: &ObjectUuid,
        superseded_up_to: Option<ObjectVersion>,
        update: &mut WithdrawalBatch,
    ) -> Result<(), StoreError> {
        let versions = self.store.catalog.unfiltered_version_history(uuid)?;
        let Some(newest) = versions.last().filter(|newest| newest.origin == origin) else { return Ok(()) };
        let successor = UnservedSuccessor::find_for_copy(&self.store, &newest.object)?;

        // Go on only if we know of such a version, or the owner is blocked or in quarantine, so that its next version
        // would wait unopened.
        let snapshot = self.log.membership.snapshot();
        let is_cut_off =
            origin != self.log.me && (!snapshot.may_receive(&origin) || snapshot.quarantine_of(&origin).is_some());
        if successor.is_none() && !is_cut_off {
            return Ok(());
        }

        // The owner logs a version as superseded if the next one restricts something.
        let is_restricted = self.is_logged_as_superseded(newest)? || superseded_up_to >= Some(newest.object.version);

        // An ordinary check is enough if nothing was restricted, or if we can read the new version and compare the
        // two.
        let can_compare = self.has_readable_copy(origin, uuid, successor.map(|next| next.version))? && !is_cut_off;
        if !is_restricted || can_compare {
            cascade::queue_dependents_check(uuid, update);
            return Ok(());
        }

        // Something was restricted and we cannot tell what, so all derived objects must go. This class hides them, and
        // does not destroy them.
        for source in versions.iter().map(LineageSource::from_record) {
            if lineage::load_withdrawal_reason(&self.store, &source)?.is_none() {
                cascade::queue_withdrawn_input(&source, Class::Error, update);
            }
        }
        Ok(())
    }

    /// Whether its owner has logged a copy as superseded.
    fn is_logged_as_superseded(&self, copy: &ObjectRecord) -> Result<bool, StoreError> {
        match self.load_leaf_of_copy(copy) {
            Ok(view) => superseded::is_superseded_or_withdrawn(&self.store, &view.leaf),
            // A direct delivery can arrive before its leaf is mirrored.
            Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether a version is given, and this hub can decrypt a copy of it from `origin`.
    fn has_readable_copy(
        &self,
        origin: HubId,
        uuid: &ObjectUuid,
        version: Option<ObjectVersion>,
    ) -> Result<bool, StoreError> {
        let copies = self.store.catalog.object_records(uuid)?;
        let mut readable = copies.iter().filter(|copy| copy.origin == origin && copy.data_key.is_some());
        Ok(readable.any(|copy| Some(copy.object.version) == version))
    }

    /// Hides the versions up to `last` of an object from the hub `origin`, because a newer one has replaced them.
    /// The changes are added to `update`, and nothing is destroyed. Copies of the same UUID from other hubs are
    /// left alone.
    pub(super) fn hide_versions_up_to(
        &self,
        origin: HubId,
        uuid: &ObjectUuid,
        last: ObjectVersion,
        update: &mut WithdrawalBatch,
    ) -> Result<(), StoreError> {
        // Of the accepted versions only a servable one needs hiding, since no older one takes the place of a hidden one.
        let servable = self.publisher.catalog().list_servable_versions(uuid)?;

        for record in self.store.catalog.object_records(uuid)? {
            if record.origin != origin || record.object.version > last {
                continue;
            }

            match record.standing {
                // It waits for review, and a reviewer must no longer be able to accept it.
                ObjectStatus::Held => self.hide_in_batch(&record, update)?,
                ObjectStatus::Own | ObjectStatus::Admitted if servable.contains(&record.object.version) => {
                    queue_hiding_of_copy(&record.object, update);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Stops serving one admitted copy that nobody has withdrawn.
    pub(super) fn hide_copy_without_withdrawal(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        queue_hiding_of_copy(&record.object, &mut update);
        self.store.update(update)
    }

    /// Changes the status of a copy that is about to be stored, if its successor overtook it. Returns whether it did.
    pub(crate) fn hide_if_superseded(&self, arrival: &mut ObjectRecord) -> Result<bool, StoreError> {
        let copy = arrival.object;
        if !self.is_arrival_superseded(arrival)? {
            return Ok(false);
        }

        // A reviewer must not be able to accept an outdated version.
        if arrival.standing == ObjectStatus::Held {
            arrival.standing = ObjectStatus::Dropped;
            return Ok(true);
        }

        // Readers get only the current version, so an older one needs no hiding.
        let current = self.store.catalog.current(&copy.uuid)?.live();
        if current.is_some_and(|current| current.object.version > copy.version) {
            return Ok(false);
        }

        Table::HiddenCopies.open(&self.store).set(leaf_name(&copy.log, copy.index), &[])?;
        arrival.standing = ObjectStatus::Withdrawn;
        Ok(true)
    }

    /// Whether a later version is known to supersede a copy that is about to be stored.
    fn is_arrival_superseded(&self, arrival: &ObjectRecord) -> Result<bool, StoreError> {
        let copy = &arrival.object;
        if arrival.origin != self.log.me {
            return Ok(UnservedSuccessor::find_for_copy(&self.store, copy)?.is_some());
        }

        let scope = SupersededScope::load_decided(&self.store, &copy.uuid)?;
        Ok(scope.is_some_and(|scope| scope.here >= copy.version))
    }
}

fn queue_hiding_of_copy(copy: &ObjectRef, update: &mut WithdrawalBatch) {
    update.standings.push((*copy, ObjectStatus::Withdrawn));
    update.cursors.push(Table::HiddenCopies.empty_row(leaf_name(&copy.log, copy.index)));
}
