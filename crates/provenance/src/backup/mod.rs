//! Consistent, incremental backups of a running node's database. A restore verifies every file.
//!
//! A directory holds any number of backups. They share immutable files (tables and blobs), stored by digest in `files/`. Each
//! backup has a subdirectory with its other files and a manifest, which is written last.
//!
//! A PostgreSQL store is backed up as files of rows, which are restored into RocksDB. Any backup thus suits either back end.
//!
//! All backups share the data keys in `data-keys/`, so the next backup applies an erasure to the older ones too.
//!
//! The anti-rollback fence (the record of the last signed log head) is excluded, because it must never be rolled back.

mod data_keys;
mod manifest;
mod prune;
mod restore;
mod rows;

use std::fs;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::UnixSeconds;

use crate::erasure::KEK;
use crate::error::{Result, StoreError};
use crate::files::{
    copy_synced, create_private_folder, hash_file, list_files, remove_folder, sync_folder, write_synced,
};
use crate::postgres::{Databases, Snapshot};
use crate::schema::SCHEMA_VERSION;
use crate::store::Store;
use manifest::{ONE_AT_A_TIME, POOL};

pub use self::restore::{
    BackupCheck, DecryptionCounts, RestoreError, RestoreOutcome, StagedRestore, latest, restore, verify_all_backups,
    verify_backup,
};
pub use data_keys::other_key_copies;
pub use manifest::{BackedUpFile, BackupFileLocation, BackupManifest};
pub use prune::{PruneOutcome, discard_unfinished_backups, prune_backups};

/// The backup format version. Version 1 did not include data keys.
const LAYOUT: u16 = 2;
/// The format version of PostgreSQL backups: like version 2, with `rows/` instead of `db/`.
const LAYOUT_OF_ROWS: u16 = 3;
/// The directories whose files are stored in PostgreSQL when the hub uses that back end.
const SHARED_FOLDERS: [&str; 3] = ["roster", "keys", "national"];

/// The result of a backup.
#[derive(Clone, Debug)]
pub struct BackupOutcome {
    /// The manifest that was written.
    pub manifest: BackupManifest,
    /// Bytes that earlier backups did not have.
    pub new_bytes: u64,
}

impl Store {
    /// Writes an incremental backup of the running database, named `name`, into `directory`.
    ///
    /// `beside` lists extra directories of small files with their names in the backup; missing ones are skipped. The
    /// data keys, which encrypt the stored objects, are the attached ones, or else those in `erase/` next to the
    /// database. On PostgreSQL, they and the directories `roster`, `keys` and `national` are read from the server.
    ///
    /// # Errors
    /// I/O errors. An interrupted backup has no manifest and cannot be restored.
    pub fn back_up(
        &self,
        directory: &Path,
        name: &str,
        beside: &[(&str, &Path)],
        created: UnixSeconds,
    ) -> Result<BackupOutcome> {
        self.back_up_selected(directory, name, beside, &|_, _| true, created)
    }

    /// Like [`Self::back_up`], with only those files for which `is_selected` is true. It gets the name of a file's
    /// directory in the backup, and the file's path.
    ///
    /// # Errors
    /// As for [`Self::back_up`].
    pub fn back_up_selected(
        &self,
        directory: &Path,
        name: &str,
        beside: &[(&str, &Path)],
        is_selected: &dyn Fn(&str, &Path) -> bool,
        created: UnixSeconds,
    ) -> Result<BackupOutcome> {
        // Backups share a pool of immutable files, so only one may run at a time.
        let _turn = ONE_AT_A_TIME.lock();

        // Note whose database this is, and how far its own log has come.
        let identity = self.identity()?.ok_or(StoreError::Inconsistent { what: "identity" })?;
        let head = self.logs.head(&identity.log)?.map(|head| head.head);

        // Immutable files go into the shared pool, and the others into this backup's own folder.
        let mut writer =
            BackupWriter { directory, folder: directory.join(name), is_selected, files: Vec::new(), new_bytes: 0 };
        create_private_folder(&directory.join(POOL))?;
        create_private_folder(&writer.folder)?;

        // Copy the data and make it durable. `layout` says whether it is RocksDB files or exported PostgreSQL rows.
        let layout = self.back_up_database_and_keys(&mut writer, name)?;
        sync_folder(&directory.join(POOL))?;
        writer.add_extra_folders(beside, layout)?;

        // The manifest, which lists the files, comes last, because it marks the backup as complete.
        let manifest = BackupManifest { layout, schema: SCHEMA_VERSION, identity, head, created, files: writer.files };
        manifest.write(&writer.folder)?;
        sync_folder(directory)?;

        // An old folder that is read-only must not prevent new backups.
        if let Err(error) = manifest::mark_later_names_superseded(directory, name) {
            tracing::warn!(%error, "an older backup with a later name may be taken for the newest");
        }
        Ok(BackupOutcome { manifest, new_bytes: writer.new_bytes })
    }

    /// Adds a snapshot of the database and its data keys to the backup `name`, and returns the backup's layout.
    fn back_up_database_and_keys(&self, writer: &mut BackupWriter<'_>, name: &str) -> Result<u16> {
        self.remove_snapshot()?;
        let (layout, written) = match self.db.postgres_databases() {
            None => (LAYOUT, self.snapshot_with_keys().and_then(|snapshot| writer.add_snapshot(&snapshot))),
            Some(databases) => (LAYOUT_OF_ROWS, self.export_postgres(databases, writer)),
        };
        let written = written.and_then(|()| writer.add_data_keys(&self.snapshot_path().join("erase"), name));

        // The snapshot holds copies of the data keys, so it is removed even if writing fails.
        written.and(self.remove_snapshot())?;
        Ok(layout)
    }

    /// Snapshots the database and data keys together. A draft replaced between two separate snapshots would be lost.
    fn snapshot_with_keys(&self) -> Result<PathBuf> {
        let snapshot = self.snapshot_path();
        let take = |keys: &Path| {
            self.snapshot_to(&snapshot).and_then(|()| data_keys::copy_kek_and_segments(keys, &snapshot.join("erase")))
        };
        match self.keys.data_keys.get() {
            Some(keys) => keys.run_while_locked(take)?,
            None => take(&self.path().with_file_name("erase"))?,
        }
        Ok(snapshot)
    }

    /// Adds the rows and files of a PostgreSQL snapshot, and writes its data keys to the snapshot directory.
    fn export_postgres(&self, databases: &Databases, writer: &mut BackupWriter<'_>) -> Result<()> {
        let snapshot = match self.keys.data_keys.get() {
            Some(keys) => keys.run_while_locked(|_| Snapshot::begin(databases))?,
            None => Snapshot::begin(databases)?,
        };

        let folder = self.snapshot_path();
        snapshot.write_data_keys(&folder.join("erase"))?;
        write_shared_files(&snapshot, &folder)?;

        rows::export_rows_to_files(&snapshot, |name, content| writer.add_row_file_to_pool(name, content))?;
        snapshot.end_and_check_lease()?;
        SHARED_FOLDERS.iter().try_for_each(|name| writer.add_folder(&folder.join(name), name))
    }

    /// Deletes the snapshot of an interrupted backup, because its copies of the data keys would survive later erasures.
    pub(crate) fn remove_leftover_backup_snapshot(&self) {
        if let Err(error) = self.remove_snapshot() {
            tracing::warn!(%error, "cannot remove the snapshot of an interrupted backup");
        }
    }

    fn remove_snapshot(&self) -> Result<()> {
        remove_folder(&self.snapshot_path())
    }

    /// The snapshot directory. It is next to the database, so that files can be hard-linked.
    fn snapshot_path(&self) -> PathBuf {
        self.path().with_extension("snapshot")
    }
}

/// Writes the snapshot's files that lie directly in one of the [`SHARED_FOLDERS`] below `folder`.
fn write_shared_files(snapshot: &Snapshot<'_>, folder: &Path) -> Result<()> {
    for file in snapshot.files() {
        let (path, content) = file?;
        let Some((parent, name)) = str::from_utf8(&path).ok().and_then(|path| path.split_once('/')) else { continue };
        if SHARED_FOLDERS.contains(&parent) && !name.contains('/') {
            create_private_folder(&folder.join(parent))?;
            write_synced(&folder.join(parent).join(name), &content)?;
        }
    }
    Ok(())
}

struct BackupWriter<'a> {
    directory: &'a Path,
    folder: PathBuf,
    is_selected: &'a dyn Fn(&str, &Path) -> bool,
    files: Vec<BackedUpFile>,
    new_bytes: u64,
}

impl BackupWriter<'_> {
    /// Adds each named folder, unless a backup of this `layout` has already read it from PostgreSQL.
    fn add_extra_folders(&mut self, folders: &[(&str, &Path)], layout: u16) -> Result<()> {
        for (name, folder) in folders {
            let was_read_from_postgres = layout != LAYOUT && SHARED_FOLDERS.contains(name);
            if !was_read_from_postgres {
                self.add_folder(folder, name)?;
            }
        }
        Ok(())
    }

    fn add_snapshot(&mut self, snapshot: &Path) -> Result<()> {
        self.add_folder(snapshot, "db")?;
        let has = |start: &str| self.files.iter().any(|file| file.name.starts_with(start));
        if !has("db/CURRENT") || !has("db/MANIFEST-") {
            return Err(StoreError::Inconsistent { what: "snapshot" });
        }
        Ok(())
    }

    /// Adds a file of rows to the pool, unless it is already there.
    fn add_row_file_to_pool(&mut self, name: String, content: &[u8]) -> Result<()> {
        let hash = cresset_protocol::hash::sha256(&[content]);
        let file = BackedUpFile { name, bytes: content.len() as u64, digest: hash, place: BackupFileLocation::Pool };
        let target = file.path(self.directory, &self.folder);
        if !hash_file(&target).is_ok_and(|existing| existing == file.digest) {
            let new = target.with_extension("new");
            write_synced(&new, content)?;
            fs::rename(&new, &target).map_err(StoreError::from_io(&target))?;
            self.new_bytes += file.bytes;
        }
        self.files.push(file);
        Ok(())
    }

    fn add_data_keys(&mut self, keys: &Path, backup: &str) -> Result<()> {
        if !keys.join(KEK).is_file() {
            return Ok(());
        }
        let (reference, written) = data_keys::update_shared_key_backup(self.directory, backup, keys)?;
        self.new_bytes += written;
        write_synced(&keys.join(data_keys::REFERENCE), reference.as_bytes())?;
        for name in [KEK, data_keys::REFERENCE] {
            let added = self.copy_to_folder(&keys.join(name), format!("erase/{name}"))?;
            self.files.push(added);
        }
        sync_folder(&self.folder.join("erase"))
    }

    fn add_folder(&mut self, from: &Path, name: &str) -> Result<()> {
        for (file, path) in list_files(from)? {
            // RocksDB writes its options again at every start, and they would be the largest part of a small backup.
            if file.starts_with("OPTIONS-") || !(self.is_selected)(name, &path) {
                continue;
            }

            let file = format!("{name}/{file}");
            let is_final = path.extension().is_some_and(|extension| extension == "sst" || extension == "blob");
            let added = if is_final { self.add_to_pool(&path, file)? } else { self.copy_to_folder(&path, file)? };
            self.files.push(added);
        }
        let folder = self.folder.join(name);
        if folder.exists() { sync_folder(&folder) } else { Ok(()) }
    }

    /// Adds an immutable file to the pool, unless it is already there.
    fn add_to_pool(&mut self, path: &Path, name: String) -> Result<BackedUpFile> {
        let bytes = fs::metadata(path).map_err(StoreError::from_io(path))?.len();
        let file = BackedUpFile { name, bytes, digest: hash_file(path)?, place: BackupFileLocation::Pool };
        let target = file.path(self.directory, &self.folder);
        // A file that an earlier backup left damaged is replaced.
        if hash_file(&target).is_ok_and(|existing| existing == file.digest) {
            return Ok(file);
        }

        self.new_bytes += bytes;
        let new = target.with_extension("new");
        if new.exists() {
            fs::remove_file(&new).map_err(StoreError::from_io(&new))?;
        }
        // Hard links fail across file systems.
        if fs::hard_link(path, &new).is_err() {
            copy_synced(path, &new)?;
        }
        fs::rename(&new, &target).map_err(StoreError::from_io(&target))?;
        Ok(file)
    }

    fn copy_to_folder(&mut self, path: &Path, name: String) -> Result<BackedUpFile> {
        let target = self.folder.join(&name);
        create_private_folder(target.parent().unwrap_or(&self.folder))?;
        copy_synced(path, &target)?;
        let bytes = fs::metadata(&target).map_err(StoreError::from_io(&target))?.len();
        self.new_bytes += bytes;
        Ok(BackedUpFile { name, bytes, digest: hash_file(&target)?, place: BackupFileLocation::Folder })
    }
}
