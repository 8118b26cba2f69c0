//! Stores saved searches, one row each. Rows are encrypted, because they show what people investigate.

use std::collections::BTreeSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AccountId, TimePosition};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::search::{SearchRequest, decode_position, encode_position};

/// Maximum number of saved searches of an account. All of them run when it opens the inbox.
pub(super) const SAVED_MAX: usize = 50;
/// How many read hits are remembered one by one. Everything older counts as read.
pub(super) const READ_HITS_MAX: usize = 100;

/// Keeps a change from bringing back a row that is being deleted or erased.
static CHANGES: Mutex<()> = Mutex::new(());

pub(super) struct SavedSearchStore(TableRows);

/// The right to change rows.
pub(super) struct RowWriter<'s> {
    rows: &'s TableRows,
    _lock: MutexGuard<'static, ()>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSearch {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) search: SearchRequest,
    pub(super) include_red: bool,
    /// Whether it found only prefixes when it was saved. It goes on matching as it did then.
    pub(super) as_prefixes: bool,
    pub(super) saved_at: u64,
    /// The encoded positions of the latest hits that were read. A single time would not do: an object can become visible after
    /// later ones were read, when its embargo ends or the account gets more rights.
    pub(super) read: BTreeSet<String>,
    /// The encoded position of the latest hit that was dropped from `read`.
    pub(super) read_through: Option<String>,
}

impl StoredSearch {
    /// The position at and before which nothing is new.
    pub(super) fn unread_lower_bound(&self) -> TimePosition {
        let saved = TimePosition { stored: UnixSeconds(self.saved_at), uuid: ObjectUuid([0; 16]) };
        self.read_through.as_deref().and_then(decode_position).map_or(saved, |through| through.max(saved))
    }

    pub(super) fn mark_read(&mut self, positions: impl IntoIterator<Item = TimePosition>) {
        // Encoded positions sort as positions do.
        self.read.extend(positions.into_iter().map(encode_position));
        while self.read.len() > READ_HITS_MAX {
            self.read_through = self.read.pop_first().max(self.read_through.take());
        }
    }
}

impl SavedSearchStore {
    pub(super) fn new(context: &GatewayContext) -> Self {
        Self(context.storage.open(Table::SavedSearches))
    }

    /// An account's searches, the oldest first.
    pub(super) fn load_all(&self, account: &AccountId) -> Result<Vec<StoredSearch>, StoreError> {
        let rows = self.0.read_range(format!("{account}/"), "", SAVED_MAX)?;
        let mut all =
            Vec::from_iter(rows.iter().filter_map(|(_, row)| serde_json::from_slice::<StoredSearch>(row).ok()));
        all.sort_by_key(|stored| stored.saved_at);
        Ok(all)
    }

    pub(super) fn get(&self, account: &AccountId, id: &str) -> Result<Option<StoredSearch>, StoreError> {
        Ok(self.load_all(account)?.into_iter().find(|stored| stored.id == id))
    }

    pub(super) fn lock_for_writing(&self) -> RowWriter<'_> {
        RowWriter { rows: &self.0, _lock: CHANGES.lock() }
    }

    /// Visits the searches that have a data subject's value, and deletes those that `visit` chooses.
    pub(super) fn visit_matches_and_erase_chosen(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let writer = self.lock_for_writing();
        for name in self.0.list_names("")? {
            let has_value = self.0.get(&name)?.is_some_and(|row| needle.is_in_document(&row));
            if has_value && visit(SubjectDataItem::new("saved search", &name, None))? {
                writer.rows.commit(name, None)?;
            }
        }
        Ok(())
    }
}

impl RowWriter<'_> {
    pub(super) fn put(&self, account: &AccountId, stored: &StoredSearch) -> Result<(), StoreError> {
        self.rows.commit_json(format!("{account}/{}", stored.id), stored)
    }

    pub(super) fn delete(&self, account: &AccountId, stored: &StoredSearch) -> Result<(), StoreError> {
        self.rows.commit(format!("{account}/{}", stored.id), None)
    }
}
