//! Whether a stored copy is served. Policy decides to whom.
//!
//! Publishing, ingest, the log follower, retention and operators only add exclusions. `Serving` stores them, and writes the
//! statuses that `decide` derives from them in the same batch, so readers pay nothing for it. Destruction, receipts and the
//! cascade to derived objects follow in `withdrawal`.
//!
//! A quarantine and a fork cover the rest of a log and must apply at once, so the store applies those two as it reads.

mod case;
mod decide;
mod journal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::erasure::DataKeyId;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::{Queue, QueueNumber};
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{ProcessedLeaf, Store, StoreError};
use parking_lot::Mutex;

use self::decide::{Scope, decide};
use self::journal::Fact;
use crate::review::{self, ReviewQueue, ReviewQueueCase};
use crate::tables::{RowChange, Table, leaf_name};

pub use case::{WithdrawalCase, is_withdrawn};
pub(crate) use decide::{Cause, Exclusion, find_cause, strength};

/// Exclusions, and what becomes durable together with them.
#[derive(Default)]
pub(crate) struct Update {
    /// An object without new exclusions is only decided again.
    objects: BTreeMap<ObjectUuid, Vec<Exclusion>>,
    facts: Vec<Fact>,
    pub(crate) rows: Vec<RowChange>,
    /// Encoded receipts for the next time-slot leaf.
    pub(crate) statements: Vec<Vec<u8>>,
    /// The review case that a reviewer has decided, which spares a search of the queue.
    pub(crate) decided_case: Option<QueueNumber>,
}

impl Update {
    pub(crate) fn exclude(&mut self, copy: ObjectRef, cause: Cause) {
        self.add(Exclusion { scope: Scope::Copy, last: copy, cause, marking: None });
    }

    /// Excludes the versions up to `last` that `origin` has logged up to that leaf, in any generation of its log.
    pub(crate) fn exclude_up_to(
        &mut self,
        origin: &HubEntry,
        last: ObjectRef,
        cause: Cause,
        marking: Option<&Marking>,
    ) {
        let earlier_logs = origin.logs.iter().take_while(|log| log.id != last.log);
        for last in earlier_logs.map(|log| ObjectRef { log: log.id, index: LeafIndex(u64::MAX), ..last }).chain([last])
        {
            let marking = marking.map(|marking| codec::encode(marking).into());
            self.add(Exclusion { scope: Scope::UpTo, last, cause, marking });
        }
    }

    fn add(&mut self, exclusion: Exclusion) {
        self.objects.entry(exclusion.last.uuid).or_default().push(exclusion);
    }

    /// Stores a case in which something is still to be destroyed.
    pub(crate) fn open_case(&mut self, case: &WithdrawalCase) {
        let name = leaf_name(&case.log, case.index);
        self.rows.extend([Table::WithdrawalCases.cbor_row(&name, case), Table::OpenCases.empty_row(&name)]);
        self.facts.push(Fact::Case(case.clone()));
    }

    /// Stores a case in which nothing is left to do. A restore opens it again, and destroys again whatever was destroyed.
    pub(crate) fn close_case(&mut self, case: &WithdrawalCase) {
        let name = leaf_name(&case.log, case.index);
        self.rows.extend([Table::WithdrawalCases.cbor_row(&name, case), Table::OpenCases.removal(&name)]);
        if case.destroyed.is_some() {
            self.facts.push(Fact::Case(WithdrawalCase { is_confirmed: true, ..case.clone() }));
        }
    }
}

/// The only writer of a stored copy's status. Every method blocks.
pub(crate) struct Serving {
    store: Arc<Store>,
    review: Arc<ReviewQueue>,
    /// Held from reading an object's copies and exclusions until its statuses are written.
    turn: Mutex<()>,
}

impl Serving {
    pub(crate) fn new(review: Arc<ReviewQueue>) -> Self {
        Self { store: review.store.clone(), review, turn: Mutex::default() }
    }

    /// Makes an update durable, with the statuses that follow from it. An update that changes nothing writes nothing.
    pub(crate) fn apply(&self, update: Update) -> Result<(), StoreError> {
        let _turn = self.turn.lock();
        self.settle(update, |facts| journal::build_appended_rows(&self.store, facts))
    }

    pub(crate) fn exclude<'c>(
        &self,
        copies: impl IntoIterator<Item = &'c ObjectRecord>,
        cause: Cause,
    ) -> Result<(), StoreError> {
        let mut update = Update::default();
        copies.into_iter().for_each(|copy| update.exclude(copy.object, cause));
        self.apply(update)
    }

    /// Excludes this hub's own versions of an object up to `version`, also those that a restore has yet to bring back.
    pub(crate) fn exclude_own(&self, uuid: ObjectUuid, version: ObjectVersion, cause: Cause, update: &mut Update) {
        let log = &self.review.log;
        if let Some(me) = log.membership.snapshot().roster.hub(&log.me) {
            update.exclude_up_to(me, ObjectRef { uuid, version, log: log.id, index: LeafIndex(u64::MAX) }, cause, None);
        }
    }

    /// Decides again on an object whose copies have changed.
    pub(crate) fn reconsider(&self, uuid: ObjectUuid) -> Result<(), StoreError> {
        self.apply(Update { objects: [(uuid, Vec::new())].into(), ..Update::default() })
    }

    /// Stores what came with some leaves. A copy that is excluded already is never served, and gets no review case.
    pub(crate) fn receive(&self, mut leaves: Vec<ProcessedLeaf>) -> Result<(), StoreError> {
        let _turn = self.turn.lock();
        let uuids = leaves.iter().filter_map(|leaf| Some(leaf.object.as_ref()?.record.object.uuid));
        let _prefetch = Table::Exclusions.open(&self.store).prefetch(uuids);

        let mut affected = Update::default();
        for leaf in &mut leaves {
            let Some(arrival) = leaf.object.as_mut().map(|object| &mut object.record) else { continue };
            let mut exclusions = load_exclusions(&self.store, &arrival.object.uuid)?;
            exclusions.retain(|exclusion| exclusion.cause != Cause::HoldLifted);
            if exclusions.is_empty() {
                continue;
            }

            arrival.standing = self.decide_on_arrival(arrival, &exclusions)?;
            leaf.review.take_if(|_| arrival.standing != ObjectStatus::Held);
            affected.objects.entry(arrival.object.uuid).or_default();
            exclusions.retain(|exclusion| exclusion.covers(&arrival.object));
            affected.facts.extend(exclusions.into_iter().map(Fact::Exclusion));
        }

        self.store.receive(leaves)?;
        self.settle(affected, |facts| journal::build_appended_rows(&self.store, facts))
    }

    fn decide_on_arrival(&self, arrival: &ObjectRecord, exclusions: &[Exclusion]) -> Result<ObjectStatus, StoreError> {
        let mut copies = self.store.catalog.object_records(&arrival.object.uuid)?;
        copies.retain(|copy| copy.object != arrival.object);

        // It gets its key as it is stored, and must not be taken for a lost version.
        copies.push(ObjectRecord { data_key: Some(DataKeyId(0)), ..arrival.clone() });
        Ok(self.decide(&copies, exclusions).pop().unwrap_or(ObjectStatus::Dropped))
    }

    /// Applies again what a restore has undone. `reopen` adds the work for the cases among it, and `admit` does that for a
    /// copy that a reviewer has admitted.
    pub(crate) fn replay_journal(
        &self,
        reopen: impl Fn(Vec<WithdrawalCase>, &mut Update) -> Result<(), StoreError>,
        admit: impl Fn(&ObjectRef) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _turn = self.turn.lock();
        while let Some((facts, applied)) = journal::load_undone_facts(&self.store)? {
            let mut update = Update::default();
            let mut cases = Vec::new();
            for fact in facts {
                match fact {
                    Fact::Exclusion(exclusion) => {
                        if exclusion.cause == Cause::HoldLifted {
                            admit(&exclusion.last)?;
                        }
                        update.add(exclusion);
                    }
                    Fact::Case(case) => cases.push(case),
                }
            }

            reopen(cases, &mut update)?;
            self.settle(update, |_| Ok(vec![applied]))?;
        }
        Ok(())
    }

    /// `journal` gives the rows that record the new facts. The caller has the turn.
    fn settle(
        &self,
        update: Update,
        journal: impl FnOnce(Vec<Fact>) -> Result<Vec<RowChange>, StoreError>,
    ) -> Result<(), StoreError> {
        let Update { objects, mut facts, rows, statements, decided_case } = update;
        let mut batch = WithdrawalBatch { cursors: rows, statements, ..WithdrawalBatch::default() };
        let mut reviewed = BTreeSet::new();
        let mut rejected = Vec::new();

        for (uuid, added) in objects {
            let copies = self.store.catalog.object_records(&uuid)?;
            let mut exclusions = self.merge_exclusions(&uuid, &copies, &added, &mut batch.cursors, &mut facts)?;

            // A copy that has come again may be held for a new reason, which no reviewer has seen.
            exclusions.retain(|exclusion| exclusion.cause != Cause::HoldLifted || added.contains(exclusion));

            for (copy, status) in copies.iter().zip(self.decide(&copies, &exclusions)) {
                if copy.data_key.is_some() && find_cause(&copy.object, &copies, &exclusions) == Some(Cause::Rejected) {
                    rejected.push(copy.object);
                }
                if status == copy.standing {
                    continue;
                }
                batch.standings.push((copy.object, status));
                if copy.standing == ObjectStatus::Held {
                    reviewed.insert(copy.object);
                }
            }
        }

        batch.cursors.extend(journal(facts)?);
        self.store.update(batch)?;

        // Only a copy that is stored as dropped stays so when it is destroyed.
        self.store.update(WithdrawalBatch { erased: rejected, ..WithdrawalBatch::default() })?;
        match decided_case {
            Some(number) => self.store.queues.remove(Queue::Review, &[number]),
            None => self.remove_review_cases(&reviewed),
        }
    }

    fn decide(&self, copies: &[ObjectRecord], exclusions: &[Exclusion]) -> Vec<ObjectStatus> {
        let snapshot = self.review.log.membership.snapshot();
        decide(copies, exclusions, |copy| snapshot.is_quarantined(&copy.origin, &copy.object.log, copy.object.index))
    }

    /// Returns an object's exclusions with the `added` ones. If that changes them, it adds their row and the facts to journal.
    fn merge_exclusions(
        &self,
        uuid: &ObjectUuid,
        copies: &[ObjectRecord],
        added: &[Exclusion],
        rows: &mut Vec<RowChange>,
        facts: &mut Vec<Fact>,
    ) -> Result<Vec<Exclusion>, StoreError> {
        // A feed has thousands of editions. Once they are destroyed, their cases and dates say enough.
        let is_ended = |copy: &&ObjectRecord| copy.standing == ObjectStatus::Withdrawn && copy.data_key.is_none();
        let ended = BTreeSet::from_iter(copies.iter().filter(is_ended).map(|copy| copy.object));
        let is_needed = |exclusion: &Exclusion| {
            let is_recorded_elsewhere = matches!(exclusion.cause, Cause::Expired | Cause::Withdrawn(_));
            !(exclusion.scope == Scope::Copy && is_recorded_elsewhere && ended.contains(&exclusion.last))
        };

        let stored = load_exclusions(&self.store, uuid)?;
        let mut all = Vec::from_iter(stored.iter().filter(|known| is_needed(known)).cloned());
        for new in added.iter().filter(|new| is_needed(new)) {
            if all.iter().any(|known| known.implies(new)) {
                continue;
            }

            // A restored hub finds an expiry again by itself. What covers no copy yet is journaled when one arrives.
            if new.cause != Cause::Expired && copies.iter().any(|copy| new.covers(&copy.object)) {
                facts.push(Fact::Exclusion(new.clone()));
            }
            all.retain(|known| !new.implies(known));
            all.push(new.clone());
        }

        if all != stored {
            rows.push(Table::Exclusions.cbor_row(uuid, &all));
        }
        Ok(all)
    }

    fn remove_review_cases(&self, copies: &BTreeSet<ObjectRef>) -> Result<(), StoreError> {
        if copies.is_empty() {
            return Ok(());
        }

        let mut numbers = Vec::new();
        for (number, case) in review::load_cases(&self.review)? {
            if matches!(case, ReviewQueueCase::Received(held) if copies.contains(&held.object)) {
                numbers.push(number);
            }
        }
        self.store.queues.remove(Queue::Review, &numbers)
    }
}

pub(crate) fn load_exclusions(store: &Store, uuid: &ObjectUuid) -> Result<Vec<Exclusion>, StoreError> {
    Ok(Table::Exclusions.open(store).get_cbor(uuid)?.unwrap_or_default())
}

/// The exclusion of a copy that has this cause.
pub(crate) fn find_exclusion(store: &Store, copy: &ObjectRef, cause: Cause) -> Result<Option<Exclusion>, StoreError> {
    let covering = load_exclusions(store, &copy.uuid)?.into_iter().filter(|exclusion| exclusion.covers(copy));
    Ok(covering.filter(|exclusion| exclusion.cause == cause).max())
}

/// Whether a copy is kept and merely hidden. Its status is `Withdrawn`, but nobody has withdrawn or erased it.
pub(crate) fn is_hidden(store: &Store, record: &ObjectRecord) -> Result<bool, StoreError> {
    if record.standing != ObjectStatus::Withdrawn || record.data_key.is_none() {
        return Ok(false);
    }

    let cause = find_cause(&record.object, &[], &load_exclusions(store, &record.object.uuid)?);
    Ok(cause.is_some_and(|cause| cause <= Cause::InputEnded))
}
