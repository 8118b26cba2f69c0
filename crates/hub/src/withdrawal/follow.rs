//! Scans every log for withdrawals, and stops serving the withdrawn objects.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use cresset_protocol::codec;
use cresset_protocol::ids::{Binding, ConsortiumId, HeaderDigest, HubId, LeafIndex, LogId, NodeHash, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::Queue;
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};

use super::class::is_stronger_class;
use super::mass::RecentWithdrawals;
use super::{Class, WithdrawalCase, Withdrawals, direct, unshared};
use crate::catalog::superseded;
use crate::counted_lock::CountedLock;
use crate::log::erasures::FOLLOWED;
use crate::{review, suppression};

const LEAVES_PER_ROUND: u64 = 8_192;

#[derive(Clone, Copy)]
pub(super) struct LoggedWithdrawal {
    /// The withdrawn leaf.
    pub(super) log: LogId,
    pub(super) index: LeafIndex,
    pub(super) class: Class,
    pub(super) at: UnixSeconds,
    /// The copy is destroyed only if a person confirms it.
    pub(super) needs_person: bool,
}

/// A leaf that withdraws or supersedes a view.
struct FoundLeaf<'l> {
    index: LeafIndex,
    leaf: &'l Leaf,
    withdrawal: LoggedWithdrawal,
}

/// The size of a log up to which its withdrawals are applied.
pub(super) fn followed(store: &Store, log: &LogId) -> Result<u64, StoreError> {
    Ok(store.cursors.number(&format!("{FOLLOWED}/{log}"))?.unwrap_or(0))
}

impl Withdrawals {
    /// Scans one batch of new leaves from each log; returns whether more remain. `intake` is the ingest lock, which prevents an
    /// object from being stored between its lookup and the recording of its withdrawal.
    pub(crate) fn follow(&self, intake: &CountedLock) -> Result<bool, StoreError> {
        let _following = self.following.lock();
        let mut more = false;
        let mut fault = None;
        let snapshot = self.log.membership.snapshot();
        // One damaged log must not block withdrawals from the others.
        let mut note = |round: Result<bool, StoreError>| match round {
            Ok(has_more) => more |= has_more,
            Err(StoreError::Gap { .. }) => {}
            Err(error) => fault = Some(error),
        };
        note(self.learn_direct_views());
        for log in self.store.logs.logs()? {
            if let Some(origin) = snapshot.roster.hub_by_log(&log.id) {
                note(self.follow_log(origin, &log.id, intake));
            }
        }
        fault.map_or(Ok(more), Err)
    }

    fn follow_log(&self, origin: &HubEntry, log: &LogId, intake: &CountedLock) -> Result<bool, StoreError> {
        let size = self.store.logs.log_size(log)?.0;
        let followed = followed(&self.store, log)?;
        if followed >= size {
            return self.follow_again_from(log, LeafIndex(size)).map(|()| false);
        }
        let entries = self.store.logs.entries(log, followed..size.min(followed + LEAVES_PER_ROUND))?;
        let leaves = (followed..).map(LeafIndex).zip(entries.iter().map(|entry| &entry.leaf));
        let private =
            leaves.filter(|(_, leaf)| origin.id == self.log.me && leaf.kind == LeafKind::Private && leaf.flags.urgent);
        let own_targets = unshared::targets(&self.store, log, private, origin.logs.iter().map(|log| log.id))?;

        let mut found = Vec::new();
        for (index, entry) in (followed..).map(LeafIndex).zip(&entries) {
            if let Some(withdrawal) = self.withdrawal_in(origin, &entry.leaf, &own_targets)?
                && !self.store.logs.is_behind_fork(log, index)?
            {
                found.push(FoundLeaf { index, leaf: &entry.leaf, withdrawal });
            }
        }

        if origin.id == self.log.me && !found.is_empty() {
            let found = {
                let _intake = intake.lock();
                self.take_supersessions(origin.id, log, found)?
            };
            let Some(_ordering) = self.ordering.try_write() else { return Ok(false) };
            self.follow_own(log, found)?;
        } else if !found.is_empty() {
            let _intake = intake.lock();
            let mut copies = Vec::new();
            for FoundLeaf { withdrawal, .. } in self.take_supersessions(origin.id, log, found)? {
                copies.push((withdrawal, self.copy_at(&withdrawal.log, withdrawal.index)?));
            }
            self.open_cases_for(origin.id, size, self.with_other_copies(copies)?)?;
        }

        if origin.id != self.log.me {
            for entry in entries.iter().filter(|entry| entry.leaf.kind == LeafKind::Erase) {
                self.stop_fetching(log, &entry.leaf, intake)?;
            }
        }
        let next = followed + entries.len() as u64;
        self.set_followed(log, next)?;
        Ok(!entries.is_empty() && next < size)
    }

    /// Applies the leaves that only supersede their target, and returns the others.
    fn take_supersessions<'l>(
        &self,
        origin: HubId,
        log: &LogId,
        found: Vec<FoundLeaf<'l>>,
    ) -> Result<Vec<FoundLeaf<'l>>, StoreError> {
        let mut superseded = Vec::new();
        let mut withdrawn = Vec::new();
        for found in found {
            let target = self.target_of(&found.withdrawal)?;
            if self.is_supersession(log, found.leaf, &target)? {
                superseded.push(target);
            } else {
                withdrawn.push(found);
            }
        }

        self.apply_supersessions(origin, &superseded)?;
        Ok(withdrawn)
    }

    /// Applies withdrawals in the local log, and notes that their views need no supersession any more.
    fn follow_own(&self, log: &LogId, found: Vec<FoundLeaf<'_>>) -> Result<(), StoreError> {
        let mut with_reasons = Vec::new();
        let mut ended = Vec::new();
        for FoundLeaf { index, withdrawal, .. } in found {
            let audit = self.store.logs.audit_part(log, index)?;
            let reason = audit.map(|part| String::from_utf8_lossy(&part.audit).into_owned());
            with_reasons.push((withdrawal, reason.unwrap_or_default()));
            ended.push(superseded::ended_row(&self.target_of(&withdrawal)?.leaf));
        }
        if ended.is_empty() {
            return Ok(());
        }

        self.apply_own(with_reasons)?;
        self.store.cursors.change_cursors(ended)
    }

    fn target_of(&self, withdrawal: &LoggedWithdrawal) -> Result<LeafRef, StoreError> {
        let LoggedWithdrawal { log, index, .. } = *withdrawal;
        Ok(LeafRef { log, index, leaf: self.store.logs.entry(&log, index)?.leaf.hash() })
    }

    /// Stops waiting for an envelope that its origin has destroyed, such as an edition of a feed that passed while this hub was away.
    fn stop_fetching(&self, log: &LogId, erase: &Leaf, intake: &CountedLock) -> Result<(), StoreError> {
        let Some(index) = self.store.logs.index_of(log, &NodeHash(erase.binding.0))? else { return Ok(()) };
        let target = self.store.logs.entry(log, index)?.leaf;
        let _intake = intake.lock();
        if target.kind == LeafKind::Publish && self.store.envelopes.status(&HeaderDigest(target.binding.0))?.is_none() {
            self.store.queues.remove_inbox(log, index)?;
        }
        Ok(())
    }

    /// What a leaf withdraws. A hub can withdraw only from its own logs.
    fn withdrawal_in(
        &self,
        origin: &HubEntry,
        leaf: &Leaf,
        own_targets: &BTreeMap<Binding, unshared::WithdrawnLeaf>,
    ) -> Result<Option<LoggedWithdrawal>, StoreError> {
        let at = leaf.time.min(self.log.now());
        match (leaf.kind, leaf.flags.withdraw) {
            (LeafKind::Withdraw, Some(class)) => {
                for log in origin.logs.iter().rev().map(|log| log.id) {
                    match self.store.logs.index_of(&log, &NodeHash(leaf.binding.0)) {
                        // Only PUBLISH leaves can be withdrawn: a key grant is shared by all objects of its audience.
                        Ok(Some(index)) if self.store.logs.entry(&log, index)?.leaf.kind == LeafKind::Publish => {
                            return Ok(Some(LoggedWithdrawal { log, index, class, at, needs_person: false }));
                        }
                        Ok(_) | Err(StoreError::UnknownLog { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(None)
            }
            (LeafKind::Private, _) if leaf.flags.urgent => {
                let target =
                    direct::target(&self.store, &leaf.binding)?.map(|(log, index, class)| (log, index, class.0));
                let target = target.or_else(|| own_targets.get(&leaf.binding).copied());
                let target = target.filter(|(log, ..)| origin.logs.iter().any(|own| own.id == *log));
                Ok(target.map(|(log, index, class)| LoggedWithdrawal { log, index, class, at, needs_person: false }))
            }
            _ => Ok(None),
        }
    }

    /// Stops serving these copies, and records what is still to be done about them.
    pub(super) fn open_cases_for(
        &self,
        origin: HubId,
        log_size: u64,
        withdrawn: Vec<(LoggedWithdrawal, Option<ObjectRecord>)>,
    ) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let now = self.log.now();
        let mut update = WithdrawalBatch::default();
        // Local copies are passed one object at a time. The mass withdrawal limit counts each partner separately from this hub.
        let first = withdrawn.first().and_then(|(_, copy)| copy.as_ref()).map(|copy| copy.object);
        let partner = self.partner_of(origin, first)?;
        let counted = partner.map_or_else(|| origin.to_string(), |partner| partner.to_string());
        let mut recent = RecentWithdrawals::of(&self.store, &counted, now)?;
        let was_mass = recent.is_mass(log_size);
        let copies = withdrawn.iter().filter_map(|(found, copy)| Some((copy.as_ref()?, found.class)));
        update.cursors = suppression::pending_rows(copies);
        let mut cases: BTreeMap<(LogId, LeafIndex), WithdrawalCase> = BTreeMap::new();
        for (LoggedWithdrawal { log, index, class, at, needs_person }, copy) in withdrawn {
            let before = match cases.get(&(log, index)) {
                Some(case) => Some(case.clone()),
                None => WithdrawalCase::get(&self.store, &log, index)?,
            };
            let case = match before {
                Some(case) if case.destroyed.is_some() || !is_stronger_class(class, case.class.0) => continue,
                // A deadline that is running is not extended.
                Some(case) if case.class.0 == Class::SourceProtection => {
                    WithdrawalCase { class: WithdrawCode(class), ..case }
                }
                Some(case) => WithdrawalCase { class: WithdrawCode(class), since: at, ..case },
                None => {
                    copy.iter().try_for_each(|record| self.stop_serving(record, &mut update))?;
                    self.store.queues.remove_inbox(&log, index)?;
                    WithdrawalCase {
                        origin,
                        log,
                        index,
                        object: copy.as_ref().map(|record| record.object),
                        class: WithdrawCode(class),
                        since: at,
                        is_mass: needs_person,
                        is_confirmed: false,
                        destroyed: copy.filter(|record| record.data_key.is_none()).map(|_| now),
                    }
                }
            };
            recent.count(&case, now);
            cases.insert((log, index), case);
        }
        if cases.is_empty() {
            return Ok(());
        }
        if !was_mass && recent.is_mass(log_size) {
            tracing::warn!(hub = %origin, "a mass withdrawal: nothing more is destroyed until a person confirms it");
            for case in self.open_cases()?.into_iter().filter(|case| case.origin == origin) {
                if self.partner_of(origin, case.object)? == partner {
                    cases.entry((case.log, case.index)).or_insert(case);
                }
            }
        }
        for case in cases.values_mut() {
            case.is_mass |= recent.stops(case, log_size);
            case.save(true, &mut update);
            self.queue_case(case, &mut update);
        }
        recent.save(&counted, &mut update);
        self.store.update(update)?;
        self.publisher.suppressions.notice_pending();
        self.due.notify_one();
        self.cascading.notify_one();
        self.revision.fetch_add(1, Ordering::SeqCst);
        tracing::info!(hub = %origin, leaves = cases.len(), "a withdrawal is applied");
        Ok(())
    }

    /// The partner that a copy came from, if this hub imported it.
    pub(super) fn partner_of(
        &self,
        origin: HubId,
        copy: Option<ObjectRef>,
    ) -> Result<Option<ConsortiumId>, StoreError> {
        let Some(copy) = copy.filter(|_| origin == self.log.me) else { return Ok(None) };
        Ok(self.publisher.catalog.import(&copy.uuid)?.map(|import| import.partner))
    }

    fn stop_serving(&self, record: &ObjectRecord, update: &mut WithdrawalBatch) -> Result<(), StoreError> {
        self.hide_in(record, update)?;
        if record.origin != self.log.me {
            let statement = SlotStatement::Ack { target: self.leaf_of(record)?, at: self.log.now() };
            update.statements.push(codec::encode(&statement));
        }
        Ok(())
    }

    /// Stops serving one stored version, and keeps it.
    pub fn hide(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        self.hide_in(record, &mut update)?;
        if update.standings.is_empty() && update.cursors.is_empty() { Ok(()) } else { self.store.update(update) }
    }

    pub(super) fn hide_in(&self, record: &ObjectRecord, update: &mut WithdrawalBatch) -> Result<(), StoreError> {
        match record.standing {
            ObjectStatus::Own | ObjectStatus::Admitted => {
                update.standings.push((record.object, ObjectStatus::Withdrawn));
            }
            // Drop it instead of marking it withdrawn: it was never served, and its UUID may belong to another hub.
            ObjectStatus::Held => {
                let is_its = |case: &review::ReviewQueueCase| matches!(case, review::ReviewQueueCase::Received(held) if held.object == record.object);
                let cases = review::cases(&self.review)?.into_iter().filter(|(_, case)| is_its(case));
                self.store.queues.remove(Queue::Review, &cases.map(|(number, _)| number).collect::<Vec<_>>())?;
                update.standings.push((record.object, ObjectStatus::Dropped));
            }
            // From now on it is more than superseded.
            ObjectStatus::Withdrawn if superseded::is_hidden(&self.store, record)? => {
                update.cursors.push((superseded::hidden_key(&record.object), None));
            }
            ObjectStatus::Withdrawn | ObjectStatus::Dropped => {}
        }
        Ok(())
    }

    pub(super) fn leaf_of(&self, record: &ObjectRecord) -> Result<LeafRef, StoreError> {
        let ObjectRef { log, index, .. } = record.object;
        Ok(LeafRef { log, index, leaf: self.store.logs.entry(&log, index)?.leaf.hash() })
    }

    pub(super) fn follow_again_from(&self, log: &LogId, index: LeafIndex) -> Result<(), StoreError> {
        if index.0 < followed(&self.store, log)? { self.set_followed(log, index.0) } else { Ok(()) }
    }

    fn set_followed(&self, log: &LogId, size: u64) -> Result<(), StoreError> {
        self.store.cursors.set_cursor(&format!("{FOLLOWED}/{log}"), &size.to_be_bytes())
    }
}
