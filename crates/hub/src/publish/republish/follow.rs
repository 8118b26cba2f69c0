//! Marks the stored documents again that depend on a new one, and publishes those that change.
//!
//! A request does this before it answers. A background task follows the change feed, and does it for what left a hold window or was
//! interrupted.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use cresset_interop::stix::graph::{self, Change, Link};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use crate::catalog::{self, ChangeKind, Cursor, Follower};
use crate::error::{ErrorKind, ServiceError};
use crate::order::PublishOrder;
use crate::publish::Publisher;
use crate::publish::dispatch::{self, Request, Terms};
use crate::publish::related::dependents::{self, Changed};
use crate::publish::related::lookup::{Lookup, Visit, is_own_stix};
use crate::publish::related::next::{self, NextVersion};
use crate::publish::response::PublishAnswer;
use crate::review;

/// Versions that are remembered as done. Forgetting one only repeats its lookups.
const DONE_MAX: usize = 100_000;
/// Changes that are searched for concurrent requests.
const CONCURRENT_MAX: usize = 256;
/// Documents that a response names.
const LISTED_MAX: usize = 5;

/// A document to mark again, the cause, and the index at which that is stored.
type Task = (ObjectUuid, ObjectUuid, u64);

/// The stored next version of a document.
struct Marked {
    record: ObjectRecord,
    /// It has only the restrictions of a change that also releases something.
    is_partial: bool,
}

/// Follows the change feed for as long as the node runs.
pub(crate) async fn run(service: Arc<Publisher>) {
    let handle = |changes: &[catalog::Change]| -> Result<(), ServiceError> {
        if changes.iter().any(|change| change.kind != ChangeKind::Stored) {
            service.related.opened.clear();
            changes.iter().for_each(|change| service.related.id_sets.forget(change.record.object));
        }
        // What was published before the upgrade is not recalled behind the operator's back.
        let since = service.catalog.link_earlier_documents(service.log.now())?;
        let stored = changes.iter().filter(|change| change.kind == ChangeKind::Stored).map(|change| &change.record);
        let new = stored.filter(|record| is_own_stix(record) && record.stored >= since);
        // One document that has to wait must not keep the others waiting.
        let failures = Vec::from_iter(new.filter_map(|record| spread(&service, record, true).err()));
        failures.into_iter().next().map_or(Ok(()), Err)
    };
    Follower::new(service.catalog.clone(), "related").changes(handle).await;
}

/// Does it for the documents of a request, and tells the publisher. `before` is the end of the change feed before they were planned.
pub(in crate::publish) fn after_release(service: &Publisher, before: Cursor, answer: &mut PublishAnswer) {
    // Documents that were planned at the same time have not seen each other.
    let own: BTreeSet<String> = answer.objects.iter().map(|object| object.uuid.clone()).collect();
    let page = service.catalog.feed(before, CONCURRENT_MAX + own.len()).next_page().ok().filter(|page| !page.more);
    let stored: Option<Vec<ObjectRef>> = page.map(|page| {
        page.items.iter().filter(|change| is_own_stix(&change.record)).map(|change| change.record.object).collect()
    });
    let stored = stored.filter(|stored| stored.iter().all(|object| own.contains(&object.uuid.hyphenated())));
    let is_alone = stored.is_some();
    // Each of the request's documents has seen those before it.
    for object in stored.into_iter().flatten() {
        service.related.progress.lock().marked_at.entry(object.uuid).or_insert(object.index.0);
    }
    for object in answer.objects.iter_mut().filter(|object| object.release.is_some()) {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
        let record = service.catalog.current(&uuid).map_err(ServiceError::from);
        let changed = record.and_then(|it| it.live().map_or(Ok(BTreeSet::new()), |it| spread(service, &it, !is_alone)));
        object.warnings.extend(match changed {
            Ok(changed) if changed.is_empty() => None,
            Ok(changed) => Some(format!("it changes stored STIX objects; published again: {}", listed(&changed))),
            Err(error) => Some(format!("stored STIX objects that depend on it are not updated yet: {error}")),
        });
    }
}

/// Marks the documents again that refer to a marking definition, but for one.
pub(super) fn after_answer(
    service: &Publisher,
    definition: ObjectUuid,
    except: &ObjectUuid,
) -> Result<(), ServiceError> {
    let mut waiting = BTreeSet::new();
    Lookup::new(service)?.each_holder(&BTreeSet::from_iter(Link::to_namers(definition)), except, |_, holder| {
        waiting.insert(holder.uuid);
        Visit::Next
    })?;
    // The background task must not pass a new version before its dependents have followed.
    let _spreading = service.related.spreading.enter(waiting.clone());
    let queue = waiting.into_iter().map(|document| (document, definition, u64::MAX)).collect();
    work_off(service, queue).map(drop)
}

fn listed(documents: &BTreeSet<ObjectUuid>) -> String {
    let mut names = Vec::from_iter(documents.iter().take(LISTED_MAX).map(ObjectUuid::hyphenated));
    names.extend((documents.len() > LISTED_MAX).then(|| format!("and {} more", documents.len() - LISTED_MAX)));
    names.join(", ")
}

/// Passes on what a stored version says, and returns the documents that were published again. With `checks_itself` it is marked again
/// first.
fn spread(service: &Publisher, new: &ObjectRecord, checks_itself: bool) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let related = &service.related;
    let uuid = new.object.uuid;
    let index = new.object.index.0;
    // Like a received document, it changes none of this hub's, and follows none.
    if service.catalog.is_imported(&uuid)? {
        return Ok(BTreeSet::new());
    }
    let _spreading = related.spreading.enter([uuid].into());
    let done = {
        // Whoever has just made this version notes it before unlocking the document.
        let _marking = related.marking.enter([uuid].into());
        related.progress.lock().done.get(&new.object).cloned()
    };
    if let Some(changed) = done {
        return Ok(changed);
    }
    let documents = checks_itself.then_some(uuid).into_iter().chain(dependents(service, new)?);
    let changed = work_off(service, documents.map(|document| (document, uuid, index)).collect())?;
    let mut progress = related.progress.lock();
    if progress.done.len() >= DONE_MAX {
        progress.done.clear();
        progress.marked_at.clear();
    }
    progress.done.insert(new.object, changed.clone());
    Ok(changed)
}

/// Marks documents again, each because of a cause, and then those that depend on the ones that have changed.
fn work_off(service: &Publisher, mut queue: VecDeque<Task>) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let mut changed = BTreeSet::<ObjectRef>::new();
    let mut failure = None::<ServiceError>;
    while let Some(task @ (document, cause, _)) = queue.pop_front() {
        match work_on(service, task) {
            Ok(None) => {}
            Ok(Some(Marked { record, is_partial })) => {
                let index = record.object.index.0;
                changed.insert(record.object);
                match dependents(service, &record) {
                    Ok(documents) => queue.extend(documents.into_iter().map(|next| (next, document, index))),
                    Err(error) => failure = failure.or(Some(error.into())),
                }
                queue.extend(is_partial.then_some((document, cause, index)));
            }
            Err(error) if next::is_permanent(&error) => {
                let object = document.hyphenated();
                tracing::error!(object, %error, "a stored STIX document cannot follow a later object; check it, and withdraw it if necessary");
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    if let Some(error) = failure {
        // The background task takes over, and must not skip them.
        service.related.progress.lock().done.retain(|object, _| !changed.contains(object));
        return Err(error);
    }
    Ok(changed.into_iter().map(|object| object.uuid).collect())
}

/// Marks one document again, unless it has seen the cause. The caller passes the new version on, so that is noted as done.
fn work_on(service: &Publisher, (document, cause, index): Task) -> Result<Option<Marked>, ServiceError> {
    let related = &service.related;
    let _marking = related.marking.enter([document].into());
    if related.progress.lock().has_seen(&document, index) {
        return Ok(None);
    }
    let size = service.store.logs.log_size(&service.log.id)?.0;
    let marked = mark_again(service, &document, &cause)?;
    let mut progress = related.progress.lock();
    progress.marked_at.insert(document, size);
    progress.done.extend(marked.iter().map(|marked| (marked.record.object, BTreeSet::new())));
    Ok(marked)
}

/// The documents that a stored version may change, and that have not seen it.
fn dependents(service: &Publisher, record: &ObjectRecord) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let has_seen = |document: &ObjectUuid| service.related.progress.lock().has_seen(document, record.object.index.0);
    dependents::of(service, Changed::Stored(record), has_seen)
}

/// Publishes the next version of a stored document if its markings or values have changed, and returns that once it is stored.
fn mark_again(service: &Publisher, uuid: &ObjectUuid, cause: &ObjectUuid) -> Result<Option<Marked>, ServiceError> {
    let Some(record) = service.catalog.current(uuid)?.live().filter(is_own_stix) else { return Ok(None) };
    let current = record.object.version;
    let progress = &service.related.progress;
    if progress.lock().issued.get(uuid).is_some_and(|issued| *issued > current) {
        return Err(ServiceError::not_yet("the previous change is not signed yet"));
    }
    progress.lock().issued.remove(uuid);
    let next = NextVersion::plan(&mut Lookup::new(service)?, uuid, Some(cause))?.filter(NextVersion::is_due);
    let Some(NextVersion { mut native, order, planned, change, is_kept, .. }) = next else { return Ok(None) };
    let version = planned.plan.version;
    let has_hold_window = !order.urgent && service.checks.window_s(std::iter::once(&planned.quality)) > 0;
    drop(planned);
    // A restriction must not wait, and must not take along what has to.
    let is_partial = change == Change::Mixed && (has_hold_window || is_kept);
    if is_partial {
        native = graph::as_tightening(&native).map_err(ServiceError::integrity)?;
    }
    let native = Arc::new(native);
    let release = |order: PublishOrder, hold_s| {
        let request = Request {
            native: native.clone().into(),
            terms: Terms::Order(order),
            publisher: None,
            hold_s,
            keep_at_home: true,
        };
        dispatch::release(service, &request)
    };
    let recall_whole = |cause: &dyn std::fmt::Display| {
        tracing::warn!(object = %uuid.hyphenated(), %cause, "a STIX document is recalled whole; publish it again");
        release(next::to_nobody(&order), Some(0))
    };
    // The reviewer's decision also holds for the version that is made here.
    if is_kept {
        review::settle(&service.review, uuid, version)?;
    }
    let answer = match change {
        Change::None | Change::Wider => release(order.clone(), None)?,
        Change::Stricter | Change::Mixed => match release(order.clone(), Some(0)) {
            // Nobody is there to approve it. The restriction must not wait, so the rest of the document does.
            Err(error) if error.kind == ErrorKind::Invalid || service.log.may_log_release().is_err() => {
                recall_whole(&error)?
            }
            answer => answer?,
        },
    };
    tracing::info!(object = %uuid.hyphenated(), ?change, "a stored STIX document follows a later object");
    let next = service.catalog.current(uuid)?.live().filter(|record| record.object.version == version);
    if next.is_none() && answer.hold.is_none() {
        progress.lock().issued.insert(*uuid, version);
    }
    Ok(next.map(|record| Marked { record, is_partial }))
}
