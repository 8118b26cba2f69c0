//! A database with damaged files: single wrong bytes are put right, and what stays unreadable is left out of a copy.

use std::path::{Path, PathBuf};

use rocksdb::{DB, DBRawIterator, ReadOptions};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{Db, classify, options};
use crate::db::StoreOptions;
use crate::error::{Result, StoreError};
use crate::rot::{self, CorrectedByte};
use crate::schema::Cf;

/// A stretch of keys that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) family: Cf,
    /// Last key before it; none at the beginning of the family.
    pub(crate) after: Option<Vec<u8>>,
    /// First key after it; none at the end of the family.
    pub(crate) before: Option<Vec<u8>>,
    /// RocksDB's words.
    pub(crate) detail: String,
}

impl Hole {
    /// A whole family, any row of which may be gone.
    pub(crate) const fn anywhere_in(family: Cf) -> Self {
        Self { family, after: None, before: None, detail: String::new() }
    }
}

/// What was done to damaged files.
#[derive(Debug, Default)]
pub(crate) struct Mended {
    pub(crate) corrected: Vec<CorrectedByte>,
    pub(crate) holes: Vec<Hole>,
    /// Rows are gone without a hole that tells where: the database opened only after damaged records were skipped.
    pub(crate) skipped: bool,
    /// Where the damaged database is, if a copy took its place.
    pub(crate) set_aside: Option<PathBuf>,
}

/// Damage can hide behind damage: this many times is looked again.
const ROUNDS_MAX: usize = 64;
/// Rows copied in one batch.
const COPY_BYTES: usize = 4 << 20;

/// Makes a database readable again. What was lost is in the answer. The caller holds its lock.
///
/// A sound database is read once and not changed.
pub(crate) fn mend(path: &Path, options: &StoreOptions) -> Result<Mended> {
    let mut mended = Mended::default();
    let mut manifest_rebuilt = false;
    for _ in 0..ROUNDS_MAX {
        let mut corrected = rot::heal_frame(path)?;
        match Readable::open(path, options) {
            Ok(db) => mended.holes = db.holes()?,
            Err(fault @ (StoreError::Locked { .. } | StoreError::DiskFull { .. })) => return Err(fault),
            Err(_) if !corrected.is_empty() => {}
            Err(_) if !manifest_rebuilt => {
                manifest_rebuilt = true;
                DB::repair(&options::tolerant(options), path).map_err(|e| classify(&e, path))?;
                continue;
            }
            Err(fault) => return Err(fault),
        }
        for hole in &mended.holes {
            corrected.extend(rot::heal_block(path, &hole.detail)?);
        }
        if mended.holes.iter().any(|hole| hole.family.holds_blobs()) {
            corrected.extend(rot::heal_blobs(path)?);
        }
        if corrected.is_empty() {
            break;
        }
        mended.corrected.append(&mut corrected);
    }
    let refused = match Db::open(path, options) {
        Ok(_) => false,
        // No damage: a copy would be as full, or taken from under somebody.
        Err(fault @ (StoreError::Locked { .. } | StoreError::DiskFull { .. })) => return Err(fault),
        Err(_) => true,
    };
    mended.skipped = manifest_rebuilt || refused;
    if refused || !mended.holes.is_empty() {
        mended.set_aside = Some(replace_by_copy(path, options)?);
    }
    Ok(mended)
}

/// Copies what is readable and lets the copy take the database's place; returns where the damaged one is.
fn replace_by_copy(path: &Path, options: &StoreOptions) -> Result<PathBuf> {
    let copy = path.with_extension("copy");
    if copy.exists() {
        std::fs::remove_dir_all(&copy).map_err(StoreError::io(&copy))?;
    }
    Readable::open(path, options)?.copy_to(&Db::open(&copy, options)?)?;
    let io = |error: rustix::io::Errno| StoreError::io(path)(error.into());
    // In one step: at no moment is there no database, which a start would take for a new hub.
    renameat_with(CWD, &copy, CWD, path, RenameFlags::EXCHANGE).map_err(io)?;
    let aside = rot::set_aside(path);
    std::fs::rename(&copy, &aside).map_err(StoreError::io(&aside))?;
    Ok(aside)
}

/// Opened for reading only, whatever state it is in.
struct Readable {
    inner: DB,
}

impl Readable {
    fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        let db_options = options::tolerant(options);
        let fault = |e| classify(&e, path);
        let present = DB::list_cf(&db_options, path).map_err(fault)?;
        let families =
            options::families(options).into_iter().filter(|family| present.iter().any(|cf| cf == family.name()));
        let inner = DB::open_cf_descriptors_read_only(&db_options, path, families, false).map_err(fault)?;
        Ok(Self { inner })
    }

    fn holes(&self) -> Result<Vec<Hole>> {
        let mut holes = Vec::new();
        for cf in Cf::ALL {
            holes.extend(self.read(*cf, |_, _| Ok(()))?);
        }
        Ok(holes)
    }

    fn copy_to(&self, target: &Db) -> Result<()> {
        for cf in Cf::ALL {
            let mut batch = target.batch();
            let mut bytes = 0;
            self.read(*cf, |key, value| {
                batch.put(*cf, key, value);
                bytes += key.len() + value.len();
                if bytes < COPY_BYTES {
                    return Ok(());
                }
                bytes = 0;
                std::mem::replace(&mut batch, target.batch()).commit_unsynced()
            })?;
            batch.commit_unsynced()?;
        }
        target.flush()
    }

    /// Shows every readable row of a family and returns the stretches between them that are not.
    fn read(&self, cf: Cf, mut row: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<Vec<Hole>> {
        let Some(family) = self.inner.cf_handle(cf.name()) else { return Ok(Vec::new()) };
        let mut read = ReadOptions::default();
        read.fill_cache(false);
        let mut rows = self.inner.raw_iterator_cf_opt(family, read);
        let mut holes = Vec::new();
        let mut last: Option<Vec<u8>> = None;
        rows.seek_to_first();
        loop {
            while let Some((key, value)) = rows.item() {
                row(key, value)?;
                last.get_or_insert_default().clear();
                last.get_or_insert_default().extend_from_slice(key);
                rows.next();
            }
            let Err(error) = rows.status() else { return Ok(holes) };
            let detail = error.into_string();
            leave_damage(&mut rows, last.as_deref());
            let before = rows.key().map(<[u8]>::to_vec);
            let ended = before.is_none();
            holes.push(Hole { family: cf, after: last.clone(), before, detail });
            if ended {
                return Ok(holes);
            }
        }
    }
}

/// Moves to the first row after the damage that begins behind `last`, or to the end.
///
/// Keys are numbers here: the smallest power of two that leads out of the damage is found first, then its edge bit by bit.
fn leave_damage(rows: &mut DBRawIterator<'_>, last: Option<&[u8]>) {
    let mut is_readable = |position: &Position| {
        rows.seek(position.0);
        rows.valid() || rows.status().is_ok()
    };
    let mut damaged = Position::at(last.unwrap_or_default());
    let way_out = (0..Position::BITS).find(|bit| damaged.plus(*bit).is_none_or(|position| is_readable(&position)));
    for bit in (0..way_out.unwrap_or(Position::BITS)).rev() {
        if let Some(position) = damaged.plus(bit).filter(|position| !is_readable(position)) {
            damaged = position;
        }
    }
    match damaged.plus(0) {
        Some(edge) => rows.seek(edge.0),
        None => rows.seek([u8::MAX; crate::schema::KEY_BYTES_MAX]),
    }
}

/// A place among the keys of a family, by its first bytes.
#[derive(Clone, Copy)]
struct Position([u8; Position::BYTES]);

impl Position {
    const BYTES: usize = 64;
    const BITS: usize = 8 * Self::BYTES;

    fn at(key: &[u8]) -> Self {
        let mut position = [0; Self::BYTES];
        position.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
        Self(position)
    }

    /// The position 2^bit further; none beyond the last one.
    fn plus(mut self, bit: usize) -> Option<Self> {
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
        let position = Position::at(&[0, 0xff]);
        assert_eq!(position.plus(Position::BITS - 16).unwrap().0[..3], [1, 0, 0]);
        assert_eq!(position.plus(0).unwrap().0[63], 1);
        assert!(Position([u8::MAX; 64]).plus(0).is_none());
        assert!(Position::at(&[0x80]).plus(Position::BITS - 1).is_none());
    }
}
