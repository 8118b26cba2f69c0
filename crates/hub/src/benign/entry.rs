//! Operators' entries in the guard, the allowlist that keeps benign values out of block lists, and how they are stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_interop::benign::is_checked;
use cresset_interop::observable::{Observable, strip_quotes};
use cresset_interop::warninglist::WarningList;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::{Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::error::ServiceError;
use crate::tables::{self, RowChange, Table};

const VALUE_BYTES_MAX: usize = 2_048;
const REASON_BYTES_MAX: usize = 500;

/// What an entry does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignEntryKind {
    /// Keeps a value out of block lists.
    Benign,
    /// Allows a value in block lists although it is known as benign, or the networks of the object with this UUID.
    Allowed,
    /// Keeps the values of an imported MISP warning list out of block lists.
    WarningList,
    /// Refuses declared sites. Its value is `hub/ID` for all sites of a hub, or `hub/ID SITE`.
    Refused,
}

/// An entry that an operator has added to the benign-value guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BenignEntry {
    /// The effect of the entry.
    pub kind: BenignEntryKind,
    /// The value in canonical form, or the name of the list.
    pub value: String,
    /// Why it was added.
    pub reason: String,
    /// Who added it.
    pub by: String,
    /// When, in POSIX seconds.
    pub added: u64,
    /// When it stops applying.
    pub expires: Option<u64>,
    /// The SHA-256 of a list's file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

impl BenignEntry {
    pub(super) fn is_in_force(&self, now: u64) -> bool {
        self.expires.is_none_or(|end| now < end)
    }

    /// The unique key. A value has at most one entry, benign or allowed, and so does a list name.
    pub(super) fn key(&self) -> (bool, String) {
        (self.kind == BenignEntryKind::WarningList, self.value.clone())
    }
}

/// Who adds entries, why, and for how long.
#[derive(Clone, Debug)]
pub struct BenignEntryOptions {
    /// The operator.
    pub by: String,
    pub reason: String,
    /// Seconds until the entries expire.
    pub lifetime_s: Option<u64>,
}

impl BenignEntryOptions {
    pub(super) fn build_entry(
        &self,
        kind: BenignEntryKind,
        value: String,
        now: u64,
    ) -> Result<BenignEntry, ServiceError> {
        let reason = self.reason.trim();
        if reason.is_empty() || reason.len() > REASON_BYTES_MAX || reason.contains(char::is_control) {
            return Err(ServiceError::usage_error(format!(
                "the reason must be one line of 1 to {REASON_BYTES_MAX} bytes"
            )));
        }
        if self.lifetime_s == Some(0) {
            return Err(
                ServiceError::usage_error("the entry would expire at once").with_hint("give a duration such as 90d")
            );
        }

        let expires = self.lifetime_s.map(|seconds| now.saturating_add(seconds));
        let reason = reason.to_owned();
        Ok(BenignEntry { kind, value, reason, by: self.by.clone(), added: now, expires, sha256: None })
    }
}

/// The object that an entry names. Without hyphens, the text is an MD5 hash.
pub(super) fn parse_object(text: &str) -> Option<ObjectUuid> {
    if text.contains('-') { ObjectUuid::parse_hyphenated(text).ok() } else { None }
}

/// Parses an entry's value. Drops a port, because block lists have none, and the `*.` of a wildcard.
pub fn parse_value(text: &str) -> Result<Observable, ServiceError> {
    if text.len() > VALUE_BYTES_MAX {
        return Err(ServiceError::usage_error(format!("a value has more than {VALUE_BYTES_MAX} bytes")));
    }
    match Observable::read(strip_quotes(text).trim_start_matches("*.")) {
        Observable::Service(host, _) => Ok(host.into()),
        value if is_checked(&value) => Ok(value),
        _ => Err(ServiceError::usage_error(format!(
            "`{}` is not an address, network, domain, URL, e-mail address or hash",
            text.escape_debug()
        ))),
    }
}

/// Maximum number of entries. More values belong in a warning list.
const ENTRIES_MAX: usize = 10_000;
/// Bytes of all imported lists.
const LISTS_BYTES_MAX: usize = 256 << 20;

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
        let revision = Table::BenignRevision.open(store).get("")?;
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
        let Some(json) = Table::BenignLists.open(store).get(sha256)? else { return Ok(None) };
        Ok(WarningList::parse(&json).ok().map(|list| (Arc::new(list), json.len())))
    }

    pub(super) fn is_current(&self, store: &Store) -> Result<bool, StoreError> {
        Ok(Table::BenignRevision.open(store).get("")? == self.revision)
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
        entries.filter_map(|entry| parse_object(&entry.value)).collect()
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
        if self.lists.values().map(|(_, bytes)| bytes).sum::<usize>() > LISTS_BYTES_MAX {
            let message = format!("the imported lists would exceed {} MiB", LISTS_BYTES_MAX >> 20);
            return Err(
                ServiceError::usage_error(message).with_hint("remove one with `cresset blocklist benign remove NAME`")
            );
        }

        // Refusals get a row of their own: release 0.3.0 cannot parse them, and would lose every entry beside them.
        let (refusals, others): (Vec<&BenignEntry>, Vec<&BenignEntry>) =
            self.entries.iter().partition(|entry| entry.kind == BenignEntryKind::Refused);
        let json = serde_json::to_vec(&others).map_err(ServiceError::internal)?;
        let refusals_json = serde_json::to_vec(&refusals).map_err(ServiceError::internal)?;

        // From this digest, other processes can tell that they must reload.
        self.revision = Some(NATIVE.digest(&[json.as_slice(), refusals_json.as_slice()]).to_vec());

        // Write the row of refusals only if there are some, or if an old row must be emptied.
        if !refusals.is_empty() || Table::BenignRefusals.open(store).contains("")? {
            rows.push(Table::BenignRefusals.change("", Some(refusals_json)));
        }
        rows.extend(file.map(|(sha256, json)| Table::BenignLists.change(sha256, Some(json))));
        rows.extend([
            Table::BenignEntries.change("", Some(json)),
            Table::BenignRevision.change("", self.revision.clone()),
        ]);
        Ok(tables::commit(store, rows)?)
    }

    /// Removes the imported lists that no entry names, and returns the deletions of their rows.
    fn remove_unused_lists(&mut self) -> Vec<RowChange> {
        let named: BTreeSet<&String> = self.entries.iter().filter_map(|entry| entry.sha256.as_ref()).collect();
        let unused = self.lists.keys().filter(|sha256| !named.contains(sha256));
        let deletions = unused.map(|sha256| Table::BenignLists.removal(sha256)).collect();
        self.lists.retain(|sha256, _| named.contains(sha256));
        deletions
    }
}

/// Loads all entries in the order of their keys. A damaged row is logged and skipped, so that the others still apply.
fn load_entries(store: &Store) -> Result<Vec<BenignEntry>, StoreError> {
    let mut entries = Vec::new();
    for table in [Table::BenignEntries, Table::BenignRefusals] {
        let Some(row) = table.open(store).get("")? else { continue };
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
