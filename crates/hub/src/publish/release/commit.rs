//! Carries out decisions: restricts, stores, and then releases or lets wait.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cresset_interop::intake::Amendment;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use super::decide::{Decision, add_entry_to_report};
use super::report::describe_outcome;
use crate::catalog::ownership::load_own_versions;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::publish::response::{LeafPosition, LeafState, PublishedObject};
use crate::publish::supersede::restriction::supersede_ahead_of_version;
use crate::publish::{
    ExecutionOutcome, PlannedPublish, PublishDocument, PublishError, Publisher, derived, execute_plans,
    plan_already_marked_object,
};
use crate::review::{self, Cause, Numbered};

/// The report on one object, with the error if it is refused.
pub(in crate::publish) type Committed = (PublishedObject, Option<ServiceError>);

/// Whether the new entries of a document fit. A version that replaces an entry takes no further room.
pub(in crate::publish) fn has_room(service: &Publisher, decisions: &[Decision]) -> Result<bool, StoreError> {
    let first_versions = decisions.iter().filter(|decision| decision.earlier.is_empty());
    let added = Vec::from_iter(first_versions.filter_map(|decision| decision.entry.as_ref()));
    added.first().map_or(Ok(true), |first| service.review.has_room(first, added.len()))
}

/// Adds to the waiting room the new entries of a document's objects, each with its own part of the document.
///
/// It precedes the commit, so that a crash loses none.
pub(in crate::publish) fn add_new_entries(
    service: &Publisher,
    decisions: &mut [Decision],
    document: &PublishDocument,
) -> Result<(), PublishError> {
    let is_single_object = decisions.len() == 1;
    let has_room = has_room(service, decisions)?;
    let mut new = Vec::from_iter(decisions.iter_mut().filter(|new| new.entry.is_some() && new.number.is_none()));
    let Some(first) = new.first().and_then(|decision| decision.entry.as_ref()) else { return Ok(()) };
    let format = service.find_format(first.order.media_type.as_deref());

    if !has_room {
        for decision in new.iter_mut().filter(|decision| !decision.planned.causes.contains(&Cause::Saved)) {
            supersede_ahead_of_version(service, &mut decision.planned)?;
        }
        return Err(PublishError::RoomFull);
    }

    let native = document.bytes();
    let texts =
        if is_single_object { Default::default() } else { format.split(&native).map_err(PublishError::Parse)? };
    let mut entries = Vec::with_capacity(new.len());
    for (position, decision) in (0..).zip(&mut new) {
        let Some(entry) = &mut decision.entry else { continue };
        entry.position = position;

        let digest = &decision.planned.parsed.object.native_digest;
        let text: Option<&[u8]> = if is_single_object { Some(native.as_slice()) } else { texts.get(digest).copied() };
        let mut text = Cow::Borrowed(text.ok_or(StoreError::Inconsistent { what: "waiting document" })?);

        // An answer corrects the document, so that must have the version which the hub has given it.
        if entry.overrides.is_some_and(|overrides| overrides.stated_version.is_some()) {
            let amendment = Amendment { timestamp: Some(entry.version.0), ..Amendment::default() };
            text = Cow::Owned(format.amend(text.into_owned(), &[amendment])?);
        }
        entries.push((entry.clone(), text));
    }

    let entries = Vec::from_iter(entries.iter().map(|(entry, text)| (entry.clone(), text.as_ref())));
    for (decision, number) in new.iter_mut().zip(service.review.add_waiting(&entries)?) {
        decision.number = Some(number);
    }
    Ok(())
}

/// What the room has to do about one object once it is committed.
struct Remainder {
    version: ObjectVersion,
    entry: Option<Numbered>,
    is_new: bool,
    replaced: Vec<Numbered>,
}

/// Commits the objects that do not wait, and brings the waiting room up to date. The caller holds the room's locks on them.
pub(in crate::publish) fn commit(
    service: &Publisher,
    decisions: Vec<Decision>,
    parameters: &PublishParameters,
) -> Result<Vec<Committed>, ServiceError> {
    let mut reports = BTreeMap::new();
    let mut remainders = BTreeMap::new();
    let mut positions = Vec::new();
    let mut plans = Vec::new();
    let mut kept_copies = Vec::new();

    for (position, mut decision) in decisions.into_iter().enumerate() {
        if decision.refusal.is_some() {
            reports.insert(position, (decision.describe(service), decision.refusal));
            continue;
        }

        if decision.waits() {
            supersede_ahead_of_version(service, &mut decision.planned)?;
            derived::record_inputs_while_waiting(service, &decision.planned)?;
            kept_copies.extend(plan_kept_copy(service, &decision.planned, parameters)?);
            reports.insert(position, (describe_waiting(service, &decision), None));
        }

        let is_new = !decision.earlier.iter().any(|(number, _)| Some(*number) == decision.number);
        let waits = decision.waits();
        let replaced = decision.list_replaced_entries();
        let version = decision.planned.plan.version;
        remainders
            .insert(position, Remainder { version, entry: decision.number.zip(decision.entry), is_new, replaced });
        if !waits {
            positions.push(position);
            plans.push(decision.planned);
        }
    }

    plans.append(&mut kept_copies);
    let mut outcomes = execute_plans(service, plans);
    for outcome in outcomes.split_off(positions.len()) {
        if let ExecutionOutcome::Refused(planned, error) = outcome {
            tracing::warn!(object = %planned.plan.object.hyphenated(), %error, "cannot store an object that waits");
        }
    }

    for (position, outcome) in positions.into_iter().zip(outcomes) {
        let (mut object, refusal) = describe_outcome(service, outcome);
        if refusal.is_none()
            && let Some((number, entry)) = remainders.get(&position).and_then(|remainder| remainder.entry.as_ref())
        {
            add_entry_to_report(&mut object, Some(*number), Some(entry));
        }
        reports.insert(position, (object, refusal));
    }

    let is_refused = |position: &usize| reports.get(position).is_some_and(|(_, refusal)| refusal.is_some());
    update_room(service, remainders, is_refused)?;
    Ok(reports.into_values().collect())
}

fn describe_waiting(service: &Publisher, decision: &Decision) -> PublishedObject {
    let mut object = decision.describe(service);
    if decision.planned.causes == [Cause::Signing] {
        let origin = service.log.origin.to_string();
        object.release =
            Some(LeafPosition { state: LeafState::Pending, origin, index: None, size: None, leaf_hash: None });
    }
    object
}

/// The plan that stores a new object for this hub's own people while it waits for a second person. A later version is not
/// stored, because that would end the one that other hubs have.
fn plan_kept_copy(
    service: &Publisher,
    planned: &PlannedPublish,
    parameters: &PublishParameters,
) -> Result<Option<PlannedPublish>, PublishError> {
    let is_kept = planned.causes.iter().all(|cause| matches!(cause, Cause::SecondPerson(_) | Cause::Hold(_)))
        && planned.causes.iter().any(|cause| matches!(cause, Cause::SecondPerson(_)));
    if !is_kept || !load_own_versions(&service.catalog, &planned.plan.object)?.is_empty() {
        return Ok(None);
    }

    let copy = plan_already_marked_object(service, planned.parsed.clone(), &parameters.without_recipients())?.pop();
    Ok(copy.map(|copy| PlannedPublish { plan: copy.plan, is_kept: true, ..planned.clone() }))
}

/// Removes the entries that were replaced, and saves those that have changed. A refused object changes nothing.
fn update_room(
    service: &Publisher,
    remainders: BTreeMap<usize, Remainder>,
    is_refused: impl Fn(&usize) -> bool,
) -> Result<(), StoreError> {
    let mut ended = Vec::new();
    let mut newest: BTreeMap<ObjectUuid, Numbered> = BTreeMap::new();
    let mut has_timed_entry = false;

    for (position, Remainder { version, entry, is_new, replaced }) in remainders {
        if is_refused(&position) {
            if is_new {
                ended.extend(entry);
            }
            continue;
        }

        // A source that sends the replaced version again must not ask its questions anew.
        for (_, waiting) in
            replaced.iter().filter(|(_, waiting)| waiting.causes.is_empty() && waiting.version < version)
        {
            review::mark_reviewed(&service.review, &waiting.uuid, waiting.version)?;
        }
        ended.extend(replaced);

        let Some((number, entry)) = entry else { continue };
        if !is_new && service.review.load_waiting([number])?.iter().any(|(_, stored)| *stored != entry) {
            service.review.update_waiting(number, &entry)?;
        }
        has_timed_entry |= entry.leaves_at().is_some();

        // A document may have two versions of one object.
        if is_new {
            ended.extend(newest.insert(entry.uuid, (number, entry)));
        }
    }

    if has_timed_entry {
        service.room.changed.notify_one();
    }
    service.review.remove_waiting(&ended)
}
