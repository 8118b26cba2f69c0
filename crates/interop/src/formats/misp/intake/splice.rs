//! Edits to a text, collected in document order and applied in place.

use crate::values::json::find_token_offset;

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

        let mut rewriter = InPlaceRewriter::new(text, self.inserted.len());
        let mut inserted = self.inserted.as_bytes();
        for edit in self.list {
            let (replacement, rest) = inserted.split_at(edit.inserted as usize);
            rewriter.copy_original_until(edit.start);
            rewriter.replace_next_bytes(edit.removed as usize, replacement);
            inserted = rest;
        }
        rewriter.finish();
    }
}

/// Rewrites a text from left to right within its own buffer.
struct InPlaceRewriter<'t> {
    text: &'t mut Vec<u8>,
    /// Where the original text begins in the buffer.
    shift: usize,
    /// An offset into the original text.
    read: usize,
    /// An offset into the result.
    written: usize,
}

impl<'t> InPlaceRewriter<'t> {
    /// Moves the text right by `shift`, the total length to insert, so that writing never overtakes reading.
    fn new(text: &'t mut Vec<u8>, shift: usize) -> Self {
        let length = text.len();
        text.reserve_exact(shift + "[]".len()); // The caller may wrap the result in brackets.
        text.resize(length + shift, 0);
        text.copy_within(..length, shift);
        Self { text, shift, read: 0, written: 0 }
    }

    fn copy_original_until(&mut self, end: usize) {
        self.text.copy_within(self.read + self.shift..end + self.shift, self.written);
        self.written += end - self.read;
        self.read = end;
    }

    fn replace_next_bytes(&mut self, count: usize, replacement: &[u8]) {
        for (target, byte) in self.text.iter_mut().skip(self.written).zip(replacement) {
            *target = *byte;
        }
        self.written += replacement.len();
        self.read += count;
    }

    /// Copies the text after the last edit, and cuts off the spare room.
    fn finish(mut self) {
        self.copy_original_until(self.text.len() - self.shift);
        self.text.truncate(self.written);
    }
}
