//! Marks the stored documents again that depend on a new one, and publishes those that change.
//!
//! A request does this before it answers. A background task follows the change feed, and does it for what left a hold window or was
//! interrupted.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{self, Change, Graph, Link, Node};
use cresset_policy::{Addressing, Overrides};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::lookup::{Age, Content, Holder, Lookup, Visit, open, with_label};
use crate::catalog::ownership::Owner;
use crate::catalog::{self, ChangeKind, Cursor, Follower};
use crate::error::{ErrorKind, ServiceError};
use crate::order::{Amended, PublishOrder};
use crate::publish::history::Published;
use crate::publish::intake::VERSION_STEP;
use crate::publish::response::PublishAnswer;
use crate::publish::submit::{self, Request, Terms};
use crate::publish::{Publisher, plan, revise};
use crate::review;

/// Versions that are remembered as done. Forgetting one only repeats its lookups.
const DONE_MAX: usize = 100_000;
/// Earlier copies of an object that are compared, in each class, to see whether it says anything new.
const COMPARED_MAX: usize = 2;
/// Documents that are examined for having an object that a new one names. Their copies pass a change on to the others.
const NAMED_COPIES_MAX: usize = 16;
/// Versions of one id in a document that are compared with others in pairs. Marking a document again is linear, and settles the rest.
const PAIRED_MAX: usize = 64;
/// Changes that are searched for concurrent requests.
const CONCURRENT_MAX: usize = 256;
/// Documents that a response names.
const LISTED_MAX: usize = 5;

/// What has been done since the start.
#[derive(Default)]
pub(super) struct Progress {
    /// Versions that have passed their markings on, each with the documents that it has changed.
    done: HashMap<ObjectRef, BTreeSet<ObjectUuid>>,
    /// Versions that were given to the log and may not be stored yet.
    issued: HashMap<ObjectUuid, ObjectVersion>,
    /// For each document, the size of the log when it was last marked.
    marked_at: HashMap<ObjectUuid, u64>,
}

impl Progress {
    /// Whether a document was marked after the version at this index was stored. Otherwise each file of a request would have every
    /// related one marked again.
    fn has_seen(&self, document: &ObjectUuid, index: u64) -> bool {
        self.marked_at.get(document).is_some_and(|size| *size > index)
    }
}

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
    let page = service.catalog.changes(before, CONCURRENT_MAX + own.len()).ok().filter(|page| !page.more);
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

fn is_own_stix(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Own && record.format == STIX_MEDIA_TYPE
}

fn listed(documents: &BTreeSet<ObjectUuid>) -> String {
    let mut names = Vec::from_iter(documents.iter().take(LISTED_MAX).map(ObjectUuid::hyphenated));
    names.extend((documents.len() > LISTED_MAX).then(|| format!("and {} more", documents.len() - LISTED_MAX)));
    names.join(", ")
}

/// Passes on what a stored version says, and returns the documents that were published again. With `checks_itself` it is marked again
/// first.
fn spread(service: &Publisher, new: &ObjectRecord, checks_itself: bool) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let (related, uuid, index) = (&service.related, new.object.uuid, new.object.index.0);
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
    let (mut changed, mut failure) = (BTreeSet::<ObjectRef>::new(), None::<ServiceError>);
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
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Integrity) => {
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

/// The live own documents whose markings or values a stored version may change.
fn dependents(service: &Publisher, record: &ObjectRecord) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let (uuid, mut lookup) = (record.object.uuid, Lookup::new(service)?);
    let indexed = service.catalog.take_graph(record).map(|graph| with_label(service, record, graph)).transpose()?;
    let opened = if indexed.is_none() { open(service, record)? } else { None };
    let Some(new) = indexed.as_ref().or(opened.as_ref().map(|content| &content.graph)) else {
        return Ok(BTreeSet::new());
    };
    let (owner, since) = lookup.standing(&uuid)?;
    let known = known_objects(&mut lookup, record, new, (owner, since))?;
    let mut sources = BTreeMap::<Link, Vec<&Node>>::new();
    for (node, known) in new.nodes().zip(&known).filter(|(_, known)| !known.is_copy) {
        for link in node.dependents(known.has_same_marking == Some(true)) {
            sources.entry(link).or_default().push(node);
        }
    }
    let (mut found, mut counts) = (Found::new(), HashMap::<Link, usize>::new());
    lookup.each_holder(&BTreeSet::from_iter(sources.keys().copied()), &uuid, |link, holder| {
        let is_own_id = sources.get(&link).is_some_and(|nodes| nodes.iter().any(|node| node.uuid == link.id));
        // Whether somebody else's document has to follow is decided when it is marked.
        if owner.may_change(holder.owner) || (is_own_id && !matches!(holder.owner, Owner::Hub(_))) {
            note(&mut found, link, holder);
            *counts.entry(link).or_default() += usize::from(!is_own_id);
        }
        if counts.get(&link).is_some_and(|count| *count >= NAMED_COPIES_MAX) { Visit::Stop } else { Visit::Next }
    })?;
    let mut affected = BTreeSet::new();
    found.retain(|document, _| !service.related.progress.lock().has_seen(document, record.object.index.0));
    for (holder, links) in found.into_values() {
        let Some(old) = lookup.open(&holder)? else { continue };
        let may_change = |link: &Link| {
            let nodes = sources.get(link).map_or(&[][..], Vec::as_slice);
            (nodes.len() > PAIRED_MAX && old.graph.linked(*link).nth(PAIRED_MAX).is_some())
                || old.graph.linked(*link).any(|other| nodes.iter().any(|node| node.may_change(other)))
        };
        affected.extend(links.iter().any(may_change).then_some(holder.uuid));
    }
    Ok(affected)
}

/// Documents with the links that they were found by.
type Found = BTreeMap<ObjectUuid, (Rc<Holder>, Vec<Link>)>;

fn note(found: &mut Found, link: Link, holder: &Rc<Holder>) {
    found.entry(holder.uuid).or_insert_with(|| (holder.clone(), Vec::new())).1.push(link);
}

/// What earlier documents of its owner have said about an object already, and passed on.
#[derive(Clone, Copy, Default)]
struct Known {
    is_copy: bool,
    /// `None` if the id is new.
    has_same_marking: Option<bool>,
}

/// For each node of a version. A producer's identity is in each of its documents, and must not send every request through all others.
fn known_objects(
    lookup: &mut Lookup<'_>,
    record: &ObjectRecord,
    new: &Graph,
    (owner, since): (Owner, Age),
) -> Result<Vec<Known>, StoreError> {
    let (service, uuid) = (lookup.service, record.object.uuid);
    let mut by_id = HashMap::<ObjectUuid, Vec<(usize, &Node)>>::new();
    new.nodes().enumerate().for_each(|(at, node)| by_id.entry(node.uuid).or_default().push((at, node)));
    let mut known = vec![Known::default(); new.nodes().count()];
    let mut compare = |old: &Content, id: &ObjectUuid| {
        for (at, node) in by_id.get(id).into_iter().flatten() {
            let Some(known) = known.get_mut(*at) else { continue };
            if old.graph.versions(id).nth(PAIRED_MAX).is_some() {
                known.has_same_marking = Some(false);
                continue;
            }
            for copy in old.graph.versions(id) {
                known.is_copy |= node.is_copy_of(copy);
                known.has_same_marking = Some(known.has_same_marking != Some(false) && node.has_marking_of(copy));
            }
        }
    };
    let earlier = service.catalog.versions(&uuid)?.into_iter().rfind(|it| it.object.version < record.object.version);
    if let Some(previous) = earlier.filter(is_own_stix).map_or(Ok(None), |earlier| open(service, &earlier))? {
        by_id.keys().for_each(|id| compare(&previous, id));
    }
    let (mut found, mut counts) = (Found::new(), HashMap::<Link, usize>::new());
    lookup.each_holder(
        &BTreeSet::from_iter(by_id.keys().copied().flat_map(Link::to_versions)),
        &uuid,
        |link, holder| {
            let count = counts.entry(link).or_default();
            if holder.owner == owner && holder.since < since {
                note(&mut found, link, holder);
                *count += 1;
            }
            if *count >= COMPARED_MAX { Visit::Stop } else { Visit::Next }
        },
    )?;
    for (holder, links) in found.into_values() {
        let Some(old) = lookup.open(&holder)? else { continue };
        links.iter().for_each(|link| compare(&old, &link.id));
    }
    Ok(known)
}

/// Publishes the next version of a stored document if its markings or values have changed, and returns that once it is stored.
fn mark_again(service: &Publisher, uuid: &ObjectUuid, cause: &ObjectUuid) -> Result<Option<Marked>, ServiceError> {
    let Some(record) = service.catalog.current(uuid)?.live().filter(is_own_stix) else { return Ok(None) };
    if service.catalog.is_imported(uuid)? {
        return Ok(None);
    }
    let (current, progress) = (record.object.version, &service.related.progress);
    if progress.lock().issued.get(uuid).is_some_and(|issued| *issued > current) {
        return Err(ServiceError::not_yet("the previous change is not signed yet"));
    }
    progress.lock().issued.remove(uuid);
    let (Some(stored), Some((_, Some(view)))) = (open(service, &record)?, service.local_version(uuid)?) else {
        return Err(ServiceError::integrity("it cannot be read"));
    };
    let version = ObjectVersion(current.0.saturating_add(VERSION_STEP));
    let native = graph::restated(&view, &stored.graph, version, cause);
    let mut native = native.map_err(ServiceError::integrity)?;
    drop(view);
    let order = next_order(service, uuid, (current, version))?;
    let planned = plan(service, &native, &order)?.pop().ok_or_else(|| ServiceError::integrity("it has no plan"))?;
    let change = graph::compare(&stored.units, &planned.parsed.object.units);
    let has_hold_window = !order.urgent && service.checks.window_s(std::iter::once(&planned.quality)) > 0;
    drop(planned);
    // A reviewer has decided to keep its held parts at this hub. That also holds for the version that is made here.
    let is_kept = review::is_settled(&service.review, uuid, current)?;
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
        submit::release(service, &request)
    };
    let recall_whole = |cause: &dyn std::fmt::Display| {
        tracing::warn!(object = %uuid.hyphenated(), %cause, "a STIX document is recalled whole; publish it again");
        let addressing = Addressing { only: true, ..Addressing::default() };
        release(PublishOrder { addressing, ..order.clone() }, Some(0))
    };
    if is_kept && change >= Change::Stricter {
        review::settle(&service.review, uuid, version)?;
    }
    let answer = match change {
        Change::None => return Ok(None),
        Change::Wider if is_kept => return Ok(None),
        Change::Wider => release(order.clone(), None)?,
        Change::Stricter | Change::Mixed => match release(order.clone(), Some(0)) {
            // Nobody is there to approve it. The restriction must not wait, so the rest of the document does.
            Err(error) if error.kind == ErrorKind::Invalid || service.membership.snapshot().stopped.is_some() => {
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

/// To the same recipients, and with the same label in the release record.
fn next_order(
    service: &Publisher,
    uuid: &ObjectUuid,
    (current, next): (ObjectVersion, ObjectVersion),
) -> Result<PublishOrder, ServiceError> {
    let (_, mut order) = revise::current(service, uuid)?;
    let before = Published::find(service, uuid)?.releases.iter().find_map(|release| release.overrides);
    let overrides =
        before.map(|before| Overrides { stated_version: before.stated_version.or(Some(current)), ..before });
    order.amendments.insert((*uuid, next), Amended { overrides, ..Amended::default() });
    Ok(order)
}
