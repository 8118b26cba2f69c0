//! A STIX document as it is submitted, and as the hub keeps it until it is parsed.
//!
//! A STIX bundle has no version and an envelope has no id. The hub adds both in a wrapper, leaving the objects unchanged:
//! `{"x_cresset": {"uuid": "...", "version": 1}, "stix": ...}`. See [`DocumentHeader`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::validate::{read_timestamp, split_id};
use super::values::iter_properties;
use crate::formats::format::ParseError;
use crate::values::json::{self, Value, quote_json_string};
use crate::values::uuids::uuid_from_digest;

pub(super) const OBJECTS: &str = "objects";
const HEADER: &str = "x_cresset";
const CONTENT: &str = "stix";
pub(super) const LABELLED: &str = "labelled";
const ANSWERS: &str = "answers";

cresset_protocol::states! {
    /// The top-level structure of a document. Its name is the container unit's type.
    pub(super) enum DocumentShape {
        /// A bundle, or a TAXII envelope, which is converted to a bundle.
        Bundle = "bundle",
        List = "list",
        Object = "object",
    }
}

pub(super) struct StixDocument<'v, 'a> {
    /// The submitted document, without the hub's header.
    pub(super) content: &'v Value<'a>,
    pub(super) shape: DocumentShape,
    header: Option<&'v Value<'a>>,
}

impl<'v, 'a> StixDocument<'v, 'a> {
    pub(super) fn from_json(value: &'v Value<'a>) -> Result<Self, ParseError> {
        let (header, content) = match (value.get(HEADER), value.get(CONTENT)) {
            (Some(header), Some(content)) => (Some(header), content),
            _ => (None, value),
        };

        let shape = match content.text_at("type").as_deref() {
            Some("bundle") | None if content.get(OBJECTS).is_some_and(Value::is_array) => DocumentShape::Bundle,
            Some("bundle") => return Err(not_stix_error("the bundle has no list of `objects`")),
            Some(_) => DocumentShape::Object,
            None if content.is_array() => DocumentShape::List,
            None => return Err(not_stix_error("it is neither a bundle, nor an envelope, nor an object with a `type`")),
        };

        let document = Self { content, shape, header };
        let is_empty = document.objects().next().is_none();
        if is_empty { Err(not_stix_error("it holds no objects")) } else { Ok(document) }
    }

    /// The array of its objects, unless it is one object.
    pub(super) fn object_array(&self) -> Option<&'v Value<'a>> {
        match self.shape {
            DocumentShape::Bundle => self.content.get(OBJECTS),
            DocumentShape::List => Some(self.content),
            DocumentShape::Object => None,
        }
    }

    /// Its objects. Those of a large document are parsed again on each call.
    pub(super) fn objects(&self) -> impl Iterator<Item = Cow<'v, Value<'a>>> + use<'v, 'a> {
        let alone = (self.shape == DocumentShape::Object).then_some(Cow::Borrowed(self.content));
        alone.into_iter().chain(self.object_array().into_iter().flat_map(Value::members))
    }

    /// The bundle itself; `None` for an envelope, whose other members belong to the transport.
    pub(super) fn bundle(&self) -> Option<&'v Value<'a>> {
        (self.shape == DocumentShape::Bundle && self.content.get("type").is_some()).then_some(self.content)
    }

    /// The document's own UUID, or one derived from its object ids. The secret prevents using it to confirm a guessed hidden id.
    pub(super) fn read_or_derive_uuid(&self, secret: &[u8; 32]) -> ObjectUuid {
        let stated = self.header.and_then(|header| ObjectUuid::parse_hyphenated(&header.text_at("uuid")?).ok());
        let own = || split_id(&self.content.text_at("id")?).map(|(_, uuid)| uuid);
        stated.or_else(own).unwrap_or_else(|| {
            let ids = Vec::from_iter(self.collect_object_ids()).join(" ");
            uuid_from_digest(&NATIVE.digest(&[b"stix ids", secret, ids.as_bytes()]))
        })
    }

    /// The version from the header. A document identified by a single STIX object uses its `modified` time in milliseconds, so that
    /// an older version never replaces a newer one. The hub versions all others by their content.
    pub(super) fn read_or_derive_version(&self) -> Option<u64> {
        if let Some(stated) = self.header_member("version")
            && let Ok(version) = stated.raw.parse()
        {
            return Some(version);
        }

        let is_single_object = self.bundle().is_none() && self.collect_object_ids().len() == 1;
        if is_single_object { self.latest_modified_ms() } else { None }
    }

    pub(super) fn read_header(&self, secret: &[u8; 32]) -> DocumentHeader {
        let other =
            iter_properties(self.header).filter(|(key, _)| !matches!(*key, "uuid" | "version" | LABELLED | ANSWERS));
        DocumentHeader {
            labelled: self.publisher_labelled_ids().map(Cow::into_owned).collect(),
            answers: self.parse_reviewed_tlp_levels(),
            other: other.map(|(key, value)| (key.to_owned(), value.raw.to_owned())).collect(),
            ..DocumentHeader::new(self.read_or_derive_uuid(secret), self.read_or_derive_version())
        }
    }

    pub(super) fn header_member(&self, key: &str) -> Option<&'v Value<'a>> {
        self.header?.get(key)
    }

    /// See [`DocumentHeader::labelled`].
    pub(super) fn publisher_labelled_ids(&self) -> impl Iterator<Item = Cow<'a, str>> + use<'a> {
        self.header.map_or_default(|header| read_string_list(header, LABELLED)).into_iter()
    }

    /// See [`DocumentHeader::answers`].
    pub(super) fn parse_reviewed_tlp_levels(&self) -> BTreeMap<String, Tlp> {
        let answer = |pair: Cow<'_, Value<'_>>| {
            let mut texts = pair.members().filter_map(|member| member.text());
            let (id, label) = texts.next().zip(texts.next())?;
            Some((id.into_owned(), Tlp::ALL.into_iter().find(|tlp| tlp.label() == label)?))
        };
        self.header_member(ANSWERS).into_iter().flat_map(Value::members).filter_map(answer).collect()
    }

    /// The latest `modified` of its objects, in milliseconds.
    pub(super) fn latest_modified_ms(&self) -> Option<u64> {
        let latest = self.objects().filter_map(|object| read_timestamp(&object, "modified")).max()?;
        latest.as_millisecond().try_into().ok()
    }

    fn collect_object_ids(&self) -> BTreeSet<Cow<'a, str>> {
        self.objects().filter_map(|object| object.text_at("id")).collect()
    }

    /// Rewrites each object with `edit`, where an empty string removes the object. Appends `added` if the document is a bundle.
    pub(super) fn rewrite_objects(
        &self,
        mut edit: impl FnMut(usize, &Value<'_>) -> Option<String>,
        added: Option<&str>,
    ) -> String {
        let mut objects = String::new();
        for (index, object) in self.objects().enumerate() {
            let edited = edit(index, &object);
            let text = edited.as_deref().unwrap_or(object.raw);
            if !objects.is_empty() && !text.is_empty() {
                objects.push(',');
            }
            objects.push_str(text);
        }

        // Restore the shape in which the document was submitted. Only a bundle gets `added`.
        match self.shape {
            DocumentShape::Object => objects,
            DocumentShape::List => format!("[{objects}]"),
            DocumentShape::Bundle => {
                if let Some(object) = added {
                    objects.extend([",", object]);
                }
                replace_member(self.content, OBJECTS, format!("[{objects}]"))
            }
        }
    }
}

/// Parses a document's header. If [`DocumentHeader::append_document_with_header`] wrote it, the content after it is not parsed, and may be invalid.
pub(super) fn parse_header(document: &[u8]) -> Option<Value<'_>> {
    if let Some(header) = parse_leading_header(document) {
        return Some(header);
    }

    let value = json::parse_large(document).ok()?;
    StixDocument::from_json(&value).ok()?.header.cloned()
}

/// Parses only the header of a document that begins exactly as [`DocumentHeader::append_document_with_header`] writes it.
fn parse_leading_header(document: &[u8]) -> Option<Value<'_>> {
    let rest = document.strip_prefix(format!("{{\"{HEADER}\":").as_bytes())?;

    // Skip one value to find where the header ends.
    let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<serde::de::IgnoredAny>();
    values.next()?.ok()?;
    let (header_text, content) = rest.split_at_checked(values.byte_offset())?;

    let header = json::parse_large(header_text).ok()?;
    if content.starts_with(format!(",\"{CONTENT}\":").as_bytes()) { Some(header) } else { None }
}

/// The metadata that the hub stores with a submitted document.
pub(super) struct DocumentHeader {
    pub(super) uuid: ObjectUuid,
    pub(super) version: Option<u64>,
    /// The ids of the objects whose TLP is the publisher's label, and not their producer's.
    pub(super) labelled: BTreeSet<String>,
    /// The TLP that a reviewer gave to marking definitions that are missing or cannot be read.
    pub(super) answers: BTreeMap<String, Tlp>,
    /// All other members, as JSON.
    pub(super) other: Vec<(String, String)>,
}

impl DocumentHeader {
    pub(super) fn new(uuid: ObjectUuid, version: Option<u64>) -> Self {
        Self { uuid, version, labelled: BTreeSet::new(), answers: BTreeMap::new(), other: Vec::new() }
    }

    /// Appends a document with this header to a sequence of them.
    pub(super) fn append_document_with_header(&self, out: &mut Vec<u8>, content: &str) {
        let mut header = ObjectEditor(vec![("uuid", quote_json_string(&self.uuid.hyphenated()).into())]);
        self.version.iter().for_each(|version| header.set("version", version.to_string()));
        if !self.labelled.is_empty() {
            header.set(LABELLED, serde_json::json!(self.labelled).to_string());
        }
        if !self.answers.is_empty() {
            let answers = Vec::from_iter(self.answers.iter().map(|(id, tlp)| [id.as_str(), tlp.label()]));
            header.set(ANSWERS, serde_json::json!(answers).to_string());
        }
        header.0.extend(self.other.iter().map(|(key, json)| (key.as_str(), json.into())));

        let start = format!("{{\"{HEADER}\":{},\"{CONTENT}\":", header.finish());
        [&start, content, "}\n"].iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
    }
}

pub(super) fn not_stix_error(reason: &'static str) -> ParseError {
    ParseError::NotThisFormat { format: "STIX", reason }
}

/// A JSON object whose members can be replaced. All others keep their exact text.
pub(super) struct ObjectEditor<'v>(Vec<(&'v str, Cow<'v, str>)>);

impl<'v> ObjectEditor<'v> {
    pub(super) fn from_object(object: &'v Value<'_>) -> Self {
        Self(object.fields().map(|(key, value)| (key, Cow::Borrowed(value.raw))).collect())
    }

    pub(super) fn set(&mut self, key: &'v str, json: String) {
        match self.0.iter_mut().find(|(known, _)| *known == key) {
            Some((_, value)) => *value = json.into(),
            None => self.0.push((key, json.into())),
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.retain(|(known, _)| *known != key);
    }

    pub(super) fn finish(self) -> String {
        let mut out = String::from("{");
        for (index, (key, value)) in self.0.iter().enumerate() {
            out.push_str(if index == 0 { "" } else { "," });
            json::write_key(key, &mut out);
            out.extend([":", value]);
        }
        out + "}"
    }
}

/// The JSON of an object with one member set to `json`.
pub(super) fn replace_member(object: &Value<'_>, key: &str, json: String) -> String {
    let mut editor = ObjectEditor::from_object(object);
    editor.set(key, json);
    editor.finish()
}

pub(super) fn read_string_list<'a>(object: &Value<'a>, key: &str) -> Vec<Cow<'a, str>> {
    object.members_at(key).filter_map(|member| member.text()).collect()
}

/// The stored data that affects a document's markings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredDependencies {
    /// Stored objects, which restrict and define markings as if they were in the document.
    pub objects: Vec<StoredObject>,
    /// The TLP that reviewers gave to marking definitions that are missing or cannot be read, by id.
    pub answers: BTreeMap<String, Tlp>,
}

/// One version of a stored STIX object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// The object's JSON text.
    pub json: String,
    /// The minimum marking, regardless of the text. For a default marking, only the identifier role applies.
    pub floor: Option<Marking>,
    /// Whether the TLP was added by the publisher. If so, a restricted object that refers to this one overrides it.
    pub has_publisher_label: bool,
    /// Whether its owner differs from the document's, in which case it can only restrict.
    pub is_foreign: bool,
}

/// The review decisions on marking definitions that are recorded in normalised documents.
pub fn answers_in(native: &[u8]) -> BTreeMap<String, Tlp> {
    let values = json::parse_sequence(native).into_iter().flatten().flatten();
    values
        .filter_map(|value| Some(StixDocument::from_json(&value).ok()?.parse_reviewed_tlp_levels()))
        .flatten()
        .collect()
}

/// Whether normalised documents contain an object with this id.
pub fn contains_object(native: &[u8], id: &str) -> bool {
    let mut values = json::parse_sequence(native).into_iter().flatten().flatten();
    values.any(|value| {
        StixDocument::from_json(&value).is_ok_and(|document| document.objects().any(|object| object.has_text("id", id)))
    })
}

/// Stored objects, and those that the intake took out of the document because they are invalid.
pub(super) struct OutsideObjects<'a> {
    pub(super) objects: Vec<OutsideObject<'a>>,
    pub(super) answers: BTreeMap<String, Tlp>,
    /// Whether to ignore missing marking definitions, for callers that cannot see the stored ones.
    pub(super) ignores_missing: bool,
}

pub(super) struct OutsideObject<'a> {
    pub(super) value: Value<'a>,
    pub(super) floor: Option<&'a Marking>,
    pub(super) has_publisher_label: bool,
    pub(super) is_foreign: bool,
    /// Whether it was skipped from this document, and so has the bundle's marking.
    pub(super) is_skipped: bool,
}

impl<'a> OutsideObjects<'a> {
    pub(super) fn from_header_and_stored(
        document: &StixDocument<'_, 'a>,
        stored: &'a StoredDependencies,
    ) -> Result<Self, ParseError> {
        let mut outside = Self::from_header(document);
        for object in &stored.objects {
            let StoredObject { has_publisher_label, is_foreign, .. } = *object;
            let value = json::parse_large(object.json.as_bytes())?;
            let floor = object.floor.as_ref();
            outside.objects.push(OutsideObject { value, floor, has_publisher_label, is_foreign, is_skipped: false });
        }
        for (id, tlp) in &stored.answers {
            outside.answers.entry(id.clone()).or_insert(*tlp);
        }
        Ok(outside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_found_however_it_is_spelled() {
        let version = |document: &str| parse_header(document.as_bytes())?.get("version")?.raw.parse::<u8>().ok();
        assert_eq!(version(r#"{"x_cresset":{"version":7},"stix":not read"#), Some(7));
        assert_eq!(version(r#"{ "stix": {"type":"tool"}, "x_cresset": {"version":7} }"#), Some(7));
        // A custom property of an object.
        assert_eq!(version(r#"{"x_cresset":{"version":7},"type":"tool"}"#), None);
    }
}
