//! The parts of an Office Open XML or OpenDocument package.

use super::xml::{self, CellHandling, SharedStrings};
use super::{Archive, ExtractionError, Result, TextCollector, TextLocation, decode_text};

const PICTURES: [&str; 12] = ["bmp", "emf", "gif", "jpeg", "jpg", "png", "svm", "tif", "tiff", "wdp", "webp", "wmf"];
const FONTS: [&str; 4] = ["fntdata", "odttf", "otf", "ttf"];
/// Parts that only repeat or arrange the content.
const DERIVED: [&str; 5] = ["mimetype", "layout-cache", "printersettings", "thumbnail", "objectreplacements/"];

/// Collects the text of every part of an office document, including embedded files.
pub(super) fn collect_document_text(sink: &mut TextCollector, file: &[u8], cells: CellHandling) -> Result<()> {
    let mut package = Archive::open(file)?;
    if !package.is_office_document() {
        return Err(ExtractionError::Archive);
    }

    // Read the XML parts and the embedded files.
    let first_piece = sink.found.pieces.len();
    let mut strings = SharedStrings::default();
    let has_pictures = collect_text_of_parts(sink, &mut package, cells, &mut strings)?;

    // A shared string that no cell uses is invisible, but still travels with the file.
    if cells == CellHandling::Read {
        strings.unused().try_for_each(|text| sink.push_within_budget(TextLocation::Body, text))?;
    }
    sink.push_within_budget(TextLocation::Comment, &String::from_utf8_lossy(&package.read_comments()))?;

    // Pictures without any text are probably a scan, whose labels cannot be read.
    let mut added = sink.found.pieces.iter().skip(first_piece);
    if has_pictures && !added.any(|piece| piece.place == TextLocation::Body) {
        sink.record_first_extraction_error(ExtractionError::Image);
    }
    Ok(())
}

/// Lists the index and lower-case name of each part, in the order in which they must be read.
fn list_parts(package: &Archive<'_>) -> Vec<(usize, String)> {
    let names = package.names.iter().map(|name| String::from_utf8_lossy(name).to_lowercase());
    let mut parts: Vec<(usize, String)> = names.enumerate().collect();
    // The manifest says whether the rest is encrypted, and cells refer to the shared strings.
    parts.sort_by_key(|(_, name)| !(name.ends_with("manifest.xml") || name.ends_with("sharedstrings.xml")));
    parts
}

/// Collects into `sink` the text of an office document, which is a ZIP package of files called parts. `cells` says
/// whether to include spreadsheet cells, and `strings` holds the texts that Excel's cells refer to by number.
/// Returns whether any part is a picture, since text in pictures is not read.
fn collect_text_of_parts(
    sink: &mut TextCollector,
    package: &mut Archive<'_>,
    cells: CellHandling,
    strings: &mut SharedStrings,
) -> Result<bool> {
    let body = package.find_word_body();
    let mut has_pictures = false;

    for (index, name) in &list_parts(package) {
        // Unpack within a shared size budget. Skip thumbnails, caches and the like, which have no text of their own.
        let bytes = package.decompress_member_within_budget(*index, &mut sink.inflated_left)?;
        if bytes.is_empty() || DERIVED.iter().any(|derived| name.contains(derived)) {
            continue;
        }

        // The extension says how to read the part.
        match name.rsplit('.').next().unwrap_or_default() {
            "xml" | "rels" | "rdf" | "vml" | "svg" => {
                let text = decode_text(&bytes).map_err(|_| ExtractionError::Damaged)?;
                let first = sink.found.pieces.len();
                xml::collect_part_text(sink, &text, classify_part_location(name), cells, strings)?;

                // If this is the main part of a Word file, the text just added is the document's body.
                if body == Some(*index) {
                    sink.mark_fragments_as_body(first);
                }
            }
            extension if PICTURES.contains(&extension) => has_pictures = true,
            extension if FONTS.contains(&extension) => {}
            _ => sink.read_embedded_file(&bytes),
        }
    }
    Ok(has_pictures)
}

fn classify_part_location(part: &str) -> TextLocation {
    let is_any = |words: &[&str]| words.iter().any(|word| part.contains(word));
    if is_any(&["docprops/", "docmetadata/", "customxml/", "meta.xml", "settings.xml", ".rdf"]) {
        TextLocation::Property(String::new())
    } else if is_any(&["comment", "notesslide"]) {
        TextLocation::Comment
    } else if is_any(&["header", "footer", "master", "slidelayout", "styles.xml"]) {
        TextLocation::Margin
    } else {
        TextLocation::Body
    }
}
