//! The text of a PDF: its pages, forms, annotations, properties and attachments, those of earlier revisions included.
//!
//! `lopdf` decodes streams and font encodings. Its loader is not used: it follows `/Length` references recursively, and limits
//! neither the number of objects nor the sum of its object streams.

mod font;
mod objects;
mod page;

use lopdf::{Object, decode_text_string};

use super::text::has_many_controls;
use super::xml::{self, CellHandling, SharedStrings};
use super::{ExtractionError, Result, TextCollector, TextLocation, decode_text, find_bytes};
use objects::PdfObjects;

/// PDF readers search this many leading bytes for the file header.
const HEADER_BYTES_MAX: usize = 1024;

pub(crate) fn is_pdf(file: &[u8]) -> bool {
    let start = file.get(..HEADER_BYTES_MAX).unwrap_or(file);
    find_bytes(start, b"%PDF-").is_some_and(|at| at == 0 || file.trim_ascii_end().ends_with(b"%%EOF"))
}

pub(super) fn collect_document_text(sink: &mut TextCollector, file: &[u8]) -> Result<()> {
    let objects = PdfObjects::read(sink, file)?;
    for object in objects.iter() {
        collect_strings(sink, &objects, b"", object)?;
        let Object::Stream(stream) = object else { continue };
        if stream.dict.has_type(b"Metadata") {
            let bytes = objects::decode_stream(sink, stream)?;
            let place = TextLocation::Property(String::new());
            let outcome = decode_text(&bytes).and_then(|text| {
                xml::collect_part_text(sink, &text, place, CellHandling::Read, &mut SharedStrings::default())
            });
            outcome.unwrap_or_else(|reason| sink.record_first_extraction_error(reason));
        } else if stream.dict.has_type(b"EmbeddedFile") {
            let bytes = objects::decode_stream(sink, stream)?;
            sink.read_embedded_file(&bytes);
        }
    }
    page::read_all_pages(sink, &objects)
}

/// Emits each text string in an object as a property. Only references to strings are followed, which bounds the recursion.
fn collect_strings(sink: &mut TextCollector, objects: &PdfObjects, key: &[u8], object: &Object) -> Result<()> {
    let members = match object {
        Object::Dictionary(members) => members,
        Object::Stream(stream) => &stream.dict,
        Object::Array(items) => return items.iter().try_for_each(|item| collect_strings(sink, objects, key, item)),
        _ => return collect_string(sink, key, objects.resolve(object)),
    };

    // Dynamic forms, and attachments whose streams declare no type, count as embedded files that were not read.
    let is_untyped =
        |file: &Object| objects.resolve(file).as_stream().is_ok_and(|it| !it.dict.has_type(b"EmbeddedFile"));
    if members.has(b"XFA") || (key == b"EF" && members.iter().any(|(_, file)| is_untyped(file))) {
        sink.record_first_extraction_error(ExtractionError::Embedded);
    }

    members.iter().try_for_each(|(key, value)| collect_strings(sink, objects, key, value))
}

fn collect_string(sink: &mut TextCollector, key: &[u8], object: &Object) -> Result<()> {
    let Ok(bytes) = object.as_str() else { return Ok(()) };
    sink.spend_budget(bytes.len() + key.len())?;

    let text = decode_text_string(object).unwrap_or_default();
    match key {
        // Skip binary strings, such as identifiers, signatures and colour tables.
        _ if !bytes.starts_with(b"\xfe\xff") && has_many_controls(bytes) => Ok(()),
        b"Contents" | b"RC" => sink.push_within_budget(TextLocation::Comment, &text),
        _ => sink.push_within_budget(TextLocation::Property(String::from_utf8_lossy(key).into_owned()), &text),
    }
}
