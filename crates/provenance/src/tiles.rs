//! A log as static files in the layout of C2SP tlog-tiles, for any web server or object store.
//!
//! Full tiles never change, so exports are incremental and resumable. The log's name is written first, to prevent mixing logs. The
//! checkpoint is written last, so that a reader finds every tile that it covers.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::bundle::{encode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::tile::{TILE_WIDTH, number_path, tiles_of};

use crate::error::{Result, StoreError};
use crate::files::sync_folder;
use crate::logs::StoredHead;
use crate::store::Store;

const CHECKPOINT: &str = "checkpoint";
/// Origin and id of the log.
const ORIGIN: &str = "origin";

/// The result of a tile export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TileExport {
    /// Leaves under the exported checkpoint.
    pub size: TreeSize,
    /// Files written now.
    pub written: u64,
    /// Files that already existed.
    pub kept: u64,
}

impl Store {
    /// Writes checkpoint, tiles and entry bundles of a log below `directory`.
    ///
    /// # Errors
    /// [`StoreError::Foreign`] if another log, or another history of this one, is there; [`StoreError::OutOfRange`]
    /// without a signed head over stored leaves; I/O errors.
    pub fn write_tiles(&self, log: &LogId, directory: &Path) -> Result<TileExport> {
        let head = self.find_newest_complete_head(log)?;
        let size = head.head.size;
        self.check_earlier_export_is_prefix(log, &directory.join(CHECKPOINT), &head)?;
        self.claim_export_directory(log, &directory.join(ORIGIN))?;

        let mut files = TileFileWriter { directory, written: 0, kept: 0, folders: BTreeSet::new() };
        self.write_missing_tiles(&mut files, log, size)?;

        // The checkpoint comes last, so that a reader finds every tile that it covers.
        for folder in &files.folders {
            sync_folder(folder)?;
        }
        write_atomically(&directory.join(CHECKPOINT), head.note.as_bytes())?;
        sync_folder(directory)?;
        Ok(TileExport { size, written: files.written, kept: files.kept })
    }

    /// Writes the entry bundles and hash tiles of the first `size` leaves that no earlier export has written.
    fn write_missing_tiles(&self, files: &mut TileFileWriter<'_>, log: &LogId, size: TreeSize) -> Result<()> {
        for (number, width) in leaf_bundles(size) {
            let path = format!("tile/entries/{}", number_path(number, width));
            files.write_missing_and_remove_partials(&path, width, || {
                let start = number * TILE_WIDTH;
                let entries = self.logs.entries(log, start..start + width)?;
                Ok(encode_leaves(&Vec::from_iter(entries.iter().map(|entry| entry.leaf))))
            })?;
        }
        for (tile, width) in tiles_of(size) {
            files.write_missing_and_remove_partials(&tile.path(width), width, || {
                // Use a new tree per tile, because a tree caches every tile that it reads.
                self.logs.tree(log)?.read_tile_bytes(tile.level, tile.index, width)
            })?;
        }
        Ok(())
    }

    /// The largest signed head whose leaves are all here. A mirror may hold a newer one.
    fn find_newest_complete_head(&self, log: &LogId) -> Result<StoredHead> {
        let stored = self.logs.log_size(log)?;
        let absent = StoreError::OutOfRange { index: LeafIndex(0), size: stored };
        if let Some(head) = self.logs.head(log)?.filter(|head| head.head.size <= stored) {
            return Ok(head);
        }
        let heads = self.logs.checkpoints(log, TreeSize(0), usize::MAX)?;
        heads.into_iter().rfind(|head| head.head.size <= stored).ok_or(absent)
    }

    /// Records or checks which log the directory holds. An interrupted export has no checkpoint to identify it.
    fn claim_export_directory(&self, log: &LogId, path: &Path) -> Result<()> {
        let name = format!("{}\n{log}\n", self.logs.log(log)?.origin);
        match fs::read_to_string(path) {
            Ok(existing) if existing == name => Ok(()),
            Ok(_) => Err(StoreError::Foreign { what: "log; export to an empty directory" }),
            Err(error) if error.kind() == ErrorKind::NotFound => write_atomically(path, name.as_bytes()),
            Err(error) => Err(StoreError::from_io(path)(error)),
        }
    }

    /// Fails unless an earlier export is a prefix of this log, so that tiles of two histories are never mixed.
    fn check_earlier_export_is_prefix(&self, log: &LogId, checkpoint: &Path, head: &StoredHead) -> Result<()> {
        let Ok(note) = fs::read_to_string(checkpoint) else { return Ok(()) };
        if let Ok((earlier, _)) = SignedCheckpoint::claims(&note)
            && earlier.origin.as_str() == self.logs.log(log)?.origin
            && earlier.size <= head.head.size
            && self.logs.tree(log)?.frontier_at(earlier.size)?.root() == earlier.root
        {
            return Ok(());
        }
        Err(StoreError::Foreign { what: "log; export to an empty directory" })
    }
}

struct TileFileWriter<'a> {
    directory: &'a Path,
    written: u64,
    kept: u64,
    /// Directories with new files, which must be synced.
    folders: BTreeSet<PathBuf>,
}

impl TileFileWriter<'_> {
    fn write_missing_and_remove_partials(
        &mut self,
        path: &str,
        width: u64,
        content: impl FnOnce() -> Result<Vec<u8>>,
    ) -> Result<()> {
        let target = self.directory.join(path);
        if target.is_file() {
            self.kept += 1;
            return Ok(());
        }
        write_atomically(&target, &content()?)?;
        self.written += 1;
        self.folders.extend(target.parent().map(Path::to_owned));
        if width == TILE_WIDTH {
            // The full tile takes the place of its partial ones.
            let partial = PathBuf::from(format!("{}.p", target.display()));
            if partial.is_dir() {
                fs::remove_dir_all(&partial).map_err(StoreError::from_io(&partial))?;
            }
        }
        Ok(())
    }
}

/// Writes a synced temporary file and renames it, so that a power cut cannot leave a partial file.
fn write_atomically(path: &Path, content: &[u8]) -> Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder).map_err(StoreError::from_io(folder))?;
    let new = folder.join(".new");
    let written = File::create(&new).and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()));
    written.map_err(StoreError::from_io(&new))?;
    fs::rename(&new, path).map_err(StoreError::from_io(path))
}
