//! Merges event updates as MISP's `events/edit` does: elements are matched by UUID, the newer one wins, and unknown ones are
//! added. Anything that a client omits is kept. A server pushes the whole event, so the elements, tags and sharing groups that
//! it omits are removed.
//!
//! Clients send back events as they were served: with server-added IDs, labels and defaults, and without hidden elements. A
//! client's field therefore counts as a change only if it differs from what was served. Everything that a server sends counts.
//!
//! An update to an element that is hidden from the sender replaces the whole content, so that none is revealed. The labels are
//! kept and can only be tightened, because they also protect the proposals, notes and references that repeat the old value.

mod change;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeSet, HashMap};

use cresset_interop::ParseError;
use cresset_interop::json::{Kind, Value, parse, parse_large};
use cresset_interop::misp::labels::{TAG_KEYS, is_true, tag_name};
use cresset_interop::misp::served::ServedEvent;
use cresset_interop::misp::wrapper::{not_misp_error, strip_event_wrapper};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use serde_json::Value as Json;
use thiserror::Error;

use self::change::{IncomingMembers, SenderView, ServedMembers, apply_tag_changes, replaces_stored_value};
use crate::packed::{LISTS, PackedEvent, PackedServedEvent, reparse_with_list_members};
use crate::raw::{NewElementWriter, RawJsonWriter, is_element_list, read_timestamp, uuid_of};

/// The fields that identify an element's sharing group.
const GROUP: [&str; 3] = ["sharing_group_id", "sharing_group_uuid", "SharingGroup"];

/// The sender of an update, with the event as that sender sees it. Updating a hidden element replaces its whole content, so that
/// none is revealed, and keeps its labels.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UpdateSender<'s> {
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

impl MergeContext {
    /// The version of the merged event. `sent_time` is the update's own timestamp.
    fn choose_version(&self, sender: UpdateSender<'_>, sent_time: Option<u64>) -> u64 {
        let time = match (sender, sent_time) {
            // Use the server's timestamp, because its next push is compared with this version.
            (UpdateSender::Server(_), Some(sent_time)) => sent_time.min(self.now.0),
            _ => self.now.0,
        };
        match self.after {
            Some(newest) => time.max(newest.0.saturating_add(1)),
            None => time,
        }
    }
}

/// The result of merging an update into an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergedEvent {
    pub version: ObjectVersion,
    pub title: String,
    /// Whether the sender marked the event as published.
    pub is_published: bool,
    /// `{"Event": {..}}`.
    pub document: Vec<u8>,
}

/// Merges `change` into `stored`. Each is a single event, with or without its wrapper. `is_push` is set if the sender is a server.
/// The result reuses the buffer of `change`.
///
/// # Errors
/// [`MergeError::Unreadable`] for anything but strict JSON of that form, [`MergeError::NotNewer`] for a change that is older than the event.
pub fn merge_packed(
    stored: &PackedEvent,
    change: Vec<u8>,
    shown: &PackedServedEvent,
    is_push: bool,
    context: MergeContext,
) -> Result<MergedEvent, MergeError> {
    let sender = if is_push { UpdateSender::Server(shown.outline()) } else { UpdateSender::Client(shown.outline()) };
    let (merged, out) =
        merge_update_if_newer(stored.outline(), &change, sender, Some(PackedMembers { stored, shown }), context)?;
    Ok(MergedEvent { document: out.finish_into_buffer(change), ..merged })
}

/// Applies an edit (`change`) from a MISP client or server to the stored event `document`, unless the edit is not
/// newer. For a large event, `packed` has the attributes and objects, which are kept compressed. The merged JSON is
/// returned in the writer, so that the caller can choose its buffer; `MergedEvent::document` is empty.
fn merge_update_if_newer(
    document: &[u8],
    change: &[u8],
    sender: UpdateSender<'_>,
    packed: Option<PackedMembers<'_>>,
    context: MergeContext,
) -> Result<(MergedEvent, RawJsonWriter), MergeError> {
    let document = parse(document).map_err(ParseError::from)?;
    let change = parse_large(change).map_err(ParseError::from)?;
    let old = unwrap_event_object(&document)?;
    let new = &parse_all_but_long_lists(unwrap_event_object(&change)?);

    // As in MISP, an update with a timestamp must be newer than the stored event.
    let sent_time = read_timestamp(new);
    if sent_time.is_some_and(|sent_time| sent_time <= read_timestamp(old).unwrap_or(0)) {
        return Err(MergeError::NotNewer);
    }

    // The hub adds fields such as ids when it serves an event, and senders echo them. Compare with the event as this
    // sender was shown it, so that those do not count as edits.
    let (UpdateSender::Server(event) | UpdateSender::Client(event)) = sender;
    let shown = SenderView { fields: event.fields(), is_to_server: matches!(sender, UpdateSender::Server(_)) };

    // Write the merged event under its new version. `spare` is a random seed for the UUIDs of new elements.
    let version = context.choose_version(sender, sent_time);
    let newcomers = NewElementWriter::new(context.spare, context.now.0);
    let mut merger = EventMerger { now: context.now.0, new_elements: newcomers, out: RawJsonWriter::begin_event() };
    merger.merge_fields(ElementVersions { old, new, shown }, Some(version), packed);

    let title = choose_title(ElementVersions { old, new, shown });
    let is_published = is_true(new.get("published"));
    let merged = MergedEvent { version: ObjectVersion(version), title, is_published, document: Vec::new() };
    Ok((merged, merger.out.end_event()))
}

/// Returns the title of the update if it changes that, or else the stored one.
fn choose_title(versions: ElementVersions<'_, '_>) -> String {
    let ElementVersions { old, new, shown } = versions;
    let title = new.get("info").filter(|title| replaces_stored_value("info", title, shown)).or_else(|| old.get("info"));
    title.and_then(Value::text).unwrap_or_default().into_owned()
}

/// Parses all of an event's fields, except long lists of attributes and objects.
fn parse_all_but_long_lists<'a>(event: &Value<'a>) -> Value<'a> {
    let mut event = event.clone();
    if let Kind::Object(fields) = &mut event.kind {
        for (key, value) in fields {
            if !(LISTS.contains(&key.as_ref()) && matches!(value.kind, Kind::Long(_))) {
                *value = reparse_with_list_members(value.raw);
            }
        }
    }
    event
}

/// Why an update is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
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
    new_elements: NewElementWriter,
    out: RawJsonWriter,
}

impl EventMerger {
    /// Writes the fields of a stored MISP element (an event, object or attribute) to the output, merged with those
    /// of its update. `new_time` is the element's new timestamp. If it is `None`, the update is stale and only
    /// child elements, which have timestamps of their own, can change. `packed` has the compressed attributes and
    /// objects of a large event.
    fn merge_fields(
        &mut self,
        versions: ElementVersions<'_, '_>,
        new_time: Option<u64>,
        packed: Option<PackedMembers<'_>>,
    ) {
        let ElementVersions { old, new, .. } = versions;
        let is_updated = new_time.is_some();

        // The loop below replaces an existing timestamp. If there is none, add it here.
        if let Some(time) = new_time
            && old.get("timestamp").is_none()
        {
            self.out.write_text_field("timestamp", &time.to_string());
        }

        // Stored fields keep their order, or an unchanged element would differ from the last version and be shared again.
        for (key, value) in old.fields() {
            match new_time {
                Some(time) if key == "timestamp" => self.out.write_text_field(key, &time.to_string()),
                _ => self.merge_stored_field(key, value, versions, is_updated, packed),
            }
        }

        // Then come the fields that only the update has.
        for (key, value) in new.fields().filter(|(key, _)| old.get(key).is_none()) {
            self.merge_added_field(key, value, versions.shown, is_updated, packed);
        }
    }

    /// Writes one stored field (`key`, `value`) of a MISP element, merged with the same field of an incoming
    /// update. `is_updated` says that the update is newer; if it is not, only lists of child elements can change.
    /// `versions` has the update (`new`) and what its sender had been served (`shown`). `packed` has a large
    /// event's compressed members.
    fn merge_stored_field(
        &mut self,
        key: &str,
        value: &Value<'_>,
        versions: ElementVersions<'_, '_>,
        is_updated: bool,
        packed: Option<PackedMembers<'_>>,
    ) {
        let ElementVersions { new, shown, .. } = versions;
        let change = new.get(key);

        // A MISP server sends complete elements but omits empty lists. So a list of child elements that it did not
        // send is dropped, as are omitted tags and sharing groups if the update is newer.
        let is_omitted_by_server = shown.is_to_server && change.is_none();
        if is_omitted_by_server && Self::is_removed_by_omission(key, is_updated) {
            return;
        }

        // Elements and tags are merged one by one. Any other field is replaced or kept whole.
        if is_element_list(key) {
            self.merge_list(key, Some(value), change, shown, packed);
        } else if is_updated && TAG_KEYS.contains(&key) {
            self.merge_tags(key, Some(value), change, shown);
        } else if is_updated
            && let Some(change) = change
            && replaces_stored_value(key, change, shown)
        {
            self.out.write_field(key, change.raw);
        } else {
            self.out.write_field(key, value.raw);
        }
    }

    /// Whether a server removes a field by leaving it out: a list of elements always, labels only in a newer version.
    fn is_removed_by_omission(key: &str, is_updated: bool) -> bool {
        let is_label = TAG_KEYS.contains(&key) || GROUP.contains(&key);
        is_element_list(key) || (is_label && is_updated)
    }

    /// Writes a field that only the update has, if it counts as a change.
    fn merge_added_field(
        &mut self,
        key: &str,
        value: &Value<'_>,
        shown: SenderView<'_>,
        is_updated: bool,
        packed: Option<PackedMembers<'_>>,
    ) {
        if is_element_list(key) {
            self.merge_list(key, None, Some(value), shown, packed);
        } else if is_updated && key == "Tag" {
            self.merge_tags(key, None, Some(value), shown);
        } else if is_updated && !TAG_KEYS.contains(&key) && replaces_stored_value(key, value, shown) {
            self.out.write_field(key, value.raw);
        }
    }

    /// Writes the list `key` of a MISP element, such as an event's attributes, merging the stored list (`old`) with
    /// that of an update (`new`). Members are matched by UUID. Stored ones keep their order, and new ones follow.
    /// `shown` is the element as the update's sender was served it, which tells real edits from echoed data.
    fn merge_list(
        &mut self,
        key: &str,
        old: Option<&Value<'_>>,
        new: Option<&Value<'_>>,
        shown: SenderView<'_>,
        packed: Option<PackedMembers<'_>>,
    ) {
        // Keep the stored value unless the update has a list that can be merged into it.
        let can_merge_into_old = old.is_none_or(|old| old.as_slice().is_some());
        let mut incoming = match new {
            Some(new) if new.is_array() && can_merge_into_old => IncomingMembers::from_list(new),
            _ => return self.write_unchanged_list(key, old, packed),
        };

        let served = ServedMembers::new(shown.fields, key, packed.map(|packed| packed.shown));
        if old.is_none() && incoming.were_all_served(&served) {
            // The list was added when the event was served, so do not store it.
            return;
        }

        self.out.write_key(key);
        self.out.write_opening_bracket('[');

        // Write each stored member, taking its update out of `incoming`.
        for_each_stored_member(key, old, packed, &mut |stored| {
            self.merge_member(stored, &mut incoming, &served, shown)
        });

        // What is left of the update matches no stored element, and is appended.
        for text in incoming.into_new_members(&served) {
            self.new_elements.write_with_uuids_and_timestamps(&reparse_with_list_members(text), &mut self.out);
        }
        self.out.write_closing_bracket(']');
    }

    /// Writes one `stored` member of a MISP list, such as an attribute, merged with its update if `incoming` has
    /// one. `served` holds the members that the update's sender may see. Labels such as `tlp:red` can hide a member
    /// from the sender, and a client's edit must not become a way to reveal it.
    fn merge_member(
        &mut self,
        stored: &Value<'_>,
        incoming: &mut IncomingMembers<'_>,
        served: &ServedMembers<'_>,
        parent: SenderView<'_>,
    ) {
        let Some((uuid, change)) = incoming.take_update_for(stored) else {
            // A server sends the whole list, so what it omits is removed. What a client omits is kept.
            if !parent.is_to_server {
                self.out.write_value(stored.raw);
            }
            return;
        };

        if let Some(fields) = served.get(&uuid) {
            // The usual case: the sender can see the element, so merge it field by field.
            let shown = SenderView { fields: &fields, ..parent };
            self.merge_element(ElementVersions { old: stored, new: &change, shown });
        } else if parent.is_to_server && read_timestamp(&change) > read_timestamp(stored) {
            // The author changed the hidden element on their server, perhaps to relax a label, so replace it entirely.
            self.new_elements.write_with_uuids_and_timestamps(&change, &mut self.out);
        } else {
            // The element is hidden from the sender, who can replace its content but not relax its labels.
            self.merge_hidden_element(stored, &change);
        }
    }

    fn write_unchanged_list(&mut self, key: &str, old: Option<&Value<'_>>, packed: Option<PackedMembers<'_>>) {
        let Some(old) = old else { return };
        self.out.write_key(key);
        let Some(packed) = packed.filter(|packed| packed.stored.has_compressed_members(key)) else {
            return self.out.write_value(old.raw);
        };
        self.out.write_opening_bracket('[');
        packed.stored.for_each_compressed_member(key, &mut |text| self.out.write_value(text));
        self.out.write_closing_bracket(']');
    }

    /// Chooses the timestamp of a merged element. Returns `None` if the update is stale.
    fn choose_new_timestamp(&self, versions: ElementVersions<'_, '_>) -> Option<u64> {
        let ElementVersions { old, new, shown } = versions;
        let shown_time = shown.fields.get("timestamp").and_then(Json::as_str).and_then(|time| time.parse().ok());
        let known = read_timestamp(old).max(shown_time).unwrap_or(0);
        match read_timestamp(new) {
            // Timestamps count seconds, and MISP does not advance them for every change.
            Some(sent) if sent == known && shown.is_to_server => Some(sent),
            Some(sent) if sent <= known => None,
            // MISP servers accept a changed element only if its timestamp is newer.
            sent => Some(sent.unwrap_or(self.now).min(self.now).max(known.saturating_add(1))),
        }
    }

    /// Writes an element merged with its update. A stale update can change only the element's children.
    fn merge_element(&mut self, versions: ElementVersions<'_, '_>) {
        let ElementVersions { old, new, .. } = versions;
        let time = self.choose_new_timestamp(versions);

        if time.is_none() && !new.fields().any(|(key, _)| is_element_list(key)) {
            return self.out.write_value(old.raw);
        }

        self.out.write_opening_bracket('{');
        self.merge_fields(versions, time, None);
        self.out.write_closing_bracket('}');
    }

    /// Merges a tag list. Clients add tags and remove them explicitly, while a server's list replaces the stored one.
    fn merge_tags(&mut self, key: &str, old: Option<&Value<'_>>, new: Option<&Value<'_>>, shown: SenderView<'_>) {
        let whole = match (old, new, shown.is_to_server) {
            (_, Some(new), true) => Some(new),
            (old, None, _) => old,
            (_, Some(_), false) => None,
        };
        if let Some(whole) = whole {
            return self.out.write_field(key, whole.raw);
        }

        let [old_tags, sent] = [old, new].map(|tags| tags.and_then(Value::as_slice).unwrap_or_default());
        let tags = apply_tag_changes(key, old_tags, sent, shown.fields);
        // An empty list was added when the event was served, so do not store it.
        if old.is_some() || !tags.is_empty() {
            self.out.write_key(key);
            self.out.write_array(tags);
        }
    }

    /// Replaces the content of a hidden element, and keeps its labels and children.
    fn merge_hidden_element(&mut self, old: &Value<'_>, new: &Value<'_>) {
        self.out.write_opening_bracket('{');
        if new.get("timestamp").is_none() {
            self.out.write_text_field("timestamp", &self.now.to_string());
        }

        for (key, value) in new.fields().filter(|(key, _)| old.get(key).is_none() || !is_field_kept_on_update(key)) {
            self.new_elements.write_field_completing_elements(key, value, &mut self.out);
        }

        for (key, value) in old.fields().filter(|(key, _)| is_field_kept_on_update(key)) {
            self.out.write_key(key);
            match new.get(key) {
                Some(sent) if key == DISTRIBUTION => self.out.write_value(choose_stricter_distribution(value, sent)),
                Some(sent) if TAG_KEYS.contains(&key) => self.write_tag_union(value, sent),
                Some(sent) if is_element_list(key) => self.merge_hidden_members(value, sent),
                _ => self.out.write_value(value.raw),
            }
        }
        self.out.write_closing_bracket('}');
    }

    fn write_tag_union(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        let (Some(old_tags), Some(sent)) = (old.as_slice(), sent.as_slice()) else {
            return self.out.write_value(old.raw);
        };
        let known: BTreeSet<String> = old_tags.iter().filter_map(tag_name).collect();
        let is_new =
            |tag: &&Value<'_>| !is_true(tag.get("deleted")) && tag_name(tag).is_some_and(|name| !known.contains(&name));
        self.out.write_array(old_tags.iter().chain(sent.iter().filter(is_new)).map(|tag| tag.raw));
    }

    /// Writes a list of children, such as an object's attributes, for a MISP element that the sender of an update
    /// may not see. The stored list (`old`) is merged with the `sent` one by UUID. Children that the update omits
    /// are kept, since the sender could not see them.
    fn merge_hidden_members(&mut self, old: &Value<'_>, sent: &Value<'_>) {
        // Unless both values are lists, keep the stored one.
        let (Some(old_members), Some(sent)) = (old.as_slice(), sent.as_slice()) else {
            return self.out.write_value(old.raw);
        };

        // In reverse, so that the first of several members with one UUID counts.
        let mut by_uuid: HashMap<_, _> =
            sent.iter().rev().filter_map(|member| Some((uuid_of(member)?, member))).collect();

        // Write the stored children in their order, taking each one's update out of the index.
        self.out.write_opening_bracket('[');
        for member in old_members {
            match uuid_of(member).and_then(|uuid| by_uuid.remove(&uuid)) {
                Some(change) => self.merge_hidden_element(member, change),
                None => self.out.write_value(member.raw),
            }
        }

        // Append the new children: those still in the index, once each, and those without a UUID.
        for member in sent {
            let is_new = uuid_of(member).is_none_or(|uuid| by_uuid.remove(&uuid).is_some());
            if is_new {
                self.new_elements.write_with_uuids_and_timestamps(member, &mut self.out);
            }
        }
        self.out.write_closing_bracket(']');
    }
}

/// Visits the stored members of the list `key`. A large event keeps them compressed in `packed` instead of `list`.
fn for_each_stored_member(
    key: &str,
    list: Option<&Value<'_>>,
    packed: Option<PackedMembers<'_>>,
    visit: &mut dyn FnMut(&Value<'_>),
) {
    for member in list.and_then(Value::as_slice).unwrap_or_default() {
        visit(member);
    }
    if let Some(packed) = packed {
        packed.stored.for_each_compressed_member(key, &mut |text| visit(&reparse_with_list_members(text)));
    }
}

fn unwrap_event_object<'d, 'a>(document: &'d Value<'a>) -> Result<&'d Value<'a>, ParseError> {
    let event = strip_event_wrapper(document);
    if event.is_object() { Ok(event) } else { Err(not_misp_error("`Event` is not an object")) }
}

const DISTRIBUTION: &str = "distribution";
/// Below this distribution level, a smaller number is stricter.
const SHARING_GROUP: u8 = 4;
const INHERITED: u8 = 5;
const OWN_ORGANISATION: &str = "\"0\"";

/// Whether a hidden element's field survives an update.
fn is_field_kept_on_update(key: &str) -> bool {
    key == DISTRIBUTION || GROUP.contains(&key) || TAG_KEYS.contains(&key) || is_element_list(key)
}

/// The stricter of two distributions, or "own organisation only" if they cannot be compared.
fn choose_stricter_distribution<'v>(old: &'v Value<'_>, sent: &'v Value<'_>) -> &'v str {
    let level = |value: &Value<'_>| value.text_or_number()?.parse::<u8>().ok();
    match (level(old), level(sent)) {
        (known, new) if known == new => old.raw,
        (Some(INHERITED), _) => sent.raw,
        (_, Some(INHERITED)) => old.raw,
        (Some(known), Some(new)) if known.max(new) < SHARING_GROUP && new < known => sent.raw,
        (Some(known), Some(new)) if known.max(new) < SHARING_GROUP => old.raw,
        _ => OWN_ORGANISATION,
    }
}
