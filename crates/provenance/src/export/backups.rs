//! Exports the encrypted opening backups that this hub keeps of another hub's log, as far as an audit of a period needs them.

use std::ops::Range;

use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::{LogPaths, leaf_bundles};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::tile::TILE_WIDTH;
use cresset_protocol::sync::heartbeat::SLOT_S;

use super::writer::BundleWriter;
use crate::error::Result;
use crate::store::Store;

impl Store {
    /// Writes the backups that hold the records of the leaves in `period`, and of all key grants, which later views may use.
    pub(super) fn export_kept_backups(
        &self,
        writer: &mut BundleWriter,
        log: &LogId,
        size: TreeSize,
        period: Range<u64>,
    ) -> Result<()> {
        let mut selector = BackupSelector::default();
        for (number, width) in leaf_bundles(size) {
            let start = number * TILE_WIDTH;
            for (index, entry) in (start..).zip(self.logs.entries(log, start..start + width)?) {
                let leaf = entry.leaf;
                let is_needed = period.contains(&index) || leaf.kind == LeafKind::KeyGrant;

                if leaf.kind == LeafKind::Private
                    && (is_needed || selector.is_backup_needed(leaf.time))
                    && let Some((owner, backup)) = self.envelopes.kept_backup(&HeaderDigest(leaf.binding.0))?
                    && owner == *log
                {
                    writer.add_listed_file(&LogPaths(*log).backup(LeafIndex(index)), &backup)?;
                    selector.record_backup(leaf.time);
                }
                selector.awaits_backup |= is_needed;
            }
        }
        Ok(())
    }
}

/// Finds the backups that may hold a leaf's record, without decrypting them.
///
/// That is usually the next one. But a busy slot has several, and a leaf that is logged while a backup is being made is only in
/// that of the following slot.
#[derive(Default)]
struct BackupSelector {
    /// Whether a needed leaf has come since the last backup.
    awaits_backup: bool,
    /// The time of the first backup after the last needed leaf.
    first_backup: Option<UnixSeconds>,
}

impl BackupSelector {
    fn is_backup_needed(&self, time: UnixSeconds) -> bool {
        self.awaits_backup || self.first_backup.is_some_and(|first| first.0.abs_diff(time.0) < SLOT_S + SLOT_S / 2)
    }

    fn record_backup(&mut self, time: UnixSeconds) {
        if std::mem::take(&mut self.awaits_backup) {
            self.first_backup = Some(time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_needs_the_backups_of_the_next_two_slots() {
        let mut selector = BackupSelector::default();
        assert!(!selector.is_backup_needed(UnixSeconds(0)));

        selector.awaits_backup = true;
        for time in [86_400, 86_401, 87_010].map(UnixSeconds) {
            assert!(selector.is_backup_needed(time), "{time}");
            selector.record_backup(time);
        }
        assert!(!selector.is_backup_needed(UnixSeconds(87_600)));
    }
}
