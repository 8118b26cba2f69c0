//! Lists requests for information, answers and false-positive reports, and reads their threads.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{Message, MessageKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use crate::index::MessageRow;
use crate::read::{find_current_grant, is_in_own_organisation};
use crate::service::AlertService;
use crate::views::{AlertFilter, LIMIT_MAX, MessageEntry};

/// Maximum number of messages shown for one thread. The newest are kept.
const THREAD_MAX: usize = 1_000;

impl AlertService {
    /// Lists requests, answers and false-positive reports, newest first. Empty outside the hub's own organisation.
    pub fn list_messages(&self, reader: &Reader<'_>, filter: &AlertFilter) -> Result<Vec<MessageEntry>, ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let is_open = |row: &MessageRow| {
            let is_own_answer = |row: &Arc<MessageRow>| row.kind == MessageKind::Answer && row.own;
            row.kind == MessageKind::Request
                && !self.is_published_here(&row.handle)
                && !index.iter_messages_about(&row.handle.object.uuid).any(is_own_answer)
        };
        let fits = |row: &&Arc<MessageRow>| {
            !row.is_receipt_or_acknowledgement()
                && filter.since <= Some(row.handle.stored.0)
                && (!filter.open || is_open(row))
        };
        let rows = index.messages.values().filter(fits).cloned().collect();
        drop(index);
        self.read_newest_messages(reader, rows, filter.limit.min(LIMIT_MAX), Tlp::AmberStrict)
    }

    /// Returns the messages about an object and their answers, oldest first. If `about` is itself a message, it is included.
    /// Reading TLP:RED is logged.
    pub fn read_thread(&self, reader: &Reader<'_>, about: &ObjectUuid) -> Result<Vec<MessageEntry>, ServiceError> {
        let rows = self.lock_and_refresh_index()?.collect_thread(about);
        let mut entries = self.read_newest_messages(reader, rows, THREAD_MAX, Tlp::Red)?;
        entries.reverse();
        remove_duplicate_answers(&mut entries);
        Ok(entries)
    }

    /// Returns the newest `limit` of `rows`. Content is included only for TLP labels up to `content_ceiling`.
    fn read_newest_messages(
        &self,
        reader: &Reader<'_>,
        mut rows: Vec<Arc<MessageRow>>,
        limit: usize,
        content_ceiling: Tlp,
    ) -> Result<Vec<MessageEntry>, ServiceError> {
        // Constituents must not see messages between hubs.
        if !is_in_own_organisation(reader) {
            return Ok(Vec::new());
        }

        rows.sort_unstable_by_key(|row| Reverse((row.handle.stored, row.handle.object.uuid)));
        rows.dedup_by_key(|row| row.handle.object.uuid);

        let mut entries = Vec::new();
        for row in &rows {
            if entries.len() >= limit {
                break;
            }
            entries.extend(self.read_message_entry(reader, row, content_ceiling)?);
        }
        Ok(entries)
    }

    /// Builds the list entry of a message; `None` if it is hidden or superseded.
    fn read_message_entry(
        &self,
        reader: &Reader<'_>,
        row: &MessageRow,
        content_ceiling: Tlp,
    ) -> Result<Option<MessageEntry>, ServiceError> {
        let Some(grant) = find_current_grant(reader, &row.handle)? else { return Ok(None) };
        let opened = if row.tlp <= content_ceiling { reader.open(&row.handle)? } else { None };
        Ok(Some(MessageEntry {
            id: row.handle.object.uuid.hyphenated(),
            kind: row.kind,
            from: self.find_visible_sender_name(&row.handle, &grant),
            own: row.own,
            tlp: row.tlp,
            stored: row.handle.stored.0,
            about: row.about.map(|about| about.hyphenated()),
            message: opened.and_then(|opened| Message::from_view(opened.view())),
        }))
    }
}

/// Keeps the first of the two copies that this hub has of an answer which it sent to all holders.
fn remove_duplicate_answers(entries: &mut Vec<MessageEntry>) {
    let mut answers = BTreeSet::new();
    entries.retain(|entry| match &entry.message {
        Some(answer) if entry.own && entry.kind == MessageKind::Answer => {
            answers.insert((answer.at, answer.text.clone()))
        }
        _ => true,
    });
}
