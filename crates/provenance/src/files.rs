//! File operations: private modes, synced writes, checksums.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{self, Context, SHA256};

use crate::error::{Result, StoreError};

pub(crate) const DIGEST_BYTES: usize = 32;
/// Maximum size of a checksummed file: enough for a backup manifest of about 500,000 files.
pub(crate) const CHECKSUMMED_BYTES_MAX: usize = 64 << 20;

/// A file that starts with the SHA-256 of the rest.
pub(crate) struct ChecksummedFile {
    pub(crate) content: Vec<u8>,
    pub(crate) is_intact: bool,
}

/// Writes SHA-256(content) and content, atomically.
pub(crate) fn write_checksummed(path: &Path, content: &[u8]) -> Result<()> {
    write_atomically(path, &[digest::digest(&SHA256, content).as_ref(), content].concat())
}

/// Replaces a file atomically and durably.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<()> {
    let new = path.with_extension("new");
    write_synced(&new, bytes)?;
    fs::rename(&new, path).map_err(StoreError::from_io(path))?;
    sync_folder(path.parent().unwrap_or(Path::new(".")))
}

/// Locks the file at `path` until the result is dropped. `guarded` is what the error names if another process has it.
pub(crate) fn lock_exclusively(path: &Path, guarded: &Path) -> Result<File> {
    let file = private_write_options().create(true).truncate(false).open(path).map_err(StoreError::from_io(path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::Locked { path: guarded.to_owned() }),
        Err(TryLockError::Error(source)) => Err(StoreError::Io { path: path.to_owned(), source }),
    }
}

/// Options for writing a file that only its owner can read.
pub(crate) fn private_write_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

pub(crate) fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(StoreError::from_io(path)),
    }
}

/// The entries of a directory. A missing directory has none.
pub(crate) fn list_entries(folder: &Path) -> Result<Vec<fs::DirEntry>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect).map_err(StoreError::from_io(folder)),
    }
}

/// `None` if there is no such file.
pub(crate) fn read_checksummed(path: &Path) -> Result<Option<ChecksummedFile>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(StoreError::from_io(path))?,
    };
    let mut bytes = Vec::new();
    file.take((CHECKSUMMED_BYTES_MAX + DIGEST_BYTES) as u64)
        .read_to_end(&mut bytes)
        .map_err(StoreError::from_io(path))?;
    let content = bytes.split_off(DIGEST_BYTES.min(bytes.len()));
    Ok(Some(ChecksummedFile { is_intact: digest::digest(&SHA256, &content).as_ref() == bytes, content }))
}

pub(crate) fn hash_file(path: &Path) -> Result<[u8; DIGEST_BYTES]> {
    let mut file = File::open(path).map_err(StoreError::from_io(path))?;
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 20];
    while let read @ 1.. = file.read(&mut buffer).map_err(StoreError::from_io(path))? {
        context.update(buffer.get(..read).unwrap_or_default());
    }
    context.finish().as_ref().try_into().map_err(|_| StoreError::Inconsistent { what: "digest" })
}

/// The regular files of a directory, without those that are being written. A missing directory has none.
pub(crate) fn list_files(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut files = Vec::new();
    for entry in list_entries(folder)? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        if path.is_file() && ![".new", ".partial", ".lock"].iter().any(|suffix| name.ends_with(suffix)) {
            files.push((name, path));
        }
    }
    // Sorted, because a backup must copy the account change journal before its base file.
    files.sort_unstable();
    Ok(files)
}

pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> Result<()> {
    let file = private_write_options().create(true).truncate(true).open(path);
    file.and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all())).map_err(StoreError::from_io(path))
}

pub(crate) fn copy_synced(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).map_err(StoreError::from_io(to))?;
    File::open(to).and_then(|file| file.sync_all()).map_err(StoreError::from_io(to))
}

pub(crate) fn create_private_folder(folder: &Path) -> Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(StoreError::from_io(folder))
}

pub(crate) fn remove_folder(folder: &Path) -> Result<()> {
    if folder.exists() { fs::remove_dir_all(folder).map_err(StoreError::from_io(folder)) } else { Ok(()) }
}

pub(crate) fn sync_folder(folder: &Path) -> Result<()> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(StoreError::from_io(folder))
}
