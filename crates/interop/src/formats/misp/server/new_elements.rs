//! Adds a UUID and a timestamp to new elements that lack them. All other fields are preserved.

use cresset_protocol::ids::ObjectUuid;

use super::number::new_uuid;
use super::raw_writer::RawJsonWriter;
use crate::values::json::{Kind, Value};

/// Lists whose members are found by their UUIDs.
const ELEMENTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];

pub(super) fn holds_elements(key: &str) -> bool {
    ELEMENTS.contains(&key)
}

pub(super) struct NewElementWriter {
    /// A random seed from which new UUIDs are derived.
    spare: ObjectUuid,
    made: u32,
    saved: u64,
}

impl NewElementWriter {
    pub(super) fn new(seed: ObjectUuid, now: u64) -> Self {
        Self { spare: seed, made: 0, saved: now }
    }

    /// Writes a field: a list of elements with each of them completed, anything else as it is.
    pub(super) fn write_field(&mut self, key: &str, value: &Value<'_>, out: &mut RawJsonWriter) {
        out.key(key);
        match &value.kind {
            Kind::Array(_) | Kind::Long(_) if holds_elements(key) => {
                out.open('[');
                value.members().for_each(|element| self.write(&element, out));
                out.close(']');
            }
            _ => out.value(value.raw),
        }
    }

    /// Writes an element and its children, giving each a UUID and a timestamp if it has none.
    pub(super) fn write(&mut self, element: &Value<'_>, out: &mut RawJsonWriter) {
        let Kind::Object(fields) = &element.kind else {
            // Not an element. It is held for review when the event is parsed.
            return out.value(element.raw);
        };

        let lacks = |key: &str| element.get(key).is_none_or(|value| matches!(value.raw, "null" | "\"\""));
        let needs_uuid = lacks("uuid");
        let needs_timestamp = lacks("timestamp");

        out.open('{');
        if needs_uuid {
            self.made += 1;
            out.text("uuid", &new_uuid(&[&self.spare.0, &self.made.to_be_bytes()]).hyphenated());
        }
        if needs_timestamp {
            out.text("timestamp", &self.saved.to_string());
        }

        let is_replaced = |key: &str| (key == "uuid" && needs_uuid) || (key == "timestamp" && needs_timestamp);
        for (key, value) in fields.iter().filter(|(key, _)| !is_replaced(key)) {
            self.write_field(key, value, out);
        }
        out.close('}');
    }
}
