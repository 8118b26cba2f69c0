//! Opens a store in RocksDB or PostgreSQL, with the migrations and the cleaning up that a start needs.

use std::path::Path;
use std::sync::Arc;

use cresset_protocol::diagnostic::Problem;

use crate::db::{Db, StoreLock, StoreOptions};
use crate::erasure::DataKeys;
use crate::error::{PostgresError, Result, StoreError};
use crate::migration::{PLAINTEXT_INDEX, read_schema_version, upgrade_schema};
use crate::postgres::{Lease, Replica};
use crate::schema::SCHEMA_VERSION;
use crate::store::Store;

impl Store {
    /// Creates the database, or opens the one that is there.
    ///
    /// # Errors
    /// [`StoreError::Locked`], [`StoreError::NewerSchema`], [`StoreError::Damaged`], [`StoreError::DiskFull`] or others.
    pub fn create(path: &Path, options: &StoreOptions) -> Result<Self> {
        std::fs::create_dir_all(path).map_err(StoreError::from_io(path))?;
        Self::open_and_remove_leftovers(path, options, StoreLock::acquire(path)?)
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

    /// Creates the store in PostgreSQL, or opens the one that is there, as its writer. Open one store per lease.
    ///
    /// `path` is what [`Store::path`] returns: where the embedded database would be. Only a backup writes there, temporarily.
    ///
    /// # Errors
    /// [`StoreError::NewerSchema`]; [`StoreError::Postgres`]; [`StoreError::Unusable`] for a store that was migrated away or only in part.
    pub fn create_postgres(lease: &Lease, path: &Path) -> Result<Self> {
        let db = Db::from_postgres(lease.databases.clone(), path);
        db.ensure_no_migration_marker()?;
        upgrade_schema(&db)?;
        let store = Self::from_db(db)?;
        store.remove_leftover_backup_snapshot();
        store.delete_orphaned_pieces()?;
        Ok(store)
    }

    /// Opens an existing store in PostgreSQL as its writer.
    ///
    /// # Errors
    /// As [`Store::create_postgres`], also if there is none.
    pub fn open_postgres(lease: &Lease, path: &Path) -> Result<Self> {
        if read_schema_version(&Db::from_postgres(lease.databases.clone(), path))? == 0 {
            return Err(PostgresError::Empty { schema: lease.databases.main.schema().to_owned() }.into());
        }
        Self::create_postgres(lease, path)
    }

    /// Opens the store read-only. It follows the writer by itself: new logs and leaves are seen at once, and [`Catalog::on_change`](crate::catalog::Catalog::on_change) and
    /// [`Sightings::sightings_changed_since`](crate::sightings::Sightings::sightings_changed_since) report the writer's commits. Every call that writes fails, also [`Cursors::claim_numbers`](crate::cursors::Cursors::claim_numbers) with new uuids.
    ///
    /// # Errors
    /// As [`Store::open_postgres`], also if the writer runs an older version.
    pub fn open_replica(replica: &Replica, path: &Path) -> Result<Self> {
        let databases = replica.databases();
        let schema = databases.main.schema().to_owned();
        let db = Db::from_postgres(databases, path);
        db.ensure_no_migration_marker()?;

        // A replica cannot migrate the schema, so it needs exactly its own version.
        match read_schema_version(&db)? {
            SCHEMA_VERSION => {}
            0 => return Err(PostgresError::Empty { schema }.into()),
            found if found > SCHEMA_VERSION => return Err(StoreError::NewerSchema { found, known: SCHEMA_VERSION }),
            found => {
                let message = format!("the store still has schema version {found}");
                return Err(StoreError::Unusable(Problem::hinted(message, "upgrade and start the writer first")));
            }
        }

        let store = Self::from_db(db)?;
        store.forward_replica_changes_to_listeners(replica);
        Ok(store)
    }

    /// Reports the writer's commits to this store's listeners, as if they had been made here.
    fn forward_replica_changes_to_listeners(&self, replica: &Replica) {
        let weak_db = Arc::downgrade(&self.db);
        let sightings = Arc::clone(&self.sightings.changes);
        replica.on_change(move |changes| {
            let mut recent = sightings.lock();
            match &changes.sighted {
                Some(events) => events.iter().for_each(|event| recent.record_event_change(*event)),
                None => recent.mark_all_events_changed(),
            }
            drop(recent);

            if changes.objects
                && let Some(db) = weak_db.upgrade()
            {
                db.notify_change();
            }
        });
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
