//! Operations on the data key files (segments) in `erase/` that do not decrypt the keys.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::NONCE_LEN;
use minicbor::{Decode, Encode};

use crate::error::{Result, StoreError};
use crate::files::{list_entries, private_write_options, sync_folder};
use crate::schema::SLOTS_PER_SEGMENT;

/// Names one data key; never re-used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct DataKeyId(#[n(0)] pub u64);
pub(super) const KEY_BYTES: usize = 32;
pub(super) const TAG_BYTES: usize = 16;
pub(super) const SLOT_BYTES: usize = NONCE_LEN + KEY_BYTES + TAG_BYTES;
const SEGMENT_DIGITS: usize = 8;
/// Reading past this many slots costs less than opening their file again.
const RUN_GAP_MAX: u64 = 64;
/// Fills the slot of a destroyed key. Slots never used hold zeroes.
pub(super) const ERASED: u8 = 0xff;

/// The segments in a directory, by number. A missing directory has none.
pub(crate) fn list(dir: &Path) -> Result<BTreeMap<u64, PathBuf>> {
    let mut segments = BTreeMap::new();
    for entry in list_entries(dir)? {
        let is_segment = |name: &&str| name.len() == SEGMENT_DIGITS && name.bytes().all(|b| b.is_ascii_digit());
        let number = entry.file_name().to_str().filter(is_segment).and_then(|name| name.parse::<u64>().ok());
        segments.extend(number.map(|number| (number, entry.path())));
    }
    Ok(segments)
}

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
            Err(data_keys_error(dir))
        }
        Err(error) => Err(StoreError::from_io(&path)(error)),
        Ok(()) => require_key_in_slot(dir, slot),
    }
}

/// Reads several slots, with one read for each run of ascending ids in a segment. `None` for one that cannot be read.
pub(super) fn read_slots(dir: &Path, ids: &[DataKeyId]) -> Vec<Option<[u8; SLOT_BYTES]>> {
    let mut slots = Vec::with_capacity(ids.len());
    let follows = |a: &DataKeyId, b: &DataKeyId| {
        a.0 / SLOTS_PER_SEGMENT == b.0 / SLOTS_PER_SEGMENT && b.0.checked_sub(a.0).is_some_and(|gap| gap <= RUN_GAP_MAX)
    };

    for run in ids.chunk_by(follows) {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        let mut span = vec![[0; SLOT_BYTES]; (last.0 - first.0) as usize + 1];
        let file = File::open(path(dir, first.0 / SLOTS_PER_SEGMENT));
        match file.and_then(|file| file.read_exact_at(span.as_flattened_mut(), slot_offset(first.0))) {
            Ok(()) => slots.extend(run.iter().map(|id| span.get((id.0 - first.0) as usize).copied())),
            // A truncated segment still has its first slots.
            Err(_) => slots.extend(run.iter().map(|id| read_slot(dir, *id).ok())),
        }
    }
    slots
}

pub(super) fn require_key_in_slot(dir: &Path, slot: [u8; SLOT_BYTES]) -> Result<[u8; SLOT_BYTES]> {
    match slot {
        _ if is_filled_with(&slot, ERASED) => Err(StoreError::Erased),
        _ if is_filled_with(&slot, 0) => Err(data_keys_error(dir)),
        _ => Ok(slot),
    }
}

/// Returns (big-endian key id, slot bytes) for each slot of a key file that holds a key or an erasure marker.
pub(crate) fn read_used_slots(segment: u64, path: &Path) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let bytes = std::fs::read(path).map_err(StoreError::from_io(path))?;
    let slots = (segment * SLOTS_PER_SEGMENT..(segment + 1) * SLOTS_PER_SEGMENT).zip(bytes.as_chunks::<SLOT_BYTES>().0);
    let used = slots.filter(|(_, slot)| !is_filled_with(*slot, 0));
    Ok(used.map(|(id, slot)| (id.to_be_bytes().to_vec(), slot.to_vec())).collect())
}

/// Writes slots in ascending order of their ids, with one sync per segment.
pub(crate) fn write_slots(dir: &Path, slots: &[(u64, &[u8])]) -> Result<()> {
    for segment in slots.chunk_by(|a, b| a.0 / SLOTS_PER_SEGMENT == b.0 / SLOTS_PER_SEGMENT) {
        let Some((first, _)) = segment.first() else { continue };
        let path = path(dir, first / SLOTS_PER_SEGMENT);
        let file = open_or_create_segment(dir, &path)?;

        for run in segment.chunk_by(|a, b| a.0 + 1 == b.0) {
            let Some((first, _)) = run.first() else { continue };
            let bytes: Vec<u8> = run.iter().flat_map(|(_, slot)| slot.iter().copied()).collect();
            file.write_all_at(&bytes, slot_offset(*first)).map_err(StoreError::from_io(&path))?;
        }
        file.sync_data().map_err(StoreError::from_io(&path))?;
    }
    Ok(())
}

/// Opens a segment file in `dir` for writing. A new one gets its full length, and is synced.
fn open_or_create_segment(dir: &Path, path: &Path) -> Result<File> {
    let is_new = !path.exists();
    let file = private_write_options().create(true).truncate(false).open(path).map_err(StoreError::from_io(path))?;
    if is_new {
        let blank = vec![0; SLOTS_PER_SEGMENT as usize * SLOT_BYTES];
        file.write_all_at(&blank, 0).and_then(|()| file.sync_all()).map_err(StoreError::from_io(path))?;
        sync_folder(dir)?;
    }
    Ok(file)
}

/// Whether `newer` can replace `older` without loss: each key of `older` is in it, or was destroyed on purpose.
pub(crate) fn can_replace_without_key_loss(newer: &[u8], older: &[u8]) -> bool {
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

pub(super) fn slot_offset(id: u64) -> u64 {
    (id % SLOTS_PER_SEGMENT) * SLOT_BYTES as u64
}

pub(super) fn data_keys_error(dir: &Path) -> StoreError {
    StoreError::DataKeys { path: dir.to_owned() }
}
