//! Copies and restores the directory of a stopped hub.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};

/// Copies a directory with everything in it but sockets.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| describe_copy_failure(to))?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from).with_context(|| describe_copy_failure(from))? {
        copy_entry(&entry?, to)?;
    }
    Ok(())
}

/// Copies a file or a directory into `directory`, and skips anything else.
fn copy_entry(entry: &fs::DirEntry, directory: &Path) -> Result<()> {
    let kind = entry.file_type()?;
    let target = directory.join(entry.file_name());
    if kind.is_dir() {
        copy_directory(&entry.path(), &target)?;
    } else if kind.is_file() {
        fs::copy(entry.path(), &target).with_context(|| describe_copy_failure(&entry.path()))?;
    }
    Ok(())
}

fn describe_copy_failure(path: &Path) -> String {
    format!("cannot copy `{}`", path.display())
}

/// Bytes that the files below a directory take on the disk.
pub(crate) fn measure_directory_bytes(directory: &Path) -> Result<u64> {
    fs::read_dir(directory)?.map(|entry| measure_entry_bytes(&entry?)).sum()
}

fn measure_entry_bytes(entry: &fs::DirEntry) -> Result<u64> {
    const BLOCK_BYTES: u64 = 512;
    let metadata = entry.metadata()?;
    if metadata.is_dir() { measure_directory_bytes(&entry.path()) } else { Ok(metadata.blocks() * BLOCK_BYTES) }
}

/// Replaces a directory by a copy of another.
pub(crate) fn replace_directory_with_copy(from: &Path, to: &Path) -> Result<()> {
    remove_directory(to)?;
    copy_directory(from, to)
}

pub(crate) fn remove_directory(directory: &Path) -> Result<()> {
    fs::remove_dir_all(directory).with_context(|| format!("cannot remove `{}`", directory.display()))
}

/// Marks a new hub's first roster as confirmed, for networks with too few peers to confirm it.
pub(crate) fn remove_unconfirmed_roster_marker(data: &Path) -> Result<()> {
    std::fs::remove_file(data.join("roster/unconfirmed")).context("cannot remove the marker `roster/unconfirmed`")
}
