//! The copy of the per-object encryption keys (data keys, in `erase/`) that all backups in one directory share.
//!
//! Each backup updates the copy, so a key destroyed on the hub also disappears from older backups. If `erase/` was lost or damaged,
//! the copy holds keys that exist nowhere else. It is then left unchanged, and a new copy is started.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::erasure::{KEK, segments};
use crate::error::{Result, StoreError};
use crate::files::{
    copy_synced, create_private_folder, list_entries, read_checksummed, read_if_present, sync_folder,
    write_checksummed, write_synced,
};

/// Directory of the copies. Each is named after the backup that started it.
const COPIES: &str = "data-keys";
/// File in a backup's `erase/` that names the shared key copy, then lists the key segment files that the backup needs.
pub(super) const REFERENCE: &str = "shared-copy";

/// Brings the shared copy up to date with the segments in `keys`. Returns the content of [`REFERENCE`] and the bytes written.
pub(super) fn update_shared_key_backup(directory: &Path, backup: &str, keys: &Path) -> Result<(String, u64)> {
    let name = choose_key_backup_name(directory, backup, keys)?;
    let copy = directory.join(COPIES).join(&name);
    create_private_folder(&copy)?;

    let mut reference = name;
    let mut written_bytes = 0;
    for (number, path) in segments::list(keys)? {
        let content = fs::read(&path).map_err(StoreError::from_io(&path))?;
        let target = segments::path(&copy, number);
        if !read_checksummed(&target)?.is_some_and(|file| file.is_intact && file.content == content) {
            write_checksummed(&target, &content)?;
            written_bytes += content.len() as u64;
        }
        reference.push_str(&format!("\n{number}"));
    }

    sync_folder(&directory.join(COPIES))?;
    Ok((reference, written_bytes))
}

/// Returns the name of the newest copy that `keys` can overwrite without losing a key, or else an unused name.
fn choose_key_backup_name(directory: &Path, backup: &str, keys: &Path) -> Result<String> {
    let existing = list_shared_key_backups(directory)?;
    for (name, copy) in existing.iter().rev() {
        if do_segments_supersede(keys, copy, read_if_intact)? {
            return Ok(name.clone());
        }
    }

    let mut name = backup.to_owned();
    while existing.contains_key(&name) {
        name.push('+');
    }
    Ok(name)
}

fn read_if_intact(path: &Path) -> Result<Option<Vec<u8>>> {
    Ok(read_checksummed(path)?.filter(|file| file.is_intact).map(|file| file.content))
}

/// Lists copies of the data keys that the named backup does not use. Keys erased later are not removed from them.
pub fn other_key_copies(directory: &Path, backup: &str) -> Result<Vec<PathBuf>> {
    let name = read_key_copy_name(directory, backup)?.unwrap_or_default();
    let mut copies = list_shared_key_backups(directory)?;
    copies.remove(&name);
    Ok(copies.into_values().collect())
}

/// The name of the shared copy that the named backup uses; `None` if it has no data keys.
pub(super) fn read_key_copy_name(directory: &Path, backup: &str) -> Result<Option<String>> {
    let reference = read_key_backup_reference(&directory.join(backup).join("erase"))?.unwrap_or_default();
    Ok(reference.lines().next().map(str::to_owned))
}

/// The paths of the segments that the named backup needs, whether or not they exist.
pub(super) fn list_needed_segments(directory: &Path, backup: &str) -> Result<Vec<PathBuf>> {
    let reference = read_key_backup_reference(&directory.join(backup).join("erase"))?.unwrap_or_default();
    let mut lines = reference.lines();

    // Take only the last component, to prevent path traversal.
    let name = Path::new(lines.next().unwrap_or_default()).file_name().unwrap_or_default();
    let copy = directory.join(COPIES).join(name);
    Ok(lines.filter_map(|line| line.parse().ok()).map(|number| segments::path(&copy, number)).collect())
}

/// Copies the shared data key files (segments) into a backup being restored. Returns those that are missing or damaged.
///
/// A damaged segment is used all the same: each key in it is authenticated by itself, and there is no second copy.
pub(super) fn stage_key_segments_for_restore(directory: &Path, staged: &Path) -> Result<Vec<PathBuf>> {
    let Some(reference) = read_key_backup_reference(staged)? else { return Ok(Vec::new()) };
    fs::remove_file(staged.join(REFERENCE)).map_err(StoreError::from_io(staged))?;

    // The first line names the shared copy, and each further line is the number of a segment.
    let mut lines = reference.lines();
    // Look the name up instead of joining it, to prevent path traversal.
    let Some(copy) = list_shared_key_backups(directory)?.remove(lines.next().unwrap_or_default()) else {
        return Ok(vec![directory.join(COPIES)]);
    };

    // Include segments created after the backup, so that their slots are not reused.
    let mut segment_paths = segments::list(&copy)?;
    for number in lines.filter_map(|line| line.parse().ok()) {
        segment_paths.insert(number, segments::path(&copy, number));
    }

    copy_segments_and_list_faulty(segment_paths, staged)
}

/// Copies the numbered segments into `staged`, and returns the paths of those that are missing or damaged.
fn copy_segments_and_list_faulty(segment_paths: BTreeMap<u64, PathBuf>, staged: &Path) -> Result<Vec<PathBuf>> {
    let mut faulty = Vec::new();
    for (number, path) in segment_paths {
        let file = read_checksummed(&path)?;
        if let Some(file) = &file {
            write_synced(&segments::path(staged, number), &file.content)?;
        }
        if !file.is_some_and(|file| file.is_intact) {
            faulty.push(path);
        }
    }
    Ok(faulty)
}

/// Replaces faulty segments in `staged` with those in `live`, if both have the same key-encryption key: a damaged key would otherwise
/// look like one that `live` has lost. Returns the files that are still faulty.
pub(super) fn replace_faulty_segments(live: &Path, staged: &Path, faulty: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let read_kek = |keys: &Path| read_if_present(&keys.join(KEK));
    if read_kek(live)? != read_kek(staged)? {
        return Ok(faulty.to_vec());
    }

    let mut still_faulty = Vec::new();
    for path in faulty {
        let name = path.file_name().unwrap_or_default();
        match read_if_present(&live.join(name))? {
            Some(segment) => write_synced(&staged.join(name), &segment)?,
            None => still_faulty.push(path.clone()),
        }
    }
    Ok(still_faulty)
}

/// Whether the data keys in `live` make those in `staged` unnecessary.
pub(super) fn live_keys_supersede_staged(live: &Path, staged: &Path) -> Result<bool> {
    Ok(live.join(KEK).is_file() && do_segments_supersede(live, staged, read_if_present)?)
}

/// Copies the key-encryption key and the segments of `erase/`.
pub(super) fn copy_kek_and_segments(from: &Path, to: &Path) -> Result<()> {
    create_private_folder(to)?;
    for (number, path) in segments::list(from)? {
        // Not synced: the hub waits for this copy, and it is deleted after the backup.
        fs::copy(&path, segments::path(to, number)).map_err(StoreError::from_io(to))?;
    }
    let kek = from.join(KEK);
    if kek.is_file() { copy_synced(&kek, &to.join(KEK)) } else { Ok(()) }
}

fn do_segments_supersede(
    newer: &Path,
    older: &Path,
    read_older: impl Fn(&Path) -> Result<Option<Vec<u8>>>,
) -> Result<bool> {
    let mut compared = false;
    let mut damaged = false;
    for (number, path) in segments::list(older)? {
        let Some(old) = read_older(&path)? else {
            damaged = true;
            continue;
        };
        if !segments::can_replace_without_key_loss(
            &read_if_present(&segments::path(newer, number))?.unwrap_or_default(),
            &old,
        ) {
            return Ok(false);
        }
        compared = true;
    }

    // If every old segment is damaged, nothing shows that both directories hold the same keys, so keep the old ones.
    Ok(compared || !damaged)
}

fn list_shared_key_backups(directory: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let folders = list_entries(&directory.join(COPIES))?.into_iter().filter(|entry| entry.path().is_dir());
    Ok(folders.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path()))).collect())
}

fn read_key_backup_reference(folder: &Path) -> Result<Option<String>> {
    Ok(read_if_present(&folder.join(REFERENCE))?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}
