//! The difference between the versions of an event, for a MISP server that pulls it or reads the feed.
//!
//! MISP keeps every element and tag that a new version omits, and ignores an element whose timestamp has not advanced. So the hub replays
//! the versions that the reader could see, and serves the newest with a tombstone for each element that is gone, and with a later timestamp
//! on each that changed. A tombstone holds the element's UUID and nothing of its content.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::sync::Arc;

use cresset_interop::misp::portions::CONTENT;
use cresset_interop::misp::served::{
    DELETABLE, DELETED, Fields, ServedEvent, append_member, is_true, members, members_mut, scalar_to_string, tag_names,
    timestamp_of, uuid_of,
};
use cresset_interop::misp::wrapper::WRAPPER;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use serde_json::{Value, json};

use crate::deleted::{TEMPLATE, empty_file, has_file, nothing_said};
use crate::for_server::remove_attribute_timestamps;

/// The distribution of a tombstone. It must not propagate, because downstream servers may still be entitled to the element.
const OWN_ORGANISATION: &str = "0";

/// Names of tags, in lower case as MISP compares them.
type Tags = Vec<Arc<str>>;

/// Everything that one reader could see in the versions of one event.
#[derive(Debug, Default)]
pub struct EventHistory {
    elements: HashMap<ObjectUuid, ElementHistory>,
    /// Elements missing from the latest version, keyed by their former parent object.
    removed: BTreeMap<Option<ObjectUuid>, BTreeSet<ObjectUuid>>,
    event_tags: Tags,
    /// One allocation for each tag name.
    names: HashSet<Arc<str>>,
    versions: usize,
    /// The most recently added version.
    version: u64,
    /// The event's distribution in that version.
    level: Option<u8>,
    /// The last version that removed an element or changed a distribution.
    restricted_in: Option<u64>,
}

#[derive(Debug, Default)]
struct ElementHistory {
    list: &'static str,
    parent: Option<ObjectUuid>,
    /// The timestamp to serve.
    timestamp: u64,
    /// Hash of the content; `None` while it is removed.
    content: Option<u64>,
    /// The sequence number of the last version that contains the element.
    seen_in: usize,
    /// The last version that changed or removed it; 0 for none.
    changed_in: u64,
    level: Option<u8>,
    /// Whether it had a file in any version.
    has_file: bool,
    /// Whether it was deleted or removed in any version.
    was_deleted: bool,
    /// Tags that the reader has fetched with it.
    tags: Tags,
    /// The template fields, which MISP requires on an object.
    template: Option<Box<Fields>>,
}

impl ElementHistory {
    /// Begins the history of an element whose fields have the hash `content`.
    fn new(list: &'static str, parent: Option<ObjectUuid>, fields: &Fields, content: Option<u64>) -> Self {
        let level = distribution_digit(fields);
        Self { list, parent, timestamp: timestamp_of(fields), content, level, ..Self::default() }
    }

    /// Records the element's state in `version`. Returns whether that deletes it or changes its distribution.
    fn record_version(&mut self, fields: &Fields, content: Option<u64>, version: u64) -> bool {
        let level = distribution_digit(fields);
        let is_deleted = is_true(fields.get("deleted"));
        let has_changed = self.content != content;
        let is_restricted = (has_changed && is_deleted) || self.level != level;

        // MISP ignores a change unless the timestamp advances.
        if has_changed {
            self.timestamp = timestamp_of(fields).max(self.timestamp.saturating_add(1));
            self.changed_in = version;
        }

        self.content = content;
        self.level = level;
        self.has_file |= has_file(&scalar_to_string(fields.get("type")));
        self.was_deleted |= is_deleted;
        is_restricted
    }
}

impl EventHistory {
    /// Adds the next version, prepared for a server; no portions if the reader sees nothing of it.
    ///
    /// Tags are removed later only if the version `was_fetched` by this reader: a MISP that stores an event for the first time attaches
    /// even the tags that are marked as deleted.
    pub fn add(&mut self, version: ObjectVersion, was_fetched: bool, portions: impl Iterator<Item = ServedEvent>) {
        self.versions += 1;
        self.version = version.0;

        for portion in portions {
            let level = distribution_digit(portion.fields());
            if self.level.is_some() && self.level != level {
                self.restricted_in = Some(version.0);
            }
            self.level = level;

            if was_fetched {
                collect_interned_tag_names(portion.fields(), &mut self.event_tags, &mut self.names);
            }
            for list in DELETABLE {
                members(portion.fields(), list)
                    .for_each(|element| self.record_element_version(list, None, element, was_fetched));
            }
        }
        self.record_removals(version);
    }

    /// Adds a withdrawn version to the history of an event, from which a pulling MISP server learns what has
    /// changed. The version's content is gone, and only its `outline` remains: the kind, UUID and timestamp of each
    /// element. That is enough to report those elements as deleted later, since MISP fills in a known object from
    /// its own copy.
    pub fn add_outline(&mut self, version: ObjectVersion, outline: &EventOutline) {
        self.versions += 1;

        // The outline is flat: an object's inner elements follow it directly. So the last outer one is their parent.
        let mut object = None;
        for element in outline.decode_elements() {
            let parent = if element.is_inner { object } else { None };
            object = parent.or(Some(element.uuid));
            self.record_outline_element(element, parent, version);
        }

        // Mark as deleted what earlier versions had and this one lacks.
        self.record_removals(version);
    }

    /// Records an element of a withdrawn `version`, whose content is no longer known.
    fn record_outline_element(&mut self, element: OutlineElement, parent: Option<ObjectUuid>, version: ObjectVersion) {
        let mut history = ElementHistory {
            list: element.list,
            parent,
            timestamp: element.timestamp,
            // A dummy hash, so that any content in a later version counts as a change.
            content: Some(0),
            seen_in: self.versions,
            changed_in: version.0,
            has_file: element.has_file,
            ..ElementHistory::default()
        };

        if let Some(earlier) = self.elements.get(&element.uuid) {
            // MISP ignores an element whose timestamp has not advanced.
            history.timestamp = element.timestamp.max(earlier.timestamp.saturating_add(1));
            history.has_file |= earlier.has_file;
            history.was_deleted = earlier.was_deleted;
        }
        self.elements.insert(element.uuid, history);
    }

    fn record_removals(&mut self, version: ObjectVersion) {
        self.removed.clear();
        for (uuid, element) in self.elements.iter_mut().filter(|(_, element)| element.seen_in < self.versions) {
            if element.content.take().is_some() {
                element.timestamp = version.0.max(element.timestamp.saturating_add(1));

                element.was_deleted = true;
                element.changed_in = version.0;
                self.restricted_in = Some(version.0);
            }
            self.removed.entry(element.parent).or_default().insert(*uuid);
        }
    }

    /// Whether the last version lacks something that an earlier one had.
    pub fn has_removals(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Whether a version after this one removed or deleted an element, or changed a distribution.
    pub fn restricts_after(&self, version: ObjectVersion) -> bool {
        self.restricted_in > Some(version.0)
    }

    /// Raises the timestamps of elements changed in version `from` or later (all if 0). Otherwise a server would keep its own copy
    /// of an element that was tagged or edited there in the meantime.
    ///
    /// The deletions of version `from` keep the timestamp `repeated`, with which the server was already sent them, because MISP
    /// lowers an event's attribute count each time that it accepts a deletion.
    pub fn restamp_repeating(&mut self, from: ObjectVersion, timestamp: u64, repeated: u64) {
        for element in self.elements.values_mut().filter(|element| element.changed_in >= from.0) {
            let is_repeated = element.was_deleted && element.changed_in == from.0;
            element.timestamp = element.timestamp.max(if is_repeated { repeated } else { timestamp });

            // The server's copy may have been emptied without a version that says so.
            element.was_deleted |= from.0 == 0;
        }
    }

    /// Writes the last version, with tombstones. The portions are the same as were [added](Self::add), if any version was.
    pub fn write(&self, portions: impl Iterator<Item = io::Result<ServedEvent>>, out: impl Write) -> io::Result<()> {
        self.write_with(portions, &Fields::new(), out)
    }

    /// Writes the last version of the event, with a tombstone for each element that earlier versions had and it
    /// lacks.
    ///
    /// Unlike [`Self::write`], it adds the fields in `beside` next to the `Event` wrapper.
    pub fn write_with(
        &self,
        portions: impl Iterator<Item = io::Result<ServedEvent>>,
        beside: &Fields,
        out: impl Write,
    ) -> io::Result<()> {
        let mut document = DocumentWriter::new(out)?;
        let mut next_list = 0;
        for portion in portions {
            let mut portion = portion?;
            mark_removed_tags(portion.fields_mut(), &self.event_tags);
            self.write_elements_and_tombstones(portion.fields_mut(), &mut next_list, &mut document)?;

            // Only the event-level fields are left in the portion.
            document.add(portion)?;
        }

        self.write_tombstones_of_earlier_lists(CONTENT.len(), &mut next_list, &mut document)?;
        document.finish(beside)
    }

    /// Moves a portion's elements to the document.
    ///
    /// Elements arrive in the order of `CONTENT`, and a list cannot be reopened. So the tombstones of a list are
    /// written just before the first element of that list or of a later one.
    fn write_elements_and_tombstones(
        &self,
        portion: &mut Fields,
        next_list: &mut usize,
        document: &mut DocumentWriter<impl Write>,
    ) -> io::Result<()> {
        for (position, list) in CONTENT.into_iter().enumerate() {
            let Some(Value::Array(elements)) = portion.get_mut(list) else { continue };
            for mut element in std::mem::take(elements) {
                self.write_tombstones_of_earlier_lists(position + 1, next_list, document)?;
                if let Value::Object(fields) = &mut element {
                    self.update_timestamp_and_add_removals(fields);
                }
                document.write_list_member(list, &element)?;
            }
        }
        Ok(())
    }

    /// Writes the tombstones of the lists in `CONTENT` from `next_list` to before `end`, and advances `next_list`.
    fn write_tombstones_of_earlier_lists(
        &self,
        end: usize,
        next_list: &mut usize,
        document: &mut DocumentWriter<impl Write>,
    ) -> io::Result<()> {
        for list in CONTENT.into_iter().take(end).skip(*next_list) {
            self.build_tombstones(list, None).try_for_each(|tombstone| document.write_list_member(list, &tombstone))?;
            *next_list += 1;
        }
        Ok(())
    }

    /// Records an element of the version that is being added, and how it differs from the previous version.
    fn record_element_version(
        &mut self,
        list: &'static str,
        parent: Option<ObjectUuid>,
        fields: &Fields,
        was_fetched: bool,
    ) {
        let Some(uuid) = uuid_of(fields) else { return };
        let content = Some(hash_content(fields));
        let element = self.elements.entry(uuid).or_insert_with(|| ElementHistory::new(list, parent, fields, content));
        element.seen_in = self.versions;

        let is_restricted = element.record_version(fields, content, self.version);
        if is_restricted {
            self.restricted_in = Some(self.version);
        }

        // A server keeps the tags that it has fetched, so a later version must remove them explicitly.
        if was_fetched && list == "Attribute" {
            collect_interned_tag_names(fields, &mut element.tags, &mut self.names);
        }

        // A MISP object contains elements of its own.
        if list == "Object" {
            element.template = Some(Box::new(copy_template_fields(fields)));
            for list in IN_OBJECT {
                for inner in members(fields, list) {
                    self.record_element_version(list, Some(uuid), inner, was_fetched);
                }
            }
        }
    }

    fn update_timestamp_and_add_removals(&self, fields: &mut Fields) {
        let Some((uuid, element)) = uuid_of(fields).and_then(|uuid| self.elements.get_key_value(&uuid)) else { return };
        if element.timestamp > timestamp_of(fields) {
            fields.insert("timestamp".into(), element.timestamp.to_string().into());
        }
        self.add_deletion_markers(uuid, element, fields);
    }

    fn add_deletion_markers(&self, uuid: &ObjectUuid, element: &ElementHistory, fields: &mut Fields) {
        mark_removed_tags(fields, &element.tags);
        if element.has_file && is_true(fields.get("deleted")) && scalar_to_string(fields.get("value")) == DELETED {
            empty_file(fields);
        }

        if element.list != "Object" {
            return;
        }
        for list in IN_OBJECT {
            members_mut(fields, list).for_each(|inner| self.update_timestamp_and_add_removals(inner));
            self.build_tombstones(list, Some(*uuid)).for_each(|tombstone| append_member(fields, list, tombstone));
        }
        // Also needed for a restored object, because the server stamped its attributes with the time of deletion.
        if element.was_deleted {
            remove_attribute_timestamps(fields);
        }
    }

    fn build_tombstones(&self, list: &'static str, parent: Option<ObjectUuid>) -> impl Iterator<Item = Value> {
        let removed = self.removed.get(&parent).into_iter().flatten();
        let removed = removed.filter_map(|uuid| self.elements.get_key_value(uuid));
        removed
            .filter(move |(_, element)| element.list == list)
            .map(|(uuid, element)| self.build_tombstone(uuid, element))
    }

    fn build_tombstone(&self, uuid: &ObjectUuid, element: &ElementHistory) -> Value {
        let mut fields = nothing_said(element.list);
        fields.extend(element.template.iter().flat_map(|template| template.as_ref().clone()));
        fields.insert("uuid".into(), uuid.hyphenated().into());
        fields.insert("timestamp".into(), element.timestamp.to_string().into());
        fields.insert("distribution".into(), OWN_ORGANISATION.into());
        self.add_deletion_markers(uuid, element, &mut fields);
        fields.into()
    }
}

fn hash_content(element: &Fields) -> u64 {
    let mut hasher = DefaultHasher::new();
    element.hash(&mut hasher);
    hasher.finish()
}

/// The template fields for an object's tombstone. The description is omitted, because it is free text.
fn copy_template_fields(object: &Fields) -> Fields {
    let keys = TEMPLATE.into_iter().filter(|key| *key != "description");
    keys.filter_map(|key| Some((key.to_owned(), object.get(key)?.clone()))).collect()
}

fn distribution_digit(element: &Fields) -> Option<u8> {
    scalar_to_string(element.get("distribution")).bytes().next()
}

fn collect_interned_tag_names(element: &Fields, tags: &mut Tags, names: &mut HashSet<Arc<str>>) {
    for name in tag_names(element).map(str::to_lowercase) {
        let shared = names.get(name.as_str()).cloned().unwrap_or_else(|| name.into());
        names.insert(shared.clone());
        tags.push(shared);
    }
    tags.sort_unstable();
    tags.dedup();
}

/// Adds a deletion marker for each `fetched` tag that the element no longer has.
fn mark_removed_tags(element: &mut Fields, fetched: &Tags) {
    if fetched.is_empty() {
        return;
    }
    let current: HashSet<String> = tag_names(element).map(str::to_lowercase).collect();
    for name in fetched.iter().filter(|name| !current.contains(name.as_ref())) {
        append_member(element, "Tag", json!({ "name": name.as_ref(), "deleted": true, "local": false }));
    }
}

/// The element lists. The index into this array is stored.
const LISTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];
/// Flag on the list index: the element belongs to the preceding object.
const INNER: u8 = 0x80;
/// Flag on the list index: the attribute has a file.
const FILE: u8 = 0x40;
/// One element: the number of its list, its UUID and its timestamp.
const ELEMENT_BYTES: usize = 1 + 16 + 8;

/// The lists of an object.
const IN_OBJECT: [&str; 2] = ["Attribute", "ObjectReference"];

/// The kind, UUID and timestamp of each element of an event, and none of its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventOutline(Vec<u8>);

struct OutlineElement {
    uuid: ObjectUuid,
    list: &'static str,
    is_inner: bool,
    has_file: bool,
    timestamp: u64,
}

impl EventOutline {
    /// The outline of an event whose portions are prepared for a server.
    pub fn of(portions: impl Iterator<Item = ServedEvent>) -> Self {
        let mut outline = Self::default();
        for portion in portions {
            for list in DELETABLE {
                for element in members(portion.fields(), list).filter(|element| uuid_of(element).is_some()) {
                    outline.push(list, 0, element);
                    if list != "Object" {
                        continue;
                    }
                    for inner in IN_OBJECT {
                        members(element, inner).for_each(|element| outline.push(inner, INNER, element));
                    }
                }
            }
        }
        outline
    }

    /// Reads the output of [`Self::as_bytes`].
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Its stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The UUIDs of its elements.
    pub fn uuids(&self) -> impl Iterator<Item = ObjectUuid> {
        self.decode_elements().map(|element| element.uuid)
    }

    fn push(&mut self, list: &str, flags: u8, element: &Fields) {
        let Some(uuid) = uuid_of(element) else { return };
        let Some((list_index, _)) = (0u8..).zip(LISTS).find(|(_, known)| *known == list) else { return };
        let file = if has_file(&scalar_to_string(element.get("type"))) { FILE } else { 0 };

        self.0.push(list_index | flags | file);
        self.0.extend(uuid.0);
        self.0.extend(timestamp_of(element).to_be_bytes());
    }

    fn decode_elements(&self) -> impl Iterator<Item = OutlineElement> {
        self.0.as_chunks::<ELEMENT_BYTES>().0.iter().filter_map(|[number, rest @ ..]| {
            Some(OutlineElement {
                uuid: ObjectUuid(*rest.first_chunk()?),
                list: LISTS.get(usize::from(number & !(INNER | FILE)))?,
                is_inner: number & INNER != 0,
                has_file: number & FILE != 0,
                timestamp: u64::from_be_bytes(*rest.last_chunk()?),
            })
        })
    }
}

/// Writes an event's elements as they arrive. Event-level fields come last, once all attributes have been counted.
#[derive(Debug)]
pub struct DocumentWriter<W> {
    out: W,
    /// The lists started so far. The last one is still open.
    lists: Vec<&'static str>,
    /// Fields of the last portion that are not written yet.
    fields: Fields,
}

impl<W: Write> DocumentWriter<W> {
    /// Begins `{"Event": {..}}`.
    pub fn new(mut out: W) -> io::Result<Self> {
        write!(out, "{{\"{WRAPPER}\":{{")?;
        Ok(Self { out, lists: Vec::new(), fields: Fields::new() })
    }

    /// Writes the elements of a portion. Portions come in the order in which they are made.
    pub fn add(&mut self, portion: ServedEvent) -> io::Result<()> {
        self.fields = portion.into_fields();
        for list in CONTENT {
            let members = match self.fields.get_mut(list) {
                Some(Value::Array(members)) => std::mem::take(members),
                _ => continue,
            };
            members.into_iter().try_for_each(|member| self.write_list_member(list, &member))?;
        }
        Ok(())
    }

    /// Writes one element. All members of a list come one after the other.
    fn write_list_member(&mut self, list: &'static str, member: &Value) -> io::Result<()> {
        if self.lists.last() == Some(&list) {
            self.out.write_all(b",")?;
        } else {
            self.out.write_all(if self.lists.is_empty() { b"" } else { b"]," })?;
            write!(self.out, "\"{list}\":[")?;
            self.lists.push(list);
        }
        Ok(serde_json::to_writer(&mut self.out, member)?)
    }

    /// Writes the event-level fields, then the fields in `beside` next to the `Event` wrapper.
    pub fn finish(mut self, beside: &Fields) -> io::Result<()> {
        let mut is_first = self.lists.is_empty();
        self.out.write_all(if is_first { b"" } else { b"]" })?;

        let Self { mut out, lists, fields } = self;
        for (key, value) in fields.iter().filter(|(key, _)| !lists.contains(&key.as_str())) {
            out.write_all(if std::mem::take(&mut is_first) { b"" } else { b"," })?;
            write_field(&mut out, key, value)?;
        }
        out.write_all(b"}")?;

        for (key, value) in beside {
            out.write_all(b",")?;
            write_field(&mut out, key, value)?;
        }
        out.write_all(b"}")
    }
}

fn write_field(out: &mut impl Write, key: &str, value: &Value) -> io::Result<()> {
    serde_json::to_writer(&mut *out, key)?;
    out.write_all(b":")?;
    Ok(serde_json::to_writer(out, value)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::serve;

    fn uuid(number: u8) -> String {
        format!("0b1c2d3e-0000-4000-8000-0000000000{number:02}")
    }

    fn attribute(number: u8) -> Value {
        json!({ "uuid": uuid(number), "timestamp": "5", "type": "domain", "value": format!("secret{number}.example") })
    }

    fn object(number: u8, attributes: &[u8]) -> Value {
        let attributes: Vec<Value> = attributes.iter().copied().map(attribute).collect();
        json!({ "uuid": uuid(number), "timestamp": "5", "name": "file", "comment": "secret", "Attribute": attributes })
    }

    /// Serves the last of these versions, which are saved at 10, 20 and so on.
    fn served(was_fetched: bool, versions: &[Value]) -> Value {
        served_after(was_fetched, versions, |_| ())
    }

    fn served_after(was_fetched: bool, versions: &[Value], change: impl FnOnce(&mut EventHistory)) -> Value {
        let mut history = EventHistory::default();
        let mut last = None;
        for (time, fields) in (10..).step_by(10).zip(versions) {
            let mut event = json!({ "uuid": uuid(1), "timestamp": time.to_string(), "info": "x", "Tag": [{ "name": "tlp:green" }] });
            event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let event = serve(json!({ "Event": event }));
            history.add(ObjectVersion(time), was_fetched, [event.clone()].into_iter());
            last = Some(event);
        }
        change(&mut history);
        let mut text = Vec::new();
        history.write(last.into_iter().map(Ok), &mut text).unwrap();
        // The strict parser refuses a list that is written twice.
        cresset_interop::json::parse(&text).unwrap();
        serde_json::from_slice::<Value>(&text).unwrap()["Event"].take()
    }

    #[test]
    fn removed_elements_become_tombstones_without_content() {
        let report = json!({ "uuid": uuid(9), "timestamp": "5", "name": "secret", "content": "secret" });
        let first = json!({ "Attribute": [attribute(2)], "Object": [object(3, &[4]), object(5, &[6])], "EventReport": [report] });
        let event =
            served(false, &[first, json!({ "Object": [{ "uuid": uuid(5), "timestamp": "5", "name": "file" }] })]);
        assert!(!event.to_string().contains("secret"), "{event}");
        let [gone, kept] = [0, 1].map(|position| &event["Object"][position]);
        for tombstone in [&event["Attribute"][0], &event["EventReport"][0], gone, &kept["Attribute"][0]] {
            assert_eq!((&tombstone["deleted"], &tombstone["timestamp"]), (&json!(true), &json!("20")), "{tombstone}");
        }
        // MISP looks into an object only if it is newer, and into a deleted one only where there is no timestamp.
        assert_eq!((&kept["deleted"], &kept["timestamp"]), (&json!(false), &json!("6")));
        assert_eq!((&gone["Attribute"][0]["uuid"], gone["Attribute"][0].get("timestamp")), (&json!(uuid(4)), None));
    }

    #[test]
    fn what_comes_back_is_newer_than_its_tombstone() {
        let with = json!({ "Attribute": [attribute(2), attribute(3)] });
        let event = served(false, &[with.clone(), json!({ "Attribute": [attribute(3)] }), with]);
        let times = [0, 1].map(|position| event["Attribute"][position]["timestamp"].as_str().unwrap());
        assert_eq!((times, event["Attribute"].as_array().unwrap().len()), (["21", "5"], 2));
    }

    #[test]
    fn a_repeated_deletion_is_not_newer_than_before() {
        let editions = [2, 3, 4].map(|first| json!({ "Attribute": (first..5).map(attribute).collect::<Vec<_>>() }));
        let event = served_after(true, &editions, |history| history.restamp_repeating(ObjectVersion(20), 35, 25));
        let times = [0, 1, 2].map(|position| event["Attribute"][position]["timestamp"].as_str().unwrap());
        assert_eq!(times, ["25", "35", "5"]);
    }

    #[test]
    fn an_authors_soft_deletion_restricts_once() {
        let mut deleted = attribute(2);
        deleted["deleted"] = json!(true);
        let versions = [attribute(2), deleted.clone(), deleted].map(|one| json!({ "Attribute": [one] }));
        served_after(true, &versions, |history| {
            assert_eq!([10, 20].map(|version| history.restricts_after(ObjectVersion(version))), [true, false]);
        });
    }

    #[test]
    fn tags_are_removed_only_for_a_reader_that_fetched_them() {
        let versions = [json!({}), json!({ "Tag": [{ "name": "tlp:amber" }] })];
        assert_eq!(served(true, &versions)["Tag"][1], json!({ "name": "tlp:green", "deleted": true, "local": false }));
        assert_eq!(served(false, &versions)["Tag"].as_array().unwrap().len(), 1);
    }
}
