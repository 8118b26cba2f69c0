//! Copies and restores the directory of a stopped hub.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};

/// Copies a directory with everything in it but sockets.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let at = |path: &Path| format!("cannot copy `{}`", path.display());
    fs::create_dir_all(to).with_context(|| at(to))?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from).with_context(|| at(from))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), &target).with_context(|| at(&entry.path()))?;
        }
    }
    Ok(())
}

/// Bytes that the files below a directory take on the disk.
pub(crate) fn size(directory: &Path) -> Result<u64> {
    const BLOCK_BYTES: u64 = 512;
    let mut total = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        total += if metadata.is_dir() { size(&entry.path())? } else { metadata.blocks() * BLOCK_BYTES };
    }
    Ok(total)
}

/// Replaces a directory by a copy of another.
pub(crate) fn restore(from: &Path, to: &Path) -> Result<()> {
    remove(to)?;
    copy(from, to)
}

pub(crate) fn remove(directory: &Path) -> Result<()> {
    fs::remove_dir_all(directory).with_context(|| format!("cannot remove `{}`", directory.display()))
}

/// Marks a new hub's first roster as confirmed, for networks with too few peers to confirm it.
pub(crate) fn confirm_roster(data: &Path) -> Result<()> {
    std::fs::remove_file(data.join("roster/unconfirmed")).context("cannot remove the marker `roster/unconfirmed`")
}
