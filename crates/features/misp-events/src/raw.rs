//! Rewrites an event token by token, so that whatever does not change keeps its text.

use cresset_interop::json::{Kind, Value, quote_json_string, write_key};
use cresset_interop::misp::labels::uuid_at;
use cresset_interop::misp::served::derive_v4_uuid;
use cresset_interop::misp::wrapper::WRAPPER;
use cresset_protocol::ids::ObjectUuid;
use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};

const PIECE_BYTES: usize = 1 << 20;

/// A JSON writer that inserts commas automatically.
#[derive(Debug, Default)]
pub(crate) struct RawJsonWriter {
    /// Earlier output, compressed because the source document is also in memory.
    pieces: Vec<Box<[u8]>>,
    text: String,
}

impl RawJsonWriter {
    /// Starts a document with `{"Event":{`. [`RawJsonWriter::end_event`] closes it.
    pub(crate) fn begin_event() -> Self {
        Self { pieces: Vec::new(), text: format!("{{\"{WRAPPER}\":{{") }
    }

    pub(crate) fn end_event(mut self) -> Self {
        self.text.push_str("}}");
        self
    }

    pub(crate) fn write_opening_bracket(&mut self, bracket: char) {
        self.write_comma_if_needed();
        self.compress_if_full();
        self.text.push(bracket);
    }

    pub(crate) fn write_closing_bracket(&mut self, bracket: char) {
        self.text.push(bracket);
    }

    /// Writes an array of values that are already JSON.
    pub(crate) fn write_array<'v>(&mut self, members: impl IntoIterator<Item = &'v str>) {
        self.write_opening_bracket('[');
        members.into_iter().for_each(|member| self.write_value(member));
        self.write_closing_bracket(']');
    }

    pub(crate) fn write_key(&mut self, key: &str) {
        self.write_comma_if_needed();
        write_key(key, &mut self.text);
        self.text.push(':');
    }

    pub(crate) fn write_value(&mut self, raw: &str) {
        self.write_comma_if_needed();
        self.compress_if_full();
        self.text.push_str(raw);
    }

    pub(crate) fn write_field(&mut self, key: &str, raw: &str) {
        self.write_key(key);
        self.write_value(raw);
    }

    pub(crate) fn write_text_field(&mut self, key: &str, text: &str) {
        self.write_field(key, &quote_json_string(text));
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.finish_into_buffer(Vec::new())
    }

    /// Returns the text, reusing the allocation of `buffer`.
    pub(crate) fn finish_into_buffer(self, mut buffer: Vec<u8>) -> Vec<u8> {
        buffer.clear();
        for piece in self.pieces {
            buffer.extend(decompress_size_prepended(&piece).expect("a block compressed by this process is valid"));
        }
        buffer.extend_from_slice(self.text.as_bytes());
        buffer
    }

    /// Call only right before writing a token, because the end of the uncompressed text decides where commas go.
    fn compress_if_full(&mut self) {
        if self.text.len() > PIECE_BYTES {
            self.pieces.push(compress_prepend_size(self.text.as_bytes()).as_slice().into());
            self.text.clear();
        }
    }

    fn write_comma_if_needed(&mut self) {
        // No JSON value ends with `{`, `[` or `:`, so any other last character calls for a comma.
        if !self.text.is_empty() && !self.text.ends_with(['{', '[', ':']) {
            self.text.push(',');
        }
    }
}

pub(crate) fn uuid_of(element: &Value<'_>) -> Option<ObjectUuid> {
    uuid_at(element, "uuid")
}

pub(crate) fn read_timestamp(element: &Value<'_>) -> Option<u64> {
    element.get("timestamp")?.text_or_number()?.parse().ok()
}

/// Lists whose members are found by their UUIDs.
const ELEMENTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];

pub(crate) fn is_element_list(key: &str) -> bool {
    ELEMENTS.contains(&key)
}

/// Adds a UUID and a timestamp to new elements that lack them.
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
