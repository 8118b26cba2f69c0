//! Merges event updates as MISP's `events/edit` does: elements are matched by UUID, the newer one wins, and unknown ones are added.
//! Anything that a client omits is kept. A server pushes the whole event, so the elements, tags and sharing groups that it omits
//! are removed.
//!
//! Clients send back events as they were served: with server-added IDs, labels and defaults, and without hidden elements. A
//! client's field therefore counts as a change only if it differs from what was served. Everything that a server sends counts.

mod change;
mod unseen;

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use serde_json::Value as Json;
use thiserror::Error;

use change::{SenderView, changed_tags, is_change};

use super::newcomers::{NewElementWriter, holds_elements};
use super::packed::{LISTS, PackedEvent, PackedServedEvent, reparse};
use super::tokens::RawJsonWriter;
use super::values::{time_of, uuid_of};
use super::{Fields, ServedEvent, members};
use crate::format::ParseError;
use crate::json::{Kind, Value, parse, parse_large};
use crate::misp::labels::{TAG_KEYS, is_true};
use crate::misp::{WRAPPER, not_misp};

/// The fields that identify an element's sharing group.
const GROUP: [&str; 3] = ["sharing_group_id", "sharing_group_uuid", "SharingGroup"];

/// The sender of an update, with the event as that sender sees it. Updating a hidden element replaces its whole content, so that
/// none is revealed, and keeps its labels.
#[derive(Clone, Copy, Debug)]
pub enum UpdateSender<'s> {
    /// A server with its own copy. Its elements and tags replace the stored ones, unless those are newer.
    Server(&'s ServedEvent),
    /// A client that edits the served event. Values sent back unchanged are ignored.
    Client(&'s ServedEvent),
}

/// The values that this server supplies for an update.
#[derive(Clone, Copy, Debug)]
pub struct MergeContext {
    /// The current time.
    pub now: UnixSeconds,
    /// The newest version that others may have. The merged version will be higher.
    pub after: Option<ObjectVersion>,
    /// A random seed for the UUIDs of new elements.
    pub spare: ObjectUuid,
}

/// The result of merging an update into an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergedEvent {
    /// Its version.
    pub version: ObjectVersion,
    /// Its title.
    pub title: String,
    /// Whether the sender marked the event as published.
    pub is_published: bool,
    /// `{"Event": {..}}`.
    pub document: Vec<u8>,
}

/// Merges `change` into `document`. Each is a single event, with or without its wrapper.
///
/// # Errors
/// [`MergeError::Unreadable`] for anything but strict JSON of that form, [`MergeError::NotNewer`] for a change that is older than the event.
pub fn merge(
    document: &[u8],
    change: &[u8],
    sender: UpdateSender<'_>,
    stamp: MergeContext,
) -> Result<MergedEvent, MergeError> {
    let (merged, out) = merge_into_tokens(document, change, sender, None, stamp)?;
    Ok(MergedEvent { document: out.finish(), ..merged })
}

/// [`merge`] for events of any size. `is_push` is set if the sender is a server. The result reuses the buffer of `change`.
pub fn merge_packed(
    stored: &PackedEvent,
    change: Vec<u8>,
    shown: &PackedServedEvent,
    is_push: bool,
    stamp: MergeContext,
) -> Result<MergedEvent, MergeError> {
    let sender = if is_push { UpdateSender::Server(shown.outline()) } else { UpdateSender::Client(shown.outline()) };
    let (merged, out) =
        merge_into_tokens(stored.outline(), &change, sender, Some(PackedMembers { stored, shown }), stamp)?;
    Ok(MergedEvent { document: out.finish_in(change), ..merged })
}

/// Returns the unfinished document separately, leaving `MergedEvent::document` empty.
fn merge_into_tokens(
    document: &[u8],
    change: &[u8],
    sender: UpdateSender<'_>,
    packed: Option<PackedMembers<'_>>,
    stamp: MergeContext,
) -> Result<(MergedEvent, RawJsonWriter), MergeError> {
    let document = parse(document).map_err(ParseError::from)?;
    let change = parse_large(change).map_err(ParseError::from)?;
    let old = event_of(&document)?;
    let new = &with_short_lists(event_of(&change)?);
    let sent = time_of(new);
    if sent.is_some_and(|sent| sent <= time_of(old).unwrap_or(0)) {
        return Err(MergeError::NotNewer);
    }
    let (UpdateSender::Server(event) | UpdateSender::Client(event)) = sender;
    let shown = SenderView { fields: event.fields(), is_to_server: matches!(sender, UpdateSender::Server(_)) };
    let now = match sender {
        // Use the server's timestamp, because its next push is compared with this version.
        UpdateSender::Server(_) => sent.map_or(stamp.now.0, |sent| sent.min(stamp.now.0)),
        UpdateSender::Client(_) => stamp.now.0,
    };
    let version = stamp.after.map_or(now, |after| now.max(after.0.saturating_add(1)));
    let newcomers = NewElementWriter::new(stamp.spare, stamp.now.0);
    let mut merge = EventMerger { now: stamp.now.0, newcomers, out: RawJsonWriter::event() };
    merge.fields(ElementVersions { old, new, shown }, Some(version), packed);
    let title = new.get("info").filter(|title| is_change("info", title, shown)).or_else(|| old.get("info"));
    let title = title.and_then(Value::text).unwrap_or_default().into_owned();
    let is_published = is_true(new.get("published"));
    let merged = MergedEvent { version: ObjectVersion(version), title, is_published, document: Vec::new() };
    Ok((merged, merge.out.end_event()))
}

/// Parses all of an event's fields, except long lists of attributes and objects.
fn with_short_lists<'a>(event: &Value<'a>) -> Value<'a> {
    let mut event = event.clone();
    if let Kind::Object(fields) = &mut event.kind {
        for (key, value) in fields {
            if !(LISTS.contains(&key.as_ref()) && matches!(value.kind, Kind::Long(_))) {
                *value = reparse(value.raw);
            }
        }
    }
    event
}

/// Why an update is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MergeError {
    /// The input is not a valid event.
    #[error("the change cannot be read")]
    Unreadable(#[from] ParseError),
    /// The update is not newer. MISP servers recognise this exact message as "nothing to do".
    #[error("Event could not be saved: Event in the request not newer than the local copy.")]
    NotNewer,
}

/// The stored, incoming and served versions of an element.
#[derive(Clone, Copy)]
struct ElementVersions<'p, 'a> {
    old: &'p Value<'a>,
    new: &'p Value<'a>,
    shown: SenderView<'p>,
}

/// The compressed attributes and objects of a large event, which its [`ElementVersions`] omit.
#[derive(Clone, Copy)]
struct PackedMembers<'p> {
    stored: &'p PackedEvent,
    shown: &'p PackedServedEvent,
}

struct EventMerger {
    now: u64,
    newcomers: NewElementWriter,
    out: RawJsonWriter,
}

impl EventMerger {
    /// Merges an element's fields. If `time` is `None`, only its child elements are updated.
    fn fields(&mut self, pair: ElementVersions<'_, '_>, time: Option<u64>, packed: Option<PackedMembers<'_>>) {
        let ElementVersions { old, new, shown } = pair;
        if let Some(time) = time.filter(|_| old.get("timestamp").is_none()) {
            self.out.text("timestamp", &time.to_string());
        }
        for (key, value) in old.fields() {
            // Fields keep their order, or an unchanged element would differ from the last version and be shared again.
            if let Some(time) = time.filter(|_| key == "timestamp") {
                self.out.text(key, &time.to_string());
                continue;
            }
            let change = new.get(key);
            let is_label = TAG_KEYS.contains(&key) || GROUP.contains(&key);
            if shown.is_to_server && change.is_none() && (holds_elements(key) || (is_label && time.is_some())) {
                // MISP omits empty lists, so drop the stored list if a server did not send it.
                continue;
            }
            if holds_elements(key) {
                self.elements(key, Some(value), change, shown, packed);
            } else if TAG_KEYS.contains(&key) {
                self.tags(key, Some(value), change.filter(|_| time.is_some()), shown);
            } else {
                let change = change.filter(|change| time.is_some() && is_change(key, change, shown));
                self.out.field(key, change.unwrap_or(value).raw);
            }
        }
        for (key, value) in new.fields().filter(|(key, _)| old.get(key).is_none()) {
            if holds_elements(key) {
                self.elements(key, None, Some(value), shown, packed);
            } else if time.is_some() && key == "Tag" {
                self.tags(key, None, Some(value), shown);
            } else if time.is_some() && !TAG_KEYS.contains(&key) && is_change(key, value, shown) {
                self.out.field(key, value.raw);
            }
        }
    }

    /// Merges a list of elements: existing ones in their order, then new ones.
    fn elements(
        &mut self,
        key: &str,
        old: Option<&Value<'_>>,
        new: Option<&Value<'_>>,
        shown: SenderView<'_>,
        packed: Option<PackedMembers<'_>>,
    ) {
        let new = new.filter(|new| new.is_array());
        let (Some(new), true) = (new, old.is_none_or(|old| old.as_slice().is_some())) else {
            return self.unchanged(key, old, packed);
        };
        // Keep the raw text, because a long list needs many times more memory when parsed.
        let sent: Vec<(Option<ObjectUuid>, &str)> = new.members().map(|one| (uuid_of(&one), one.raw)).collect();
        let mut by_uuid: HashMap<ObjectUuid, &str> = HashMap::with_capacity(sent.len());
        let mut newcomers = Vec::new();
        for (uuid, text) in sent.iter().copied() {
            match uuid {
                Some(uuid) => drop(by_uuid.entry(uuid).or_insert(text)),
                None => newcomers.push(text),
            }
        }
        let seen = members(shown.fields, key).filter_map(|one| Some((one.get("uuid")?.as_str()?, one)));
        let seen: HashMap<&str, &Fields> = seen.collect();
        let is_shown = |uuid: &ObjectUuid| {
            seen.contains_key(uuid.hyphenated().as_str()) || packed.is_some_and(|it| it.shown.has_member(key, uuid))
        };
        let as_shown = |uuid: &ObjectUuid| {
            let later = packed.and_then(|it| it.shown.member(key, uuid)).map(Cow::Owned);
            later.or_else(|| seen.get(uuid.hyphenated().as_str()).copied().map(Cow::Borrowed))
        };
        if old.is_none() && newcomers.is_empty() && by_uuid.keys().all(is_shown) {
            // The list was added when the event was served, so do not store it.
            return;
        }
        self.out.key(key);
        self.out.open('[');
        let mut merge_one = |element: &Value<'_>| {
            let change = uuid_of(element).and_then(|uuid| Some((uuid, reparse(by_uuid.remove(&uuid)?))));
            let Some((uuid, change)) = change else {
                if !shown.is_to_server {
                    self.out.value(element.raw);
                }
                return;
            };
            match as_shown(&uuid) {
                Some(fields) => self.element(ElementVersions {
                    old: element,
                    new: &change,
                    shown: SenderView { fields: &fields, ..shown },
                }),
                // The author changed the hidden element on their server, perhaps to relax a label, so replace it entirely.
                None if shown.is_to_server && time_of(&change) > time_of(element) => {
                    self.newcomers.write(&change, &mut self.out);
                }
                None => self.unseen(element, &change),
            }
        };
        old.and_then(Value::as_slice).into_iter().flatten().for_each(&mut merge_one);
        if let Some(packed) = packed {
            packed.stored.each_member(key, &mut |text| merge_one(&reparse(text)));
        }
        // A served element that matches no stored one had a derived UUID, so it cannot be updated. Duplicate UUIDs are added once.
        let mut added = BTreeSet::new();
        let mut is_new = |uuid: ObjectUuid| by_uuid.contains_key(&uuid) && !is_shown(&uuid) && added.insert(uuid);
        newcomers.extend(sent.into_iter().filter(|(uuid, _)| uuid.is_some_and(&mut is_new)).map(|(_, text)| text));
        newcomers.into_iter().for_each(|text| self.newcomers.write(&reparse(text), &mut self.out));
        self.out.close(']');
    }

    fn unchanged(&mut self, key: &str, old: Option<&Value<'_>>, packed: Option<PackedMembers<'_>>) {
        let Some(old) = old else { return };
        self.out.key(key);
        let Some(packed) = packed.filter(|packed| packed.stored.has_members(key)) else {
            return self.out.value(old.raw);
        };
        self.out.open('[');
        packed.stored.each_member(key, &mut |text| self.out.value(text));
        self.out.close(']');
    }

    fn element(&mut self, pair: ElementVersions<'_, '_>) {
        let ElementVersions { old, new, shown } = pair;
        let shown_time = shown.fields.get("timestamp").and_then(Json::as_str).and_then(|time| time.parse().ok());
        let known = time_of(old).max(shown_time).unwrap_or(0);
        let time = match time_of(new) {
            // Timestamps count seconds, and MISP does not advance them for every change.
            Some(sent) if sent == known && shown.is_to_server => Some(sent),
            Some(sent) if sent <= known => None,
            // MISP servers accept a changed element only if its timestamp is newer.
            sent => Some(sent.unwrap_or(self.now).min(self.now).max(known.saturating_add(1))),
        };
        if time.is_none() && !new.fields().any(|(key, _)| holds_elements(key)) {
            return self.out.value(old.raw);
        }
        self.out.open('{');
        self.fields(pair, time, None);
        self.out.close('}');
    }

    /// Merges a tag list. Clients add tags and remove them explicitly, while a server's list replaces the stored one.
    fn tags(&mut self, key: &str, old: Option<&Value<'_>>, new: Option<&Value<'_>>, shown: SenderView<'_>) {
        let whole = match (old, new, shown.is_to_server) {
            (_, Some(new), true) => Some(new),
            (old, None, _) => old,
            (_, Some(_), false) => None,
        };
        if let Some(whole) = whole {
            return self.out.field(key, whole.raw);
        }
        let [old_tags, sent] = [old, new].map(|tags| tags.and_then(Value::as_slice).unwrap_or_default());
        let tags = changed_tags(key, old_tags, sent, shown.fields);
        // An empty list was added when the event was served, so do not store it.
        if old.is_some() || !tags.is_empty() {
            self.out.key(key);
            self.out.array(tags);
        }
    }
}

fn event_of<'d, 'a>(document: &'d Value<'a>) -> Result<&'d Value<'a>, ParseError> {
    let event = document.get(WRAPPER).unwrap_or(document);
    if event.is_object() { Ok(event) } else { Err(not_misp("`Event` is not an object")) }
}

#[cfg(test)]
mod tests;
