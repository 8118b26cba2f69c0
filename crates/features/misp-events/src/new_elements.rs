//! Adds a UUID and a timestamp to new elements that lack them. All other fields are preserved.

use cresset_interop::json::{Kind, Value};
use cresset_interop::misp::served::derive_v4_uuid;
use cresset_protocol::ids::ObjectUuid;

use crate::raw_writer::RawJsonWriter;

/// Lists whose members are found by their UUIDs.
const ELEMENTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];

pub(crate) fn is_element_list(key: &str) -> bool {
    ELEMENTS.contains(&key)
}

pub(crate) struct NewElementWriter {
    /// A random seed from which new UUIDs are derived.
    uuid_seed: ObjectUuid,
    uuid_count: u32,
    timestamp: u64,
}

impl NewElementWriter {
    pub(crate) fn new(seed: ObjectUuid, now: u64) -> Self {
        Self { uuid_seed: seed, uuid_count: 0, timestamp: now }
    }

    /// Writes a field: a list of elements with each of them completed, anything else as it is.
    pub(crate) fn write_field_completing_elements(&mut self, key: &str, value: &Value<'_>, out: &mut RawJsonWriter) {
        out.write_key(key);
        match &value.kind {
            Kind::Array(_) | Kind::Long(_) if is_element_list(key) => {
                out.write_opening_bracket('[');
                value.members().for_each(|element| self.write_with_uuids_and_timestamps(&element, out));
                out.write_closing_bracket(']');
            }
            _ => out.write_value(value.raw),
        }
    }

    /// Writes an element and its children, giving each a UUID and a timestamp if it has none.
    pub(crate) fn write_with_uuids_and_timestamps(&mut self, element: &Value<'_>, out: &mut RawJsonWriter) {
        let Kind::Object(fields) = &element.kind else {
            // Not an element. It is held for review when the event is parsed.
            return out.write_value(element.raw);
        };

        let lacks = |key: &str| element.get(key).is_none_or(|value| matches!(value.raw, "null" | "\"\""));
        let needs_uuid = lacks("uuid");
        let needs_timestamp = lacks("timestamp");

        out.write_opening_bracket('{');
        if needs_uuid {
            out.write_text_field("uuid", &self.derive_next_uuid().hyphenated());
        }
        if needs_timestamp {
            out.write_text_field("timestamp", &self.timestamp.to_string());
        }

        let is_replaced = |key: &str| (key == "uuid" && needs_uuid) || (key == "timestamp" && needs_timestamp);
        for (key, value) in fields.iter().filter(|(key, _)| !is_replaced(key)) {
            self.write_field_completing_elements(key, value, out);
        }
        out.write_closing_bracket('}');
    }

    /// Derives a new UUID from the seed and a counter.
    fn derive_next_uuid(&mut self) -> ObjectUuid {
        self.uuid_count += 1;
        derive_v4_uuid(&[&self.uuid_seed.0, &self.uuid_count.to_be_bytes()])
    }
}
