//! The segment files of `erase/`, as far as they can be handled without the token.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{DataKeyId, ERASED, SEGMENT_DIGITS, SLOT_BYTES, SLOTS_PER_SEGMENT, slot_offset};
use crate::error::{Result, StoreError};

/// The segments in a directory, by number. A missing directory has none.
pub(crate) fn list(dir: &Path) -> Result<BTreeMap<u64, PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries.map_err(StoreError::io(dir))?,
    };
    let mut segments = BTreeMap::new();
    for entry in entries {
        let entry = entry.map_err(StoreError::io(dir))?;
        let is_segment = |name: &&str| name.len() == SEGMENT_DIGITS && name.bytes().all(|b| b.is_ascii_digit());
        let number = entry.file_name().to_str().filter(is_segment).and_then(|name| name.parse::<u64>().ok());
        segments.extend(number.map(|number| (number, entry.path())));
    }
    Ok(segments)
}

/// Path of a segment.
pub(crate) fn path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:0SEGMENT_DIGITS$}"))
}

/// Reads the slot of a key, still encrypted.
///
/// # Errors
/// [`StoreError::Erased`] if the key was destroyed, [`StoreError::DataKeys`] if the slot is missing or was never used.
pub(crate) fn read_slot(dir: &Path, id: DataKeyId) -> Result<[u8; SLOT_BYTES]> {
    let path = path(dir, id.0 / SLOTS_PER_SEGMENT);
    let mut slot = [0; SLOT_BYTES];
    match File::open(&path).and_then(|file| file.read_exact_at(&mut slot, slot_offset(id.0))) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Err(super::damaged(dir))
        }
        Err(error) => Err(StoreError::io(&path)(error)),
        Ok(()) if is_filled_with(&slot, ERASED) => Err(StoreError::Erased),
        Ok(()) if is_filled_with(&slot, 0) => Err(super::damaged(dir)),
        Ok(()) => Ok(slot),
    }
}

/// Whether `newer` can replace `older` without loss: each key of `older` is in it, or was destroyed on purpose.
pub(crate) fn supersedes(newer: &[u8], older: &[u8]) -> bool {
    let mut slots = newer.chunks(SLOT_BYTES);
    older.chunks(SLOT_BYTES).all(|old| {
        let new = slots.next();
        let holds_no_key = is_filled_with(old, 0) || is_filled_with(old, ERASED);
        holds_no_key || new.is_some_and(|new| new == old || is_filled_with(new, ERASED))
    })
}

fn is_filled_with(slot: &[u8], byte: u8) -> bool {
    slot.iter().all(|found| *found == byte)
}
