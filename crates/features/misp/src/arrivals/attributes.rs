//! The arrival times of one event's attributes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cresset_interop::misp::server::{Fields, ServedEvent};
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;

use crate::ids::parse_json_uuid;

/// Fields that change while the attribute stays the same. One without a timestamp has its event's.
const IGNORED_FIELDS: [&str; 3] = ["timestamp", "id", "event_id"];

/// When each attribute of one state of an event got its present form.
#[derive(Default)]
pub(crate) struct AttributeTimes {
    pub(crate) version: u64,
    /// The digest of the event's version and visible parts.
    pub(crate) state: u64,
    /// When that state arrived.
    pub(crate) time: u64,
    /// Sorted: a digest of the UUID, a digest of the content, and the time.
    entries: Vec<[u64; 3]>,
}

impl AttributeTimes {
    pub(crate) fn new(version: u64, state: u64, time: UnixSeconds) -> Self {
        Self { version, state, time: time.0, entries: Vec::new() }
    }

    /// Adds an event's attributes. Those that are the same in `earlier` keep their times.
    pub(crate) fn add_event<'e>(&mut self, portions: impl Iterator<Item = Cow<'e, ServedEvent>>, earlier: &Self) {
        let mut contents = BTreeMap::<u64, u64>::new();
        for portion in portions {
            // Attributes inherit their event's labels, so a new label must reach a client that polls attributes.
            let tags = portion.fields().get("Tag").map(Value::to_string).unwrap_or_default();
            let labels = digest(&[tags.as_bytes()]).to_be_bytes();

            for (_, attribute) in portion.attributes() {
                let Some(uuid) = parse_json_uuid(attribute.get("uuid")) else { continue };
                let fields =
                    Vec::from_iter(attribute.iter().filter(|(key, _)| !IGNORED_FIELDS.contains(&key.as_str())));
                let content = digest(&[&labels, &serde_json::to_vec(&fields).unwrap_or_default()]);
                // Attributes with the same UUID share a time.
                let sum = contents.entry(digest_uuid(&uuid)).or_default();
                *sum = sum.wrapping_add(content);
            }
        }

        for (id, content) in contents {
            let time = match earlier.find(id) {
                Some([_, known, time]) if known == content => time,
                _ => self.time,
            };
            self.entries.push([id, content, time]);
        }
    }

    pub(crate) fn contains(&self, attribute: &ObjectUuid) -> bool {
        self.find(digest_uuid(attribute)).is_some()
    }

    /// Replaces the authors' timestamps in a portion. Objects get the `time` of their event.
    pub(crate) fn apply(&self, portion: &mut ServedEvent, time: UnixSeconds) {
        let event = portion.fields_mut();
        self.apply_to_parent(event, time);
        list_members(event, "Object").for_each(|object| self.apply_to_parent(object, time));
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(self.entries.as_slice())
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let heading = [self.version, self.state, self.time];
        heading.iter().chain(self.entries.as_flattened()).flat_map(|number| number.to_be_bytes()).collect()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut rows = bytes.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|row| row.map(u64::from_be_bytes));
        let [version, state, time] = rows.next()?;
        Some(Self { version, state, time, entries: rows.collect() })
    }

    fn apply_to_parent(&self, parent: &mut Fields, time: UnixSeconds) {
        parent.insert("timestamp".into(), time.to_string().into());
        for attribute in list_members(parent, "Attribute") {
            let entry = parse_json_uuid(attribute.get("uuid")).and_then(|uuid| self.find(digest_uuid(&uuid)));
            // A concurrent request may have recorded a later time, which must not move this client's cursor.
            let since = entry.map_or(time.0, |[_, _, since]| since.min(time.0));
            attribute.insert("timestamp".into(), since.to_string().into());
        }
    }

    fn find(&self, id: u64) -> Option<[u64; 3]> {
        let index = self.entries.binary_search_by_key(&id, |[id, ..]| *id).ok()?;
        self.entries.get(index).copied()
    }
}

fn digest_uuid(uuid: &ObjectUuid) -> u64 {
    digest(&[&uuid.0])
}

fn digest(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(domain::NATIVE.digest(parts).first_chunk().copied().unwrap_or_default())
}

fn list_members<'f>(parent: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    parent.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
