//! Lists cases, and gathers the time line of one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cresset_hub::access::{Query, Reader, VisibleObject};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::MessageKind;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::notes::{
    CaseDetail, CaseEntry, CaseList, LinkedObject, NoteList, TimelineEntry, TimelineEntryKind,
    find_visible_publisher_name, get_text, iter_undeleted_elements, list_annotations, list_object_notes,
    rebuild_visible_misp_event, sort_and_trim_timeline,
};
use crate::case_identity::{DESCRIPTION_REPORT, case_id_range, is_case};
use crate::service::AlertService;
use crate::views::MessageEntry;

/// Maximum number of cases in a list.
const CASES_MAX: usize = 1_000;
/// MISP's `analysis` of a complete event.
const COMPLETE: &str = "2";

/// Selects the cases to list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CaseFilter {
    /// Only cases that are not closed.
    pub open: bool,
    /// Maximum number of cases: 100 by default, at most 1,000.
    pub limit: usize,
}

impl Default for CaseFilter {
    fn default() -> Self {
        Self { open: false, limit: 100 }
    }
}

impl AlertService {
    /// Lists the cases that the reader sees, the most recently changed first. No TLP:RED is read.
    pub fn list_cases(&self, reader: &Reader<'_>, filter: &CaseFilter) -> Result<CaseList, ServiceError> {
        let candidates = list_cases_by_last_update(reader)?;

        // Read one case beyond the limit, to learn whether there are more.
        let limit = filter.limit.min(CASES_MAX);
        let reader_without_red = reader.without_red_or_authorship();
        let mut cases = Vec::new();
        for (updated, case) in candidates {
            let event = reader_without_red
                .open(&case.handle)?
                .and_then(|opened| rebuild_visible_misp_event(&opened))
                .unwrap_or_default();
            let entry = self.build_case_entry(&case, &event, updated);
            if filter.open && entry.closed {
                continue;
            }
            cases.push(entry);
            if cases.len() > limit {
                break;
            }
        }

        let more = cases.len() > limit;
        cases.truncate(limit);
        Ok(CaseList { cases, more })
    }

    /// One case with its time line; `None` if it is absent or hidden. Reading TLP:RED is logged.
    pub fn read_case(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<CaseDetail>, ServiceError> {
        if !is_case(id) {
            return Ok(None);
        }
        let Some(opened) = reader.get(id)? else { return Ok(None) };
        let Some(event) = rebuild_visible_misp_event(&opened) else { return Ok(None) };
        let Some(NoteList { notes: timeline, more }) = self.read_case_timeline(reader, id)? else { return Ok(None) };

        let case = VisibleObject { handle: opened.handle().clone(), grant: opened.grant().clone() };
        Ok(Some(CaseDetail {
            case: self.build_case_entry(&case, &event, find_last_update(reader, &case)?),
            description: find_description(&event).to_owned(),
            timeline,
            more,
        }))
    }

    /// Gathers the newest notes and messages on a case and on its objects; `None` if the case is absent or hidden.
    fn read_case_timeline(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<NoteList>, ServiceError> {
        // Begin with the notes, additions and messages on the case itself.
        let Some(NoteList { notes: mut timeline, mut more }) = self.list_notes(reader, id)? else { return Ok(None) };
        let objects = Vec::from_iter(timeline.iter().filter_map(|entry| entry.object.clone()));
        timeline.extend(self.read_message_entries(reader, id, None)?);

        // Then add those on each of its objects, trimming as we go to bound the memory.
        let mut seen = BTreeSet::new();
        for object in &objects {
            if !seen.insert(&object.id) {
                continue;
            }
            let Ok(about) = ObjectUuid::parse_hyphenated(&object.id) else { continue };
            // A case that is added to another is only named there.
            if !is_case(&about) {
                let notes = self.list_notes(reader, &about)?.unwrap_or_default().notes;
                timeline.extend(notes.into_iter().map(|note| TimelineEntry { object: Some(object.clone()), ..note }));
                timeline.extend(self.read_message_entries(reader, &about, Some(object))?);
            }
            more |= sort_and_trim_timeline(&mut timeline);
        }
        more |= sort_and_trim_timeline(&mut timeline);

        Ok(Some(NoteList { notes: timeline, more }))
    }

    /// Reads the messages about a case, or about one `object` in it, as entries of its time line.
    fn read_message_entries(
        &self,
        reader: &Reader<'_>,
        about: &ObjectUuid,
        object: Option<&LinkedObject>,
    ) -> Result<Vec<TimelineEntry>, ServiceError> {
        let messages = self.read_thread(reader, about)?;
        Ok(messages.into_iter().filter_map(|message| message_to_timeline_entry(message, object)).collect())
    }

    /// The notes on an object; see [`list_object_notes`].
    pub fn list_notes(&self, reader: &Reader<'_>, about: &ObjectUuid) -> Result<Option<NoteList>, ServiceError> {
        list_object_notes(&self.hub, reader, about)
    }

    pub(super) fn build_case_entry(
        &self,
        VisibleObject { handle, grant }: &VisibleObject,
        event: &Value,
        updated: u64,
    ) -> CaseEntry {
        CaseEntry {
            id: handle.object.uuid.hyphenated(),
            title: get_text(event, "info").to_owned(),
            from: find_visible_publisher_name(&self.hub, handle, grant),
            own: self.is_published_here(handle),
            tlp: grant.strictest_tlp(),
            exercise: grant.shows_exercise(),
            closed: get_text(event, "analysis") == COMPLETE,
            updated,
        }
    }
}

/// Lists the visible cases with the times of their last updates, newest first.
fn list_cases_by_last_update(reader: &Reader<'_>) -> Result<Vec<(u64, VisibleObject)>, ServiceError> {
    let query = Query { uuids: case_id_range(), ..Query::default() };
    let mut cases = Vec::new();
    for case in reader.list(&query) {
        let case = case?;
        if is_case(&case.handle.object.uuid) && case.handle.media_type() == Some(MISP_MEDIA_TYPE) {
            cases.push((find_last_update(reader, &case)?, case));
        }
    }
    cases.sort_by_key(|(updated, _)| Reverse(*updated));
    Ok(cases)
}

/// Returns the description in a case's event, or an empty text.
fn find_description(event: &Value) -> &str {
    let report =
        iter_undeleted_elements(event, "EventReport").find(|report| get_text(report, "name") == DESCRIPTION_REPORT);
    report.map_or("", |report| get_text(report, "content"))
}

fn find_last_update(reader: &Reader<'_>, case: &VisibleObject) -> Result<u64, ServiceError> {
    let additions = list_annotations(reader, &case.handle.object.uuid)?;
    Ok(additions.iter().map(|addition| addition.handle.stored.0).fold(case.handle.stored.0, u64::max))
}

/// Converts a message to an entry of a time line. Returns `None` for receipts, acknowledgements and unopened
/// messages.
fn message_to_timeline_entry(entry: MessageEntry, object: Option<&LinkedObject>) -> Option<TimelineEntry> {
    let message = entry.message?;
    let kind = match entry.kind {
        MessageKind::Request => TimelineEntryKind::Request,
        MessageKind::Answer => TimelineEntryKind::Answer,
        MessageKind::FalsePositive => TimelineEntryKind::FalsePositive,
        MessageKind::Receipt | MessageKind::Acknowledgement => return None,
    };

    Some(TimelineEntry {
        id: entry.id,
        kind,
        from: entry.from,
        own: entry.own,
        replaceable: false,
        tlp: entry.tlp,
        exercise: message.exercise,
        at: message.at.min(entry.stored),
        changed: false,
        text: message.text,
        object: object.cloned(),
    })
}
