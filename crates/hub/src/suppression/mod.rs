//! The suppression list: keyed digests of erased values and withdrawn objects, which keep them from being published again.
//!
//! The list is stored in the database, for backups, and in the anti-rollback fence directory, which a restore does not touch. A
//! backup directory has a copy too, for a restore on another machine. All backups share it, so restoring an older one loses no entries.

mod corrections;
mod entry;
mod list;
mod matcher;
mod screening;
mod withdrawn;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::{Store, StoreError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::entry::{SuppressedContent, SuppressionEntry, object_entry_prefix, value_entry_name, version_entry_name};
use self::list::SuppressionIndex;
use crate::catalog::{Catalog, Cursor};
use crate::error::ServiceError;
use crate::log::LocalLog;
use crate::state::data_dir::{DataDirError, create_private_directory, write_atomically};
use crate::tables::{self, RowChange, Table};

pub use matcher::SubjectValueMatcher;
pub(crate) use matcher::{SearchOutcome, SuppressionKey, has_embedded_document, limit_parsing};
pub(crate) use screening::ScreeningContext;
pub use screening::{SuppressionCause, SuppressionMatch, SuppressionScreener};
pub(crate) use withdrawn::build_pending_rows;

const FILE: &str = "suppressed.cbor";

/// Remembers what must not be published again. Every method blocks.
pub struct SuppressionService {
    log: Arc<LocalLog>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) key: SuppressionKey,
    list: RwLock<SuppressionIndex>,
    /// Locked while entries are changed.
    journal: Mutex<SuppressionFile>,
    /// Whether versions may have been withdrawn that have no entry yet.
    has_pending: AtomicBool,
    /// Held while the entries of versions are changed. It has the position up to which new versions were compared with them.
    catching_up: Mutex<Option<Cursor>>,
    /// Notified when a refused version is stricter than the one that is served.
    pub(crate) outdated: Notify,
}

impl SuppressionService {
    /// An empty list, until it is [loaded](Self::load_and_reconcile).
    pub(crate) fn new(log: Arc<LocalLog>, catalog: Arc<Catalog>, key: SuppressionKey, fence_dir: &Path) -> Self {
        Self {
            log,
            catalog,
            list: RwLock::new(SuppressionIndex::new(key.clone())),
            key,
            journal: Mutex::new(SuppressionFile::new(fence_dir)),
            has_pending: AtomicBool::new(true),
            catching_up: Mutex::new(None),
            outdated: Notify::new(),
        }
    }

    /// Reads both copies of the list, in the database and in the journal file, and merges each into the other.
    pub(crate) fn load_and_reconcile(&self) -> Result<(), StoreError> {
        let journal = self.journal.lock();
        let mut list = self.list.write();

        let rows = Table::Suppressions.open(&self.catalog.store).read_range("", "", usize::MAX)?;
        list.extend(rows.into_iter().filter_map(|(_, row)| minicbor::decode(&row).ok()));

        let (journal_entries, is_intact) = journal.read();
        let is_current =
            |entry: &SuppressionEntry| list.get(&entry.name).is_some_and(|known| known.changed == entry.changed);
        let copies_agree =
            is_intact && journal_entries.len() == list.entries().len() && journal_entries.iter().all(is_current);

        self.restore_lost_entries(&mut list, journal_entries)?;
        if !copies_agree {
            journal.replace(list.entries()).unwrap_or_else(log_copy_failure);
        }
        Ok(())
    }

    /// Stores the entries that are newer in the journal. They were lost when the database was restored from a backup.
    fn restore_lost_entries(
        &self,
        list: &mut SuppressionIndex,
        mut entries: Vec<SuppressionEntry>,
    ) -> Result<(), StoreError> {
        entries.retain(|entry| list.get(&entry.name).is_none_or(|known| known.changed < entry.changed));
        if entries.is_empty() {
            return Ok(());
        }

        // The restored database may hold values that were erased after its backup.
        if entries.iter().any(|entry| matches!(entry.content, SuppressedContent::Erased(_))) {
            Table::RestoredValues.open(&self.catalog.store).set("", &[1])?;
        }

        entries.sort_by_key(|entry| entry.changed);
        tables::commit(&self.catalog.store, entries.iter().map(encode_row))?;
        list.extend(entries);
        Ok(())
    }

    pub(crate) fn suppress_value(&self, value: &str, is_erased: bool) -> Result<(), ServiceError> {
        let spellings = matcher::derive_spellings(&self.key, value)?;
        let Some(name) = spellings.first().map(|canonical| value_entry_name(canonical.digest)) else { return Ok(()) };
        let content =
            if is_erased { SuppressedContent::Erased(spellings) } else { SuppressedContent::Corrected(spellings) };

        let is_known = |known: &SuppressionEntry| {
            known.content == content || (!is_erased && matches!(known.content, SuppressedContent::Erased(_)))
        };
        if self.list.read().get(&name).is_some_and(is_known) {
            return Ok(());
        }
        Ok(self.store_entries_and_evict(vec![(name, content)])?)
    }

    /// Lets an erased or corrected value be published again; `false` if it is not on the list.
    pub fn allow_value(&self, value: &str) -> Result<bool, ServiceError> {
        let spellings = matcher::derive_spellings(&self.key, value)?;
        let Some(canonical) = spellings.first() else { return Ok(false) };
        Ok(self.lift_suppressions_with_prefix(&value_entry_name(canonical.digest))?)
    }

    /// Lets the content of an object's withdrawn versions be published again; `false` if none is on the list.
    pub fn allow_object(&self, object: &ObjectUuid) -> Result<bool, StoreError> {
        self.record_pending_withdrawals_and_corrections()?;
        let _only_one = self.catching_up.lock();
        self.lift_suppressions_with_prefix(&object_entry_prefix(object))
    }

    pub(crate) fn is_republication_allowed(&self, object: &ObjectUuid, version: ObjectVersion) -> bool {
        let name = version_entry_name(object, version);
        self.list.read().get(&name).is_some_and(|entry| entry.content == SuppressedContent::Allowed)
    }

    pub(crate) fn erased_values(&self) -> Arc<SubjectValueMatcher> {
        self.list.read().erased.clone()
    }

    pub(crate) fn suppressed_values(&self) -> Arc<SubjectValueMatcher> {
        self.list.read().values.clone()
    }

    fn lift_suppressions_with_prefix(&self, prefix: &str) -> Result<bool, StoreError> {
        let allowed = |entry: &SuppressionEntry| (entry.name.clone(), SuppressedContent::Allowed);
        let changes: Vec<_> = self.list.read().entries_with_prefix(prefix).map(allowed).collect();
        let is_listed = !changes.is_empty();
        self.store_entries_and_evict(changes).map(|()| is_listed)
    }

    /// Stores entries, and evicts as many as it takes for the list to fit.
    fn store_entries_and_evict(&self, mut changes: Vec<(String, SuppressedContent)>) -> Result<(), StoreError> {
        let journal = self.journal.lock();
        while !changes.is_empty() {
            let entries: Vec<_> =
                changes.into_iter().map(|(name, content)| self.build_dated_entry(name, content)).collect();
            tables::commit(&self.catalog.store, entries.iter().map(encode_row))?;
            journal.append(&entries);

            let mut list = self.list.write();
            list.extend(entries);
            changes = list.select_evictions().into_iter().map(|name| (name, SuppressedContent::Evicted)).collect();
            if !changes.is_empty() {
                tracing::warn!(versions = changes.len(), "the suppression list is full and forgets withdrawn versions");
            }
        }
        Ok(())
    }

    /// Builds an entry that is dated now, or later if that is needed to outrank the one that it replaces.
    fn build_dated_entry(&self, name: String, content: SuppressedContent) -> SuppressionEntry {
        let after_last = self.list.read().get(&name).map_or(0, |known| known.changed.saturating_add(1));
        SuppressionEntry { name, changed: after_last.max(self.log.now().0), content }
    }
}

fn encode_row(entry: &SuppressionEntry) -> RowChange {
    Table::Suppressions.cbor_row(&entry.name, entry)
}

/// An append-only file of entries. It is only a second copy, so errors are logged and not fatal.
struct SuppressionFile(PathBuf);

impl SuppressionFile {
    fn new(directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    fn path(&self) -> PathBuf {
        self.0.join(FILE)
    }

    /// Returns the entries up to the first damaged one, and whether the file is intact.
    fn read(&self) -> (Vec<SuppressionEntry>, bool) {
        let bytes = match fs::read(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                tracing::warn!(%error, path = %self.path().display(), "cannot read a copy of the suppression list");
                return (Vec::new(), false);
            }
        };

        let mut decoder = minicbor::Decoder::new(&bytes);
        let mut entries = Vec::new();
        while decoder.position() < bytes.len() {
            let Ok(entry) = decoder.decode() else {
                tracing::warn!(path = %self.path().display(), "a copy of the suppression list is cut short or damaged");
                return (entries, false);
            };
            entries.push(entry);
        }
        (entries, true)
    }

    fn append(&self, entries: &[SuppressionEntry]) {
        let append = || {
            create_private_directory(&self.0).map_err(io::Error::other)?;
            let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(self.path())?;
            let length = file.metadata()?.len();
            // Truncate after a failed write, because a partial entry would hide all later ones.
            file.write_all(&encode(entries)).inspect_err(|_| drop(file.set_len(length)))?;
            file.sync_all().and_then(|()| File::open(&self.0)?.sync_all())
        };
        append().unwrap_or_else(log_copy_failure);
    }

    fn replace(&self, entries: &[SuppressionEntry]) -> Result<(), DataDirError> {
        create_private_directory(&self.0).and_then(|()| write_atomically(&self.path(), &encode(entries)))
    }
}

fn encode(entries: &[SuppressionEntry]) -> Vec<u8> {
    entries.iter().map(codec::encode).collect::<Vec<_>>().concat()
}

fn log_copy_failure(error: impl std::fmt::Display) {
    tracing::warn!(%error, "cannot copy the suppression list; until the next start, a restore would lose its latest entries");
}

/// Writes the list of a store into a backup directory, unless it is empty.
pub fn copy_to_backups(store: &Store, directory: &Path) -> Result<(), ServiceError> {
    let rows = Table::Suppressions.open(store).read_range("", "", usize::MAX)?;
    let entries = rows.iter().filter_map(|(_, row)| minicbor::decode(row).ok()).collect();
    merge_entries(&SuppressionFile::new(directory), entries).map_err(ServiceError::internal)
}

/// Merges a backup directory's list into the copy in the anti-rollback fence directory, which the hub reads at its next start. If
/// the list is damaged, the entries before the damage are still added.
pub fn merge_from_backups(directory: &Path, fence_dir: &Path) -> Result<(), DataDirError> {
    let (entries, _) = SuppressionFile::new(directory).read();
    merge_entries(&SuppressionFile::new(fence_dir), entries)?;
    count_entries_in_backups(directory).map(drop)
}

/// Counts the entries of a backup directory's list. Fails if it cannot be read to its end.
pub fn count_entries_in_backups(directory: &Path) -> Result<usize, DataDirError> {
    let copy = SuppressionFile::new(directory);
    let (entries, is_intact) = copy.read();
    if is_intact {
        Ok(entries.len())
    } else {
        Err(DataDirError::Damaged { path: copy.path(), what: "a suppression list" })
    }
}

/// Merges entries into a journal, keeping the newer of two with the same name.
fn merge_entries(journal: &SuppressionFile, mut entries: Vec<SuppressionEntry>) -> Result<(), DataDirError> {
    if entries.is_empty() {
        return Ok(());
    }
    entries.extend(journal.read().0);
    entries.sort_by(|one, other| one.name.cmp(&other.name).then(other.changed.cmp(&one.changed)));
    entries.dedup_by(|older, newer| older.name == newer.name);
    journal.replace(&entries)
}
