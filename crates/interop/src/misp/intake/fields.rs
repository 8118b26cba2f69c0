//! Converts an event's fields to the JSON types that MISP writes, and fills in what a MISP server would.

use cresset_protocol::ids::ObjectUuid;

use super::identity::UuidDeriver;
use super::scalars::{self, is_blank};
use super::splice::EditCollector;
use crate::json::{Kind, Value};
use crate::misp::labels::TAG_KEYS;
use crate::misp::types::default_category;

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
        Self { splice, scope, identities: secret.map(UuidDeriver::new) }
    }

    pub(super) fn event(&mut self, event: &Value<'_>) {
        let identities = self.identities.as_ref().filter(|_| is_blank(event.get("uuid")));
        let made = identities.map(|identities| identities.of_event(event));
        self.element(event, made, None);
    }

    fn member(&mut self, parent: &ObjectUuid, list: &str, element: &Value<'_>) {
        let needs_uuid = IDENTIFIED.contains(&list) && is_blank(element.get("uuid"));
        let identities = self.identities.as_mut().filter(|_| needs_uuid);
        let made = identities.map(|identities| identities.of_element(parent, list, element));
        let needs_category = self.scope == NormaliseScope::Whole
            && matches!(list, "Attribute" | "ShadowAttribute")
            && is_blank(element.get("category"));
        let type_name = element.get("type").filter(|_| needs_category).and_then(Value::text);
        self.element(element, made, type_name.map(|name| default_category(&name).unwrap_or("Other")));
    }

    /// `made` and `category` are the UUID and category to fill in, if the element lacks them.
    fn element(&mut self, element: &Value<'_>, made: Option<ObjectUuid>, category: Option<&str>) {
        if element.fields().next().is_none() {
            return;
        }
        let completed = [("uuid", made.map(|uuid| uuid.hyphenated())), ("category", category.map(str::to_owned))];
        for (key, text) in &completed {
            if let Some(text) = text.as_ref().filter(|_| element.get(key).is_none()) {
                self.splice.prepend(element.raw, &format!("\"{key}\":\"{text}\","));
            }
        }
        let uuid = made.or_else(|| element.get("uuid").and_then(scalars::uuid)).unwrap_or(ObjectUuid([0; 16]));
        for (key, value) in element.fields() {
            let is_list = IDENTIFIED.contains(&key) || OTHER_LISTS.contains(&key);
            match completed.iter().find(|(name, _)| *name == key) {
                Some((_, Some(text))) => self.text(value, text),
                _ if value.raw == "null" && self.scope == NormaliseScope::Change => {}
                _ if value.raw == "null" && (is_list || TAG_KEYS.contains(&key)) => {
                    self.splice.replace(value.raw, "[]")
                }
                _ if is_list => value.members().for_each(|member| self.member(&uuid, key, &member)),
                _ if TAG_KEYS.contains(&key) => value.members().for_each(|tag| self.tag(&tag)),
                _ if value.kind == Kind::Scalar => self.scalar(element, key, value),
                _ => {}
            }
        }
    }

    fn scalar(&mut self, element: &Value<'_>, key: &str, value: &Value<'_>) {
        let is_string = value.raw.starts_with('"');
        let text = match key {
            "comment" if value.raw == "null" => Some(String::new()),
            _ if value.raw == "null" => None,
            // A UUID in the usual form keeps its letter case: references to it are compared as text.
            "uuid" if value.raw.len() != "\"\"".len() + 36 => scalars::uuid(value).map(|uuid| uuid.hyphenated()),
            _ if TIMES.contains(&key) => scalars::seconds(value).map(|seconds| seconds.to_string()),
            _ if NUMBERS.contains(&key) => scalars::whole_number(value),
            _ if FLAGS.contains(&key) => {
                if let Some(flag) = scalars::boolean(value) {
                    self.splice.replace(value.raw, if flag { "true" } else { "false" });
                }
                None
            }
            "value" if !is_string && has_whole_number_type(element) => {
                let of_flag = || scalars::boolean(value).map(|flag| u8::from(flag).to_string());
                scalars::whole_number(value).or_else(of_flag).or_else(|| Some(value.raw.to_owned()))
            }
            _ if TEXTS.contains(&key) && !is_string => Some(value.raw.to_owned()),
            _ => None,
        };
        if let Some(text) = text {
            self.text(value, &text);
        }
    }

    fn tag(&mut self, tag: &Value<'_>) {
        let inner = tag.get("Tag").unwrap_or(tag);
        let name = inner.get("name").unwrap_or(inner);
        if let Some(label) = name.text().and_then(|name| scalars::label(&name)) {
            self.text(name, &label);
        }
    }

    /// Replaces `value` with a string. `text` must not need escaping.
    fn text(&mut self, value: &Value<'_>, text: &str) {
        self.splice.replace(value.raw, &format!("\"{text}\""));
    }
}

fn has_whole_number_type(element: &Value<'_>) -> bool {
    element.text_at("type").is_some_and(|name| WHOLE_NUMBER_TYPES.contains(&&*name))
}
