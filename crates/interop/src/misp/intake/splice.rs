//! Edits to a text, collected in document order and applied in place.

use crate::json::offset_in;

/// Collects edits. Each must stand behind the one before.
pub(super) struct Splice<'a> {
    text: &'a [u8],
    /// End of what has been decided on.
    done: usize,
    edits: Edits,
}

/// Edits that no longer borrow their text.
#[derive(Default)]
pub(super) struct Edits {
    list: Vec<Edit>,
    /// All new text, back to back: an event can have a million edits.
    inserted: String,
}

struct Edit {
    start: usize,
    removed: u32,
    inserted: u32,
}

impl<'a> Splice<'a> {
    /// The text must be shorter than 4 GiB, as everything that the parser takes is.
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { text, done: 0, edits: Edits::default() }
    }

    pub(super) fn replace(&mut self, token: &str, with: &str) {
        if token != with {
            self.push(offset_in(self.text, token), token.len(), with);
        }
    }

    /// Inserts behind the bracket that opens an object or array.
    pub(super) fn prepend(&mut self, container: &str, text: &str) {
        self.push(offset_in(self.text, container) + 1, 0, text);
    }

    /// Replaces what stands between the last thing kept and this token.
    pub(super) fn drop_until(&mut self, token: &str, with: &str) {
        self.push(self.done, offset_in(self.text, token) - self.done, with);
    }

    pub(super) fn keep_through(&mut self, token: &str) {
        self.done = offset_in(self.text, token) + token.len();
    }

    pub(super) fn drop_rest(&mut self) {
        self.push(self.done, self.text.len() - self.done, "");
    }

    pub(super) fn finish(self) -> Edits {
        self.edits
    }

    fn push(&mut self, start: usize, removed: usize, with: &str) {
        debug_assert!(start >= self.done, "edits come in document order");
        self.done = start + removed;
        if removed > 0 || !with.is_empty() {
            self.edits.list.push(Edit { start, removed: removed as u32, inserted: with.len() as u32 });
            self.edits.inserted.push_str(with);
        }
    }
}

impl Edits {
    /// Applies the edits to the text that they were collected for.
    pub(super) fn apply(self, text: &mut Vec<u8>) {
        if self.list.is_empty() {
            return;
        }
        // The text first moves right by all that is inserted, so that writing never overtakes reading.
        let length = text.len();
        let shift = self.inserted.len();
        text.reserve_exact(shift + "[]".len());
        text.resize(length + shift, 0);
        text.copy_within(..length, shift);
        let mut read = 0;
        let mut written = 0;
        let mut inserted = self.inserted.as_bytes();
        for edit in self.list {
            text.copy_within(read + shift..edit.start + shift, written);
            written += edit.start - read;
            let (new, rest) = inserted.split_at(edit.inserted as usize);
            text.iter_mut().skip(written).zip(new).for_each(|(old, new)| *old = *new);
            (read, written, inserted) = (edit.start + edit.removed as usize, written + new.len(), rest);
        }
        text.copy_within(read + shift.., written);
        text.truncate(written + length - read);
    }
}
