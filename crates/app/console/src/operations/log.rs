//! The provenance logs and the access log.

use std::sync::Arc;

use cresset_control::export::confirmation::{ConfirmationSnapshot, LogConfirmation};
use cresset_control::log as control;
use cresset_control::log::{LeafResponse, LogEntriesResponse, ProofQuery};
use cresset_hub::access::AccessService;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_protocol::ids::{LeafIndex, NodeHash, UnixSeconds};

pub(crate) struct Leaf {
    pub(crate) entry: LeafResponse,
    pub(crate) level: AnchoringLevel,
    pub(crate) confirmed_by: Vec<String>,
    /// The number of confirmations that an audit requires.
    pub(crate) needed: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct AccessEntry {
    /// Its position in the access log.
    pub(crate) number: u64,
    pub(crate) at: UnixSeconds,
    /// The account's pseudonym.
    pub(crate) account: String,
    /// `read` or `published`.
    pub(crate) action: String,
    /// A digest of the object's UUID.
    pub(crate) object: String,
}

/// Reads logs. `origin` selects a log by its origin line or its hub; `None` selects this hub's log.
pub(crate) struct LogReader {
    pub(super) access: Arc<AccessService>,
    pub(super) log: Arc<LocalLog>,
    pub(super) logs: control::LogQueryService,
}

impl LogReader {
    /// Returns a log's checkpoint and up to `limit` leaves before index `before` (default: the end), newest first.
    pub(crate) fn list_leaves(
        &self,
        origin: Option<&str>,
        before: Option<u64>,
        limit: u64,
    ) -> Result<(LogEntriesResponse, Vec<Leaf>), ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let end = before.unwrap_or(u64::MAX).min(self.log.logs().log_size(&log)?.0);
        let mut response = self.logs.read_entries(&log, Some(end.saturating_sub(limit)), limit.min(end))?;

        let confirmations = self.log.logs().confirmations(&self.log.membership.snapshot(), &log)?;
        let leaves = std::mem::take(&mut response.leaves).into_iter().rev().map(|entry| Leaf {
            level: confirmations.client_facing_anchoring_level(LeafIndex(entry.index)),
            confirmed_by: confirmations
                .countries_confirming_leaf(LeafIndex(entry.index))
                .map(|country| country.to_string())
                .collect(),
            needed: confirmations.majority_threshold().unwrap_or(1),
            entry,
        });
        Ok((response, leaves.collect()))
    }

    /// Reports how much of a log other Member States have witnessed, as an audit export would show it now.
    pub(crate) fn load_confirmation_status(&self, origin: Option<&str>) -> Result<LogConfirmation, ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let size = self.log.logs().log_size(&log)?.0;
        Ok(ConfirmationSnapshot::load(&self.log, &log)?.compute_confirmation(size, None)?)
    }

    /// The leaf at a decimal index or with a hexadecimal hash.
    pub(crate) fn find_leaf(&self, origin: Option<&str>, index_or_hash: &str) -> Result<Option<Leaf>, ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let index = match (index_or_hash.to_lowercase().parse::<NodeHash>(), index_or_hash.parse::<u64>()) {
            (Ok(hash), _) => self.log.logs().index_of(&log, &hash)?.map(|index| index.0),
            (_, Ok(index)) => Some(index),
            _ => return Err(ServiceError::usage_error("enter an index such as 42, or a leaf hash in hexadecimal")),
        };

        let size = self.log.logs().log_size(&log)?.0;
        let Some(index) = index.filter(|index| *index < size) else { return Ok(None) };
        Ok(self.list_leaves(origin, Some(index + 1), 1)?.1.pop())
    }

    /// The inclusion proof of a leaf (C2SP tlog-proof).
    pub(crate) fn prove_inclusion(&self, origin: Option<&str>, index: u64) -> Result<String, ServiceError> {
        Ok(self.logs.build_inclusion_proof(ProofQuery { index, origin: origin.map(str::to_owned) })?.proof)
    }

    /// Returns up to `limit` access log entries before `before` (default: the end), newest first, and the next page's cursor.
    pub(crate) fn list_accesses(
        &self,
        before: Option<u64>,
        limit: u64,
    ) -> Result<(Vec<AccessEntry>, Option<u64>), ServiceError> {
        let end = before.unwrap_or(u64::MAX);
        let limit = usize::try_from(limit).unwrap_or_default();
        let start = self.log.activity.find_access_log_page_start(end, limit)?;
        let rows = self.access.read_access_log(start, limit)?;

        let entries = rows.into_iter().rev().filter(|(number, _)| *number < end).filter_map(|(number, record)| {
            let record = record?;
            let object = record.object_digest();
            let at = UnixSeconds(record.at);
            Some(AccessEntry { number, at, account: record.account, action: record.action, object })
        });

        let has_earlier = self.access.read_access_log(0, 1)?.first().is_some_and(|(first, _)| *first < start);
        Ok((entries.collect(), has_earlier.then_some(start)))
    }
}
