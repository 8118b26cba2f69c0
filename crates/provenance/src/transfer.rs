//! Moves a store with its data keys and anti-rollback fences between RocksDB and PostgreSQL.
//!
//! Everything is copied, then read back and compared. Only then is the source marked as moved and the target as usable, so that at no
//! time both can sign. The source's data keys are deleted, because no erasure would reach them. An interrupted migration is run again.
//!
//! [`PostgresFiles`](crate::postgres::PostgresFiles) are not touched: the caller copies them first.

mod side;

use cresset_crypto::random_bytes;
use thiserror::Error;

use crate::db::MigrationMarker;
use crate::erasure::KEK;
use crate::error::StoreError;
use crate::postgres::{Lease, Snapshot};
use crate::schema::Cf;
use side::{MigrationPart, MigrationSide};

pub use side::EmbeddedStorePaths;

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
#[non_exhaustive]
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
    if std::fs::read(directories.data_keys.join(KEK)).is_ok_and(|other| other != kek) {
        return Err(MigrateError::TargetInUse);
    }
    let snapshot = Snapshot::begin(&target.databases).map_err(StoreError::from)?;
    snapshot.write_data_keys(directories.data_keys)?;
    snapshot.end_and_check_lease().map_err(StoreError::from)?;
    Ok(side.delete_data_keys()?)
}

/// Deletes the anti-rollback fences left on this disk by a move to PostgreSQL. They are outdated, and would hide a restore.
pub fn delete_outdated_fences(directories: &EmbeddedStorePaths<'_>) -> Result<(), StoreError> {
    side::delete_fences(directories.fences)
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
    let id = random_bytes().map_err(|_| StoreError::Inconsistent { what: "random source" })?;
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

/// The key and value of one row.
type MigratedRow = (Vec<u8>, Vec<u8>);

/// Reads about [`STEP_BYTES`] of rows, and adds them to the totals in `done`.
fn read_batch(
    rows: &mut dyn Iterator<Item = Result<MigratedRow, StoreError>>,
    done: &mut MigrationTotals,
) -> Result<Vec<MigratedRow>, StoreError> {
    let mut batch = Vec::new();
    let batch_end = done.bytes + STEP_BYTES as u64;
    while done.bytes < batch_end
        && let Some(row) = rows.next().transpose()?
    {
        done.add_row(&row);
        batch.push(row);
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
        verify_copied_store_part(source, target, part, &mut done, progress)?;
    }
    Ok(done)
}

/// Reads back one part of a store that was copied between RocksDB and PostgreSQL, and fails at the first row that
/// differs from the source.
///
/// This runs before the source is retired, so a bad copy loses nothing. The rows are added to `done`, the running
/// totals of all parts.
fn verify_copied_store_part(
    source: &MigrationSide<'_>,
    target: &MigrationSide<'_>,
    part: MigrationPart,
    done: &mut MigrationTotals,
    progress: &mut dyn FnMut(MigrationProgress),
) -> Result<(), MigrateError> {
    let mut originals = source.read_rows(part)?;
    let mut copies = target.read_rows(part)?;
    let mut reported_bytes = done.bytes;

    loop {
        // Both sides are sorted, so compare them in step. If one ends early, its `None` differs from the other's row.
        let original = originals.next().transpose()?;
        if original != copies.next().transpose()? {
            return Err(MigrateError::Differs { part: part.name() });
        }
        let Some(row) = original else { break };

        // Report progress at regular steps.
        done.add_row(&row);
        if done.bytes - reported_bytes >= STEP_BYTES as u64 {
            progress(MigrationProgress { phase: MigrationPhase::Verifying, part: part.name(), done: *done });
            reported_bytes = done.bytes;
        }
    }

    // Report the last, partial step.
    if done.bytes > reported_bytes {
        progress(MigrationProgress { phase: MigrationPhase::Verifying, part: part.name(), done: *done });
    }
    Ok(())
}

impl MigrationTotals {
    fn add_row(&mut self, (key, value): &(Vec<u8>, Vec<u8>)) {
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }
}
