//! Opening a [`Store`] in PostgreSQL, and its fence and data keys on either back end.

use std::path::Path;
use std::sync::{Arc, PoisonError};

use cresset_protocol::log::checkpoint::Origin;
use cresset_token::keystore::{KeyName, KeyStore};

use super::error::PostgresError;
use super::key_slots::KeySlots;
use super::lease::Lease;
use super::replica::Replica;
use crate::db::Db;
use crate::erasure::DataKeys;
use crate::error::{Result, StoreError};
use crate::fence::Fence;
use crate::migration::{schema_version, upgrade_schema};
use crate::schema::SCHEMA_VERSION;
use crate::store::Store;

impl Store {
    /// Creates the store in PostgreSQL, or opens the one that is there, as its writer. Open one store per lease.
    ///
    /// `path` is what [`Store::path`] returns: where the embedded database would be. Only a backup writes there, temporarily.
    ///
    /// # Errors
    /// [`StoreError::NewerSchema`]; [`StoreError::Database`], also for a store that was migrated away or only in part.
    pub fn create_postgres(lease: &Lease, path: &Path) -> Result<Self> {
        let db = Db::postgres(lease.databases.clone(), path);
        db.refuse_if_moved()?;
        upgrade_schema(&db)?;
        let store = Self::on(db)?;
        store.remove_interrupted_backup();
        store.sweep_pieces()?;
        Ok(store)
    }

    /// Opens an existing store in PostgreSQL as its writer.
    ///
    /// # Errors
    /// As [`Store::create_postgres`], also if there is none.
    pub fn open_postgres(lease: &Lease, path: &Path) -> Result<Self> {
        if schema_version(&Db::postgres(lease.databases.clone(), path))? == 0 {
            return Err(PostgresError::Empty { schema: lease.databases.main.schema().to_owned() }.into());
        }
        Self::create_postgres(lease, path)
    }

    /// Opens the store read-only. It follows the writer by itself: new logs and leaves are seen at once, and [`Store::on_change`] and
    /// [`Store::sightings_changed_since`] report the writer's commits. Every call that writes fails, also [`Store::claim_numbers`] with new uuids.
    ///
    /// # Errors
    /// As [`Store::open_postgres`], also if the writer runs an older version.
    pub fn open_replica(replica: &Replica, path: &Path) -> Result<Self> {
        let databases = replica.databases();
        let schema = databases.main.schema().to_owned();
        let db = Db::postgres(databases, path);
        db.refuse_if_moved()?;
        match schema_version(&db)? {
            SCHEMA_VERSION => {}
            0 => return Err(PostgresError::Empty { schema }.into()),
            found if found > SCHEMA_VERSION => return Err(StoreError::NewerSchema { found, known: SCHEMA_VERSION }),
            found => {
                let detail = format!("it still has schema version {found}\nhint: upgrade and start the writer first");
                return Err(StoreError::Database { detail });
            }
        }
        let store = Self::on(db)?;
        let (db, sightings) = (Arc::downgrade(&store.db), Arc::clone(&store.sighting_changes));
        replica.on_change(move |changes| {
            let mut recent = sightings.lock().unwrap_or_else(PoisonError::into_inner);
            match &changes.sighted {
                Some(events) => events.iter().for_each(|event| recent.record(*event)),
                None => recent.record_all(),
            }
            drop(recent);
            if let Some(db) = db.upgrade().filter(|_| changes.objects) {
                db.notify_change();
            }
        });
        Ok(store)
    }

    /// Whether the store is in PostgreSQL. Snapshots and repair then fail with [`PostgresError::EmbeddedOnly`]'s message.
    pub fn is_postgres(&self) -> bool {
        self.db.databases().is_some()
    }

    /// Whether the store was opened with [`Store::open_replica`].
    pub fn is_read_only(&self) -> bool {
        self.db.databases().is_some_and(|databases| databases.main.is_read_only())
    }

    /// [`DataKeys::open`] for either back end; with PostgreSQL, `dir` only appears in messages. A replica creates nothing.
    ///
    /// # Errors
    /// As [`DataKeys::open`], and the database's.
    pub fn open_data_keys(&self, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<DataKeys> {
        match self.db.databases() {
            Some(databases) => DataKeys::open_in(KeySlots::new(databases), dir, keys, name),
            None => DataKeys::open(dir, keys, name),
        }
    }

    /// [`DataKeys::rewrap`] for either back end.
    ///
    /// # Errors
    /// As [`DataKeys::rewrap`], and the database's.
    pub fn rewrap_data_keys(&self, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<()> {
        match self.db.databases() {
            Some(databases) => DataKeys::rewrap_in(&KeySlots::new(databases), keys, name),
            None => DataKeys::rewrap(dir, keys, name),
        }
    }

    /// [`DataKeys::after_restore`] for either back end.
    ///
    /// # Errors
    /// Those of `handle`, I/O errors, and the database's.
    pub fn after_restore(&self, dir: &Path, handle: impl FnOnce() -> Result<()>) -> Result<()> {
        let Some(databases) = self.db.databases() else { return DataKeys::after_restore(dir, handle) };
        let slots = KeySlots::new(databases);
        if slots.are_restored()? {
            handle()?;
            slots.set_restored(false)?;
        }
        Ok(())
    }

    /// [`Fence::open`] for either back end; with PostgreSQL, `dir` only appears in messages. [`crate::LogWriter`] calls this itself.
    ///
    /// # Errors
    /// As [`Fence::open`].
    pub fn open_fence(&self, dir: &Path, origin: &Origin) -> Result<Fence> {
        match self.db.databases() {
            Some(databases) => Fence::open_in(&databases.main, dir, origin),
            None => Fence::open(dir, origin),
        }
    }
}
