//! Extracts text and metadata from PDF, Office Open XML, OpenDocument, mail, archives and text files, to find labels and personal data.
//!
//! Extraction never fails: it returns what it found, and why the rest was unreadable. All parts of a file share one budget for
//! decompressed bytes and one for text.

mod archive;
mod code_page;
mod collector;
pub(crate) mod html;
pub(crate) mod mail;
mod pdf;
mod text;
mod xml;

pub(crate) use self::html::{CellSpan, TableTextWriter, to_tsv_cell};
use super::intake::{is_gzip, is_tar};
pub use crate::values::error::ExtractionError;
use crate::values::parser::ParserJob;
pub(crate) use archive::{Archive, is_system_file, is_zip};
pub use code_page::CodePage;
pub(crate) use collector::INFLATED_BYTES_MAX;
pub use collector::{ExtractedText, TextFragment, TextLocation};
use collector::{Result, TEXT_BYTES_MAX, TextCollector, find_bytes, spend_budget};
pub(crate) use pdf::is_pdf;
pub use text::decode_text;
pub(crate) use text::{declares_quoted_printable, detect_encoded_content};
pub(crate) use xml::unescaped_attributes;

/// Maximum nesting of archives, mail and embedded documents, such as a chart's workbook.
const EMBEDDING_DEPTH_MAX: usize = 8;

/// The kinds of archive that are not opened.
const ARCHIVES: [&[u8]; 5] = [b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd", b"BZh", b"7z\xbc\xaf", b"Rar!"];
const IMAGES: [&[u8]; 5] = [b"\x89PNG", b"\xff\xd8\xff", b"GIF8", b"II*\0", b"MM\0*"];

/// Extracts text from any file. For an unknown format, returns the runs of printable characters.
pub fn read(file: &[u8]) -> ExtractedText {
    extract_text(INFLATED_BYTES_MAX, file).0
}

/// Whether a file is a ZIP archive, an office document, a PDF or a mail.
pub fn is_archive_document_or_mail(file: &[u8]) -> bool {
    is_zip(file) || is_pdf(file) || mail::is_mail(file)
}

/// Whether [`read`] gives a file to the [parser process](crate::parser). It can then take far longer than its size suggests.
pub fn needs_parser_process(file: &[u8]) -> bool {
    is_archive_document_or_mail(file) || is_gzip(file) || is_tar(file)
}

/// Returns a file's text, and what is left of the budget for decompressed bytes.
fn extract_text(inflated_left: usize, file: &[u8]) -> (ExtractedText, usize) {
    if !needs_parser_process(file) {
        return extract_text_in_place(inflated_left, file);
    }

    ParserJob::ExtractText.run(inflated_left, file, extract_text_in_place).unwrap_or_else(|reason| {
        let mut sink = TextCollector::new();
        collect_printable_runs(&mut sink, file, reason);
        (sink.found, 0)
    })
}

pub(crate) fn extract_text_in_place(inflated_left: usize, file: &[u8]) -> (ExtractedText, usize) {
    let mut sink = TextCollector { inflated_left, ..TextCollector::new() };
    collect_file_text(&mut sink, file, None);
    (sink.found, sink.inflated_left)
}

/// Extracts text from an object's attachments. They share one file's decompression budget, plus `RATIO` times their size.
#[derive(Default)]
pub(crate) struct AttachmentExtractor {
    /// Bytes decompressed beyond the `RATIO` allowance.
    overdrawn: usize,
    /// Whether the parser process has failed. It is not tried again, or each attachment could take its whole time limit.
    has_failed: bool,
}

impl AttachmentExtractor {
    /// A compression ratio that ordinary documents do not reach.
    const RATIO: usize = 50;

    /// Extracts the next file's text. It is unread if earlier files left too little budget.
    pub(crate) fn extract_text(&mut self, file: &[u8]) -> ExtractedText {
        if self.has_failed && needs_parser_process(file) {
            return ExtractedText { unread: Some(ExtractionError::ParserFailed), ..ExtractedText::default() };
        }

        self.overdrawn = self.overdrawn.saturating_sub(file.len().saturating_mul(Self::RATIO));
        let allowed = INFLATED_BYTES_MAX - self.overdrawn;
        let (mut found, left) = extract_text(allowed, file);
        if found.unread.is_some_and(ExtractionError::is_parser_fault) {
            self.has_failed = true;
            return found;
        }

        self.overdrawn += allowed.saturating_sub(left);
        if left == 0 {
            found.unread = Some(ExtractionError::TooLarge);
        }
        found
    }
}

/// Extracts the headers, footers, comments, text boxes and properties of an `.xlsx` or `.ods` file. Every part is decompressed
/// within the limits, so a successful call also rules out a decompression bomb. It parses in the calling process.
///
/// # Errors
/// Fails if the file is encrypted, damaged, too large, or not an office document.
pub fn outside_cells(file: &[u8]) -> Result<Vec<TextFragment>, ExtractionError> {
    extract_text_outside_cells(file, &mut { INFLATED_BYTES_MAX })
}

/// As [`outside_cells`], for a file that shares its budget for decompressed bytes with others.
pub(crate) fn extract_text_outside_cells(file: &[u8], inflated_left: &mut usize) -> Result<Vec<TextFragment>> {
    Ok(TextCollector::collect_within_budget(inflated_left, |sink| {
        archive::collect_document_text(sink, file, xml::CellHandling::Skip)
    })?
    .found
    .pieces)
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
pub(crate) fn extract_document_text(file: &[u8], inflated_left: &mut usize) -> Result<DocumentText> {
    let read = |sink: &mut TextCollector| {
        if is_zip(file) {
            archive::collect_document_text(sink, file, xml::CellHandling::Read)
        } else {
            pdf::collect_document_text(sink, file)
        }
    };
    let TextCollector { found: ExtractedText { mut pieces, unread, .. }, body, .. } =
        TextCollector::collect_within_budget(inflated_left, read)?;
    if let Some(reason @ (ExtractionError::Damaged | ExtractionError::TooLarge)) = unread {
        return Err(reason);
    }
    let body = pieces.extract_if(body, |piece| piece.place == TextLocation::Body).map(|piece| piece.text).collect();
    Ok(DocumentText { body, other: pieces, unread })
}

/// `declared` is the code page that a mail states for the file.
fn collect_file_text(sink: &mut TextCollector, file: &[u8], declared: Option<CodePage>) {
    let begins_with = |signatures: &[&[u8]]| signatures.iter().any(|signature| file.starts_with(signature));
    let outcome = if is_zip(file) {
        collect_package_text(sink, file)
    } else if is_tar(file) {
        archive::collect_tar_text(sink, file)
    } else if is_gzip(file) {
        archive::collect_gzip_text(sink, file)
    } else if is_pdf(file) {
        pdf::collect_document_text(sink, file)
    } else if text::collect_text(sink, file, declared).is_ok() {
        Ok(())
    } else if begins_with(&ARCHIVES) {
        Err(ExtractionError::Archive)
    } else if begins_with(&IMAGES) {
        Err(ExtractionError::Image)
    } else {
        Err(ExtractionError::Binary)
    };

    if let Err(reason) = outcome {
        collect_printable_runs(sink, file, reason);
    }
}

/// Reads a ZIP file as an office document if it is one, and else as an archive.
fn collect_package_text(sink: &mut TextCollector, file: &[u8]) -> Result<()> {
    let archive = Archive::open(file)?;
    if archive.is_office_document() {
        return archive::collect_document_text(sink, file, xml::CellHandling::Read);
    }
    archive::collect_zip_text(sink, archive)
}

/// Collects what is readable in a file that cannot be parsed for this reason.
fn collect_printable_runs(sink: &mut TextCollector, file: &[u8], reason: ExtractionError) {
    sink.record_first_extraction_error(reason);
    let first = sink.found.pieces.len();
    sink.push_within_budget(TextLocation::Body, &text::extract_printable_runs(file))
        .unwrap_or_else(|reason| sink.record_first_extraction_error(reason));

    if reason != ExtractionError::Binary {
        sink.found.noise.extend(first..sink.found.pieces.len());
    }
}

impl TextCollector {
    fn read_embedded_file(&mut self, file: &[u8]) {
        self.read_embedded_part(file, None);
    }

    fn read_embedded_part(&mut self, file: &[u8], declared: Option<CodePage>) {
        if self.depth == EMBEDDING_DEPTH_MAX {
            return self.record_first_extraction_error(ExtractionError::Embedded);
        }

        let before = self.found.unread.take();
        self.depth += 1;
        collect_file_text(self, file, declared);
        self.depth -= 1;

        match std::mem::replace(&mut self.found.unread, before) {
            Some(ExtractionError::Image) => self.record_first_extraction_error(ExtractionError::Image),
            Some(_) => self.record_first_extraction_error(ExtractionError::Embedded),
            None => {}
        }
    }
}
