//! Comparing logs with peers: the stored heads, those that peers have reported, and evidence of forks.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::log::merkle::NodeSource;
use cresset_protocol::log::writer::Head;
use cresset_protocol::sync::engine::StoredLogTrees;
use minicbor::{Decode, Encode};

use crate::db::{Prefetch, decode_row};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::schema::{Cf, Key, parse_trailing_number};

/// Head of a log as a hub last reported or confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HeadObservation {
    #[n(0)]
    pub head: Head,
    /// When the report was received.
    #[n(1)]
    pub heard: UnixSeconds,
    /// Index of the leaf in the reporting hub's own log that confirms this head. `None` if it has not logged a confirmation.
    #[n(2)]
    pub confirmed_by: Option<u64>,
}

impl Logs {
    /// Records a hub's reported head of a log. Not synced, because the hub will report it again.
    pub fn put_observation(&self, hub: &HubId, log: &LogId, observation: &HeadObservation) -> Result<()> {
        let key = Key::from_hub(hub).append(&self.log_number(log)?.0.to_be_bytes());
        self.db.write_unsynced(|batch| batch.put_row(Cf::Observation, key, observation))
    }

    /// Each hub's last reported head of a log.
    pub fn observations(&self, log: &LogId) -> Result<Vec<(HubId, HeadObservation)>> {
        let number = self.log_number(log)?.0.to_be_bytes();
        let mut out = Vec::new();
        for row in self.db.scan(Cf::Observation, &[], None) {
            let (key, value) = row?;
            if !key.ends_with(&number) {
                continue;
            }
            let hub =
                key.first_chunk::<{ HubId::LEN }>().copied().ok_or(StoreError::Inconsistent { what: "observation" })?;
            out.push((HubId(hub), decode_row(Cf::Observation, &value)?));
        }
        Ok(out)
    }

    /// Stores fork evidence with the size up to which the log is valid. Only the first evidence with the lowest size is kept, so
    /// that forks cannot fill the disk. The log need not be mirrored yet.
    pub fn put_evidence(&self, log: &LogId, size: TreeSize, evidence: &[u8]) -> Result<()> {
        if self.frozen_at(log)?.is_some_and(|frozen| frozen <= size) {
            return Ok(());
        }
        let key = |size: TreeSize| Key::from_bytes(log.as_bytes()).append_number(size.0);
        let mut batch = self.db.new_batch();
        for (higher, _) in self.evidence(log)? {
            batch.delete(Cf::Evidence, key(higher));
        }
        batch.put(Cf::Evidence, key(size), evidence);
        batch.commit()
    }

    /// Whether a leaf is past the fork of its log, and therefore not valid.
    pub fn is_behind_fork(&self, log: &LogId, index: LeafIndex) -> Result<bool> {
        Ok(self.frozen_at(log)?.is_some_and(|frozen| index.0 >= frozen.0))
    }

    /// The size up to which a forked log is valid, or `TREE_SIZE_MAX` if unknown. `None` if the log has not forked.
    pub fn frozen_at(&self, log: &LogId) -> Result<Option<TreeSize>> {
        let lowest = self.db.scan(Cf::Evidence, log.as_bytes(), None).next().transpose()?;
        Ok(lowest.and_then(|(key, _)| parse_trailing_number(&key)).map(TreeSize))
    }

    /// [`Logs::frozen_at`] for several logs in one round trip. Returns only the forked ones.
    pub(crate) fn find_fork_points(&self, logs: BTreeSet<LogId>) -> Result<BTreeMap<LogId, TreeSize>> {
        let lowest = self.db.scan_prefixes(Cf::Evidence, &Vec::from_iter(logs.iter().map(|log| log.0)), 1)?;
        let frozen = logs.into_iter().zip(lowest);
        Ok(frozen.filter_map(|(log, rows)| Some((log, TreeSize(parse_trailing_number(&rows.first()?.0)?)))).collect())
    }

    /// The fork evidence of all logs, sorted by log id and size.
    pub fn all_evidence(&self) -> Result<Vec<(LogId, TreeSize, Vec<u8>)>> {
        let rows = self.db.scan(Cf::Evidence, &[], None);
        rows.map(|row| {
            let (key, value) = row?;
            let log = key.first_chunk::<{ LogId::LEN }>().ok_or(StoreError::Inconsistent { what: "evidence" })?;
            Ok((LogId(*log), TreeSize(parse_trailing_number(&key).unwrap_or_default()), value.into_vec()))
        })
        .collect()
    }

    /// The evidence that a log has forked, sorted by size.
    pub fn evidence(&self, log: &LogId) -> Result<Vec<(TreeSize, Vec<u8>)>> {
        let rows = self.db.scan(Cf::Evidence, log.as_bytes(), None);
        rows.map(|row| {
            row.map(|(key, value)| (TreeSize(parse_trailing_number(&key).unwrap_or_default()), value.into_vec()))
        })
        .collect()
    }

    /// Prefetches for [`Logs::is_behind_fork`], which is called for every received record.
    pub(crate) fn prefetch_fork_evidence(&self) -> Prefetch {
        let logs = self.db.postgres_databases().and_then(|_| self.log_ids());
        self.db.prefetch(Cf::Evidence, logs.into_iter().flatten().map(|log| log.0))
    }

    /// The newest head of every log, if all its leaves are stored. A forked log ends at the fork point.
    pub fn heads(&self) -> Result<HeadsTable> {
        let mut table = HeadsTable::new();
        for record in self.logs()? {
            let size = self.log_size(&record.id)?;
            let head = match self.frozen_at(&record.id)?.filter(|frozen| *frozen <= size) {
                Some(frozen) => Some((frozen, self.tree(&record.id)?.frontier_at(frozen)?.root())),
                None => self.head(&record.id)?.map(|stored| (stored.head.size, stored.head.root)),
            };
            if let Some((size, root)) = head.filter(|(at, _)| *at <= size && *at > TreeSize(0)) {
                table.advance(LogHead { log: record.id, size, root });
            }
        }
        Ok(table)
    }
}

impl StoredLogTrees for Logs {
    fn tree(&self, log: &LogId) -> Option<Box<dyn NodeSource + '_>> {
        let tree = Logs::tree(self, log).ok()?;
        Some(Box::new(tree))
    }
}
