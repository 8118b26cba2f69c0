//! The members of a ZIP archive or an office document. The sizes that it states are not trusted.

use std::io::{Cursor, Read};

use zip::{CompressionMethod, ZipArchive};

use super::{ExtractionError, Result, spend_budget};

/// Maximum members in an archive. A presentation has about four per slide.
pub(super) const MEMBERS_MAX: usize = 10_000;
/// Maximum decompressed size of a member.
pub(super) const MEMBER_BYTES_MAX: usize = 128 << 20;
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

    pub(crate) fn find_member(&self, name: &str) -> Option<usize> {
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
pub(super) fn read_within_limit(member: impl Read, limit: usize, bytes_left: &mut usize) -> Result<Vec<u8>> {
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
