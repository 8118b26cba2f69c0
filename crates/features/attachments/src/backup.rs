//! Backs up the content of attachments that were added at this hub. All functions block.
//!
//! All backups in a directory share one subdirectory of immutable files. A file is deleted from it when its manifest is destroyed,
//! because an older backup may still hold the key.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::catalog::manifests::{ManifestStatus, manifest_status};
use cresset_hub::tables::Table;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;

use crate::directory::{FileStage, list_files};
use crate::file::{self, ContentFile};

const FOLDER: &str = "attachments";
/// Has an empty file for each one in [`FOLDER`], so that a missing one is noticed without the database.
const INDEX: &str = "attachment-index";
/// Serialises backups, which share temporary names. Copying onto another backup's new hard link would truncate the original.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Statistics of the attachment content in a backup directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachmentBackupStats {
    /// The number of files.
    pub files: u64,
    /// The total size of the files.
    pub bytes: u64,
    /// The bytes added by this backup.
    pub new_bytes: u64,
}

/// Registers a backup directory, so that destroyed content is also deleted there. Call this before backing up the store, so that a
/// hub restored from that backup knows the directory.
pub fn register_directory(store: &Store, backups: &Path) -> Result<(), StoreError> {
    let directories = Table::AttachmentBackups.open(store);
    if directories.contains(backups.display())? {
        return Ok(());
    }
    directories.commit(backups.display(), Some(vec![1]))
}

/// Copies this hub's own content from `directory` to `backups`, and deletes destroyed content there. Call this after backing up the
/// store, so that every manifest in that backup has its content.
pub fn back_up_and_prune(store: &Store, directory: &Path, backups: &Path) -> Result<AttachmentBackupStats, StoreError> {
    let _guard = ONE_AT_A_TIME.lock();
    let folder = backups.join(FOLDER);

    let own_ids = list_own_files(directory)?;
    if !own_ids.is_empty() {
        register_directory(store, backups)?;
    }
    let mut stats = AttachmentBackupStats::default();
    for id in &own_ids {
        stats.new_bytes += copy_if_missing(directory, &folder, id)?;
    }

    add_to_index(backups)?;

    // Delete after copying, because a manifest may be destroyed while its file is being copied.
    prune_and_count_backup_attachments(store, backups, &mut stats)?;
    Ok(stats)
}

/// Enters every attachment of a backup directory in its index.
fn add_to_index(backups: &Path) -> Result<(), StoreError> {
    let index = backups.join(INDEX);
    for id in list_own_files(&backups.join(FOLDER))? {
        let entry = FileStage::Own.path(&index, &id);
        if !entry.exists() {
            file::create_directory(&index).and_then(|()| fs::write(&entry, b"")).map_err(io_error_at(&entry))?;
        }
    }
    Ok(())
}

/// Checks each attachment of a backup directory against the digests of its chunks, and describes what is wrong.
pub fn find_damaged_copies(backups: &Path) -> Result<Vec<String>, StoreError> {
    // Releases up to 0.4.0 wrote no index.
    let mut ids = BTreeSet::from_iter(list_own_files(&backups.join(FOLDER))?);
    ids.extend(list_own_files(&backups.join(INDEX))?);

    let mut faults = Vec::new();
    for id in &ids {
        let name = FileStage::Own.path(Path::new(FOLDER), id);
        let fault = match has_intact_chunks(&backups.join(&name)) {
            Ok(true) => continue,
            Err(error) if error.kind() == io::ErrorKind::NotFound => "is missing".to_owned(),
            Err(error) if !file::is_corruption_error(&error) => format!("cannot be read: {error}"),
            _ => "is damaged; if `cresset log fsck` passes, delete it and back up again".to_owned(),
        };
        faults.push(format!("{} {fault}", name.display()));
    }
    Ok(faults)
}

fn has_intact_chunks(path: &Path) -> io::Result<bool> {
    let content = ContentFile::open(path, false)?;
    let digests = content.read_digests()?;
    for number in 0..content.layout.chunk_count() {
        if !file::matches_digest(&digests, number, &content.read_chunk(number)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the destroyed attachments in a backup directory, and adds the others to `stats`.
fn prune_and_count_backup_attachments(
    store: &Store,
    backups: &Path,
    stats: &mut AttachmentBackupStats,
) -> Result<(), StoreError> {
    for id in list_own_files(&backups.join(INDEX))? {
        let path = FileStage::Own.path(&backups.join(FOLDER), &id);
        if manifest_status(store, &id)? == ManifestStatus::Destroyed {
            delete_backup_copy(backups, &id).map_err(io_error_at(&path))?;
        } else if let Ok(metadata) = fs::metadata(&path) {
            stats.files += 1;
            stats.bytes += metadata.len();
        }
    }
    Ok(())
}

/// Restores content from a backup directory into `directory`, keeping existing files.
pub fn restore(backups: &Path, directory: &Path) -> Result<(), StoreError> {
    let folder = backups.join(FOLDER);
    list_own_files(&folder)?.iter().try_for_each(|id| copy_if_missing(&folder, directory, id).map(drop))
}

/// Deletes destroyed content from all registered backup directories. An unavailable one is cleaned by its next backup.
pub(crate) fn erase_from_backups(storage: &GatewayStorage, id: &ObjectUuid) -> Result<(), StoreError> {
    for directory in storage.open(Table::AttachmentBackups).list_names("")? {
        if let Err(error) = delete_backup_copy(Path::new(&directory), id) {
            tracing::warn!(directory, %error, "cannot delete a destroyed attachment from a backup directory; the next backup there will delete it");
        }
    }
    Ok(())
}

fn list_own_files(directory: &Path) -> Result<Vec<ObjectUuid>, StoreError> {
    let all = list_files(directory).map_err(io_error_at(directory))?;
    Ok(all.into_iter().filter_map(|(id, kind)| (kind == FileStage::Own).then_some(id)).collect())
}

/// Copies the content of the attachment `id` from one directory to another, for a backup or a restore. The content
/// never changes, so an existing complete copy is left alone. Returns the bytes copied, which are zero if the
/// target has the file or the source is gone.
fn copy_if_missing(from: &Path, to: &Path, id: &ObjectUuid) -> Result<u64, StoreError> {
    let source = FileStage::Own.path(from, id);
    let target = FileStage::Own.path(to, id);
    let bytes = match fs::metadata(&source) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        metadata => metadata.map_err(io_error_at(&source))?.len(),
    };

    // A truncated source must not replace a complete copy.
    if fs::metadata(&target).is_ok_and(|existing| existing.len() >= bytes) {
        return Ok(0);
    }

    // Copy under a temporary name and then rename, so that a crash leaves no half file under the real name.
    let temporary = target.with_extension("new");
    let result = file::create_directory(to).and_then(|()| copy_atomically(&source, &temporary, &target));
    let Err(error) = result else {
        return Ok(bytes);
    };

    // The copy has failed. Remove the partial file, in case the disk is full.
    let _ = file::remove_if_exists(&temporary);

    // An attachment that was deleted during the copy is not an error.
    if source.exists() { Err(io_error_at(&target)(error)) } else { Ok(0) }
}

/// Links or copies `source` to `temporary`, then durably renames that to `target`.
fn copy_atomically(source: &Path, temporary: &Path, target: &Path) -> io::Result<()> {
    file::remove_if_exists(temporary)?;

    // Hard links fail across file systems, so fall back to copying.
    if fs::hard_link(source, temporary).is_err() {
        fs::copy(source, temporary)?;
        File::open(temporary)?.sync_all()?;
    }

    fs::rename(temporary, target)?;
    file::sync_parent(target)
}

fn delete_backup_copy(backups: &Path, id: &ObjectUuid) -> io::Result<()> {
    let path = FileStage::Own.path(&backups.join(FOLDER), id);
    let had_temporary = file::remove_if_exists(&path.with_extension("new"))?;
    let had_file = file::remove_if_exists(&path)?;
    file::remove_if_exists(&FileStage::Own.path(&backups.join(INDEX), id))?;
    if had_temporary || had_file { file::sync_parent(&path) } else { Ok(()) }
}

fn io_error_at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |source| StoreError::Io { path: path.to_owned(), source }
}
