//! Read-only access to the logs for features. It gives no access to stored objects.

use std::ops::Range;

use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_provenance::logs::StoredHead;
use cresset_provenance::logs::peers::HeadObservation;
use cresset_provenance::logs::tree::LogTree;
use cresset_provenance::{Store, StoreError};

use super::anchoring::LogConfirmations;
use crate::membership::MembershipSnapshot;

/// Reads the own log and the mirrors of the others.
#[derive(Clone, Copy)]
pub struct ReadOnlyLogs<'a>(pub(super) &'a Store);

impl<'a> From<&'a Store> for ReadOnlyLogs<'a> {
    fn from(store: &'a Store) -> Self {
        Self(store)
    }
}

impl<'a> ReadOnlyLogs<'a> {
    /// The number of leaves.
    pub fn log_size(self, log: &LogId) -> Result<TreeSize, StoreError> {
        self.0.logs.log_size(log)
    }

    /// The newest signed tree head. `None` also if nothing of the log has arrived yet.
    pub fn head(self, log: &LogId) -> Result<Option<StoredHead>, StoreError> {
        self.0.logs.head(log).or_else(StoreError::empty_if_unknown_log)
    }

    /// The Merkle tree.
    pub fn tree(self, log: &LogId) -> Result<LogTree<'a>, StoreError> {
        self.0.logs.tree(log)
    }

    pub fn entries(self, log: &LogId, range: Range<u64>) -> Result<Vec<Entry>, StoreError> {
        self.0.logs.entries(log, range)
    }

    pub fn index_of(self, log: &LogId, leaf: &NodeHash) -> Result<Option<LeafIndex>, StoreError> {
        self.0.logs.index_of(log, leaf)
    }

    /// The tree heads of a log that other hubs have reported.
    pub fn observed_heads(self, log: &LogId) -> Result<Vec<(HubId, HeadObservation)>, StoreError> {
        self.0.logs.observations(log)
    }

    /// What a leaf commits to.
    pub fn opening(self, log: &LogId, index: LeafIndex) -> Result<Option<Opening>, StoreError> {
        self.0.logs.opening(log, index)
    }

    /// Up to `limit` openings, starting at a leaf.
    pub fn openings(self, log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, Opening)>, StoreError> {
        self.0.logs.openings(log, from, limit)
    }

    /// The part of a record that is for auditors.
    pub fn audit_part(self, log: &LogId, index: LeafIndex) -> Result<Option<AuditPart>, StoreError> {
        self.0.logs.audit_part(log, index)
    }

    /// Which Member States have confirmed how much of a log.
    pub fn confirmations(self, membership: &MembershipSnapshot, log: &LogId) -> Result<LogConfirmations, StoreError> {
        LogConfirmations::load(self.0, membership, log)
    }
}
