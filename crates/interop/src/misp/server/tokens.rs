//! A JSON document out of tokens that stay as they were written.

use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};

use crate::json::{quoted, write_key};
use crate::misp::WRAPPER;

/// Text that is compressed together.
const PIECE_BYTES: usize = 1 << 20;

/// The text so far. Commas come by themselves.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The beginning of a long text, compressed: the document that it is made of is in memory, too.
    pieces: Vec<Box<[u8]>>,
    text: String,
}

impl Tokens {
    /// A document that is written up to the first field of its event. [`Tokens::end_event`] closes it.
    pub(super) fn event() -> Self {
        Self { pieces: Vec::new(), text: format!("{{\"{WRAPPER}\":{{") }
    }

    /// Closes the event and the document around it.
    pub(super) fn end_event(mut self) -> Self {
        self.text.push_str("}}");
        self
    }

    /// Begins an object or a list with its bracket.
    pub(super) fn open(&mut self, bracket: char) {
        self.separate();
        self.compress();
        self.text.push(bracket);
    }

    pub(super) fn close(&mut self, bracket: char) {
        self.text.push(bracket);
    }

    /// The key of the value that follows.
    pub(super) fn key(&mut self, key: &str) {
        self.separate();
        write_key(key, &mut self.text);
        self.text.push(':');
    }

    /// A whole value.
    pub(super) fn value(&mut self, raw: &str) {
        self.separate();
        self.compress();
        self.text.push_str(raw);
    }

    /// Writes a field whose value is JSON already.
    pub(super) fn field(&mut self, key: &str, raw: &str) {
        self.key(key);
        self.value(raw);
    }

    /// A text with its key.
    pub(super) fn text(&mut self, key: &str, text: &str) {
        self.field(key, &quoted(text));
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.finish_in(Vec::new())
    }

    /// Puts the text into the memory of one that is not needed any more.
    pub(super) fn finish_in(self, mut room: Vec<u8>) -> Vec<u8> {
        room.clear();
        for piece in self.pieces {
            room.extend(decompress_size_prepended(&piece).expect("a piece is as it was compressed"));
        }
        room.extend_from_slice(self.text.as_bytes());
        room
    }

    /// Only between a separator and the token behind it: the text must end with a token when the next one comes.
    fn compress(&mut self) {
        if self.text.len() > PIECE_BYTES {
            self.pieces.push(compress_prepend_size(self.text.as_bytes()).as_slice().into());
            self.text.clear();
        }
    }

    fn separate(&mut self) {
        // No value ends with one of these.
        if !self.text.is_empty() && !self.text.ends_with(['{', '[', ':']) {
            self.text.push(',');
        }
    }
}
