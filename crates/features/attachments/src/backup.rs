//! Own content in a backup directory. Every call blocks.
//!
//! All backups of a directory share one folder of files, which never change. A file is deleted there when its manifest is destroyed, so
//! that an older backup, which may still hold the key, has nothing to decrypt.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use cresset_gateway::storage::Storage;
use cresset_hub::catalog::manifests::{Standing, standing};
use cresset_hub::datasets::Dataset;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;

use crate::directory::{Kind, files};
use crate::file;

/// The folder in a backup directory.
const FOLDER: &str = "attachments";
/// Prefix of the cursors that name the backup directories.
const DIRECTORIES: &str = Dataset::AttachmentBackups.declaration().key;
/// Backups use the same temporary names. A copy onto the link that another one has just made would empty the original.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The content in a backup directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Its files.
    pub files: u64,
    /// Their length.
    pub bytes: u64,
    /// Bytes that this call has added.
    pub new_bytes: u64,
}

/// Records a backup directory as one that destroyed content is deleted from. Call it before the store is backed up too, so that a hub
/// which is restored from that backup knows the directory.
pub fn remember(store: &Store, backups: &Path) -> Result<(), StoreError> {
    let name = format!("{DIRECTORIES}{}", backups.display());
    if store.cursors.cursor(&name)?.is_some() { Ok(()) } else { store.cursors.change_cursors([(name, Some(vec![1]))]) }
}

/// Adds the own content in `directory` to a backup directory, and deletes there what was destroyed. Call it after the store was backed up,
/// so that no manifest in that backup lacks its content.
pub fn back_up(store: &Store, directory: &Path, backups: &Path) -> Result<Copied, StoreError> {
    let _turn = ONE_AT_A_TIME.lock();
    let folder = backups.join(FOLDER);
    let mut copied = Copied::default();
    let own = own_files(directory)?;
    if !own.is_empty() {
        remember(store, backups)?;
    }
    for id in &own {
        copied.new_bytes += copy(directory, &folder, id)?;
    }
    // Afterwards, because a manifest may be destroyed while its file is copied.
    for id in own_files(&folder)? {
        let path = Kind::Own.path(&folder, &id);
        if standing(store, &id)? == Standing::Destroyed {
            delete(&folder, &id).map_err(at(&path))?;
        } else if let Ok(metadata) = fs::metadata(&path) {
            (copied.files, copied.bytes) = (copied.files + 1, copied.bytes + metadata.len());
        }
    }
    Ok(copied)
}

/// Puts the content in a backup directory back into `directory`. Files that are there already stay.
pub fn restore(backups: &Path, directory: &Path) -> Result<(), StoreError> {
    let folder = backups.join(FOLDER);
    own_files(&folder)?.iter().try_for_each(|id| copy(&folder, directory, id).map(drop))
}

/// Deletes destroyed content from the directories that this hub was backed up into. The next backup does it for one that is away.
pub(crate) fn erase(storage: &Storage, id: &ObjectUuid) -> Result<(), StoreError> {
    for directory in storage.key_values(Dataset::AttachmentBackups).names("")? {
        if let Err(error) = delete(&Path::new(&directory).join(FOLDER), id) {
            tracing::warn!(directory, %error, "a destroyed attachment stays in a backup until the next one into that directory");
        }
    }
    Ok(())
}

fn own_files(directory: &Path) -> Result<Vec<ObjectUuid>, StoreError> {
    let all = files(directory).map_err(at(directory))?;
    Ok(all.into_iter().filter_map(|(id, kind)| (kind == Kind::Own).then_some(id)).collect())
}

/// Copies a file unless the target has it, and returns the bytes that were added.
fn copy(from: &Path, to: &Path, id: &ObjectUuid) -> Result<u64, StoreError> {
    let source = Kind::Own.path(from, id);
    let target = Kind::Own.path(to, id);
    let bytes = match fs::metadata(&source) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        metadata => metadata.map_err(at(&source))?.len(),
    };
    // A file that has become shorter must not replace a whole one.
    if fs::metadata(&target).is_ok_and(|there| there.len() >= bytes) {
        return Ok(0);
    }
    let new = target.with_extension("new");
    let write = || {
        file::create_directory(to)?;
        file::remove(&new)?;
        // Another file system takes a copy.
        if fs::hard_link(&source, &new).is_err() {
            fs::copy(&source, &new)?;
            File::open(&new)?.sync_all()?;
        }
        fs::rename(&new, &target)?;
        file::sync_parent(&target)
    };
    match write() {
        Ok(()) => Ok(bytes),
        Err(error) => {
            // A part would only keep a full disk full.
            let _ = file::remove(&new);
            if source.exists() { Err(at(&target)(error)) } else { Ok(0) }
        }
    }
}

fn delete(folder: &Path, id: &ObjectUuid) -> io::Result<()> {
    let path = Kind::Own.path(folder, id);
    if file::remove(&path.with_extension("new"))? | file::remove(&path)? { file::sync_parent(&path) } else { Ok(()) }
}

fn at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |source| StoreError::Io { path: path.to_owned(), source }
}
