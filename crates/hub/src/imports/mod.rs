//! Applies the objects and withdrawals in a partner's transfer files to this consortium (`protocol-spec/18-transfers.md`).
//!
//! This module tracks neither file numbers nor withdrawals of objects that it never imported. Each call counts as the sender's
//! latest state: a view replaces another view of its version, and overrides a withdrawal unless that was for personal data, for a
//! legal order, or requested at this hub. So the caller must skip what a later file has superseded, and apply a file's withdrawals
//! first. Calls are idempotent.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_federation::TransferredObject;
use cresset_interop::ParsedObject;
use cresset_policy::{Addressing, Recipient};
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectRoot, ObjectUuid, ObjectVersion, RosterDigest};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::object::view::verify;
use cresset_provenance::AppendResponse;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use parking_lot::Mutex;

use crate::catalog::ownership::ImportRecord;
use crate::catalog::partner_rosters;
use crate::error::ServiceError;
use crate::log::is_append_accepted;
use crate::order::PublishParameters;
use crate::publish::plan::imported::{self, ImportRejection, has_all_fields_of};
use crate::publish::{self, ExecutionOutcome, ForeignView, PlannedPublish, PublishError, Publisher, SubmittedPublish};
use crate::serving::{Cause, Update};
use crate::tables::{RowChange, Table};
use crate::withdrawal::{Class, Withdrawals};
use crate::{parallel, sightings};

pub use crate::publish::plan::imported::{ImportOutcome, ImportSource};

/// Objects per batch. Each keeps several copies of a proof of about 6 kB in memory.
const BATCH_OBJECTS: usize = 1_024;
/// Total size of the views in a batch. A larger view forms its own batch.
const BATCH_BYTES: u64 = 4 << 20;

/// Publishes and withdraws the objects of partners. Every method blocks.
pub struct ImportService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    /// Held from reading an object's stored copies until it is published or withdrawn.
    import_lock: Mutex<()>,
    announced: Mutex<BTreeMap<ConsortiumId, AnnouncementInputs>>,
}

/// The inputs of the last publish of a partner's roster chain. It is published again when they change.
#[derive(PartialEq, Eq)]
struct AnnouncementInputs {
    rosters: Vec<RosterDigest>,
    recipients: Vec<Recipient>,
    rules: Vec<Vec<u8>>,
}

impl ImportService {
    pub(crate) fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        Self { publisher, withdrawals, import_lock: Mutex::new(()), announced: Mutex::default() }
    }

    /// Publishes a partner's roster chain, which hubs need to verify origins, unless every hub has it. Repeating it is cheap, so
    /// call it for each file before [`Self::import`]. A `Busy` error is temporary.
    pub fn publish_partner_rosters(&self, chain: &RosterChain) -> Result<(), ServiceError> {
        let publisher = &*self.publisher;
        let partner = chain.founding().consortium();

        // Publish again only if the chain, the recipients or the release rules have changed.
        let inputs = AnnouncementInputs {
            rosters: chain.iter().map(|roster| roster.digest()).collect(),
            recipients: publish::list_possible_recipients(&publisher.membership().snapshot(), &publisher.me()),
            rules: publisher.collect_release_rule_fingerprints(),
        };
        let mut announced = self.announced.lock();
        if announced.get(&partner) == Some(&inputs) {
            return Ok(());
        }

        self.check_ready_to_publish()?;

        // Plan the release of a partner's roster chain.
        let chain_object = || ParsedObject {
            object: partner_rosters::build_roster_object(&publisher.me(), chain),
            warnings: Vec::new(),
        };
        let mut parameters = PublishParameters::default();
        let mut plans = publish::plan_already_marked_object(publisher, chain_object(), &parameters)?;

        // No second person is available to approve the chain, so it stays at this hub, like the objects.
        if plans.iter().any(|planned| planned.plan.audit.needs_second_person()) {
            parameters.addressing.only = true;
            plans = publish::plan_already_marked_object(publisher, chain_object(), &parameters)?;
        }

        // This hub verifies origins from its own copy.
        for planned in &mut plans {
            planned.store_unreleased = true;
        }
        check_roster_chain_published(publish::execute_plans(publisher, plans).pop())?;

        announced.insert(partner, inputs);
        Ok(())
    }

    /// Imports the objects of a verified file, and returns an outcome for each, in order. After an error, try all of them again.
    pub fn import(
        &self,
        source: &ImportSource<'_>,
        objects: Vec<TransferredObject>,
    ) -> Result<Vec<ImportOutcome>, ServiceError> {
        let mut outcomes = Vec::with_capacity(objects.len());
        let size = |arrived: &TransferredObject| (arrived.share.uuid, arrived.view.len() as u64);
        for objects in parallel::split_into_batches(objects.into_iter(), BATCH_OBJECTS, BATCH_BYTES, size) {
            let _turn = self.import_lock.lock();
            self.check_ready_to_publish()?;
            outcomes.extend(self.import_batch(source, objects)?);
        }
        Ok(outcomes)
    }

    /// Withdraws the versions up to `last` of a partner's object. Returns `false` if that was done before, or if this hub has no such
    /// object from this partner. It works during an emergency stop, and after the agreement has ended.
    pub fn withdraw(
        &self,
        partner: &ConsortiumId,
        uuid: &ObjectUuid,
        last: ObjectVersion,
        class: Class,
    ) -> Result<bool, ServiceError> {
        let _turn = self.import_lock.lock();
        let catalog = &self.publisher.catalog;
        self.check_log_accepts_entries()?;

        let is_from_partner = catalog.load_import_record(uuid)?.is_some_and(|import| import.partner == *partner);
        if !is_from_partner || catalog.load_own_copies(uuid)?.iter().all(|record| record.object.version > last) {
            return Ok(false);
        }
        self.withdrawals.withdraw_imported(uuid, last, class, "the partner has withdrawn it")
    }

    fn check_ready_to_publish(&self) -> Result<(), ServiceError> {
        self.check_log_accepts_entries()?;
        self.publisher.check_may_publish()
    }

    /// Fails until the log accepts entries. Before that a publish is only queued, and the next call would not find its object.
    fn check_log_accepts_entries(&self) -> Result<(), ServiceError> {
        if !self.publisher.log().is_gate_open() {
            return Err(ServiceError::retryable_error("the log does not accept entries yet")
                .with_hint("`cresset status` says why"));
        }
        Ok(())
    }

    /// Imports objects that arrived from a partner consortium, by publishing them in ours under the same UUID and
    /// version. Returns the outcome of each, in the order given. An object that is refused or already known does
    /// not stop the others.
    fn import_batch(
        &self,
        source: &ImportSource<'_>,
        objects: Vec<TransferredObject>,
    ) -> Result<Vec<ImportOutcome>, ServiceError> {
        let publisher = &*self.publisher;

        // Note each object's UUID, version and origin first, because filtering consumes the objects.
        let identities = self.identify_objects(&objects)?;

        // Reduce each object to the units that may be imported.
        let filtered = imported::filter_objects(publisher, source, objects)?;

        // What is stored already decides some outcomes. The remaining objects are published together.
        let mut outcomes = BTreeMap::new();
        let mut views = Vec::new();
        let mut imports = Vec::new();
        let prefetch = publisher.store.prefetch_records(identities.iter().map(|identity| identity.uuid));
        for (position, (identity, view)) in identities.into_iter().zip(filtered).enumerate() {
            match self.reconcile_and_decide_import(source, position, identity, view)? {
                ImportDecision::Done(outcome) => {
                    outcomes.insert(position, outcome);
                }
                ImportDecision::Publish(view, import) => {
                    views.push(*view);
                    imports.push(import);
                }
            }
        }
        drop(prefetch);

        // The outcomes are keyed by position, which puts them back in the original order.
        outcomes.extend(self.publish_imports(source, views, imports)?);
        Ok(outcomes.into_values().collect())
    }

    /// Identifies each object, after reading their stored records in one batch.
    fn identify_objects(&self, objects: &[TransferredObject]) -> Result<Vec<ImportIdentity>, ServiceError> {
        let _prefetch = self.publisher.store.prefetch_records(objects.iter().map(|object| object.share.uuid));

        let mut identities = Vec::with_capacity(objects.len());
        for object in objects {
            let is_repeat = self.is_repeat_of_served_version(object)?;
            let share = &object.share;
            let origin = object.origin.hub;
            identities.push(ImportIdentity {
                uuid: share.uuid,
                version: share.version,
                root: share.object_root,
                origin,
                is_repeat,
            });
        }
        Ok(identities)
    }

    /// Publishes a partner consortium's objects to the hubs of ours. `views` holds the content of each object, and
    /// `imports` its bookkeeping, in the same order. Returns the outcomes, keyed by each object's position in the
    /// batch.
    fn publish_imports(
        &self,
        source: &ImportSource<'_>,
        views: Vec<ForeignView>,
        imports: Vec<PendingImport>,
    ) -> Result<BTreeMap<usize, ImportOutcome>, ServiceError> {
        let publisher = &*self.publisher;

        // Address them to the sharing group, if any, that is set for this partner's TLP:AMBER content.
        let addressing = Addressing { groups: source.amber_to.into_iter().collect(), ..Addressing::default() };
        let parameters = PublishParameters { addressing, ..PublishParameters::default() };

        // Let policy plan which hub gets which parts. An object that cannot be planned does not stop the others.
        let mut outcomes = BTreeMap::new();
        let mut plans = Vec::new();
        let mut planned_imports = Vec::new();
        for (import, plan) in imports.into_iter().zip(imported::plan_imports(publisher, views, &parameters)?) {
            match plan {
                Ok(plan) => {
                    plans.push(plan);
                    planned_imports.push(import);
                }
                Err(error) => {
                    outcomes.insert(import.position, ImportOutcome::from(error));
                }
            }
        }

        // Flag content that was erased or withdrawn here and must not return. What the partner itself withdrew is
        // exempt: resending that is its own decision.
        imported::flag_suppressed_and_schedule_withdrawals(publisher, &mut plans, &|uuid, _| {
            self.withdrawals.is_withdrawn_by_partner(uuid)
        })?;

        // Record where the objects came from, and only then publish them.
        self.record_owners_and_drop_replaced(&plans, &mut planned_imports)?;

        for (import, execution) in planned_imports.iter().zip(publish::execute_plans(publisher, plans)) {
            let outcome = match execution {
                ExecutionOutcome::Published(published) => self.finish_import(import, &published)?,
                ExecutionOutcome::Unreleased(_) => ImportOutcome::Unchanged,
                ExecutionOutcome::Refused(_, error) => error.into(),
            };
            outcomes.insert(import.position, outcome);
        }
        Ok(outcomes)
    }

    /// Whether this hub serves this version already, and the partner's view has all that each readable copy has.
    fn is_repeat_of_served_version(&self, object: &TransferredObject) -> Result<bool, ServiceError> {
        let catalog = &self.publisher.catalog;
        let share = &object.share;
        let mut served = catalog.load_own_copies(&share.uuid)?;
        served.retain(|copy| copy.object.version == share.version && has_own_status(copy));
        if served.is_empty() {
            return Ok(false);
        }

        let Ok(sent) = verify(&object.view, share) else { return Ok(false) };
        let mut covers_all = true;
        for copy in served {
            if let Some(stored) = catalog.open_if_readable(&copy.object)? {
                covers_all &= has_all_fields_of(&sent, &stored);
            }
        }
        Ok(covers_all)
    }

    /// Decides whether an object from a partner consortium must be published here, or is already settled, for
    /// example as a duplicate. `filtered` is what our import policy has left of it, and `position` its place in the
    /// batch. As a side effect, withdraws stored copies that reveal more than the partner now shares.
    fn reconcile_and_decide_import(
        &self,
        source: &ImportSource<'_>,
        position: usize,
        identity: ImportIdentity,
        filtered: Result<ForeignView, ImportRejection>,
    ) -> Result<ImportDecision, ServiceError> {
        let catalog = &self.publisher.catalog;
        let partner = source.partner.consortium;
        let ImportIdentity { uuid, version, .. } = identity;

        // Check for a clash with what is stored under this UUID. Earlier imports count as this hub's `own` objects.
        let records = catalog.store.catalog.object_records(&uuid)?;
        let (own, others): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.origin == catalog.me);
        if let Some(conflict) = self.find_conflict(partner, identity, &own, &others)? {
            return Ok(ImportDecision::Done(conflict));
        }

        // Stop if the import filter rejected it, or if the stored copies of its version settle the outcome.
        let mut foreign = match filtered {
            Ok(foreign) => foreign,
            Err(rejection) => {
                return Ok(ImportDecision::Done(self.refuse_and_withdraw_if_forbidden(identity, rejection, &own)?));
            }
        };
        if let Some(outcome) = self.reconcile_stored_copies(identity, &own, &mut foreign)? {
            return Ok(ImportDecision::Done(outcome));
        }

        // Otherwise it is to be published. Note whether we still serve an older version, which it will replace.
        let (owner, replaced) = self.find_owner_and_replaced(partner, identity, &own, &mut foreign)?;
        let has_earlier = own.iter().any(|record| record.object.version < version && has_own_status(record));
        Ok(ImportDecision::Publish(Box::new(foreign), PendingImport { position, owner, replaced, has_earlier }))
    }

    /// Handles a version that a partner sends again, perhaps with more or fewer parts, by comparing the new content
    /// (`foreign`) with our `own` copies. Sets `foreign.is_stored` if one is identical, and withdraws ours if the
    /// partner now shares less. Returns an outcome if the content must not be published, and `None` to go ahead.
    fn reconcile_stored_copies(
        &self,
        identity: ImportIdentity,
        own: &[ObjectRecord],
        foreign: &mut ForeignView,
    ) -> Result<Option<ImportOutcome>, ServiceError> {
        let catalog = &self.publisher.catalog;
        let ImportIdentity { uuid, version, is_repeat, .. } = identity;

        // A withdrawn version comes back only if its withdrawal allows that.
        let copies = Vec::from_iter(own.iter().filter(|record| record.object.version == version));
        if copies.iter().any(|copy| !has_own_status(copy)) && !catalog.may_import_again(&uuid, version)? {
            return Ok(Some(PublishError::Withdrawn { uuid: uuid.hyphenated(), version }.into()));
        }

        match self.compare_with_served_copies(&copies, foreign)? {
            ServedComparison::Identical => foreign.is_stored = true,
            ServedComparison::HasAllFields => {}

            // Our copy may keep the fields that the new content lacks only if the partner still sends them.
            ServedComparison::LacksFields if is_repeat => return Ok(Some(ImportOutcome::Unchanged)),
            ServedComparison::LacksFields => {
                self.withdraw_overshared_copies(identity, "the partner now shares fewer parts of it")?;
                foreign.is_stored = false;
            }
        }
        Ok(None)
    }

    /// Compares a partner's content with those of `copies` that are served and readable.
    fn compare_with_served_copies(
        &self,
        copies: &[&ObjectRecord],
        foreign: &ForeignView,
    ) -> Result<ServedComparison, ServiceError> {
        let mut comparison = ServedComparison::HasAllFields;
        for copy in copies.iter().filter(|copy| has_own_status(copy)) {
            let Some(stored) = self.publisher.catalog.open_if_readable(&copy.object)? else { continue };
            if !has_all_fields_of(&foreign.view, &stored) {
                return Ok(ServedComparison::LacksFields);
            }
            if stored.units().values() == foreign.view.units().values() {
                comparison = ServedComparison::Identical;
            }
        }
        Ok(comparison)
    }

    /// A first import records its owner. A repeated one replaces the withdrawn copies of its version.
    fn find_owner_and_replaced(
        &self,
        partner: ConsortiumId,
        identity: ImportIdentity,
        own: &[ObjectRecord],
        foreign: &mut ForeignView,
    ) -> Result<(Option<RowChange>, Vec<ObjectRecord>), ServiceError> {
        let ImportIdentity { uuid, version, root, origin, .. } = identity;
        let record = ImportRecord { partner, origin: Some(origin), root };
        let owner = own.is_empty().then(|| Table::Imports.cbor_row(uuid, &record));

        let replaced = self.publisher.catalog.load_withdrawn_copies(&uuid, version)?;
        foreign.withdrawn_copies = replaced.len();
        Ok((owner, replaced))
    }

    /// Checks that importing a partner's object would not take over somebody else's UUID, go back to an older
    /// version, or change a stored one. `own` and `others` are the records under that UUID from this hub and from
    /// other hubs. Returns the outcome that ends the import, or `None` if there is no conflict.
    fn find_conflict(
        &self,
        partner: ConsortiumId,
        identity: ImportIdentity,
        own: &[ObjectRecord],
        others: &[ObjectRecord],
    ) -> Result<Option<ImportOutcome>, ServiceError> {
        // Another hub owns the UUID once one of its versions has been accepted.
        if others.iter().any(|record| !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped)) {
            return Ok(Some(ImportOutcome::OtherOwner));
        }

        // This hub's records must be earlier imports from the same partner and origin.
        if !own.is_empty() && !self.was_imported_from(partner, identity)? {
            return Ok(Some(ImportOutcome::OtherOwner));
        }

        // Versions only go up, and one version has only one content, which its root hash identifies.
        if own.iter().any(|record| record.object.version > identity.version) {
            return Ok(Some(ImportOutcome::Older));
        }
        if own.iter().any(|record| record.object.version == identity.version && record.object_root != identity.root) {
            let reason = "this version is already stored with different content";
            return Ok(Some(ImportOutcome::Refused(reason.to_owned())));
        }
        Ok(None)
    }

    /// Whether the object was imported before, from the same partner and origin.
    fn was_imported_from(&self, partner: ConsortiumId, identity: ImportIdentity) -> Result<bool, ServiceError> {
        let Some(import) = self.publisher.catalog.load_import_record(&identity.uuid)? else { return Ok(false) };
        Ok(import.partner == partner && import.origin.is_none_or(|origin| origin == identity.origin))
    }

    /// Returns the outcome of a rejected object. If its import is forbidden, the copies that are served are withdrawn.
    fn refuse_and_withdraw_if_forbidden(
        &self,
        identity: ImportIdentity,
        rejection: ImportRejection,
        own: &[ObjectRecord],
    ) -> Result<ImportOutcome, ServiceError> {
        // This version was accepted before, and stays even if the current roster or policy would reject it.
        if identity.is_repeat {
            return Ok(ImportOutcome::Unchanged);
        }

        match rejection {
            ImportRejection::Forbidden(cause) => {
                if own.iter().any(has_own_status) {
                    self.withdraw_overshared_copies(identity, "the partner's later update of it may not be imported")?;
                }
                Ok(ImportOutcome::Refused(cause))
            }
            ImportRejection::Unusable(cause) => Ok(ImportOutcome::Refused(cause)),
        }
    }

    fn withdraw_overshared_copies(&self, identity: ImportIdentity, reason: &str) -> Result<(), ServiceError> {
        self.withdrawals.withdraw_imported(&identity.uuid, identity.version, Class::SourceProtection, reason).map(drop)
    }

    /// Records the objects' owners, and drops the withdrawn copies that they replace. If an object will not be published, its
    /// withdrawn copies are kept, because they are the only record of who owns the UUID.
    fn record_owners_and_drop_replaced(
        &self,
        plans: &[PlannedPublish],
        imports: &mut [PendingImport],
    ) -> Result<(), ServiceError> {
        let is_stopped = self.publisher.log().check_may_log_release().is_err();
        let mut update = Update::default();
        for (planned, import) in plans.iter().zip(imports) {
            update.rows.extend(import.owner.take());
            if planned.suppressed.is_none() && (!is_stopped || planned.plan.releases_nothing()) {
                import.replaced.iter().for_each(|copy| update.exclude(copy.object, Cause::Replaced));
            }
        }

        Ok(self.publisher.serving.apply(update)?)
    }

    /// Completes the import of a partner's object once it has been submitted to our log, and says how it ended:
    /// published, kept at this hub only, or unchanged. The steps also run for a repeated publish, because a crash
    /// may have interrupted them the first time.
    fn finish_import(
        &self,
        import: &PendingImport,
        published: &SubmittedPublish,
    ) -> Result<ImportOutcome, ServiceError> {
        let publisher = &*self.publisher;
        let SubmittedPublish { planned, answer, .. } = published;

        // Nothing follows unless the log has accepted the entry.
        match answer {
            AppendResponse::TooLarge => return Ok(ImportOutcome::Refused("it is too large for the log".to_owned())),
            answer if !is_append_accepted(answer) => return Ok(PublishError::WriterStuck.into()),
            _ => {}
        }

        // Record any sightings in the object: reports that an indicator was seen.
        if let Some(foreign) = &planned.foreign {
            let received = sightings::extract_received_sightings(publisher.me(), publisher.log().now(), &foreign.view);
            sightings::add(&publisher.store, &received)?;
        }

        // Hubs that do not get this version must stop serving the earlier ones.
        let plan = &planned.plan;
        if import.has_earlier {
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

/// Fails if publishing a roster chain has left the hubs without it.
fn check_roster_chain_published(outcome: Option<ExecutionOutcome>) -> Result<(), ServiceError> {
    match outcome {
        Some(ExecutionOutcome::Published(published)) if !is_append_accepted(&published.answer) => {
            Err(ServiceError::busy())
        }
        // The hubs already have these or later rosters (as after a restore), or have them with other signatures.
        Some(ExecutionOutcome::Refused(_, PublishError::OldVersion { .. } | PublishError::OtherContent { .. })) => {
            Ok(())
        }
        Some(ExecutionOutcome::Refused(_, error)) => Err(error.into()),
        _ => Ok(()),
    }
}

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
    /// The object's index in its batch.
    position: usize,
    /// The row to write before publishing a first import.
    owner: Option<RowChange>,
    /// The withdrawn copies of its version.
    replaced: Vec<ObjectRecord>,
    /// Whether an earlier version is not withdrawn.
    has_earlier: bool,
}

/// How a partner's content compares with the served copies of its version.
enum ServedComparison {
    /// It has the fields of every copy, and equals one.
    Identical,
    /// It has the fields of every copy, and equals none.
    HasAllFields,
    /// A copy has fields that it lacks.
    LacksFields,
}

enum ImportDecision {
    Done(ImportOutcome),
    Publish(Box<ForeignView>, PendingImport),
}

fn has_own_status(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Own
}
