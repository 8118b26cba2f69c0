//! Executes plans: one append per object, with many appends in flight, so that thousands of objects share a few
//! signatures.

use cresset_protocol::limits::{WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};
use cresset_provenance::log_writer::Lane;

use super::leaves::{ObjectLeaves, derive_publish_key};
use super::pipeline::AppendPipeline;
use super::prepare::{GrantLock, KeyGrants, PrepareOutcome, prepare_append, prepare_supersession_notice};
use crate::log::is_durable;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::supersede::notices::SupersessionNotice;
use crate::publish::{ExecutionOutcome, PlannedPublish, PublishError, Publisher, SubmittedPublish};

const BATCH_OBJECTS: usize = 256;
/// Memory limit for objects prepared in parallel; a larger object is prepared alone.
const BATCH_BYTES: u64 = 4 << 20;

/// Executes plans in order and waits for the writer. A refused object does not block the others.
pub fn execute_plans(
    service: &Publisher,
    plans: Vec<PlannedPublish>,
    parameters: &PublishParameters,
) -> Vec<ExecutionOutcome> {
    // Lock the objects until the log responds, so that one version cannot be published with different contents.
    let _locks = service.under_way.lock(plans.iter().map(|planned| planned.plan.object).collect());

    let lane = choose_lane(parameters.urgent, plans.len(), service.log.writer.status().outstanding);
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
            let prepared = prepare_append(service, writer, &mut planned, parameters, KeyGrants::Forbidden);
            (position, planned, prepared)
        });

        for (position, planned, prepared) in prepared_batch {
            submit_prepared_log_entries(&mut pipeline, position, planned, prepared, None, parameters);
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
        submit_prepared_log_entries(
            &mut pipeline,
            position,
            notice.planned,
            prepared,
            grant_lock,
            &PublishParameters::default(),
        );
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
    parameters: &PublishParameters,
) {
    let outcome = match prepared {
        Ok(PrepareOutcome::NeedsGrant) => {
            // Some recipients have no key yet. Prepare again with grants allowed, so this recurses only once.
            let grants = KeyGrants::Allowed(&mut grant_lock);
            let prepared = prepare_append(pipeline.service, pipeline.writer, &mut planned, parameters, grants);
            return submit_prepared_log_entries(pipeline, position, planned, prepared, grant_lock, parameters);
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
