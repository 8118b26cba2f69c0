//! Writes an outgoing transfer file whose contents are fixed, with the proofs that they are logged.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::merkle::{NodeSource, ProveError, prove_explicit_consistency, prove_inclusion};
use cresset_protocol::membership::VerifiedRoster;

use crate::cipher::EncryptingWriter;
use crate::contents::{EarlierSizeProof, FileProofs, LogProof, ObjectPreamble, part_len, write_part};
use crate::draft_error::DraftError;
use crate::inclusion::{LeafWithProof, LoggedLeaf};
use crate::key::ReceiverKey;
use crate::limits::LOG_EARLIER_MAX;

pub(crate) struct DraftObject {
    pub(crate) share: Vec<u8>,
    pub(crate) view: Vec<u8>,
    pub(crate) origin: Option<LoggedLeaf>,
}

/// A Transfer record, to be logged as a PRIVATE leaf with a random binding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedTransferRecord {
    /// Bytes of a `TransferShare`.
    pub share: Vec<u8>,
    /// Bytes of a `TransferAudit`.
    pub audit: Vec<u8>,
}

/// The sender's copy of a log, from which proofs are built.
pub struct LogState<'a> {
    pub log: LogId,
    /// A checkpoint that covers every leaf of this log included in the file.
    pub note: String,
    /// Its tree.
    pub nodes: &'a dyn NodeSource,
    /// Sizes of its checkpoints in earlier files, oldest first. The last [`LOG_EARLIER_MAX`] get a consistency proof.
    pub earlier: &'a [TreeSize],
}

/// A file whose contents are fixed.
pub struct ClosedTransfer {
    pub(crate) to: ReceiverKey,
    pub(crate) manifest: Vec<u8>,
    pub(crate) records: Vec<EncodedTransferRecord>,
    pub(crate) rosters: Vec<Arc<VerifiedRoster>>,
    pub(crate) objects: Vec<DraftObject>,
    pub(crate) origin_logs: BTreeSet<LogId>,
}

impl ClosedTransfer {
    /// The records to log before the file is written.
    pub fn records(&self) -> &[EncodedTransferRecord] {
        &self.records
    }

    /// The logs of the objects' origins. Writing needs these and the sender's own.
    pub const fn origin_logs(&self) -> &BTreeSet<LogId> {
        &self.origin_logs
    }

    /// Writes the encrypted file. `records` are those of [`ClosedTransfer::records`] as they were logged, in that order.
    ///
    /// # Errors
    /// A record or log is missing, a checkpoint does not cover a leaf, or `out` fails.
    pub fn write_encrypted(
        &self,
        records: &[LoggedLeaf],
        logs: &[LogState<'_>],
        out: impl Write,
    ) -> Result<(), DraftError> {
        let (proofs, preambles) = self.encode_proofs_and_preambles(records, logs)?;

        // The header states the length, so measure the parts before writing them.
        let mut len = 0;
        self.for_each_part(&proofs, &preambles, |part| {
            len += part_len(part);
            Ok(())
        })?;

        let mut out = EncryptingWriter::start(out, &self.to, len)?;
        self.for_each_part(&proofs, &preambles, |part| write_part(&mut out, part))?;
        Ok(out.finish()?)
    }

    fn for_each_part(
        &self,
        proofs: &[u8],
        preambles: &[Vec<u8>],
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        visit(&self.manifest)?;
        visit(proofs)?;
        for roster in &self.rosters {
            visit(&codec::encode(roster.signed()))?;
        }
        for (preamble, object) in preambles.iter().zip(&self.objects) {
            visit(preamble)?;
            visit(&object.view)?;
        }
        Ok(())
    }

    /// Encodes the evidence that makes a transfer file, which carries objects to another consortium, verifiable
    /// offline: Merkle proofs that its `records` are in the sender's append-only log. `logs` has our copies of the
    /// logs to prove from. Also returns each object's encoded `ObjectPreamble`, the metadata that precedes its
    /// content.
    fn encode_proofs_and_preambles(
        &self,
        records: &[LoggedLeaf],
        logs: &[LogState<'_>],
    ) -> Result<(Vec<u8>, Vec<Vec<u8>>), DraftError> {
        // The caller must have logged exactly this file's records.
        let logged_shares = records.iter().map(|logged| &logged.opening.share);
        let expected_shares = self.records.iter().map(|record| &record.share);
        if !logged_shares.eq(expected_shares) {
            return Err(DraftError::Records);
        }

        let trees = self.select_referenced_logs(records, logs)?;

        // Prove that each log has only grown since its earlier sizes, and that each record is in its log.
        let mut proofs = FileProofs { logs: Vec::new(), records: Vec::new() };
        for (state, size) in trees.values() {
            proofs.logs.push(build_log_proof(state, *size)?);
        }
        for record in records {
            proofs.records.push(prove_leaf(record, &trees)?);
        }

        Ok((codec::encode(&proofs), self.encode_preambles(&trees)?))
    }

    /// The sender's log and those of the objects' origins, each with the size in its checkpoint.
    fn select_referenced_logs<'s, 'a>(
        &self,
        records: &[LoggedLeaf],
        logs: &'s [LogState<'a>],
    ) -> Result<BTreeMap<LogId, (&'s LogState<'a>, TreeSize)>, DraftError> {
        let mut trees = BTreeMap::new();
        for state in logs {
            if self.origin_logs.contains(&state.log) || records.iter().any(|record| record.log == state.log) {
                let (checkpoint, _) = SignedCheckpoint::claims(&state.note)?;
                trees.insert(state.log, (state, checkpoint.size));
            }
        }
        Ok(trees)
    }

    /// Encodes each object's metadata. A forwarded object also carries the proof that its origin logged it.
    fn encode_preambles(&self, trees: &BTreeMap<LogId, (&LogState<'_>, TreeSize)>) -> Result<Vec<Vec<u8>>, DraftError> {
        let mut preambles = Vec::with_capacity(self.objects.len());
        for object in &self.objects {
            let origin = match &object.origin {
                Some(leaf) => Some(prove_leaf(leaf, trees)?),
                None => None,
            };
            preambles.push(codec::encode(&ObjectPreamble { share: object.share.clone(), origin }));
        }

        Ok(preambles)
    }
}

/// Proves that a leaf is in its log. `trees` has each log with the size of its checkpoint.
fn prove_leaf(
    logged: &LoggedLeaf,
    trees: &BTreeMap<LogId, (&LogState<'_>, TreeSize)>,
) -> Result<LeafWithProof, DraftError> {
    let (state, size) = trees.get(&logged.log).ok_or(DraftError::Log(logged.log))?;
    let path = prove_inclusion(state.nodes, logged.index, *size)?;
    Ok(LeafWithProof { logged: logged.clone(), path })
}

fn build_log_proof(state: &LogState<'_>, current_size: TreeSize) -> Result<LogProof, ProveError> {
    let sizes = state.earlier.iter().rev().filter(|size| size.0 > 0 && **size < current_size).take(LOG_EARLIER_MAX);
    let mut earlier = Vec::new();
    for size in sizes {
        earlier.push(EarlierSizeProof {
            size: *size,
            hashes: prove_explicit_consistency(state.nodes, *size, current_size)?,
        });
    }
    Ok(LogProof { log: state.log, note: state.note.clone(), earlier })
}
