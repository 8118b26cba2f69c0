//! Owners, notes and read marks of work items. They are stored encrypted, and never leave the hub.

use cresset_gateway::GatewayContext;
use cresset_gateway::work::UNREAD_AGE_MAX_S;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::{Table, TableRows};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// What the staff have added to one item.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Handover {
    /// The owner's user number.
    pub(super) owner: Option<u32>,
    pub(super) notes: Vec<StoredNote>,
    pub(super) changed: u64,
    /// Since when the item has been gone or closed, as far as the sweep has seen.
    pub(super) ended: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredNote {
    pub(super) by: u32,
    pub(super) at: u64,
    pub(super) text: String,
    /// Whether its author saw the item as TLP:RED. The note stays so, whatever becomes of the item.
    pub(super) is_red: bool,
}

#[derive(Serialize, Deserialize)]
struct ReadMark {
    revision: u64,
    at: u64,
}

/// The rows of [`Table::WorkNotes`]. All calls block.
pub struct HandoverStore {
    /// By item.
    handovers: TableRows,
    /// By `account/item`.
    marks: TableRows,
    /// Held between reading and writing a handover, so that neither a note nor an erasure is lost.
    writing: Mutex<()>,
}

impl HandoverStore {
    pub(super) fn new(context: &GatewayContext) -> Self {
        let rows = context.storage.open(Table::WorkNotes);
        Self { handovers: rows.with_prefix("item/"), marks: rows.with_prefix("read/"), writing: Mutex::default() }
    }

    pub(super) fn list_ids(&self) -> Result<Vec<String>, ServiceError> {
        Ok(self.handovers.list_names("")?)
    }

    pub(super) fn load(&self, id: &str) -> Result<Handover, ServiceError> {
        Ok(self.handovers.get_json(id)?.unwrap_or_default())
    }

    /// Changes an item's handover. One without owner and notes is deleted.
    pub(super) fn update(&self, id: &str, change: impl FnOnce(&mut Handover)) -> Result<(), ServiceError> {
        let _writing = self.writing.lock();
        let before = self.load(id)?;
        let mut after = before.clone();
        change(&mut after);

        let is_empty = after.owner.is_none() && after.notes.is_empty();
        if after == before && !is_empty {
            return Ok(());
        }
        let row = if is_empty { None } else { Some(serde_json::to_vec(&after).map_err(ServiceError::internal)?) };
        Ok(self.handovers.commit(id, row)?)
    }

    /// Whether the account has read this revision of the item, or a later one.
    pub(super) fn has_read(&self, account: &AccountId, id: &str, revision: u64) -> Result<bool, ServiceError> {
        let mark: Option<ReadMark> = self.marks.get_json(format!("{account}/{id}"))?;
        Ok(mark.is_some_and(|mark| mark.revision >= revision))
    }

    pub(super) fn mark_read(&self, account: &AccountId, id: &str, revision: u64, at: u64) -> Result<(), ServiceError> {
        Ok(self.marks.commit_json(format!("{account}/{id}"), &ReadMark { revision, at })?)
    }

    /// Deletes the marks of news that are too old to be listed anyway.
    pub(super) fn delete_old_marks(&self, now: u64) -> Result<(), ServiceError> {
        let mut old = Vec::new();
        for name in self.marks.list_names("")? {
            let mark: Option<ReadMark> = self.marks.get_json(&name)?;
            if mark.is_none_or(|mark| now.saturating_sub(mark.at) > UNREAD_AGE_MAX_S) {
                old.push(name);
            }
        }
        Ok(self.marks.commit_removals(old)?)
    }
}

impl GatewayData for HandoverStore {
    fn tables(&self) -> &'static [Table] {
        &[Table::WorkNotes]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let has_value = |note: &StoredNote| needle.is_in_text(&note.text);
        for id in self.list_ids()? {
            if self.load(&id)?.notes.iter().any(has_value)
                && visit(SubjectDataItem::new("note in the inbox", &id, None))?
            {
                self.update(&id, |handover| handover.notes.retain(|note| !has_value(note)))?;
            }
        }
        Ok(())
    }
}
