//! Entries of the event index: as they are served, cached and stored.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::misp::served::{
    ElementKind, EventPortions, Fields, Organisation, ServedEvent, ServerContext, annotated_event_uuid,
    append_local_tags, is_true, members, organisation_to_fields, portable_uuid, text_field, to_fields, uuid_of,
};
use cresset_interop::{RebuildError, timestamps};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use minicbor::{Decode, Encode};
use serde_json::{Value, json};

use crate::draft::{STANDING, mark_as_draft};

/// An event without its content, as `events/index` lists it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexEntry {
    pub(crate) event: Fields,
    /// The number of attributes that have each tag, by tag name and colour.
    pub(crate) attribute_tags: BTreeMap<(String, String), usize>,
    /// The kind and UUID of each element except attributes, so that a lookup loads only the event that contains it.
    others: BTreeSet<(ElementKind, ObjectUuid)>,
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
const FIELDS: [&str; 22] = [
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
        shorten_title(&mut line);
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

    /// The parts of an event's entry.
    ///
    /// # Errors
    /// As [`EventPortions::new`] and [`EventPortions::iter`].
    pub fn parts_of(view: VerifiedView) -> Result<Vec<IndexPart>, RebuildError> {
        // No served creator has this UUID, so the event is locked exactly if it names its creator.
        let nobody = Organisation { uuid: ObjectUuid([u8::MAX; 16]), name: String::new() };
        let context = ServerContext { host: &nobody, creator: &nobody, published: UnixSeconds(0) };
        let Self { event, attribute_tags, others } = Self::of_portions(&EventPortions::new(view, context)?)?;

        let is_stored = |key: &str| !OF_SERVER.contains(&key) && (key != "Orgc" || is_true(event.get("locked")));
        let fields = FIELDS.map(|key| if is_stored(key) { event.get(key).map(Value::to_string) } else { None });

        let mut parts = vec![IndexPart::Fields(fields.into())];
        parts.extend(attribute_tags.into_iter().map(|(tag, uses)| IndexPart::AttributeTag(tag, uses)));
        parts.extend(others.into_iter().map(|(kind, uuid)| IndexPart::Element(kind.key().to_owned(), uuid)));
        Ok(parts)
    }

    /// The entry that a server shows for the event with this UUID and numeric id. `None` if the parts are invalid.
    pub fn from_parts(parts: Vec<IndexPart>, uuid: &ObjectUuid, id: u64, context: ServerContext<'_>) -> Option<Self> {
        let mut entry = Self::default();
        for part in parts {
            match part {
                IndexPart::Fields(stored) => entry.event = restore_event_fields(&stored, uuid, id, context)?,
                IndexPart::AttributeTag(tag, uses) => {
                    entry.attribute_tags.insert(tag, uses);
                }
                IndexPart::Element(kind, uuid) => {
                    entry.others.insert((serde_json::from_value(Value::String(kind)).ok()?, uuid));
                }
            }
        }
        (!entry.event.is_empty()).then_some(entry)
    }
}

fn tag_names_and_colours(element: &Fields) -> impl Iterator<Item = (String, String)> {
    members(element, "Tag")
        .filter_map(|tag| Some((tag.get("name")?.as_str()?.to_owned(), text_field(tag, "colour").into())))
}

/// The longest title in a list, so that a few events cannot make it too long for a response.
const LISTED_TITLE_CHARS_MAX: usize = 4_096;

/// Cuts the title of an event for a list.
pub fn shorten_title(event: &mut Fields) {
    if let Some(Value::String(title)) = event.get_mut("info")
        && let Some((end, _)) = title.char_indices().nth(LISTED_TITLE_CHARS_MAX)
    {
        *title = format!("{}…", title.split_at(end).0);
    }
}

/// The fields that [`IndexEntry::from_parts`] fills in.
const OF_SERVER: [&str; 7] = ["id", "uuid", "org_id", "orgc_id", "Org", "locked", "publish_timestamp"];

/// A part of an [`IndexEntry`]. A small change of an event changes few of them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum IndexPart {
    /// The JSON text of each of the event's fields, in a fixed order.
    #[n(0)]
    Fields(#[n(0)] Vec<Option<String>>),
    /// Name and colour of a tag, and the number of attributes that have it.
    #[n(1)]
    AttributeTag(#[n(0)] (String, String), #[n(1)] usize),
    /// The kind and UUID of an element that is not an attribute.
    #[n(2)]
    Element(#[n(0)] String, #[n(1)] ObjectUuid),
}

/// Rebuilds an event's entry in MISP's event list (the index) from its stored form. That form omits what depends on
/// the server, such as the numeric `id` and the hosting organisation, so those are filled in here. `stored` holds
/// the JSON text of each field, in the order of [`FIELDS`]. Returns `None` if it is invalid.
fn restore_event_fields(
    stored: &[Option<String>],
    uuid: &ObjectUuid,
    id: u64,
    context: ServerContext<'_>,
) -> Option<Fields> {
    let stored_fields = FIELDS.into_iter().zip(stored.iter().map(Option::as_deref));

    // In MISP, `Org` is the organisation that hosts an event, and `Orgc` the one that created it.
    let mut host = organisation_to_fields(context.host);
    let (_, stored_creator) = stored_fields.clone().find(|(key, _)| *key == "Orgc")?;
    let mut creator: Fields = match stored_creator {
        Some(text) => serde_json::from_str(text).ok()?,
        None => organisation_to_fields(context.creator),
    };

    // Only the hosting organisation is `local`. An event that another one created is `locked` against edits.
    let is_foreign = creator.get("uuid") != host.get("uuid");
    host.insert("local".into(), true.into());
    creator.insert("local".into(), (!is_foreign).into());

    // Take each field from this server if it depends on it, and otherwise from the stored text.
    let mut fields = Fields::with_capacity(FIELDS.len());
    for (key, text) in stored_fields {
        let value: Value = match (key, text) {
            ("id", _) => id.to_string().into(),
            ("uuid", _) => uuid.hyphenated().into(),
            ("org_id", _) => host.get("id")?.clone(),
            ("orgc_id", _) => creator.get("id")?.clone(),
            ("Org", _) => host.clone().into(),
            ("Orgc", _) => creator.clone().into(),
            ("locked", _) => is_foreign.into(),
            ("publish_timestamp", _) => context.published.to_string().into(),
            (_, Some(text)) => serde_json::from_str(text).ok()?,
            (_, None) => continue,
        };
        fields.insert(key.to_owned(), value);
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_interop::misp::served::{number_of, portable_uuid};
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::suite::Suite;
    use serde_json::json;

    use super::*;
    use crate::tests::serve;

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

    #[test]
    fn a_list_cuts_a_huge_title_that_filters_still_see() {
        let longest = "é".repeat(LISTED_TITLE_CHARS_MAX);
        for (title, listed) in [(longest.clone(), longest.clone()), (format!("{longest}end"), format!("{longest}…"))]
        {
            let event = json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": title });
            let entry = IndexEntry::from(&serve(json!({ "Event": event })));
            assert_eq!(entry.full()["info"], listed);
            assert_eq!(entry.fields()["info"], title);
        }
    }

    #[test]
    fn parts_give_the_entry_of_the_served_event_whoever_created_it() {
        let named =
            |byte: u8| Organisation { uuid: portable_uuid(&ObjectUuid([byte; 16])), name: format!("Hub {byte}") };
        let [host, creator] = [2, 3].map(named);
        let context = ServerContext { host: &host, creator: &creator, published: UnixSeconds(1_795_302_999) };
        let uuid = ObjectUuid::parse_hyphenated("0b1c2d3e-0000-4000-8000-000000000001").unwrap();
        for stated in [
            json!({}),
            json!({ "name": "CERT", "local": true }),
            json!({ "name": "Ours", "uuid": host.uuid.hyphenated() }),
            json!({ "name": "", "uuid": ObjectUuid([u8::MAX; 16]).hyphenated() }),
        ] {
            let event = json!({ "Event": {
                "uuid": uuid.hyphenated(), "timestamp": "1795302750", "info": "Parts", "Orgc": stated,
                "Object": [{ "name": "file", "Attribute": [{ "type": "filename", "value": "a", "Tag": [{ "name": "c2" }] }] }],
            }});
            let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
            let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
            let served = IndexEntry::of(EventPortions::new(view.clone(), context).unwrap().iter()).unwrap();
            let parts = IndexEntry::parts_of(view).unwrap();
            assert_eq!(IndexEntry::from_parts(parts, &uuid, number_of(&uuid), context), Some(served));
        }
    }
}
