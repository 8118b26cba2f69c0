//! What [`republish`](crate::publish::revise::republish) would do after a publish, worked out without storing anything.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use cresset_interop::stix::graph::{self, Graph, MarkingChange};
use cresset_protocol::ids::ObjectUuid;

use super::next_version::{self, NextVersion};
use crate::error::ServiceError;
use crate::publish::intake::related::cache::OpenedStixDocument;
use crate::publish::intake::related::dependents::{self, ChangedDocument};
use crate::publish::intake::related::lookup::StixLookup;
use crate::publish::plan::suppressed;
use crate::publish::response::AffectedObject;
use crate::publish::{PlannedPublish, PublishError, Publisher};

/// Maximum simulated changes per document. In practice a document changes once or twice.
const CHANGES_MAX: usize = 16;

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
pub(in crate::publish) fn simulate_propagation(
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
            Err(error) if !next_version::is_permanent(&error) => return Err(error),
            _ => return Ok(()),
        };

        let content = open_planned_document(&next.native, &next.planned);
        if let Some(before) = self.contents.get(&task.document)
            && graph::compare(&before.units, &content.units) == MarkingChange::None
        {
            return Ok(());
        }
        self.record_change_and_queue_dependents(task, &mut next, content)
    }

    /// Records that a document changes, and queues its dependents, which may change too.
    fn record_change_and_queue_dependents(
        &mut self,
        task: &Task,
        next: &mut NextVersion,
        content: Arc<OpenedStixDocument>,
    ) -> Result<(), ServiceError> {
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
