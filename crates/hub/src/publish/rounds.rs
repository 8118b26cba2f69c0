//! Executes plans: one append per object, with many appends in flight, so that thousands of objects share a few
//! signatures.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::mpsc::{Receiver, sync_channel};

use cresset_policy::plan::DeliveryMode;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::limits::{WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};
use cresset_provenance::log_writer::{AppendRequest, Lane};
use cresset_provenance::objects::ObjectStatus;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{AppendResponse, Prefetch};
use parking_lot::MutexGuard;

use super::make::{ObjectLeaves, add_notice, make, publish_key};
use super::respelled::adopt_stored_digest;
use super::supersede::{self, SupersessionNotice, SupersessionPlan};
use super::{
    ExecutionOutcome, PlannedPublish, PublishError, Publisher, SubmittedPublish, derived, redelivery, repeat,
    restriction,
};
use crate::log::audiences::AudienceKeyManager;
use crate::log::is_durable;
use crate::log::opening_journal::{self, JournaledOpening};
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::parallel;

/// Leaves per batch. Kept small, because an alert must wait until every hub has mirrored the preceding flush.
const ROUND_LEAVES: usize = 512;
/// Bytes per batch; a larger object gets its own batch.
const ROUND_BYTES: u64 = 8 << 20;
/// Maximum batches in flight: enough to fill a flush, but below the writer's queue limit.
const ROUNDS_UNDER_WAY: usize = 8;
const BATCH_OBJECTS: usize = 256;
/// Memory limit for objects prepared in parallel; a larger object is prepared alone.
const BATCH_BYTES: u64 = 4 << 20;

/// Executes plans in order and waits for the writer. A refused object does not block the others.
pub fn execute(service: &Publisher, plans: Vec<PlannedPublish>, order: &PublishParameters) -> Vec<ExecutionOutcome> {
    // Lock the objects until the log responds, so that one version cannot be published with different contents.
    let _passage = service.under_way.enter(plans.iter().map(|planned| planned.plan.object).collect());
    let mut rounds =
        AppendPipeline::new(service, lane(order.urgent, plans.len(), service.log.writer.status().outstanding));
    let size = |(_, planned): &(usize, PlannedPublish)| (planned.plan.object, planned.parsed.object.units.octets());
    for batch in parallel::batches(plans.into_iter().enumerate(), BATCH_OBJECTS, BATCH_BYTES, size) {
        if batch.iter().any(|(_, planned)| rounds.uuids.contains(&planned.plan.object)) {
            // Wait for the object's pending append, because the seed of its attribute tree may come from the stored copy.
            rounds.wait_for_all();
        }
        let is_stuck = rounds.is_stuck;
        let _prefetch = prefetch(service, &batch);
        let batch = parallel::PUBLISH.map(batch, |(place, mut planned)| {
            let prepared = prepare(service, is_stuck, &mut planned, order, None);
            (place, planned, prepared)
        });
        for (place, planned, prepared) in batch {
            submit(&mut rounds, (place, planned), prepared, None, order);
        }
    }
    rounds.wait_for_all();
    rounds.done.into_values().collect()
}

/// Logs "superseded" notices for versions that are in the log already. The caller holds the locks on their objects.
pub(super) fn execute_notices(service: &Publisher, notices: Vec<SupersessionNotice>) -> Vec<ExecutionOutcome> {
    let mut rounds = AppendPipeline::new(service, Lane::Normal);
    for (place, notice) in notices.into_iter().enumerate() {
        let mut granting = None;
        let prepared = prepare_notice(service, &notice, &mut granting);
        submit(&mut rounds, (place, notice.planned), prepared, granting, &PublishParameters::default());
    }
    rounds.wait_for_all();
    rounds.done.into_values().collect()
}

/// Like [`prepare`], for a notice alone.
fn prepare_notice<'a>(
    service: &'a Publisher,
    notice: &SupersessionNotice,
    granting: &mut Option<MutexGuard<'a, ()>>,
) -> Result<PrepareOutcome, PublishError> {
    let snapshot = service.membership.snapshot();
    check_membership(service, &snapshot, &notice.planned)?;

    let maker = service.log.maker(false);
    let announced = notice.planned.plan.views.iter().filter(|view| view.carriage == DeliveryMode::Audience);
    *granting =
        service.log.audiences.reserve(&snapshot, service.me, maker.time, announced.map(|view| view.hubs.as_slice()));

    let mut made = ObjectLeaves::default();
    add_notice(service, &snapshot, &maker, notice, &mut made)?;
    Ok(PrepareOutcome::Now(made))
}

/// A single object is signed at once; objects of a feed share a signature. The capacity reserved for alerts stays free.
fn lane(is_alert: bool, objects: usize, outstanding: usize) -> Lane {
    let has_room = outstanding < WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE;
    if is_alert || (objects == 1 && has_room) { Lane::Urgent } else { Lane::Normal }
}

fn prefetch(service: &Publisher, batch: &[(usize, PlannedPublish)]) -> Prefetch {
    let plans = batch.iter().map(|(_, planned)| planned);
    let keys = plans.clone().flat_map(|it| it.plan.views.iter().map(|view| publish_key(&it.parsed.object, view)));
    service.store.prefetch_publish_states(keys).and(service.store.prefetch_records(plans.map(|it| it.plan.object)))
}

/// Submits a prepared object to the log writer, or records its outcome. `granting` is the key grant lock, if held.
fn submit<'a>(
    rounds: &mut AppendPipeline<'a>,
    (place, mut planned): (usize, PlannedPublish),
    prepared: Result<PrepareOutcome, PublishError>,
    mut granting: Option<MutexGuard<'a, ()>>,
    order: &PublishParameters,
) {
    let service = rounds.service;
    let audiences = &service.log.audiences;
    let outcome = match prepared {
        Ok(PrepareOutcome::NeedsGrant) => {
            let prepared = prepare(service, rounds.is_stuck, &mut planned, order, Some(&mut granting));
            return submit(rounds, (place, planned), prepared, granting, order);
        }
        Ok(PrepareOutcome::Nothing) => ExecutionOutcome::Unreleased(Box::new(planned)),
        // Do not wait here: a feed of mostly known objects must not cost a flush for each.
        Ok(PrepareOutcome::Before(first)) => {
            ExecutionOutcome::Published(Box::new(SubmittedPublish::repeated(planned, first)))
        }
        Ok(PrepareOutcome::Now(made)) => {
            let granted = made.granted.clone();
            rounds.add(place, planned, made);
            if granting.is_some() {
                rounds.wait_for_all();
                let logged = match rounds.done.get(&place) {
                    Some(ExecutionOutcome::Published(published)) => is_durable(&published.answer),
                    _ => false,
                };
                let settle = if logged { AudienceKeyManager::settle } else { AudienceKeyManager::forget };
                granted.iter().for_each(|key| settle(audiences, key));
            }
            return;
        }
        Err(error) => ExecutionOutcome::Refused(Box::new(planned), error),
    };
    rounds.done.insert(place, outcome);
}

enum PrepareOutcome {
    Nothing,
    /// The same version already went to the same hubs, at this log index if known.
    Before(Option<LeafIndex>),
    Now(ObjectLeaves),
    /// An audience has no key yet, and the caller did not allow a key grant.
    NeedsGrant,
}

/// Checks a plan and builds its leaves. Audience keys are granted only if `granting` is set. It then receives a lock to hold until
/// the writer responds, so that nobody uses a key whose key grant is not yet durable.
fn prepare<'a>(
    service: &'a Publisher,
    is_stuck: bool,
    planned: &mut PlannedPublish,
    order: &PublishParameters,
    granting: Option<&mut Option<MutexGuard<'a, ()>>>,
) -> Result<PrepareOutcome, PublishError> {
    let audiences = &service.log.audiences;
    let snapshot = service.membership.snapshot();
    check_membership(service, &snapshot, planned)?;
    if is_stuck {
        return Err(PublishError::WriterStuck);
    }
    super::returning::check(planned)?;
    let mut before = published_before(service, planned)?;
    let releases_nothing = planned.plan.releases_nothing();
    // Read the records once: most objects of a feed are new, and each lookup costs a seek.
    let uuid = planned.plan.object;
    let version = planned.plan.version;
    let records = service.store.catalog.object_records(&uuid)?;
    let has_versions = !records.is_empty();
    if records.iter().any(|record| record.origin == service.me) {
        check_author(service, planned)?;
    }
    let mut own = records.iter().filter(|record| record.origin == service.me && record.object.version == version);
    if own.any(|record| record.standing == ObjectStatus::Withdrawn) {
        return Err(PublishError::Withdrawn { uuid: uuid.hyphenated(), version });
    }
    if has_versions
        && before.is_none()
        && !releases_nothing
        && planned.foreign.is_none()
        && planned.history.is_none()
        && adopt_stored_digest(service, &mut planned.parsed.object)?
    {
        before = published_before(service, planned)?;
    }
    let SupersessionPlan { keep, holders, notices, has_unknown_holders } = supersede::examine(service, planned, order)?;
    planned.has_unknown_holders = has_unknown_holders;
    planned.earlier = holders;
    if has_versions {
        repeat::check(service, planned)?;
        planned.remaining_holders = repeat::remaining_holders(service, planned)?;
    }

    // A recipient that has lost both must not get an outdated version without its successor.
    let is_newest = records.iter().all(|record| record.origin != service.me || record.object.version <= version);
    let is_released_again = before.is_some() && is_newest && !redelivery::repeat_plan(service, planned)?;
    let is_new = if releases_nothing { keep } else { before.is_none() || is_released_again };
    if !is_new && notices.is_empty() {
        if before.is_some() {
            // Record the inputs even for a repeated publish, so that a user can add ones that were omitted the first time.
            derived::record(service, planned)?;
        }
        let first = before.or(planned.keep_at_home.then_some(None));
        return Ok(first.map_or(PrepareOutcome::Nothing, PrepareOutcome::Before));
    }
    if is_new && !releases_nothing {
        check_second_person(service, planned)?;
        check_quality(service, planned)?;
    }
    let maker = service.log.maker(order.urgent);
    let views = planned.plan.views.iter().chain(notices.iter().flat_map(|notice| &notice.planned.plan.views));
    let announced = views.filter(|view| view.carriage == DeliveryMode::Audience).map(|view| view.hubs.as_slice());
    if let Some(granting) = granting {
        *granting = audiences.reserve(&snapshot, service.me, maker.time, announced);
    } else if !audiences.are_in_force(&snapshot, service.me, maker.time, announced) {
        return Ok(PrepareOutcome::NeedsGrant);
    }

    if is_new && has_versions {
        restriction::examine(service, planned)?;
    }
    let supersessions = restriction::leaves_with(service, planned)?;

    let mut made =
        if is_new { make(service, &snapshot, &maker, planned, has_versions)? } else { ObjectLeaves::default() };
    if is_released_again && let Some(release) = made.leaves.first_mut() {
        // The writer drops an append whose keys are all known, so give it a new one.
        release.publish_key = Some(PublishKey(release.entry.leaf.hash().0));
    }

    // In the same append, so that a crash cannot separate a version from its "superseded" notices.
    for notice in &notices {
        match add_notice(service, &snapshot, &maker, notice, &mut made) {
            Ok(()) => {}
            Err(error) if made.leaves.is_empty() => return Err(error),
            // A failed "superseded" notice must not block the version. It is retried as a missed update.
            Err(error) => {
                tracing::warn!(%error, "holders of an earlier version cannot be notified");
                let missed = planned.earlier.iter_mut().filter(|holders| holders.version == notice.held);
                missed.for_each(|holders| holders.notified = false);
            }
        }
    }
    made.leaves.extend(supersessions);

    // Check again, because the membership may have changed while a large object was encrypted.
    let is_allowed = check_membership(service, &service.membership.snapshot(), planned);
    if let Err(error) = is_allowed.and_then(|()| derived::record(service, planned)) {
        made.granted.iter().for_each(|key| audiences.forget(key));
        return Err(error);
    }
    Ok(PrepareOutcome::Now(made))
}

/// Only an import may update an imported object, and an import may not update a locally authored one.
fn check_author(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    let uuid = planned.plan.object;
    match (service.catalog.is_imported(&uuid)?, planned.foreign.is_some()) {
        (true, false) => Err(PublishError::Imported { uuid: uuid.hyphenated() }),
        (false, true) => {
            Err(PublishError::ForeignObject { uuid: uuid.hyphenated(), owner: service.log.origin.domain().to_owned() })
        }
        _ => Ok(()),
    }
}

/// Fails if policy requires a second person and none has approved exactly this release.
pub(crate) fn check_second_person(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    planned.plan.audit.check_approval().map_err(|fault| {
        let rules = planned.plan.audit.second_person_rules(&service.policy.current());
        PublishError::SecondPerson { fault, rules: rules.iter().map(|rule| rule.words.clone()).collect() }
    })
}

pub(crate) fn check_quality(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    service.checks.refusal(&planned.quality).map_or(Ok(()), |lacks| Err(PublishError::Incomplete(lacks)))
}

fn check_membership(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    planned: &PlannedPublish,
) -> Result<(), PublishError> {
    // An emergency stop must not prevent this hub from applying a stricter label locally.
    if !planned.plan.releases_nothing() {
        service.log.may_log_release().map_err(PublishError::Halted)?;
    }
    let mut recipients = planned.plan.views.iter().flat_map(|view| &view.hubs);
    if snapshot.roster.digest() != planned.roster || !recipients.all(|hub| snapshot.may_receive(hub)) {
        return Err(PublishError::RosterChanged);
    }
    Ok(())
}

/// The index of the first view, if the same object went to the same hubs before. Nothing is encrypted or granted again.
fn published_before(service: &Publisher, planned: &PlannedPublish) -> Result<Option<Option<LeafIndex>>, PublishError> {
    let mut first = None;
    for view in &planned.plan.views {
        match service.store.publish_state(&publish_key(&planned.parsed.object, view))? {
            Some(state) => first = first.or(Some(state.index)),
            None => return Ok(None),
        }
    }
    Ok(first)
}

/// Appends in flight, in order.
struct AppendPipeline<'a> {
    service: &'a Publisher,
    lane: Lane,
    /// Objects without a response yet.
    uuids: BTreeSet<ObjectUuid>,
    /// The writer refused an append, and would refuse the following ones.
    is_stuck: bool,
    next: Vec<(usize, PlannedPublish, ObjectLeaves)>,
    next_leaves: usize,
    next_bytes: u64,
    under_way: VecDeque<Vec<(usize, SubmittedPublish, Receiver<AppendResponse>)>>,
    /// By the object's position in the document.
    done: BTreeMap<usize, ExecutionOutcome>,
}

impl<'a> AppendPipeline<'a> {
    fn new(service: &'a Publisher, lane: Lane) -> Self {
        Self {
            service,
            lane,
            uuids: BTreeSet::new(),
            is_stuck: false,
            next: Vec::new(),
            next_leaves: 0,
            next_bytes: 0,
            under_way: VecDeque::new(),
            done: BTreeMap::new(),
        }
    }

    fn add(&mut self, place: usize, planned: PlannedPublish, made: ObjectLeaves) {
        self.next_leaves += made.leaves.len();
        self.next_bytes += made.bytes();
        self.uuids.insert(planned.plan.object);
        self.next.push((place, planned, made));
        if self.next_leaves >= ROUND_LEAVES || self.next_bytes >= ROUND_BYTES {
            self.submit();
        }
    }

    fn submit(&mut self) {
        if self.next.is_empty() {
            return;
        }
        (self.next_leaves, self.next_bytes) = (0, 0);
        self.journal_openings();

        let mut round = Vec::new();
        let mut appends = Vec::new();
        let turn = self.service.policy.turn();
        for (place, planned, ObjectLeaves { leaves, views, .. }) in self.next.drain(..) {
            if !turn.allows(&planned.plan.audit.bundles) {
                self.done.insert(place, ExecutionOutcome::Refused(Box::new(planned), PublishError::PolicyChanged));
                continue;
            }
            let (sender, answer) = sync_channel(1);
            let leaf_hashes = leaves.iter().map(|leaf| leaf.entry.leaf.hash().to_string()).collect();
            appends.push(AppendRequest { leaves, reply: Box::new(move |answer| drop(sender.send(answer))) });
            // Stays `Unavailable` if the writer stops without responding.
            let published =
                SubmittedPublish { planned, views, release: 0, leaf_hashes, answer: AppendResponse::Unavailable };
            round.push((place, published, answer));
        }
        self.service.log.writer.append_all(appends, self.lane);
        drop(turn);
        if self.lane == Lane::Normal {
            // Flush early to keep flushes small. They grow naturally while the signing token is slow.
            self.service.log.writer.flush_soon();
        }
        self.under_way.push_back(round);
        while self.under_way.len() > ROUNDS_UNDER_WAY {
            self.wait_for_oldest();
        }
    }

    /// Journals the openings of the next appends that have a direct view, before any recipient can have that view.
    fn journal_openings(&mut self) {
        let mut openings = Vec::new();
        let mut plans = Vec::new();
        for (_, planned, made) in &mut self.next {
            if made.leaves.iter().any(|leaf| !leaf.deliveries.is_empty()) {
                openings.extend(made.leaves.iter().filter_map(JournaledOpening::of));
                plans.push(planned);
            }
        }
        if plans.is_empty() {
            return;
        }

        // The version may be a restriction, so the response warns instead of failing.
        let is_kept = opening_journal::keep(&self.service.log, openings).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot journal the openings of a direct delivery; check the disks");
            false
        });
        for planned in plans {
            planned.has_unjournaled_openings = !is_kept;
        }
    }

    fn wait_for_all(&mut self) {
        self.submit();
        while !self.under_way.is_empty() {
            self.wait_for_oldest();
        }
        self.uuids.clear();
    }

    fn wait_for_oldest(&mut self) {
        // Wait for the last response first, so that this thread is woken only once.
        for (place, published, answer) in self.under_way.pop_front().into_iter().flatten().rev() {
            let answer = answer.recv().unwrap_or(AppendResponse::Unavailable);
            // The version is published by now, so the response warns instead of failing.
            if let Err(error) = restriction::remember(self.service, &published.planned, &answer) {
                tracing::error!(%error, "cannot journal that a version is superseded; check the disks");
            }
            self.is_stuck |=
                matches!(answer, AppendResponse::Busy | AppendResponse::Refused(_) | AppendResponse::Unavailable);
            self.done.insert(place, ExecutionOutcome::Published(Box::new(SubmittedPublish { answer, ..published })));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_objects_are_signed_soon_and_leave_the_room_of_alerts_free() {
        let full = WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE;
        assert_eq!([lane(false, 1, 0), lane(false, 1, full - 1), lane(true, 9, full)], [Lane::Urgent; 3]);
        assert_eq!([lane(false, 2, 0), lane(false, 1, full)], [Lane::Normal; 2]);
    }
}
