//! Bit rot in the files of RocksDB: one wrong byte in a checksummed stretch is put right from the checksum.
//!
//! Only what a checksum proves is changed, one byte at a time and in place. Heavier damage is left to whoever reads: a
//! damaged stretch is refused by RocksDB, dropped by `crate::db`, and filled again from peers.

mod blob_file;
mod checksum;
mod log_file;
mod table_file;

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::error::{Result, StoreError};
use checksum::Fix;

/// A byte that was put right.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorrectedByte {
    /// The file, relative to the database.
    pub file: String,
    /// Offset in the file.
    pub offset: u64,
    /// What was there.
    pub found: u8,
    /// What is there now.
    pub right: u8,
}

/// Looks through everything that has to be right before RocksDB can open a database: the pointer to the manifest,
/// manifest and write-ahead logs, and the ends of the table files.
pub(crate) fn correct_startup_files(dir: &Path) -> Result<Vec<CorrectedByte>> {
    let mut corrected = Vec::new();
    let names = list_file_names(dir)?;
    corrected.extend(correct_manifest_pointer(dir, &names)?);
    for name in &names {
        if name.starts_with("MANIFEST-") || name.ends_with(".log") {
            corrected.extend(correct_file(dir, name, log_file::find_single_byte_fixes)?);
        } else if name.ends_with(".sst") {
            corrected.extend(correct_file(dir, name, table_file::find_metadata_fixes)?);
        }
    }
    Ok(corrected)
}

/// Looks through all blob files.
pub(crate) fn correct_blob_files(dir: &Path) -> Result<Vec<CorrectedByte>> {
    let mut corrected = Vec::new();
    for name in list_file_names(dir)?.iter().filter(|name| name.ends_with(".blob")) {
        corrected.extend(correct_file(dir, name, blob_file::find_single_byte_fixes)?);
    }
    Ok(corrected)
}

/// Puts the block right that an error of RocksDB names, if one byte of it is wrong.
pub(crate) fn correct_block(dir: &Path, error: &str) -> Result<Option<CorrectedByte>> {
    let Some(place) = table_file::BlockPlace::from_error_message(error) else { return Ok(None) };
    let path = dir.join(&place.file);
    let Ok(file) = File::open(&path) else { return Ok(None) };
    let mut block = vec![0; place.bytes_with_trailer()];
    if file.read_exact_at(&mut block, place.offset).is_err() {
        return Ok(None);
    }
    let Some(fix) = table_file::find_block_fix(&block) else { return Ok(None) };
    write_fix(dir, &place.file, place.offset, &block, fix).map(Some)
}

fn correct_file(dir: &Path, name: &str, fixes: fn(&[u8]) -> Vec<Fix>) -> Result<Vec<CorrectedByte>> {
    // A file that the disk does not give back whole has no wrong byte to put right: the database names what is lost.
    let Ok(bytes) = std::fs::read(dir.join(name)) else { return Ok(Vec::new()) };
    fixes(&bytes).into_iter().map(|fix| write_fix(dir, name, 0, &bytes, fix)).collect()
}

fn write_fix(dir: &Path, name: &str, base: u64, bytes: &[u8], fix: Fix) -> Result<CorrectedByte> {
    let path = dir.join(name);
    let offset = base + fix.offset as u64;
    let file = OpenOptions::new().write(true).open(&path).map_err(StoreError::from_io(&path))?;
    file.write_all_at(&[fix.right], offset).and_then(|()| file.sync_all()).map_err(StoreError::from_io(&path))?;
    let found = bytes.get(fix.offset).copied().unwrap_or_default();
    Ok(CorrectedByte { file: name.to_owned(), offset, found, right: fix.right })
}

/// `CURRENT` names the newest manifest and has no checksum.
fn correct_manifest_pointer(dir: &Path, names: &[String]) -> Result<Vec<CorrectedByte>> {
    let path = dir.join("CURRENT");
    let Ok(found) = std::fs::read(&path) else { return Ok(Vec::new()) };
    let newest = names.iter().filter(|name| name.starts_with("MANIFEST-")).max();
    let Some(right) = newest.map(|name| format!("{name}\n").into_bytes()) else { return Ok(Vec::new()) };
    let named = names.iter().any(|name| format!("{name}\n").as_bytes() == found);
    if named || found.len() != right.len() {
        return Ok(Vec::new());
    }
    let wrong = found.iter().zip(&right).enumerate().filter(|(_, (found, right))| found != right);
    wrong.map(|(offset, (_, right))| write_fix(dir, "CURRENT", 0, &found, Fix { offset, right: *right })).collect()
}

fn list_file_names(dir: &Path) -> Result<Vec<String>> {
    let entries = std::fs::read_dir(dir).map_err(StoreError::from_io(dir))?;
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(StoreError::from_io(dir))?.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}

/// Directory in which a database that was replaced is kept for inspection.
pub(crate) fn choose_path_for_damaged_db(db: &Path) -> PathBuf {
    let name = db.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let free = (1u32..).map(|number| db.with_file_name(format!("{name}.damaged-{number}"))).find(|path| !path.exists());
    free.unwrap_or_else(|| db.with_file_name(format!("{name}.damaged")))
}
