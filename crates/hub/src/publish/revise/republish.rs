//! Publishes stored STIX documents again when their markings change. [`related`](crate::publish::intake::related) works out the markings.
//!
//! A request re-marks the documents that depend on a new one before it responds. A background task on the change feed
//! covers held publishes and interrupted requests.
//!
//! A review answer about a missing or unreadable marking definition applies to every document that refers to that definition.
//!
//! Only an operator may lift the restrictions that no stored object justifies any more, because the restricting object
//! may have been withdrawn for being secret.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use cresset_interop::Warning;
use cresset_interop::stix::graph::{self, Link, MarkingChange};
use cresset_interop::stix::{self, STIX_MEDIA_TYPE};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use crate::catalog::{self, Change, ChangeKind, Cursor, Follower, Query};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::Job;
use crate::order::PublishParameters;
use crate::publish::Publisher;
use crate::publish::intake::related::dependents::{self, ChangedDocument};
use crate::publish::intake::related::lookup::{self, StixLookup, VisitControl, is_own_stix};
use crate::publish::release::dispatch::{self, ReleaseRequest};
use crate::publish::release::forecast::{self, NextVersion};
use crate::publish::response::{AffectedObject, PublishResponse, Reassessment};
use crate::review;

/// Maximum versions remembered as propagated. Forgetting one only repeats its lookups.
const DONE_MAX: usize = 100_000;
/// Maximum changes searched to detect concurrent requests.
const CONCURRENT_MAX: usize = 256;
const LISTED_MAX: usize = 5;

/// A document to re-mark.
#[derive(Clone, Copy)]
struct PropagationTask {
    document: ObjectUuid,
    /// The document or marking definition whose change reaches it.
    cause: ObjectUuid,
    /// The log index of that change.
    index: u64,
}

/// Which documents the propagation of a version re-marks first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PropagationScope {
    Dependents,
    /// For a version that may have been marked without knowledge of a concurrent one.
    ItselfAndDependents,
}

struct RepublishedVersion {
    record: ObjectRecord,
    /// Whether only the restricting part of a mixed change was applied.
    is_partial: bool,
}

/// Follows the change feed for as long as the node runs.
pub(crate) async fn run_marking_propagation(service: Arc<Publisher>, job: Job<'_>) {
    let handle = |changes: &[catalog::Change]| -> Result<(), ServiceError> {
        if changes.iter().any(|change| change.kind != ChangeKind::Stored) {
            service.related.opened.clear();
            changes.iter().for_each(|change| service.related.id_sets.invalidate_object(change.record.object));
        }

        // Documents published before the upgrade must not trigger withdrawals without the operator's knowledge.
        let since = service.catalog.backfill_link_index(service.log.now())?;
        let stored = changes.iter().filter_map(Change::stored_record);
        let new = stored.filter(|record| is_own_stix(record) && record.stored >= since);

        // One failing document must not delay the others.
        let results = new.map(|record| propagate_markings(&service, record, PropagationScope::ItselfAndDependents));
        let failures = Vec::from_iter(results.filter_map(Result::err));
        failures.into_iter().next().map_or(Ok(()), Err)
    };
    Follower::new(service.catalog.clone(), "related").follow_changes(job, handle).await;
}

/// Propagates the markings of a request's documents and adds warnings to the response. `before` is the feed head before planning.
pub(in crate::publish) fn propagate_after_release(service: &Publisher, before: Cursor, response: &mut PublishResponse) {
    let scope = choose_scope_and_record_progress(service, before, response);

    // The documents are published by now, so a failure is only a warning.
    for object in response.objects.iter_mut().filter(|object| object.release.is_some()) {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
        let warning = match propagate_markings_of_live_version(service, &uuid, scope) {
            Ok(changed) if changed.is_empty() => continue,
            Ok(changed) => {
                format!("it changes stored STIX objects; published again: {}", format_document_list(&changed))
            }
            Err(error) => format!("stored STIX objects that depend on it are not updated yet: {error}"),
        };
        object.warnings.push(warning);
    }
}

/// Decides whether a request's own documents must be re-marked too. If not, records them as up to date.
fn choose_scope_and_record_progress(
    service: &Publisher,
    before: Cursor,
    response: &PublishResponse,
) -> PropagationScope {
    // Documents from concurrent requests were marked without knowledge of each other.
    let Some(stored) = list_stored_versions_unless_concurrent(service, before, response) else {
        return PropagationScope::ItselfAndDependents;
    };

    // Each document in the request was already marked against the preceding ones.
    for object in stored {
        service.related.progress.lock().marked_at.entry(object.uuid).or_insert(object.index.0);
    }
    PropagationScope::Dependents
}

/// The local STIX versions that changed since `before`. `None` unless they all evidently belong to this request.
fn list_stored_versions_unless_concurrent(
    service: &Publisher,
    before: Cursor,
    response: &PublishResponse,
) -> Option<Vec<ObjectRef>> {
    let own_uuids: BTreeSet<String> = response.objects.iter().map(|object| object.uuid.clone()).collect();
    let page = service.catalog.changes_after(before, CONCURRENT_MAX + own_uuids.len()).next_page().ok()?;
    if page.more {
        return None;
    }

    let mut stored = Vec::new();
    for change in page.items.iter().filter(|change| is_own_stix(&change.record)) {
        if !own_uuids.contains(&change.record.object.uuid.hyphenated()) {
            return None;
        }
        stored.push(change.record.object);
    }
    Some(stored)
}

fn propagate_markings_of_live_version(
    service: &Publisher,
    uuid: &ObjectUuid,
    scope: PropagationScope,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    match service.catalog.current_version(uuid)?.live() {
        Some(record) => propagate_markings(service, &record, scope),
        None => Ok(BTreeSet::new()),
    }
}

/// Re-marks the documents that refer to a marking definition, other than `except`.
fn propagate_review_answer(
    service: &Publisher,
    definition: ObjectUuid,
    except: &ObjectUuid,
) -> Result<(), ServiceError> {
    let mut waiting = BTreeSet::new();
    StixLookup::new(service)?.visit_linked_documents(
        &BTreeSet::from_iter(Link::to_namers(definition)),
        except,
        |_, holder| {
            waiting.insert(holder.uuid);
            VisitControl::Next
        },
    )?;

    // The background task must not advance past a new version before its dependents are updated.
    let _propagation_lock = service.related.propagation_locks.lock(waiting.clone());
    let queue =
        waiting.into_iter().map(|document| PropagationTask { document, cause: definition, index: u64::MAX }).collect();
    update_markings_of_queued_documents(service, queue).map(drop)
}

fn format_document_list(documents: &BTreeSet<ObjectUuid>) -> String {
    let mut names = Vec::from_iter(documents.iter().take(LISTED_MAX).map(ObjectUuid::hyphenated));
    names.extend((documents.len() > LISTED_MAX).then(|| format!("and {} more", documents.len() - LISTED_MAX)));
    names.join(", ")
}

/// Passes the handling rules (markings) of a `new` STIX version on to the stored documents that depend on it. If an
/// object has become TLP:RED, for example, a document that refers to it may need a stricter version too. Returns
/// the documents that were published again.
fn propagate_markings(
    service: &Publisher,
    new: &ObjectRecord,
    scope: PropagationScope,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let uuid = new.object.uuid;
    let index = new.object.index.0;

    // Documents imported from a partner, like those from other hubs, pass nothing on.
    if service.catalog.is_imported(&uuid)? {
        return Ok(BTreeSet::new());
    }

    // Both the publish request and a background task call this for the same version. Whichever comes second waits,
    // and reuses the result.
    let _propagation_lock = service.related.propagation_locks.lock([uuid].into());
    if let Some(changed) = find_cached_propagation_result(service, &new.object) {
        return Ok(changed);
    }

    // Start with the direct dependents. Each document that changes adds its own to the queue.
    let mut queue = VecDeque::new();
    if scope == PropagationScope::ItselfAndDependents {
        queue.push_back(PropagationTask { document: uuid, cause: uuid, index });
    }
    queue_dependents(service, new, &mut queue)?;
    let changed = update_markings_of_queued_documents(service, queue)?;

    // Mark a version as propagated. The memory is bounded: forgetting a version only repeats its lookups.
    let mut progress = service.related.progress.lock();
    if progress.done.len() >= DONE_MAX {
        progress.done.clear();
        progress.marked_at.clear();
    }
    progress.done.insert(new.object, changed.clone());

    Ok(changed)
}

/// The documents that a version has changed, if it has been propagated already.
fn find_cached_propagation_result(service: &Publisher, version: &ObjectRef) -> Option<BTreeSet<ObjectUuid>> {
    // A thread that has just created this version marks it as done before it releases the lock.
    let _marking_lock = service.related.marking_locks.lock([version.uuid].into());
    service.related.progress.lock().done.get(version).cloned()
}

/// Queues the documents that a new version may change.
fn queue_dependents(
    service: &Publisher,
    new: &ObjectRecord,
    queue: &mut VecDeque<PropagationTask>,
) -> Result<(), StoreError> {
    // The documents that a stored version may change, and that have not been re-marked since.
    let has_seen =
        |document: &ObjectUuid| service.related.progress.lock().was_marked_after(document, new.object.index.0);
    for document in dependents::find_affected_documents(service, ChangedDocument::Stored(new), has_seen)? {
        queue.push_back(PropagationTask { document, cause: new.object.uuid, index: new.object.index.0 });
    }
    Ok(())
}

/// Re-marks the queued documents and, transitively, the dependents of those that change.
fn update_markings_of_queued_documents(
    service: &Publisher,
    mut queue: VecDeque<PropagationTask>,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let mut changed = BTreeSet::<ObjectRef>::new();
    let mut first_error = None::<ServiceError>;

    // One failing document must not keep a restriction from the others, so errors wait until the end.
    while let Some(task) = queue.pop_front() {
        let result = update_markings_and_queue_dependents(service, task, &mut queue, &mut changed);
        first_error = first_error.or(result.err());
    }

    if let Some(error) = first_error {
        // Let the background task retry the changed documents.
        service.related.progress.lock().done.retain(|object, _| !changed.contains(object));
        return Err(error);
    }
    Ok(changed.into_iter().map(|object| object.uuid).collect())
}

/// One step in spreading a change of handling rules (markings) through STIX documents that refer to each other.
/// Recomputes the markings of the task's document, and publishes it again if they differ. The new version is then
/// added to `changed`, and the follow-up work to `queue`.
fn update_markings_and_queue_dependents(
    service: &Publisher,
    task: PropagationTask,
    queue: &mut VecDeque<PropagationTask>,
    changed: &mut BTreeSet<ObjectRef>,
) -> Result<(), ServiceError> {
    let RepublishedVersion { record, is_partial } = match update_markings_if_outdated(service, task) {
        Ok(Some(republished)) => republished,
        Ok(None) => return Ok(()),
        // A retry would fail in the same way, so a person has to look at it.
        Err(error) if forecast::is_permanent(&error) => {
            let object = task.document.hyphenated();
            tracing::error!(object, %error, "cannot update the markings of a stored STIX document; check it, and withdraw it if necessary");
            return Ok(());
        }
        Err(error) => return Err(error),
    };

    // Its own dependents may change in turn.
    changed.insert(record.object);
    let queued = queue_dependents(service, &record, queue);

    // If some parts became stricter and others more open, only the former may have been applied. Then queue the
    // document again for the rest.
    if is_partial {
        queue.push_back(PropagationTask { index: record.object.index.0, ..task });
    }
    Ok(queued?)
}

/// Re-marks one document unless it is up to date. The new version is marked as done, because the caller propagates it.
fn update_markings_if_outdated(
    service: &Publisher,
    PropagationTask { document, cause, index }: PropagationTask,
) -> Result<Option<RepublishedVersion>, ServiceError> {
    let related = &service.related;
    let _marking_lock = related.marking_locks.lock([document].into());
    if related.progress.lock().was_marked_after(&document, index) {
        return Ok(None);
    }

    let size = service.log.size()?.0;
    let marked = republish_if_changed(service, &document, &cause)?;
    let mut progress = related.progress.lock();
    progress.marked_at.insert(document, size);
    progress.done.extend(marked.iter().map(|marked| (marked.record.object, BTreeSet::new())));
    Ok(marked)
}

/// Recomputes the handling rules (markings) of one of our STIX documents after a change in another, `cause`, and
/// publishes its next version if markings or values differ. Returns that version if it is stored already. `None` if
/// none was needed, or it is still delayed or waiting to be signed.
fn republish_if_changed(
    service: &Publisher,
    uuid: &ObjectUuid,
    cause: &ObjectUuid,
) -> Result<Option<RepublishedVersion>, ServiceError> {
    let Some(record) = service.catalog.current_version(uuid)?.live().filter(is_own_stix) else { return Ok(None) };

    // The next version is built from the stored one, so a later one that was issued must be stored first.
    let progress = &service.related.progress;
    if progress.lock().issued.get(uuid).is_some_and(|issued| *issued > record.object.version) {
        return Err(ServiceError::retryable_error("the previous change is not signed yet"));
    }
    progress.lock().issued.remove(uuid);

    let next = NextVersion::plan(&mut StixLookup::new(service)?, uuid, Some(cause))?
        .filter(NextVersion::should_publish_automatically);
    let Some(next) = next else { return Ok(None) };
    let version = next.planned.plan.version;
    let (response, is_partial) = publish_next_version(service, uuid, next)?;

    // A version that is neither stored nor deliberately delayed (on hold) still waits for its signature. Remember
    // it for the check above.
    let stored = service.catalog.current_version(uuid)?.live().filter(|record| record.object.version == version);
    if stored.is_none() && !response.is_unsent() {
        progress.lock().issued.insert(*uuid, version);
    }
    Ok(stored.map(|record| RepublishedVersion { record, is_partial }))
}

/// Publishes a stored STIX document again after its handling rules (markings) have changed. Stricter markings go
/// out at once, whereas wider ones first wait for the hold window, in which an operator can cancel. Returns the
/// response, and `true` if only the stricter half of a mixed change was applied.
fn publish_next_version(
    service: &Publisher,
    uuid: &ObjectUuid,
    next: NextVersion,
) -> Result<(PublishResponse, bool), ServiceError> {
    let NextVersion { mut native, parameters, planned, change, is_kept, .. } = next;
    let version = planned.plan.version;
    let has_hold_window = !parameters.urgent && service.checks.hold_window_s(std::iter::once(&planned.quality)) > 0;
    drop(planned);

    // A mixed change goes out at once for its restrictions. Leave out its relaxations if they would bypass the hold
    // window, or a reviewer's decision to keep parts here (`is_kept`).
    let is_partial = change == MarkingChange::Mixed && (has_hold_window || is_kept);
    if is_partial {
        native = graph::as_tightening(&native).map_err(ServiceError::integrity_error)?;
    }
    let native = Arc::new(native);

    // The reviewer's decision also holds for the version that is made here.
    if is_kept {
        review::mark_reviewed(&service.review, uuid, version)?;
    }

    let response = match change {
        MarkingChange::None | MarkingChange::Wider => {
            // `hold_s: None` selects the configured hold window.
            let request = ReleaseRequest::for_revision(Arc::clone(&native).into(), parameters, None);
            dispatch::publish_as_service(service, &ReleaseRequest { hold_s: None, ..request })?
        }
        MarkingChange::Stricter | MarkingChange::Mixed => {
            release_stricter_version_or_recall(service, uuid, &native, &parameters)?
        }
    };
    tracing::info!(object = %uuid.hyphenated(), ?change, "updated the markings of a stored STIX document");
    Ok((response, is_partial))
}

/// Releases a stricter version at once. If that is blocked, the version goes to nobody, because
/// the restriction cannot wait.
fn release_stricter_version_or_recall(
    service: &Publisher,
    uuid: &ObjectUuid,
    native: &Arc<Vec<u8>>,
    parameters: &PublishParameters,
) -> Result<PublishResponse, ServiceError> {
    let release = |parameters| {
        dispatch::publish_restriction(
            service,
            &ReleaseRequest::for_revision(Arc::clone(native).into(), parameters, None),
        )
    };
    match release(parameters.clone()) {
        Err(cause) if cause.kind == ErrorKind::Invalid || service.log.check_may_log_release().is_err() => {
            tracing::warn!(object = %uuid.hyphenated(), %cause, "a STIX document is withdrawn from all hubs; publish it again");
            release(parameters.without_recipients())
        }
        result => result,
    }
}

/// The TLP levels that a reviewer has assigned to marking definitions.
#[derive(Debug, Default)]
pub struct MarkingAnswers(Vec<(ObjectUuid, Tlp)>);

impl MarkingAnswers {
    /// Extracts the answers from a corrected document. Only its own definitions and those that the original's `warnings` call missing
    /// are included, so that a correction cannot override a stored definition.
    pub fn from_correction(corrected: &[u8], warnings: &[Warning]) -> Self {
        let mut answers = Vec::new();
        for (id, tlp) in stix::answers_in(corrected) {
            let is_missing = warnings.contains(&Warning::MissingDefinition { id: id.clone() });
            if (is_missing || stix::contains_object(corrected, &id))
                && let Some((_, uuid)) = id.rsplit_once("--")
                && let Ok(definition) = ObjectUuid::parse_hyphenated(uuid)
            {
                answers.push((definition, tlp));
            }
        }
        Self(answers)
    }

    /// Stores the answers, which apply from now on.
    pub fn save(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self.0.iter().try_for_each(|(definition, tlp)| {
            lookup::set_reviewed_marking_tlp(&service.store, definition, Some(*tlp))
        })?)
    }

    /// Removes the answers after the corrected document was rejected.
    pub fn discard(&self, service: &Publisher) -> Result<(), ServiceError> {
        Ok(self
            .0
            .iter()
            .try_for_each(|(definition, _)| lookup::set_reviewed_marking_tlp(&service.store, definition, None))?)
    }

    /// Publishes the documents that were waiting for these answers, except `answered`. Blocks.
    pub fn publish_documents_awaiting_answers(
        &self,
        service: &Publisher,
        answered: &ObjectUuid,
    ) -> Result<(), ServiceError> {
        self.0.iter().try_for_each(|(definition, _)| propagate_review_answer(service, *definition, answered))
    }
}

impl Publisher {
    /// Lets an operator lift restrictions that STIX documents once inherited, and that nothing stored justifies any
    /// more. Recomputes the handling rules of `documents` (by default all of ours) from scratch, and republishes
    /// the less restricted ones to their recipients. A dry run only reports them. Blocks the thread.
    pub fn reassess_markings_and_republish(
        &self,
        user: u32,
        documents: Option<Vec<ObjectUuid>>,
        dry_run: bool,
    ) -> Result<Reassessment, ServiceError> {
        let documents = match documents {
            Some(documents) => documents,
            None => self.list_own_stix_documents()?,
        };

        // Without the locks, the background task would restrict each new version again, based on copies not yet reassessed.
        let _locks =
            if dry_run { None } else { Some(self.related.propagation_locks.lock(documents.iter().copied().collect())) };

        let mut result = Reassessment { dry_run, ..Reassessment::default() };
        for uuid in documents {
            result.examined += 1;
            match self.reassess_and_republish_document(user, &uuid, dry_run) {
                Ok(object) => result.affected.extend(object),

                // A failure that no retry would cure is reported, and does not stop the others.
                Err(error) if forecast::is_permanent(&error) => {
                    result.failed.insert(uuid.hyphenated(), error.message);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(result)
    }

    fn list_own_stix_documents(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        let query = Query { format: Some(STIX_MEDIA_TYPE.to_owned()), origins: vec![self.me], ..Query::default() };
        let mut documents = Vec::new();
        for record in self.catalog.scan(&query) {
            let uuid = record?.object.uuid;
            if !self.catalog.is_imported(&uuid)? {
                documents.push(uuid);
            }
        }
        Ok(documents)
    }

    /// Recomputes one STIX document's handling rules from scratch, and publishes it again if that lifts a
    /// restriction, for example one inherited from an object that has since been withdrawn. Returns a description
    /// of the effects, or `None` if nothing is lifted. A dry run only describes them.
    fn reassess_and_republish_document(
        &self,
        user: u32,
        uuid: &ObjectUuid,
        dry_run: bool,
    ) -> Result<Option<AffectedObject>, ServiceError> {
        let _marking_lock = self.related.marking_locks.lock([*uuid].into());

        // Prepare the next version. With `None` as its cause, the old restrictions are not carried over.
        let mut next = NextVersion::plan(&mut StixLookup::new(self)?, uuid, None)?.ok_or_else(|| {
            ServiceError::not_found_with_message("this hub has published no such STIX object, or has withdrawn it")
        })?;

        // Go on only if some part becomes less restricted, and never against a reviewer's decision.
        if !matches!(next.change, MarkingChange::Wider | MarkingChange::Mixed) {
            return Ok(None);
        }
        if next.is_kept {
            return Err(ServiceError::usage_error(
                "a reviewer has kept parts of it at this hub; publish its file again",
            ));
        }

        let object = next.describe_effects(self)?;
        if !dry_run {
            let request = ReleaseRequest::for_revision(next.native.into(), next.parameters, Some(user));
            dispatch::publish_as_service(self, &request)?;
        }
        Ok(Some(object))
    }
}
