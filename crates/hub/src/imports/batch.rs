//! Imports objects with distinct UUIDs: compares each with what is stored, and publishes the new ones together.

use std::collections::{BTreeMap, BTreeSet};

use cresset_federation::TransferredObject;
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectRoot, ObjectUuid, ObjectVersion};
use cresset_protocol::object::view::verify;
use cresset_provenance::AppendResponse;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::ImportService;
use crate::catalog::ownership::ImportRecord;
use crate::error::ServiceError;
use crate::log::is_kept;
use crate::order::PublishParameters;
use crate::publish::imported::{self, ForeignView, ImportOutcome, ImportRejection, ImportSource, includes};
use crate::publish::{self, ExecutionOutcome, PlannedPublish, PublishError, SubmittedPublish};
use crate::sightings;
use crate::withdrawal::Class;

/// Identifies an incoming object, regardless of which units are imported.
#[derive(Clone, Copy)]
struct ImportIdentity {
    uuid: ObjectUuid,
    version: ObjectVersion,
    root: ObjectRoot,
    origin: HubId,
    /// Whether this hub already serves this version, and the partner's view includes all that is served.
    is_repeat: bool,
}

struct PendingImport {
    place: usize,
    /// The store update to apply before publishing.
    before: WithdrawalBatch,
    /// Whether an earlier version is not withdrawn.
    has_earlier: bool,
}

enum ImportDecision {
    Done(ImportOutcome),
    Publish(Box<ForeignView>, PendingImport),
}

impl ImportService {
    pub(super) fn import_batch(
        &self,
        source: &ImportSource<'_>,
        objects: Vec<TransferredObject>,
    ) -> Result<Vec<ImportOutcome>, ServiceError> {
        let publisher = &*self.publisher;
        let prefetch = publisher.store.prefetch_records(objects.iter().map(|arrived| arrived.share.uuid));
        let names = objects.iter().map(|arrived| self.identify(arrived)).collect::<Result<Vec<_>, _>>()?;
        drop(prefetch);
        let sifted = imported::sift_all(publisher, source, objects)?;

        let mut outcomes = BTreeMap::new();
        let mut views = Vec::new();
        let mut wanted = Vec::new();
        let prefetch = publisher.store.prefetch_records(names.iter().map(|name| name.uuid));
        for (place, (name, sifted)) in names.into_iter().zip(sifted).enumerate() {
            match self.judge(source, place, name, sifted)? {
                ImportDecision::Done(outcome) => drop(outcomes.insert(place, outcome)),
                ImportDecision::Publish(view, one) => {
                    views.push(*view);
                    wanted.push(one);
                }
            }
        }
        drop(prefetch);

        let addressing = Addressing { groups: source.amber_to.into_iter().collect(), ..Addressing::default() };
        let order = PublishParameters { addressing, ..PublishParameters::default() };
        let mut plans = Vec::new();
        let mut planned = Vec::new();
        for (one, plan) in wanted.into_iter().zip(imported::plan_all(publisher, views, &order)?) {
            match plan {
                Ok(plan) => {
                    plans.push(plan);
                    planned.push(one);
                }
                Err(error) => drop(outcomes.insert(one.place, ImportOutcome::from(error))),
            }
        }
        // If the partner withdrew content and now resends it, that is its decision, so the suppression list does not block it.
        imported::screen(publisher, &mut plans, &|uuid, _| self.withdrawals.is_withdrawn_by_partner(uuid))?;
        self.prepare_store(&plans, &mut planned)?;
        for (one, outcome) in planned.iter().zip(publish::execute(publisher, plans, &order)) {
            let outcome = match outcome {
                ExecutionOutcome::Published(published) => self.finish(one, &published)?,
                ExecutionOutcome::Unreleased(_) => ImportOutcome::Unchanged,
                ExecutionOutcome::Refused(_, error) => error.into(),
            };
            outcomes.insert(one.place, outcome);
        }
        Ok(outcomes.into_values().collect())
    }

    fn identify(&self, arrived: &TransferredObject) -> Result<ImportIdentity, ServiceError> {
        let catalog = &self.publisher.catalog;
        let share = &arrived.share;
        let mut served = catalog.own_copies(&share.uuid)?;
        served.retain(|copy| copy.object.version == share.version && copy.standing == ObjectStatus::Own);
        let mut is_repeat = false;
        if !served.is_empty()
            && let Ok(sent) = verify(&arrived.view, share)
        {
            is_repeat = true;
            for copy in served {
                is_repeat &= catalog.open_if_readable(&copy.object)?.is_none_or(|stored| includes(&sent, &stored));
            }
        }
        let origin = arrived.origin.hub;
        Ok(ImportIdentity { uuid: share.uuid, version: share.version, root: share.object_root, origin, is_repeat })
    }

    /// Compares an object with its stored copies, and withdraws copies that reveal more than the partner now shares.
    fn judge(
        &self,
        source: &ImportSource<'_>,
        place: usize,
        name: ImportIdentity,
        sifted: Result<ForeignView, ImportRejection>,
    ) -> Result<ImportDecision, ServiceError> {
        let catalog = &self.publisher.catalog;
        let ImportIdentity { uuid, version, root, origin, is_repeat } = name;
        let (own, others): (Vec<_>, Vec<_>) =
            catalog.store.catalog.object_records(&uuid)?.into_iter().partition(|record| record.origin == catalog.me);
        let partner = source.partner.consortium;
        let is_theirs =
            |import: ImportRecord| import.partner == partner && import.origin.is_none_or(|known| known == origin);
        let counts = |record: &ObjectRecord| !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped);
        if others.iter().any(counts) || !(own.is_empty() || catalog.import(&uuid)?.is_some_and(is_theirs)) {
            return Ok(ImportDecision::Done(ImportOutcome::OtherOwner));
        }
        if own.iter().any(|record| record.object.version > version) {
            return Ok(ImportDecision::Done(ImportOutcome::Older));
        }
        let copies = Vec::from_iter(own.iter().filter(|record| record.object.version == version));
        if copies.iter().any(|record| record.object_root != root) {
            return Ok(ImportDecision::Done(ImportOutcome::Refused(
                "this version is already stored with different content".to_owned(),
            )));
        }
        let is_live = |record: &ObjectRecord| record.standing == ObjectStatus::Own;
        let mut foreign = match sifted {
            Ok(foreign) => foreign,
            // This version was accepted before, and stays even if the current roster or policy would reject it.
            Err(_) if is_repeat => return Ok(ImportDecision::Done(ImportOutcome::Unchanged)),
            Err(ImportRejection::Forbidden(cause)) if own.iter().any(is_live) => {
                self.withdraw_too_wide(name, "the partner's later update of it may not be imported")?;
                return Ok(ImportDecision::Done(ImportOutcome::Refused(cause)));
            }
            Err(ImportRejection::Forbidden(cause) | ImportRejection::Unusable(cause)) => {
                return Ok(ImportDecision::Done(ImportOutcome::Refused(cause)));
            }
        };
        if !copies.iter().copied().all(is_live) && !catalog.may_return(&uuid, version)? {
            return Ok(ImportDecision::Done(PublishError::Withdrawn { uuid: uuid.hyphenated(), version }.into()));
        }
        for copy in copies.iter().copied().filter(|copy| is_live(copy)) {
            let Some(stored) = catalog.open_if_readable(&copy.object)? else { continue };
            if !includes(&foreign.view, &stored) {
                if is_repeat {
                    return Ok(ImportDecision::Done(ImportOutcome::Unchanged));
                }
                self.withdraw_too_wide(name, "the partner now shares fewer parts of it")?;
                foreign.is_stored = false;
                break;
            }
            foreign.is_stored |= stored.units().values() == foreign.view.units().values();
        }

        let mut before = WithdrawalBatch::default();
        if own.is_empty() {
            before.cursors.push(ImportRecord { partner, origin: Some(origin), root }.row(&uuid));
        }
        if !copies.is_empty() {
            let withdrawn = catalog.withdrawn_copies(&uuid, version)?;
            foreign.withdrawn_copies = withdrawn.len();
            let counted = withdrawn.iter().filter(|record| record.standing == ObjectStatus::Withdrawn);
            before.standings.extend(counted.map(|record| (record.object, ObjectStatus::Dropped)));
        }
        let has_earlier = own.iter().any(|record| record.object.version < version && is_live(record));
        Ok(ImportDecision::Publish(Box::new(foreign), PendingImport { place, before, has_earlier }))
    }

    fn withdraw_too_wide(&self, name: ImportIdentity, reason: &str) -> Result<(), ServiceError> {
        self.withdrawals.withdraw_imported(&name.uuid, name.version, Class::SourceProtection, reason).map(drop)
    }

    /// Records the objects' owners, and drops the withdrawn copies that they replace. If an object will not be published, its
    /// withdrawn copies are kept, because they are the only record of who owns the UUID.
    fn prepare_store(&self, plans: &[PlannedPublish], wanted: &mut [PendingImport]) -> Result<(), ServiceError> {
        let is_stopped = self.publisher.log.may_log_release().is_err();
        let mut update = WithdrawalBatch::default();
        for (planned, PendingImport { before, .. }) in plans.iter().zip(wanted) {
            update.cursors.append(&mut before.cursors);
            if planned.suppressed.is_none() && (!is_stopped || planned.plan.releases_nothing()) {
                update.standings.append(&mut before.standings);
            }
        }
        if update.cursors.is_empty() && update.standings.is_empty() {
            return Ok(());
        }
        Ok(self.publisher.store.update(update)?)
    }

    /// Runs the steps after a publish. They also run for a repeated publish, because a crash may have interrupted them.
    fn finish(&self, wanted: &PendingImport, published: &SubmittedPublish) -> Result<ImportOutcome, ServiceError> {
        let publisher = &*self.publisher;
        let SubmittedPublish { planned, answer, .. } = published;
        match answer {
            AppendResponse::TooLarge => return Ok(ImportOutcome::Refused("it is too large for the log".to_owned())),
            answer if !is_kept(answer) => return Ok(PublishError::WriterStuck.into()),
            _ => {}
        }
        if let Some(foreign) = &planned.foreign {
            sightings::add(&publisher.store, &sightings::received(publisher.me, publisher.log.now(), &foreign.view))?;
        }
        let plan = &planned.plan;
        if wanted.has_earlier {
            let recipients: BTreeSet<HubId> = plan.views.iter().flat_map(|view| &view.hubs).copied().collect();
            self.withdrawals.withdraw_superseded(&plan.object, plan.version, &recipients)?;
        }
        Ok(match answer {
            AppendResponse::Repeated { .. } => ImportOutcome::Unchanged,
            _ if plan.releases_nothing() => ImportOutcome::StaysHere,
            _ => ImportOutcome::Published,
        })
    }
}
