//! Reads the members of a ZIP, gzip or tar archive, or of an office document. The sizes that it states are not trusted.

use std::io::{Cursor, Read};

use flate2::read::MultiGzDecoder;
use zip::{CompressionMethod, ZipArchive};

use super::xml::{self, CellHandling, SharedStrings};
use super::{ExtractionError, Result, TextCollector, TextLocation, decode_text, spend_budget};

/// Maximum members in an archive. A presentation has about four per slide.
const MEMBERS_MAX: usize = 10_000;
/// Maximum decompressed size of a member.
const MEMBER_BYTES_MAX: usize = 128 << 20;
const SYSTEM_FILES: [&str; 3] = [".DS_Store", "Thumbs.db", "desktop.ini"];

/// Whether a member is one that file managers add to an archive.
pub(crate) fn is_system_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    path.starts_with("__MACOSX/") || SYSTEM_FILES.contains(&name)
}

pub(crate) fn is_zip(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04")
}

pub(crate) struct Archive<'f> {
    zip: ZipArchive<Cursor<&'f [u8]>>,
    /// The path of each member, in any encoding.
    pub(crate) names: Vec<Vec<u8>>,
}

impl<'f> Archive<'f> {
    pub(crate) fn open(file: &'f [u8]) -> Result<Self> {
        // The library allocates for each directory entry as it opens the file.
        if file.windows(4).filter(|bytes| matches!(bytes, [b'P', b'K', 1, 2])).count() > MEMBERS_MAX {
            return Err(ExtractionError::TooLarge);
        }

        let zip = ZipArchive::new(Cursor::new(file)).map_err(|_| ExtractionError::Damaged)?;
        if zip.has_duplicate_names() {
            return Err(ExtractionError::Damaged);
        }

        let with_slashes = |name: &[u8]| name.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte }).collect();
        let names = zip.file_names_raw().map(with_slashes).collect();
        Ok(Self { zip, names })
    }

    fn find_member(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known.eq_ignore_ascii_case(name.as_bytes()))
    }

    pub(crate) fn is_office_document(&self) -> bool {
        self.find_member("[content_types].xml").or_else(|| self.find_member("meta-inf/manifest.xml")).is_some()
    }

    /// The index of a Word document's main text. Word for the web names that member `document2.xml`.
    pub(crate) fn find_word_body(&self) -> Option<usize> {
        self.find_member("word/document.xml").or_else(|| self.find_member("word/document2.xml"))
    }

    /// The comments of the archive and its members, one a line.
    pub(crate) fn read_comments(&mut self) -> Vec<u8> {
        let mut comments = self.zip.comment().to_vec();
        for index in 0..self.names.len() {
            if let Ok(member) = self.zip.by_index_raw(index) {
                comments.push(b'\n');
                comments.extend(member.comment_raw());
            }
        }
        comments
    }

    /// Decompresses a member, and charges its size to `bytes_left`.
    pub(crate) fn decompress_member_within_budget(&mut self, index: usize, bytes_left: &mut usize) -> Result<Vec<u8>> {
        let header = self.zip.by_index_raw(index).map_err(|_| ExtractionError::Damaged)?;
        if header.encrypted() {
            return Err(ExtractionError::Encrypted);
        }
        if !matches!(header.compression(), CompressionMethod::Stored | CompressionMethod::Deflated) {
            return Err(ExtractionError::Compression);
        }
        drop(header);

        let member = self.zip.by_index(index).map_err(|_| ExtractionError::Damaged)?;
        // Members can overlap, so the compressed bytes count too.
        spend_budget(bytes_left, usize::try_from(member.compressed_size()).unwrap_or(usize::MAX))?;
        let limit = MEMBER_BYTES_MAX.min(*bytes_left);
        if member.size() > limit as u64 {
            return Err(ExtractionError::TooLarge);
        }
        read_within_limit(member, limit, bytes_left)
    }
}

/// Reads a member of at most `limit` bytes, and charges what was read to `bytes_left`, even after an error.
fn read_within_limit(member: impl Read, limit: usize, bytes_left: &mut usize) -> Result<Vec<u8>> {
    // The stated size may be false. Reading one byte past the limit shows whether the member exceeds it.
    let mut bytes = Vec::new();
    let outcome = member.take(limit as u64 + 1).read_to_end(&mut bytes);
    spend_budget(bytes_left, bytes.len())?;

    match outcome {
        Ok(length) if length > limit => Err(ExtractionError::TooLarge),
        Ok(_) => Ok(bytes),
        // The member may be sound, so the job must fail as with any other allocation, and not count as damage.
        Err(error) if error.kind() == std::io::ErrorKind::OutOfMemory => {
            std::alloc::handle_alloc_error(std::alloc::Layout::for_value(bytes.as_slice()))
        }
        Err(_) => Err(ExtractionError::Damaged),
    }
}

pub(super) fn collect_zip_text(sink: &mut TextCollector, mut archive: Archive<'_>) -> Result<()> {
    sink.push_within_budget(TextLocation::Comment, &String::from_utf8_lossy(&archive.read_comments()))?;
    for (index, name) in archive.names.clone().iter().enumerate() {
        let content = archive.decompress_member_within_budget(index, &mut sink.inflated_left);
        collect_member_text(sink, name, content)?;
    }
    Ok(())
}

pub(super) fn collect_gzip_text(sink: &mut TextCollector, file: &[u8]) -> Result<()> {
    let mut decoder = MultiGzDecoder::new(file);
    let content = read_member(sink, &mut decoder);
    let name = decoder.header().and_then(|header| header.filename()).unwrap_or_default();
    collect_member_text(sink, name, content)
}

pub(super) fn collect_tar_text(sink: &mut TextCollector, file: &[u8]) -> Result<()> {
    let mut archive = tar::Archive::new(file);
    // Archives that were joined have members after the first end marker.
    archive.set_ignore_zeros(true);

    for (index, entry) in archive.entries().map_err(|_| ExtractionError::Damaged)?.enumerate() {
        if index == MEMBERS_MAX {
            return Err(ExtractionError::TooLarge);
        }
        let mut entry = entry.map_err(|_| ExtractionError::Damaged)?;
        let content = read_member(sink, &mut entry);
        collect_member_text(sink, &entry.path_bytes(), content)?;
    }
    Ok(())
}

fn read_member(sink: &mut TextCollector, member: impl Read) -> Result<Vec<u8>> {
    read_within_limit(member, MEMBER_BYTES_MAX.min(sink.inflated_left), &mut sink.inflated_left)
}

/// Adds a member's name and text. Only a limit ends the archive, since the next member may still have a label.
fn collect_member_text(sink: &mut TextCollector, name: &[u8], content: Result<Vec<u8>>) -> Result<()> {
    // A folder or file name such as `TLP_RED` restricts the archive.
    let name = String::from_utf8_lossy(name);
    let stem = name.rsplit_once('.').map_or(&*name, |(stem, _)| stem);
    sink.push_within_budget(TextLocation::Margin, &stem.replace('_', " ").replace('/', "\n"))?;
    sink.push_within_budget(TextLocation::Comment, &name)?;

    let unread_before = sink.found.unread;
    match content {
        Ok(file) => sink.read_embedded_file(&file),
        Err(ExtractionError::TooLarge) => return Err(ExtractionError::TooLarge),
        Err(reason) => sink.record_first_extraction_error(reason),
    }
    if is_system_file(&name) {
        sink.found.unread = unread_before;
    }
    Ok(())
}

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
