//! The hold window: a publish is released when it is due, unless it is cancelled or its plan is out of date.
//!
//! Document and plan are persisted across restarts. A publish that cannot be released as planned stays listed with the reason.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::large::NewPayload;
use cresset_provenance::queues::{NewQueueEntry, Queue, QueueNumber};
use minicbor::{Decode, Encode};
use parking_lot::MutexGuard;
use thiserror::Error;

use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
pub use crate::publish::HoldCoordinator;
use crate::publish::limits::HOLDS_MAX;
use crate::publish::plan::saved_plan::replan_after_hold;
use crate::publish::plan::suppressed;
use crate::publish::{ApprovedPlan, ExecutionOutcome, PublishError, Publisher, execute_plans};
use crate::tables::Table;

/// Size limit for a queue entry, which is always smaller than its plan.
const ENTRY_BYTES_MAX: usize = 32 << 20;
/// Maximum delay after the due time. Operators would not expect a later release.
const LATE_SECONDS_MAX: u64 = 3_600;
const RETRY_SECONDS: u64 = 10;
/// Maximum sleep, so that changes to the wall clock are noticed.
const SLEEP_MAX: Duration = Duration::from_secs(30);

/// A publish on hold, as listed. Its plan and document are stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HeldPublish {
    /// The objects, in the document's order.
    #[n(0)]
    pub objects: Vec<(ObjectUuid, ObjectVersion)>,
    /// Hubs that will receive at least part of it.
    #[n(1)]
    pub hubs: BTreeSet<HubId>,
    /// When it was published.
    #[n(2)]
    pub since: UnixSeconds,
    /// When it is due.
    #[n(3)]
    pub due: UnixSeconds,
    /// Unix user who published it.
    #[n(4)]
    pub publisher: Option<u32>,
    /// Who approved the plan.
    #[n(5)]
    pub approvers: BTreeSet<Approver>,
    /// Why it was not released. It is not retried.
    #[n(6)]
    pub refused: Option<String>,
}

/// Puts a publish on hold: stores it, to be released after `window_s` seconds unless somebody cancels it. `native`
/// is the document, and `plan` the decision on which hub gets which parts. Returns its number in the queue and a
/// summary. Fails if the queue is full.
pub fn enqueue(
    service: &Publisher,
    native: &[u8],
    plan: ApprovedPlan,
    window_s: u64,
) -> Result<(QueueNumber, HeldPublish), PublishError> {
    if service.store.queues.count(Queue::Hold, HOLDS_MAX)? >= HOLDS_MAX {
        return Err(PublishError::HoldsFull);
    }

    // Summarise it for the operator's list: which objects go to which hubs, and when.
    let since = service.log.now();
    let ApprovedPlan { file, publisher, approvers } = plan;
    let due = UnixSeconds(since.0.saturating_add(window_s));
    let tables = || file.objects.iter().map(|object| &object.table);
    let objects = tables().map(|table| (table.object, table.version)).collect();
    let hubs = tables().flat_map(|table| table.groups_of_recipients().into_values().flatten()).collect();
    let held = HeldPublish { objects, hubs, since, due, publisher, approvers, refused: None };

    // Store it with its document, and wake the task that releases it when it is due.
    let entry = NewQueueEntry {
        entry: codec::encode(&held),
        document: pack_plan_and_document(service, &file.to_bytes()?, native)?,
    };
    let numbers = service.store.queues.enqueue(Queue::Hold, vec![entry])?;
    service.holds.changed.notify_one();
    let number = numbers.first().copied().ok_or(StoreError::Inconsistent { what: "hold" })?;
    Ok((number, held))
}

/// The plan's length, the plan and the document, encrypted as one.
fn pack_plan_and_document(service: &Publisher, plan: &[u8], native: &[u8]) -> Result<NewPayload, StoreError> {
    let length = (plan.len() as u64).to_be_bytes();
    service.store.queues.new_document(Queue::Hold, &[&length, plan, native])
}

fn unpack_plan_and_document(packed: &[u8]) -> Option<(PlanFile, &[u8])> {
    let (length, rest) = packed.split_first_chunk::<8>()?;
    let (plan, native) = rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
    Some((PlanFile::from_bytes(plan).ok()?, native))
}

/// The publishes on hold, oldest first.
pub fn list(service: &Publisher) -> Result<Vec<(QueueNumber, HeldPublish)>, HoldError> {
    let rows = service.store.queues.list(Queue::Hold, HOLDS_MAX)?;
    rows.into_iter().map(|(number, entry)| Ok((number, codec::decode(&entry, ENTRY_BYTES_MAX)?))).collect()
}

/// The unfiltered document of a publish on hold; `None` if it is no longer on hold.
pub fn load_document(service: &Publisher, number: QueueNumber) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(load_plan_and_document(service, number)?.map(|(_, document)| document))
}

/// The plan and unfiltered document of a publish on hold.
pub fn load_plan_and_document(
    service: &Publisher,
    number: QueueNumber,
) -> Result<Option<(PlanFile, Vec<u8>)>, StoreError> {
    let packed = service.store.queues.document(Queue::Hold, number)?;
    Ok(packed.and_then(|packed| unpack_plan_and_document(&packed).map(|(plan, document)| (plan, document.to_vec()))))
}

/// Cancels a publish before it is released.
pub fn cancel(service: &Publisher, number: QueueNumber) -> Result<HeldPublish, HoldError> {
    let Some(_release_lock) = service.holds.release_lock.try_lock() else { return Err(HoldError::GoingOut) };
    let entry = service.store.queues.entry(Queue::Hold, number)?.ok_or(HoldError::Gone(number.0))?;
    let held: HeldPublish = codec::decode(&entry, ENTRY_BYTES_MAX)?;

    let writer = service.log.writer.status();
    if held.due <= service.log.now() && writer.outstanding > 0 && !writer.halted {
        // An attempted release may still be queued in the writer; the store shows it only once it is signed.
        return Err(HoldError::GoingOut);
    }

    service.store.queues.remove(Queue::Hold, &[number])?;
    Table::CancelledHold.open(&service.store).set_cbor("", &(number.0, held.due))?;
    Ok(held)
}

/// Cancels held publishes of withdrawn objects. One that also has other objects is marked as failed, so the operator notices.
pub(crate) fn cancel_or_refuse_matching_holds(
    service: &Publisher,
    is_withdrawn: impl Fn(&(ObjectUuid, ObjectVersion)) -> bool,
) -> Result<(), HoldError> {
    let list_affected =
        || Ok::<_, HoldError>(list(service)?.into_iter().filter(|(_, held)| held.objects.iter().any(&is_withdrawn)));

    // Check before locking, so that an unrelated withdrawal does not wait for a release in progress.
    if list_affected()?.next().is_none() {
        return Ok(());
    }

    let _release_lock = service.holds.release_lock.lock();
    for (number, mut held) in list_affected()? {
        if held.objects.iter().all(&is_withdrawn) {
            service.store.queues.remove(Queue::Hold, &[number])?;
        } else {
            held.refused = Some("one of its objects was withdrawn; publish the others again".to_owned());
            service.store.queues.replace_entry(Queue::Hold, number, &codec::encode(&held))?;
        }
    }
    Ok(())
}

/// Stops held publishes that were restored from a backup, because they may have been cancelled since.
pub(crate) fn stop_restored_holds(store: &cresset_provenance::Store) -> Result<(), StoreError> {
    const REASON: &str =
        "it was restored from a backup and may have been cancelled since; publish it again if it is still wanted";
    for (number, entry) in store.queues.list(Queue::Hold, HOLDS_MAX)? {
        // A damaged entry is never released.
        let Ok(mut held) = codec::decode::<HeldPublish>(&entry, ENTRY_BYTES_MAX) else { continue };
        held.refused.get_or_insert_with(|| REASON.to_owned());
        store.queues.replace_entry(Queue::Hold, number, &codec::encode(&held))?;
    }
    Ok(())
}

/// Releases each publish when it is due.
pub async fn run_hold_releases(service: Arc<Publisher>, job: Job<'_>) {
    job.woken_by(&service.holds.changed)
        .run(Next::NoticeOrAfter(SLEEP_MAX), || {
            let deadline = release_due_held_publishes(&service)?;
            Ok(Next::notice_or_deadline(deadline, service.log.now(), SLEEP_MAX))
        })
        .await;
}

/// Releases what is due, and returns the next due time.
pub fn release_due_held_publishes(service: &Publisher) -> Result<Option<UnixSeconds>, HoldError> {
    let mut next: Option<UnixSeconds> = None;
    for (number, held) in list(service)?.into_iter().filter(|(_, held)| held.refused.is_none()) {
        let next_attempt = if held.due > service.log.now() {
            Some(held.due)
        } else if !service.log.confirmed_clock.has_wait_ended(held.since, held.due) {
            Some(UnixSeconds(service.log.now().0.saturating_add(1)))
        } else {
            try_release_held_publish(service, number, held)?
        };
        next = next.into_iter().chain(next_attempt).min();
    }
    Ok(next)
}

/// Sends out a held publish, one that was delayed so that it could be cancelled, now that it is due. Returns the
/// time of the next attempt after a temporary failure, and otherwise `None`.
fn try_release_held_publish(
    service: &Publisher,
    number: QueueNumber,
    held: HeldPublish,
) -> Result<Option<UnixSeconds>, HoldError> {
    // The lock keeps cancellations out from here on, but one may have come since the queue was listed.
    let _release_lock: MutexGuard<'_, ()> = service.holds.release_lock.lock();
    if service.store.queues.entry(Queue::Hold, number)?.is_none() {
        return Ok(None);
    }

    match replan_and_execute_held_publish(service, number, &held) {
        Ok(()) => tracing::info!(number = number.0, "released a held publish"),
        Err(HeldReleaseError::AlreadyHandled) => {
            tracing::warn!(
                number = number.0,
                "a held publish was already released or cancelled before the database was restored"
            )
        }
        Err(HeldReleaseError::Transient(reason)) => {
            tracing::warn!(number = number.0, %reason, "cannot release a held publish yet; will retry");
            return Ok(Some(UnixSeconds(service.log.now().0.saturating_add(RETRY_SECONDS))));
        }
        Err(HeldReleaseError::Permanent(reason)) => {
            tracing::error!(number = number.0, %reason, "cannot release a held publish");

            // It stays listed with the reason, so that the operator notices.
            let refused = HeldPublish { refused: Some(reason), ..held };
            service.store.queues.replace_entry(Queue::Hold, number, &codec::encode(&refused))?;
            return Ok(None);
        }
    }

    // It was released or is obsolete, so take it off the queue.
    service.store.queues.remove(Queue::Hold, &[number])?;
    Ok(None)
}

enum HeldReleaseError {
    /// Already released or cancelled; the entry was restored from an older database.
    AlreadyHandled,
    /// Temporary; it is retried.
    Transient(String),
    /// Permanent; needs an operator's attention.
    Permanent(String),
}

/// Plans a publish again at the end of its hold window, and executes it. The error says whether to retry.
fn replan_and_execute_held_publish(
    service: &Publisher,
    number: QueueNumber,
    held: &HeldPublish,
) -> Result<(), HeldReleaseError> {
    check_may_release(service, held)?;

    let packed = match service.store.queues.document(Queue::Hold, number) {
        Ok(Some(packed)) => packed,
        Ok(None) | Err(StoreError::Erased) => return Err(HeldReleaseError::AlreadyHandled),
        Err(error @ StoreError::DataKeys { .. }) => return Err(HeldReleaseError::Permanent(error.to_string())),
        Err(error) => return Err(HeldReleaseError::Transient(error.to_string())),
    };
    let (file, native) = unpack_plan_and_document(&packed)
        .ok_or_else(|| HeldReleaseError::Permanent("its plan cannot be read".to_owned()))?;
    let approved = ApprovedPlan { file, publisher: held.publisher, approvers: held.approvers.clone() };

    // The roster, the policy or the suppression list may have changed during the window.
    let (mut plans, parameters) = replan_after_hold(service, native, &approved).map_err(classify_error)?;
    suppressed::screen_and_schedule_withdrawals(service, &mut plans, held.publisher).map_err(classify_error)?;

    // Update review cases only at release, because a cancelled publish must not open or close any.
    let resolved_cases =
        suppressed::open_review_cases(service, native, &plans, &parameters, held.publisher).map_err(classify_error)?;

    for outcome in execute_plans(service, plans, &parameters) {
        check_publish_was_accepted(outcome)?;
    }

    resolved_cases
        .close(&service.review, &BTreeSet::new())
        .map_err(|error| HeldReleaseError::Transient(error.to_string()))
}

/// Fails if an object of a held publish was refused, or not accepted by the log.
fn check_publish_was_accepted(outcome: ExecutionOutcome) -> Result<(), HeldReleaseError> {
    match outcome {
        ExecutionOutcome::Published(published) if is_append_accepted(&published.answer) => Ok(()),
        ExecutionOutcome::Unreleased(_) => Ok(()),
        ExecutionOutcome::Published(_) => {
            Err(HeldReleaseError::Transient("the log is not accepting entries at the moment".to_owned()))
        }
        ExecutionOutcome::Refused(planned, error) => {
            tracing::warn!(object = %planned.plan.object.hyphenated(), %error, "an object in a held publish was rejected");
            Err(classify_error(error))
        }
    }
}

fn check_may_release(service: &Publisher, held: &HeldPublish) -> Result<(), HeldReleaseError> {
    if service.log.now().0 > held.due.0.saturating_add(LATE_SECONDS_MAX) {
        let reason = "it was due more than an hour ago, while this hub was down or unable to release";
        return Err(HeldReleaseError::Permanent(reason.to_owned()));
    }

    service.log.disk.check_room_for_content().map_err(|error| HeldReleaseError::Transient(error.to_string()))?;
    service
        .first_contact
        .require_confirmed_roster(service.log.now())
        .map_err(|refusal| HeldReleaseError::Transient(refusal.message))?;
    service.log.leaving.check_not_leaving().map_err(|refusal| HeldReleaseError::Permanent(refusal.message))
}

fn classify_error(error: PublishError) -> HeldReleaseError {
    let reason = error.to_string();
    if error.is_transient() { HeldReleaseError::Transient(reason) } else { HeldReleaseError::Permanent(reason) }
}

/// Why the publishes on hold cannot be read or changed.
#[derive(Debug, Error)]
pub enum HoldError {
    /// No such publish is on hold.
    #[error("no publish {0} is on hold")]
    Gone(u64),
    #[error("the release may already be in progress")]
    GoingOut,
    /// An entry is damaged.
    #[error("a publish on hold cannot be read")]
    Codec(#[from] CodecError),
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<HoldError> for ServiceError {
    fn from(error: HoldError) -> Self {
        match error {
            HoldError::Store(error) => error.into(),
            HoldError::GoingOut => {
                Self::retryable_error(error).with_hint("look at `cresset review waiting` in a moment")
            }
            HoldError::Gone(_) => Self::not_found_with_message(error.to_string())
                .with_hint("`cresset review waiting` lists held publishes; a completed release cannot be cancelled"),
            HoldError::Codec(_) => Self::integrity_error(error.to_string()),
        }
    }
}
