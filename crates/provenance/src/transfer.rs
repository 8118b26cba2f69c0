//! Moves a store with its data keys and anti-rollback fences between RocksDB and PostgreSQL.
//!
//! Everything is copied, then read back and compared. Only then is the source marked as moved and the target as usable, so that
//! at no time both can sign. The source's data keys are deleted, because no erasure would reach them. An interrupted migration
//! is run again.
//!
//! [`PostgresFiles`](crate::postgres::PostgresFiles) are not touched: the caller copies them first.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use cresset_crypto::random_bytes;
use thiserror::Error;

use crate::db::{Db, MOVE_KEY, MigrationMarker, StoreLock, StoreOptions};
use crate::erasure::{KEK, RESTORED, segments};
use crate::error::{Result, StoreError};
use crate::files::{create_private_folder, list_entries, read_if_present, sync_folder, write_atomically};
use crate::open::open_and_upgrade_embedded;
use crate::postgres::{Databases, Durability, FENCES, KeySlots, Lease, PagedRows, PostgresBatch, Row, Snapshot};
use crate::record::{IDENTITY_KEY, StoreIdentity};
use crate::schema::{Cf, SLOTS_PER_SEGMENT, parse_trailing_number, range_end};
use KeyAndFenceStorage::{Directories, Tables};

/// Rows are written, and progress is reported, in steps of this size.
const STEP_BYTES: usize = 2 << 20;

/// The two passes over the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPhase {
    /// Writing the target.
    Copying,
    /// Comparing it with the source.
    Verifying,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationProgress {
    /// The pass.
    pub phase: MigrationPhase,
    /// The column family, `data keys` or `fences`.
    pub part: &'static str,
    /// Done in this pass.
    pub done: MigrationTotals,
}

/// An amount of data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MigrationTotals {
    /// The number of rows, counting each data key and anti-rollback fence as one.
    pub rows: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
}

/// Why a migration did not finish.
#[derive(Debug, Error)]
pub enum MigrateError {
    /// The source is empty, or is itself an unfinished copy.
    #[error("the source holds no complete store\nhint: check the direction of the migration")]
    NoSource,
    /// The source was moved before, and is out of date.
    #[error("this store has already been migrated\nhint: configure the back end that it was moved to")]
    AlreadyMoved,
    /// The target holds a store or data keys.
    #[error("the target already holds a hub\nhint: nothing was changed; migrate into an empty schema or directory")]
    TargetInUse,
    /// The copy is not equal to the source.
    #[error("the copy of `{part}` differs from the source\nhint: the source is still usable; check the target's disk")]
    Differs {
        /// The part that differs.
        part: &'static str,
    },
    /// Reading or writing failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Moves an embedded store, which no process may have open, into PostgreSQL. Returns how much was verified.
///
/// # Errors
/// [`MigrateError`]; nothing is lost, and the call can be repeated.
pub fn to_postgres(
    source: &EmbeddedStorePaths<'_>,
    target: &Lease,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<MigrationTotals, MigrateError> {
    if !source.database.join("CURRENT").is_file() {
        return Err(MigrateError::NoSource);
    }
    migrate_store(
        &MigrationSide::open_embedded(source)?,
        &MigrationSide::open_postgres(target, source.database),
        progress,
    )
}

/// Moves a store from PostgreSQL into directories that are empty or hold a store that was moved away. Returns how much was verified.
///
/// # Errors
/// As [`to_postgres`].
pub fn to_embedded(
    source: &Lease,
    target: &EmbeddedStorePaths<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<MigrationTotals, MigrateError> {
    let lease = source;
    let source = MigrationSide::open_postgres(source, target.database);
    if source.is_empty()? {
        return Err(MigrateError::NoSource);
    }
    let totals = migrate_store(&source, &MigrationSide::open_embedded(target)?, progress)?;
    // Scrub now, because no writer will run on this database again.
    if let Err(error) = lease.scrub() {
        tracing::warn!(%error, "deleted data keys are still in PostgreSQL's files; drop the schema");
    }
    Ok(totals)
}

/// Prepares PostgreSQL for a backup that is restored into `directories` and then moved there by [`to_postgres`].
///
/// Data keys that survived in a key database are moved to the directories. The restore prefers them to the backup's keys, because
/// they reflect later erasures.
///
/// # Errors
/// [`MigrateError::TargetInUse`] if PostgreSQL holds a store; nothing is changed then.
pub fn prepare_restore(target: &Lease, directories: &EmbeddedStorePaths<'_>) -> Result<(), MigrateError> {
    let side = MigrationSide::open_postgres(target, directories.database);
    if side.db.read_migration_marker()?.is_some() {
        return Ok(());
    }
    if !side.has_no_data_in(Cf::ALL.iter().copied().map(MigrationPart::Family).chain([MigrationPart::Fences]))? {
        return Err(MigrateError::TargetInUse);
    }

    let Some((_, kek)) = side.read_rows(MigrationPart::Kek)?.next().transpose()? else { return Ok(()) };
    if fs::read(directories.data_keys.join(KEK)).is_ok_and(|other| other != kek) {
        return Err(MigrateError::TargetInUse);
    }
    let snapshot = Snapshot::begin(&target.databases).map_err(StoreError::from)?;
    snapshot.write_data_keys(directories.data_keys)?;
    snapshot.end_and_check_lease().map_err(StoreError::from)?;
    Ok(side.delete_data_keys()?)
}

/// Deletes the anti-rollback fences left on this disk by a move to PostgreSQL. They are outdated, and would hide a restore.
pub fn delete_outdated_fences(directories: &EmbeddedStorePaths<'_>) -> Result<(), StoreError> {
    delete_fences(directories.fences)
}

/// Moves a store to another back end. A marker in each database ensures that at no time both can be used, and lets
/// an interrupted migration be run again.
fn migrate_store(
    source: &MigrationSide<'_>,
    target: &MigrationSide<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<MigrationTotals, MigrateError> {
    let totals = match (source.db.read_migration_marker()?, target.db.read_migration_marker()?) {
        // An earlier run was interrupted after it had verified the copy.
        (Some(MigrationMarker::Left(id)), Some(MigrationMarker::Arriving(arriving))) if id == arriving => {
            MigrationTotals::default()
        }
        (Some(MigrationMarker::Left(_)), _) => return Err(MigrateError::AlreadyMoved),
        (Some(MigrationMarker::Arriving(_)), _) => return Err(MigrateError::NoSource),
        (None, _) if source.is_empty()? => return Err(MigrateError::NoSource),
        (None, None) if !target.is_empty()? => return Err(MigrateError::TargetInUse),
        // Do not overwrite the target: it may be the only copy of another hub, whose migration was interrupted after verification.
        (None, Some(_)) if target.is_other_hub_than(source)? => return Err(MigrateError::TargetInUse),
        (None, _) => copy_and_retire_source(source, target, progress)?,
    };

    // No later erasure would reach the source's keys. Only when they are gone does the target become usable.
    source.delete_data_keys()?;
    target.db.set_migration_marker(None)?;
    Ok(totals)
}

/// Copies and verifies the store, and marks the source as moved. The target stays marked as unfinished.
fn copy_and_retire_source(
    source: &MigrationSide<'_>,
    target: &MigrationSide<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<MigrationTotals, MigrateError> {
    source.check_data_key_location()?;
    let id = random_bytes().map_err(StoreError::from)?;
    target.db.set_migration_marker(Some(MigrationMarker::Arriving(id)))?;
    target.clear_except_migration_marker()?;

    copy_rows(source, target, progress)?;
    let totals = verify_copy(source, target, progress)?;
    if source.is_restored()? {
        target.mark_restored()?;
    }

    source.db.set_migration_marker(Some(MigrationMarker::Left(id)))?;
    Ok(totals)
}

/// Copies every row to the target, in batches of about [`STEP_BYTES`], and reports progress after each.
fn copy_rows(
    source: &MigrationSide<'_>,
    target: &MigrationSide<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<(), StoreError> {
    let mut done = MigrationTotals::default();
    for part in MigrationPart::all() {
        let mut rows = source.read_rows(part)?.peekable();
        while rows.peek().is_some() {
            let batch = read_batch(&mut rows, &mut done)?;
            target.write_rows(part, &batch)?;
            progress(MigrationProgress { phase: MigrationPhase::Copying, part: part.name(), done });
        }
    }

    target.db.flush()
}

/// Reads about [`STEP_BYTES`] of rows, and adds them to the totals in `done`.
fn read_batch(rows: &mut dyn Iterator<Item = Result<Row>>, done: &mut MigrationTotals) -> Result<Vec<Row>> {
    let mut batch = Vec::new();
    let batch_end = done.bytes + STEP_BYTES as u64;
    while done.bytes < batch_end
        && let Some((key, value)) = rows.next().transpose()?
    {
        done.rows += 1;
        done.bytes += (key.len() + value.len()) as u64;
        batch.push((key, value));
    }
    Ok(batch)
}

/// Compares the target with the source, row by row, and returns how much was compared.
fn verify_copy(
    source: &MigrationSide<'_>,
    target: &MigrationSide<'_>,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<MigrationTotals, MigrateError> {
    let mut done = MigrationTotals::default();
    for part in MigrationPart::all() {
        let mut originals = source.read_rows(part)?.fuse();
        let mut copies = target.read_rows(part)?;
        loop {
            // Both sides are sorted. After the last original, one more read shows whether the copy has too many rows.
            let batch = read_batch(&mut originals, &mut done)?;
            if batch != copies.by_ref().take(batch.len().max(1)).collect::<Result<Vec<_>>>()? {
                return Err(MigrateError::Differs { part: part.name() });
            }
            if batch.is_empty() {
                break;
            }
            progress(MigrationProgress { phase: MigrationPhase::Verifying, part: part.name(), done });
        }
    }
    Ok(done)
}

type Rows<'a> = Box<dyn Iterator<Item = Result<Row>> + 'a>;

/// The directories of an embedded store.
#[derive(Clone, Copy, Debug)]
pub struct EmbeddedStorePaths<'a> {
    /// The database, `db/`.
    pub database: &'a Path,
    /// The data keys, `erase/`.
    pub data_keys: &'a Path,
    /// The anti-rollback fence files, `fence/`.
    pub fences: &'a Path,
}

#[derive(Clone, Copy)]
enum MigrationPart {
    Family(Cf),
    Kek,
    Slots,
    Fences,
}

/// One side of a migration: rows, data keys and fences as sorted pairs, whatever the back end.
struct MigrationSide<'a> {
    db: Db,
    keys_and_fences: KeyAndFenceStorage<'a>,
}

/// Where the data keys and anti-rollback fences are stored.
enum KeyAndFenceStorage<'a> {
    Directories(EmbeddedStorePaths<'a>),
    Tables(&'a Databases, KeySlots),
}

impl MigrationPart {
    fn all() -> impl Iterator<Item = Self> {
        Cf::ALL.iter().copied().map(Self::Family).chain([Self::Kek, Self::Slots, Self::Fences])
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Family(cf) => cf.name(),
            Self::Kek | Self::Slots => "data keys",
            Self::Fences => "fences",
        }
    }
}

impl<'a> MigrationSide<'a> {
    fn open_embedded(directories: &EmbeddedStorePaths<'a>) -> Result<Self> {
        let path = directories.database;
        fs::create_dir_all(path).map_err(StoreError::from_io(path))?;
        let db = open_and_upgrade_embedded(path, &StoreOptions::default(), StoreLock::acquire(path)?)?;
        Ok(Self { db, keys_and_fences: Directories(*directories) })
    }

    fn open_postgres(lease: &'a Lease, path: &Path) -> Self {
        let databases = &lease.databases;
        Self {
            db: Db::from_postgres(databases.clone(), path),
            keys_and_fences: Tables(databases, KeySlots::new(databases)),
        }
    }

    /// Whether the store has no data apart from internal metadata.
    fn is_empty(&self) -> Result<bool> {
        self.has_no_data_in(MigrationPart::all())
    }

    /// Whether the store has no identity, and no data in `parts` apart from internal metadata.
    fn has_no_data_in(&self, parts: impl Iterator<Item = MigrationPart>) -> Result<bool> {
        for part in parts.filter(|part| !matches!(part, MigrationPart::Family(Cf::Meta))) {
            if self.read_rows(part)?.next().transpose()?.is_some() {
                return Ok(false);
            }
        }
        Ok(self.read_identity()?.is_none())
    }

    fn is_other_hub_than(&self, other: &Self) -> Result<bool> {
        let (Some(own), Some(other)) = (self.read_identity()?, other.read_identity()?) else { return Ok(false) };
        Ok(own.consortium != other.consortium || own.hub != other.hub)
    }

    fn read_identity(&self) -> Result<Option<StoreIdentity>> {
        self.db.get_row(Cf::Meta, IDENTITY_KEY)
    }

    /// Fails if the store's data keys are not in the configured database.
    fn check_data_key_location(&self) -> Result<()> {
        match &self.keys_and_fences {
            Tables(_, slots) if slots.read_wrapped_kek()?.is_none() => Ok(slots.ensure_never_had_keys()?),
            _ => Ok(()),
        }
    }

    /// Whether the data keys came from a backup, and the hub has not run since.
    fn is_restored(&self) -> Result<bool> {
        match &self.keys_and_fences {
            Directories(paths) => Ok(paths.data_keys.join(RESTORED).exists()),
            Tables(_, slots) => Ok(slots.are_restored_from_backup()?),
        }
    }

    fn mark_restored(&self) -> Result<()> {
        match &self.keys_and_fences {
            Directories(paths) => write_private_file(paths.data_keys, RESTORED, b""),
            Tables(_, slots) => Ok(slots.set_restored(true)?),
        }
    }

    /// Reads one part of the store as sorted rows, which are the same for both back ends.
    fn read_rows(&self, part: MigrationPart) -> Result<Rows<'_>> {
        Ok(match (part, &self.keys_and_fences) {
            (MigrationPart::Family(cf), _) => self.read_family(cf),
            (MigrationPart::Kek, Directories(paths)) => kek_to_rows(read_if_present(&paths.data_keys.join(KEK))?),
            (MigrationPart::Kek, Tables(_, slots)) => kek_to_rows(slots.read_wrapped_kek()?),
            (MigrationPart::Slots, Directories(paths)) => {
                let files = segments::list(paths.data_keys)?.into_iter();
                flatten_rows(files.map(|(segment, path)| segments::read_used_slots(segment, &path)))
            }
            (MigrationPart::Slots, Tables(_, slots)) => {
                let segments = 0..slots.find_next_unused_id()?.div_ceil(SLOTS_PER_SEGMENT);
                flatten_rows(segments.map(|segment| Ok(slots.read_segment(segment)?)))
            }
            (MigrationPart::Fences, Directories(paths)) => {
                Box::new(read_fence_files(paths.fences)?.into_iter().map(Ok))
            }
            (MigrationPart::Fences, Tables(databases, _)) => {
                Box::new(PagedRows::scan_forward(&databases.main, FENCES, &[], None).map(|row| Ok(row?)))
            }
        })
    }

    /// Reads a column family without the migration's marker, which differs between the two sides.
    fn read_family(&self, cf: Cf) -> Rows<'_> {
        let rows = self.db.scan(cf, &[], None).map(|row| row.map(|(key, value)| (key.into(), value.into())));
        let is_marker = move |(key, _): &Row| cf == Cf::Meta && key == MOVE_KEY;
        Box::new(rows.filter(move |row| !row.as_ref().is_ok_and(is_marker)))
    }

    /// Writes rows that were read from the same part of the other side.
    fn write_rows(&self, part: MigrationPart, rows: &[Row]) -> Result<()> {
        let slots = || rows.iter().filter_map(|(id, slot)| Some((parse_trailing_number(id)?, slot.as_slice())));
        match (part, &self.keys_and_fences) {
            (MigrationPart::Family(cf), _) => self.db.import_rows(cf, rows),
            (MigrationPart::Kek, Directories(paths)) => {
                rows.iter().try_for_each(|(_, kek)| write_private_file(paths.data_keys, KEK, kek))
            }
            (MigrationPart::Kek, Tables(_, key_slots)) => {
                Ok(rows.iter().try_for_each(|(_, kek)| key_slots.set_kek(kek))?)
            }
            (MigrationPart::Slots, Directories(paths)) => {
                create_private_folder(paths.data_keys)?;
                segments::write_slots(paths.data_keys, &slots().collect::<Vec<_>>())
            }
            (MigrationPart::Slots, Tables(_, key_slots)) => Ok(key_slots.put(slots())?),
            (MigrationPart::Fences, Directories(paths)) => rows.iter().try_for_each(|(name, content)| {
                let name = str::from_utf8(name).ok().filter(|name| is_fence_file_name(name));
                write_private_file(paths.fences, name.ok_or(StoreError::Inconsistent { what: "fence" })?, content)
            }),
            (MigrationPart::Fences, Tables(databases, _)) => {
                Ok(rows.iter().try_for_each(|(name, content)| databases.main.put(FENCES, name, content))?)
            }
        }
    }

    /// Deletes everything but the mark of the migration.
    fn clear_except_migration_marker(&self) -> Result<()> {
        let mut batch = self.db.new_batch();
        let mark = self.db.get(Cf::Meta, MOVE_KEY)?;
        Cf::ALL.iter().for_each(|cf| batch.delete_prefix(*cf, []));
        mark.iter().for_each(|mark| batch.put(Cf::Meta, MOVE_KEY, mark));
        batch.commit()?;

        // An earlier copy may hold what has been erased since.
        Cf::ALL.iter().for_each(|cf| self.db.compact(*cf, &[]));
        self.delete_data_keys()?;
        match &self.keys_and_fences {
            Directories(paths) => delete_fences(paths.fences),
            Tables(databases, _) => {
                let mut writes = PostgresBatch::default();
                writes.delete_range(FENCES, &[], &range_end(&[]));
                Ok(databases.main.commit(writes, Durability::Replicated)?)
            }
        }
    }

    fn delete_data_keys(&self) -> Result<()> {
        match &self.keys_and_fences {
            Directories(paths) if !paths.data_keys.exists() => Ok(()),
            Directories(paths) => {
                let others = [KEK, RESTORED].map(|name| paths.data_keys.join(name));
                segments::list(paths.data_keys)?
                    .into_values()
                    .chain(others)
                    .try_for_each(|path| remove_file_if_present(&path))?;
                sync_folder(paths.data_keys)
            }
            Tables(_, slots) => Ok(slots.delete_slots_and_kek().and_then(|()| slots.set_restored(false))?),
        }
    }
}

/// The wrapped key-encryption key, if there is one, as a row with an empty key.
fn kek_to_rows<'a>(wrapped: Option<Vec<u8>>) -> Rows<'a> {
    Box::new(wrapped.into_iter().map(|wrapped| Ok((Vec::new(), wrapped))))
}

fn flatten_rows<'a>(chunks: impl Iterator<Item = Result<Vec<Row>>> + 'a) -> Rows<'a> {
    Box::new(chunks.flat_map(|chunk| match chunk {
        Ok(rows) => rows.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }))
}

fn is_fence_file_name(name: &str) -> bool {
    name.strip_prefix("prov-").and_then(|rest| rest.strip_suffix(".fence")).is_some_and(|n| n.parse::<u64>().is_ok())
}

fn delete_fences(dir: &Path) -> Result<()> {
    read_fence_files(dir)?
        .iter()
        .try_for_each(|(name, _)| remove_file_if_present(&dir.join(&*String::from_utf8_lossy(name))))
}

fn read_fence_files(dir: &Path) -> Result<Vec<Row>> {
    let mut files = Vec::new();
    for entry in list_entries(dir)? {
        if let Some(name) = entry.file_name().into_string().ok().filter(|name| is_fence_file_name(name)) {
            files.push((name.into_bytes(), fs::read(entry.path()).map_err(StoreError::from_io(entry.path()))?));
        }
    }
    files.sort();
    Ok(files)
}

fn write_private_file(dir: &Path, name: &str, content: &[u8]) -> Result<()> {
    create_private_folder(dir)?;
    write_atomically(&dir.join(name), content)
}

fn remove_file_if_present(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StoreError::from_io(path)),
    }
}
