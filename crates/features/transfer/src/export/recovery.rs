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
use cresset_protocol::log::record::Opening;
use cresset_provenance::StoreError;

use super::directory::ExportDirectory;
use super::entry::SentWithdrawal;
use super::ledger::{ExportLedger, UnrecordedPeriod};

const PAGE: usize = 4_096;

/// Replays the next page of leaves into the ledger, and returns whether it has caught up. The start-up check must have passed.
pub(super) fn advance(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    directory: &ExportDirectory<'_>,
) -> Result<bool, StoreError> {
    let snapshot = local.membership.snapshot();
    let own = snapshot.roster.hub(&local.me).into_iter().flat_map(|hub| &hub.logs);
    let generations = Vec::from_iter(own.map(|log| log.id));
    let first = (generations.first().copied().unwrap_or(local.id), LeafIndex(0));
    let (log, from) = ledger.state.logged.unwrap_or(first);
    let read = match read_page(ledger, local, &directory.receiver, &log, from) {
        Err(StoreError::UnknownLog { .. }) => 0,
        read => read?,
    };
    let next = generations.iter().skip_while(|id| **id != log).nth(1).copied().unwrap_or(local.id);
    let is_end = read < PAGE;
    let state = &mut ledger.state;
    let is_done = is_end && log == local.id;
    state.logged = Some(if is_end && !is_done { (next, LeafIndex(0)) } else { (log, LeafIndex(from.0 + read as u64)) });
    if is_done {
        // A hub without peers cannot recover its log, but the files may still be in the directory.
        while directory.has(state.number + 1) {
            state.number += 1;
        }
        if state.accounted < state.number {
            state.resend(state.accounted + 1);
            let from = state.lost.map(|lost| lost.from).or(state.written.map(|(_, time)| time));
            state.lost = Some(UnrecordedPeriod { from: from.unwrap_or_default(), until: local.now() });
        }
        directory.discard(state.accounted);
        state.accounted = state.number;
    }
    ledger.commit()?;
    Ok(is_done)
}

/// Replays one page of log leaves into the ledger, and returns how many were read.
fn read_page(
    ledger: &mut ExportLedger,
    local: &LocalLog,
    receiver: &ReceivingHub,
    log: &LogId,
    from: LeafIndex,
) -> Result<usize, StoreError> {
    let logs = local.logs();
    let entries = logs.entries(log, from.0..from.0 + PAGE as u64)?;
    let openings = BTreeMap::from_iter(logs.openings(log, from, entries.len())?);
    let leaves = (from.0..).map(LeafIndex).zip(&entries);
    for (index, _) in leaves.filter(|(_, entry)| entry.leaf.kind == LeafKind::Private) {
        let Some(opening) = openings.get(&index) else {
            ledger.state.number += 1;
            continue;
        };
        let is_forgotten = |share: &TransferShare| share.receiver == *receiver && share.number > ledger.state.accounted;
        let Some(share) = transfer_share(opening).filter(is_forgotten) else { continue };
        ledger.state.number = ledger.state.number.max(share.number);
        let audit = logs.audit_part(log, index)?.and_then(|part| TransferAudit::open(&part.audit, &share).ok());
        audit.iter().flat_map(|audit| &audit.items).try_for_each(|item| replay(ledger, &share, item))?;
    }
    Ok(entries.len())
}

fn transfer_share(opening: &Opening) -> Option<TransferShare> {
    let is_transfer = RecordKind::of_share(&opening.share) == Some(RecordKind::Transfer);
    is_transfer.then(|| TransferShare::decode(&opening.share).ok()).flatten()
}

fn replay(ledger: &mut ExportLedger, share: &TransferShare, item: &TransferItem) -> Result<(), StoreError> {
    let uuid = match item {
        TransferItem::Object(object) => object.uuid,
        TransferItem::Withdrawal(withdrawal) => withdrawal.uuid,
    };
    let old = ledger.entry(&uuid)?;
    let mut new = old.clone();
    match item {
        TransferItem::Object(object) => new.deliver(TransferDisclosure::unknown(object.version), share.number),
        TransferItem::Withdrawal(it) => {
            new.withdraw(SentWithdrawal::new(it.version, it.class.0, share.number, share.time))
        }
    }
    ledger.replace(&uuid, &old, &new);
    Ok(())
}
