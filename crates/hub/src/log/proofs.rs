//! Proves leaves to another consortium in a transfer, with their commitment openings and a signed checkpoint.

use std::collections::BTreeMap;

use cresset_crypto::random_bytes;
use cresset_federation::{EncodedTransferRecord, LoggedLeaf};
use cresset_protocol::ids::{Binding, LeafIndex, LogId, TreeSize};
use cresset_protocol::log::record::Opening;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::logs::StoredHead;
use cresset_provenance::{AppendResponse, StoreError};

use super::LocalLog;
use super::records::{build_blinded_record, find_entry};
use crate::error::ServiceError;

/// Collects one checkpoint per log, covering all leaves proven from that log.
pub struct CoveringCheckpoints<'a> {
    local: &'a LocalLog,
    heads: BTreeMap<LogId, StoredHead>,
}

impl<'a> CoveringCheckpoints<'a> {
    /// Creates an empty collection.
    pub fn new(local: &'a LocalLog) -> Self {
        Self { local, heads: BTreeMap::new() }
    }

    pub fn heads(&self) -> &BTreeMap<LogId, StoredHead> {
        &self.heads
    }

    /// Returns a leaf with its commitment opening, and adds a checkpoint that covers it. `None` if that is not possible yet: a
    /// direct delivery can arrive before its leaf, and a mirror can lag behind its checkpoint.
    pub fn load_leaf_and_add_checkpoint(
        &mut self,
        log: LogId,
        index: LeafIndex,
        opening: Opening,
    ) -> Result<Option<LoggedLeaf>, StoreError> {
        let Some(entry) = find_entry(&self.local.store, &log, index)? else { return Ok(None) };
        let leaf = entry.leaf;
        if opening.check(&self.local.consortium, &log, &leaf).is_err() {
            return Ok(None);
        }

        if self.heads.get(&log).is_none_or(|known| known.head.size.0 <= index.0) {
            let Some(head) = self.find_covering_head(&log, index)? else { return Ok(None) };
            self.heads.insert(log, head);
        }
        Ok(Some(LoggedLeaf { log, index, leaf, opening }))
    }

    /// Appends the transfer records of one file to the local log, and waits until they are signed. They may be logged despite an
    /// error.
    pub fn append_and_prove_transfer_records(
        &mut self,
        records: &[EncodedTransferRecord],
    ) -> Result<Vec<LoggedLeaf>, ServiceError> {
        let local = self.local;
        let mut leaves = Vec::new();
        let mut openings = Vec::new();

        // An urgent flag would reveal the transfer to every member.
        let maker = local.leaf_maker(false);
        for EncodedTransferRecord { share, audit } in records {
            let record = build_blinded_record(share.clone(), audit.clone()).map_err(ServiceError::internal)?;
            openings.push(record.opening.clone());
            leaves.push(maker.build_private_leaf(record, Binding(random_bytes().map_err(ServiceError::internal)?)));
        }

        // Once a signed checkpoint covers the leaves, each can be proven.
        let first = match local.writer.append_and_wait(leaves, Lane::Urgent) {
            AppendResponse::Signed { first, .. } => first,
            AppendResponse::Busy => return Err(ServiceError::busy()),
            AppendResponse::Refused(error) => return Err((&*error).into()),
            _ => return Err(log_not_signing_error()),
        };
        let mut logged = Vec::new();
        for (index, opening) in (first.0..).map(LeafIndex).zip(openings) {
            logged
                .push(self.load_leaf_and_add_checkpoint(local.id, index, opening)?.ok_or_else(log_not_signing_error)?);
        }
        Ok(logged)
    }

    /// The newest checkpoint, or else the first that covers the leaf, provided that the stored leaves match its root.
    fn find_covering_head(&self, log: &LogId, index: LeafIndex) -> Result<Option<StoredHead>, StoreError> {
        let logs = &self.local.store.logs;
        let newest = logs.head(log)?;
        let first = logs.checkpoints(log, TreeSize(index.0 + 1), 1)?;
        let tree = logs.tree(log)?;

        for stored in newest.into_iter().chain(first) {
            let size = stored.head.size;
            if index.0 < size.0 && size <= tree.size() && tree.frontier_at(size)?.root() == stored.head.root {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }
}

fn log_not_signing_error() -> ServiceError {
    ServiceError::retryable_error("this hub is not signing its log at the moment")
        .with_hint("`cresset status` says why")
}
