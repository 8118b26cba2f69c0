//! The attachment directory and its disk quota. The files are the only record: each name consists of a UUID and a
//! state.
//!
//! Every call blocks.
//!
//! Freeing gigabytes at once delays the log's syncs, and so every alert, by up to seconds. A file is therefore unlinked
//! at once and then truncated in small steps. If the hub exits in between, the file system frees the rest.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::ObjectUuid;
use parking_lot::{Mutex, MutexGuard};

use crate::config::AttachmentsConfig;
use crate::file::{self, ChunkLayout, ContentFile};

/// Extension of the file with the incomplete last chunk of an upload.
const TAIL: &str = "tail";

cresset_hub::states! {
    /// The state of a file, named by its extension. If one UUID has two files, such as `.part` and `.copy`, the later variant wins.
    #[derive(PartialOrd, Ord)]
    pub(crate) enum FileStage {
        /// Being fetched.
        Partial = "part",
        /// A complete copy fetched from another hub. It may be evicted and fetched again.
        Copy = "copy",
        Upload = "upload",
        /// Added at this hub.
        Own = "own",
    }
}

impl FileStage {
    const ALL: [Self; 4] = [Self::Partial, Self::Copy, Self::Upload, Self::Own];

    /// Whether the content was added at this hub, and not fetched.
    pub(crate) fn is_own(self) -> bool {
        matches!(self, Self::Upload | Self::Own)
    }

    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Self::Copy | Self::Own)
    }

    pub(crate) fn path(self, directory: &Path, id: &ObjectUuid) -> PathBuf {
        directory.join(format!("{}.{}", id.hyphenated(), self.name()))
    }
}

/// The attachments in a directory, which need not exist. Other files are ignored.
pub(crate) fn list_files(directory: &Path) -> io::Result<Vec<(ObjectUuid, FileStage)>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut files = Vec::new();
    for entry in entries {
        files.extend(entry?.file_name().to_str().and_then(parse_file_name));
    }
    files.sort_unstable();
    Ok(files)
}

/// Parses `<uuid>.<stage>`. The UUID must be spelt exactly as [`FileStage::path`] writes it.
fn parse_file_name(name: &str) -> Option<(ObjectUuid, FileStage)> {
    let (stem, extension) = name.split_once('.')?;
    let id = ObjectUuid::parse_hyphenated(stem).ok().filter(|uuid| uuid.hyphenated() == stem)?;
    let stage = FileStage::ALL.into_iter().find(|stage| stage.name() == extension)?;
    Some((id, stage))
}

/// One file in the directory, with its reserved space.
#[derive(Clone)]
pub(crate) struct FileEntry {
    pub(crate) id: ObjectUuid,
    pub(crate) stage: FileStage,
    /// Length of the complete file.
    reserved_bytes: u64,
    /// Plaintext bytes stored so far. The `Arc`'s identity distinguishes this file from a later one with the same name.
    stored: Arc<AtomicU64>,
    last_used: SystemTime,
}

impl FileEntry {
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stored_bytes(&self, bytes: u64) {
        self.stored.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn is_same_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.stored, &other.stored)
    }

    /// Reads a file's header. If that is damaged, the file's actual length counts against the quota.
    fn load(directory: &Path, id: ObjectUuid, kind: FileStage) -> io::Result<Self> {
        let path = kind.path(directory, &id);
        let metadata = fs::metadata(&path)?;
        let header =
            ContentFile::open(&path, false).and_then(|file| Ok((file.layout, file.read_synced_chunk_count()?)));
        let (room, stored) = match header {
            Ok((layout, synced)) => {
                let stored =
                    if kind.is_complete() { layout.size() } else { layout.plaintext_bytes_before_chunk(synced) };
                (file::file_length_for_chunk_count(layout, layout.chunk_count()), stored)
            }
            Err(_) => (metadata.len(), 0),
        };
        Ok(Self {
            id,
            stage: kind,
            reserved_bytes: room,
            stored: Arc::new(AtomicU64::new(stored)),
            last_used: metadata.modified()?,
        })
    }
}

type FileIndex = BTreeMap<ObjectUuid, FileEntry>;

pub(crate) type LegalHoldCheck<'a> = &'a dyn Fn(&ObjectUuid) -> Result<bool, ServiceError>;

/// The attachment directory. Only the hub's writer process uses it.
pub(crate) struct AttachmentDirectory {
    pub(crate) path: PathBuf,
    bytes_max: u64,
    free_bytes_min: u64,
    /// Loaded on first use.
    index: Mutex<Option<FileIndex>>,
    /// The bytes reserved for uploaded and for fetched content, as last computed by [`Self::sum_reserved_bytes`].
    room: Mutex<(u64, u64)>,
    deleter: GradualDeleter,
    /// The number of copies evicted since start-up.
    pub(crate) evicted: AtomicU64,
}

impl AttachmentDirectory {
    pub(crate) fn new(config: &AttachmentsConfig, data_dir: &Path) -> Self {
        let AttachmentsConfig { bytes_max, free_bytes_min, .. } = *config;
        let (index, room, deleter, evicted) = Default::default();
        Self { path: config.resolve_directory(data_dir), bytes_max, free_bytes_min, index, room, deleter, evicted }
    }

    pub(crate) fn tail_path(&self, id: &ObjectUuid) -> PathBuf {
        FileStage::Upload.path(&self.path, id).with_extension(TAIL)
    }

    pub(crate) fn convert_io_error(&self, error: io::Error) -> ServiceError {
        let message = format!("cannot use the attachments in {}: {error}", self.path.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ServiceError::from_diagnostic(
                ErrorKind::DiskFull,
                &Problem::hinted(message, "free up disk space; content that is already stored is kept"),
            ),
            _ => ServiceError::internal(message).with_hint("check `directory` in `[attachments]`, and its disk"),
        }
    }

    pub(crate) fn list_entries(&self) -> Result<Vec<FileEntry>, ServiceError> {
        self.with_index(|index| Ok(index.values().cloned().collect()))
    }

    /// Returns the space reserved for uploaded and for fetched content. If the index is locked, returns the previous result.
    pub(crate) fn sum_reserved_bytes(&self) -> (u64, u64) {
        let mut room = self.room.lock();
        if let Some(index) = self.index.try_lock() {
            *room = (0, 0);
            for item in index.iter().flat_map(FileIndex::values) {
                let sum = if item.stage.is_own() { &mut room.0 } else { &mut room.1 };
                *sum += item.reserved_bytes;
            }
        }
        *room
    }

    /// Finds an attachment's file. Detects files that an operator has deleted or restored from a backup.
    pub(crate) fn refresh_and_get_entry(&self, id: &ObjectUuid) -> Result<Option<FileEntry>, ServiceError> {
        self.with_index(|index| {
            let exists =
                |kind: FileStage| kind.path(&self.path, id).try_exists().map_err(|error| self.convert_io_error(error));
            if let Some(item) = index.get(id)
                && exists(item.stage)?
            {
                return Ok(Some(item.clone()));
            }
            index.remove(id);
            if exists(FileStage::Own)? {
                let restored = FileEntry::load(&self.path, *id, FileStage::Own);
                index.insert(*id, restored.map_err(|error| self.convert_io_error(error))?);
            }
            Ok(index.get(id).cloned())
        })
    }

    /// Opens a file, for writing too if it is incomplete. Fails with `NotFound` if it was deleted or replaced meanwhile.
    pub(crate) fn open(&self, item: &FileEntry) -> io::Result<ContentFile> {
        let index = self.index.lock();
        let current = index.as_ref().and_then(|index| index.get(&item.id)).filter(|current| current.is_same_file(item));
        let kind = current.ok_or(io::ErrorKind::NotFound)?.stage;
        ContentFile::open(&kind.path(&self.path, &item.id), !kind.is_complete())
    }

    /// Creates the file for an upload or fetch, evicting the least recently used copies if that frees enough space.
    pub(crate) fn make_room_and_create_file(
        &self,
        (id, stage): (ObjectUuid, FileStage),
        layout: ChunkLayout,
        is_held: LegalHoldCheck<'_>,
    ) -> Result<FileEntry, ServiceError> {
        self.with_index(|index| {
            let reserved_bytes = file::file_length_for_chunk_count(layout, layout.chunk_count());
            file::create_directory(&self.path).map_err(|error| self.convert_io_error(error))?;
            self.evict_until_fits(index, reserved_bytes, is_held)?;

            let path = stage.path(&self.path, &id);
            if let Err(error) = ContentFile::create(&path, layout) {
                // A leftover file would block the next attempt.
                let _ = file::remove_if_exists(&path);
                return Err(self.convert_io_error(error));
            }

            let item = FileEntry { id, stage, reserved_bytes, stored: Arc::default(), last_used: SystemTime::now() };
            index.insert(id, item.clone());
            Ok(item)
        })
    }

    /// Evicts copies until a file of `bytes` fits, or fails without evicting any.
    fn evict_until_fits(
        &self,
        index: &mut FileIndex,
        bytes: u64,
        is_held: LegalHoldCheck<'_>,
    ) -> Result<(), ServiceError> {
        // The file must fit both in the quota and on the disk, where incomplete files will still grow.
        let total_reserved = index.values().map(|item| item.reserved_bytes).fold(bytes, u64::saturating_add);
        let over_quota = total_reserved.saturating_sub(self.bytes_max);
        let bytes_to_write = count_unwritten_bytes(index).saturating_add(bytes);
        let over_disk =
            self.reclaim_and_measure_shortfall(bytes_to_write).map_err(|error| self.convert_io_error(error))?;

        let bytes_to_free = over_quota.max(over_disk);
        let (copies, freeable_bytes) = select_copies_to_evict(index, bytes_to_free, is_held)?;
        if freeable_bytes < bytes_to_free {
            let is_over_quota = freeable_bytes < over_quota;
            return Err(self.insufficient_space_error(bytes, is_over_quota));
        }
        self.evict(index, &copies)
    }

    /// Evicts copies if other disk usage has pushed free space below `free_bytes_min`.
    pub(crate) fn evict_if_disk_low(&self, is_held: LegalHoldCheck<'_>) -> Result<(), ServiceError> {
        self.with_index(|index| {
            if index.is_empty() {
                return Ok(());
            }
            let (copies, _) = select_copies_to_evict(
                index,
                self.reclaim_and_measure_shortfall(0).map_err(|error| self.convert_io_error(error))?,
                is_held,
            )?;
            self.evict(index, &copies)
        })
    }

    pub(crate) fn check_free_space(&self) -> io::Result<()> {
        if self.reclaim_and_measure_shortfall(0)? == 0 {
            return Ok(());
        }
        let message = format!("less than {} MiB are free (`free_bytes_min`)", self.free_bytes_min >> 20);
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Marks a synced file as complete: `Upload` becomes `Own`, and `Partial` becomes `Copy`.
    pub(crate) fn mark_complete(&self, item: &FileEntry) -> Result<(), ServiceError> {
        self.with_index(|index| {
            let current = index.get_mut(&item.id).filter(|current| current.is_same_file(item));
            let current = current.ok_or_else(|| ServiceError::not_found("the content"))?;
            let kind = if current.stage.is_own() { FileStage::Own } else { FileStage::Copy };
            let path = kind.path(&self.path, &item.id);
            fs::rename(current.stage.path(&self.path, &item.id), &path)
                .map_err(|error| self.convert_io_error(error))?;
            current.stage = kind;
            current.last_used = SystemTime::now();
            file::sync_parent(&path).map_err(|error| self.convert_io_error(error))
        })
    }

    /// Marks a fetched copy as recently used, which delays its eviction.
    pub(crate) fn mark_recently_used(&self, id: &ObjectUuid) {
        let mut index = self.index.lock();
        if let Some(item) =
            index.as_mut().and_then(|index| index.get_mut(id)).filter(|item| item.stage == FileStage::Copy)
        {
            item.last_used = SystemTime::now();
            // Best effort: the modification time only determines the eviction order after a restart.
            let _ = File::open(item.stage.path(&self.path, id)).and_then(|file| file.set_modified(item.last_used));
        }
    }

    /// Deletes the files of an attachment, and returns whether there were any.
    pub(crate) fn remove(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        self.with_index(|index| self.remove_files(index, id))
    }

    fn remove_files(&self, index: &mut FileIndex, id: &ObjectUuid) -> Result<bool, ServiceError> {
        // Delete the tail file first, because an orphaned one would never be cleaned up.
        let paths = std::iter::once(self.tail_path(id)).chain(FileStage::ALL.map(|kind| kind.path(&self.path, id)));
        let mut is_removed = false;
        for path in paths {
            is_removed |= self.deleter.remove(&path).map_err(|error| self.convert_io_error(error))?;
        }
        index.remove(id);
        if is_removed {
            file::sync_parent(&self.tail_path(id)).map_err(|error| self.convert_io_error(error))?;
        }
        Ok(is_removed)
    }

    fn evict(&self, index: &mut FileIndex, copies: &[ObjectUuid]) -> Result<(), ServiceError> {
        for id in copies {
            self.remove_files(index, id)?;
            self.evicted.fetch_add(1, Ordering::Relaxed);
            tracing::info!(object = %id.hyphenated(), "the copy of an attachment was deleted to make room");
        }
        Ok(())
    }

    /// Returns how many bytes must be freed to write `bytes` more and still keep `free_bytes_min` free.
    fn reclaim_and_measure_shortfall(&self, bytes: u64) -> io::Result<u64> {
        loop {
            let disk = rustix::fs::statvfs(&self.path)?;
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let lacking = bytes.saturating_add(self.free_bytes_min).saturating_sub(free);
            // Finish pending deletions first, so that their space does not cause an eviction or an error.
            if lacking == 0 || !self.deleter.free_queued_files() {
                return Ok(lacking);
            }
        }
    }

    fn insufficient_space_error(&self, room: u64, is_over_limit: bool) -> ServiceError {
        let (cause, hint) = if is_over_limit {
            let cause = format!("attachments may take {} MiB", self.bytes_max >> 20);
            (
                cause,
                "raise `bytes_max` in `[attachments]`, or end waiting fetches with `cresset object attachment remove`",
            )
        } else {
            let cause = format!("{} MiB of the disk must stay free", self.free_bytes_min >> 20);
            (cause, "make room on the disk, or set another `directory` in `[attachments]`")
        };
        let message = format!("there is no room for {} MiB: {cause}", room.div_ceil(1 << 20));
        ServiceError::from_diagnostic(ErrorKind::DiskFull, &Problem::hinted(message, hint))
    }

    fn with_index<T>(&self, work: impl FnOnce(&mut FileIndex) -> Result<T, ServiceError>) -> Result<T, ServiceError> {
        let mut index = self.index.lock();
        if index.is_none() {
            let load = |(id, kind)| FileEntry::load(&self.path, id, kind).map(|item| (id, item));
            let loaded =
                list_files(&self.path).and_then(|files| files.into_iter().map(load).collect::<io::Result<FileIndex>>());
            *index = Some(loaded.map_err(|error| self.convert_io_error(error))?);
        }
        work(index.get_or_insert_default())
    }
}

/// Returns how many bytes the incomplete files have reserved but not yet written.
fn count_unwritten_bytes(index: &FileIndex) -> u64 {
    let incomplete = index.values().filter(|item| !item.stage.is_complete());
    incomplete.map(|item| item.reserved_bytes.saturating_sub(item.stored_bytes())).fold(0, u64::saturating_add)
}

/// Selects the least recently used copies to free `bytes`, skipping legal holds. Returns them and their total size.
fn select_copies_to_evict(
    index: &FileIndex,
    bytes: u64,
    is_held: LegalHoldCheck<'_>,
) -> Result<(Vec<ObjectUuid>, u64), ServiceError> {
    let mut copies = Vec::from_iter(index.values().filter(|item| bytes > 0 && item.stage == FileStage::Copy));
    copies.sort_by_key(|item| item.last_used);

    let mut chosen = Vec::new();
    let mut freed = 0;
    for item in copies {
        if freed < bytes && !is_held(&item.id)? {
            chosen.push(item.id);
            freed += item.reserved_bytes;
        }
    }
    Ok((chosen, freed))
}

const STEP_BYTES: u64 = 4 << 20;
/// Maximum number of files queued for gradual truncation. Further files are freed at once.
const FILES_MAX: usize = 64;

/// The queue of unlinked files that are being truncated, oldest first.
#[derive(Default)]
struct GradualDeleter(Arc<Mutex<VecDeque<File>>>);

impl GradualDeleter {
    /// Deletes a file, and returns whether it existed. Blocks.
    fn remove(&self, path: &Path) -> io::Result<bool> {
        let opened = File::options().write(true).open(path);
        let is_removed = file::remove_if_exists(path)?;
        if let Some(file) = opened.ok().filter(try_lock_for_truncation) {
            self.schedule_truncation(file);
        }
        Ok(is_removed)
    }

    /// Frees all queued files at once, and returns whether there were any. Blocks.
    fn free_queued_files(&self) -> bool {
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
