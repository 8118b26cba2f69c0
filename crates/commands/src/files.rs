//! Files that a command line names.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use data_encoding::HEXLOWER;

use crate::CommandError;

/// Reads a file, or standard input for `-`, no further than the limit.
pub fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, CommandError> {
    let at = |source| CommandError::file(path, source);
    let mut bytes = Vec::new();
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
    if path == Path::new("-") {
        io::stdin().lock().take(limit).read_to_end(&mut bytes).map_err(at)?;
    } else {
        File::open(path).map_err(at)?.take(limit).read_to_end(&mut bytes).map_err(at)?;
    }
    if bytes.len() > bytes_max {
        return Err(CommandError::TooLong { path: path.to_owned(), bytes_max });
    }
    Ok(bytes)
}

/// Like [`read`], but says what the file is if it is recognisably not the wanted kind.
pub fn read_kind(path: &Path, bytes_max: usize, wanted: FileKind) -> Result<Vec<u8>, CommandError> {
    let bytes = read(path, bytes_max)?;
    match FileKind::of(&bytes) {
        Some(found) if !wanted.fits(&bytes) => Err(CommandError::WrongFile { path: path.to_owned(), found, wanted }),
        _ => Ok(bytes),
    }
}

/// Writes a file anew.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    write_as(path, bytes, 0o644)
}

/// Writes a file that the hub has sent in hexadecimal.
pub(crate) fn write_hex(path: &Path, hex: &str) -> Result<(), CommandError> {
    write(path, &HEXLOWER.decode(hex.as_bytes()).map_err(|_| CommandError::BadAnswer)?)
}

/// A path for the hub, which has another working directory than the person who asks.
pub fn absolute(path: &Path) -> Result<PathBuf, CommandError> {
    std::path::absolute(path).map_err(|source| CommandError::file(path, source))
}

/// Writes a file with content of objects, for its owner only.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    write_as(path, bytes, 0o600)
}

fn write_as(path: &Path, bytes: &[u8], mode: u32) -> Result<(), CommandError> {
    let at = |source| CommandError::file(path, source);
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path).map_err(at)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(at)
}
