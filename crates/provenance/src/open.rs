//! Opens a store in RocksDB or PostgreSQL, with the migrations and the cleaning up that a start needs.
//!
//! Each step of a migration can be interrupted and repeated. [`upgrade_schema`] runs when the database is opened and
//! needs no keys. Rows that schema 5 kept in the clear are encrypted afterwards, as soon as the data keys are attached.

use std::path::Path;
use std::sync::Arc;

use cresset_protocol::diagnostic::Problem;

use crate::catalog::entry::{StoredEntry, put_details};
use crate::catalog::{VersionDetails, rebuild};
use crate::db::{Batch, Db, StoreLock, StoreOptions, decode_row};
use crate::erasure::DataKeys;
use crate::error::{PostgresError, Result, StoreError, none_if_payload_unreadable};
use crate::keys::{PRIVATE_ROWS, is_sealed};
use crate::own_log::DurableAppend;
use crate::postgres::{Lease, Replica};
use crate::progress::ProgressLogger;
use crate::record::ObjectRecord;
use crate::schema::{Cf, Key, SCHEMA_VERSION};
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

    /// Encrypts what an older schema kept in the clear, and rewrites the files that held it.
    fn encrypt_plaintext_rows(&self) -> Result<()> {
        if !self.db.contains(Cf::Meta, PLAINTEXT_KEY)? {
            return Ok(());
        }
        if self.has_lost_every_data_key()? {
            tracing::warn!(
                "database: cannot decrypt any data key; titles and values stay unencrypted until erase/ is restored"
            );
            return Ok(());
        }

        let _commit = self.db.lock_commit();
        self.encrypt_rows_in_place()?;
        self.purge_plaintext_from_files()?;

        self.db.write(|batch| batch.delete(Cf::Meta, PLAINTEXT_KEY))?;
        tracing::info!(
            "database: titles and values are encrypted; backups made before now still hold them in the clear"
        );
        Ok(())
    }

    /// Replaces the plaintext in object records, queued appends and private rows.
    fn encrypt_rows_in_place(&self) -> Result<()> {
        self.rewrite_rows(Cf::Object, &[], |batch, key, value| {
            self.encrypt_and_store_record_details(batch, key, value)
        })?;
        self.rewrite_rows(Cf::Intake, &[], |batch, key, value| {
            self.encrypt_and_rewrite_queued_append(batch, key, value)
        })?;

        for (cf, prefix) in PRIVATE_ROWS {
            self.rewrite_rows(cf, prefix, |batch, key, value| {
                if !is_sealed(value) {
                    batch.put(cf, key, self.keys.encrypt_row_if_private(cf, key, value)?);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Rewrites or removes the files that still hold the replaced rows.
    fn purge_plaintext_from_files(&self) -> Result<()> {
        // Flushing every family retires the write-ahead log.
        self.db.flush()?;
        for cf in [Cf::Object, Cf::Intake].into_iter().chain(PRIVATE_ROWS.map(|(cf, _)| cf)) {
            self.db.rewrite_files(cf);
        }
        self.db.remove_old_info_logs()
    }

    /// If no data key decrypts, the key-encryption key is probably new. Data encrypted with it would be lost once the old one
    /// returns.
    fn has_lost_every_data_key(&self) -> Result<bool> {
        let mut is_lost = false;
        for record in self.db.scan_rows::<ObjectRecord>(Cf::Object, &[], None) {
            let record = record?;
            let Some(id) = record.data_key else { continue };
            if none_if_payload_unreadable(self.keys.data_keys().and_then(|keys| keys.load_key(id)))?.is_some() {
                return Ok(false);
            }
            is_lost = true;
        }
        Ok(is_lost)
    }

    fn rewrite_rows(
        &self,
        cf: Cf,
        prefix: &[u8],
        change: impl Fn(&mut Batch<'_>, &[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut batch = self.db.new_batch();
        let mut progress = ProgressLogger::new("encrypting titles and values");
        for row in self.db.scan(cf, prefix, None) {
            let (key, value) = row?;
            change(&mut batch, &key, &value)?;
            progress.count_row_and_log_periodically();
            batch.commit_if_full()?;
        }
        batch.commit()
    }

    fn encrypt_and_store_record_details(&self, batch: &mut Batch<'_>, key: &[u8], value: &[u8]) -> Result<()> {
        let mut record: ObjectRecord = decode_row(Cf::Object, value)?;
        if record.title.is_empty() && record.observables.is_empty() {
            return Ok(());
        }
        if let Some(sealed) = self.take_and_encrypt_details(&mut record)? {
            put_details(batch, &Key::from_bytes(key), &sealed);
        }
        batch.put_row(Cf::Object, key, &record);
        Ok(())
    }

    fn encrypt_and_rewrite_queued_append(&self, batch: &mut Batch<'_>, key: &[u8], value: &[u8]) -> Result<()> {
        let mut intake: DurableAppend = decode_row(Cf::Intake, value)?;
        for object in intake.leaves.iter_mut().filter_map(|leaf| leaf.object.as_mut()) {
            if object.entry.is_none() {
                object.entry = Some(StoredEntry::unindexed(
                    self.take_and_encrypt_details(&mut object.record)?.unwrap_or_default(),
                ));
            }
        }
        batch.put_row(Cf::Intake, key, &intake);
        Ok(())
    }

    /// Removes and encrypts a record's title and values. If the data key is lost they are dropped, as the payload also has them.
    fn take_and_encrypt_details(&self, record: &mut ObjectRecord) -> Result<Option<Vec<u8>>> {
        let details = VersionDetails::take_from_record(record);
        none_if_payload_unreadable(self.catalog.seal_details(record, &details))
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

const SCHEMA_KEY: &str = "schema";
/// Key of a marker in `meta` that exists while titles or values may still be on disk unencrypted.
const PLAINTEXT_KEY: &str = "plaintext";
/// The index of schema 5, whose keys were values in the clear.
pub(crate) const PLAINTEXT_INDEX: &str = "observable";

/// Reads the stored schema version, which is 0 for an empty database.
pub(crate) fn read_schema_version(db: &Db) -> Result<u32> {
    let Some(bytes) = db.get(Cf::Meta, SCHEMA_KEY)? else { return Ok(0) };
    let bytes = bytes.try_into().map_err(|_| StoreError::Inconsistent { what: "schema version" })?;
    Ok(u32::from_be_bytes(bytes))
}

/// Brings the database to the current schema, one version at a time. Refuses a database of a newer release.
fn upgrade_schema(db: &Db) -> Result<()> {
    let found = read_schema_version(db)?;
    if found > SCHEMA_VERSION {
        return Err(StoreError::NewerSchema { found, known: SCHEMA_VERSION });
    }
    // Version 0 is the empty database.
    if (1..SCHEMA_VERSION).contains(&found) {
        tracing::info!(from = found, to = SCHEMA_VERSION, "migrating the database; this can be interrupted");
    }

    // Each step ends by committing its version number, so an interrupted upgrade repeats only that step.
    for version in found..SCHEMA_VERSION {
        upgrade_one_version(db, version, found)?;
    }
    rebuild::resume_feed_rebuild(db)
}

/// Migrates from `version` to the next. `found` is the version at which the upgrade began, or 0 for a new database.
fn upgrade_one_version(db: &Db, version: u32, found: u32) -> Result<()> {
    let mut batch = db.new_batch();
    match version {
        1 => crate::logs::bundles::shorten_index_keys(db)?,
        // Review entries of schema 2 cannot be acted on. Their objects stay held until their next version.
        2 if found > 0 => batch.delete_prefix(Cf::Review, []),
        // Version 6 adds the catalog. The marker has titles and values encrypted once the keys are attached.
        5 if found > 0 || db.last_key(Cf::Object, &[])?.is_some() => {
            rebuild::rebuild_indexes(db)?;
            rebuild::clear_feed_for_rebuild(&mut batch);
            batch.put(Cf::Meta, PLAINTEXT_KEY, []);
        }
        // Versions 4, 5 and 7 to 9 only add row formats. Raising the version keeps older programs from opening the database.
        _ => {}
    }
    batch.put(Cf::Meta, SCHEMA_KEY, (version + 1).to_be_bytes());
    batch.commit()
}

#[cfg(test)]
mod migration_tests;
