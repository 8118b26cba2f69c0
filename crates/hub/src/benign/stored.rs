//! The rows with operators' entries and imported lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_interop::observable::Observable;
use cresset_interop::warninglist::WarningList;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::{Store, StoreError};

use super::entry::{BenignEntry, BenignEntryKind};
use crate::datasets::Dataset;
use crate::error::ServiceError;

const ENTRIES: &str = Dataset::BenignEntries.declaration().key;
/// Refusals of declared sites. Release 0.3.0 does not know their kind, and would lose every entry in the same row.
const REFUSALS: &str = "benign/entries-refused";
/// The digest of both rows: a gateway process reads it after every commit of the writer.
const REVISION: &str = "benign/revision";
/// Prefix of the files of lists, by their SHA-256.
const LIST: &str = Dataset::BenignLists.declaration().key;

/// Maximum number of entries. More values belong in a warning list.
const ENTRIES_MAX: usize = 10_000;
/// Bytes of all imported lists.
const LISTS_BYTES_MAX: usize = 256 << 20;

/// The name of a row and its new value; `None` deletes it.
type RowChange = (String, Option<Vec<u8>>);

#[derive(Clone, Default)]
pub(super) struct StoredBenignEntries {
    revision: Option<Vec<u8>>,
    /// In the order of their keys.
    pub(super) entries: Vec<BenignEntry>,
    /// The imported lists with their file sizes, by SHA-256.
    pub(super) lists: BTreeMap<String, (Arc<WarningList>, usize)>,
}

impl StoredBenignEntries {
    /// Loads the operators' entries and the imported lists. Lists that `known` has are not parsed again.
    pub(super) fn read(store: &Store, known: &Self) -> Result<Self, StoreError> {
        // Read the revision first, so that a concurrent change leaves it outdated and is picked up next time.
        let revision = store.cursors.cursor(REVISION)?;
        let entries = load_entries(store)?;

        // The entry of an imported list names its file by SHA-256.
        let mut lists = BTreeMap::new();
        for entry in &entries {
            let Some(sha256) = &entry.sha256 else { continue };
            if let Some(list) = known.get_or_load_list(store, sha256)? {
                lists.insert(sha256.clone(), list);
            } else {
                tracing::error!(list = entry.value, "cannot read an imported warning list; import it again");
            }
        }

        Ok(Self { revision, entries, lists })
    }

    /// An imported list with its size in bytes. `None` if its row is missing or damaged.
    fn get_or_load_list(&self, store: &Store, sha256: &str) -> Result<Option<(Arc<WarningList>, usize)>, StoreError> {
        if let Some(list) = self.lists.get(sha256) {
            return Ok(Some(list.clone()));
        }
        let Some(json) = store.cursors.cursor(&format!("{LIST}{sha256}"))? else { return Ok(None) };
        Ok(WarningList::parse(&json).ok().map(|list| (Arc::new(list), json.len())))
    }

    pub(super) fn is_current(&self, store: &Store) -> Result<bool, StoreError> {
        Ok(store.cursors.cursor(REVISION)? == self.revision)
    }

    pub(super) fn lists_in_force(&self, now: u64) -> impl Iterator<Item = Arc<WarningList>> {
        let entries = self.entries.iter().filter(move |entry| entry.is_in_force(now));
        entries.filter_map(|entry| Some(self.lists.get(entry.sha256.as_ref()?)?.0.clone()))
    }

    pub(super) fn values_in_force(&self, kind: BenignEntryKind, now: u64) -> Vec<Observable> {
        let entries = self.entries.iter().filter(|entry| entry.is_in_force(now) && entry.kind == kind);
        entries.map(|entry| Observable::read(&entry.value)).collect()
    }

    pub(super) fn trusted_objects_in_force(&self, now: u64) -> Vec<ObjectUuid> {
        let entries =
            self.entries.iter().filter(|entry| entry.is_in_force(now) && entry.kind == BenignEntryKind::Allowed);
        entries.filter_map(|entry| super::entry::parse_object(&entry.value)).collect()
    }

    /// Adds entries, each in place of an earlier one with its key.
    pub(super) fn upsert_entries(&mut self, entries: &[BenignEntry]) -> Result<(), ServiceError> {
        let all = self.entries.iter().chain(entries).map(|entry| (entry.key(), entry.clone()));
        let mut by_key = BTreeMap::new();
        by_key.extend(all);
        if by_key.len() > ENTRIES_MAX {
            return Err(ServiceError::usage_error(format!(
                "the benign-value list takes at most {ENTRIES_MAX} entries"
            ))
            .with_hint("write the values as a MISP warning list, and use `cresset blocklist benign import`"));
        }
        self.entries = by_key.into_values().collect();
        Ok(())
    }

    /// Saves the operators' allowlist entries, and deletes the imported lists that no entry names any more, all in
    /// one atomic write. `file` is the SHA-256 digest and JSON of a newly imported list. Fails without writing if
    /// the lists would be too large.
    pub(super) fn save_entries_and_prune_lists(
        &mut self,
        store: &Store,
        file: Option<(String, Vec<u8>)>,
    ) -> Result<(), ServiceError> {
        let mut rows = self.remove_unused_lists();
        self.check_total_list_size()?;

        // Refusals get a row of their own: release 0.3.0 cannot parse them, and would lose every entry beside them.
        let (refusals, others): (Vec<&BenignEntry>, Vec<&BenignEntry>) =
            self.entries.iter().partition(|entry| entry.kind == BenignEntryKind::Refused);
        let json = serde_json::to_vec(&others).map_err(ServiceError::internal)?;
        let refusals_json = serde_json::to_vec(&refusals).map_err(ServiceError::internal)?;

        // From this digest, other processes can tell that they must reload.
        self.revision = Some(NATIVE.digest(&[json.as_slice(), refusals_json.as_slice()]).to_vec());

        // Write the row of refusals only if there are some, or if an old row must be emptied.
        if !refusals.is_empty() || store.cursors.cursor(REFUSALS)?.is_some() {
            rows.push((REFUSALS.to_owned(), Some(refusals_json)));
        }
        rows.extend(file.map(|(sha256, json)| (format!("{LIST}{sha256}"), Some(json))));
        rows.extend([(ENTRIES.to_owned(), Some(json)), (REVISION.to_owned(), self.revision.clone())]);
        Ok(store.cursors.change_cursors(rows)?)
    }

    /// Removes the imported lists that no entry names, and returns the deletions of their rows.
    fn remove_unused_lists(&mut self) -> Vec<RowChange> {
        let named: BTreeSet<&String> = self.entries.iter().filter_map(|entry| entry.sha256.as_ref()).collect();
        let unused = self.lists.keys().filter(|sha256| !named.contains(sha256));
        let deletions = unused.map(|sha256| (format!("{LIST}{sha256}"), None)).collect();
        self.lists.retain(|sha256, _| named.contains(sha256));
        deletions
    }

    /// Fails if the imported lists together exceed [`LISTS_BYTES_MAX`].
    fn check_total_list_size(&self) -> Result<(), ServiceError> {
        if self.lists.values().map(|(_, bytes)| bytes).sum::<usize>() > LISTS_BYTES_MAX {
            let message = format!("the imported lists would exceed {} MiB", LISTS_BYTES_MAX >> 20);
            return Err(
                ServiceError::usage_error(message).with_hint("remove one with `cresset blocklist benign remove NAME`")
            );
        }
        Ok(())
    }
}

/// Loads all entries in the order of their keys. A damaged row is logged and skipped, so that the others still apply.
fn load_entries(store: &Store) -> Result<Vec<BenignEntry>, StoreError> {
    let mut entries = Vec::new();
    for name in [ENTRIES, REFUSALS] {
        let Some(row) = store.cursors.cursor(name)? else { continue };
        match serde_json::from_slice::<Vec<BenignEntry>>(&row) {
            Ok(row_entries) => entries.extend(row_entries),
            Err(error) => {
                tracing::error!(%error, "cannot read the entries of `cresset blocklist benign`; add them again")
            }
        }
    }
    entries.sort_by_cached_key(BenignEntry::key);
    Ok(entries)
}
