//! A server's copy of an event, reduced to what is needed to compare it.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::LazyLock;

use cresset_interop::json::marks;
use cresset_interop::misp::served::DELETED;
use cresset_misp_events::has_file;
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use serde_json::Value;

use super::{ConnectorError, Result};

const CONTENT_FIELDS: [&str; 6] = ["type", "value", "comment", "info", "name", "content"];
/// Servers format these differently, so only their presence is compared.
const TIMES: [&str; 2] = ["first_seen", "last_seen"];
/// Maximum elements and tags per event. Three bytes of JSON can produce an element that needs 48 bytes of memory.
const MEMBERS_MAX: usize = 1 << 20;

/// An event, or an element of one.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "RawRemoteElement")]
pub(super) struct RemoteCopy {
    pub(super) uuid: Option<ObjectUuid>,
    /// The element's `timestamp`.
    pub(super) saved: u64,
    pub(super) is_deleted: bool,
    /// Whether it is deleted with its content overwritten, which is how this hub retracts elements.
    pub(super) is_emptied: bool,
    /// Whether it is an attribute with a file.
    pub(super) has_file: bool,
    pub(super) content_hash: u64,
    /// `None` if all lists are empty, which saves memory for most attributes of a large event.
    lists: Option<Box<RemoteChildren>>,
}

#[derive(Debug, Default)]
pub(super) struct RemoteChildren {
    /// The server's ids of the open proposals on this element.
    pub(super) proposals: Vec<u64>,
    /// Names of its tags, without local ones.
    pub(super) tags: Vec<String>,
    attributes: Vec<RemoteCopy>,
    objects: Vec<RemoteCopy>,
    reports: Vec<RemoteCopy>,
    pub(super) references: Vec<RemoteCopy>,
    /// Notes, opinions and relationships, which MISP does not delete on a push.
    pub(super) notes: Vec<RemoteCopy>,
}

impl RemoteChildren {
    fn is_empty(&self) -> bool {
        let elements = [&self.attributes, &self.objects, &self.reports, &self.references, &self.notes];
        self.proposals.is_empty() && self.tags.is_empty() && elements.into_iter().all(Vec::is_empty)
    }
}

impl Deref for RemoteCopy {
    type Target = RemoteChildren;

    fn deref(&self) -> &RemoteChildren {
        static EMPTY: LazyLock<RemoteChildren> = LazyLock::new(RemoteChildren::default);
        self.lists.as_deref().unwrap_or(&EMPTY)
    }
}

/// An event as a server sends it.
#[derive(Deserialize)]
pub(super) struct EventWrapper<T> {
    #[serde(rename = "Event")]
    pub(super) event: T,
}

impl RemoteCopy {
    /// Parses the response to `events/view`.
    pub(super) fn parse_view_response(what: &'static str, body: &[u8]) -> Result<Self> {
        if count_containers_in_arrays(body) > MEMBERS_MAX {
            return Err(ConnectorError::Unreadable(what));
        }
        let event = serde_json::from_slice::<EventWrapper<Self>>(body).ok().map(|response| response.event);
        // Without the UUID check, any other object would pass for an empty event.
        event.filter(|event| event.uuid.is_some()).ok_or(ConnectorError::Unreadable(what))
    }

    /// Reads an event that this hub is about to push.
    pub(super) fn from_outgoing_event(event: &serde_json::Map<String, Value>) -> Result<Self> {
        Self::deserialize(event).map_err(|_| ConnectorError::Unreadable("events/edit"))
    }

    /// Whether it has a tag. MISP compares names without regard to case.
    pub(super) fn has_tag(&self, name: &str) -> bool {
        self.tags.iter().any(|tag| tag == name || tag.trim().to_lowercase() == name.trim().to_lowercase())
    }

    pub(super) fn elements_in_list(&self, name: &str) -> &[Self] {
        match name {
            "Attribute" => &self.attributes,
            "Object" => &self.objects,
            "EventReport" => &self.reports,
            _ => &[],
        }
    }

    /// Its attributes, those in objects included.
    pub(super) fn all_attributes(&self) -> impl Iterator<Item = &Self> {
        self.attributes.iter().chain(self.objects.iter().flat_map(|object| &object.attributes))
    }

    /// Counts the undeleted descendants whose UUID satisfies `fits`. Notes on a deleted element count as deleted.
    pub(super) fn count_undeleted(&self, fits: &impl Fn(&ObjectUuid) -> bool) -> usize {
        let is_living = |element: &Self| !element.is_deleted && element.uuid.as_ref().is_some_and(fits);
        let notes = self.notes.iter().filter(|note| !self.is_deleted && is_living(note)).count();
        let inside = [&self.attributes, &self.objects, &self.reports].into_iter().flatten();
        notes + inside.map(|element| usize::from(is_living(element)) + element.count_undeleted(fits)).sum::<usize>()
    }
}

/// Counts the objects and arrays that are members of arrays.
fn count_containers_in_arrays(json: &[u8]) -> usize {
    let mut before = 0;
    marks(json)
        .filter(|mark| matches!((std::mem::replace(&mut before, *mark), mark), (b'[' | b',', b'[' | b'{')))
        .count()
}

/// Drops duplicates, and elements without a UUID, which cannot be addressed.
fn keep_elements_with_distinct_uuids(mut elements: Vec<RemoteCopy>) -> Vec<RemoteCopy> {
    let mut seen = BTreeSet::new();
    elements.retain(|element| element.uuid.is_some_and(|uuid| seen.insert(uuid)));
    elements
}

/// Hashes an element's content, ignoring case: servers store some values in lower case.
pub(super) fn hash_content<'w>(field: impl Fn(&str) -> Option<&'w str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    CONTENT_FIELDS.map(|name| field(name).unwrap_or_default().trim().to_lowercase()).hash(&mut hasher);
    TIMES.map(|name| field(name).is_none_or(str::is_empty)).hash(&mut hasher);
    hasher.finish()
}

/// `hash_content` for an element that this hub pushes.
pub(super) fn hash_fields(element: &serde_json::Map<String, Value>) -> u64 {
    hash_content(|name| element.get(name).and_then(Value::as_str))
}

/// The fields of an element that matter; all others are skipped while parsing.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RawRemoteElement {
    uuid: LenientJsonScalar,
    timestamp: LenientJsonScalar,
    deleted: LenientJsonScalar,
    r#type: LenientJsonScalar,
    value: LenientJsonScalar,
    comment: LenientJsonScalar,
    info: LenientJsonScalar,
    name: LenientJsonScalar,
    content: LenientJsonScalar,
    first_seen: LenientJsonScalar,
    last_seen: LenientJsonScalar,
    #[serde(rename = "Tag", deserialize_with = "deserialize_list")]
    tags: Vec<Tag>,
    #[serde(rename = "Attribute", deserialize_with = "deserialize_list")]
    attributes: Vec<RemoteCopy>,
    #[serde(rename = "Object", deserialize_with = "deserialize_list")]
    objects: Vec<RemoteCopy>,
    #[serde(rename = "EventReport", deserialize_with = "deserialize_list")]
    reports: Vec<RemoteCopy>,
    #[serde(rename = "ObjectReference", deserialize_with = "deserialize_references")]
    references: Vec<RemoteCopy>,
    #[serde(rename = "Note", deserialize_with = "deserialize_list")]
    notes: Vec<RemoteCopy>,
    #[serde(rename = "Opinion", deserialize_with = "deserialize_list")]
    opinions: Vec<RemoteCopy>,
    #[serde(rename = "Relationship", deserialize_with = "deserialize_list")]
    relationships: Vec<RemoteCopy>,
    #[serde(rename = "ShadowAttribute", deserialize_with = "deserialize_list")]
    proposals: Vec<Proposal>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Proposal {
    id: LenientJsonScalar,
    deleted: LenientJsonScalar,
}

/// Deserialises a list, accepting `null` as empty because some tools write that.
fn deserialize_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// In a reference, `Attribute` and `Object` are copies of its target, not lists.
fn deserialize_references<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RemoteCopy>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Reference {
        uuid: LenientJsonScalar,
        deleted: LenientJsonScalar,
    }
    let remote = |Reference { uuid, deleted }| {
        RemoteCopy::from(RawRemoteElement { uuid, deleted, ..RawRemoteElement::default() })
    };
    Ok(deserialize_list(deserializer)?.into_iter().map(remote).collect())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tag {
    name: LenientJsonScalar,
    local: LenientJsonScalar,
    deleted: LenientJsonScalar,
}

impl From<RawRemoteElement> for RemoteCopy {
    /// Reduces a parsed element to what a comparison needs. Its content is kept only as a hash.
    fn from(raw: RawRemoteElement) -> Self {
        let is_deleted = raw.deleted.is_true();
        // This hub retracts an element by deleting it and overwriting its content with a placeholder.
        let has_placeholder = [&raw.value, &raw.comment, &raw.name].into_iter().any(|field| field.0 == DELETED);

        Self {
            uuid: ObjectUuid::parse_hyphenated(&raw.uuid.0).ok(),
            saved: raw.timestamp.0.parse().unwrap_or_default(),
            is_deleted,
            is_emptied: is_deleted && has_placeholder,
            has_file: has_file(&raw.r#type.0),
            content_hash: hash_content(|name| raw.get_content_field(name)),
            lists: raw.into_children(),
        }
    }
}

impl RawRemoteElement {
    /// Returns a field that counts as content, by its JSON name.
    fn get_content_field(&self, name: &str) -> Option<&str> {
        let field = match name {
            "type" => &self.r#type,
            "value" => &self.value,
            "comment" => &self.comment,
            "info" => &self.info,
            "name" => &self.name,
            "content" => &self.content,
            "first_seen" => &self.first_seen,
            "last_seen" => &self.last_seen,
            _ => return None,
        };
        Some(&field.0)
    }

    /// Returns the element's shared tags, open proposals and child elements, if it has any.
    fn into_children(self) -> Option<Box<RemoteChildren>> {
        let shared_tags = self.tags.into_iter().filter(|tag| !tag.local.is_true() && !tag.deleted.is_true());
        let open_proposals = self.proposals.iter().filter(|proposal| !proposal.deleted.is_true());
        let lists = RemoteChildren {
            proposals: open_proposals.filter_map(|proposal| proposal.id.0.parse().ok()).collect(),
            tags: shared_tags.map(|tag| tag.name.0).collect(),
            attributes: keep_elements_with_distinct_uuids(self.attributes),
            objects: keep_elements_with_distinct_uuids(self.objects),
            reports: keep_elements_with_distinct_uuids(self.reports),
            references: keep_elements_with_distinct_uuids(self.references),
            notes: [self.notes, self.opinions, self.relationships].into_iter().flatten().collect(),
        };
        if lists.is_empty() { None } else { Some(Box::new(lists)) }
    }
}

/// A string, number or boolean: MISP's versions differ in which they write.
#[derive(Debug, Default)]
struct LenientJsonScalar(String);

impl LenientJsonScalar {
    fn is_true(&self) -> bool {
        ["1", "true"].contains(&self.0.as_str())
    }
}

impl<'de> Deserialize<'de> for LenientJsonScalar {
    /// Reads any JSON scalar as text. `null` becomes the empty string.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScalarVisitor)
    }
}

struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
    type Value = LenientJsonScalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, number or boolean")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar(text.to_owned()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar(number.to_string()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar(number.to_string()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar(number.to_string()))
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar(flag.to_string()))
    }

    fn visit_unit<E: Error>(self) -> Result<LenientJsonScalar, E> {
        Ok(LenientJsonScalar::default())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const UUID: &str = "0b1c2d3e-0000-4000-8000-000000000001";

    fn read(event: &Value) -> RemoteCopy {
        RemoteCopy::parse_view_response("x", json!({ "Event": event }).to_string().as_bytes()).unwrap()
    }

    #[test]
    fn a_copy_reads_in_each_form_that_servers_write() {
        for (yes, no) in [(json!(true), json!(false)), (json!("1"), json!("0")), (json!(1), json!(null))] {
            let event = json!({ "uuid": UUID, "timestamp": "7", "Galaxy": [{ "x": {} }], "Attribute": [
                { "uuid": UUID, "timestamp": 9, "deleted": no, "value": "A.example ", "Tag": [{ "name": "x", "local": yes }, { "name": "y", "local": no }], "Note": [{ "uuid": UUID }] },
                { "uuid": UUID.replace("0b", "1b"), "deleted": yes, "value": "deleted", "Note": [{ "uuid": UUID }] },
            ]});
            let remote = read(&event);
            let [living, gone] = remote.elements_in_list("Attribute") else { panic!("{remote:?}") };
            assert_eq!((remote.saved, living.saved, living.tags.as_slice()), (7, 9, ["y".to_owned()].as_slice()));
            assert_eq!((living.is_deleted, gone.is_deleted, gone.is_emptied), (false, true, true));
            assert_eq!(
                living.content_hash,
                hash_fields(json!({ "value": "a.example", "comment": "" }).as_object().unwrap())
            );
            assert_eq!((remote.count_undeleted(&|_| true), remote.count_undeleted(&|_| false)), (2, 0));
        }
    }

    #[test]
    fn a_small_response_cannot_exhaust_memory() {
        let with = |members: String| format!(r#"{{"Event":{{"uuid":"{UUID}","Attribute":[{members}{{}}]}}}}"#);
        assert!(RemoteCopy::parse_view_response("x", with("{}, ".repeat(MEMBERS_MAX)).as_bytes()).is_err());
        assert!(
            RemoteCopy::parse_view_response(
                "x",
                with(format!(r#"{{"value":"\"{}"}},"#, "[".repeat(2 * MEMBERS_MAX))).as_bytes()
            )
            .is_ok()
        );
        let twins = RemoteCopy::parse_view_response("x", with(format!(r#"{{"uuid":"{UUID}"}},"#).repeat(9)).as_bytes())
            .unwrap();
        assert_eq!(twins.elements_in_list("Attribute").len(), 1);
    }

    #[test]
    fn anything_but_an_event_is_rejected() {
        for body in ["", "[]", "{}", r#"{"Event":[]}"#, r#"{"Event":{"uuid":{}}}"#, r#"{"Event":{"Attribute":{}}}"#] {
            assert!(RemoteCopy::parse_view_response("x", body.as_bytes()).is_err(), "{body}");
        }
    }
}
