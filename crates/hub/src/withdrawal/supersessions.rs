//! Stops serving superseded versions: those that a leaf names, and those whose successor is not served here
//! (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! Unlike a withdrawal, this opens no case: nothing is destroyed or suppressed.
//!
//! This hub's own supersessions are completed if a restore has undone them, an earlier release has left them out, or
//! one append could not hold them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::codec;
use cresset_protocol::ids::{HeaderDigest, HubId, LogId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::order::LEAVES_PER_APPEND;
use super::{Class, Withdrawals, cascade};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::superseded::{self, DeliveredSuccessor, SupersededScope, UnservedSuccessor};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::erasures::find_version_at_leaf;
use crate::log::records::LeafMaker;
use crate::log::supersession;
use crate::publish::supersede::restriction::{build_supersession_leaves, find_views_to_supersede, retry_journaling};
use crate::review::{self, ReviewQueueCase};
use crate::tables::{Table, leaf_name};

/// The pause while the local log is being recovered, or cannot be signed.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

impl Withdrawals {
    /// Whether a withdrawal of `target`, found in `log`, only supersedes it. A hub that never opened the target cannot tell.
    pub(super) fn is_supersession(&self, log: &LogId, leaf: &Leaf, target: &LeafRef) -> Result<bool, StoreError> {
        let maker = LeafMaker { log, time: leaf.time, ..self.log.leaf_maker(true) };
        let expected = supersession::build_leaf(&self.store, &maker, target)?;
        Ok(expected.is_some_and(|expected| expected.entry.leaf == *leaf))
    }

    /// Stops serving and relaying what the hub `origin` has declared replaced by a newer version. `views` are the
    /// log entries that published the old content. Unlike in a withdrawal, our copies are only hidden, never
    /// destroyed. The caller holds the ingest lock, so that nothing is received meanwhile.
    pub(super) fn apply_supersessions(&self, origin: HubId, views: &[LeafRef]) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        let mut envelopes = Vec::new();
        let mut newest_by_object = BTreeMap::new();

        for view in views {
            // A log may be scanned twice, but each view is handled once.
            if superseded::is_superseded_or_withdrawn(&self.store, &view.leaf)? {
                continue;
            }

            // Mark it as replaced, and note its encrypted message (envelope) and the object version that it
            // carried. Stop fetching it.
            update.cursors.push(Table::EndedViews.empty_row(view.leaf));
            envelopes.push(HeaderDigest(self.store.logs.entry(&view.log, view.index)?.leaf.binding.0));
            self.store.queues.remove_inbox(&view.log, view.index)?;
            if let Some((uuid, version)) = find_version_at_leaf(&self.store, &view.log, view.index)? {
                let last = newest_by_object.entry(uuid).or_insert(version);
                *last = version.max(*last);
            }

            // If we received a copy, state that we have acted: an auditor expects an answer.
            if origin != self.log.me && self.find_copy_at_leaf(&view.log, view.index)?.is_some() {
                update.statements.push(codec::encode(&SlotStatement::Ack { target: *view, at: self.log.now() }));
            }
        }
        if envelopes.is_empty() {
            return Ok(());
        }

        // Hide each object up to its newest superseded version, and check what is derived from it.
        for (uuid, last) in newest_by_object {
            self.hide_versions_up_to(origin, &uuid, last, &mut update)?;
            self.queue_dependents_check_or_hiding(origin, &uuid, Some(last), &mut update)?;
        }

        // Delete the envelopes, write the changes, and wake the task that checks derived objects.
        self.store.envelopes.erase_envelopes(&envelopes)?;
        self.store.update(update)?;
        self.cascading.notify_one();
        Ok(())
    }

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
    fn queue_dependents_check_or_hiding(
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
    fn hide_versions_up_to(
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

    /// Hides what a restore or an earlier release has left in service. It needs no peer, and runs before anything is served.
    pub(crate) fn hide_superseded(&self) {
        // A hub must start on a full disk.
        for result in [
            self.hide_own_superseded(),
            self.hide_predecessors_of_unreviewed_versions(),
            self.hide_predecessors_of_lost_versions(),
        ] {
            if let Err(error) = result {
                tracing::error!(%error, "superseded versions cannot be hidden; free some disk space and restart");
            }
        }
    }

    /// Releases up to 0.4.0 went on serving the predecessors of a version that waits for review.
    fn hide_predecessors_of_unreviewed_versions(&self) -> Result<(), StoreError> {
        for (_, case) in review::load_cases(&self.review)? {
            let ReviewQueueCase::Received(held) = case else { continue };
            if self.store.catalog.current(&held.object.uuid)?.live().is_some()
                && let Some(record) = self.store.objects.object(&held.object)?
                && let Ok(marking) = minicbor::decode(&record.marking)
            {
                self.record_successor_and_hide_predecessors(&held.object, &marking)?;
            }

            // A crash may have come between storing it and this step.
            self.queue_dependents_of_superseded(&held.object)?;
        }
        Ok(())
    }

    fn hide_predecessors_of_lost_versions(&self) -> Result<(), StoreError> {
        for successor in DeliveredSuccessor::find_lost(&self.store)? {
            self.hide_predecessors_and_queue_dependents(&successor.object, &successor.marking)?;
        }
        Ok(())
    }

    fn hide_own_superseded(&self) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        for scope in SupersededScope::find_unlogged(&self.store, &self.log.id)? {
            self.hide_versions_up_to(self.log.me, &scope.uuid, scope.here, &mut update)?;
        }

        if update.standings.is_empty() { Ok(()) } else { self.store.update(update) }
    }

    /// Returns whether every decision is in the log now.
    pub(crate) fn log_supersessions(&self) -> Result<bool, ServiceError> {
        retry_journaling(&self.publisher)?;

        let scopes = SupersededScope::find_unlogged(&self.store, &self.log.id)?;
        if !scopes.is_empty() && !self.has_scanned_own_log()? {
            self.arrived.notify_one();
            return Ok(false);
        }

        let mut is_finished = true;
        for scope in &scopes {
            is_finished &= self.log_and_hide_superseded_views(scope)?;
        }
        Ok(is_finished)
    }

    /// Logs the missing supersessions of one object, and hides its superseded version. Returns whether all are in
    /// the log.
    fn log_and_hide_superseded_views(&self, scope: &SupersededScope) -> Result<bool, ServiceError> {
        let views = find_views_to_supersede(&self.publisher, scope)?;
        for views in views.chunks(LEAVES_PER_APPEND) {
            if !build_supersession_leaves(&self.publisher, views)?.is_empty() {
                self.append_urgent_leaves(|| Ok(build_supersession_leaves(&self.publisher, views)?))?;
            }
        }

        // A queued leaf can still be taken back, together with its version.
        for view in &views {
            let state = self.store.publish_state(&supersession::idempotency_key(&view.leaf.leaf))?;
            if state.is_some_and(|state| state.index.is_none()) {
                return Ok(false);
            }
        }

        let mut update = WithdrawalBatch::default();
        self.hide_versions_up_to(self.log.me, &scope.uuid, scope.here, &mut update)?;
        update.cursors.push(scope.build_logged_scope_row(&self.log.id));
        self.store.update(update)?;
        Ok(true)
    }
}

fn queue_hiding_of_copy(copy: &ObjectRef, update: &mut WithdrawalBatch) {
    update.standings.push((*copy, ObjectStatus::Withdrawn));
    update.cursors.push(Table::HiddenCopies.empty_row(leaf_name(&copy.log, copy.index)));
}

/// Logs what is missing, for as long as the node runs.
pub(crate) async fn run_supersession_logging_loop(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.woken_by(service.publisher.supersession_signal())
        .run(retry, || Ok(if service.log_supersessions()? { Next::Notice } else { retry }))
        .await;
}
