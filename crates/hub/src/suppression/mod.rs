//! The suppression list: keyed digests of erased values and withdrawn objects, which keep them from being published again.
//!
//! The list is stored in the database, for backups, and in the anti-rollback fence directory, so that a restore does not roll it
//! back. A backup directory has a copy as of its newest backup, for a restore on another machine.

mod corrections;
mod entry;
mod journal;
mod list;
mod matcher;
mod screening;
mod withdrawn;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::entry::{SuppressedContent, SuppressionEntry, object_entry_prefix, value_entry_name, version_entry_name};
use self::journal::SuppressionFile;
use self::list::SuppressionIndex;
use crate::catalog::{Catalog, Cursor};
use crate::error::ServiceError;
use crate::log::LocalLog;
use crate::tables::{self, RowChange, Table};

pub use journal::{copy_to_backups, count_entries_in_backups, merge_from_backups};
pub use matcher::SubjectValueMatcher;
pub(crate) use matcher::{SearchOutcome, SuppressionKey, has_embedded_document, limit_parsing};
pub(crate) use screening::ScreeningContext;
pub use screening::{SuppressionCause, SuppressionMatch, SuppressionScreener};
pub(crate) use withdrawn::build_pending_rows;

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
            journal.replace(list.entries()).unwrap_or_else(journal::log_copy_failure);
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
