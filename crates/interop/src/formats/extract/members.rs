//! Reads the files in a ZIP, gzip or tar archive, and their names.

use std::io::Read;

use flate2::read::MultiGzDecoder;

use super::archive::{Archive, MEMBER_BYTES_MAX, MEMBERS_MAX, is_system_file, read_within_limit};
use super::{ExtractionError, Result, TextCollector, TextLocation};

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
