//! The provenance logs and the access log.

use std::sync::Arc;

use cresset_api::log::ProofQuery;
use cresset_control::log as control;
use cresset_hub::access::Access;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::{Confirmations, Level};
use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, UnixSeconds};

/// The state of one log, as this hub holds it.
#[derive(Clone, Debug)]
pub(crate) struct LogSummary {
    /// Its origin line.
    pub(crate) origin: String,
    /// Hexadecimal id of the consortium.
    pub(crate) consortium: String,
    /// Leaves held.
    pub(crate) size: u64,
    /// Hexadecimal root hash of those.
    pub(crate) root: String,
    /// The newest signed checkpoint.
    pub(crate) checkpoint: Option<String>,
    /// The leaves that were asked for.
    pub(crate) leaves: Vec<Leaf>,
}

/// One leaf.
#[derive(Clone, Debug)]
pub(crate) struct Leaf {
    /// Its index.
    pub(crate) index: u64,
    /// `PUBLISH`, `PRIVATE` and so on.
    pub(crate) kind: &'static str,
    /// By its writer's clock.
    pub(crate) time: UnixSeconds,
    /// Its hexadecimal hash.
    pub(crate) hash: String,
    /// How firmly it is anchored.
    pub(crate) level: Level,
    /// Countries whose logs confirm it.
    pub(crate) confirmed_by: Vec<String>,
}

/// What one account did.
#[derive(Clone, Debug)]
pub(crate) struct AccessEntry {
    /// Its position in the access log.
    pub(crate) number: u64,
    /// When.
    pub(crate) at: UnixSeconds,
    /// The account's pseudonym.
    pub(crate) account: String,
    /// `read` or `published`.
    pub(crate) action: String,
    /// A digest of the object's UUID.
    pub(crate) object: String,
}

/// Reads logs. `origin` names one by its origin line or its hub; `None` is this hub's.
pub(crate) struct LogReader {
    pub(super) access: Arc<Access>,
    pub(super) log: Arc<LocalLog>,
    pub(super) logs: control::Logs,
}

impl LogReader {
    /// A log's checkpoint, and its last `limit` leaves before an index or the end, the newest first.
    pub(crate) fn summary(
        &self,
        origin: Option<&str>,
        before: Option<u64>,
        limit: u64,
    ) -> Result<LogSummary, ServiceError> {
        let (log, store) = (self.logs.log_or_own(origin)?, &self.log.store);
        let frontier = store.frontier(&log)?;
        let end = before.unwrap_or(u64::MAX).min(frontier.size().0);
        let mut leaves = self.leaves(&log, end.saturating_sub(limit), end)?;
        leaves.reverse();
        Ok(LogSummary {
            origin: store.log(&log)?.origin,
            consortium: self.log.consortium.to_string(),
            size: frontier.size().0,
            root: frontier.root().to_string(),
            checkpoint: store.head(&log)?.map(|head| head.note),
            leaves,
        })
    }

    /// The leaf at a decimal index or with a hexadecimal hash.
    pub(crate) fn leaf(&self, origin: Option<&str>, index_or_hash: &str) -> Result<Option<Leaf>, ServiceError> {
        let (log, store) = (self.logs.log_or_own(origin)?, &self.log.store);
        let index = match (index_or_hash.to_lowercase().parse::<NodeHash>(), index_or_hash.parse::<u64>()) {
            (Ok(hash), _) => store.index_of(&log, &hash)?.map(|index| index.0),
            (_, Ok(index)) => Some(index),
            _ => return Err(ServiceError::usage("enter an index such as 42, or a leaf hash in hexadecimal")),
        };
        let size = store.log_size(&log)?.0;
        let Some(index) = index.filter(|index| *index < size) else { return Ok(None) };
        Ok(self.leaves(&log, index, index + 1)?.pop())
    }

    /// The inclusion proof of a leaf (C2SP tlog-proof).
    pub(crate) fn proof(&self, origin: Option<&str>, index: u64) -> Result<String, ServiceError> {
        Ok(self.logs.proof(ProofQuery { index, origin: origin.map(str::to_owned) })?.proof)
    }

    /// Up to `limit` entries of the access log before a number or the end, the newest first, with the number to continue before.
    pub(crate) fn accesses(
        &self,
        before: Option<u64>,
        limit: u64,
    ) -> Result<(Vec<AccessEntry>, Option<u64>), ServiceError> {
        let end = before.unwrap_or(u64::MAX).min(self.access_log_end()?);
        let start = end.saturating_sub(limit);
        let rows = self.access.records(start, usize::try_from(limit).unwrap_or_default())?;
        let entries = rows.into_iter().rev().filter(|(number, _)| *number < end).filter_map(|(number, record)| {
            let record = record?;
            let object = record.object_digest();
            Some(AccessEntry {
                number,
                at: UnixSeconds(record.at),
                account: record.account,
                action: record.action,
                object,
            })
        });
        let has_earlier = self.access.records(0, 1)?.first().is_some_and(|(first, _)| *first < start);
        Ok((entries.collect(), has_earlier.then_some(start)))
    }

    fn leaves(&self, log: &LogId, start: u64, end: u64) -> Result<Vec<Leaf>, ServiceError> {
        let confirmations = Confirmations::of(&self.log.store, &self.log.membership.snapshot(), log)?;
        let entries = (start..).zip(self.log.store.entries(log, start..end)?);
        let leaves = entries.map(|(index, entry)| Leaf {
            index,
            kind: entry.leaf.kind.name(),
            time: entry.leaf.time,
            hash: entry.leaf.hash().to_string(),
            level: confirmations.client_level(LeafIndex(index)),
            confirmed_by: confirmations.states(LeafIndex(index)).map(|country| country.to_string()).collect(),
        });
        Ok(leaves.collect())
    }

    /// The number after the last entry, by bisection: the store reads the access log forwards only.
    fn access_log_end(&self) -> Result<u64, ServiceError> {
        let (mut low, mut high) = (0, 1 << 48);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.access.records(middle, 1)?.first() {
                Some((number, _)) => low = number + 1,
                None => high = middle,
            }
        }
        Ok(low)
    }
}
