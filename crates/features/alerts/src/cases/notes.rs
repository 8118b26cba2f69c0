//! Reads annotation events into what readers get of notes and cases: lists and time lines.
//!
//! Times are POSIX seconds.
//!
//! An entry that links an object is shown only if the reader may see that object.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::HubInfo;
use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle, Query, ReadGrant, Reader, VisibleObject};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{MessageKind, tlp_label};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{annotation_events, is_annotation_event, is_true};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::case_identity::{ADDITION_TITLE, DESCRIPTION_REPORT, NOTE_TITLE, case_id_range, is_case};
use crate::service::{AlertService, is_imported_from_other_consortium};
use crate::views::{HubName, MessageEntry};

/// Maximum number of entries about one object, and on one time line.
const ENTRIES_MAX: usize = 1_000;
/// An event with more units is not read as a case or a note, so that another hub cannot make a page slow.
const UNITS_MAX: u64 = 10_000;

/// The notes on an object; `None` if the object is absent or hidden. Reading TLP:RED is logged.
pub fn list_object_notes(
    hub: &HubInfo,
    reader: &Reader<'_>,
    about: &ObjectUuid,
) -> Result<Option<NoteList>, ServiceError> {
    if find_visible_object(reader, about)?.is_none() {
        return Ok(None);
    }

    // Notes are read newest first. Each hub has its own limit, so that it cannot displace the others.
    let mut events = list_annotations(reader, about)?;
    events.sort_by_key(|event| Reverse((event.handle.stored, event.handle.object.index)));

    let mut notes = Vec::new();
    let mut count_by_hub = BTreeMap::<HubId, usize>::new();
    for event in events {
        let count = count_by_hub.entry(event.handle.origin).or_default();
        if *count <= ENTRIES_MAX
            && let Some(opened) = reader.open(&event.handle)?
        {
            let entries = read_timeline_entries(hub, reader, about, &opened)?;
            *count += entries.len();
            notes.extend(entries.into_iter().rev());
        }
    }

    notes.reverse();
    let more = sort_and_trim_timeline(&mut notes);
    Ok(Some(NoteList { notes, more }))
}

/// Whether any of the notes on an object that the reader may see is TLP:RED. It opens no note, so no read is logged.
pub fn has_red_notes(reader: &Reader<'_>, about: &ObjectUuid) -> Result<bool, ServiceError> {
    Ok(list_annotations(&reader.with_red(), about)?.iter().any(|event| event.grant.strictest_tlp() == Tlp::Red))
}

/// The object that `note` is about. `None` if the reader may not see that object, or if `note` is not a single note or addition.
pub fn find_annotated_object(reader: &Reader<'_>, note: &AuthorisedView) -> Result<Option<ObjectUuid>, ServiceError> {
    let id = note.handle().object.uuid;
    if !is_annotation_event(&id) {
        return Ok(None);
    }
    let Some(event) = rebuild_visible_misp_event(note).filter(is_single_note_or_addition) else { return Ok(None) };

    let mut elements = iter_undeleted_elements(&event, "Note").chain(iter_undeleted_elements(&event, "Relationship"));
    let named = elements.find_map(|element| parse_uuid_field(element, "object_uuid"));
    let about = named.filter(|about| !is_annotation_event(about) && annotation_events(Some(about)).contains(&id));
    let Some(about) = about else { return Ok(None) };
    Ok(find_visible_object(reader, &about)?.map(|_| about))
}

/// Sorts a time line by time, limits it to [`ENTRIES_MAX`] entries, and returns whether any were removed.
///
/// It removes the oldest entries of the hubs that wrote the most, so that one hub cannot displace the entries of the others.
fn sort_and_trim_timeline(timeline: &mut Vec<TimelineEntry>) -> bool {
    timeline.sort_by_key(|entry| entry.at);
    if timeline.len() <= ENTRIES_MAX {
        return false;
    }

    let mut counts = BTreeMap::<HubName, usize>::new();
    timeline.iter().for_each(|entry| *counts.entry(entry.from.clone()).or_default() += 1);
    let fits = |share: &usize| counts.values().map(|count| count.min(share)).sum::<usize>() <= ENTRIES_MAX;
    let share = (1..=ENTRIES_MAX).rev().find(fits).unwrap_or(1);

    timeline.retain(|entry| {
        counts.get_mut(&entry.from).is_some_and(|left| {
            *left -= 1;
            *left < share
        })
    });
    true
}

/// The objects that one annotation event adds to a case.
struct AddedObjects(Vec<ObjectUuid>);

impl Memo for AddedObjects {
    fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

/// The visible objects that a case's `annotations` add to it, except other cases. It reads no TLP:RED.
pub(super) fn list_added_objects(
    reader: &Reader<'_>,
    case: &ObjectUuid,
    annotations: &[VisibleObject],
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let read_links = |opened: AuthorisedView| {
        let event = rebuild_visible_misp_event(&opened)?;
        let links = iter_elements_about(&event, "Relationship", case).take(ENTRIES_MAX);
        Some(AddedObjects(links.filter_map(|link| parse_uuid_field(link, "related_object_uuid")).collect()))
    };

    let without_red = reader.without_red_or_authorship().for_internal_use();
    let mut objects = BTreeSet::new();
    for annotation in annotations {
        let Some(added) = without_red.derive_cached(&annotation.handle, read_links)? else { continue };
        for object in &added.0 {
            if !is_case(object) && find_visible_object(reader, object)?.is_some() {
                objects.insert(*object);
            }
        }
    }
    Ok(objects)
}

/// The visible annotation events that may be about an object.
pub(super) fn list_annotations(reader: &Reader<'_>, about: &ObjectUuid) -> Result<Vec<VisibleObject>, ServiceError> {
    let query = Query { uuids: annotation_events(Some(about)), ..Query::default() };
    let mut events = reader.list(&query).collect::<Result<Vec<_>, _>>()?;
    events.retain(|event| is_annotation_event(&event.handle.object.uuid));
    Ok(events)
}

pub(super) fn find_visible_object(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<VisibleObject>, ServiceError> {
    let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
    Ok(reader.resolve_visibility(&handle)?.grant().map(|grant| VisibleObject { handle, grant }))
}

/// The visible fields of a MISP event.
pub(super) fn rebuild_visible_misp_event(opened: &AuthorisedView) -> Option<Value> {
    let handle = opened.handle();
    if handle.media_type() != Some(MISP_MEDIA_TYPE) || handle.units > UNITS_MAX {
        return None;
    }
    let mut document: Value = serde_json::from_slice(&cresset_interop::rebuild(opened.view()).ok()?).ok()?;
    Some(document.get_mut("Event").map(Value::take).unwrap_or(document))
}

fn iter_undeleted_elements<'v>(event: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    let all = event.get(key).and_then(Value::as_array).into_iter().flatten();
    all.filter(|member| !is_true(member.get("deleted")))
}

fn get_text<'v>(element: &'v Value, key: &str) -> &'v str {
    element.get(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn find_visible_publisher_name(hub: &HubInfo, handle: &ObjectHandle, grant: &ReadGrant) -> HubName {
    if grant.is_anonymous() { HubName::default() } else { HubName::from_roster(hub, &handle.origin) }
}

/// Turns one MISP event of annotations into time line entries for the object or joint case `about`. A `Note`
/// element is a comment, and a `Relationship` adds an object to a case. The MISP API stores all of an
/// organisation's annotations about an object in one event, so there may be many.
pub(super) fn read_timeline_entries(
    hub: &HubInfo,
    reader: &Reader<'_>,
    about: &ObjectUuid,
    opened: &AuthorisedView,
) -> Result<Vec<TimelineEntry>, ServiceError> {
    // `opened` holds the parts of the event that this reader may see. Put them back together as JSON.
    let Some(event) = rebuild_visible_misp_event(opened) else { return Ok(Vec::new()) };
    let mut notes = iter_elements_about(&event, "Note", about).filter(|note| !get_text(note, "note").is_empty());
    let mut entries = Vec::new();

    // In a case, each relationship adds an object.
    if is_case(about) {
        for link in iter_elements_about(&event, "Relationship", about).take(ENTRIES_MAX) {
            // Only in an event made for one addition does the note belong to the relationship.
            let comment = if is_single_note_or_addition(&event) { notes.next() } else { None };
            // If the reader may not see the object, its comment is hidden too.
            let Some(object_id) = parse_uuid_field(link, "related_object_uuid") else { continue };
            let Some(object) = describe_linked_object(hub, reader, &object_id)? else { continue };
            let text = comment.map_or_default(|note| get_text(note, "note"));
            entries.push(build_timeline_entry(hub, opened, &event, link, text, Some(object)));
        }
    }

    // The notes that no relationship took as its comment are entries of their own.
    for note in notes.take(ENTRIES_MAX) {
        entries.push(build_timeline_entry(hub, opened, &event, note, get_text(note, "note"), None));
    }
    Ok(entries)
}

/// Iterates over the live elements under `key` that refer to the object `about`.
fn iter_elements_about<'v>(
    event: &'v Value,
    key: &str,
    about: &'v ObjectUuid,
) -> impl Iterator<Item = &'v Value> + use<'v> {
    iter_undeleted_elements(event, key)
        .filter(move |element| parse_uuid_field(element, "object_uuid").as_ref() == Some(about))
}

/// Builds the time line entry for one `element`, a note or a relationship, of a MISP `event`.
///
/// The entry tells an analyst who wrote `text` or added `object` to a case, and when. `opened` is the stored form
/// of `event`: its handle says where it came from, and its grant what this reader may see of it.
fn build_timeline_entry(
    hub: &HubInfo,
    opened: &AuthorisedView,
    event: &Value,
    element: &Value,
    text: &str,
    object: Option<LinkedObject>,
) -> TimelineEntry {
    let handle = opened.handle();
    let grant = opened.grant();

    // An event that this hub only imported is not its own.
    let own = handle.origin == hub.id() && !is_imported_from_other_consortium(opened);

    // The author states the time of creation, so it is capped at the time of arrival.
    let created = get_text(element, "created");
    let at = parse_misp_time(created).unwrap_or(u64::MAX).min(handle.stored.0);

    TimelineEntry {
        id: handle.object.uuid.hyphenated(),
        kind: if object.is_some() { TimelineEntryKind::Object } else { TimelineEntryKind::Note },
        from: find_visible_publisher_name(hub, handle, grant),
        own,

        // An edit replaces the whole event, so it must be ours, hold only this note and be fully visible.
        replaceable: own && is_single_note_or_addition(event) && grant.shows_all_unchanged(),
        tlp: grant.strictest_tlp(),
        exercise: grant.shows_exercise(),
        at,
        changed: get_text(element, "modified") > created,
        text: text.to_owned(),
        object,
    }
}

/// Whether an annotation event holds a single note or addition to a case, and not the MISP API's collection of annotations.
fn is_single_note_or_addition(event: &Value) -> bool {
    [NOTE_TITLE, ADDITION_TITLE].contains(&get_text(event, "info"))
}

fn describe_linked_object(
    hub: &HubInfo,
    reader: &Reader<'_>,
    id: &ObjectUuid,
) -> Result<Option<LinkedObject>, ServiceError> {
    let Some(VisibleObject { handle, grant }) = find_visible_object(reader, id)? else { return Ok(None) };

    // Opening TLP:RED is logged and needs an explicit request, so such an object is listed without its title.
    let reader_without_red = reader.without_red_or_authorship();
    let title = match reader_without_red.resolve_visibility(&handle)?.grant() {
        Some(title_grant) => {
            reader_without_red.describe_and_log_red_read(&handle, &title_grant)?.title.unwrap_or_default().to_owned()
        }
        None => String::new(),
    };

    let from = find_visible_publisher_name(hub, &handle, &grant);
    Ok(Some(LinkedObject {
        id: id.hyphenated(),
        title,
        from,
        tlp: grant.strictest_tlp(),
        exercise: grant.shows_exercise(),
    }))
}

fn parse_uuid_field(element: &Value, key: &str) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(get_text(element, key)).ok()
}

fn parse_misp_time(time: &str) -> Option<u64> {
    time.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp().as_second().try_into().ok()
}

/// Joint cases, the most recently changed first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseList {
    pub cases: Vec<CaseEntry>,
    /// Whether older cases are left out.
    pub more: bool,
}

/// A joint case in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseEntry {
    /// The case's UUID.
    pub id: String,
    /// The title. Lists leave it empty if it is TLP:RED.
    pub title: String,
    /// The hub that opened the case.
    pub from: HubName,
    /// Whether this hub opened it.
    pub own: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether the case is part of an exercise.
    pub exercise: bool,
    /// Whether its hub has marked it as complete. Lists do not say so of TLP:RED.
    pub closed: bool,
    /// When the case, or its newest addition, was stored here.
    pub updated: u64,
}

/// A joint case with everything in it that the reader may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseDetail {
    pub case: CaseEntry,
    /// What it is about.
    pub description: String,
    /// The additions, and the notes and messages about the case and its objects, oldest first.
    pub timeline: Vec<TimelineEntry>,
    /// Whether older entries are left out.
    pub more: bool,
}

/// The notes on an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteList {
    /// The notes, oldest first.
    pub notes: Vec<TimelineEntry>,
    /// Whether older notes are left out.
    pub more: bool,
}

/// A note, an added object or a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    /// The UUID of the object that carries the entry. Withdrawing that object removes the entry.
    pub id: String,
    /// What it is.
    pub kind: TimelineEntryKind,
    /// The hub that wrote it.
    pub from: HubName,
    /// Whether this hub wrote it.
    pub own: bool,
    /// Whether this hub can replace it with a new version.
    pub replaceable: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether it is part of an exercise.
    pub exercise: bool,
    /// When its hub says that it was written, but not later than it was stored here.
    pub at: u64,
    /// Whether it was changed since.
    pub changed: bool,
    /// Plain text; may be empty beside an added object.
    pub text: String,
    /// The object that was added, or the object of the case that the entry is about.
    pub object: Option<LinkedObject>,
}

/// The kinds of [`TimelineEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimelineEntryKind {
    Note,
    /// An object was added to the case.
    Object,
    /// A request for information.
    Request,
    /// An answer to a request.
    Answer,
    /// A false-positive report.
    FalsePositive,
}

/// An object that an entry names, as the reader sees it now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedObject {
    /// Its UUID.
    pub id: String,
    /// Its title; empty if that is TLP:RED or withheld.
    pub title: String,
    /// The hub that published it.
    pub from: HubName,
    /// The strictest label of its visible parts.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether it has exercise data.
    pub exercise: bool,
}

impl TimelineEntryKind {
    /// Its name for display.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Note => "Note",
            Self::Object => "Added object",
            Self::Request => "Request",
            Self::Answer => "Answer",
            Self::FalsePositive => "False-positive report",
        }
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_hub_cannot_push_out_the_entries_of_another() {
        let entry = |at: u64| TimelineEntry {
            id: String::new(),
            kind: TimelineEntryKind::Note,
            from: HubName { country: if at == 0 { "AT" } else { "EE" }.to_owned(), domain: String::new() },
            own: false,
            replaceable: false,
            tlp: Tlp::Green,
            exercise: false,
            at,
            changed: false,
            text: String::new(),
            object: None,
        };
        let mut timeline = Vec::from_iter((0..1_500).map(entry));
        assert!(sort_and_trim_timeline(&mut timeline));
        assert_eq!((timeline.len(), timeline[0].at, timeline[1].at), (ENTRIES_MAX, 0, 501));
    }
}
