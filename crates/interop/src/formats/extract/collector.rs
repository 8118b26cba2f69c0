//! The text found in a file, collected within the size limits.

use minicbor::{Decode, Encode};

use crate::values::error::ExtractionError;

pub(super) type Result<T, E = ExtractionError> = std::result::Result<T, E>;

/// Maximum text extracted from one file.
pub(super) const TEXT_BYTES_MAX: usize = 64 << 20;
/// Maximum decompressed size of one file. A spreadsheet of 500,000 rows has about 100 MiB of XML.
pub(crate) const INFLATED_BYTES_MAX: usize = 256 << 20;

/// The text extracted from a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ExtractedText {
    /// The text fragments found.
    #[n(0)]
    pub pieces: Vec<TextFragment>,
    /// Why some or all of it could not be read.
    #[n(1)]
    pub unread: Option<ExtractionError>,
    /// The pieces that are printable runs of a picture or of compressed data, in ascending order.
    #[n(2)]
    pub(super) noise: Vec<usize>,
}

impl ExtractedText {
    /// The text of each piece.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().map(|piece| piece.text.as_str())
    }

    /// All pieces as one text with an empty line between them, and properties as `name: value`.
    pub fn text(&self) -> String {
        join_pieces(self.pieces.iter())
    }

    /// Like [`Self::text`], without the runs of pictures and compressed data, which spell a mailbox by chance.
    pub(crate) fn text_without_noise(&self) -> String {
        let written = self.pieces.iter().enumerate().filter(|(index, _)| self.noise.binary_search(index).is_err());
        join_pieces(written.map(|(_, piece)| piece))
    }
}

fn join_pieces<'p>(pieces: impl Iterator<Item = &'p TextFragment>) -> String {
    let mut text = String::new();
    for piece in pieces {
        if let TextLocation::Property(name) = &piece.place {
            text.extend([name, ": "]);
        }
        text.extend([&piece.text, "\n\n"]);
    }
    text
}

/// A fragment of text from a file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct TextFragment {
    /// Where in the file the text was found.
    #[n(0)]
    pub place: TextLocation,
    /// The text, with line breaks between paragraphs and rows, and tabs between cells.
    #[n(1)]
    pub text: String,
}

impl TextFragment {
    pub(crate) fn property(name: &str, value: &str) -> Self {
        Self { place: TextLocation::Property(name.to_owned()), text: value.to_owned() }
    }
}

/// The part of a file in which a text was found.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TextLocation {
    /// The content. In a PDF it includes headers and footers.
    #[n(0)]
    Body,
    /// A header, a footer or a watermark.
    #[n(1)]
    Margin,
    /// A comment, or a speaker's note.
    #[n(2)]
    Comment,
    /// A property with its name: `title`, `MSIP_Label_…_Name`, `sheet`.
    #[n(3)]
    Property(#[n(0)] String),
}

/// Collects the pieces of one file within the limits.
#[derive(Default)]
pub(super) struct TextCollector {
    pub(super) found: ExtractedText,
    pub(super) text_left: usize,
    pub(super) inflated_left: usize,
    pub(super) depth: usize,
    /// The pieces that came from the current pages or the main text of the outermost file.
    pub(super) body: std::ops::Range<usize>,
}

impl TextCollector {
    pub(super) fn new() -> Self {
        Self { text_left: TEXT_BYTES_MAX, inflated_left: INFLATED_BYTES_MAX, ..Self::default() }
    }

    /// Reads with what is left of a shared budget for decompressed bytes.
    pub(super) fn collect_within_budget(
        inflated_left: &mut usize,
        read: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Self> {
        let mut sink = Self { inflated_left: *inflated_left, ..Self::new() };
        let outcome = read(&mut sink);
        *inflated_left = sink.inflated_left;
        outcome.map(|()| sink)
    }

    /// Marks the pieces from this position on as the body.
    pub(super) fn mark_fragments_as_body(&mut self, first: usize) {
        if self.depth == 0 {
            self.body = first..self.found.pieces.len();
        }
    }

    /// Adds a text, or as much of it as fits.
    pub(super) fn push_within_budget(&mut self, place: TextLocation, text: &str) -> Result<()> {
        let text = text.trim_end();
        if text.is_empty() {
            return Ok(());
        }

        let name = if let TextLocation::Property(name) = &place { name.len() } else { 0 };
        let room = self.text_left.checked_sub(2 * size_of::<TextFragment>() + name).ok_or(ExtractionError::TooLarge)?;
        let (kept, rest) = text.split_at(text.floor_char_boundary(room));

        self.text_left = room - kept.len();
        self.found.pieces.push(TextFragment { place, text: kept.to_owned() });
        if rest.is_empty() { Ok(()) } else { Err(ExtractionError::TooLarge) }
    }

    /// Charges decompressed bytes, or equivalent work or memory, to the budget.
    pub(super) fn spend_budget(&mut self, bytes: usize) -> Result<()> {
        spend_budget(&mut self.inflated_left, bytes)
    }

    /// Records that something was not read. The first reason is kept, but a picture must not hide a graver one.
    pub(super) fn record_first_extraction_error(&mut self, reason: ExtractionError) {
        if matches!(self.found.unread, None | Some(ExtractionError::Image)) {
            self.found.unread = Some(reason);
        }
    }
}

pub(super) fn spend_budget(budget: &mut usize, bytes: usize) -> Result<()> {
    let left = budget.checked_sub(bytes);
    *budget = left.unwrap_or(0);
    left.map(drop).ok_or(ExtractionError::TooLarge)
}

pub(super) fn find_bytes(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window.first() == wanted.first() && window == wanted)
}
