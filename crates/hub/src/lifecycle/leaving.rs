//! Leaving the consortium: destroys the data received from other hubs, logs the destruction, and ends the log with CLOSE.
//!
//! The request is stored first and every step is idempotent, so the process resumes after a crash without duplicate statements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{Binding, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::public::{CloseShare, DestructionStatus, EraseCause, ErasedExtent, PublicShare};
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::suite::Suite;
use cresset_protocol::sync::heartbeat::SLOT_S;
use cresset_protocol::{codec, domain};
use cresset_provenance::foreign::ObjectDisposition;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::{NewLeaf, StoreError};
use thiserror::Error;

use super::LifecycleService;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
use crate::state::data_dir::DataDirError;
use crate::state::orders::LeaveDecision;
use crate::sync::heartbeat::{HeartbeatError, HeartbeatWriter};
use crate::tables::Table;

const RETRY: Duration = Duration::from_secs(2);
const STATEMENTS_PER_READ: usize = 1_024;

/// Waits for a request to leave, and carries it out.
pub async fn await_request_and_leave(lifecycle: Arc<LifecycleService>, mut job: Job<'_>) {
    let Some(decision) = lifecycle.log.leaving.wait_for_decision().await else { return };

    loop {
        let service = lifecycle.clone();
        let decision = decision.clone();
        let outcome = cresset_tasks::spawn_blocking(move || destroy_received_and_close_log(&service, &decision)).await;
        let trouble = match outcome {
            Ok(Ok(())) => {
                lifecycle.log.leaving.set_last_error(None);
                return tracing::warn!(origin = %lifecycle.log.origin, "this hub has left; its log is closed");
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "leaving stopped unexpectedly".to_owned(),
        };

        job.record(Err(ServiceError::internal(&trouble)));
        lifecycle.log.leaving.set_last_error(Some(trouble));
        job.wait(Next::After(RETRY)).await;
    }
}

/// Index of the CLOSE leaf, once it is under a signed checkpoint.
pub fn find_signed_close_leaf(lifecycle: &LifecycleService) -> Result<Option<LeafIndex>, StoreError> {
    let size = lifecycle.log.size()?;
    let is_signed = lifecycle.store.logs.head(&lifecycle.log.id)?.is_some_and(|head| head.head.size == size);
    if !is_signed || !lifecycle.store.logs.is_closed(&lifecycle.log.id)? {
        return Ok(None);
    }

    Ok(Some(LeafIndex(size.0.saturating_sub(1))))
}

/// The logs that this hub has written.
pub fn own_logs(lifecycle: &LifecycleService) -> BTreeSet<LogId> {
    let roster = lifecycle.membership.snapshot().roster.clone();
    let listed = roster.hub(&lifecycle.me).map_or(&[][..], |hub| &hub.logs);
    listed.iter().map(|log| log.id).chain([lifecycle.log.id]).collect()
}

/// Destroys the data of other hubs, logs that, and closes the log. Succeeds once the CLOSE leaf is signed.
fn destroy_received_and_close_log(
    lifecycle: &Arc<LifecycleService>,
    leaving: &LeaveDecision,
) -> Result<(), LeavingError> {
    // Wait for a running ingest batch to be stored; no new one starts.
    drop(lifecycle.sync.ingest.ingest_lock.lock());
    let destruction = destroy_received_data_and_keys(lifecycle, leaving)?;

    if find_signed_close_leaf(lifecycle)?.is_some() {
        return Ok(discard_queued_statements(lifecycle)?);
    }

    // Until the start-up check passes, nothing is signed, and this disk may lack the end of the log.
    if !lifecycle.log.is_gate_open() {
        return Err(LeavingError::GateClosed);
    }

    if !lifecycle.store.logs.is_closed(&lifecycle.log.id)? {
        log_queued_statements(lifecycle)?;
    }
    append_close_leaf(lifecycle, destruction)?;
    find_signed_close_leaf(lifecycle)?.map(drop).ok_or(LeavingError::Unsigned)
}

/// Writes time-slot leaves until all queued receipts and destruction records are logged.
fn log_queued_statements(lifecycle: &Arc<LifecycleService>) -> Result<(), LeavingError> {
    let heartbeat = HeartbeatWriter::new(lifecycle.sync.clone());
    let first_queued = || Ok::<_, StoreError>(lifecycle.store.queues.statements(1)?.first().map(|(number, _)| *number));
    while let Some(waiting) = first_queued()? {
        heartbeat.write_slot(UnixSeconds(lifecycle.log.now().0 / SLOT_S * SLOT_S))?;
        // The leaf is still in the writer's queue. Appending a second one would log the same records twice.
        if first_queued()? == Some(waiting) {
            return Err(LeavingError::Unwritten);
        }
    }
    Ok(())
}

/// Destroys the data received from other hubs, and then the keys.
fn destroy_received_data_and_keys(
    lifecycle: &LifecycleService,
    leaving: &LeaveDecision,
) -> Result<DestructionStatus, LeavingError> {
    let destruction = destroy_received_objects(lifecycle, leaving)?;

    lifecycle.store.sightings.remove_sightings()?;
    for contacts in lifecycle.store.contacts()?.iter().filter(|contacts| contacts.hub != lifecycle.me) {
        lifecycle.store.erase_contacts(&contacts.hub)?;
    }
    lifecycle.store.destroy_foreign_envelopes(&lifecycle.me, &own_logs(lifecycle))?;

    lifecycle.log.data_dir.remove_group_documents()?;
    for period in lifecycle.membership.encryption_keys().into_keys() {
        lifecycle.log.data_dir.remove_encryption_key(period)?;
        lifecycle.membership.forget_encryption_key(period);
    }
    Ok(destruction)
}

/// Destroys the objects of other hubs, except those under a legal hold, and queues a statement on each for the log.
///
/// This runs when the hub leaves the consortium. A legal hold is a duty to keep an object, and the result says
/// whether any was kept. It is safe to repeat.
fn destroy_received_objects(
    lifecycle: &LifecycleService,
    leaving: &LeaveDecision,
) -> Result<DestructionStatus, LeavingError> {
    let at = lifecycle.log.now();
    let are_holds_stated = Table::LeavingHoldsStated.open(&lifecycle.store).contains("")?;

    // The legal reason for each object that must be kept. A hold in the decision to leave replaces an earlier one.
    let mut grounds = BTreeMap::new();
    for hold in lifecycle.sync.withdrawals.list_legal_holds()? {
        grounds.insert(hold.uuid, hold.ground);
    }
    for hold in &leaving.holds {
        grounds.insert(hold.object, hold.ground.clone());
    }

    // The store visits each received object, and the closure decides what happens to it.
    let mut destruction = DestructionStatus::Complete;
    lifecycle.store.destroy_foreign_objects(&lifecycle.me, |record, leaf| {
        let hold = grounds.get(&record.object.uuid);
        if hold.is_some() {
            destruction = DestructionStatus::SomeKept;
            // A retry meets the kept objects again, and must not log them twice.
            if are_holds_stated {
                return ObjectDisposition::Stated;
            }
        }

        // Keep it if it has a hold, and else destroy it. The statement names it by its entry in its owner's log.
        let target = LeafRef { log: record.object.log, index: record.object.index, leaf };
        build_disposition(target, hold, at)
    })?;

    // Remember for a retry that the kept objects have their statements.
    Table::LeavingHoldsStated.open(&lifecycle.store).set("", &[])?;
    Ok(destruction)
}

/// Keeps an object under a legal `hold` and destroys any other, with a statement of that for the log.
fn build_disposition(target: LeafRef, hold: Option<&String>, at: UnixSeconds) -> ObjectDisposition {
    let statement = codec::encode(&SlotStatement::Erase {
        target,
        extent: ErasedExtent::PayloadAndOpening,
        cause: EraseCause::Leaving,
        at,
        kept_on: hold.cloned(),
    });
    if hold.is_some() { ObjectDisposition::Kept(statement) } else { ObjectDisposition::Destroyed(statement) }
}

/// Discards the statements made after restoring a backup from before the CLOSE. The log already records the destruction.
fn discard_queued_statements(lifecycle: &LifecycleService) -> Result<(), StoreError> {
    loop {
        let queued = lifecycle.store.queues.statements(STATEMENTS_PER_READ)?;
        if queued.is_empty() {
            return Ok(());
        }
        let numbers: Vec<QueueNumber> = queued.into_iter().map(|(number, _)| number).collect();
        lifecycle.store.queues.remove_statements(&numbers)?;
    }
}

fn append_close_leaf(lifecycle: &LifecycleService, destruction: DestructionStatus) -> Result<(), LeavingError> {
    let share = PublicShare::Close(CloseShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        reason: EndReason::Planned,
        successor: None,
        destruction: Some(destruction),
    });

    let leaf = lifecycle.log.leaf_maker(false).build_public_leaf(&share, Binding([0; 32]))?;
    let key = PublishKey(domain::LOG.digest(&[b"close", lifecycle.log.id.as_bytes()]));
    // The normal lane, so that everything appended earlier is written first.
    match lifecycle.log.writer.append_and_wait(vec![NewLeaf { publish_key: Some(key), ..leaf }], Lane::Normal) {
        answer if is_append_accepted(&answer) => Ok(()),
        answer => Err(LeavingError::NotWritten(format!("{answer:?}"))),
    }
}

#[derive(Debug, Error)]
enum LeavingError {
    #[error("the log has not passed its start-up check; `cresset status` says why")]
    GateClosed,
    #[error("the destruction records are not written to the log yet")]
    Unwritten,
    #[error("the log's last entry is not signed yet")]
    Unsigned,
    #[error("the log writer returned {0}")]
    NotWritten(String),
    #[error(transparent)]
    Slot(#[from] HeartbeatError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Randomness(#[from] cresset_crypto::RandomnessError),
}
