//! Extracts text and metadata from PDF, Office Open XML, OpenDocument, mail and text files, to find labels and personal data.
//!
//! Extraction never fails: it returns what it found, and why the rest was unreadable. All parts of a file share one budget for
//! decompressed bytes and one for text.

mod archive;
mod code_page;
mod grid;
pub(crate) mod html;
pub(crate) mod mail;
mod office;
mod pdf;
#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;
mod text;
mod xml;

use thiserror::Error;

pub(crate) use archive::{Archive, is_zip};
pub use code_page::CodePage;
pub(crate) use code_page::{CodePageGuess, LegacyText};
pub(crate) use grid::{CellSpan, TableTextWriter, tsv_cell};
pub(crate) use pdf::is_pdf;
pub use text::decode_text;
pub(crate) use text::{declares_quoted_printable, encoded_content, windows_1252};
pub(crate) use xml::attributes;

pub use self::{ExtractedText as Extracted, ExtractionError as Unread, TextFragment as Piece, TextLocation as Place}; // former names

type Result<T, E = ExtractionError> = std::result::Result<T, E>;

/// Maximum text extracted from one file.
const TEXT_BYTES_MAX: usize = 64 << 20;
/// Maximum decompressed size of one file. A spreadsheet of 500,000 rows has about 100 MiB of XML.
pub(crate) const INFLATED_BYTES_MAX: usize = 256 << 20;
/// Maximum nesting of embedded documents, such as a chart's workbook.
const EMBEDDING_DEPTH_MAX: usize = 2;

const ARCHIVES: [&[u8]; 6] = [b"\x1f\x8b", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd", b"BZh", b"7z\xbc\xaf", b"Rar!"];
const IMAGES: [&[u8]; 5] = [b"\x89PNG", b"\xff\xd8\xff", b"GIF8", b"II*\0", b"MM\0*"];

/// The text extracted from a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtractedText {
    /// The text fragments found.
    pub pieces: Vec<TextFragment>,
    /// Why some or all of it could not be read.
    pub unread: Option<ExtractionError>,
}

impl ExtractedText {
    /// The text of each piece.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().map(|piece| piece.text.as_str())
    }

    /// All pieces as one text with an empty line between them, and properties as `name: value`.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for piece in &self.pieces {
            if let TextLocation::Property(name) = &piece.place {
                text.extend([name, ": "]);
            }
            text.extend([&piece.text, "\n\n"]);
        }
        text
    }
}

/// A fragment of text from a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFragment {
    /// Where in the file the text was found.
    pub place: TextLocation,
    /// The text, with line breaks between paragraphs and rows, and tabs between cells.
    pub text: String,
}

impl TextFragment {
    pub(crate) fn property(name: &str, value: &str) -> Self {
        Self { place: TextLocation::Property(name.to_owned()), text: value.to_owned() }
    }
}

/// The part of a file in which a text was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TextLocation {
    /// The content. In a PDF it includes headers and footers.
    Body,
    /// A header, a footer or a watermark.
    Margin,
    /// A comment, or a speaker's note.
    Comment,
    /// A property with its name: `title`, `MSIP_Label_…_Name`, `sheet`.
    Property(String),
}

/// Why a file, or a part of it, could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ExtractionError {
    /// It needs a password or a key.
    #[error("it is encrypted")]
    Encrypted,
    /// A picture or a scan.
    #[error("it is an image, or has a page without text")]
    Image,
    /// A PDF whose glyphs cannot be mapped to characters.
    #[error("it has a font that does not map to text")]
    Font,
    /// ZIP, gzip and the like.
    #[error("it is an archive")]
    Archive,
    /// An attachment, a macro or an embedded object.
    #[error("it has an embedded file that cannot be read")]
    Embedded,
    /// Anything else that is not text.
    #[error("its format cannot be read")]
    Binary,
    /// The file is malformed.
    #[error("it is damaged")]
    Damaged,
    /// It exceeds a limit on size, count or depth.
    #[error("it is too large or nested too deeply to read")]
    TooLarge,
    /// A ZIP archive with a compression method other than Deflate.
    #[error("its compression method is not supported")]
    Compression,
}

/// Extracts text from any file. For an unknown format, returns the runs of printable characters.
pub fn read(file: &[u8]) -> ExtractedText {
    let mut sink = TextCollector::new();
    read_into(&mut sink, file);
    sink.found
}

/// Extracts text from an object's attachments. They share one file's decompression budget, plus `RATIO` times their size.
#[derive(Default)]
pub(crate) struct AttachmentExtractor {
    /// Bytes decompressed beyond the `RATIO` allowance.
    overdrawn: usize,
}

impl AttachmentExtractor {
    /// A compression ratio that ordinary documents do not reach.
    const RATIO: usize = 50;

    /// Extracts the next file's text. Returns `None` if earlier files left too little budget.
    pub(crate) fn text(&mut self, file: &[u8]) -> Option<String> {
        self.overdrawn = self.overdrawn.saturating_sub(file.len().saturating_mul(Self::RATIO));
        let allowed = INFLATED_BYTES_MAX - self.overdrawn;
        let mut sink = TextCollector { inflated_left: allowed, ..TextCollector::new() };
        read_into(&mut sink, file);
        self.overdrawn += allowed - sink.inflated_left;
        (sink.inflated_left > 0 || allowed == INFLATED_BYTES_MAX).then(|| sink.found.text())
    }
}

/// Extracts the headers, footers, comments, text boxes and properties of an `.xlsx` or `.ods` file. Every part is decompressed
/// within the limits, so a successful call also rules out a decompression bomb.
///
/// # Errors
/// Fails if the file is encrypted, damaged, too large, or not an office document.
pub fn outside_cells(file: &[u8]) -> Result<Vec<TextFragment>, ExtractionError> {
    outside_cells_within(file, &mut { INFLATED_BYTES_MAX })
}

/// As [`outside_cells`], for a file that shares its budget for decompressed bytes with others.
pub(crate) fn outside_cells_within(file: &[u8], inflated_left: &mut usize) -> Result<Vec<TextFragment>> {
    Ok(TextCollector::within(inflated_left, |sink| office::read(sink, file, xml::CellHandling::Skip))?.found.pieces)
}

/// The text of a PDF or Word document, split into the visible body and the rest.
pub(crate) struct DocumentText {
    /// The current pages in their order, or the main text.
    pub(crate) body: Vec<String>,
    /// Margins, comments, properties, embedded files and earlier revisions.
    pub(crate) other: Vec<TextFragment>,
    pub(crate) unread: Option<ExtractionError>,
}

/// # Errors
/// Fails if the file is encrypted, damaged or too large.
pub(crate) fn content(file: &[u8], inflated_left: &mut usize) -> Result<DocumentText> {
    let read = |sink: &mut TextCollector| {
        if is_zip(file) { office::read(sink, file, xml::CellHandling::Read) } else { pdf::read(sink, file) }
    };
    let TextCollector { found: ExtractedText { mut pieces, unread }, body, .. } =
        TextCollector::within(inflated_left, read)?;
    if let Some(reason @ (ExtractionError::Damaged | ExtractionError::TooLarge)) = unread {
        return Err(reason);
    }
    let body = pieces.extract_if(body, |piece| piece.place == TextLocation::Body).map(|piece| piece.text).collect();
    Ok(DocumentText { body, other: pieces, unread })
}

fn read_into(sink: &mut TextCollector, file: &[u8]) {
    let begins_with = |signatures: &[&[u8]]| signatures.iter().any(|signature| file.starts_with(signature));
    let outcome = if pdf::is_pdf(file) {
        pdf::read(sink, file)
    } else if is_zip(file) {
        office::read(sink, file, xml::CellHandling::Read)
    } else if let Some(text) = decode_text(file) {
        return text::read(sink, file, &text).unwrap_or_else(|reason| sink.note(reason));
    } else if begins_with(&ARCHIVES) {
        Err(ExtractionError::Archive)
    } else if begins_with(&IMAGES) {
        Err(ExtractionError::Image)
    } else {
        Err(ExtractionError::Binary)
    };
    if let Err(reason) = outcome {
        sink.note(reason);
        sink.push(TextLocation::Body, &text::printable_runs(file)).unwrap_or_else(|reason| sink.note(reason));
    }
}

/// Collects the pieces of one file within the limits.
#[derive(Default)]
struct TextCollector {
    found: ExtractedText,
    text_left: usize,
    inflated_left: usize,
    depth: usize,
    /// The pieces that came from the current pages or the main text of the outermost file.
    body: std::ops::Range<usize>,
}

impl TextCollector {
    fn new() -> Self {
        Self { text_left: TEXT_BYTES_MAX, inflated_left: INFLATED_BYTES_MAX, ..Self::default() }
    }

    /// Reads with what is left of a shared budget for decompressed bytes.
    fn within(inflated_left: &mut usize, read: impl FnOnce(&mut Self) -> Result<()>) -> Result<Self> {
        let mut sink = Self { inflated_left: *inflated_left, ..Self::new() };
        let outcome = read(&mut sink);
        *inflated_left = sink.inflated_left;
        outcome.map(|()| sink)
    }

    /// Marks the pieces from this position on as the body.
    fn mark_body(&mut self, first: usize) {
        if self.depth == 0 {
            self.body = first..self.found.pieces.len();
        }
    }

    /// Adds a text, or as much of it as fits.
    fn push(&mut self, place: TextLocation, text: &str) -> Result<()> {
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
    fn spend(&mut self, bytes: usize) -> Result<()> {
        spend(&mut self.inflated_left, bytes)
    }

    /// Records that something was not read. The first reason is kept.
    fn note(&mut self, reason: ExtractionError) {
        self.found.unread.get_or_insert(reason);
    }

    fn embedded(&mut self, file: &[u8]) {
        if self.depth == EMBEDDING_DEPTH_MAX {
            return self.note(ExtractionError::Embedded);
        }
        let before = self.found.unread.take();
        self.depth += 1;
        read_into(self, file);
        self.depth -= 1;
        self.found.unread = before.or(self.found.unread.map(|_| ExtractionError::Embedded));
    }
}

fn spend(budget: &mut usize, bytes: usize) -> Result<()> {
    let left = budget.checked_sub(bytes);
    *budget = left.unwrap_or(0);
    left.map(drop).ok_or(ExtractionError::TooLarge)
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window.first() == wanted.first() && window == wanted)
}
