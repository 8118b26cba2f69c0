//! The order of results: `order` of `restSearch`, `sort` and `direction` of the index.

use std::cmp::Reverse;

use cresset_interop::misp::served::{Fields, is_true};
use cresset_interop::timestamps;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use serde_json::Value;

use super::parameters::{RestSearchScope, find_parameter};
use crate::terms::CriteriaError;

const EVENT_FIELDS: [&str; 12] = [
    "id",
    "uuid",
    "info",
    "date",
    "analysis",
    "threat_level_id",
    "distribution",
    "timestamp",
    "publish_timestamp",
    "attribute_count",
    "org_id",
    "orgc_id",
];
const ATTRIBUTE_FIELDS: [&str; 9] =
    ["id", "event_id", "object_id", "type", "category", "value", "distribution", "timestamp", "object_relation"];
const OBJECT_FIELDS: [&str; 4] = ["id", "event_id", "name", "timestamp"];
const FIELDS_MAX: usize = 4;
/// Only this many leading characters of a text are compared.
const TEXT_CHARS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultOrder(Vec<SortField>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SortField {
    name: &'static str,
    is_of_event: bool,
    is_descending: bool,
}

/// The position of a result in a [`ResultOrder`]: smaller keys come first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SortKey(Vec<DirectedValue>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DirectedValue {
    Ascending(SortValue),
    Descending(Reverse<SortValue>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SortValue {
    Number(u64),
    Text(String),
}

impl ResultOrder {
    /// Reads `Event.timestamp desc, id`; `None` if no order is asked for.
    pub(super) fn read(query: &Fields, scope: RestSearchScope) -> Result<Option<Self>, CriteriaError> {
        let invalid =
            || CriteriaError::Invalid("order", "a field of the results and a direction, such as `timestamp desc`");
        let Some((name, value)) = find_parameter(query, &["order", "sort"]) else { return Ok(None) };
        let mut text = value.as_str().ok_or_else(invalid)?.to_owned();
        if name == "sort" {
            let implied = if is_true(query.get("desc")) { "desc" } else { "asc" };
            text = format!("{text} {}", query.get("direction").and_then(Value::as_str).unwrap_or(implied));
        }

        let fields: Option<Vec<SortField>> = text.split(',').map(|field| SortField::parse(field, scope)).collect();
        match fields {
            Some(fields) if fields.len() <= FIELDS_MAX => Ok(Some(Self(fields))),
            _ => Err(invalid()),
        }
    }

    /// Whether the order depends only on event fields.
    pub fn is_by_event(&self) -> bool {
        self.0.iter().all(|field| field.is_of_event)
    }

    /// The sort key of a published event, if the order depends only on UUID, version and storage time.
    pub fn key_of_published(&self, uuid: &ObjectUuid, version: ObjectVersion, stored: UnixSeconds) -> Option<SortKey> {
        let directed = |field: &SortField| {
            let scalar = match (field.is_of_event, field.name) {
                (true, "uuid") => SortValue::Text(uuid.hyphenated()),
                (true, "timestamp") => SortValue::Number(timestamps::in_seconds(version.0)),
                (true, "publish_timestamp") => SortValue::Number(stored.0),
                _ => return None,
            };
            Some(field.apply_direction(scalar))
        };
        self.0.iter().map(directed).collect::<Option<_>>().map(SortKey)
    }

    /// The sort key of an attribute or object. For an event, pass the event as both arguments.
    pub fn key(&self, event: &Fields, element: &Fields) -> SortKey {
        let directed = |field: &SortField| {
            let record = if field.is_of_event { event } else { element };
            let text = record.get(field.name).and_then(Value::as_str).unwrap_or_default();
            let folded = || SortValue::Text(text.chars().take(TEXT_CHARS_MAX).flat_map(char::to_lowercase).collect());
            field.apply_direction(text.parse().map_or_else(|_| folded(), SortValue::Number))
        };
        SortKey(self.0.iter().map(directed).collect())
    }
}

impl SortKey {
    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        let text_bytes = |value: &DirectedValue| match value {
            DirectedValue::Ascending(SortValue::Text(text))
            | DirectedValue::Descending(Reverse(SortValue::Text(text))) => text.len(),
            _ => 0,
        };
        size_of::<Self>() + size_of_val(self.0.as_slice()) + self.0.iter().map(text_bytes).sum::<usize>()
    }
}

impl SortField {
    fn apply_direction(&self, scalar: SortValue) -> DirectedValue {
        if self.is_descending { DirectedValue::Descending(Reverse(scalar)) } else { DirectedValue::Ascending(scalar) }
    }

    fn parse(text: &str, scope: RestSearchScope) -> Option<Self> {
        let (name, direction) = text.trim().split_once(' ').unwrap_or((text.trim(), "asc"));
        let is_descending = match direction.trim().to_ascii_lowercase().as_str() {
            "asc" => false,
            "desc" => true,
            _ => return None,
        };

        let (model, name) = name.split_once('.').map_or((None, name), |(model, name)| (Some(model), name));
        let (known, is_of_event): (&[&'static str], bool) = match (model, scope) {
            (Some("Event"), _) | (None, RestSearchScope::Events) => (&EVENT_FIELDS, true),
            (Some("Attribute") | None, RestSearchScope::Attributes) => (&ATTRIBUTE_FIELDS, false),
            (Some("Object") | None, RestSearchScope::Objects) => (&OBJECT_FIELDS, false),
            _ => return None,
        };
        Some(Self { name: known.iter().copied().find(|known| *known == name)?, is_of_event, is_descending })
    }
}
