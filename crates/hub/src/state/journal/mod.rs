//! The journal: a second copy of the rows and files that hold restrictions. It is kept in the anti-rollback fence directory and
//! in each backup directory, to survive a restore.
//!
//! Features do not call it. It observes writes to the tables that are declared as journaled and to `FILES`, and gives each
//! change a revision, which it also stores in the database. At the start, an entry with a higher revision than the database's is a
//! change that a restore has undone, and is written back before any service reads it (`protocol-spec/08-storage.md`, 8.12).

mod clients;
pub mod horizon;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cresset_crypto::at_rest::DataKey;
use cresset_network::transport::Clock;
use cresset_protocol::codec;
use cresset_protocol::domain::AT_REST;
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::{Store, StoreError};
use data_encoding::HEXLOWER;
use minicbor::bytes::ByteVec;
use parking_lot::Mutex;
use thiserror::Error;

use self::clients::{ClientRecord, REVISIONS_PER_SECOND};
use self::horizon::{
    FILES, JournalDirectory, JournalMirror, SealedEntry, entry_id_for_file_path, is_journaled_item, newest_leaf_time,
};
use super::folder::{DataDirError, StateDirectory, create_private_directory};
use crate::tables::{JOURNALED_PREFIXES, RowChange, Table};

pub use horizon::{back_up, is_journal_current_and_intact, list_backup_revisions, mark_outdated, merge_from_backup};

/// Why the journal cannot be read or written.
#[derive(Debug, Error)]
pub enum JournalError {
    #[error(transparent)]
    File(#[from] DataDirError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(crate) struct Journal {
    directory: JournalDirectory,
    mirror: JournalMirror,
    clients: ClientRecord,
    key: DataKey,
    /// The folders of [`FILES`], by name.
    folders: BTreeMap<&'static str, StateDirectory>,
    clock: Clock,
    /// The highest revision so far. Locked while an entry is written.
    revision: Mutex<u64>,
}

struct DecryptedJournalEntry {
    revision: u64,
    item: String,
    /// `None` if the item was deleted.
    value: Option<Vec<u8>>,
}

impl Journal {
    /// Creates the journal without reading it. Its encryption key is derived from `secret`.
    pub(crate) fn new(
        fence_dir: &Path,
        secret: &DataKey,
        folders: BTreeMap<&'static str, StateDirectory>,
        clock: Clock,
    ) -> Result<Self, DataDirError> {
        let derive_key =
            |purpose: &[u8]| DataKey::from_secret_bytes(&AT_REST.digest(&[purpose, secret.secret_bytes()]));
        let mirror = JournalMirror::start(fence_dir, clock.clone())?;
        Ok(Self {
            directory: JournalDirectory::from_parent(fence_dir),
            mirror,
            clients: ClientRecord::new(fence_dir, derive_key(b"client record key")?),
            key: derive_key(b"journal key")?,
            folders,
            clock,
            revision: Mutex::new(0),
        })
    }

    /// Writes back what a restore has undone, adds what the journal lacks, and records every change from now on. Returns whether
    /// anything was written back.
    pub(crate) fn reconcile_and_observe_store(self, store: &Arc<Store>) -> Result<bool, JournalError> {
        let (current, is_changed) = self.replay(store)?;
        self.clients.replay(store, newest_leaf_time(store).map_or(0, first_revision_at))?;

        // A hub must start on a full disk.
        if let Err(error) = self.add_missing_entries(store, &current) {
            self.mark_incomplete_and_log(&error);
        }
        self.copy_to_backups(store, None);

        self.observe_writes(store);
        Ok(is_changed)
    }

    /// Records every later write to a file or row that the journal covers.
    fn observe_writes(self, store: &Arc<Store>) {
        let journal = Arc::new(self);
        for (&name, folder) in &journal.folders {
            journal.observe_folder_writes(store, name, folder);
        }

        // The store owns the journal, so both close together.
        let owner = Arc::downgrade(store);
        store.cursors.on_change(move |changes| {
            if let Some(store) = owner.upgrade() {
                changes.iter().for_each(|(row, _)| journal.record_change(&store, row));
                journal.record_client_changes(&store, changes);
            }
        });
    }

    /// Records every later write to a journaled file in `folder`.
    fn observe_folder_writes(self: &Arc<Self>, store: &Arc<Store>, name: &'static str, folder: &StateDirectory) {
        // The observer holds weak references, or the journal and its folders would keep each other alive.
        let journal = Arc::downgrade(self);
        let store = Arc::downgrade(store);
        folder.register_write_observer(move |file| {
            if let Some(journal) = journal.upgrade()
                && let Some(store) = store.upgrade()
            {
                journal.record_change(&store, &format!("{name}/{file}"));
            }
        });
    }

    /// Puts back the changes that restoring an old backup has undone, such as a withdrawal. The journal is a second
    /// copy of such items, kept outside the database. Each change has a revision number, and an entry is written
    /// back if its number is above the database's. Returns which entries are up to date, and whether anything
    /// changed.
    fn replay(&self, store: &Store) -> Result<(BTreeSet<String>, bool), JournalError> {
        let revisions = load_revisions(store)?;

        // A database without any revisions was last used by older software without the journal. Entries from before
        // its newest log entry are then outdated.
        let unjournaled_until = match newest_leaf_time(store) {
            Some(time) if revisions.is_empty() => first_revision_at(time),
            _ => 0,
        };

        // Track the highest revision on either side, so that new changes are numbered above it.
        let mut highest = self.revision.lock();
        *highest = revisions.values().copied().max().unwrap_or(0);

        // Compare each entry with the database's revision of its item, and collect the rows to write back.
        let mut current = BTreeSet::new();
        let mut rows = Vec::new();
        for id in self.directory.list_entry_ids()? {
            let entry = match self.decrypt_entry(&id) {
                Ok(entry) => entry,
                Err(error) => {
                    tracing::error!(%error, "skipped an unreadable journal entry; after a restore, repeat your latest operator actions");
                    continue;
                }
            };
            if entry.revision < unjournaled_until {
                self.directory.remove(&id)?;
                continue;
            }
            *highest = entry.revision.max(*highest);

            let stored_revision = revisions.get(&entry.item).copied().unwrap_or(0);
            current.extend(self.replay_entry(store, entry, stored_revision, &mut rows)?);
        }

        // Even a restored file adds a row, for its revision, so no rows means no change.
        let is_changed = !rows.is_empty();
        if is_changed {
            store.cursors.change_cursors(rows)?;
            tracing::warn!("the database is older than the journal; later operator actions are in force again");
        }
        Ok((current, is_changed))
    }

    /// Writes an entry back if it is newer than the database: to its file, or into `rows`. Returns its item if the
    /// entry is up to date.
    fn replay_entry(
        &self,
        store: &Store,
        entry: DecryptedJournalEntry,
        stored_revision: u64,
        rows: &mut Vec<(String, Option<Vec<u8>>)>,
    ) -> Result<Option<String>, JournalError> {
        let DecryptedJournalEntry { revision, item, value } = entry;
        let stored = self.read_item(store, &item)?;
        if revision > stored_revision && stored != value {
            rows.push(Table::JournalRevisions.change(&item, Some(revision.to_be_bytes().to_vec())));
            match self.locate_file(&item) {
                Some((folder, name)) => write_or_remove_file(folder, name, value)?,
                None => rows.push((item.clone(), value)),
            }
            return Ok(Some(item));
        }

        // If an item vanished without a write, the database is damaged, so keep the journal's copy.
        let is_current = revision == stored_revision && (stored == value || stored.is_none());
        Ok(is_current.then_some(item))
    }

    /// Writes an entry for each item not in `current`, as needed after an upgrade, a failover, a crash or the loss of the journal.
    fn add_missing_entries(&self, store: &Store, current: &BTreeSet<String>) -> Result<(), JournalError> {
        let mut items: BTreeSet<String> = load_revisions(store)?.into_keys().collect();
        for prefix in JOURNALED_PREFIXES.iter() {
            items.extend(store.cursors.cursor_names(prefix)?.iter().map(|name| format!("{prefix}{name}")));
        }
        for path in FILES {
            if let Some((folder, name)) = self.locate_file(path)
                && folder.has_file(name)?
            {
                items.insert(path.to_owned());
            }
        }

        items.difference(current).try_for_each(|item| self.write_entry(store, item))?;
        Ok(self.directory.set_completeness_marker(true)?)
    }

    /// Journals a write. An error does not fail that write, because a restriction must not depend on a second disk.
    fn record_change(&self, store: &Store, item: &str) {
        if !is_journaled_item(item) {
            return;
        }
        if let Err(error) = self.write_entry(store, item) {
            self.mark_incomplete_and_log(&error);
        }
        self.copy_to_backups(store, Some(self.entry_id(item)));
    }

    fn record_client_changes(&self, store: &Store, changes: &[RowChange]) {
        match self.clients.append(store, changes, first_revision_at((self.clock)())) {
            Ok(true) => self.mirror.note_client_changes(),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot add to the client record; after a restore, clients may keep what has ended");
            }
        }
    }

    fn copy_to_backups(&self, store: &Store, entry_id: Option<String>) {
        // One change at a time, so that each waits for its own copies.
        let _turn = self.revision.lock();
        match Table::AttachmentBackups.open(store).list_names("") {
            Ok(directories) => self.mirror.copy_and_wait(directories, entry_id),
            Err(error) => self.mark_incomplete_and_log(&error.into()),
        }
    }

    /// Copies an item to the journal. It is read under the lock, so that the last of several concurrent writes wins.
    fn write_entry(&self, store: &Store, item: &str) -> Result<(), JournalError> {
        let mut revision = self.revision.lock();
        *revision = revision.saturating_add(1).max(first_revision_at((self.clock)()));

        let plaintext = codec::encode(&(item, Vec::from_iter(self.read_item(store, item)?.map(ByteVec::from))));
        let ciphertext = self.key.encrypt(&revision.to_be_bytes(), &plaintext).map_err(DataDirError::from)?;

        let id = self.entry_id(item);
        if let Err(error) = self.directory.write(&id, &SealedEntry { revision: *revision, ciphertext }) {
            // The outdated entry could replace a newer file after a restore. If this fails too, the first error is the cause.
            let _ = self.directory.remove(&id);
            return Err(error.into());
        }

        Ok(Table::JournalRevisions.open(store).set_number(item, *revision)?)
    }

    fn mark_incomplete_and_log(&self, error: &JournalError) {
        let is_marked = self.directory.set_completeness_marker(false).is_ok();
        tracing::error!(%error, is_marked, "cannot update the journal; until the next start, a restore may undo the latest operator actions");
    }

    fn decrypt_entry(&self, id: &str) -> Result<DecryptedJournalEntry, DataDirError> {
        let SealedEntry { revision, ciphertext } = self.directory.read(id)?;
        let plaintext = self.key.decrypt(&revision.to_be_bytes(), &ciphertext).ok();
        let entry = plaintext.and_then(|plaintext| minicbor::decode::<(String, Vec<ByteVec>)>(&plaintext).ok());

        let damaged = || DataDirError::Damaged { path: self.directory.path(id), what: "an entry for this hub's key" };
        let (item, mut value) = entry.ok_or_else(damaged)?;
        Ok(DecryptedJournalEntry { revision, item, value: value.pop().map(Vec::from) })
    }

    fn read_item(&self, store: &Store, item: &str) -> Result<Option<Vec<u8>>, JournalError> {
        Ok(match self.locate_file(item) {
            Some((folder, name)) => folder.read_optional(name, cresset_provenance::postgres::FILE_BYTES_MAX)?,
            None => store.cursors.cursor(item)?,
        })
    }

    fn locate_file<'i>(&self, item: &'i str) -> Option<(&StateDirectory, &'i str)> {
        let (folder, name) = item.split_once('/')?;
        Some((self.folders.get(folder)?, name))
    }

    fn entry_id(&self, item: &str) -> String {
        match self.locate_file(item) {
            Some(_) => entry_id_for_file_path(item),
            None => HEXLOWER.encode(&AT_REST.digest(&[b"journal row", item.as_bytes()])),
        }
    }
}

const fn first_revision_at(time: UnixSeconds) -> u64 {
    time.0.saturating_mul(REVISIONS_PER_SECOND)
}

fn write_or_remove_file(folder: &StateDirectory, name: &str, content: Option<Vec<u8>>) -> Result<(), DataDirError> {
    let Some(bytes) = content else { return folder.remove(name) };
    create_private_directory(folder.directory())?;
    folder.write(name, &bytes)
}

fn load_revisions(store: &Store) -> Result<BTreeMap<String, u64>, StoreError> {
    let rows = Table::JournalRevisions.open(store).read_range("", "", usize::MAX)?.into_iter();
    Ok(rows.filter_map(|(item, bytes)| Some((item, u64::from_be_bytes(bytes.try_into().ok()?)))).collect())
}
