//! Exports the hub's own log in the C2SP tlog-tiles layout, under a directory named after the log's origin.
//!
//! The checkpoint is written last, so a reader always finds the tiles it needs. It also records the export's progress.

use std::collections::BTreeSet;

use cresset_hub::log::LocalLog;
use cresset_protocol::ids::TreeSize;
use cresset_protocol::log::bundle::{encode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::tile::{TILE_WIDTH, number_path, tiles_of};
use cresset_provenance::StoreError;
use tokio_util::sync::CancellationToken;

use crate::error::LakeError;
use crate::export::LakeSummary;
use crate::target::LakeTarget;

/// The name under which a [`LakeSummary`] counts the leaves.
pub(crate) const LEAVES: &str = "leaves";

/// Exports the hub's append-only log as static files, which others can verify without asking the hub. They hold its
/// entries (leaf bundles), its Merkle tree (hash tiles), and its checkpoint: the signed size and root hash. Writes
/// only what was added since the last export, and returns the numbers of entries and written files. Blocking.
pub(crate) fn export_log(
    log: &LocalLog,
    target: &dyn LakeTarget,
    stop: &CancellationToken,
) -> Result<LakeSummary, LakeError> {
    let folder = log.origin.as_str();
    let Some(head) = log.logs().head(&log.id)? else { return Ok(LakeSummary::default()) };
    let size = head.head.size;
    let mut summary = LakeSummary { rows: [(LEAVES.to_owned(), size.0)].into(), files_written: 0 };

    // The target's checkpoint says how far the last export got. Verify it, so as not to mix two histories.
    let checkpoint_path = format!("{folder}/checkpoint");
    let exported_size = match target.get(&checkpoint_path)? {
        Some(note) => Some(verify_exported_checkpoint(log, &note, size)?),
        None => None,
    };
    if exported_size == Some(size) {
        return Ok(summary);
    }

    // The first upload can take hours, so resume it by skipping existing files.
    let existing = BTreeSet::from_iter(if exported_size.is_none() { target.list(folder)? } else { Vec::new() });
    let mut writer = TileWriter { log, target, stop, existing, replaced_partials: Vec::new(), files_written: 0 };
    let old_size = exported_size.unwrap_or(TreeSize(0));
    writer.write_leaf_bundles(old_size, size)?;
    writer.write_hash_tiles(old_size, size)?;

    // The checkpoint is written last, so that a reader always finds the tiles that it needs.
    target.put(&checkpoint_path, head.note.into_bytes())?;
    summary.files_written = writer.files_written + 1;

    // Only now remove the partly filled tiles that full ones replace: the old checkpoint needed them.
    for folder in &writer.replaced_partials {
        for path in target.list(folder)? {
            target.delete(&path)?;
        }
    }
    Ok(summary)
}

/// Writes the tiles that have grown since the last export.
struct TileWriter<'a> {
    log: &'a LocalLog,
    target: &'a dyn LakeTarget,
    stop: &'a CancellationToken,
    /// Paths that an interrupted first export has already written.
    existing: BTreeSet<String>,
    /// Folders of the partial tiles that a full tile has replaced.
    replaced_partials: Vec<String>,
    files_written: u64,
}

impl TileWriter<'_> {
    fn write_leaf_bundles(&mut self, old_size: TreeSize, size: TreeSize) -> Result<(), LakeError> {
        let log = self.log;
        for (number, width) in leaf_bundles(size).skip_while(|(number, _)| (number + 1) * TILE_WIDTH <= old_size.0) {
            let start = number * TILE_WIDTH;
            let path = format!("tile/entries/{}", number_path(number, width));
            self.write_tile(&path, old_size.0.saturating_sub(start), width, &|| {
                let leaves: Vec<_> =
                    log.logs().entries(&log.id, start..start + width)?.iter().map(|entry| entry.leaf).collect();
                if leaves.len() as u64 != width {
                    return Err(StoreError::Inconsistent { what: "log" });
                }
                Ok(encode_leaves(&leaves))
            })?;
        }
        Ok(())
    }

    fn write_hash_tiles(&mut self, old_size: TreeSize, size: TreeSize) -> Result<(), LakeError> {
        let log = self.log;
        for (tile, width) in tiles_of(size).filter(|(tile, width)| tile.width_in(old_size) < *width) {
            self.write_tile(&tile.path(width), tile.width_in(old_size), width, &|| {
                let hashes = log.logs().tree(&log.id)?.tile(tile.level, tile.index)?.unwrap_or_default();
                let hashes = hashes.get(..width as usize).ok_or(StoreError::Inconsistent { what: "tile" })?;
                Ok(hashes.iter().flat_map(|hash| hash.0).collect())
            })?;
        }
        Ok(())
    }

    /// Writes a tile that has grown from `old_width` to `width` entries, unless it exists.
    fn write_tile(
        &mut self,
        path: &str,
        old_width: u64,
        width: u64,
        load_content: &dyn Fn() -> Result<Vec<u8>, StoreError>,
    ) -> Result<(), LakeError> {
        if self.stop.is_cancelled() {
            return Err(LakeError::Interrupted);
        }

        let folder = self.log.origin.as_str();
        let path = format!("{folder}/{path}");
        if self.existing.contains(&path) {
            return Ok(());
        }

        if width == TILE_WIDTH && old_width > 0 {
            self.replaced_partials.push(format!("{path}.p"));
        }
        self.files_written += 1;
        self.target.put(&path, load_content()?)
    }
}

/// Returns the size of the target's checkpoint. Fails unless it is a prefix of this log, to avoid mixing tiles of two histories.
fn verify_exported_checkpoint(log: &LocalLog, note: &[u8], size: TreeSize) -> Result<TreeSize, LakeError> {
    let earlier = str::from_utf8(note).ok().and_then(|note| SignedCheckpoint::claims(note).ok());
    match earlier
        .map(|(checkpoint, _)| checkpoint)
        .filter(|claimed| claimed.origin == log.origin && claimed.size <= size)
    {
        Some(earlier) if log.logs().tree(&log.id)?.frontier_at(earlier.size)?.root() == earlier.root => {
            Ok(earlier.size)
        }
        _ => Err(LakeError::Foreign("a checkpoint that is inconsistent with this hub's log")),
    }
}
