//! Tracks leaf bundles that were lost to disk damage, and refills them from peers.

use std::ops::Range;

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::entry::Entry;

use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::logs::tree::{BUNDLE_LEAVES, read_hashes_from_tiles};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};

impl Logs {
    /// The log and leaf range of each lost bundle that must be fetched again.
    pub fn gaps(&self) -> Result<Vec<(LogId, Range<u64>)>> {
        let mut gaps = Vec::new();
        for row in self.db.scan(Cf::Gap, &[], None) {
            let (key, _) = row?;
            let number = key.first_chunk::<4>().map(|bytes| LogNumber(u32::from_be_bytes(*bytes)));
            let log = number.and_then(|number| Some((number, self.find_log_id(number)?)));
            let (Some((number, id)), Some(bundle)) = (log, parse_trailing_number(&key)) else {
                return Err(StoreError::Inconsistent { what: "gap" });
            };
            let first = bundle * BUNDLE_LEAVES;
            gaps.push((id, first..self.load_edges(number)?.size().0.min(first + BUNDLE_LEAVES)));
        }
        Ok(gaps)
    }

    /// Fills a whole gap with entries that the caller has checked against their leaves. The leaves must match the stored tree,
    /// which was verified against a signed head when the gap was found.
    ///
    /// # Errors
    /// [`StoreError::Refilled`] if the leaves or range do not match.
    pub fn fill_gap(&self, log: &LogId, range: Range<u64>, entries: &[Entry]) -> Result<()> {
        let _commit = self.db.lock_commit();
        let number = self.log_number(log)?;
        let hashes: Vec<_> = entries.iter().map(|entry| entry.leaf.hash()).collect();
        if read_hashes_from_tiles(&self.db, number, &range).is_none_or(|known| known != hashes) {
            return Err(StoreError::Refilled { first: LeafIndex(range.start) });
        }

        let rows: Vec<&Entry> = entries.iter().collect();
        let mut batch = self.db.new_batch();
        Self::put_indexes_and_openings(&mut batch, number, range.start, &rows, &hashes);
        self.append_leaf_rows(&mut batch, number, range.start, &rows)?;
        batch.delete(Cf::Gap, Key::from_log(number).append_number(range.start / BUNDLE_LEAVES));
        batch.commit()
    }
}
