//! What [`republish`](crate::publish::republish) would do after a publish, worked out without storing anything.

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

/// For each document of a request, the stored ones that would be published again.
pub(in crate::publish) fn simulate_propagation(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
) -> Result<Vec<Vec<AffectedObject>>, ServiceError> {
    let documents = if plans.len() > 1 { graph::documents(native).map_err(PublishError::Parse)? } else { vec![native] };
    let mut affected = vec![Vec::new(); plans.len()];

    // Start with the direct dependents of each document that will not be refused.
    let mut contents = HashMap::new();
    let mut queue = VecDeque::new();
    for (position, (document, planned)) in documents.into_iter().zip(plans).enumerate() {
        if suppressed::check_content_and_inputs(planned).is_ok() {
            let uuid = planned.plan.object;
            let content = open_planned_document(document, planned);
            let found =
                dependents::find_affected_documents(service, ChangedDocument::Planned(uuid, &content), |_| false)?;
            queue.extend(found.into_iter().map(|document| Task { document, cause: uuid, position, queued_at: 0 }));
            contents.insert(uuid, content);
        }
    }
    if queue.is_empty() {
        return Ok(affected);
    }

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
    mut queue: VecDeque<Task>,
    mut contents: HashMap<ObjectUuid, Arc<OpenedStixDocument>>,
) -> Result<BTreeMap<ObjectUuid, SimulatedChange>, ServiceError> {
    let requested = BTreeSet::from_iter(contents.keys().copied());
    let mut lookup = StixLookup::new(service)?;
    for (uuid, content) in &contents {
        lookup.add_unstored(*uuid, content.clone())?;
    }

    // A logical clock, so that a document is re-marked only once for all preceding changes.
    let mut clock = 0_usize;
    let mut marked_at = HashMap::new();
    let mut changes = BTreeMap::<ObjectUuid, SimulatedChange>::new();

    while let Some(Task { document: uuid, cause, position, queued_at }) = queue.pop_front() {
        let count = changes.get(&uuid).map_or(0, |change| change.count);
        let is_up_to_date = marked_at.get(&uuid) >= Some(&queued_at);
        if requested.contains(&uuid) || count == CHANGES_MAX || is_up_to_date {
            continue;
        }
        marked_at.insert(uuid, clock);

        let mut next = match NextVersion::plan(&mut lookup, &uuid, Some(&cause)) {
            Ok(Some(next)) if next.is_due() => next,
            Err(error) if !next_version::is_permanent(&error) => return Err(error),
            _ => continue,
        };
        let content = open_planned_document(&next.native, &next.planned);
        if let Some(before) = contents.get(&uuid)
            && graph::compare(&before.units, &content.units) == MarkingChange::None
        {
            continue;
        }

        // The document changes, so its own dependents may change too.
        clock += 1;
        for document in
            dependents::find_affected_documents(service, ChangedDocument::Planned(uuid, &content), |_| false)?
        {
            queue.push_back(Task { document, cause: uuid, position, queued_at: clock });
        }

        changes
            .insert(uuid, SimulatedChange { position, count: count + 1, description: next.describe_effects(service)? });
        lookup.add_unstored(uuid, content.clone())?;
        contents.insert(uuid, content);
    }
    Ok(changes)
}

fn open_planned_document(document: &[u8], planned: &PlannedPublish) -> Arc<OpenedStixDocument> {
    let units = planned.parsed.object.units.clone();
    Arc::new(OpenedStixDocument { graph: Graph::of(&units).with_label_of(document), units })
}
