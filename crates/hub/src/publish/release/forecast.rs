//! What `revise::republish` would do to stored STIX documents after a publish, found without storing
//! anything, and which of its withdrawals need confirmation because there are many (`protocol-spec/13-withdrawal.md`, 13.1).
//!
//! Rejecting such a publish would let a script continue with the restriction unapplied, so the stricter versions are released at
//! once. Only the withdrawal waits, because it destroys copies irreversibly.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use cresset_interop::stix::graph::{self, Graph, MarkingChange};
use cresset_policy::Overrides;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use crate::catalog::VERSION_STEP;
use crate::error::{ErrorKind, ServiceError};
use crate::order::{EventAmendment, PublishParameters};
use crate::publish::intake::related::cache::OpenedStixDocument;
use crate::publish::intake::related::dependents::{self, ChangedDocument};
use crate::publish::intake::related::lookup::{StixLookup, is_own_stix, open_stored_document};
use crate::publish::plan::planner::plan_objects;
use crate::publish::plan::suppressed;
use crate::publish::response::{AffectedObject, RepublishEffect};
use crate::publish::supersede::{notices, restriction};
use crate::publish::versions::history::{self, PublishedVersion};
use crate::publish::versions::narrowing;
use crate::publish::{PlannedPublish, PublishError, Publisher, plan_already_marked_object};
use crate::review;
use crate::tables::{self, Table};

/// Maximum simulated changes per document. In practice a document changes once or twice.
const CHANGES_MAX: usize = 16;

/// Maximum number of other objects whose versions one request may withdraw without confirmation.
pub const WITHDRAWALS_MAX: usize = 5;

/// A stored document whose markings may change.
struct Task {
    document: ObjectUuid,
    /// The document whose change reaches it.
    cause: ObjectUuid,
    /// The position in the request of the document that began the chain of changes.
    position: usize,
    /// The number of changes that had been simulated when this task was queued.
    queued_at: usize,
}

/// The last simulated change of a stored document.
struct SimulatedChange {
    /// As in [`Task`].
    position: usize,
    /// How often the document has changed.
    count: usize,
    description: AffectedObject,
}

/// Predicts the knock-on effects of publishing STIX documents, without storing anything. Stored documents that
/// depend on their objects may inherit new restrictions, and would then be published again, affecting others in
/// turn. Returns those documents, in one list for each of `plans`.
pub(super) fn simulate_propagation(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
) -> Result<Vec<Vec<AffectedObject>>, ServiceError> {
    // Split the request's bytes into one document for each plan.
    let documents = if plans.len() > 1 { graph::documents(native).map_err(PublishError::Parse)? } else { vec![native] };
    let mut affected = vec![Vec::new(); plans.len()];

    // Start with the direct dependents of each document that will not be refused.
    let mut contents = HashMap::new();
    let mut queue = VecDeque::new();
    for (position, (document, planned)) in documents.into_iter().zip(plans).enumerate() {
        if suppressed::check_content_and_inputs(planned).is_ok() {
            let uuid = planned.plan.object;
            let content = open_planned_document(document, planned);
            let found = find_dependents(service, uuid, &content)?;
            queue.extend(found.into_iter().map(|document| Task { document, cause: uuid, position, queued_at: 0 }));
            contents.insert(uuid, content);
        }
    }
    if queue.is_empty() {
        return Ok(affected);
    }

    // Follow the changes, and report each under the document of the request that caused it.
    for change in simulate_changes(service, queue, contents)?.into_values() {
        if let Some(list) = affected.get_mut(change.position) {
            list.push(change.description);
        }
    }
    Ok(affected)
}

/// Re-marks the queued documents in memory and, transitively, the dependents of those that change.
///
/// `contents` has the documents of the request, which take the place of their stored versions.
fn simulate_changes(
    service: &Publisher,
    queue: VecDeque<Task>,
    contents: HashMap<ObjectUuid, Arc<OpenedStixDocument>>,
) -> Result<BTreeMap<ObjectUuid, SimulatedChange>, ServiceError> {
    let requested = BTreeSet::from_iter(contents.keys().copied());
    let mut lookup = StixLookup::new(service)?;
    for (uuid, content) in &contents {
        lookup.add_request_document(*uuid, content.clone())?;
    }

    let mut simulation =
        Simulation { lookup, queue, contents, clock: 0, marked_at: HashMap::new(), changes: BTreeMap::new() };
    while let Some(task) = simulation.queue.pop_front() {
        if !requested.contains(&task.document) && simulation.needs_markings_recomputed(&task) {
            simulation.recompute_document_markings(&task)?;
        }
    }
    Ok(simulation.changes)
}

/// The state of the documents while they are re-marked in memory.
struct Simulation<'s> {
    lookup: StixLookup<'s>,
    queue: VecDeque<Task>,
    contents: HashMap<ObjectUuid, Arc<OpenedStixDocument>>,
    /// A logical clock, so that a document is re-marked only once for all preceding changes.
    clock: usize,
    marked_at: HashMap<ObjectUuid, usize>,
    changes: BTreeMap<ObjectUuid, SimulatedChange>,
}

impl Simulation<'_> {
    fn count_changes(&self, document: &ObjectUuid) -> usize {
        self.changes.get(document).map_or(0, |change| change.count)
    }

    /// Whether a document has not been re-marked since it was queued, and may still change.
    fn needs_markings_recomputed(&self, task: &Task) -> bool {
        let is_up_to_date = self.marked_at.get(&task.document) >= Some(&task.queued_at);
        !is_up_to_date && self.count_changes(&task.document) != CHANGES_MAX
    }

    /// Plans the next version of a document, and applies it if its markings differ.
    fn recompute_document_markings(&mut self, task: &Task) -> Result<(), ServiceError> {
        self.marked_at.insert(task.document, self.clock);
        let mut next = match NextVersion::plan(&mut self.lookup, &task.document, Some(&task.cause)) {
            Ok(Some(next)) if next.should_publish_automatically() => next,
            Err(error) if !is_permanent(&error) => return Err(error),
            _ => return Ok(()),
        };

        let content = open_planned_document(&next.native, &next.planned);
        if let Some(before) = self.contents.get(&task.document)
            && graph::compare(&before.units, &content.units) == MarkingChange::None
        {
            return Ok(());
        }

        // Record that a document changes, and queue its dependents, which may change too.
        let Task { document: uuid, position, .. } = *task;
        let service = self.lookup.service;

        self.clock += 1;
        for document in find_dependents(service, uuid, &content)? {
            self.queue.push_back(Task { document, cause: uuid, position, queued_at: self.clock });
        }

        let count = self.count_changes(&uuid) + 1;
        self.changes.insert(uuid, SimulatedChange { position, count, description: next.describe_effects(service)? });
        self.lookup.add_request_document(uuid, content.clone())?;
        self.contents.insert(uuid, content);
        Ok(())
    }
}

/// All stored documents that a planned one may change.
fn find_dependents(
    service: &Publisher,
    uuid: ObjectUuid,
    content: &Arc<OpenedStixDocument>,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    Ok(dependents::find_affected_documents(service, ChangedDocument::Planned(uuid, content), |_| false)?)
}

fn open_planned_document(document: &[u8], planned: &PlannedPublish) -> Arc<OpenedStixDocument> {
    let units = planned.parsed.object.units.clone();
    Arc::new(OpenedStixDocument { graph: Graph::of(&units).with_label_of(document), units })
}

/// A version that is planned, and not published.
pub(crate) struct NextVersion {
    pub(crate) native: Vec<u8>,
    pub(crate) parameters: PublishParameters,
    pub(crate) planned: PlannedPublish,
    pub(crate) change: MarkingChange,
    /// A reviewer has decided to keep the held parts of the stored version at this hub.
    pub(crate) is_kept: bool,
    stored: Arc<OpenedStixDocument>,
}

impl NextVersion {
    /// Prepares, without publishing it, the next version of a stored STIX document: the same content with
    /// recomputed handling rules (markings). If a change in another document (`cause`) triggered this, existing
    /// restrictions are kept; otherwise it is marked from scratch. `None` if it is withdrawn, imported or not this
    /// hub's STIX.
    pub(crate) fn plan(
        lookup: &mut StixLookup<'_>,
        uuid: &ObjectUuid,
        cause: Option<&ObjectUuid>,
    ) -> Result<Option<Self>, ServiceError> {
        let service = lookup.service;
        let Some(record) = service.catalog.current_version(uuid)?.live().filter(is_own_stix) else { return Ok(None) };
        if service.catalog.is_imported(uuid)? {
            return Ok(None);
        }

        // Load both its graph of objects and references, and its full content.
        let (Some(stored), Some((_, Some(view)))) =
            (open_stored_document(service, &record)?, service.open_local_version(uuid)?)
        else {
            return Err(ServiceError::integrity_error("cannot read the stored document"));
        };

        // Write the stored content as a document with the next version number.
        let current = record.object.version;
        let version = ObjectVersion(current.0.saturating_add(VERSION_STEP));
        let native = match cause {
            Some(cause) => graph::restated(&view, &stored.graph, version, cause),
            None => graph::reassessed(&view, &stored.graph, version),
        };
        let native = native.map_err(ServiceError::integrity_error)?;
        drop(view);

        // Mark and plan it like a new document, addressed like the stored one.
        let parameters = build_next_parameters(service, uuid, (current, version))?;

        let snapshot = service.membership.snapshot();
        let engine = service.policy.engine_for_release(&snapshot).map_err(PublishError::from)?;
        let objects = crate::publish::intake::related::parse_and_mark_with_lookup(lookup, &engine, &native)?;
        let planned = plan_objects(service, &snapshot, &engine, &native, objects, &parameters)?.pop();
        let planned =
            planned.ok_or_else(|| ServiceError::integrity_error("planning the document produced no result"))?;

        // Note whether it became stricter or wider, and whether a reviewer has decided to keep parts at this hub.
        let change = graph::compare(&stored.units, &planned.parsed.object.units);
        let is_kept = review::is_reviewed(&service.review, uuid, current)?;
        Ok(Some(Self { native, parameters, planned, change, is_kept, stored }))
    }

    /// Whether the hub should publish this version automatically.
    pub(crate) fn should_publish_automatically(&self) -> bool {
        self.change >= MarkingChange::Stricter || (self.change == MarkingChange::Wider && !self.is_kept)
    }

    /// What publishing this version now would do to the stored one.
    fn classify_effect(&self, service: &Publisher) -> RepublishEffect {
        let is_blocked = self.planned.plan.audit.needs_second_person() || service.log.check_may_log_release().is_err();
        match self.change {
            MarkingChange::None | MarkingChange::Wider => RepublishEffect::Released,
            _ if is_blocked => RepublishEffect::Recalled,
            MarkingChange::Stricter => RepublishEffect::Restricted,
            MarkingChange::Mixed => RepublishEffect::Changed,
        }
    }

    /// Describes what publishing this version would change and withdraw. A recalled one is planned for nobody.
    pub(crate) fn describe_effects(&mut self, service: &Publisher) -> Result<AffectedObject, ServiceError> {
        let effect = self.classify_effect(service);

        let mut recalled = match effect {
            RepublishEffect::Recalled => {
                plan_already_marked_object(service, self.planned.parsed.clone(), &self.parameters.without_recipients())?
                    .pop()
            }
            _ => None,
        };
        let planned = recalled.as_mut().unwrap_or(&mut self.planned);
        match notices::record_outdated_holders(service, planned) {
            Err(error) if error.is_transient() => return Err(error.into()),
            // A refusal is reported when the plan is executed.
            _ => restriction::set_superseded_views(service, planned)?,
        }

        let objects = Graph::of(&planned.parsed.object.units).changed_ids(&self.stored.graph).into_iter().collect();
        Ok(AffectedObject { objects, ..narrowing::describe_withdrawals_caused_by_version(service, planned, effect)? })
    }
}

/// Whether an error is caused by the document itself, so that retrying would not help.
pub(crate) fn is_permanent(error: &ServiceError) -> bool {
    matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Integrity)
}

fn build_next_parameters(
    service: &Publisher,
    uuid: &ObjectUuid,
    (current, next): (ObjectVersion, ObjectVersion),
) -> Result<PublishParameters, ServiceError> {
    let (_, parameters) = history::load_current_object_and_parameters(service, uuid)?;
    let mut parameters = service.limit_to_earlier_audience(uuid, parameters)?;
    let before = PublishedVersion::load_newest(service, uuid)?.releases.iter().find_map(|release| release.overrides);
    let overrides =
        before.map(|before| Overrides { stated_version: before.stated_version.or(Some(current)), ..before });
    parameters.amendments.insert((*uuid, next), EventAmendment { overrides, ..EventAmendment::default() });
    Ok(parameters)
}

/// A version whose predecessors are withdrawn only after confirmation. It is recorded before its cause is published.
#[derive(Encode, Decode)]
pub(crate) struct UnconfirmedWithdrawal {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    #[n(2)]
    cause: (ObjectUuid, ObjectVersion),
}

/// Flags the withdrawals of a request that need a confirmation.
pub(super) fn flag_withdrawals_needing_confirmation(affected: &mut [Vec<AffectedObject>]) {
    let withdrawn = Vec::from_iter(affected.iter_mut().flatten().filter(|object| !object.withdrawn_from.is_empty()));
    if withdrawn.len() > WITHDRAWALS_MAX {
        // Do not delay a withdrawal if some holder misses the next version, as it would keep serving the earlier one.
        withdrawn.into_iter().for_each(|object| object.needs_confirmation = object.reaches_all_holders);
    }
}

/// Records the flagged withdrawals, and clears stale rows from earlier attempts for the others.
pub(super) fn record_unconfirmed_withdrawals(
    service: &Publisher,
    plans: &[PlannedPublish],
    affected: &[Vec<AffectedObject>],
) -> Result<(), StoreError> {
    let mut rows = Vec::new();
    for (planned, objects) in plans.iter().zip(affected) {
        for object in objects {
            let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
            let cause = (planned.plan.object, planned.plan.version);
            let row = UnconfirmedWithdrawal { uuid, version: ObjectVersion(object.version), cause };
            // Keep an existing row, because it records which version the other hubs still hold.
            if UnconfirmedWithdrawal::load(service, &uuid)?.is_none() {
                rows.push(
                    Table::UnconfirmedWithdrawals
                        .change(uuid.hyphenated(), object.needs_confirmation.then(|| codec::encode(&row))),
                );
            }
        }
    }
    tables::commit(&service.store, rows)
}

impl UnconfirmedWithdrawal {
    /// Loads an object's unconfirmed withdrawal. `None` until both its version and its cause are stored, as a publish can fail.
    pub(crate) fn load(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let rows = Table::UnconfirmedWithdrawals.open(&service.store);
        let Some(row) = rows.get_cbor_if_readable::<Self>(uuid.hyphenated())? else { return Ok(None) };
        for (uuid, version) in [(row.uuid, row.version), row.cause] {
            if service.catalog.load_version_history(&uuid)?.iter().all(|record| record.object.version != version) {
                return Ok(None);
            }
        }
        Ok(Some(row))
    }

    pub(crate) fn remove(self, service: &Publisher) -> Result<(), StoreError> {
        Table::UnconfirmedWithdrawals.open(&service.store).remove(self.uuid.hyphenated())
    }
}

impl Publisher {
    /// The objects whose earlier versions are withdrawn once a person confirms it.
    pub fn list_unconfirmed_withdrawals(&self) -> Result<Vec<ObjectUuid>, StoreError> {
        let mut objects = Vec::new();
        for name in Table::UnconfirmedWithdrawals.open(&self.store).list_names("")? {
            if let Ok(uuid) = ObjectUuid::parse_hyphenated(&name)
                && UnconfirmedWithdrawal::load(self, &uuid)?.is_some()
                && self.catalog.current_version(&uuid)?.live().is_some()
            {
                objects.push(uuid);
            }
        }
        Ok(objects)
    }
}
