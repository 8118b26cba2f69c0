//! The hub's own log in the layout of C2SP tlog-tiles, below a folder that is named after its origin.
//!
//! The checkpoint is written last: whoever reads it finds every tile that it needs. It is also the record of what was written.

use std::collections::BTreeSet;

use cresset_hub::log::LocalLog;
use cresset_protocol::ids::TreeSize;
use cresset_protocol::log::bundle::{encode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::tile::{TILE_WIDTH, number_path, tiles_of};
use cresset_provenance::StoreError;
use tokio_util::sync::CancellationToken;

use crate::error::LakeError;
use crate::export::Summary;
use crate::target::Target;

/// The name under which a [`Summary`] counts the leaves.
pub(crate) const LEAVES: &str = "leaves";

/// Writes what the newest signed checkpoint adds. It blocks.
pub(crate) fn update(log: &LocalLog, target: &dyn Target, stop: &CancellationToken) -> Result<Summary, LakeError> {
    let logs = log.logs();
    let folder = log.origin.as_str();
    let Some(head) = logs.head(&log.id)? else { return Ok(Summary::default()) };
    let size = head.head.size;
    let checkpoint = format!("{folder}/checkpoint");
    let earlier = target.get(&checkpoint)?.map(|note| earlier_size(log, &note, size)).transpose()?;
    let mut summary = Summary { rows: [(LEAVES.to_owned(), size.0)].into(), files_written: 0 };
    if earlier == Some(size) {
        return Ok(summary);
    }
    // A first upload can take hours, and continues where it stopped.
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
            (leaves.len() as u64 == width)
                .then(|| encode_leaves(&leaves))
                .ok_or(StoreError::Inconsistent { what: "log" })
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
    // A full tile takes the place of its partial ones.
    for partial in completed {
        target.list(&partial)?.iter().try_for_each(|path| target.delete(path))?;
    }
    Ok(summary)
}

/// The size of the checkpoint that is there. Tiles of another history must not be completed to a tree that never was.
fn earlier_size(log: &LocalLog, note: &[u8], size: TreeSize) -> Result<TreeSize, LakeError> {
    let earlier = str::from_utf8(note).ok().and_then(|note| SignedCheckpoint::claims(note).ok());
    match earlier.map(|(checkpoint, _)| checkpoint).filter(|it| it.origin == log.origin && it.size <= size) {
        Some(earlier) if log.logs().tree(&log.id)?.frontier_at(earlier.size)?.root() == earlier.root => {
            Ok(earlier.size)
        }
        _ => Err(LakeError::Foreign("a checkpoint that this hub's log does not continue")),
    }
}
