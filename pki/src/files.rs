//! Reading and writing the small files that officers exchange.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_protocol::codec;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};
use x509_cert::Certificate;

use crate::certificate::parse_pem;
use crate::error::{PkiError, Result};

const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;
/// Maximum entries in a scanned directory. Enough for 256 hubs with 16 officers' decisions on each.
const FOLDER_ENTRIES_MAX: usize = 8192;
/// Oversized files are read up to this size, so that the error can name their type.
const IDENTIFY_BYTES_MAX: usize = 16 << 20;
/// Maximum size of an evidence document; the same limit as at the hub.
const EVIDENCE_BYTES_MAX: usize = 64 << 20;

pub(crate) const PEM_BYTES_MAX: usize = 64 << 10;

pub(crate) fn read(path: &Path, max: usize) -> Result<Vec<u8>> {
    let read_error = |source| PkiError::Read { path: path.to_owned(), source };
    let file = File::open(path).map_err(read_error)?;
    let limit = max as u64 + 1;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes).map_err(read_error)?;
    if bytes.len() > max {
        return Err(PkiError::TooLarge { path: path.to_owned(), len: bytes.len() as u64, max });
    }
    Ok(bytes)
}

/// `None` only if the file does not exist. An unreadable journal or revocation list must never count as an empty one.
pub(crate) fn read_if_present(path: &Path, max: usize) -> Result<Option<Vec<u8>>> {
    match read(path, max) {
        Err(PkiError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file of an `expected` kind. If it has another known kind, the error names that kind.
pub(crate) fn read_expected_kind(path: &Path, max: usize, expected: &[FileKind]) -> Result<Vec<u8>> {
    let bytes = read(path, max.max(IDENTIFY_BYTES_MAX))?;
    if !expected.iter().any(|kind| kind.matches_content(&bytes))
        && let (Some(found), Some(expected)) = (FileKind::detect(&bytes), expected.first())
    {
        return Err(PkiError::WrongKind {
            path: path.to_owned(),
            found: found.name_with_article(),
            expected: expected.name_with_article(),
        });
    }
    if bytes.len() > max {
        return Err(PkiError::TooLarge { path: path.to_owned(), len: bytes.len() as u64, max });
    }
    Ok(bytes)
}

/// Reads and decodes a CBOR file.
pub(crate) fn read_cbor<T: Encode<()> + for<'b> Decode<'b, ()>>(path: &Path, max: usize) -> Result<T> {
    Ok(codec::decode(&read(path, max)?, max)?)
}

/// Reads the first certificate of a PEM file.
pub(crate) fn read_certificate(path: &Path) -> Result<Certificate> {
    Ok(parse_pem(&read(path, PEM_BYTES_MAX)?)?)
}

/// The regular files of a folder with at most `max` bytes, sorted. Leaves out links, pipes and half-written files.
pub(crate) fn list_regular_files(folder: &Path, max: usize) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).map_err(|source| PkiError::Read { path: folder.to_owned(), source })?;
    let entries: Vec<_> = entries.flatten().take(FOLDER_ENTRIES_MAX + 1).collect();
    if entries.len() > FOLDER_ENTRIES_MAX {
        return Err(PkiError::TooMany { what: "files in the folder", max: FOLDER_ENTRIES_MAX });
    }
    let fits = |entry: &&fs::DirEntry| entry.metadata().is_ok_and(|found| found.is_file() && found.len() <= max as u64);
    let mut paths: Vec<_> = entries.iter().filter(fits).map(fs::DirEntry::path).collect();
    paths.retain(|path| path.extension().is_none_or(|ending| ending != "new"));
    paths.sort();
    Ok(paths)
}

/// Quotes an untrusted path so that it is safe to print and to paste into a shell.
pub(crate) fn quote_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c)) {
        return text.into_owned();
    }
    let printable = |c: char| if c.is_alphanumeric() || c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    format!("'{}'", text.chars().map(printable).collect::<String>().replace('\'', r"'\''"))
}

pub(crate) fn parent_or_current_directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Atomically writes a world-readable file.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    write_with_mode(path, bytes, PUBLIC)
}

/// Like [`write()`], but leaves a file with the same content untouched.
pub(crate) fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<()> {
    let is_same = path.is_file() && read(path, bytes.len()).is_ok_and(|old| old == bytes);
    if is_same { Ok(()) } else { write(path, bytes) }
}

/// Atomically writes a file that only the owner may read.
pub(crate) fn write_secret(path: &Path, bytes: &[u8]) -> Result<()> {
    write_with_mode(path, bytes, SECRET)
}

/// Blocks until it gets an exclusive lock on the directory. Dropping the file releases the lock.
pub(crate) fn lock(directory: &Path) -> Result<File> {
    let held = File::open(directory).and_then(|file| file.lock().map(|()| file));
    held.map_err(|source| PkiError::Write { path: directory.to_owned(), source })
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(|source| PkiError::Write { path: path.to_owned(), source })
}

fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let write_error = |source| PkiError::Write { path: path.to_owned(), source };
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    // Never write through an existing file: in a shared directory it may be a link to one of our own.
    let _ = fs::remove_file(&temporary);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary).map_err(write_error)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(write_error)?;
    fs::rename(&temporary, path).map_err(write_error)?;
    // The rename itself must survive a power cut: the signing journal depends on it.
    File::open(parent_or_current_directory(path)).and_then(|directory| directory.sync_all()).map_err(write_error)
}

/// Returns the SHA-256 of a supporting document for a request to join.
pub(crate) fn hash_evidence(path: &Path) -> Result<[u8; 32]> {
    Ok(Sha256::digest(read(path, EVIDENCE_BYTES_MAX)?).into())
}
