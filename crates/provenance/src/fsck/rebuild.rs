//! Repair steps: recomputing trees, heads and indexes, truncating a log, and marking gaps.

use std::ops::Range;

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, LeafIndex, NodeHash, TreeSize};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::public::GenesisShare;
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::writer::Head;

use super::FsckOptions;
use super::leaves::note_matches_head;
use super::report::StorePart;
use crate::db::{Batch, decode_row};
use crate::error::{Result, StoreError};
use crate::logs::tree::{BUNDLE_LEAVES, EdgeTiles, put_tile, read_hashes_from_tiles};
use crate::logs::{HEAD_SIGNED, LogRecord, Logs, StoredHead};
use crate::own_log::{PendingRow, pending_head_row_key};
use crate::restored::OWN_LOG_LOST;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;

const BUNDLES_PER_BATCH: u64 = 64;
/// A lost counter restarts at this value, far above any number used before.
const NUMBERS_SKIPPED: u64 = 1 << 40;

impl Store {
    /// Marks a leaf range to be fetched again. Corrupt leaves are deleted; those that only lack a commitment opening are kept.
    pub(super) fn mark_range_for_refetch(&self, log: LogNumber, range: &Range<u64>, part: StorePart) -> Result<()> {
        let mut batch = self.db.new_batch();
        for bundle in range.start / BUNDLE_LEAVES..range.end.div_ceil(BUNDLE_LEAVES) {
            let key = Key::from_log(log).append_number(bundle);
            batch.put(Cf::Gap, &key, []);
            if part == StorePart::Leaves {
                batch.delete(Cf::Bundle, &key);
            }
        }
        batch.commit()
    }

    /// Truncates the log to `size` leaves. Keeps the commitment openings, which are valid again once the leaves are refetched.
    pub(super) fn truncate_log(&self, log: LogNumber, size: TreeSize) -> Result<()> {
        let prefix = Key::from_log(log);
        let bundle = size.0 / BUNDLE_LEAVES;
        let remaining_rows = self.logs.read_leaf_rows(log, bundle * BUNDLE_LEAVES..size.0)?;
        let from = Key::from_log(log).append_number(bundle);

        let mut batch = self.db.new_batch();
        batch.delete_prefixed_rows_from(Cf::Bundle, prefix.as_ref(), from.as_ref());
        batch.delete_prefixed_rows_from(Cf::Gap, prefix.as_ref(), from.as_ref());
        batch.delete_prefix(Cf::Tail, &prefix);
        batch.delete_prefix(Cf::Edge, &prefix);
        for (index, row) in (bundle * BUNDLE_LEAVES..).zip(remaining_rows) {
            batch.put(Cf::Tail, Key::from_leaf(log, LeafIndex(index)), row.to_bytes());
        }
        batch.commit()
    }

    /// Leaves on disk, gaps included.
    pub(super) fn count_stored_leaves(&self, log: LogNumber) -> Result<u64> {
        let last = |cf| {
            Ok::<_, StoreError>(
                self.db.last_key(cf, Key::from_log(log).as_ref())?.and_then(|key| parse_trailing_number(&key)),
            )
        };
        // The tail follows all full bundles. A gap in the tail only concerns openings, so it does not affect the count.
        Ok(match last(Cf::Tail)? {
            Some(index) => index + 1,
            None => last(Cf::Bundle)?.max(last(Cf::Gap)?).map_or(0, |bundle| (bundle + 1) * BUNDLE_LEAVES),
        })
    }

    /// Rebuilds the Merkle tiles from the leaves. For lost leaves, reuses the hashes in the old tile.
    pub(super) fn rebuild_tree(&self, log: LogNumber) -> Result<()> {
        let size = self.count_stored_leaves(log)?;
        let mut edges = EdgeTiles::default();
        let mut batch = self.db.new_batch();
        for bundle in 0..size.div_ceil(BUNDLE_LEAVES) {
            let range = bundle * BUNDLE_LEAVES..size.min((bundle + 1) * BUNDLE_LEAVES);
            for hash in self.read_leaf_hashes(log, &range)? {
                edges.push(hash, &mut |level, number, hashes| put_tile(&mut batch, log, level, number, hashes));
            }
            if bundle % BUNDLES_PER_BATCH == BUNDLES_PER_BATCH - 1 {
                batch.commit_and_restart()?;
            }
        }

        let prefix = Key::from_log(log);
        batch.delete_prefix(Cf::Edge, &prefix);
        edges.put_edge_rows(&mut batch, log);
        batch.commit()?;
        self.logs.cache_edge_tiles(log, edges);
        Ok(())
    }

    fn read_leaf_hashes(&self, log: LogNumber, range: &Range<u64>) -> Result<Vec<NodeHash>> {
        match self.logs.read_leaf_rows(log, range.clone()) {
            Ok(rows) => Ok(rows.iter().map(|row| row.leaf.hash()).collect()),
            Err(fault) => read_hashes_from_tiles(&self.db, log, range).ok_or(fault),
        }
    }

    /// Deletes damaged checkpoints and makes the largest signed one the head, even if its leaves are missing. Returns its size.
    pub(super) fn rebuild_signed_head(&self, log: LogNumber, options: &FsckOptions<'_>) -> Result<TreeSize> {
        let Some(id) = self.logs.find_log_id(log) else { return Ok(TreeSize(0)) };
        let mut batch = self.db.new_batch();
        let mut heads = self.prune_and_list_checkpoints(&mut batch, log)?;

        // Drop checkpoints from the end until one has a valid signature.
        while let Some(head) = heads.pop_if(|head| !(options.is_signed)(&id, head)) {
            batch.delete(Cf::Checkpoint, Key::from_log(log).append_number(head.head.size.0));
        }

        match heads.last() {
            Some(head) => Logs::put_head_and_checkpoint(&mut batch, log, head),
            None => batch.delete(Cf::Head, Key::from_log(log).append_byte(HEAD_SIGNED)),
        }
        batch.commit()?;
        Ok(heads.last().map_or(TreeSize(0), |head| head.head.size))
    }

    /// Returns a log's intact checkpoints in ascending size, and deletes the damaged ones.
    fn prune_and_list_checkpoints(&self, batch: &mut Batch<'_>, log: LogNumber) -> Result<Vec<StoredHead>> {
        let prefix = Key::from_log(log);
        let newest = self.db.get_row::<StoredHead>(Cf::Head, Key::from_log(log).append_byte(HEAD_SIGNED));

        let mut heads: Vec<StoredHead> = Vec::new();
        for row in self.db.scan(Cf::Checkpoint, prefix.as_ref(), None) {
            let (key, value) = row?;
            match decode_row::<StoredHead>(Cf::Checkpoint, &value) {
                Ok(head) if note_matches_head(&head) => heads.push(head),
                _ => batch.delete(Cf::Checkpoint, key),
            }
        }

        // The newest head's row in `Cf::Checkpoint` may have been lost.
        if let Ok(Some(newest)) = newest
            && note_matches_head(&newest)
            && heads.last().is_none_or(|last| last.head.size < newest.head.size)
        {
            heads.push(newest);
        }
        Ok(heads)
    }

    /// Recomputes the pending head of this hub's log, unless the stored one matches the tree.
    pub(super) fn rebuild_pending_head(&self, log: LogNumber, signed: TreeSize) -> Result<()> {
        let edges = self.logs.load_edges(log)?;
        let size = edges.size();
        let first = LeafIndex(signed.0);
        let mut batch = self.db.new_batch();
        if signed < size {
            let head = Head { size, root: edges.compute_frontier()?.root() };
            if self
                .read_pending_head(log)
                .is_ok_and(|row| row.is_some_and(|row| row.head == head && row.first == first))
            {
                return Ok(());
            }
            let taken = Some(self.find_undo_records(log, first)?.into_values().collect());
            batch.put_row(Cf::Head, pending_head_row_key(log), &PendingRow { head, first, taken });
        } else {
            batch.delete(Cf::Head, pending_head_row_key(log));
        }
        batch.commit()
    }

    /// Prepares this hub's log for truncation, and blocks the writer until enough peers have reported the log's size. Unsigned
    /// leaves are queued again. If they are unreadable, frees their idempotency keys and returns their range.
    pub(super) fn prepare_own_log_truncation(&self, log: LogNumber, plan: &FsckOptions<'_>) -> Result<Range<u64>> {
        self.db.write(|batch| batch.put(Cf::Cursor, OWN_LOG_LOST, [1]))?;
        let signed = self.rebuild_signed_head(log, plan)?;
        let _ = self.set_aside_unsigned(&plan.own).inspect_err(|error| {
            tracing::warn!(%error, "cannot requeue this hub's unsigned log entries during the repair");
        });

        let lost = signed.0..self.count_stored_leaves(log)?.max(signed.0);
        let prefix = Key::from_log(log);
        let first = LeafIndex(signed.0);
        let mut batch = self.db.new_batch();
        for key in self.find_undo_records(log, first)?.into_values().filter_map(|taken| taken.publish_key) {
            batch.delete(Cf::PublishKey, key.0);
        }
        self.take_deliveries(&mut batch, log, first)?;
        // New leaves will reuse these indexes.
        for cf in [Cf::Opening, Cf::Audit] {
            batch.delete_prefixed_rows_from(cf, prefix.as_ref(), Key::from_leaf(log, first).as_ref());
        }
        batch.commit()?;
        Ok(lost)
    }

    /// Writes both indexes from the leaves of all logs.
    pub(super) fn rebuild_leaf_indexes(&self) -> Result<()> {
        let mut batch = self.db.new_batch();
        batch.delete_prefix(Cf::LeafByHash, []);
        batch.delete_prefix(Cf::LeafByHeader, []);
        for record in self.logs.logs()? {
            let log = LogNumber(record.number);
            let size = self.logs.log_size(&record.id)?.0;
            for bundle in 0..size.div_ceil(BUNDLE_LEAVES) {
                let range = bundle * BUNDLE_LEAVES..size.min((bundle + 1) * BUNDLE_LEAVES);
                self.index_bundle(&mut batch, log, &range)?;
                if bundle % BUNDLES_PER_BATCH == BUNDLES_PER_BATCH - 1 {
                    batch.commit_and_restart()?;
                }
            }
        }
        batch.commit()
    }

    fn index_bundle(&self, batch: &mut Batch<'_>, log: LogNumber, range: &Range<u64>) -> Result<()> {
        let Ok(rows) = self.logs.read_leaf_rows(log, range.clone()) else {
            // For lost leaves, index only the hashes. Their envelope headers are indexed once they are refetched.
            for (index, hash) in (range.start..).zip(self.read_leaf_hashes(log, range)?) {
                Logs::put_indexes(batch, log, LeafIndex(index), &hash, None);
            }
            return Ok(());
        };
        for (index, row) in (range.start..).zip(rows) {
            let header = row.header.as_ref().map(|_| row.leaf.binding.as_bytes().as_slice());
            Logs::put_indexes(batch, log, LeafIndex(index), &row.leaf.hash(), header);
        }
        Ok(())
    }

    /// Recreates lost log records from each log's first leaf. Deletes unidentifiable logs, whose number a new log would reuse.
    pub(super) fn recover_or_drop_unregistered_logs(&mut self, consortium: &ConsortiumId) -> Result<()> {
        let mut number = Some(LogNumber(0));
        while let Some(log) = number {
            let has_leaves = self.count_stored_leaves(log)? > 0;
            if has_leaves && self.logs.find_log_id(log).is_none() {
                match self.recover_log_record(log, consortium) {
                    Some(record) => {
                        self.db.write(|batch| batch.put_row(Cf::Log, record.id, &record))?;
                        self.logs.reload_log_numbers()?;
                    }
                    None => self.drop_log(log)?,
                }
            }
            number = self.find_next_log(log)?;
        }
        Ok(())
    }

    fn drop_log(&self, log: LogNumber) -> Result<()> {
        let prefix = Key::from_log(log);
        let mut batch = self.db.new_batch();
        for cf in Cf::ALL.iter().filter(|cf| cf.is_keyed_by_log()) {
            batch.delete_prefix(*cf, &prefix);
        }
        batch.commit()
    }

    fn find_next_log(&self, log: LogNumber) -> Result<Option<LogNumber>> {
        let Some(next) = log.0.checked_add(1).map(LogNumber) else { return Ok(None) };
        let mut found = None;
        for cf in [Cf::Bundle, Cf::Tail] {
            let row = self.db.scan(cf, &[], Some(Key::from_log(next).as_ref())).next().transpose()?;
            let number =
                row.and_then(|(key, _)| key.first_chunk::<4>().map(|bytes| LogNumber(u32::from_be_bytes(*bytes))));
            found = found.into_iter().chain(number).min();
        }
        Ok(found)
    }

    fn recover_log_record(&self, log: LogNumber, consortium: &ConsortiumId) -> Option<LogRecord> {
        let leaf = self.logs.read_leaf_rows(log, 0..1).ok()?.pop()?.leaf;
        let opening: Opening = self.db.get_row(Cf::Opening, Key::from_leaf(log, LeafIndex(0))).ok()??;
        let manifest = codec::decode::<GenesisShare>(&opening.share, SHARE_BYTES_MAX).ok()?.manifest;
        let canonical = LogManifest::decode(&manifest).ok()?;
        let id = LogManifest::log_id(&canonical);
        opening.check(consortium, &id, &leaf).ok()?;
        Some(LogRecord { number: log.0, id, origin: canonical.value().origin.to_string(), manifest })
    }

    /// Restarts lost counters at a high value, so that no number is reused.
    pub(super) fn restart_lost_counters(&self) -> Result<()> {
        let mut batch = self.db.new_batch();
        for counter in ["intake", "outbox", "statement", "review", "hold", "contribution", "access"] {
            if self.db.get(Cf::Meta, counter)?.is_none() {
                batch.put(Cf::Meta, counter, NUMBERS_SKIPPED.to_be_bytes());
            }
        }
        batch.commit()
    }
}

#[cfg(test)]
mod tests {
    use super::NUMBERS_SKIPPED;
    use crate::catalog::tests::open;
    use crate::record::Queue;

    #[test]
    fn no_queue_reuses_numbers_after_its_counter_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        store.restart_lost_counters().unwrap();

        for queue in Queue::ALL {
            assert_eq!(store.queues.enqueue_note(queue, b"entry").unwrap().0, NUMBERS_SKIPPED);
        }
    }
}
