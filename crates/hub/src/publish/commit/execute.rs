//! Executes plans: one append per object, with many appends in flight, so that thousands of objects share a few
//! signatures.
//!
//! Each object passes its last checks before its leaves and deliveries are prepared. The direct views of a repeated
//! publish are delivered again, because a recipient may have lost them in a restore and cannot fetch them. A recipient
//! that has a view acknowledges it and stores nothing.

use cresset_policy::DeliveryMode;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::limits::{WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};
use cresset_provenance::StoreError;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::queues::Delivery;
use parking_lot::MutexGuard;

use super::leaves::{ObjectLeaves, add_notice_leaves, build_object_leaves, derive_publish_key};
use super::patches::build_view_source;
use super::pipeline::{AppendPipeline, WriterState};
use crate::log::records::LeafMaker;
use crate::log::{is_durable, outbox};
use crate::membership::MembershipSnapshot;
use crate::parallel;
use crate::publish::intake::normalise::adopt_stored_digest;
use crate::publish::plan::suppressed;
use crate::publish::supersede::notices::{self, SupersessionNotice};
use crate::publish::supersede::restriction;
use crate::publish::{ExecutionOutcome, PlannedPublish, PublishError, Publisher, SubmittedPublish, derived};

const BATCH_OBJECTS: usize = 256;
/// Memory limit for objects prepared in parallel; a larger object is prepared alone.
const BATCH_BYTES: u64 = 4 << 20;

/// Executes plans in order and waits for the writer. A refused object does not block the others.
pub fn execute_plans(service: &Publisher, plans: Vec<PlannedPublish>) -> Vec<ExecutionOutcome> {
    // Lock the objects until the log responds, so that one version cannot be published with different contents.
    let _locks = service.under_way.lock(plans.iter().map(|planned| planned.plan.object).collect());

    let lane =
        choose_lane(plans.iter().all(PlannedPublish::is_urgent), plans.len(), service.log.writer.status().outstanding);
    let mut pipeline = AppendPipeline::new(service, lane);
    let batches =
        parallel::split_into_batches(plans.into_iter().enumerate(), BATCH_OBJECTS, BATCH_BYTES, |(_, planned)| {
            (planned.plan.object, planned.parsed.object.units.octets())
        });
    for batch in batches {
        if batch.iter().any(|(_, planned)| pipeline.pending_objects.contains(&planned.plan.object)) {
            // Wait for the object's pending append, because the seed of its attribute tree may come from the stored copy.
            pipeline.submit_and_wait_for_all();
        }

        let plans = batch.iter().map(|(_, planned)| planned);
        let keys = plans
            .clone()
            .flat_map(|planned| planned.plan.views.iter().map(|view| derive_publish_key(&planned.parsed.object, view)));
        let _prefetch = service
            .store
            .prefetch_publish_states(keys)
            .and(service.store.prefetch_records(plans.map(|planned| planned.plan.object)));

        // Check and encrypt in parallel. Key grants take a lock, so they are left to the sequential step below.
        let writer = pipeline.writer;
        let prepared_batch = parallel::PUBLISH.map(batch, |(position, mut planned)| {
            let prepared = prepare_append(service, writer, &mut planned, KeyGrants::Forbidden);
            (position, planned, prepared)
        });

        for (position, planned, prepared) in prepared_batch {
            submit_prepared_log_entries(&mut pipeline, position, planned, prepared, None);
        }
    }

    pipeline.submit_and_wait_for_all();
    pipeline.outcomes.into_values().collect()
}

/// Logs "superseded" notices for versions that are in the log already. The caller holds the locks on their objects.
pub(in crate::publish) fn log_supersession_notices(
    service: &Publisher,
    notices: Vec<SupersessionNotice>,
) -> Vec<ExecutionOutcome> {
    let mut pipeline = AppendPipeline::new(service, Lane::Normal);
    for (position, notice) in notices.into_iter().enumerate() {
        let mut grant_lock = None;
        let prepared = prepare_supersession_notice(service, &notice, &mut grant_lock);
        submit_prepared_log_entries(&mut pipeline, position, notice.planned, prepared, grant_lock);
    }

    pipeline.submit_and_wait_for_all();
    pipeline.outcomes.into_values().collect()
}

/// A single object is signed at once; objects of a feed share a signature. The capacity reserved for alerts stays free.
fn choose_lane(is_alert: bool, objects: usize, outstanding: usize) -> Lane {
    let has_room = outstanding < WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE;
    if is_alert || (objects == 1 && has_room) { Lane::Urgent } else { Lane::Normal }
}

/// Hands one object's prepared log entries to the log writer, or records why there are none. The outcome ends up in
/// `pipeline`, under the object's `position` in the document. A grant is an extra entry that gives a new set of
/// recipients their encryption key; `grant_lock` is held while one is made.
fn submit_prepared_log_entries<'a>(
    pipeline: &mut AppendPipeline<'a>,
    position: usize,
    mut planned: PlannedPublish,
    prepared: Result<PrepareOutcome, PublishError>,
    mut grant_lock: Option<GrantLock<'a>>,
) {
    let outcome = match prepared {
        Ok(PrepareOutcome::NeedsGrant) => {
            // Some recipients have no key yet. Prepare again with grants allowed, so this recurses only once.
            let grants = KeyGrants::Allowed(&mut grant_lock);
            let prepared = prepare_append(pipeline.service, pipeline.writer, &mut planned, grants);
            return submit_prepared_log_entries(pipeline, position, planned, prepared, grant_lock);
        }

        // With a new key, wait for the write: the key may be reused only once its grant is on disk.
        Ok(PrepareOutcome::Append(append)) if grant_lock.is_some() => {
            return append_with_grants(pipeline, position, planned, append);
        }

        // The usual case: queue the entries without waiting.
        Ok(PrepareOutcome::Append(append)) => return pipeline.enqueue_and_submit_if_full(position, planned, append),

        // It was published before. Do not wait here: a feed of mostly known objects must not cost a flush for each.
        Ok(PrepareOutcome::Repeated(first)) => {
            ExecutionOutcome::Published(Box::new(SubmittedPublish::new_repeat(planned, first)))
        }
        Ok(PrepareOutcome::Nothing) => ExecutionOutcome::Unreleased(Box::new(planned)),
        Err(error) => ExecutionOutcome::Refused(Box::new(planned), error),
    };

    pipeline.outcomes.insert(position, outcome);
}

/// Appends leaves that grant audience keys, and waits. The keys stay in use only if their grants are durable.
fn append_with_grants(
    pipeline: &mut AppendPipeline<'_>,
    position: usize,
    planned: PlannedPublish,
    append: ObjectLeaves,
) {
    let granted_keys = append.granted.clone();
    pipeline.enqueue_and_submit_if_full(position, planned, append);
    pipeline.submit_and_wait_for_all();

    let is_logged = match pipeline.outcomes.get(&position) {
        Some(ExecutionOutcome::Published(published)) => is_durable(&published.answer),
        _ => false,
    };

    let audiences = &pipeline.service.log.audiences;
    for key in &granted_keys {
        if is_logged {
            audiences.mark_grant_logged(key);
        } else {
            audiences.discard_unlogged_key(key);
        }
    }
}

/// What the log needs for a plan that has passed its checks.
enum PrepareOutcome {
    /// It releases nothing and replaces nothing.
    Nothing,
    /// The same version already went to the same hubs, at this log index if known.
    Repeated(Option<LeafIndex>),
    Append(ObjectLeaves),
    /// An audience has no key yet, and the caller did not allow a key grant.
    NeedsGrant,
}

/// Held from the grant of an audience key until the writer responds, so that nobody uses a key whose grant is not durable.
type GrantLock<'a> = MutexGuard<'a, ()>;

/// Whether [`prepare_append`] may grant new audience keys.
enum KeyGrants<'slot, 'a> {
    Forbidden,
    /// If a key must be granted, the lock is left here.
    Allowed(&'slot mut Option<GrantLock<'a>>),
}

/// An earlier publish of the same object to the same hubs.
#[derive(Clone, Copy)]
struct PreviousPublish {
    /// Its first view, unless that still waits for the log.
    leaf: Option<LeafIndex>,
}

/// How a plan relates to what this hub has published before.
struct LogChanges {
    previous: Option<PreviousPublish>,
    /// The store knows the object's UUID.
    has_versions: bool,
    /// The version itself needs leaves.
    logs_version: bool,
    /// The publish is a repeat, but its direct views can be delivered again only by a new release.
    is_released_again: bool,
    /// For hubs that are left with an earlier version.
    notices: Vec<SupersessionNotice>,
}

/// Runs the last checks before an object is published, and builds its encrypted log entries without appending them.
/// `planned` is policy's earlier decision on which hub gets which parts. `grants` says whether new encryption keys
/// may be issued; if one is needed but not allowed, the result is `NeedsGrant`.
fn prepare_append<'a>(
    service: &'a Publisher,
    writer: WriterState,
    planned: &mut PlannedPublish,
    grants: KeyGrants<'_, 'a>,
) -> Result<PrepareOutcome, PublishError> {
    // Refuse if releases are halted, the membership has changed since planning, the log is stuck, or the object has
    // erased or withdrawn content.
    let snapshot = service.membership.snapshot();
    check_halt_and_membership(service, &snapshot, planned)?;
    if writer == WriterState::Stuck {
        return Err(PublishError::WriterStuck);
    }
    suppressed::check_content_and_inputs(planned)?;

    // A repeated publish may leave nothing to log.
    let changes = plan_log_changes_and_redeliver(service, planned)?;
    if !changes.logs_version && changes.notices.is_empty() {
        // Complete a plan that adds nothing to the log.
        return match changes.previous {
            Some(PreviousPublish { leaf }) => {
                // Record the inputs even for a repeated publish, so that a user can add ones that were omitted the first time.
                derived::record_and_recheck_inputs(service, planned)?;
                Ok(PrepareOutcome::Repeated(leaf))
            }
            None if planned.store_unreleased => Ok(PrepareOutcome::Repeated(None)),
            None => Ok(PrepareOutcome::Nothing),
        };
    }

    // Approval and quality matter only for content that leaves this hub.
    if changes.logs_version && !planned.plan.releases_nothing() {
        check_second_person_approval(service, planned)?;
        check_quality(service, planned)?;
    }

    // Each group of recipients needs a shared key. Issuing a missing one takes a lock.
    let maker = service.log.leaf_maker(planned.is_urgent());
    if !lock_grants_or_check_keys(service, &snapshot, &maker, planned, &changes, grants) {
        return Ok(PrepareOutcome::NeedsGrant);
    }

    let append = build_publish_log_entries(service, &snapshot, &maker, planned, &changes)?;

    // Encrypting a large object takes time, so check the membership and the object's sources again. On failure,
    // discard the new keys, which will never be logged.
    let membership_check = check_halt_and_membership(service, &service.membership.snapshot(), planned);
    if let Err(error) = membership_check.and_then(|()| derived::record_and_recheck_inputs(service, planned)) {
        append.forget_granted_keys(service);
        return Err(error);
    }
    Ok(PrepareOutcome::Append(append))
}

/// The checks of [`prepare_append`] for a plan that is not committed now. Records what it would do to earlier versions, and
/// returns whether it would change nothing.
pub(in crate::publish) fn rehearse_append(
    service: &Publisher,
    planned: &mut PlannedPublish,
) -> Result<bool, PublishError> {
    let mut records = service.store.catalog.object_records(&planned.plan.object)?;
    let has_versions = !records.is_empty();
    let previous = find_repeat(service, planned, &mut records)?;

    let stores_version = notices::record_outdated_holders(service, planned)?;
    restriction::set_superseded_views(service, planned)?;

    let is_new = if planned.plan.releases_nothing() { stores_version } else { previous.is_none() };
    if is_new && has_versions {
        build_view_source(service, planned, has_versions)?;
    }
    if is_new && !planned.plan.releases_nothing() {
        check_quality(service, planned)?;
    }
    Ok(!is_new)
}

/// Looks for an earlier publish of exactly this, and fails if the version must not be published at all. Leaves this hub's
/// own in `records`.
fn find_repeat(
    service: &Publisher,
    planned: &mut PlannedPublish,
    records: &mut Vec<ObjectRecord>,
) -> Result<Option<PreviousPublish>, PublishError> {
    let previous = find_previous_publish(service, planned)?;
    records.retain(|record| record.origin == service.me);
    if records.is_empty() {
        return Ok(previous);
    }

    check_import_status_unchanged(service, planned)?;
    check_not_withdrawn(planned, records)?;

    // A file that differs only in formatting is a repeat too: take over the stored digest, and look again.
    let releases_document = !planned.plan.releases_nothing() && planned.foreign.is_none() && planned.history.is_none();
    if previous.is_none() && releases_document && adopt_stored_digest(service, &mut planned.parsed.object)? {
        return find_previous_publish(service, planned);
    }
    Ok(previous)
}

/// Takes the lock for new key grants if that is allowed and needed. `false` if a key is missing and may not be granted.
fn lock_grants_or_check_keys<'a>(
    service: &'a Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &PlannedPublish,
    changes: &LogChanges,
    grants: KeyGrants<'_, 'a>,
) -> bool {
    let notice_views = changes.notices.iter().flat_map(|notice| &notice.planned.plan.views);
    let views = planned.plan.views.iter().chain(notice_views);
    let hub_groups = views.filter(|view| view.carriage == DeliveryMode::Audience).map(|view| view.hubs.as_slice());

    let audiences = &service.log.audiences;
    match grants {
        KeyGrants::Allowed(grant_lock) => {
            *grant_lock = audiences.lock_for_new_grants(snapshot, service.me, maker.time, hub_groups);
            true
        }
        KeyGrants::Forbidden => audiences.all_have_logged_keys(snapshot, service.me, maker.time, hub_groups),
    }
}

/// Works out what a publish must add to the log: the version itself, notices to hubs that are left with an outdated
/// one, both or nothing. Fails if it conflicts with the stored versions. It also records in `planned` who holds
/// earlier versions and, for a repeated publish, queues its direct deliveries again.
fn plan_log_changes_and_redeliver(
    service: &Publisher,
    planned: &mut PlannedPublish,
) -> Result<LogChanges, PublishError> {
    // Read the records once: most objects of a feed are new, and each lookup costs a seek.
    let mut records = service.store.catalog.object_records(&planned.plan.object)?;
    let has_versions = !records.is_empty();
    let previous = find_repeat(service, planned, &mut records)?;
    let releases_nothing = planned.plan.releases_nothing();

    // Work out who holds earlier versions, and who must be told of this one.
    let supersession = notices::plan_supersession(service, planned)?;
    planned.has_unknown_holders = supersession.has_unknown_holders;
    planned.earlier_holders = supersession.holders;

    // A repeat is delivered again, and needs a new release if its old messages cannot be reused. But a restored recipient
    // must not get an outdated version without its successor.
    let is_newest = records.iter().all(|record| record.object.version <= planned.plan.version);
    let is_released_again = previous.is_some() && is_newest && !requeue_planned_views(service, planned)?;

    // A version that goes to nobody is logged only if this hub has to store it.
    let logs_version =
        if releases_nothing { supersession.stores_version } else { previous.is_none() || is_released_again };
    Ok(LogChanges { previous, has_versions, logs_version, is_released_again, notices: supersession.notices })
}

/// Builds all log entries (leaves) of one publish, in this order: the new version, notices to hubs that have an
/// older version but do not get this one, and entries that end earlier releases which it restricts. They go into
/// one append, so that a crash cannot separate them.
fn build_publish_log_entries(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    maker: &LeafMaker<'_>,
    planned: &mut PlannedPublish,
    changes: &LogChanges,
) -> Result<ObjectLeaves, PublishError> {
    // Find the earlier releases that this version restricts. Their entries are built now, and added last.
    if changes.logs_version && changes.has_versions {
        restriction::set_superseded_views(service, planned)?;
    }
    let supersessions = restriction::build_supersession_leaves_for_plan(service, planned)?;

    let mut append = ObjectLeaves::default();
    if changes.logs_version {
        append = build_object_leaves(service, snapshot, maker, planned, changes.has_versions)?;
    }
    if changes.is_released_again
        && let Some(release) = append.leaves.first_mut()
    {
        // This repeat is deliberate, but the writer would drop it as a duplicate. Give it a new idempotency key.
        release.publish_key = Some(PublishKey(release.entry.leaf.hash().0));
    }

    // Add the "superseded" notices. A failed one must not block the version, and is retried as a missed update.
    for notice in &changes.notices {
        let Err(error) = add_notice_leaves(service, snapshot, maker, notice, &mut append) else { continue };
        if append.leaves.is_empty() {
            return Err(error);
        }

        tracing::warn!(%error, "holders of an earlier version cannot be notified");
        for holders in planned.earlier_holders.iter_mut().filter(|holders| holders.version == notice.held) {
            holders.notified = false;
        }
    }

    append.leaves.extend(supersessions);
    Ok(append)
}

/// Like [`prepare_append`], for a notice alone. Key grants are allowed.
fn prepare_supersession_notice<'a>(
    service: &'a Publisher,
    notice: &SupersessionNotice,
    grant_lock: &mut Option<GrantLock<'a>>,
) -> Result<PrepareOutcome, PublishError> {
    let snapshot = service.membership.snapshot();
    check_halt_and_membership(service, &snapshot, &notice.planned)?;

    let maker = service.log.leaf_maker(false);
    let announced = notice.planned.plan.views.iter().filter(|view| view.carriage == DeliveryMode::Audience);
    let hub_groups = announced.map(|view| view.hubs.as_slice());
    *grant_lock = service.log.audiences.lock_for_new_grants(&snapshot, service.me, maker.time, hub_groups);

    let mut append = ObjectLeaves::default();
    add_notice_leaves(service, &snapshot, &maker, notice, &mut append)?;
    Ok(PrepareOutcome::Append(append))
}

/// Fails if this hub has withdrawn the planned version.
fn check_not_withdrawn(planned: &PlannedPublish, own_records: &[ObjectRecord]) -> Result<(), PublishError> {
    let version = planned.plan.version;
    if own_records.iter().any(|record| record.object.version == version && record.standing == ObjectStatus::Withdrawn) {
        return Err(PublishError::Withdrawn { uuid: planned.plan.object.hyphenated(), version });
    }
    Ok(())
}

/// Only an import may update an imported object, and an import may not update a locally authored one.
fn check_import_status_unchanged(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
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
fn check_second_person_approval(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    planned.plan.audit.check_approval().map_err(|fault| {
        let rules = planned.plan.audit.second_person_rules(&service.policy.current_engine());
        PublishError::SecondPerson { fault, rules: rules.iter().map(|rule| rule.words.clone()).collect() }
    })
}

/// Fails if the object lacks something that this hub's quality checks require.
pub(crate) fn check_quality(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    match service.checks.refusal_reason(&planned.quality) {
        Some(missing) => Err(PublishError::Incomplete(missing)),
        None => Ok(()),
    }
}

/// Fails if releases are halted, or if the roster or a recipient's status has changed since planning.
fn check_halt_and_membership(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    planned: &PlannedPublish,
) -> Result<(), PublishError> {
    // An emergency stop must not prevent this hub from applying a stricter label locally.
    if !planned.plan.releases_nothing() {
        service.log.check_may_log_release().map_err(PublishError::Halted)?;
    }

    let mut recipients = planned.plan.views.iter().flat_map(|view| &view.hubs);
    if snapshot.roster.digest() != planned.roster || !recipients.all(|hub| snapshot.may_receive(hub)) {
        return Err(PublishError::RosterChanged);
    }
    Ok(())
}

/// Looks for an earlier publish of all the plan's views, which then need not be encrypted again.
fn find_previous_publish(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<Option<PreviousPublish>, PublishError> {
    let mut previous = None;
    for view in &planned.plan.views {
        let key = derive_publish_key(&planned.parsed.object, view);
        let Some(state) = service.store.publish_state(&key)? else { return Ok(None) };
        previous.get_or_insert(PreviousPublish { leaf: state.index });
    }
    Ok(previous)
}

/// Queues the direct views of a plan that was executed before. Returns `false` if that takes a new release.
fn requeue_planned_views(service: &Publisher, planned: &PlannedPublish) -> Result<bool, StoreError> {
    for view in planned.plan.views.iter().filter(|view| view.carriage == DeliveryMode::Direct) {
        // A view without a leaf still waits for the log, and so for its first delivery.
        let Some((log, index)) = service.store.published_leaf(&derive_publish_key(&planned.parsed.object, view))?
        else {
            continue;
        };
        for hub in &view.hubs {
            if !requeue_delivery(service, &log, index, *hub)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Queues a directly delivered (TLP:RED) message for `recipient` once more, because a hub that has lost it in a
/// restore cannot fetch it. `log` and `index` name its log entry. Returns `true` if it is in the outbox now, and
/// `false` if the encrypted message (the envelope) cannot be used again.
fn requeue_delivery(service: &Publisher, log: &LogId, index: LeafIndex, recipient: HubId) -> Result<bool, StoreError> {
    // Held until the delivery is queued, so that concurrent repeats queue it once.
    let mut indexes = service.outbox_indexes.lock();
    let waiting = indexes.entry(recipient).or_default().refresh_and_list_object_deliveries(&service.log, &recipient)?;
    if waiting.iter().any(|(_, delivery)| delivery.index == Some(index)) {
        return Ok(true);
    }

    // Find the envelope that was sent the first time. The log entry holds its digest.
    let leaf = service.store.logs.entry(log, index)?.leaf;
    let digest = HeaderDigest(leaf.binding.0);
    let Some(header) = outbox::load_delivered_header(&service.log, &digest)? else { return Ok(false) };

    // It is useless if we no longer have it, or if the recipient has changed keys and may have destroyed the old
    // one.
    let now = service.log.now();
    if has_key_changed(service, &recipient, log, &header, leaf.time)
        || !service.store.envelopes.holds_envelope(&digest)?
    {
        return Ok(false);
    }

    // Queue it, and wake the sender.
    let delivery = Delivery { to: recipient, index: Some(index), body: header, attempts: 0, next_try: now };
    let number = service.store.queues.put_delivery(&delivery)?;
    indexes.entry(recipient).or_default().add_repeated_delivery(number);
    service.log.outbox.notify_one();
    Ok(true)
}

/// Whether a hub's present encryption key differs from the one to which an envelope of the time `sealed` was encrypted.
fn has_key_changed(service: &Publisher, hub: &HubId, log: &LogId, header: &[u8], sealed: UnixSeconds) -> bool {
    let Ok(header) = EnvelopeHeader::from_wire(header, &service.log.consortium, log) else { return true };
    let Addressing::Direct { stanzas } = &header.terms().addressing else { return true };

    // A later roster may list another key for that time, as after a leak. So ask the roster that the envelope names.
    let Some(earlier) = service.membership.roster_by_digest(&stanzas.roster_digest) else { return true };
    let present = service.membership.snapshot().roster.clone();
    earlier.encryption_key_at(hub, sealed) != present.encryption_key_at(hub, service.log.now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_objects_are_signed_soon_and_leave_the_room_of_alerts_free() {
        let full = WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE;
        assert_eq!(
            [choose_lane(false, 1, 0), choose_lane(false, 1, full - 1), choose_lane(true, 9, full)],
            [Lane::Urgent; 3]
        );
        assert_eq!([choose_lane(false, 2, 0), choose_lane(false, 1, full)], [Lane::Normal; 2]);
    }
}
