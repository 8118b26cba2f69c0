//! Queues what a release of wire version 1 dropped because it could not read it. That release kept no list, so the logs are searched.

use std::ops::Range;

use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId};
use cresset_protocol::limits::SLOT_AUDIT_BYTES_MAX;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotAudit, SlotStatement};
use cresset_provenance::StoreError;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};
use cresset_tasks::block_in_place;
use tokio::task::yield_now;

use crate::ingest::{IngestService, is_outside_audience};

const PAGE: usize = 1_024;

/// Searches all logs for objects that an earlier release refused as invalid or never opened, and queues them again.
pub(crate) async fn requeue_unread_objects(ingest: &IngestService) -> Result<(), StoreError> {
    // Read the queued receipts before the log, so that a receipt which is logged meanwhile is not missed.
    block_in_place(|| requeue_from_queued_receipts(ingest))?;

    let roster = ingest.membership.snapshot().roster.clone();
    for log in ingest.store.logs.logs()?.into_iter().map(|log| log.id) {
        let is_own = roster.hub_by_log(&log).is_some_and(|hub| hub.id == ingest.me);
        let size = ingest.store.logs.log_size(&log)?.0;

        for first in (0..size).step_by(PAGE) {
            let page = first..size.min(first + PAGE as u64);
            block_in_place(|| requeue_unread_in_page(ingest, &log, page, is_own))?;

            // Lets a stopping node cancel the search.
            yield_now().await;
        }
    }
    Ok(())
}

/// Searches one page of a log. This hub's logs have its receipts, and the other logs have the envelopes.
fn requeue_unread_in_page(
    ingest: &IngestService,
    log: &LogId,
    page: Range<u64>,
    is_own: bool,
) -> Result<(), StoreError> {
    let entries = ingest.store.logs.entries(log, page.clone())?;
    for (index, entry) in page.map(LeafIndex).zip(&entries) {
        if is_own {
            requeue_from_logged_receipts(ingest, log, index)?;
        } else {
            queue_if_unopened(ingest, log, index, entry)?;
        }
    }
    Ok(())
}

fn requeue_from_queued_receipts(ingest: &IngestService) -> Result<(), StoreError> {
    for (_, bytes) in ingest.store.queues.statements(usize::MAX)? {
        if let Ok(statement) = codec::decode(&bytes, SLOT_AUDIT_BYTES_MAX) {
            requeue_if_rejected_as_invalid(ingest, &statement)?;
        }
    }
    Ok(())
}

fn requeue_from_logged_receipts(ingest: &IngestService, log: &LogId, index: LeafIndex) -> Result<(), StoreError> {
    let kind = ingest.store.logs.opening(log, index)?.and_then(|opening| RecordKind::of_share(&opening.share));
    if kind != Some(RecordKind::Slot) {
        return Ok(());
    }
    let slot = ingest.store.logs.audit_part(log, index)?.and_then(|part| SlotAudit::decode(&part.audit).ok());
    slot.iter()
        .flat_map(|slot| &slot.statements)
        .try_for_each(|statement| requeue_if_rejected_as_invalid(ingest, statement))
}

/// Requeues an object rejected as invalid, perhaps for an unknown unit kind or marking field. Other rejections are final.
fn requeue_if_rejected_as_invalid(ingest: &IngestService, statement: &SlotStatement) -> Result<(), StoreError> {
    let SlotStatement::Receive { target, outcome: ReceiptOutcome::RefusedInvalid, .. } = statement else {
        return Ok(());
    };
    // A direct delivery has no header in the log and cannot be fetched again.
    match ingest.store.logs.entry(&target.log, target.index) {
        Ok(entry) if entry.header.is_some() && !is_erased(ingest, &entry)? => {
            ingest.store.queues.reopen_refused(&target.log, target.index)
        }
        _ => Ok(()),
    }
}

/// Requeues an envelope that was never opened. Earlier releases kept no record of an unknown header or suite.
fn queue_if_unopened(ingest: &IngestService, log: &LogId, index: LeafIndex, entry: &Entry) -> Result<(), StoreError> {
    let Some(wire) = &entry.header else { return Ok(()) };
    let store = &ingest.store;
    if store.queues.inbox_entry(log, index)?.is_some()
        || store.logs.opening(log, index)?.is_some()
        || is_erased(ingest, entry)?
    {
        return Ok(());
    }

    if let Ok(header) = EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log)
        && let Addressing::Audience { audience } | Addressing::Grant { audience, .. } = &header.terms().addressing
        && is_outside_audience(ingest, log, audience)?
    {
        return Ok(());
    }

    store.queues.put_inbox(&[(*log, index, InboxEntry::new(InboxWaitReason::Envelope))])
}

fn is_erased(ingest: &IngestService, entry: &Entry) -> Result<bool, StoreError> {
    ingest.store.envelopes.is_erased(&HeaderDigest(entry.leaf.binding.0))
}
