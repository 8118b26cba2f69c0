//! Converts an event's fields to the JSON types that MISP writes, and fills in what a MISP server would.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use sha2::{Digest, Sha256};

use super::scalars::{self, is_blank};
use super::splice::EditCollector;
use crate::formats::misp::labels::TAG_KEYS;
use crate::formats::misp::types::default_category;
use crate::values::json::{Kind, Value};
use crate::values::uuids::uuid_from_digest;

const TIMES: [&str; 4] = ["timestamp", "publish_timestamp", "sighting_timestamp", "date_sighting"];
const FLAGS: [&str; 7] =
    ["to_ids", "published", "deleted", "disable_correlation", "locked", "proposal_email_lock", "proposal_to_delete"];
const NUMBERS: [&str; 11] = [
    "distribution",
    "threat_level_id",
    "analysis",
    "attribute_count",
    "template_version",
    "sharing_group_id",
    "id",
    "event_id",
    "object_id",
    "org_id",
    "orgc_id",
];
const TEXTS: [&str; 5] = ["value", "comment", "info", "name", "content"];
/// Lists whose members are identified by a UUID.
const IDENTIFIED: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];
const OTHER_LISTS: [&str; 3] = ["ShadowAttribute", "Sighting", "Galaxy"];
/// Attribute types whose value is a whole number, which data frames write as `443.0`.
const WHOLE_NUMBER_TYPES: [&str; 6] = ["port", "AS", "counter", "integer", "size-in-bytes", "boolean"];

/// Whether a document is a complete event or a partial update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NormaliseScope {
    /// A complete event, whose missing fields can be filled in.
    Whole,
    /// A partial update.
    Change,
}

pub(super) struct Normaliser<'n, 'a> {
    splice: &'n mut EditCollector<'a>,
    scope: NormaliseScope,
    identities: Option<UuidDeriver<'n>>,
}

impl<'n, 'a> Normaliser<'n, 'a> {
    pub(super) fn new(splice: &'n mut EditCollector<'a>, scope: NormaliseScope, secret: Option<&'n [u8; 32]>) -> Self {
        Self { splice, scope, identities: secret.map(|secret| UuidDeriver { secret, seen: BTreeMap::new() }) }
    }

    pub(super) fn normalise_event(&mut self, event: &Value<'_>) -> Option<ObjectUuid> {
        let new_uuid = match &self.identities {
            Some(deriver) if is_blank(event.get("uuid")) => Some(deriver.derive_for_event(event)),
            _ => None,
        };
        self.normalise_element(event, new_uuid, None);
        new_uuid
    }

    fn normalise_member(&mut self, parent: &ObjectUuid, list: &str, element: &Value<'_>) {
        let needs_uuid = IDENTIFIED.contains(&list) && is_blank(element.get("uuid"));
        let new_uuid = match &mut self.identities {
            Some(deriver) if needs_uuid => Some(deriver.derive_for_element(parent, list, element)),
            _ => None,
        };

        let needs_category = self.scope == NormaliseScope::Whole
            && matches!(list, "Attribute" | "ShadowAttribute")
            && is_blank(element.get("category"));
        let mut new_category = None;
        if needs_category && let Some(type_name) = element.get("type").and_then(Value::text) {
            new_category = Some(default_category(&type_name).unwrap_or("Other"));
        }

        self.normalise_element(element, new_uuid, new_category);
    }

    /// Normalises all fields of an element. `new_uuid` and `new_category` are given if the element lacks its own.
    fn normalise_element(&mut self, element: &Value<'_>, new_uuid: Option<ObjectUuid>, new_category: Option<&str>) {
        if element.fields().next().is_none() {
            return;
        }

        // An absent field is added at the start. A blank one is replaced below, because edits must come in document
        // order.
        let new_fields =
            [("uuid", new_uuid.map(|uuid| uuid.hyphenated())), ("category", new_category.map(str::to_owned))];
        self.prepend_absent_fields(element, &new_fields);

        // The element's children derive their UUIDs from this one.
        let uuid =
            new_uuid.or_else(|| element.get("uuid").and_then(scalars::parse_uuid)).unwrap_or(ObjectUuid([0; 16]));
        for (key, value) in element.fields() {
            match new_fields.iter().find(|(name, _)| *name == key) {
                Some((_, Some(text))) => self.replace_with_string(value, text),
                _ => self.normalise_field(element, &uuid, key, value),
            }
        }
    }

    /// Adds each field that has a new text, and that the element lacks, at the element's start.
    fn prepend_absent_fields(&mut self, element: &Value<'_>, new_fields: &[(&str, Option<String>)]) {
        for (key, text) in new_fields {
            if let Some(text) = text
                && element.get(key).is_none()
            {
                self.splice.insert_at_container_start(element.raw, &format!("\"{key}\":\"{text}\","));
            }
        }
    }

    /// Normalises one field of `element`, whose UUID is `uuid`.
    fn normalise_field(&mut self, element: &Value<'_>, uuid: &ObjectUuid, key: &str, value: &Value<'_>) {
        // A partial update is not filled in, because the event may have the field.
        let is_null = value.raw == "null";
        if is_null && self.scope == NormaliseScope::Change {
            return;
        }

        let is_element_list = IDENTIFIED.contains(&key) || OTHER_LISTS.contains(&key);
        let is_tag_list = TAG_KEYS.contains(&key);
        if is_null && (is_element_list || is_tag_list) {
            self.splice.replace(value.raw, "[]");
        } else if is_element_list {
            for member in value.members() {
                self.normalise_member(uuid, key, &member);
            }
        } else if is_tag_list {
            for tag in value.members() {
                self.normalise_tag(&tag);
            }
        } else if value.kind == Kind::Scalar {
            self.normalise_scalar(element, key, value);
        }
    }

    /// Rewrites a single value as MISP writes it: flags as booleans, and times, numbers and texts as strings.
    ///
    /// A value that cannot be read is left unchanged.
    fn normalise_scalar(&mut self, element: &Value<'_>, key: &str, value: &Value<'_>) {
        if FLAGS.contains(&key) {
            if let Some(flag) = scalars::parse_boolean(value) {
                self.splice.replace(value.raw, if flag { "true" } else { "false" });
            }
        } else if let Some(text) = Self::convert_to_text(element, key, value) {
            self.replace_with_string(value, &text);
        }
    }

    /// Returns the string that MISP would write for a value, or `None` to leave the value as it is.
    fn convert_to_text(element: &Value<'_>, key: &str, value: &Value<'_>) -> Option<String> {
        let is_string = value.raw.starts_with('"');
        match key {
            "comment" if value.raw == "null" => Some(String::new()),
            _ if value.raw == "null" => None,
            // A UUID in the usual form keeps its letter case: references to it are compared as text.
            "uuid" if value.raw.len() != "\"\"".len() + 36 => scalars::parse_uuid(value).map(|uuid| uuid.hyphenated()),
            _ if TIMES.contains(&key) => scalars::parse_unix_timestamp(value).map(|seconds| seconds.to_string()),
            _ if NUMBERS.contains(&key) => scalars::extract_integer_digits(value),
            "value" if !is_string && has_whole_number_type(element) => Some(format_numeric_value(value)),
            _ if TEXTS.contains(&key) && !is_string => Some(value.raw.to_owned()),
            _ => None,
        }
    }

    fn normalise_tag(&mut self, tag: &Value<'_>) {
        let inner = tag.get("Tag").unwrap_or(tag);
        let name = inner.get("name").unwrap_or(inner);
        if let Some(label) = name.text().and_then(|name| scalars::normalise_label(&name)) {
            self.replace_with_string(name, &label);
        }
    }

    /// Replaces `value` with a string. `text` must not need escaping.
    fn replace_with_string(&mut self, value: &Value<'_>, text: &str) {
        self.splice.replace(value.raw, &format!("\"{text}\""));
    }
}

/// Writes `443.0` as `443`, and `true` as `1`. Anything else keeps its spelling.
fn format_numeric_value(value: &Value<'_>) -> String {
    if let Some(digits) = scalars::extract_integer_digits(value) {
        return digits;
    }
    match scalars::parse_boolean(value) {
        Some(flag) => u8::from(flag).to_string(),
        None => value.raw.to_owned(),
    }
}

fn has_whole_number_type(element: &Value<'_>) -> bool {
    element.text_at("type").is_some_and(|name| WHOLE_NUMBER_TYPES.contains(&&*name))
}

/// Fields that distinguish an element from its siblings, and do not change when it gets a comment or label.
const IDENTIFYING: [&str; 6] = ["type", "value", "object_relation", "name", "referenced_uuid", "relationship_type"];

/// Derives UUIDs for events and elements that have none. They use version 4, which every MISP tool accepts.
struct UuidDeriver<'s> {
    secret: &'s [u8; 32],
    /// How often each UUID was derived, so that identical siblings get distinct UUIDs.
    seen: BTreeMap<ObjectUuid, u32>,
}

impl UuidDeriver<'_> {
    /// Hashes the whole content, so that two events with the same title do not replace each other.
    fn derive_for_event(&self, event: &Value<'_>) -> ObjectUuid {
        finalise_to_uuid(self.new_hasher("event").chain_update(hash_ignoring_whitespace(event)))
    }

    /// An element keeps its UUID in later versions of its event.
    fn derive_for_element(&mut self, parent: &ObjectUuid, list: &str, element: &Value<'_>) -> ObjectUuid {
        let mut hasher = self.new_hasher(list).chain_update(parent.0);
        hash_identifying_fields(element, &mut hasher);
        for attribute in element.members_at("Attribute") {
            hash_identifying_fields(&attribute, &mut hasher);
        }
        let count = self.seen.entry(finalise_to_uuid(hasher.clone())).or_default();
        *count += 1;
        finalise_to_uuid(hasher.chain_update(count.to_be_bytes()))
    }

    fn new_hasher(&self, purpose: &str) -> Sha256 {
        Sha256::new().chain_update(self.secret).chain_update(purpose).chain_update([0])
    }
}

fn hash_identifying_fields(element: &Value<'_>, hasher: &mut Sha256) {
    for key in IDENTIFYING {
        let text = element.get(key).and_then(Value::text_or_number).unwrap_or_default();
        hasher.update((text.len() as u64).to_be_bytes());
        hasher.update(text.as_bytes());
    }
}

fn finalise_to_uuid(hasher: Sha256) -> ObjectUuid {
    uuid_from_digest(&hasher.finalize())
}

/// A digest of a value that indentation and line ends do not change.
pub(super) fn hash_ignoring_whitespace(value: &Value<'_>) -> [u8; 32] {
    let mut in_string = false;
    let mut is_escaped = false;
    let is_layout = |byte: &u8| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ => return !in_string && byte.is_ascii_whitespace(),
        }
        false
    };
    value.raw.as_bytes().split(is_layout).fold(Sha256::new(), Sha256::chain_update).finalize().into()
}
