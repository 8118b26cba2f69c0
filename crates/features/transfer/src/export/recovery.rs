//! Reconciles the ledger with this hub's log after a restore, so that no file number is reused.
//!
//! A restore rolls the ledger back, but the log is recovered from other hubs, and has a private leaf for each file. If the leaf's
//! content (its opening) was recovered, it shows what was sent. If not, the leaf may have been a file, so one number is skipped.

use std::collections::BTreeMap;

use cresset_federation::{ReceivingHub, TransferAudit, TransferItem, TransferShare};
use cresset_hub::access::TransferDisclosure;
use cresset_hub::log::LocalLog;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::StoreError;

use super::ledger::{ExportLedger, ExportState, SentWithdrawal, UnrecordedPeriod};
use super::writer::ExportDirectory;

const PAGE: usize = 4_096;

/// Rebuilds the ledger, the record of files sent to another consortium, from this hub's log. Restoring a backup
/// rolls the ledger back, whereas the log is recovered from other hubs. Each call replays one page of log entries
/// (leaves), and returns whether the ledger has caught up. The start-up check must have found the log up to date.
pub(super) fn replay_log_page_into_ledger(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    directory: &ExportDirectory<'_>,
) -> Result<bool, StoreError> {
    // This hub may have had several logs. They are replayed in the roster's order.
    let membership = local.membership.snapshot();
    let own_logs =
        Vec::from_iter(membership.roster.hub(&local.me).into_iter().flat_map(|hub| &hub.logs).map(|log| log.id));
    let first_log = own_logs.first().copied().unwrap_or(local.id);

    // Continue where the last call stopped. A log that this store lacks counts as empty.
    let (log, from) = ledger.state.logged.unwrap_or((first_log, LeafIndex(0)));
    let leaves_read = match replay_logged_transfer_files(ledger, local, &directory.receiver, &log, from) {
        Err(StoreError::UnknownLog { .. }) => 0,
        result => result?,
    };

    // Remember where to continue: in this log, or at the start of the next. The current log is the last.
    let is_end_of_log = leaves_read < PAGE;
    let is_done = is_end_of_log && log == local.id;
    ledger.state.logged = if is_end_of_log && !is_done {
        let next_log = own_logs.iter().skip_while(|id| **id != log).nth(1).copied().unwrap_or(local.id);
        Some((next_log, LeafIndex(0)))
    } else {
        Some((log, LeafIndex(from.0 + leaves_read as u64)))
    };

    // Schedule a resend of the files that were written after the backup.
    if is_done {
        schedule_resend_of_unrecorded_files(&mut ledger.state, local, directory);
    }
    ledger.commit()?;
    Ok(is_done)
}

/// Schedules a resend of any files that were written after the ledger's backup, and records that period as lost.
fn schedule_resend_of_unrecorded_files(state: &mut ExportState, local: &LocalLog, directory: &ExportDirectory<'_>) {
    // A hub without peers cannot recover its log, but the files may still be in the directory.
    while directory.has_file(state.number + 1) {
        state.number += 1;
    }

    if state.accounted < state.number {
        state.schedule_resend(state.accounted + 1);
        let from = state.lost.map(|lost| lost.from).or(state.written.map(|(_, time)| time));
        state.lost = Some(UnrecordedPeriod { from: from.unwrap_or_default(), until: local.now() });
    }

    directory.discard_partial_file(state.accounted);
    state.accounted = state.number;
}

/// Reads one page of this hub's `log` from the index `from`, and adds each transfer file for `receiver` that it
/// records to the ledger of sent files. After a restore from backup, this keeps a file number from being used
/// twice. Returns how many leaves (log entries) were read; less than a page means the end of the log.
fn replay_logged_transfer_files(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    receiver: &ReceivingHub,
    log: &LogId,
    from: LeafIndex,
) -> Result<usize, StoreError> {
    let logs = local.logs();
    let entries = logs.entries(log, from.0..from.0 + PAGE as u64)?;
    let openings = BTreeMap::from_iter(logs.openings(log, from, entries.len())?);

    // Files are logged as private leaves, whose content (the opening) is stored beside the log.
    for (index, entry) in (from.0..).map(LeafIndex).zip(&entries) {
        if entry.leaf.kind != LeafKind::Private {
            continue;
        }
        let Some(opening) = openings.get(&index) else {
            // A private leaf whose content is lost may have been a file, so skip one file number.
            ledger.state.number += 1;
            continue;
        };

        // Skip other kinds of record, other receivers' files, and files up to `accounted`, which the ledger knows.
        if RecordKind::of_share(&opening.share) == Some(RecordKind::Transfer)
            && let Ok(share) = TransferShare::decode(&opening.share)
            && share.receiver == *receiver
            && share.number > ledger.state.accounted
        {
            replay_file(ledger, local, log, index, &share)?;
        }
    }

    Ok(entries.len())
}

/// Marks a logged file's number as used, and enters its contents in the ledger if they can be read.
fn replay_file(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    log: &LogId,
    index: LeafIndex,
    share: &TransferShare,
) -> Result<(), StoreError> {
    ledger.state.number = ledger.state.number.max(share.number);

    // The record's audit part lists the file's objects and withdrawals.
    let Some(part) = local.logs().audit_part(log, index)? else { return Ok(()) };
    let Ok(audit) = TransferAudit::decode_and_verify(&part.audit, share) else { return Ok(()) };
    for item in &audit.items {
        let uuid = match item {
            TransferItem::Object(object) => object.uuid,
            TransferItem::Withdrawal(withdrawal) => withdrawal.uuid,
        };
        let old = ledger.load_entry(&uuid)?;
        let mut new = old.clone();
        match item {
            TransferItem::Object(object) => {
                new.record_delivery(TransferDisclosure::placeholder(object.version), share.number)
            }
            TransferItem::Withdrawal(sent) => {
                new.record_withdrawal(SentWithdrawal::new(sent.version, sent.class.0, share.number, share.time))
            }
        }
        ledger.replace_entry(&uuid, &old, &new);
    }
    Ok(())
}
