//! Destroys copies and logs the destruction.
//!
//! An object under a legal hold is never destroyed, but a withdrawal still stops it from being served.
//!
//! The outdated editions of feeds are destroyed too. Their values are neither withdrawn nor suppressed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::Receipt;
use cresset_protocol::ids::{Binding, HeaderDigest, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{EraseCause, EraseShare, ErasedExtent, PublicShare};
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::own_log::PublishKey;

use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{NewLeaf, StoreError};
use minicbor::{Decode, Encode};

use super::order::LEAVES_PER_APPEND;
use super::{Class, WithdrawalCase, Withdrawals};
use crate::catalog::ownership::load_own_versions;

use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::records::find_entry;
use crate::serving::{self, Update};
use crate::tables::{Table, leaf_name};

/// How often deadlines are checked.
const PERIOD: Duration = Duration::from_secs(60);

/// The current edition, and the one that notifications compare it with.
const NEWEST_KEPT: usize = 2;
/// Each destruction flushes and compacts the database, so editions go in batches.
const BATCH_MIN: usize = 4;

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

/// What happens to the copies in a batch that have no legal hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnheldCopies {
    Destroy,
    /// Only the holds are logged: the end of a hold alone must not trigger destruction.
    Keep,
}

/// Withdrawal cases, sorted by what has to be done about them now.
#[derive(Default)]
struct DestructionPlan {
    /// The time by which deadlines are judged.
    confirmed_now: UnixSeconds,
    /// Envelopes to delete.
    envelopes: Vec<HeaderDigest>,
    /// Cases with nothing left to destroy.
    finished: Vec<FinishedCase>,
    /// Copies that a legal hold keeps.
    held: Vec<ObjectRecord>,
    /// Copies to destroy.
    due: Vec<(WithdrawalCase, ObjectRecord)>,
    /// When the other copies become due.
    deadlines: BTreeSet<UnixSeconds>,
}

struct FinishedCase {
    case: WithdrawalCase,
    /// The time of destruction to record, if any.
    destroyed: Option<UnixSeconds>,
}

impl DestructionPlan {
    /// Files a case by its receipt, and by whether a readable copy is left.
    fn add_case(&mut self, case: WithdrawalCase, receipt: Receipt, copy: Option<ObjectRecord>, now: UnixSeconds) {
        match (receipt, copy) {
            (Receipt::NoCopy | Receipt::Destroyed(_) | Receipt::Revoked, _) => {
                self.finished.push(FinishedCase { case, destroyed: None });
            }
            // The copy is gone already, for example because its retention ended.
            (_, None) => self.finished.push(FinishedCase { case, destroyed: Some(now) }),
            // What is due at once, as after a person's confirmation, depends on no clock.
            (Receipt::Scheduled(deadline), Some(_)) if deadline > self.confirmed_now.max(case.since) => {
                self.deadlines.insert(deadline);
            }
            (Receipt::Scheduled(_), Some(copy)) => self.due.push((case, copy)),
            (Receipt::Held(_), Some(copy)) => self.held.push(copy),
            (Receipt::AwaitsPerson | Receipt::Unaware, Some(_)) => {}
        }
    }
}

/// The changes for one batch of copies, before they are written.
struct Erasure {
    cause: EraseCause,
    now: UnixSeconds,
    update: WithdrawalBatch,
    own_copies: Vec<ObjectRecord>,
    envelopes: Vec<HeaderDigest>,
}

/// Destroys withdrawn copies when they are due, for as long as the node runs.
pub async fn destroy_when_due(service: Arc<Withdrawals>, job: Job<'_>) {
    job.woken_by(&service.due)
        .run(Next::NoticeOrAfter(PERIOD), || {
            let deadline = service.destroy_due_copies(service.list_open_cases()?)?;
            Ok(Next::notice_or_deadline(deadline, service.log.confirmed_now(), PERIOD))
        })
        .await;
}

/// A legal hold on every version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LegalHold {
    #[n(0)]
    pub uuid: ObjectUuid,
    /// The law or order. The owner and the auditor read it.
    #[n(1)]
    pub ground: String,
    /// When it was placed.
    #[n(2)]
    pub since: UnixSeconds,
}

impl Withdrawals {
    /// Has the deadlines checked now, because the confirmed time has leapt.
    pub(crate) fn wake_destruction(&self) {
        self.due.notify_one();
    }

    /// Destroys versions, except those under a legal hold: exclude them first, and call it again once the hold ends.
    pub fn destroy_unless_held(
        &self,
        records: &[ObjectRecord],
        cause: EraseCause,
    ) -> Result<Vec<DestructionOutcome>, ServiceError> {
        let mut outcomes = Vec::with_capacity(records.len());
        for records in records.chunks(LEAVES_PER_APPEND) {
            outcomes.extend(self.destroy_or_hold_batch(records, cause, UnheldCopies::Destroy)?);
        }
        Ok(outcomes)
    }

    /// Destroys one batch of copies and logs that. Of a copy under a legal hold, it logs the hold.
    fn destroy_or_hold_batch(
        &self,
        records: &[ObjectRecord],
        cause: EraseCause,
        unheld: UnheldCopies,
    ) -> Result<Vec<DestructionOutcome>, ServiceError> {
        // The suppression list is computed from the content, so it has to be complete before the content goes.
        self.publisher.suppressions().record_pending_withdrawals_and_corrections()?;
        let _destroying = self.destroying.lock();

        // Decide for each copy, and collect the changes.
        let now = self.log.now();
        let update = WithdrawalBatch::default();
        let mut erasure = Erasure { cause, now, update, own_copies: Vec::new(), envelopes: Vec::new() };
        let mut outcomes = Vec::new();
        for record in records {
            outcomes.extend(self.queue_copy_destruction_unless_held(record, unheld, &mut erasure)?);
        }

        let Erasure { update, own_copies, mut envelopes, .. } = erasure;

        // Log the ERASE leaves first, so that a hub restored from a backup destroys its copy again.
        let own_envelopes = self.log_own_erasures(&own_copies, cause, now)?;
        envelopes.extend(own_envelopes);

        self.store.envelopes.erase_envelopes(&envelopes)?;
        self.store.update(update)?;
        Ok(outcomes)
    }

    /// Adds the destruction of one stored copy to `erasure`, a batch that the caller commits. If a legal hold
    /// forbids destroying it, the ground is recorded. With `UnheldCopies::Keep`, only such
    /// holds are handled, and any other copy is left alone, with the result `None`.
    fn queue_copy_destruction_unless_held(
        &self,
        copy: &ObjectRecord,
        unheld: UnheldCopies,
        erasure: &mut Erasure,
    ) -> Result<Option<DestructionOutcome>, ServiceError> {
        // A copy is destroyed by deleting its encryption key, so one without a key is gone already.
        let Some(record) = self.store.objects.object(&copy.object)?.filter(|record| record.data_key.is_some()) else {
            return Ok(Some(DestructionOutcome::Destroyed));
        };

        if let Some(hold) = self.find_legal_hold(&copy.object.uuid)? {
            // State the ground for keeping it, unless that was done before.
            if !self.is_legal_ground_recorded(&record, &hold.ground)? {
                let kept_on = Some(hold.ground.clone());
                self.queue_erase_statement(&record, erasure.cause, erasure.now, kept_on, &mut erasure.update)?;
            }
            return Ok(Some(DestructionOutcome::Held(hold.ground)));
        }
        if unheld == UnheldCopies::Keep {
            return Ok(None);
        }

        // Queue our statement that it was destroyed, and list the copy and the encrypted envelope in which it came.
        self.queue_erase_statement(&record, erasure.cause, erasure.now, None, &mut erasure.update)?;
        erasure.update.erased.push(copy.object);
        erasure.envelopes.extend(record.header);

        // Destroying an object of our own must also be entered in our log.
        if record.origin == self.log.me {
            erasure.own_copies.push(record);
        }
        Ok(Some(DestructionOutcome::Destroyed))
    }

    /// Whether this legal ground is the one that was last stated for a copy.
    fn is_legal_ground_recorded(&self, record: &ObjectRecord, ground: &str) -> Result<bool, StoreError> {
        let name = leaf_name(&record.object.log, record.object.index);
        Ok(Table::LoggedGrounds.open(&self.store).get_cbor::<String>(name)?.as_deref() == Some(ground))
    }

    /// Records that a copy is destroyed, or kept on a legal ground. Only a received copy needs a statement in the log.
    fn queue_erase_statement(
        &self,
        record: &ObjectRecord,
        cause: EraseCause,
        at: UnixSeconds,
        kept_on: Option<String>,
        update: &mut WithdrawalBatch,
    ) -> Result<(), StoreError> {
        let name = leaf_name(&record.object.log, record.object.index);
        update.cursors.push(Table::LoggedGrounds.change(name, kept_on.as_ref().map(codec::encode)));

        if record.origin != self.log.me {
            let target = self.load_leaf_of_copy(record)?;
            let statement = SlotStatement::Erase { target, extent: ErasedExtent::Payload, cause, at, kept_on };
            update.statements.push(codec::encode(&statement));
        }
        Ok(())
    }

    /// Appends the ERASE leaves for copies that this hub published, and returns the envelopes of their views.
    fn log_own_erasures(
        &self,
        copies: &[ObjectRecord],
        cause: EraseCause,
        now: UnixSeconds,
    ) -> Result<Vec<HeaderDigest>, ServiceError> {
        let mut envelopes = Vec::new();
        let mut targets = Vec::new();
        for record in copies {
            let views = self.catalog.load_views_of_copy(record)?;
            envelopes.extend(views.iter().filter_map(|view| view.envelope));

            // An ERASE leaf is public, and must not reveal a direct delivery.
            let announced: Vec<LeafRef> = views.iter().filter(|view| !view.is_direct).map(|view| view.leaf).collect();
            if announced.is_empty() {
                targets.push(self.load_leaf_of_copy(record)?);
            } else {
                targets.extend(announced);
            }
        }

        for batch in targets.chunks(LEAVES_PER_APPEND) {
            self.append_urgent_leaves(|| {
                batch.iter().map(|target| self.build_erase_leaf(target, cause, now)).collect()
            })?;
        }
        Ok(envelopes)
    }

    fn build_erase_leaf(
        &self,
        target: &LeafRef,
        cause: EraseCause,
        erased: UnixSeconds,
    ) -> Result<NewLeaf, ServiceError> {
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
        let leaf = self
            .log
            .leaf_maker(false)
            .build_public_leaf(&share, Binding(target.leaf.0))
            .map_err(ServiceError::internal)?;
        Ok(NewLeaf { publish_key: Some(PublishKey(domain::LOG.digest(&[b"erase", &target.leaf.0]))), ..leaf })
    }

    /// Confirms and performs the destruction of withdrawn copies, except under a legal hold. Returns the updated cases.
    pub fn confirm_and_destroy(&self, selection: DestructionScope) -> Result<Vec<WithdrawalCase>, ServiceError> {
        let cases = self.mark_confirmed(selection)?;
        self.destroy_due_copies(cases.clone())?;

        let mut updated = Vec::new();
        for case in &cases {
            updated.extend(WithdrawalCase::get(&self.store, &case.log, case.index)?);
        }
        Ok(updated)
    }

    /// Stores a person's confirmation in the selected cases, and returns them.
    fn mark_confirmed(&self, selection: DestructionScope) -> Result<Vec<WithdrawalCase>, StoreError> {
        let _cases = self.cases.lock();
        let mut cases = match selection {
            DestructionScope::Object(uuid) => self.list_cases_of_object(&uuid)?,
            DestructionScope::From(hub) => {
                // A withdrawal for an error does not ask for the stored copy to be destroyed.
                let is_requested = |case: &WithdrawalCase| case.object.is_none() || case.class.0 != Class::Error;
                self.list_open_cases()?.into_iter().filter(|case| case.origin == hub && is_requested(case)).collect()
            }
        };

        let mut update = Update::default();
        for case in &mut cases {
            case.is_confirmed = true;
            self.open_case_and_cascade(case, &mut update);
        }

        self.apply_and_cascade(update)?;
        Ok(cases)
    }

    /// Destroys the copies and envelopes that are due, and returns the next deadline.
    pub(super) fn destroy_due_copies(&self, cases: Vec<WithdrawalCase>) -> Result<Option<UnixSeconds>, ServiceError> {
        let now = self.log.now();
        let plan = self.plan_destruction(cases, now)?;

        self.store.envelopes.erase_envelopes(&plan.envelopes)?;
        self.close_cases(plan.finished)?;
        self.destroy_or_hold_batch(&plan.held, EraseCause::Withdrawn, UnheldCopies::Keep)?;

        // Handle local copies separately, because only they need the log writer.
        let (own, received): (Vec<_>, Vec<_>) = plan.due.into_iter().partition(|(case, _)| case.origin == self.log.me);
        self.destroy_copies_and_close_cases(received, now)?;
        self.destroy_copies_and_close_cases(own, now)?;

        Ok(plan.deadlines.first().copied())
    }

    /// Sorts withdrawal cases by what has to be done about them at `now`. Changes nothing.
    fn plan_destruction(&self, cases: Vec<WithdrawalCase>, now: UnixSeconds) -> Result<DestructionPlan, StoreError> {
        let mut plan = DestructionPlan { confirmed_now: self.log.confirmed_now(), ..DestructionPlan::default() };
        for case in cases {
            let receipt = self.receipt_for_case(&case)?;

            let keeps_envelope = self.keeps_envelope(&case)?;
            if !keeps_envelope {
                plan.envelopes.extend(self.find_envelope_digest(&case)?);
            }

            // A case without a copy stays open for as long as its envelope is kept.
            let readable_copy = case.load_copy(&self.store)?.filter(|copy| copy.data_key.is_some());
            if keeps_envelope && readable_copy.is_none() {
                continue;
            }
            plan.add_case(case, receipt, readable_copy, now);
        }
        Ok(plan)
    }

    /// Destroys copies and closes their cases. A case stays open if a legal hold was placed meanwhile.
    fn destroy_copies_and_close_cases(
        &self,
        due: Vec<(WithdrawalCase, ObjectRecord)>,
        now: UnixSeconds,
    ) -> Result<(), ServiceError> {
        let (cases, copies): (Vec<WithdrawalCase>, Vec<ObjectRecord>) = due.into_iter().unzip();
        let outcomes = self.destroy_unless_held(&copies, EraseCause::Withdrawn)?;

        let mut finished = Vec::new();
        for (case, outcome) in cases.into_iter().zip(outcomes) {
            if outcome == DestructionOutcome::Destroyed {
                finished.push(FinishedCase { case, destroyed: Some(now) });
            }
        }
        Ok(self.close_cases(finished)?)
    }

    /// The envelope of a withdrawn leaf. A local copy is stored at its RELEASE leaf, which has none.
    pub(super) fn find_envelope_digest(&self, case: &WithdrawalCase) -> Result<Option<HeaderDigest>, StoreError> {
        let entry = find_entry(&self.store, &case.log, case.index)?.filter(|entry| entry.header.is_some());
        Ok(entry.map(|entry| HeaderDigest(entry.leaf.binding.0)))
    }

    /// Closes withdrawal cases, and records the time of destruction where one is given.
    fn close_cases(&self, cases: Vec<FinishedCase>) -> Result<(), StoreError> {
        let _cases = self.cases.lock();
        let mut update = Update::default();
        for FinishedCase { case, destroyed } in cases {
            let Some(current) = WithdrawalCase::get(&self.store, &case.log, case.index)? else { continue };
            // A second withdrawal or a confirmation may have come meanwhile.
            if destroyed.is_some() || current == case {
                update.close_case(&WithdrawalCase { destroyed: current.destroyed.or(destroyed), ..current });
            }
        }

        self.serving.apply(update)
    }

    pub fn find_legal_hold(&self, uuid: &ObjectUuid) -> Result<Option<LegalHold>, StoreError> {
        Table::LegalHolds.open(&self.store).get_cbor(uuid)
    }

    pub fn list_legal_holds(&self) -> Result<Vec<LegalHold>, StoreError> {
        Table::LegalHolds.open(&self.store).list_cbor("")
    }

    /// Places a hold on a stored object, or changes its ground.
    pub fn place_hold(&self, uuid: ObjectUuid, ground: &str) -> Result<LegalHold, ServiceError> {
        let ground = ground.trim();
        if ground.is_empty() || ground.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage_error(format!(
                "a legal hold needs a ground of 1 to {REASON_BYTES_MAX} bytes"
            )));
        }

        let _destroying = self.destroying.lock();
        if self.store.catalog.object_records(&uuid)?.iter().all(|record| record.data_key.is_none()) {
            let message = format!("this hub has no copy of object {}; it may have been destroyed", uuid.hyphenated());
            return Err(ServiceError::not_found_with_message(message));
        }

        let hold = LegalHold { uuid, ground: ground.to_owned(), since: self.log.now() };
        Table::LegalHolds.open(&self.store).commit_cbor(uuid, &hold)?;
        self.due.notify_one();
        Ok(hold)
    }

    /// Ends a hold. Copies that became due meanwhile are destroyed.
    pub fn release_hold(&self, uuid: &ObjectUuid) -> Result<LegalHold, ServiceError> {
        let hold = self.find_legal_hold(uuid)?.ok_or_else(|| {
            ServiceError::not_found_with_message(format!("object {} has no legal hold", uuid.hyphenated()))
                .with_hint("`cresset object legal-hold list` shows the holds")
        })?;

        Table::LegalHolds.open(&self.store).commit(uuid, None)?;
        self.due.notify_one();
        Ok(hold)
    }

    /// The current edition of each feed, with the hub that publishes it.
    pub fn list_current_feed_editions(&self) -> Result<Vec<(ObjectRef, HubId)>, StoreError> {
        Ok(self.catalog.list_feed_candidates()?.into_iter().map(|record| (record.object, record.origin)).collect())
    }

    /// The local editions before a version that were destroyed here as outdated. Other hubs may still hold them.
    pub(super) fn list_pruned_editions(
        &self,
        feed: &ObjectUuid,
        before: ObjectVersion,
    ) -> Result<Vec<ObjectRecord>, StoreError> {
        let catalog = &self.catalog;
        let Some(last) = catalog.last_pruned_version(feed)? else { return Ok(Vec::new()) };

        let mut pruned = Vec::new();
        for record in load_own_versions(catalog, feed)? {
            let ObjectRef { version, log, index, .. } = record.object;
            if version <= last
                && version < before
                && record.standing == ObjectStatus::Withdrawn
                && WithdrawalCase::get(&self.store, &log, index)?.is_none()
            {
                pruned.push(record);
            }
        }
        Ok(pruned)
    }

    /// Destroys a feed's outdated editions, unless it is under a legal hold or its hub may be compromised.
    /// `select_needed` gets the times at which the editions were
    /// stored, oldest edition first, and returns the positions of those that must stay.
    pub fn prune_editions(
        &self,
        feed: &ObjectUuid,
        select_needed: impl FnOnce(&[UnixSeconds]) -> Vec<usize>,
    ) -> Result<(), ServiceError> {
        if self.find_legal_hold(feed)?.is_some() {
            return Ok(());
        }

        // An intruder's editions must not displace the last genuine one.
        let copies = self.load_edition_copies(feed)?;
        let snapshot = self.log.membership.snapshot();
        if copies.iter().any(|copy| copy.origin != self.log.me && snapshot.may_be_compromised(&copy.origin)) {
            return Ok(());
        }

        let outdated = select_outdated(&copies, select_needed);

        // Each destruction compacts the database, so it waits for a batch.
        if outdated.len() >= BATCH_MIN
            && let Some(last) = outdated.last()
        {
            self.catalog.record_pruned_version(feed, last.object.version)?;
            self.destroy_unless_held(&outdated, EraseCause::Retention)?;
        }
        Ok(())
    }

    /// The copies of a feed's editions that are neither lost nor withdrawn, oldest first.
    fn load_edition_copies(&self, feed: &ObjectUuid) -> Result<Vec<ObjectRecord>, ServiceError> {
        let catalog = &self.catalog;
        let mut copies = Vec::new();
        for record in self.store.catalog.object_records(feed)? {
            if record.is_content_lost() {
                continue;
            }

            let is_kept = matches!(record.standing, ObjectStatus::Own | ObjectStatus::Admitted)
                || serving::is_hidden(&self.store, &record)?;
            // Each version must have the tag itself, or a stolen key could destroy any object by adding tagged versions to it.
            if is_kept && catalog.is_feed_edition(&record)? {
                copies.push(record);
            }
        }
        Ok(copies)
    }
}

/// The copies of all editions but the newest ones and those that `select_needed` picks.
fn select_outdated(
    copies: &[ObjectRecord],
    select_needed: impl FnOnce(&[UnixSeconds]) -> Vec<usize>,
) -> Vec<ObjectRecord> {
    // The origin has one copy of an edition for each release of it.
    let editions = Vec::from_iter(copies.chunk_by(|one, other| one.object.version == other.object.version));
    let stored_at: Vec<_> = editions.iter().filter_map(|edition| edition.last()).map(|copy| copy.stored).collect();
    let needed = select_needed(&stored_at);

    let older_count = editions.len().saturating_sub(NEWEST_KEPT);
    let mut outdated = Vec::new();
    for (position, edition) in editions.iter().enumerate().take(older_count) {
        if !needed.contains(&position) {
            outdated.extend_from_slice(edition);
        }
    }
    outdated
}
