//! Repairs damaged database files by correcting single-byte errors and copying the rows that are still readable.

use std::path::{Path, PathBuf};

use rocksdb::{DB, DBRawIterator, ReadOptions};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{Db, classify_error, embedded};
use crate::db::StoreOptions;
use crate::error::{Result, StoreError};
use crate::rot::{self, CorrectedByte};
use crate::schema::{Cf, KEY_BYTES_MAX};

/// A range of keys that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnreadableRange {
    pub(crate) family: Cf,
    /// Last key before the range; `None` at the start of the column family.
    pub(crate) after: Option<Vec<u8>>,
    /// First key after the range; `None` at the end of the column family.
    pub(crate) before: Option<Vec<u8>>,
    /// RocksDB's error message.
    pub(crate) detail: String,
}

impl UnreadableRange {
    /// A range that covers a whole column family, for when any of its rows may be lost.
    pub(crate) const fn whole_family(family: Cf) -> Self {
        Self { family, after: None, before: None, detail: String::new() }
    }
}

/// The result of repairing damaged files.
#[derive(Debug, Default)]
pub(crate) struct FileRepairOutcome {
    pub(crate) corrected: Vec<CorrectedByte>,
    pub(crate) holes: Vec<UnreadableRange>,
    /// The database only opened after skipping damaged records, so unknown rows may be missing.
    pub(crate) skipped: bool,
    /// Where the damaged database is, if a copy took its place.
    pub(crate) set_aside: Option<PathBuf>,
}

/// One correction can reveal more damage, so the repair runs up to this many rounds.
const ROUNDS_MAX: usize = 64;

/// Makes a database readable again, and reports what was lost. The caller holds the store lock.
///
/// A sound database is read once and not changed.
pub(crate) fn repair_db_files(path: &Path, options: &StoreOptions) -> Result<FileRepairOutcome> {
    let mut outcome = repair_files_in_place(path, options)?;

    let fails_to_open = match Db::open(path, options) {
        Ok(_) => false,
        // Copying does not help if the disk is full or another process has the database open.
        Err(error @ (StoreError::Locked { .. } | StoreError::DiskFull { .. })) => return Err(error),
        Err(_) => true,
    };
    outcome.skipped |= fails_to_open;

    if fails_to_open || !outcome.holes.is_empty() {
        outcome.set_aside = Some(replace_with_salvaged_copy(path, options)?);
    }
    Ok(outcome)
}

/// Corrects single damaged bytes in the files of a RocksDB database, as a failing disk leaves them, and reports the
/// key ranges that stay unreadable (holes).
///
/// The files are changed in place. One correction can reveal more damage, so this repeats until a round corrects
/// nothing.
fn repair_files_in_place(path: &Path, options: &StoreOptions) -> Result<FileRepairOutcome> {
    let mut outcome = FileRepairOutcome::default();
    let mut manifest_rebuilt = false;
    for _ in 0..ROUNDS_MAX {
        // First correct what RocksDB needs to open the database at all.
        let mut corrected = rot::correct_startup_files(path)?;
        match DamagedDb::open(path, options) {
            Ok(db) => outcome.holes = db.find_unreadable_ranges()?,

            // These are not damage, so no repair would help.
            Err(error @ (StoreError::Locked { .. } | StoreError::DiskFull { .. })) => return Err(error),
            // It does not open yet, but this round made progress, so the next one may succeed.
            Err(_) if !corrected.is_empty() => {}
            // RocksDB's own repair rebuilds its list of files (the manifest). That may lose rows, so it is the last
            // resort, and is tried only once.
            Err(_) if !manifest_rebuilt => {
                manifest_rebuilt = true;
                DB::repair(&embedded::tolerant_options(options), path).map_err(|e| classify_error(&e, path))?;
                continue;
            }
            Err(error) => return Err(error),
        }

        // Then correct the blocks and blobs that could not be read.
        corrected.extend(correct_unreadable_ranges(path, &outcome.holes)?);
        if corrected.is_empty() {
            break;
        }
        outcome.corrected.append(&mut corrected);
    }

    // Warn the caller that after RocksDB's repair, rows may be missing anywhere and not only in the holes.
    outcome.skipped = manifest_rebuilt;
    Ok(outcome)
}

/// Corrects the table blocks and blob files behind `holes`, as far as possible.
fn correct_unreadable_ranges(path: &Path, holes: &[UnreadableRange]) -> Result<Vec<CorrectedByte>> {
    let mut corrected = Vec::new();
    for hole in holes {
        corrected.extend(rot::correct_block(path, &hole.detail)?);
    }

    if holes.iter().any(|hole| hole.family.has_blob_files()) {
        corrected.extend(rot::correct_blob_files(path)?);
    }
    Ok(corrected)
}

/// Replaces the database with a copy of its readable rows. Returns the new path of the damaged database.
fn replace_with_salvaged_copy(path: &Path, options: &StoreOptions) -> Result<PathBuf> {
    let copy = path.with_extension("copy");
    crate::files::remove_folder(&copy)?;
    DamagedDb::open(path, options)?.copy_to(&Db::open(&copy, options)?)?;
    let io = |error: rustix::io::Errno| StoreError::from_io(path)(error.into());
    // Swap atomically: a node that starts without a database would assume that it is a new hub.
    renameat_with(CWD, &copy, CWD, path, RenameFlags::EXCHANGE).map_err(io)?;
    let aside = rot::choose_path_for_damaged_db(path);
    std::fs::rename(&copy, &aside).map_err(StoreError::from_io(&aside))?;
    Ok(aside)
}

/// A possibly damaged database, opened read-only.
struct DamagedDb {
    inner: DB,
}

impl DamagedDb {
    fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        let db_options = embedded::tolerant_options(options);
        let fault = |e| classify_error(&e, path);
        let present = DB::list_cf(&db_options, path).map_err(fault)?;
        let families = embedded::family_descriptors(options)
            .into_iter()
            .filter(|family| present.iter().any(|cf| cf == family.name()));
        let inner = DB::open_cf_descriptors_read_only(&db_options, path, families, false).map_err(fault)?;
        Ok(Self { inner })
    }

    fn find_unreadable_ranges(&self) -> Result<Vec<UnreadableRange>> {
        let mut holes = Vec::new();
        for cf in Cf::ALL {
            holes.extend(self.visit_readable_rows(*cf, |_, _| Ok(()))?);
        }
        Ok(holes)
    }

    fn copy_to(&self, target: &Db) -> Result<()> {
        for cf in Cf::ALL {
            let mut batch = target.new_batch();
            self.visit_readable_rows(*cf, |key, value| {
                batch.put(*cf, key, value);
                batch.commit_if_full()
            })?;
            batch.commit_unsynced()?;
        }
        target.flush()
    }

    /// Calls `visit` for each readable row of a column family in a damaged database, and returns the unreadable
    /// ranges.
    ///
    /// A normal scan ends at the first corrupt block. This one resumes behind it, so that a repair can save the
    /// rest.
    fn visit_readable_rows(
        &self,
        cf: Cf,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<Vec<UnreadableRange>> {
        // A missing family has no rows. Each row is read only once, so do not fill the block cache.
        let Some(family) = self.inner.cf_handle(cf.name()) else { return Ok(Vec::new()) };
        let mut read_options = ReadOptions::default();
        read_options.fill_cache(false);
        let mut rows = self.inner.raw_iterator_cf_opt(family, read_options);

        let mut holes = Vec::new();
        let mut last_key: Option<Vec<u8>> = None;
        rows.seek_to_first();
        loop {
            // Read as far as possible, remembering the last good key.
            while let Some((key, value)) = rows.item() {
                visit(key, value)?;
                key.clone_into(last_key.get_or_insert_default());
                rows.next();
            }

            // The iterator stops both at the end and at damage. Only its status tells them apart.
            let Err(error) = rows.status() else { return Ok(holes) };

            let hole = skip_unreadable_range(&mut rows, cf, last_key.clone(), error.into_string());
            let is_at_end = hole.before.is_none();
            holes.push(hole);
            if is_at_end {
                return Ok(holes);
            }
        }
    }
}

/// Moves `rows` past the damage that follows the key `after`, and returns the range that was skipped.
fn skip_unreadable_range(
    rows: &mut DBRawIterator<'_>,
    family: Cf,
    after: Option<Vec<u8>>,
    detail: String,
) -> UnreadableRange {
    seek_past_damage(rows, after.as_deref());
    let before = rows.key().map(<[u8]>::to_vec);
    UnreadableRange { family, after, before, detail }
}

/// Seeks to the first readable row after the damage that follows `last`, or to the end.
fn seek_past_damage(rows: &mut DBRawIterator<'_>, last: Option<&[u8]>) {
    let damaged = find_last_damaged_position(rows, KeyPosition::from_key(last.unwrap_or_default()));
    match damaged.add_power_of_two(0) {
        Some(edge) => rows.seek(edge.0),
        None => rows.seek([u8::MAX; KEY_BYTES_MAX]),
    }
}

/// Treats keys as numbers, and finds the end of the damage by exponential and then binary search.
fn find_last_damaged_position(rows: &mut DBRawIterator<'_>, mut damaged: KeyPosition) -> KeyPosition {
    let first_readable_bit = (0..KeyPosition::BITS)
        .find(|bit| damaged.add_power_of_two(*bit).is_none_or(|position| try_seek(rows, &position)));

    for bit in (0..first_readable_bit.unwrap_or(KeyPosition::BITS)).rev() {
        if let Some(position) = damaged.add_power_of_two(bit)
            && !try_seek(rows, &position)
        {
            damaged = position;
        }
    }
    damaged
}

/// Seeks to `position`, and returns whether that met no damage.
fn try_seek(rows: &mut DBRawIterator<'_>, position: &KeyPosition) -> bool {
    rows.seek(position.0);
    rows.valid() || rows.status().is_ok()
}

/// A position in the key space, given by a key's first bytes.
#[derive(Clone, Copy)]
struct KeyPosition([u8; KeyPosition::BYTES]);

impl KeyPosition {
    const BYTES: usize = 64;
    const BITS: usize = 8 * Self::BYTES;

    fn from_key(key: &[u8]) -> Self {
        let mut position = [0; Self::BYTES];
        position.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
        Self(position)
    }

    /// The position 2^bit further; none beyond the last one.
    fn add_power_of_two(mut self, bit: usize) -> Option<Self> {
        let mut carry = 1u8 << (bit % 8);
        for byte in self.0.iter_mut().rev().skip(bit / 8) {
            let (sum, overflows) = byte.overflowing_add(carry);
            *byte = sum;
            if !overflows {
                return Some(self);
            }
            carry = 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_add_like_numbers() {
        let position = KeyPosition::from_key(&[0, 0xff]);
        assert_eq!(position.add_power_of_two(KeyPosition::BITS - 16).unwrap().0[..3], [1, 0, 0]);
        assert_eq!(position.add_power_of_two(0).unwrap().0[63], 1);
        assert!(KeyPosition([u8::MAX; 64]).add_power_of_two(0).is_none());
        assert!(KeyPosition::from_key(&[0x80]).add_power_of_two(KeyPosition::BITS - 1).is_none());
    }
}
