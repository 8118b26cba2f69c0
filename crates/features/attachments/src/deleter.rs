//! Deletes large files without stalling the disk.
//!
//! Freeing gigabytes at once delays the log's syncs, and so every alert, by up to seconds. A file is therefore unlinked at once and
//! then truncated in small steps. If the hub exits in between, the file system frees the rest.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::file;

const STEP_BYTES: u64 = 4 << 20;
/// Maximum number of files queued for gradual truncation. Further files are freed at once.
const FILES_MAX: usize = 64;

/// The queue of unlinked files that are being truncated, oldest first.
#[derive(Default)]
pub(crate) struct GradualDeleter(Arc<Mutex<VecDeque<File>>>);

impl GradualDeleter {
    /// Deletes a file, and returns whether it existed. Blocks.
    pub(crate) fn remove(&self, path: &Path) -> io::Result<bool> {
        let opened = File::options().write(true).open(path);
        let is_removed = file::remove_if_exists(path)?;
        if let Some(file) = opened.ok().filter(try_lock_for_truncation) {
            self.schedule_truncation(file);
        }
        Ok(is_removed)
    }

    /// Frees all queued files at once, and returns whether there were any. Blocks.
    pub(crate) fn free_queued_files(&self) -> bool {
        self.0.lock().drain(..).count() > 0
    }

    fn schedule_truncation(&self, file: File) {
        let mut files = self.0.lock();
        if files.is_empty() {
            let files = self.0.clone();
            let thread = std::thread::Builder::new().name("attachments-rm".to_owned());
            if thread.spawn(move || truncate_queued_files(files.lock())).is_err() {
                return;
            }
        }
        if files.len() < FILES_MAX {
            files.push_back(file);
        }
    }
}

/// Locks a large file if it is safe to truncate: no backup has a hard link to it, and no reader holds a shared
/// lock. Returns whether it did.
fn try_lock_for_truncation(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0 && metadata.len() > STEP_BYTES)
        && file.try_lock().is_ok()
}

fn truncate_queued_files(mut files: MutexGuard<'_, VecDeque<File>>) {
    while let Some(file) = files.front() {
        // Closing a file frees it as well, so an error loses nothing.
        if truncate_one_step(file).unwrap_or(0) == 0 {
            files.pop_front();
        }
        MutexGuard::bump(&mut files);
    }
}

/// Frees one step, and returns the length that is left.
fn truncate_one_step(file: &File) -> io::Result<u64> {
    let left = file.metadata()?.len().saturating_sub(STEP_BYTES);
    file.set_len(left)?;
    // Sync each step, or the file system's journal would batch the steps together.
    file.sync_all()?;
    Ok(left)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;
    use crate::file::ChunkLayout;
    use crate::file::ContentFile;

    #[test]
    fn a_file_shrinks_unless_a_backup_or_a_reader_has_it() {
        let directory = tempfile::tempdir().unwrap();
        let deleter = GradualDeleter::default();
        let layout = ChunkLayout::from_size(3 * STEP_BYTES).unwrap();
        let last = layout.chunk_count() - 1;
        let bytes = file::file_length_for_chunk_count(layout, layout.chunk_count());
        let paths = ["linked", "read", "unused"].map(|name| directory.path().join(name));
        let watched = paths.each_ref().map(|path| {
            ContentFile::create(path, layout).unwrap();
            ContentFile::open(path, true).unwrap().truncate(layout.chunk_count()).unwrap();
            File::open(path).unwrap()
        });
        fs::hard_link(&paths[0], directory.path().join("backup")).unwrap();
        let reader = ContentFile::open(&paths[1], false).unwrap();
        for path in &paths {
            assert!(deleter.remove(path).unwrap() && !path.exists());
            assert!(!deleter.remove(path).unwrap());
        }
        while !deleter.0.lock().is_empty() {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(watched.map(|file| file.metadata().unwrap().len()), [bytes, bytes, 0]);
        assert_eq!(reader.read_chunk(last).unwrap().len(), layout.sealed_chunk_len(last));
    }
}
