//! Logs, encrypts and writes one transfer file, in an order that is safe at any failure.

use std::io::BufWriter;

use cresset_federation::{
    ClosedTransfer, DraftError, LogState, LoggedLeaf, PartnerLinkKind, ReceiverKey, TransferHeader,
};
use cresset_gateway::connector::ConnectorFailure;
use cresset_hub::log::LocalLog;
use cresset_hub::log::proofs::CoveringCheckpoints;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::{LeafIndex, TreeSize};
use cresset_protocol::membership::RosterChain;
use cresset_provenance::StoreError;

use super::collector::CollectedFile;
use super::directory::{ExportDirectory, PartialTransferFile};
use super::ledger::{ExportLedger, ExportState};

/// A generous estimate of the size of a file's withdrawals, records and checkpoints.
const FILE_OVERHEAD_BYTES: u64 = 1 << 20;

pub(super) struct OutgoingFile<'a> {
    pub(super) key: &'a ReceiverKey,
    pub(super) link: PartnerLinkKind,
    pub(super) chain: &'a RosterChain,
    pub(super) directory: &'a ExportDirectory<'a>,
    pub(super) checkpoints: CoveringCheckpoints<'a>,
    pub(super) gathered: CollectedFile,
}

impl OutgoingFile<'_> {
    /// Logs, encrypts and writes the next numbered file for another consortium. The ledger (the record of what was
    /// sent) is first committed as if the file had been written and lost. After any failure, the number is
    /// therefore not reused, the file's objects can be withdrawn, and the next file replaces it. The caller commits
    /// the success. If logging fails, `unsigned` is set to the log's size.
    pub(super) fn log_and_write(
        self,
        log: &LocalLog,
        ledger: &mut ExportLedger,
        unsigned: &mut TreeSize,
    ) -> Result<(), ConnectorFailure> {
        let Self { key, link, chain, directory, mut checkpoints, gathered } = self;
        let CollectedFile { mut draft, objects, withdrawals, bytes, fills, .. } = gathered;
        let number = ledger.state.number + 1;
        let time = log.now();

        // Repeat earlier withdrawals, in case their file was lost. `fills` is the range of files whose resend this
        // file completes.
        draft.repeat_withdrawals(ledger.select_repeats_and_prune_expired(log.confirmed_now())?);
        let header = TransferHeader { to: key, link, roster: &chain.effective(), number, time, fills };
        let closed = draft.finalise_with_log_records(&header).map_err(Problem::new)?;

        // Reserve the disk space before the number is used.
        // Padding adds less than an eighth.
        let reserved_bytes = bytes + bytes / 8 + FILE_OVERHEAD_BYTES;
        let partial = directory
            .preallocate_file(number, reserved_bytes)
            .map_err(|error| directory.describe_write_error(&error))?;
        let mut on_success = commit_ledger_assuming_file_lost(ledger, number)?;

        // The file contains proofs that it was logged, so log it first. If that fails, note the log's size, so that no
        // retry adds more records until these are signed.
        let records = checkpoints.append_and_prove_transfer_records(closed.records()).inspect_err(|_| {
            *unsigned = log.logs().log_size(&log.id).unwrap_or_default();
        })?;
        write_encrypted_file(log, &closed, &records, &checkpoints, &on_success, &partial).map_err(
            |error| match error {
                DraftError::Write(error) => directory.describe_write_error(&error),
                error => Problem::new(error),
            },
        )?;

        // The rename hands the file over, so this is the last moment to obey an operator's emergency stop.
        // It holds back objects, but not withdrawals.
        if let Err(reason) = log.check_release_allowed()
            && objects > 0
        {
            return Err(Problem::new(format!("file {number} was not written: {reason}")).into());
        }

        let length = partial.truncate_sync_and_rename().map_err(|error| directory.describe_write_error(&error))?;

        // The file is in place, so the ledger no longer needs to treat it as lost.
        on_success.resends.retain(|files| Some(*files) != fills);
        on_success.written = Some((number, time));
        on_success.logged = records.last().map(|record| (record.log, LeafIndex(record.index.0 + 1)));

        // Remember which checkpoints the receiver has got with a file: this hub's, and those of its objects'
        // origins.
        for (id, stored) in checkpoints.heads() {
            if *id == log.id || closed.origin_logs().contains(id) {
                on_success.add_checkpoint(*id, stored.head.size);
            }
        }

        on_success.totals.add_file(length, objects, withdrawals);
        ledger.state = on_success;
        Ok(())
    }
}

fn write_encrypted_file(
    local: &LocalLog,
    closed: &ClosedTransfer,
    records: &[LoggedLeaf],
    checkpoints: &CoveringCheckpoints<'_>,
    state: &ExportState,
    partial: &PartialTransferFile,
) -> Result<(), DraftError> {
    let mut trees = Vec::new();
    for log in checkpoints.heads().keys() {
        trees.push(local.logs().tree(log).map_err(|_| DraftError::Log(*log))?);
    }
    let logs = checkpoints.heads().iter().zip(&trees).map(|((log, stored), tree)| LogState {
        log: *log,
        note: stored.note.clone(),
        nodes: tree,
        earlier: state.checkpoints.get(log).map_or_default(Vec::as_slice),
    });
    closed.write_encrypted(records, &Vec::from_iter(logs), BufWriter::new(&partial.file))
}

/// Commits the ledger as if file `number` had been written and lost. Returns the state without that loss.
fn commit_ledger_assuming_file_lost(ledger: &mut ExportLedger, number: u64) -> Result<ExportState, StoreError> {
    ledger.state.number = number;
    ledger.state.accounted = number;
    let on_success = ledger.state.clone();
    ledger.state.schedule_resend(number);
    ledger.commit()?;
    Ok(on_success)
}
