//! Applies a withdrawal to the copies here: stops serving them, and opens a case for the destruction of each
//! (`protocol-spec/13-withdrawal.md`, 13.2 and 13.4).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::Queue;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::class::is_stronger_class;
use super::follow::LoggedWithdrawal;
use super::mass_limit::RecentWithdrawals;
use super::{Class, WithdrawalCase, Withdrawals};
use crate::catalog::superseded;
use crate::tables::{Table, leaf_name};
use crate::{review, suppression};

/// The withdrawal cases that one batch changes, by the position of the withdrawn leaf.
type CasesByLeaf = BTreeMap<(LogId, LeafIndex), WithdrawalCase>;

impl Withdrawals {
    /// Stops serving the copies that the hub `origin` has withdrawn, and in the same write opens a case for each: a
    /// record that tracks its later destruction. If the origin withdraws too much in a day for the size of its log
    /// (`log_size`), its key may be stolen. Destruction then waits for a person's confirmation.
    pub(super) fn hide_copies_and_open_cases(
        &self,
        origin: HubId,
        log_size: u64,
        withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
    ) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let now = self.log.now();
        let mut update = WithdrawalBatch::default();

        // Load the day's count. Objects that we imported count against their partner consortium instead of us. Our
        // own copies come one object at a time, so the first tells which applies.
        let first = withdrawn.first().and_then(|(_, copy)| copy.as_ref()).map(|copy| copy.object);
        let partner = self.find_import_partner(origin, first)?;
        let counter_name = partner.map_or_else(|| origin.to_string(), |partner| partner.to_string());
        let mut recent = RecentWithdrawals::load(&self.store, &counter_name, now)?;
        let was_mass = recent.exceeds_mass_limit(log_size);

        // Add the hiding to `update`, and count these withdrawals. Repeats yield no case.
        let mut cases = self.start_or_escalate_cases(origin, withdrawn, now, &mut recent, &mut update)?;
        if cases.is_empty() {
            return Ok(());
        }

        // Crossing the limit also stops the destructions that were scheduled before.
        if !was_mass && recent.exceeds_mass_limit(log_size) {
            tracing::warn!(hub = %origin, "a mass withdrawal: nothing more is destroyed until a person confirms it");
            self.add_open_cases_to_batch(origin, partner, &mut cases)?;
        }

        // Write it all together: the hiding, the cases, the follow-up on derived objects, and the new count.
        let is_quarantined = self.log.membership.snapshot().quarantine_of(&origin).is_some();
        for case in cases.values_mut() {
            case.is_mass |= is_quarantined && case.is_unconfirmed_destruction();
            case.is_mass |= recent.requires_confirmation(case, log_size);
            case.save_as_open(&mut update);
            self.queue_cascade_for_case(case, &mut update);
        }

        recent.add_to_batch(&counter_name, &mut update);
        self.store.update(update)?;

        self.wake_background_tasks();
        tracing::info!(hub = %origin, leaves = cases.len(), "a withdrawal is applied");
        Ok(())
    }

    /// Creates a case, the record that tracks a copy until its destruction, for each withdrawal. An existing case
    /// is escalated if the new reason is stronger, such as personal data after a mere error; plain repeats are left
    /// out. Returns the cases for the caller to save, and counts them in `recent` towards the daily limit.
    fn start_or_escalate_cases(
        &self,
        origin: HubId,
        withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
        now: UnixSeconds,
        recent: &mut RecentWithdrawals,
        update: &mut WithdrawalBatch,
    ) -> Result<CasesByLeaf, StoreError> {
        // The suppression list keeps withdrawn content from being published again.
        let copies = withdrawn.iter().filter_map(|(withdrawal, copy)| Some((copy.as_ref()?, withdrawal.class)));
        update.cursors.extend(suppression::build_pending_rows(copies));

        let mut cases = CasesByLeaf::new();
        for (withdrawal, copy) in withdrawn {
            // The existing case of a withdrawn leaf, from the current batch or else from the store.
            let existing = match cases.get(&(withdrawal.log, withdrawal.index)) {
                Some(case) => Some(case.clone()),
                None => WithdrawalCase::get(&self.store, &withdrawal.log, withdrawal.index)?,
            };

            // Starting a case also adds the hiding of its copy to `update`.
            let case = match existing {
                Some(existing) => escalate_case(existing, &withdrawal),
                None => Some(self.hide_copy_and_build_case(origin, &withdrawal, copy, now, update)?),
            };
            let Some(case) = case else { continue };

            recent.count_case(&case, now);
            cases.insert((withdrawal.log, withdrawal.index), case);
        }
        Ok(cases)
    }

    /// Tells the suppression list, the destruction and the cascade to derived objects that there are new cases.
    fn wake_background_tasks(&self) {
        self.publisher.suppressions().flag_pending_withdrawals();
        self.due.notify_one();
        self.cascading.notify_one();
        self.revision.fetch_add(1, Ordering::SeqCst);
    }

    /// Handles the first withdrawal of something that the hub `origin` has published. Adds the hiding of our
    /// `copy`, if we have one, to `update`. Returns the new case, the record that tracks the copy until it is
    /// destroyed.
    fn hide_copy_and_build_case(
        &self,
        origin: HubId,
        withdrawal: &LoggedWithdrawal,
        copy: Option<ObjectRecord>,
        now: UnixSeconds,
        update: &mut WithdrawalBatch,
    ) -> Result<WithdrawalCase, StoreError> {
        let LoggedWithdrawal { log, index, class, at, needs_person } = *withdrawal;
        if let Some(record) = &copy {
            self.hide_in_batch(record, update)?;
            if record.origin != self.log.me {
                let statement = SlotStatement::Ack { target: self.load_leaf_of_copy(record)?, at: self.log.now() };
                update.statements.push(codec::encode(&statement));
            }
        }

        // If it is still waiting to be downloaded or decrypted, drop that work.
        self.store.queues.remove_inbox(&log, index)?;

        // A copy without its data key cannot be decrypted, so nothing is left to destroy.
        let is_destroyed = copy.as_ref().is_some_and(|record| record.data_key.is_none());

        Ok(WithdrawalCase {
            origin,
            log,
            index,
            object: copy.map(|record| record.object),
            class: WithdrawCode(class),
            since: at,

            // As in a mass withdrawal, this makes destruction wait for a person's confirmation.
            is_mass: needs_person,
            is_confirmed: false,
            destroyed: if is_destroyed { Some(now) } else { None },
        })
    }

    /// Adds the stored open cases of the same origin and partner to a batch.
    fn add_open_cases_to_batch(
        &self,
        origin: HubId,
        partner: Option<ConsortiumId>,
        batch: &mut CasesByLeaf,
    ) -> Result<(), StoreError> {
        for case in self.list_open_cases()? {
            if case.origin == origin && self.find_import_partner(origin, case.object)? == partner {
                batch.entry((case.log, case.index)).or_insert(case);
            }
        }
        Ok(())
    }

    /// The partner that a copy came from, if this hub imported it.
    pub(super) fn find_import_partner(
        &self,
        origin: HubId,
        copy: Option<ObjectRef>,
    ) -> Result<Option<ConsortiumId>, StoreError> {
        if origin != self.log.me {
            return Ok(None);
        }

        let Some(copy) = copy else { return Ok(None) };
        Ok(self.publisher.catalog().load_import_record(&copy.uuid)?.map(|import| import.partner))
    }

    /// Stops serving one stored version, and keeps it.
    pub fn hide_version(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        self.hide_in_batch(record, &mut update)?;
        if update.standings.is_empty() && update.cursors.is_empty() { Ok(()) } else { self.store.update(update) }
    }

    /// Adds to `update` the changes that stop one copy from being served, or from being accepted in review.
    pub(super) fn hide_in_batch(&self, record: &ObjectRecord, update: &mut WithdrawalBatch) -> Result<(), StoreError> {
        match record.standing {
            ObjectStatus::Own | ObjectStatus::Admitted => {
                update.standings.push((record.object, ObjectStatus::Withdrawn));
            }
            // Drop it instead of marking it withdrawn: it was never served, and its UUID may belong to another hub.
            ObjectStatus::Held => {
                self.remove_review_cases(&record.object)?;
                update.standings.push((record.object, ObjectStatus::Dropped));
            }
            // The copy was hidden only because it is superseded. Without that mark, it counts as withdrawn.
            ObjectStatus::Withdrawn if superseded::is_hidden(&self.store, record)? => {
                update.cursors.push(Table::HiddenCopies.removal(leaf_name(&record.object.log, record.object.index)));
            }
            ObjectStatus::Withdrawn | ObjectStatus::Dropped => {}
        }
        Ok(())
    }

    /// Takes a received copy out of the review queue.
    fn remove_review_cases(&self, copy: &ObjectRef) -> Result<(), StoreError> {
        let mut numbers = Vec::new();
        for (number, case) in review::load_cases(&self.review)? {
            if matches!(case, review::ReviewQueueCase::Received(held) if held.object == *copy) {
                numbers.push(number);
            }
        }
        self.store.queues.remove(Queue::Review, &numbers)?;
        Ok(())
    }

    pub(super) fn load_leaf_of_copy(&self, record: &ObjectRecord) -> Result<LeafRef, StoreError> {
        let ObjectRef { log, index, .. } = record.object;
        Ok(LeafRef { log, index, leaf: self.store.logs.entry(&log, index)?.leaf.hash() })
    }
}

/// The case after a repeated withdrawal. `None` if that has no effect: the copy is gone, or the class is no stronger.
fn escalate_case(case: WithdrawalCase, withdrawal: &LoggedWithdrawal) -> Option<WithdrawalCase> {
    if case.destroyed.is_some() || !is_stronger_class(withdrawal.class, case.class.0) {
        return None;
    }

    // A deadline that is running is not extended.
    let since = if case.class.0 == Class::SourceProtection { case.since } else { withdrawal.at };
    Some(WithdrawalCase { class: WithdrawCode(withdrawal.class), since, ..case })
}
