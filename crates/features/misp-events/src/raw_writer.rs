//! Writes a JSON document from raw tokens, preserving their text.

use cresset_interop::json::{quote_json_string, write_key};
use cresset_interop::misp::wrapper::WRAPPER;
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
