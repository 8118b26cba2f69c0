//! When an input is withdrawn or restricted, withdraws this hub's derived objects, and stops serving those of other hubs, whose
//! owners may be away (`protocol-spec/13-withdrawal.md`, 13.7).
//!
//! A withdrawal is queued in the write batch that applies it, so none is lost on restart. Withdrawn dependents are queued in turn.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::alert::{ALERT_MEDIA_TYPE, MESSAGE_MEDIA_TYPE};
use cresset_interop::annotation::is_annotation;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals, class_name, is_stronger_class, is_withdrawn};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::load_own_versions;
use crate::catalog::{Change, Follower, superseded};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::publish::derived::dependents::{self, Dependent, Parent};
use crate::publish::derived::{ALL_VERSIONS, RaisedParts, find_missing_restriction, load_container_class};
use crate::serving::{Cause, Update};
use crate::tables::{Table, leaf_name};

/// How many of those are examined in a round for each log, and for how long. After that, only their owner takes them back.
const EARLY_PER_LOG_MAX: usize = 256;
const EARLY_WAIT_S: u64 = 7 * SECONDS_PER_DAY;
/// Openings at most this far apart in a log are prefetched as one range.
const PREFETCH_GAP_MAX: u64 = 8;
/// Lets changes gather, so that a bulk import is examined in pages.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// These reasons do not name the input, because their readers may not be allowed to know about it.
const INPUT_WITHDRAWN: &str = "an input was withdrawn";
const INPUT_RESTRICTED: &str = "an input has a stricter marking now";
const INPUT_UNSHARED: &str = "an input is no longer shared with this hub";

/// Withdraws derived objects for as long as the node runs.
pub async fn run_cascade_loop(service: Arc<Withdrawals>, job: Job<'_>) {
    let job = job.watching(service.publisher.catalog.subscribe()).woken_by(&service.cascading).gathering(PAUSE);
    job.run(Next::After(RETRY), || {
        let has_more = service.propagate_withdrawals_to_derived_objects()?;
        Ok(if has_more { Next::Now } else { Next::Notice })
    })
    .await;
}

pub(super) fn queue_withdrawn_input(source: &LineageSource, class: Class, update: &mut Update) {
    let name = format!("{}/{}/{}", source.uuid, source.version, class_name(class));
    update
        .rows
        .extend([lineage::build_withdrawal_row(source, class), Table::CascadeQueue.cbor_row(name, &source.uuid)]);
}

/// Queues the dependents of an object that has a later version which the change feed does not report.
pub(super) fn queue_dependents_check(uuid: &ObjectUuid, update: &mut Update) {
    update.rows.push(Table::CascadeQueue.cbor_row(format!("{uuid}/superseded"), uuid));
}

/// The parents that this hub has not opened. Those of the object's own hub do not count, since that hub takes back both together.
fn unopened_parents_from_other_hubs<'p>(
    derived: &'p ObjectRecord,
    parents: &'p [Parent],
) -> impl Iterator<Item = &'p Parent> {
    parents.iter().filter(move |parent| parent.source.is_none() && parent.origin != derived.origin)
}

impl Withdrawals {
    /// The served objects, of any hub, that go when all versions of an object are withdrawn.
    pub fn list_derived_objects(&self, uuid: &ObjectUuid) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        self.publisher.find_dependents_to_withdraw(uuid, *ALL_VERSIONS.end())
    }

    /// Queues a case's copy. An unconfirmed mass withdrawal by another hub or a partner cascades as `Class::Error`, so that a
    /// stolen key cannot have copies destroyed in this hub's name.
    pub(super) fn queue_cascade_for_case(&self, case: &WithdrawalCase, update: &mut Update) {
        let Some(object) = case.object else { return };
        let is_own =
            || case.origin == self.log.me && matches!(self.find_import_partner(case.origin, case.object), Ok(None));
        let class = if case.awaits_confirmation() && !is_own() { Class::Error } else { case.class.0 };
        queue_withdrawn_input(
            &LineageSource { uuid: object.uuid, version: object.version, origin: case.origin },
            class,
            update,
        );
    }

    /// One round; returns whether there may be more to do.
    pub(super) fn propagate_withdrawals_to_derived_objects(&self) -> Result<bool, ServiceError> {
        // A second round would take a withdrawal that the first has only begun for a finished one.
        let _propagating = self.propagating.lock();

        // Run all steps even if one fails.
        let rebuilt = self.resolve_pending_inputs();
        let stored = self.propagate_next_change_page();
        let withdrawn = self.propagate_queued_input_changes();
        self.recheck_copies_awaiting_parents()?;
        Ok(rebuilt? | stored? | withdrawn?)
    }

    fn propagate_queued_input_changes(&self) -> Result<bool, ServiceError> {
        let queue = Table::CascadeQueue.open(&self.store);
        let names = queue.list_names("")?;
        let mut last_error = None;
        for name in &names {
            let Some(input) = queue.get_cbor::<ObjectUuid>(name)? else { continue };
            match self.propagate_to_direct_dependents(&input, &ALL_VERSIONS) {
                Ok(()) => queue.remove(name)?,
                Err(error) => last_error = Some(error),
            }
        }

        match last_error {
            Some(error) => Err(error),
            None => Ok(!names.is_empty()),
        }
    }

    /// Checks new versions: each may restrict objects derived from it, or have an input that was withdrawn before it was signed.
    fn propagate_next_change_page(&self) -> Result<bool, ServiceError> {
        let catalog = &self.catalog;
        let follower = Follower::in_table(catalog.clone(), Table::CascadePosition, "");
        follower.process_next_page(|changes| self.propagate_changes_to_derived_objects(changes))
    }

    /// Keeps derived objects, such as reports, in step with the inputs that they were made from. Each newly stored
    /// version in `changes` is checked in both roles: as an input that may have become stricter, and as a derived
    /// object whose input may be gone. Affected objects are withdrawn or hidden.
    fn propagate_changes_to_derived_objects(&self, changes: &[Change]) -> Result<(), ServiceError> {
        let stored = changes.iter().filter_map(Change::stored_record);
        let (own, received): (Vec<_>, Vec<_>) = stored.clone().partition(|record| record.origin == self.log.me);

        // Nobody has declared the inputs of received objects and of annotations here, so find them first. If no
        // derived object is known even then, there is nothing to check.
        self.record_and_enforce_received_inputs(received)?;

        // Discover the inputs of those local annotations that declare none.
        for record in own.iter().filter(|record| is_annotation(&record.object.uuid)) {
            if lineage::load_sources(&self.store, &record.object.uuid, record.object.version)?.is_none() {
                self.record_inputs_and_enforce_restrictions(record)?;
            }
        }

        if dependents::has_no_derived_objects(&self.store)? {
            return Ok(());
        }

        // Read their links to other objects in bulk. The rows stay cached while these guards live.
        let uuids = stored.clone().map(|record| record.object.uuid);
        let _declared = lineage::prefetch_sources_and_dependents(&self.store, uuids.clone());
        let _discovered = dependents::prefetch_discovered_dependents(&self.store, uuids);

        // A new version may restrict what was derived from its predecessors.
        for record in stored {
            let ObjectRef { uuid, version, .. } = record.object;
            self.propagate_to_direct_dependents(&uuid, &(version..=version))?;
        }

        // An input of an own version may have been withdrawn before that version was signed.
        for record in own {
            self.withdraw_if_inputs_restricted(record)?;
        }
        Ok(())
    }

    /// Withdraws a local version if one of its declared inputs is withdrawn or restricted.
    fn withdraw_if_inputs_restricted(&self, record: &ObjectRecord) -> Result<(), ServiceError> {
        let sources =
            lineage::load_sources(&self.store, &record.object.uuid, record.object.version)?.unwrap_or_default();
        let to_dependent = |source| Dependent { record: record.clone(), source, is_declared: true };
        self.propagate_input_changes(sources.into_iter().map(to_dependent), &ALL_VERSIONS)
    }

    fn record_and_enforce_received_inputs(&self, mut records: Vec<&ObjectRecord>) -> Result<(), ServiceError> {
        records.sort_by_key(|record| (record.object.log, record.object.index));
        let runs = records.chunk_by(|one, next| {
            one.object.log == next.object.log && next.object.index.0 - one.object.index.0 <= PREFETCH_GAP_MAX
        });

        for run in runs {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let _prefetch =
                self.store.prefetch_openings(&first.object.log, first.object.index.0..last.object.index.0 + 1);
            run.iter().try_for_each(|record| self.record_inputs_and_enforce_restrictions(record))?;
        }
        Ok(())
    }

    /// Discovers the inputs of a new version, which may have been taken back before it arrived.
    fn record_inputs_and_enforce_restrictions(&self, record: &ObjectRecord) -> Result<(), ServiceError> {
        let parents = dependents::load_parents(&self.publisher, record)?;
        let sources = dependents::record_discovered_inputs(&self.publisher, record, &parents)?;

        if record.standing == ObjectStatus::Admitted
            && unopened_parents_from_other_hubs(record, &parents).next().is_some()
        {
            let name = leaf_name(&record.object.log, record.object.index);
            Table::AwaitingParents.open(&self.store).commit_cbor(name, &record.object)?;
        }

        let dependent = |source| Dependent { record: record.clone(), source, is_declared: false };
        self.propagate_input_changes(sources.into_iter().map(dependent), &ALL_VERSIONS)
    }

    /// Examines the copies that arrived before one of their parents.
    fn recheck_copies_awaiting_parents(&self) -> Result<(), ServiceError> {
        let awaiting = Table::AwaitingParents.open(&self.store);
        if awaiting.is_empty()? {
            return Ok(());
        }

        for log in self.store.logs.logs()? {
            for (_, row) in awaiting.read_range(format!("{}/", log.id), "", EARLY_PER_LOG_MAX)? {
                let copy: ObjectRef = Table::AwaitingParents.decode_cbor(&row)?;
                if self.resolve_copy_awaiting_parent(&copy)? {
                    awaiting.remove(leaf_name(&copy.log, copy.index))?;
                }
            }
        }
        Ok(())
    }

    /// Checks a received copy that arrived before one of its parents, and hides it if that parent was withdrawn or
    /// superseded. Returns whether the copy no longer waits for a parent.
    fn resolve_copy_awaiting_parent(&self, copy: &ObjectRef) -> Result<bool, ServiceError> {
        let copies = self.store.catalog.object_records(&copy.uuid)?;
        let served = copies.iter().find(|record| record.object == *copy && record.standing == ObjectStatus::Admitted);
        let Some(record) = served else { return Ok(true) };

        // A hub that was away never opens an input that was taken back, and knows only its leaf.
        let parents = dependents::load_parents(&self.publisher, record)?;
        for parent in unopened_parents_from_other_hubs(record, &parents) {
            if self.is_withdrawn_or_superseded(parent)? {
                self.hide_received_derived_object(record)?;
                return Ok(true);
            }
        }

        let is_recent = self.log.now().0 < record.stored.0.saturating_add(EARLY_WAIT_S);
        if is_recent && unopened_parents_from_other_hubs(record, &parents).next().is_some() {
            return Ok(false);
        }

        self.record_inputs_and_enforce_restrictions(record)?;
        Ok(true)
    }

    /// Whether a parent's leaf is withdrawn or superseded.
    fn is_withdrawn_or_superseded(&self, parent: &Parent) -> Result<bool, StoreError> {
        if let Some(index) = parent.index
            && is_withdrawn(&self.store, &parent.log, index)?
        {
            return Ok(true);
        }
        superseded::is_superseded_or_withdrawn(&self.store, &parent.leaf)
    }

    fn propagate_to_direct_dependents(
        &self,
        input: &ObjectUuid,
        among: &RangeInclusive<ObjectVersion>,
    ) -> Result<(), ServiceError> {
        self.propagate_input_changes(dependents::find_direct_dependents(&self.publisher, input)?, among)
    }

    /// Takes back derived objects (`dependents`), such as reports, when the input that they were made from is
    /// withdrawn, no longer shared, or restricted by one of `input_versions`. Our own are withdrawn; those of other
    /// hubs can only be hidden here.
    fn propagate_input_changes(
        &self,
        dependents: impl IntoIterator<Item = Dependent>,
        input_versions: &RangeInclusive<ObjectVersion>,
    ) -> Result<(), ServiceError> {
        let now = self.log.now();

        // Many objects may share an input, whose versions are then compared only once.
        let mut raised_by_input = BTreeMap::new();
        for dependent in dependents {
            // A withdrawn input takes the derived object with it. The class is the kind of reason.
            if let Some(class) = self.find_input_withdrawal_class(&dependent)? {
                self.withdraw_or_hide_dependent(&dependent, class, INPUT_WITHDRAWN)?;

                // That class destroys nothing, so a stricter version that arrives later must still count.
                if class != Class::Error {
                    continue;
                }
            }

            // A stricter input leads at most to a withdrawal for source protection. Skip the comparison if even
            // that would change nothing.
            if !self.would_withdrawal_apply(&dependent.record, Class::SourceProtection)? {
                continue;
            }

            // Find the parts of the input that have become stricter (raised), and act if they affect this object.
            let raised = match raised_by_input.entry(dependent.source) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(self.find_more_strictly_marked_parts(&dependent.source, input_versions, now)?)
                }
            };

            // Withdraw or hide the derived object if its input is stricter now, or no longer shared with this hub.
            if let Some(class) = self.withdrawal_class_for_restricted_input(&dependent, raised)? {
                // A hub that may be compromised can have derived objects hidden, but not destroyed.
                let origin = dependent.source.origin;
                let is_distrusted = origin != self.log.me && self.log.membership.snapshot().may_be_compromised(&origin);
                let class = if is_distrusted { Class::Error } else { class };
                self.withdraw_or_hide_dependent(&dependent, class, INPUT_RESTRICTED)?;
            } else if self.is_annotated_object_now_unshared(&dependent)? {
                self.withdraw_or_hide_dependent(&dependent, Class::Error, INPUT_UNSHARED)?;
            }
        }
        Ok(())
    }

    /// The parts of an input that one of `versions` marks more strictly.
    fn find_more_strictly_marked_parts(
        &self,
        input: &LineageSource,
        versions: &RangeInclusive<ObjectVersion>,
        now: UnixSeconds,
    ) -> Result<RaisedParts, StoreError> {
        // An input can arrive after its later versions.
        let versions = if *versions.start() == input.version { &ALL_VERSIONS } else { versions };
        RaisedParts::from_later_versions(&self.catalog, input, versions, now)
    }

    /// The class in which a later version of its input takes a dependent back. A mere assumption hides it, and destroys nothing.
    fn withdrawal_class_for_restricted_input(
        &self,
        dependent: &Dependent,
        raised: &RaisedParts,
    ) -> Result<Option<Class>, StoreError> {
        if self.lacks_restriction_of_input(dependent)? {
            return Ok(Some(Class::SourceProtection));
        }

        let catalog = &self.catalog;
        let now = self.log.now();
        if !raised.is_violated_by(catalog, &dependent.record, now)? {
            return Ok(None);
        }

        let is_confirmed = raised.without_assumed_markings().is_violated_by(catalog, &dependent.record, now)?;
        let destroys = is_confirmed && !self.predates_upgrade(dependent)?;
        Ok(Some(if destroys { Class::SourceProtection } else { Class::Error }))
    }

    /// Whether a note or message is about another hub's object, of which this hub has since got the empty version that ends
    /// its access.
    fn is_annotated_object_now_unshared(
        &self,
        Dependent { record, source, .. }: &Dependent,
    ) -> Result<bool, StoreError> {
        let is_remark = is_annotation(&record.object.uuid) || record.format == MESSAGE_MEDIA_TYPE;
        if !is_remark || source.origin == self.log.me {
            return Ok(false);
        }

        let versions = self.store.catalog.unfiltered_version_history(&source.uuid)?;
        let annotated = versions.iter().rfind(|copy| copy.object.version == source.version);
        let Some((annotated, newest)) = annotated.zip(versions.last()) else { return Ok(false) };
        Ok(self.is_empty(newest)? && !self.is_empty(annotated)?)
    }

    fn is_empty(&self, copy: &ObjectRecord) -> Result<bool, StoreError> {
        if copy.units > 1 || copy.format != ALERT_MEDIA_TYPE {
            return Ok(copy.units == 1);
        }

        // A whole alert can be one unit, but its notice has no fields.
        let view = self.catalog.open_if_readable(&copy.object)?;
        Ok(view.is_some_and(|view| view.units().iter().all(|unit| unit.attributes.is_empty())))
    }

    /// Whether an earlier release stored a dependent and all versions of its input, so that no plan has shown this effect.
    fn predates_upgrade(&self, dependent: &Dependent) -> Result<bool, StoreError> {
        let upgraded: UnixSeconds =
            Table::CascadeRewound.open(&self.store).get_cbor("")?.unwrap_or_else(|| self.log.now());
        if dependent.record.stored >= upgraded {
            return Ok(false);
        }

        // Sending a version again stores another copy of it.
        let copies = self.store.catalog.object_records(&dependent.source.uuid)?;
        let newest_then = copies.iter().filter(|copy| copy.stored < upgraded).map(|copy| copy.object.version).max();
        Ok(copies.iter().all(|copy| Some(copy.object.version) <= newest_then))
    }

    fn find_input_withdrawal_class(
        &self,
        Dependent { record, source, .. }: &Dependent,
    ) -> Result<Option<Class>, StoreError> {
        let class = lineage::load_withdrawal_reason(&self.store, source)?;
        if class.is_none() || record.origin == self.log.me || source.origin != self.log.me {
            return Ok(class);
        }

        // A version that this hub keeps was withdrawn from some hubs only, and the author's may not be among them.
        let versions = load_own_versions(&self.catalog, &source.uuid)?;
        let is_kept =
            versions.iter().any(|own| own.object.version == source.version && own.standing == ObjectStatus::Own);
        Ok(if is_kept { None } else { class })
    }

    /// Whether the current version of a declared input has, as a whole, a restriction that the dependent lacks.
    fn lacks_restriction_of_input(&self, dependent: &Dependent) -> Result<bool, StoreError> {
        if !dependent.is_declared {
            return Ok(false);
        }

        let catalog = &self.catalog;
        let current = self.store.catalog.unfiltered_current(&dependent.source.uuid)?.live();
        let Some(later) = current.filter(|copy| copy.object.version > dependent.source.version) else {
            return Ok(false);
        };
        let classes = load_container_class(catalog, &dependent.record)?.zip(load_container_class(catalog, &later)?);
        Ok(classes.is_some_and(|(derived, input)| find_missing_restriction(&derived, &input, self.log.now()).is_some()))
    }

    /// Whether taking a version back in this class has any effect.
    fn would_withdrawal_apply(&self, derived: &ObjectRecord, class: Class) -> Result<bool, StoreError> {
        if derived.origin != self.log.me {
            return Ok(derived.standing == ObjectStatus::Admitted);
        }

        let case = WithdrawalCase::get(&self.store, &derived.object.log, derived.object.index)?;
        Ok(case.is_none_or(|case| is_stronger_class(class, case.class.0)))
    }

    /// Withdraws an own version and those before it, or hides a received one.
    fn withdraw_or_hide_dependent(
        &self,
        dependent: &Dependent,
        class: Class,
        reason: &str,
    ) -> Result<(), ServiceError> {
        let Dependent { record, source, .. } = dependent;
        if !self.would_withdrawal_apply(record, class)? {
            return Ok(());
        }
        if record.origin != self.log.me {
            return Ok(self.hide_received_derived_object(record)?);
        }

        let object = record.object;
        let request = LocalWithdrawalRequest::new(object.uuid, class, reason, "an input");
        self.withdraw_up_to(&request, object.version)?;
        tracing::warn!(object = %object.uuid.hyphenated(), input = %source.uuid.hyphenated(), reason, "a derived object is withdrawn");
        Ok(())
    }

    /// Stops serving another hub's derived object. Only its owner's withdrawal destroys it.
    fn hide_received_derived_object(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        if record.standing != ObjectStatus::Admitted {
            return Ok(());
        }

        self.serving.exclude([record], Cause::InputEnded)?;
        tracing::info!(object = %record.object.uuid.hyphenated(), "another hub's derived object is no longer served");
        Ok(())
    }
}
