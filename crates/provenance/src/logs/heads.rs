//! The stored heads of all logs, for comparison with peers and for the sync engine.

use cresset_protocol::ids::{LogId, TreeSize};
use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::log::merkle::NodeSource;
use cresset_protocol::sync::engine::StoredLogTrees;

use crate::error::Result;
use crate::logs::Logs;

impl Logs {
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
