//! Converts an event's fields to the JSON types that MISP writes, and fills in what a MISP server would.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Pap, Tlp};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use sha2::{Digest, Sha256};

use crate::formats::misp::labels::TAG_KEYS;
use crate::formats::misp::types::default_category;
use crate::values::json::{Kind, Value, find_token_offset};
use crate::values::uuids::{chain_parts, uuid_from_digest};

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
        for (key, text) in &new_fields {
            if let (Some(text), None) = (text, element.get(key)) {
                self.splice.insert_at_container_start(element.raw, &format!("\"{key}\":\"{text}\","));
            }
        }

        // The element's children derive their UUIDs from this one.
        let uuid = new_uuid.or_else(|| element.get("uuid").and_then(parse_uuid)).unwrap_or(ObjectUuid([0; 16]));
        for (key, value) in element.fields() {
            match new_fields.iter().find(|(name, _)| *name == key) {
                Some((_, Some(text))) => self.replace_with_string(value, text),
                _ => self.normalise_field(element, &uuid, key, value),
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
            if let Some(flag) = parse_boolean(value) {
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
            "uuid" if value.raw.len() != "\"\"".len() + 36 => parse_uuid(value).map(|uuid| uuid.hyphenated()),
            _ if TIMES.contains(&key) => parse_unix_timestamp(value).map(|seconds| seconds.to_string()),
            _ if NUMBERS.contains(&key) => extract_integer_digits(value),
            "value" if !is_string && has_whole_number_type(element) => Some(format_numeric_value(value)),
            _ if TEXTS.contains(&key) && !is_string => Some(value.raw.to_owned()),
            _ => None,
        }
    }

    fn normalise_tag(&mut self, tag: &Value<'_>) {
        let inner = tag.get("Tag").unwrap_or(tag);
        let name = inner.get("name").unwrap_or(inner);
        if let Some(label) = name.text().and_then(|name| normalise_label(&name)) {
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
    if let Some(digits) = extract_integer_digits(value) {
        return digits;
    }
    match parse_boolean(value) {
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
        let own = hash_identifying_fields(self.new_hasher(list).chain_update(parent.0), element);
        let hasher =
            element.members_at("Attribute").fold(own, |hasher, attribute| hash_identifying_fields(hasher, &attribute));
        let count = self.seen.entry(finalise_to_uuid(hasher.clone())).or_default();
        *count += 1;
        finalise_to_uuid(hasher.chain_update(count.to_be_bytes()))
    }

    fn new_hasher(&self, purpose: &str) -> Sha256 {
        Sha256::new().chain_update(self.secret).chain_update(purpose).chain_update([0])
    }
}

fn hash_identifying_fields(hasher: Sha256, element: &Value<'_>) -> Sha256 {
    let texts = IDENTIFYING.map(|key| element.get(key).and_then(Value::text_or_number).unwrap_or_default());
    chain_parts(hasher, &texts.each_ref().map(|text| text.as_bytes()))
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

/// Larger timestamps are assumed to use a finer unit. In seconds this is the year 5138; in milliseconds, 1973.
const SECONDS_MAX: u64 = 100_000_000_000;

pub(super) fn is_blank(value: Option<&Value<'_>>) -> bool {
    value.is_none_or(|value| matches!(value.raw, "null" | "\"\""))
}

/// Whole seconds since 1970, from seconds or a finer unit, with or without a fraction, or from an ISO 8601 time (UTC by default).
pub(super) fn parse_unix_timestamp(value: &Value<'_>) -> Option<u64> {
    let text = value.text_or_number()?;
    let text = text.trim();
    let number = text.parse::<u64>().ok().or_else(|| {
        let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
        Some(number as u64)
    });
    if let Some(mut number) = number {
        while number >= SECONDS_MAX {
            number /= 1_000;
        }
        return Some(number);
    }

    let in_utc = || TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    u64::try_from(text.parse::<Timestamp>().ok().or_else(in_utc)?.as_second()).ok()
}

/// The digits of a whole number, also where it is padded or written as `3.0`.
pub(super) fn extract_integer_digits(value: &Value<'_>) -> Option<String> {
    let text = value.text_or_number()?;
    let (digits, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let is_whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    (is_whole && fraction.bytes().all(|byte| byte == b'0')).then(|| digits.to_owned())
}

fn parse_boolean(value: &Value<'_>) -> Option<bool> {
    match value.raw.trim_matches('"').trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "1.0" | "yes" => Some(true),
        "false" | "0" | "0.0" | "no" => Some(false),
        _ => None,
    }
}

/// A UUID with or without hyphens, braces, `urn:uuid:` or padding.
pub(super) fn parse_uuid(value: &Value<'_>) -> Option<ObjectUuid> {
    uuid::Uuid::try_parse(value.text()?.trim()).ok().map(|uuid| ObjectUuid(uuid.into_bytes()))
}

/// The taxonomy's spelling of a TLP or PAP tag that differs from it in letter case and spaces only.
fn normalise_label(name: &str) -> Option<String> {
    let name: String = name.chars().filter(|c| *c != ' ').collect();
    let is_same = |label: &&str| label.eq_ignore_ascii_case(&name);
    let tlp = Tlp::ALL.into_iter().map(Tlp::label).chain(["tlp:white"]).find(is_same).map(str::to_lowercase);
    tlp.or_else(|| Pap::ALL.into_iter().map(Pap::label).chain(["PAP:WHITE"]).find(is_same).map(str::to_owned))
}

/// Collects edits, which must be added in document order.
pub(super) struct EditCollector<'a> {
    text: &'a [u8],
    /// The offset up to which the text has been processed.
    done: usize,
    edits: PendingEdits,
}

/// Edits that no longer borrow their text.
#[derive(Default)]
pub(super) struct PendingEdits {
    list: Vec<SpliceEdit>,
    /// All inserted text in one buffer, because an event can have a million edits.
    inserted: String,
}

struct SpliceEdit {
    start: usize,
    removed: u32,
    inserted: u32,
}

impl<'a> EditCollector<'a> {
    /// The text must be shorter than 4 GiB, which the parser's size limit guarantees.
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { text, done: 0, edits: PendingEdits::default() }
    }

    pub(super) fn replace(&mut self, token: &str, with: &str) {
        if token != with {
            self.record_edit(find_token_offset(self.text, token), token.len(), with);
        }
    }

    pub(super) fn insert_at_container_start(&mut self, container: &str, text: &str) {
        self.record_edit(find_token_offset(self.text, container) + 1, 0, text);
    }

    /// Replaces the text between the last processed position and `token`.
    pub(super) fn replace_text_before_token(&mut self, token: &str, with: &str) {
        self.record_edit(self.done, find_token_offset(self.text, token) - self.done, with);
    }

    pub(super) fn advance_past_token(&mut self, token: &str) {
        self.done = find_token_offset(self.text, token) + token.len();
    }

    pub(super) fn remove_remaining_text(&mut self) {
        self.record_edit(self.done, self.text.len() - self.done, "");
    }

    pub(super) fn finish(self) -> PendingEdits {
        self.edits
    }

    fn record_edit(&mut self, start: usize, removed: usize, with: &str) {
        debug_assert!(start >= self.done, "edits come in document order");
        self.done = start + removed;
        if removed > 0 || !with.is_empty() {
            self.edits.list.push(SpliceEdit { start, removed: removed as u32, inserted: with.len() as u32 });
            self.edits.inserted.push_str(with);
        }
    }
}

impl PendingEdits {
    /// Applies the collected edits to `text` in place, so that a large document is never in memory twice. Each edit
    /// replaces a range of the original. The edits are in document order, and their replacement texts follow each
    /// other in `self.inserted`.
    pub(super) fn apply(self, text: &mut Vec<u8>) {
        if self.list.is_empty() {
            return;
        }

        // Move the text right by the total length to insert, so that writing never overtakes reading.
        let length = text.len();
        let shift = self.inserted.len();
        text.reserve_exact(shift + "[]".len()); // The caller may wrap the result in brackets.
        text.resize(length + shift, 0);
        text.copy_within(..length, shift);

        let mut inserted = self.inserted.bytes();
        let mut read = 0;
        let mut written = 0;
        let end = SpliceEdit { start: length, removed: 0, inserted: 0 };
        for edit in self.list.into_iter().chain([end]) {
            text.copy_within(shift + read..shift + edit.start, written);
            written += edit.start - read;
            read = edit.start + edit.removed as usize;

            for (target, byte) in text.iter_mut().skip(written).take(edit.inserted as usize).zip(&mut inserted) {
                *target = byte;
            }
            written += edit.inserted as usize;
        }
        text.truncate(written);
    }
}
