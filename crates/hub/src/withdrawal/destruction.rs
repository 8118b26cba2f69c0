//! Destroys copies and logs the destruction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::Receipt;
use cresset_protocol::ids::{Binding, HeaderDigest, HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{EraseCause, EraseShare, ErasedExtent, PublicShare};
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{NewLeaf, StoreError};

use super::order::LEAVES_PER_APPEND;
use super::{Class, WithdrawalCase, Withdrawals, rows};
use crate::error::ServiceError;

/// Key prefix for the last logged legal ground of a copy under a legal hold.
const STATED_GROUND: &str = "private/withdrawal/kept/";
/// How often deadlines are checked.
const PERIOD: Duration = Duration::from_secs(60);

/// The result of trying to destroy a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DestructionOutcome {
    /// The copy is destroyed.
    Destroyed,
    /// It is kept on this legal ground, and not served.
    Held(String),
}

/// The withdrawn copies whose destruction a person confirms.
#[derive(Clone, Copy, Debug)]
pub enum DestructionScope {
    /// All withdrawn copies of one object, whatever the class.
    Object(ObjectUuid),
    /// All copies whose destruction one hub has requested.
    From(HubId),
}

/// Destroys withdrawn copies when they are due, for as long as the node runs.
pub async fn destroy_when_due(service: Arc<Withdrawals>) {
    loop {
        let pass = || {
            service.suppress_earlier_withdrawals()?;
            service.settle(service.open_cases()?)
        };
        let next = cresset_tasks::block_in_place(pass).unwrap_or_else(|error: ServiceError| {
            tracing::warn!(%error, "withdrawn copies cannot be destroyed yet");
            None
        });
        let until_next = next.map(|next| Duration::from_secs(next.0.saturating_sub(service.log.now().0).max(1)));
        let _ = tokio::time::timeout(until_next.unwrap_or(PERIOD).min(PERIOD), service.due.notified()).await;
    }
}

impl Withdrawals {
    /// Destroys local or received versions, except those under a legal hold. Call it again for those once the hold ends.
    pub fn destroy(
        &self,
        records: &[ObjectRecord],
        cause: EraseCause,
    ) -> Result<Vec<DestructionOutcome>, ServiceError> {
        let mut outcomes = Vec::with_capacity(records.len());
        for records in records.chunks(LEAVES_PER_APPEND) {
            outcomes.extend(self.destroy_some(records, cause, true)?);
        }
        Ok(outcomes)
    }

    /// Destroys one batch. If `is_due` is false, only logs legal holds: the end of a hold alone must not trigger destruction.
    fn destroy_some(
        &self,
        records: &[ObjectRecord],
        cause: EraseCause,
        is_due: bool,
    ) -> Result<Vec<DestructionOutcome>, ServiceError> {
        self.publisher.suppressions.catch_up()?;
        let _destroying = self.destroying.lock();
        let now = self.log.now();
        let mut update = WithdrawalBatch::default();
        let mut outcomes = Vec::new();
        let mut own = Vec::new();
        let mut envelopes = Vec::new();
        for object in records.iter().map(|record| record.object) {
            let Some(record) = self.store.objects.object(&object)?.filter(|record| record.data_key.is_some()) else {
                outcomes.push(DestructionOutcome::Destroyed);
                continue;
            };
            let ground = self.legal_hold(&object.uuid)?.map(|hold| hold.ground);
            if ground.is_none() && !is_due {
                continue;
            }
            outcomes.push(ground.clone().map_or(DestructionOutcome::Destroyed, DestructionOutcome::Held));
            let stated = rows::of_leaf(STATED_GROUND, &object.log, object.index);
            if ground.is_some() && ground == rows::get(&self.store, &stated)? {
                continue;
            }
            update.cursors.push((stated, ground.as_ref().map(codec::encode)));
            if record.origin != self.log.me {
                let target = self.leaf_of(&record)?;
                let extent = ErasedExtent::Payload;
                let statement = SlotStatement::Erase { target, extent, cause, at: now, kept_on: ground.clone() };
                update.statements.push(codec::encode(&statement));
            }
            if ground.is_some() {
                self.hide_in(&record, &mut update)?;
                continue;
            }
            update.erased.push(object);
            envelopes.extend(record.header);
            own.extend((record.origin == self.log.me).then_some(record));
        }
        // Log the ERASE leaves first, so that a hub restored from a backup destroys its copy again.
        let mut targets = Vec::new();
        for record in &own {
            let views = self.publisher.catalog.views_of(record)?;
            envelopes.extend(views.iter().filter_map(|view| view.envelope));
            // An ERASE leaf is public, and must not reveal a direct delivery.
            let announced: Vec<LeafRef> = views.iter().filter(|view| !view.is_direct).map(|view| view.leaf).collect();
            targets.extend(if announced.is_empty() { vec![self.leaf_of(record)?] } else { announced });
        }
        for targets in targets.chunks(LEAVES_PER_APPEND) {
            self.append(|| targets.iter().map(|target| self.erase_leaf(target, cause, now)).collect())?;
        }
        self.store.envelopes.erase_envelopes(&envelopes)?;
        if !update.cursors.is_empty() {
            self.store.update(update)?;
        }
        Ok(outcomes)
    }

    fn erase_leaf(&self, target: &LeafRef, cause: EraseCause, erased: UnixSeconds) -> Result<NewLeaf, ServiceError> {
        // Keep the commitment opening: it holds no object content, and auditors need it.
        let share = PublicShare::Erase(EraseShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            target: target.index,
            target_log: (target.log != self.log.id).then_some(target.log),
            extent: ErasedExtent::Payload,
            cause,
            erased,
        });
        let leaf = self.log.maker(false).public(&share, Binding(target.leaf.0)).map_err(ServiceError::internal)?;
        Ok(NewLeaf { publish_key: Some(PublishKey(domain::LOG.digest(&[b"erase", &target.leaf.0]))), ..leaf })
    }

    /// Confirms and performs the destruction of withdrawn copies, except under a legal hold. Returns the updated cases.
    pub fn confirm(&self, selection: DestructionScope) -> Result<Vec<WithdrawalCase>, ServiceError> {
        let cases = {
            let _cases = self.cases.lock();
            let mut cases = match selection {
                DestructionScope::Object(uuid) => self.cases_of(&uuid)?,
                DestructionScope::From(hub) => {
                    let is_asked = |case: &WithdrawalCase| case.object.is_none() || case.class.0 != Class::Error;
                    self.open_cases()?.into_iter().filter(|case| case.origin == hub && is_asked(case)).collect()
                }
            };
            let mut update = WithdrawalBatch::default();
            for case in &mut cases {
                case.is_confirmed = true;
                case.save(true, &mut update);
                self.queue_case(case, &mut update);
            }
            self.store.update(update)?;
            self.cascading.notify_one();
            cases
        };
        self.settle(cases.clone())?;
        let current =
            cases.iter().filter_map(|case| WithdrawalCase::get(&self.store, &case.log, case.index).transpose());
        Ok(current.collect::<Result<_, _>>()?)
    }

    /// Destroys the copies and envelopes that are due, and returns the next deadline.
    pub(super) fn settle(&self, cases: Vec<WithdrawalCase>) -> Result<Option<UnixSeconds>, ServiceError> {
        let now = self.log.now();
        let mut held = Vec::new();
        let mut envelopes = Vec::new();
        let mut due = Vec::new();
        let mut closed = Vec::new();
        let mut deadlines = BTreeSet::new();
        for case in cases {
            let state = self.state(&case)?;
            let envelope = self.envelope_of(&case)?;
            let keeps_envelope = case.is_stopped()
                && envelope.map_or(Ok(false), |digest| self.store.envelopes.holds_envelope(&digest))?;
            envelopes.extend(envelope.filter(|_| !keeps_envelope));
            let record = case.object.map_or(Ok(None), |object| self.store.objects.object(&object))?;
            let is_gone = record.as_ref().is_none_or(|record| record.data_key.is_none());
            match state {
                Receipt::NoCopy if keeps_envelope => {}
                Receipt::NoCopy | Receipt::Destroyed(_) | Receipt::Revoked => closed.push((case, None)),
                _ if is_gone => closed.push((case, Some(now))),
                Receipt::Scheduled(at) if at > now => drop(deadlines.insert(at)),
                Receipt::Scheduled(_) => due.extend(record.map(|record| (case, record))),
                Receipt::Held(_) => held.extend(record),
                Receipt::AwaitsPerson | Receipt::Unaware => {}
            }
        }
        self.store.envelopes.erase_envelopes(&envelopes)?;
        // Handle local copies separately, because only they need the log writer.
        let (own, received): (Vec<_>, Vec<_>) = due.into_iter().partition(|(case, _)| case.origin == self.log.me);
        self.close(closed)?;
        self.destroy_some(&held, EraseCause::Withdrawn, false)?;
        for due in [received, own] {
            let (cases, records): (Vec<WithdrawalCase>, Vec<ObjectRecord>) = due.into_iter().unzip();
            let outcomes = cases.into_iter().zip(self.destroy(&records, EraseCause::Withdrawn)?);
            let destroyed = outcomes.filter(|(_, outcome)| *outcome == DestructionOutcome::Destroyed);
            self.close(destroyed.map(|(case, _)| (case, Some(now))).collect())?;
        }
        Ok(deadlines.pop_first())
    }

    /// The envelope of a withdrawn leaf. A local copy is stored at its RELEASE leaf, which has none.
    fn envelope_of(&self, case: &WithdrawalCase) -> Result<Option<HeaderDigest>, StoreError> {
        let entry = self.store.logs.entry(&case.log, case.index)?;
        Ok(entry.header.is_some().then_some(HeaderDigest(entry.leaf.binding.0)))
    }

    /// Closes withdrawal cases, and records the time of destruction where one is given.
    fn close(&self, cases: Vec<(WithdrawalCase, Option<UnixSeconds>)>) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let mut update = WithdrawalBatch::default();
        for (case, destroyed) in cases {
            let Some(current) = WithdrawalCase::get(&self.store, &case.log, case.index)? else { continue };
            // A second withdrawal or a confirmation may have come meanwhile.
            if destroyed.is_some() || current == case {
                WithdrawalCase { destroyed: current.destroyed.or(destroyed), ..current }.save(false, &mut update);
            }
        }
        if update.cursors.is_empty() { Ok(()) } else { self.store.update(update) }
    }
}
