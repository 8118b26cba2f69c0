//! Entries of the event index.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::misp::served::{
    ElementKind, EventPortions, Fields, ServedEvent, annotated_event_uuid, append_local_tags, members, portable_uuid,
    text_field, to_fields, uuid_of,
};
use cresset_interop::{RebuildError, timestamps};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use serde_json::{Value, json};

use crate::draft::{STANDING, mark_as_draft};

/// An event without its content, as `events/index` lists it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexEntry {
    pub(crate) event: Fields,
    /// The number of attributes that have each tag, by tag name and colour.
    pub(crate) attribute_tags: BTreeMap<(String, String), usize>,
    /// The kind and UUID of each element except attributes, so that a lookup loads only the event that contains it.
    pub(crate) others: BTreeSet<(ElementKind, ObjectUuid)>,
}

/// An [`IndexEntry`] for a cache: as text its fields take a fifth of the memory.
#[derive(Debug)]
pub struct PackedEntry {
    event: Box<[u8]>,
    attribute_tags: Box<[((String, String), usize)]>,
    others: Box<[(ElementKind, ObjectUuid)]>,
}

impl PackedEntry {
    pub fn unpack(&self) -> Option<IndexEntry> {
        Some(IndexEntry {
            event: serde_json::from_slice(&self.event).ok()?,
            attribute_tags: self.attribute_tags.iter().cloned().collect(),
            others: self.others.iter().copied().collect(),
        })
    }

    /// Heap memory that it takes.
    pub fn bytes(&self) -> usize {
        let names: usize = self.attribute_tags.iter().map(|((name, colour), _)| name.len() + colour.len()).sum();
        self.event.len() + size_of_val(&*self.attribute_tags) + names + size_of_val(&*self.others)
    }
}

/// Stored entries refer to these by position.
pub(crate) const FIELDS: [&str; 22] = [
    "id",
    "org_id",
    "date",
    "info",
    "uuid",
    "published",
    "analysis",
    "attribute_count",
    "orgc_id",
    "timestamp",
    "distribution",
    "sharing_group_id",
    "proposal_email_lock",
    "locked",
    "threat_level_id",
    "publish_timestamp",
    "disable_correlation",
    "extends_uuid",
    "protected",
    "Org",
    "Orgc",
    "Tag",
];

impl From<&ServedEvent> for IndexEntry {
    fn from(event: &ServedEvent) -> Self {
        let fields = FIELDS.iter().filter_map(|key| Some(((*key).to_owned(), event.fields().get(*key)?.clone())));
        let mut attribute_tags = BTreeMap::<(String, String), usize>::new();
        for tag in event.attributes().flat_map(|(_, attribute)| tag_names_and_colours(attribute)) {
            *attribute_tags.entry(tag).or_default() += 1;
        }
        let others = event.elements(&|kind, _| !matches!(kind, ElementKind::Event | ElementKind::Attribute));
        let others = others.iter().filter_map(|element| element.path.last().copied()).collect();
        Self { event: fields.collect(), attribute_tags, others }
    }
}

impl IndexEntry {
    /// Builds the entry from the portions of an event.
    pub fn of<P: Borrow<ServedEvent>, E>(portions: impl IntoIterator<Item = Result<P, E>>) -> Result<Self, E> {
        let mut whole = Self::default();
        for portion in portions {
            let Self { event, attribute_tags, others } = Self::from(portion?.borrow());
            // The last portion has the final attribute count.
            whole.event = event;
            whole.others.extend(others);
            for (tag, uses) in attribute_tags {
                *whole.attribute_tags.entry(tag).or_default() += uses;
            }
        }
        Ok(whole)
    }

    /// Like [`Self::of`]. The values of a large list add only their number to the entry, so they are not rebuilt.
    pub(crate) fn of_portions(portions: &EventPortions) -> Result<Self, RebuildError> {
        if !portions.is_one() && portions.has_only_bare_attributes() {
            return Ok(Self::from(&portions.metadata()?));
        }
        Self::of(portions.iter())
    }

    /// The same entry with another `timestamp`.
    #[must_use]
    pub fn with_timestamp(mut self, seconds: u64) -> Self {
        self.event.insert("timestamp".into(), seconds.to_string().into());
        self
    }

    /// Packs the entry to use less memory.
    pub fn pack(self) -> PackedEntry {
        PackedEntry {
            event: Value::Object(self.event).to_string().into_bytes().into(),
            attribute_tags: self.attribute_tags.into_iter().collect(),
            others: self.others.into_iter().collect(),
        }
    }

    /// An entry that has only what [`Self::minimal`] needs.
    pub fn outline(uuid: &ObjectUuid, id: u64, version: ObjectVersion, creator: &ObjectUuid) -> Self {
        let fields = [
            ("uuid", uuid.hyphenated().into()),
            ("id", id.to_string().into()),
            ("timestamp", timestamps::in_seconds(version.0).to_string().into()),
            ("Orgc", json!({ "uuid": creator.hyphenated() })),
        ];
        Self { event: to_fields(fields), ..Self::default() }
    }

    /// The event fields that [`crate::SearchCriteria`] filters on.
    pub fn fields(&self) -> &Fields {
        &self.event
    }

    /// Whether the event has an element, other than an attribute, that `is_wanted` accepts by kind and identity.
    pub fn has_element(&self, is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool) -> bool {
        self.others.iter().any(|(kind, uuid)| is_wanted(*kind, uuid))
    }

    /// The complete entry, as `events/index` returns it.
    pub fn full(&self) -> Value {
        let mut line = self.event.clone();
        line.insert("sighting_timestamp".into(), "0".into());
        let id = text_field(&self.event, "id");
        let tag = |tag: Value| {
            let tag_id = tag.get("id").cloned().unwrap_or_default();
            json!({ "id": tag_id, "event_id": id, "tag_id": tag_id, "local": false, "relationship_type": "", "Tag": tag })
        };
        let tags = match line.remove("Tag") {
            Some(Value::Array(tags)) => tags.into_iter().map(tag).collect(),
            _ => Vec::new(),
        };
        line.insert("EventTag".into(), Value::Array(tags));
        Value::Object(line)
    }

    /// The minimal entry, which a pulling server compares with its own copy.
    pub fn minimal(&self) -> Value {
        let creator = self.event.get("Orgc").and_then(|creator| creator.get("uuid")).cloned().unwrap_or_default();
        let uuid = text_field(&self.event, "uuid");
        let uuid = ObjectUuid::parse_hyphenated(uuid)
            .map_or_else(|_| uuid.to_owned(), |uuid| portable_uuid(&uuid).hyphenated());
        json!({
            "id": text_field(&self.event, "id"),
            "timestamp": text_field(&self.event, "timestamp"),
            "sighting_timestamp": "0",
            "published": true,
            "uuid": uuid,
            "orgc_uuid": creator,
        })
    }

    /// Name and colour of each tag on the event.
    pub fn event_tags(&self) -> impl Iterator<Item = (String, String)> {
        tag_names_and_colours(&self.event)
    }

    /// The number of attributes that have each tag, by tag name and colour.
    pub fn attribute_tags(&self) -> &BTreeMap<(String, String), usize> {
        &self.attribute_tags
    }

    /// A copy of this entry with local tags added.
    #[must_use]
    pub fn with_local_tags<'t>(&self, names: impl IntoIterator<Item = &'t str>) -> Self {
        let mut entry = self.clone();
        append_local_tags(&mut entry.event, names);
        entry
    }

    /// The event that this one annotates, if it is an annotation event.
    pub fn annotated_event(&self) -> Option<ObjectUuid> {
        annotated_event_uuid(&uuid_of(&self.event)?, &self.event)
    }

    /// A copy of this entry marked as unpublished, with `standing` as its status.
    pub fn to_draft(&self, standing: Value) -> Self {
        let mut draft = self.clone();
        mark_as_draft(&mut draft.event, standing);
        draft
    }

    /// A copy of this entry whose status `standing` reports that it hides the reader's draft with the same UUID.
    pub fn in_place_of_own(&self, standing: Value) -> Self {
        let mut line = self.clone();
        line.event.insert(STANDING.to_owned(), standing);
        line
    }
}

fn tag_names_and_colours(element: &Fields) -> impl Iterator<Item = (String, String)> {
    members(element, "Tag")
        .filter_map(|tag| Some((tag.get("name")?.as_str()?.to_owned(), text_field(tag, "colour").into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::serve;
    use cresset_interop::misp::served::number_of;

    #[test]
    fn packed_entries_and_outlines_say_the_same_as_the_whole_entry() {
        let creator = ObjectUuid::parse_hyphenated("5b1f2c6e-0000-4000-8000-00000000feed").unwrap();
        let event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1795302750000", "info": "Packed",
            "Orgc": { "name": "CERT", "uuid": creator.hyphenated() },
            "Object": [{ "name": "file", "Attribute": [{ "type": "filename", "value": "a", "Tag": [{ "name": "c2" }] }] }],
        }}));
        let entry = IndexEntry::from(&event);
        assert_eq!(entry.clone().pack().unpack().unwrap().full().to_string(), entry.full().to_string());
        assert_eq!(entry.clone().pack().unpack().as_ref(), Some(&entry));
        let version = ObjectVersion(1_795_302_750_000);
        assert_eq!(
            IndexEntry::outline(event.uuid(), number_of(event.uuid()), version, &creator).minimal(),
            entry.minimal()
        );
    }
}
