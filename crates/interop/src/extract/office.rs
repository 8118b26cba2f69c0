//! The parts of an Office Open XML or OpenDocument package.

use std::io::{Cursor, Read};

use zip::ZipArchive;

use super::xml::{self, Cells, SharedStrings};
use super::{Place, Sink, Unread, decode_text};

/// Parts of one package. A presentation has about four for each slide.
const PARTS_MAX: usize = 10_000;
/// One part, decompressed.
const PART_BYTES_MAX: usize = 128 << 20;
const PICTURES: [&str; 12] = ["bmp", "emf", "gif", "jpeg", "jpg", "png", "svm", "tif", "tiff", "wdp", "webp", "wmf"];
const FONTS: [&str; 4] = ["fntdata", "odttf", "otf", "ttf"];
/// Parts that only repeat or arrange the content.
const DERIVED: [&str; 5] = ["mimetype", "layout-cache", "printersettings", "thumbnail", "objectreplacements/"];

type Package<'f> = ZipArchive<Cursor<&'f [u8]>>;

pub(super) fn read(sink: &mut Sink, file: &[u8], cells: Cells) -> Result<(), Unread> {
    // The library allocates for each directory entry as it opens the file.
    if file.windows(4).filter(|bytes| matches!(bytes, [b'P', b'K', 1, 2])).count() > PARTS_MAX {
        return Err(Unread::TooLarge);
    }
    let mut package = ZipArchive::new(Cursor::new(file)).map_err(|_| Unread::Damaged)?;
    let names = package.file_names_raw().map(|name| String::from_utf8_lossy(name).to_lowercase().replace('\\', "/"));
    let mut parts: Vec<(usize, String)> = names.enumerate().collect();
    if !parts.iter().any(|(_, name)| ["[content_types].xml", "meta-inf/manifest.xml"].contains(&name.as_str())) {
        return Err(Unread::Archive);
    }
    if package.has_duplicate_names() {
        return Err(Unread::Damaged);
    }
    // The manifest says whether the rest is encrypted, and cells refer to the shared strings.
    parts.sort_by_key(|(_, name)| !(name.ends_with("manifest.xml") || name.ends_with("sharedstrings.xml")));
    let (mut strings, mut has_pictures, first_piece) = (SharedStrings::default(), false, sink.found.pieces.len());
    for (index, name) in &parts {
        let bytes = inflate(sink, &mut package, *index)?;
        match name.rsplit('.').next().unwrap_or_default() {
            _ if bytes.is_empty() || DERIVED.iter().any(|derived| name.contains(derived)) => {}
            "xml" | "rels" | "rdf" | "vml" | "svg" => {
                let text = decode_text(&bytes).ok_or(Unread::Damaged)?;
                xml::read(sink, &text, place_of(name), cells, &mut strings)?;
            }
            extension if PICTURES.contains(&extension) => has_pictures = true,
            extension if FONTS.contains(&extension) => {}
            _ => sink.embedded(&bytes),
        }
    }
    if cells == Cells::Read {
        strings.unused().try_for_each(|text| sink.push(Place::Body, text))?;
    }
    sink.push(Place::Comment, &String::from_utf8_lossy(package.comment()))?;
    if has_pictures && !sink.found.pieces.iter().skip(first_piece).any(|piece| piece.place == Place::Body) {
        sink.note(Unread::Image);
    }
    Ok(())
}

/// The sizes that a package states are not trusted.
fn inflate(sink: &mut Sink, package: &mut Package<'_>, index: usize) -> Result<Vec<u8>, Unread> {
    if package.by_index_raw(index).map_err(|_| Unread::Damaged)?.encrypted() {
        return Err(Unread::Encrypted);
    }
    let part = package.by_index(index).map_err(|_| Unread::Damaged)?;
    // Parts can overlap, so the compressed bytes count too.
    sink.spend(usize::try_from(part.compressed_size()).unwrap_or(usize::MAX))?;
    let (limit, mut bytes) = (PART_BYTES_MAX.min(sink.inflated_left), Vec::new());
    if part.size() > limit as u64 {
        return Err(Unread::TooLarge);
    }
    let outcome = part.take(limit as u64 + 1).read_to_end(&mut bytes);
    sink.spend(bytes.len())?;
    match outcome {
        Ok(length) if length > limit => Err(Unread::TooLarge),
        Ok(_) => Ok(bytes),
        Err(_) => Err(Unread::Damaged),
    }
}

fn place_of(part: &str) -> Place {
    let is_any = |words: &[&str]| words.iter().any(|word| part.contains(word));
    if is_any(&["docprops/", "docmetadata/", "customxml/", "meta.xml", "settings.xml", ".rdf"]) {
        Place::Property(String::new())
    } else if is_any(&["comment", "notesslide"]) {
        Place::Comment
    } else if is_any(&["header", "footer", "master", "slidelayout", "styles.xml"]) {
        Place::Margin
    } else {
        Place::Body
    }
}
