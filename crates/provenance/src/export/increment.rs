//! Incremental audit bundles: the files of a whole bundle that `cresset-audit watch` needs for the new leaves.

use std::collections::BTreeMap;
use std::ops::Range;

use cresset_protocol::ids::{LogId, TreeSize};
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::tile::{TILE_LEVEL_MAX, TILE_WIDTH, TileId};

use super::writer::{BundleDestination, BundleWriter, UnfinishedBundle};
use super::{BundleScope, RecordSelection};
use crate::error::Result;
use crate::logs::{LogRecord, StoredHead};
use crate::store::Store;

impl Store {
    /// Exports the log entries (leaves) that are new since the last export, for an auditor who follows the logs.
    ///
    /// `exported` holds the size up to which each log was exported, and is advanced. Each log ends at the first
    /// checkpoint (signed size and root hash) after `leaves_max` new leaves. Private records outside `period` are left
    /// out, and so are the backups that this hub keeps for others.
    ///
    /// # Errors
    /// As [`Store::write_bundle`]. Discard `exported` after an error.
    pub fn write_increment(
        &self,
        destination: BundleDestination<'_>,
        scope: &BundleScope,
        exported: &mut BTreeMap<LogId, u64>,
        leaves_max: u64,
        period: Period,
    ) -> Result<UnfinishedBundle> {
        // Only owner and group may read the archive: it shows who received what, and stays for days in a directory
        // that others may be able to read.
        let mut writer = BundleWriter::create(destination, scope.created, 0o640)?;

        // For each log, get where the last export ended and the newest checkpoint. All are fixed first, so that the
        // logs and the member lists are of the same moment.
        let heads = self.list_newest_heads(exported)?;

        let mut logs = Vec::new();
        for (record, from, newest) in heads {
            let size = newest.head.size;
            let is_own = record.id == scope.own;

            // The newest checkpoint is always included, as signed text (its note), even if nothing is new.
            writer.add_listed_file(&LogPaths(record.id).checkpoint(), newest.note.as_bytes())?;

            // A long backlog is spread over several increments, each of which ends at a signed checkpoint.
            let last = self.find_increment_end_checkpoint(&record.id, from.saturating_add(leaves_max), newest)?;
            let end = last.head.size;
            if from < end.0 {
                writer.add_listed_file(&LogPaths(record.id).checkpoint_at(end), last.note.as_bytes())?;
                self.export_new_leaves(&mut writer, &record, size, from..end.0, is_own.then_some(period))?;
            }

            // Remember where to continue, and describe the log for the archive's manifest.
            exported.insert(record.id, end.0);
            logs.push(self.export_evidence_and_describe_log(&mut writer, &record, size, is_own)?);
        }

        // Finish with what belongs to no single log, such as the member lists.
        self.add_common_files_and_manifest(writer, scope, logs)
    }

    /// Returns the first checkpoint from `size` on, or `newest` if that comes sooner.
    fn find_increment_end_checkpoint(&self, log: &LogId, size: u64, newest: StoredHead) -> Result<StoredHead> {
        match self.logs.checkpoints(log, TreeSize(size), 1)?.pop() {
            Some(limit) if limit.head.size < newest.head.size => Ok(limit),
            _ => Ok(newest),
        }
    }

    /// Lists each log with its size in `exported` and its newest stored head.
    fn list_newest_heads(&self, exported: &BTreeMap<LogId, u64>) -> Result<Vec<(LogRecord, u64, StoredHead)>> {
        let mut heads = Vec::new();
        for record in self.logs.logs()? {
            let from = exported.get(&record.id).copied().unwrap_or(0);
            if let Some(newest) = self.find_newest_fully_stored_head(&record.id, TreeSize(from))? {
                heads.push((record, from, newest));
            }
        }
        Ok(heads)
    }

    /// Writes the files that hold `new_leaves`, in a log of `size` leaves, with the private records of `private`.
    fn export_new_leaves(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        size: TreeSize,
        new_leaves: Range<u64>,
        private: Option<Period>,
    ) -> Result<()> {
        // Files hold whole tiles, so the first one may repeat earlier leaves.
        let range = new_leaves.start - new_leaves.start % TILE_WIDTH..new_leaves.end;
        self.export_upper_tiles(writer, record, size, &range)?;

        let Some(period) = private else {
            self.export_leaves(writer, record, size, range, None)?;
            return Ok(());
        };

        // Each leaf counts by its own time. A range of leaves would take a scan of the whole log to find, and could begin
        // at an old jump of the clock.
        let mut selection =
            RecordSelection { period: Period::default(), filter: &mut |_, leaf, _| Ok(period.contains(leaf.time)) };
        let withheld = self.export_leaves(writer, record, size, range.clone(), Some(&mut selection))?;
        self.export_audit_parts(writer, record, range, &withheld)
    }

    /// The newest checkpoint whose leaves are all stored. A mirror that lags is searched only from the size `from` on.
    fn find_newest_fully_stored_head(&self, log: &LogId, from: TreeSize) -> Result<Option<StoredHead>> {
        let newest = self.logs.head(log)?;
        let stored = self.logs.log_size(log)?;
        match newest {
            Some(newest) if newest.head.size > stored => {
                let mut last = None;
                self.visit_checkpoints(log, from, stored, |head| last = Some(head))?;
                Ok(last)
            }
            newest => Ok(newest),
        }
    }

    /// Writes the Merkle tiles above `range`, which tie its leaves to the earlier ones.
    fn export_upper_tiles(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        size: TreeSize,
        range: &Range<u64>,
    ) -> Result<()> {
        let tree = self.logs.tree(&record.id)?;
        for level in 1..=TILE_LEVEL_MAX {
            let leaves_per_tile = TILE_WIDTH.saturating_pow(u32::from(level) + 1);
            for index in range.start / leaves_per_tile..=range.end / leaves_per_tile {
                let tile = TileId { level, index };
                let width = tile.width_in(size);
                if width > 0 {
                    writer.add_listed_file(
                        &LogPaths(record.id).tile(tile, width),
                        &tree.read_tile_bytes(level, index, width)?,
                    )?;
                }
            }
        }
        Ok(())
    }
}
