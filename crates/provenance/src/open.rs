//! Opening a store, with the migrations and the cleaning up that a start needs.

use std::path::Path;

use crate::db::{Db, StoreLock, StoreOptions};
use crate::erasure::DataKeys;
use crate::error::{Result, StoreError};
use crate::migration::{PLAINTEXT_INDEX, upgrade_schema};
use crate::store::Store;

mod postgres;

impl Store {
    /// Creates the database, or opens the one that is there.
    ///
    /// # Errors
    /// [`StoreError::Locked`], [`StoreError::NewerSchema`], [`StoreError::Damaged`], [`StoreError::DiskFull`] or others.
    pub fn create(path: &Path, options: &StoreOptions) -> Result<Self> {
        std::fs::create_dir_all(path).map_err(StoreError::from_io(path))?;
        Self::lock_and_open(path, options)
    }

    /// Opens an existing database.
    ///
    /// # Errors
    /// As [`Store::create`], and [`StoreError::Absent`].
    pub fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        // RocksDB would create an empty database in the place of a lost or mistyped one.
        if !path.join("CURRENT").is_file() {
            return Err(StoreError::Absent { path: path.to_owned() });
        }
        Self::lock_and_open(path, options)
    }

    fn lock_and_open(path: &Path, options: &StoreOptions) -> Result<Self> {
        Self::open_and_remove_leftovers(path, options, StoreLock::acquire(path)?)
    }

    pub(crate) fn open_and_remove_leftovers(path: &Path, options: &StoreOptions, lock: StoreLock) -> Result<Self> {
        let db = open_and_upgrade_embedded(path, options, lock)?;
        db.ensure_no_migration_marker()?;
        let store = Self::from_db(db)?;
        store.remove_leftover_backup_snapshot();
        // A full or damaged disk must not keep a node from starting.
        if let Err(error) = store.delete_orphaned_pieces() {
            tracing::warn!(%error, "cannot delete unused pieces of large values; retrying at the next start");
        }
        Ok(store)
    }

    /// Attaches the data keys, which are needed to decrypt payloads and audience keys. After a migration from schema 5, this also
    /// encrypts the titles and values that were stored in the clear.
    pub fn attach_data_keys(&self, keys: DataKeys) {
        let _ = self.keys.data_keys.set(keys);
        // A full or damaged disk must not keep a node from starting.
        if let Err(error) = self.encrypt_plaintext_rows() {
            tracing::error!(%error, "titles and values from before the upgrade are still unencrypted; the next start tries again");
        }
    }
}

/// Opens RocksDB at the current schema.
pub(crate) fn open_and_upgrade_embedded(path: &Path, options: &StoreOptions, lock: StoreLock) -> Result<Db> {
    let mut db = Db::open(path, options)?;
    upgrade_schema(&db)?;
    if db.drop_family(PLAINTEXT_INDEX)? {
        // RocksDB's manifest quotes the first and last key of each file, until opening writes a new one.
        drop(db);
        db = Db::open(path, options)?;
    }
    Ok(db.with_lock(lock))
}
