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

/// Exports the log up to the latest signed checkpoint. Blocking.
pub(crate) fn update(
    log: &LocalLog,
    target: &dyn LakeTarget,
    stop: &CancellationToken,
) -> Result<LakeSummary, LakeError> {
    let logs = log.logs();
    let folder = log.origin.as_str();
    let Some(head) = logs.head(&log.id)? else { return Ok(LakeSummary::default()) };
    let size = head.head.size;
    let checkpoint = format!("{folder}/checkpoint");
    let earlier = target.get(&checkpoint)?.map(|note| earlier_size(log, &note, size)).transpose()?;
    let mut summary = LakeSummary { rows: [(LEAVES.to_owned(), size.0)].into(), files_written: 0 };
    if earlier == Some(size) {
        return Ok(summary);
    }
    // The first upload can take hours, so resume it by skipping existing files.
    let present = BTreeSet::from_iter(if earlier.is_none() { target.list(folder)? } else { Vec::new() });
    let earlier = earlier.unwrap_or(TreeSize(0));
    let mut completed = Vec::new();
    let mut add = |path: String, before: u64, width: u64, content: &dyn Fn() -> Result<Vec<u8>, StoreError>| {
        let path = format!("{folder}/{path}");
        if stop.is_cancelled() {
            return Err(LakeError::Interrupted);
        } else if present.contains(&path) {
            return Ok(());
        } else if width == TILE_WIDTH && before > 0 {
            completed.push(format!("{path}.p"));
        }
        summary.files_written += 1;
        target.put(&path, content()?)
    };
    for (number, width) in leaf_bundles(size).skip_while(|(number, _)| (number + 1) * TILE_WIDTH <= earlier.0) {
        let start = number * TILE_WIDTH;
        add(format!("tile/entries/{}", number_path(number, width)), earlier.0.saturating_sub(start), width, &|| {
            let leaves: Vec<_> = logs.entries(&log.id, start..start + width)?.iter().map(|entry| entry.leaf).collect();
            let is_complete = leaves.len() as u64 == width;
            is_complete.then(|| encode_leaves(&leaves)).ok_or(StoreError::Inconsistent { what: "log" })
        })?;
    }
    for (tile, width) in tiles_of(size).filter(|(tile, width)| tile.width_in(earlier) < *width) {
        add(tile.path(width), tile.width_in(earlier), width, &|| {
            let hashes = logs.tree(&log.id)?.tile(tile.level, tile.index)?.unwrap_or_default();
            let hashes = hashes.get(..width as usize).ok_or(StoreError::Inconsistent { what: "tile" })?;
            Ok(hashes.iter().flat_map(|hash| hash.0).collect())
        })?;
    }
    target.put(&checkpoint, head.note.into_bytes())?;
    summary.files_written += 1;
    // Delete partial tiles that a full tile has replaced.
    for partial in completed {
        target.list(&partial)?.iter().try_for_each(|path| target.delete(path))?;
    }
    Ok(summary)
}

/// Returns the size of the target's checkpoint. Fails unless it is a prefix of this log, to avoid mixing tiles of two histories.
fn earlier_size(log: &LocalLog, note: &[u8], size: TreeSize) -> Result<TreeSize, LakeError> {
    let earlier = str::from_utf8(note).ok().and_then(|note| SignedCheckpoint::claims(note).ok());
    match earlier.map(|(checkpoint, _)| checkpoint).filter(|it| it.origin == log.origin && it.size <= size) {
        Some(earlier) if log.logs().tree(&log.id)?.frontier_at(earlier.size)?.root() == earlier.root => {
            Ok(earlier.size)
        }
        _ => Err(LakeError::Foreign("a checkpoint that is inconsistent with this hub's log")),
    }
}
