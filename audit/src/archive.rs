//! An audit bundle in one tar file, read in place: nothing is unpacked, so no name in it reaches the file system.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use cresset_protocol::limits::BUNDLE_FILES_MAX;
use cresset_protocol::log::bundle::MANIFEST_PATH;
use thiserror::Error;

use crate::formatting::sanitise_for_terminal;
use crate::source::{BundleSource, SourceError, may_be_in_bundle};

/// Maximum number of archive entries. Leaves room for directories and for entries that archivers add.
const ENTRIES_MAX: usize = 2 * BUNDLE_FILES_MAX;
/// Maximum length of a file name. Entries with longer names are ignored.
const NAME_BYTES_MAX: usize = 512;
/// Maximum size of an entry's headers, including long names and extended attributes. The tar library buffers them.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// A bundle in an uncompressed tar file.
#[derive(Debug)]
pub struct TarBundle {
    file: File,
    /// Sorted by path, relative to the manifest's directory.
    members: Vec<BundleArchiveEntry>,
}

#[derive(Debug)]
struct BundleArchiveEntry {
    path: String,
    offset: u64,
    bytes: u64,
}

impl TarBundle {
    /// Reads the archive's table of contents. The bundle may be in any directory of it.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged, or does not contain exactly one bundle.
    pub fn open(path: &Path) -> Result<Self, ArchiveError> {
        let file = File::open(path).map_err(|error| ArchiveError::Io(error.kind()))?;
        let mut members = list_regular_files(&file)?;
        let root = find_bundle_root(&members)?;

        // Keep only the bundle's files, with paths relative to its root.
        members.retain_mut(|member| {
            let Some(path) = member.path.strip_prefix(&root) else { return false };
            member.path = path.to_owned();
            member.path.split('/').enumerate().all(|(depth, name)| may_be_in_bundle(name, depth))
        });
        members.sort_unstable_by(|a, b| a.path.cmp(&b.path));

        // Reject duplicate paths, because tar tools disagree on which entry wins.
        if let Some([duplicate, ..]) = members.chunk_by(|a, b| a.path == b.path).find(|same| same.len() > 1) {
            return Err(ArchiveError::Duplicate(sanitise_for_terminal(&duplicate.path)));
        }

        Ok(Self { file, members })
    }

    /// Where the content of a file begins in the archive.
    pub(crate) fn find_offset(&self, path: &str) -> Option<u64> {
        self.find_member(path).map(|member| member.offset)
    }

    fn find_member(&self, path: &str) -> Option<&BundleArchiveEntry> {
        self.members.get(self.members.binary_search_by(|member| member.path.as_str().cmp(path)).ok()?)
    }
}

/// Returns the directory that holds the archive's only manifest. It is empty, or ends in a slash.
fn find_bundle_root(members: &[BundleArchiveEntry]) -> Result<String, ArchiveError> {
    let mut roots = members
        .iter()
        .filter_map(|member| member.path.strip_suffix(MANIFEST_PATH))
        .filter(|root| root.is_empty() || root.ends_with('/'));

    let root = roots.next().ok_or(ArchiveError::NoManifest)?;
    if roots.any(|other| other != root) {
        return Err(ArchiveError::SeveralBundles);
    }
    Ok(root.to_owned())
}

/// Lists the path, offset and size of each regular file in a tar archive, without reading its content, so that
/// files can later be read in place. The archive comes from the audited party and is not trusted: it is refused if
/// it is damaged or has too many entries.
fn list_regular_files(file: &File) -> Result<Vec<BundleArchiveEntry>, ArchiveError> {
    let archive_size = file.metadata().map_err(|error| ArchiveError::Io(error.kind()))?.len();

    // The tar library buffers headers in memory, so limit how much it may read for each entry.
    let budget = Cell::new(HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(BudgetedFileReader { file, budget: &budget });

    let mut members = Vec::new();

    // Where the last good entry ended, so that an error can say where the damage begins.
    let mut entry_end = 0;
    for (count, entry) in archive.entries_with_seek().map_err(|_| ArchiveError::Damaged(0))?.enumerate() {
        let entry = entry.map_err(|_| ArchiveError::Damaged(entry_end))?;

        // This header has been read. Refill the budget for the next one.
        budget.set(HEADER_BYTES_MAX);
        if count == ENTRIES_MAX {
            return Err(ArchiveError::TooMany);
        }

        // Fails if the entry claims to reach past the end of the archive.
        entry_end = find_entry_end(&entry, archive_size)?;

        // Directories and links have no content to audit.
        if let Some(path) = read_regular_file_path(&entry) {
            members.push(BundleArchiveEntry { path, offset: entry.raw_file_position(), bytes: entry.size() });
        }
    }

    Ok(members)
}

/// Returns the offset at which an entry's content ends, which must be inside the archive.
fn find_entry_end(entry: &tar::Entry<'_, BudgetedFileReader<'_>>, archive_size: u64) -> Result<u64, ArchiveError> {
    // Seeking past the end of a file succeeds, so a truncated archive must be detected here.
    let end = entry.raw_file_position().saturating_add(entry.size());
    if end > archive_size {
        return Err(ArchiveError::Damaged(archive_size));
    }
    Ok(end)
}

/// Returns the entry's path, or `None` for what cannot be part of a bundle: links, directories and unusable names.
fn read_regular_file_path(entry: &tar::Entry<'_, BudgetedFileReader<'_>>) -> Option<String> {
    let bytes = entry.path_bytes();
    let name = std::str::from_utf8(&bytes).ok()?;
    if name.len() > NAME_BYTES_MAX || !entry.header().entry_type().is_file() {
        return None;
    }
    Some(name.trim_start_matches("./").to_owned())
}

impl BundleSource for TarBundle {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        if self.members.len() > max {
            return Err(SourceError::TooMany(max));
        }
        Ok(self.members.iter().map(|member| member.path.clone()).collect())
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        let io_error = |kind| SourceError::Io { path: path.to_owned(), kind };
        let member = self.find_member(path).ok_or_else(|| io_error(io::ErrorKind::NotFound))?;

        let bytes = usize::try_from(member.bytes).ok().filter(|bytes| *bytes <= max);
        let mut content = vec![0; bytes.ok_or_else(|| SourceError::TooLarge { path: path.to_owned(), max })?];

        let mut file = &self.file;
        let read = file.seek(SeekFrom::Start(member.offset)).and_then(|_| file.read_exact(&mut content));
        read.map(|()| content).map_err(|error| io_error(error.kind()))
    }
}

/// Fails once more bytes are read than the budget allows. Seeking is free.
struct BudgetedFileReader<'b> {
    file: &'b File,
    budget: &'b Cell<usize>,
}

impl Read for BudgetedFileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.budget.set(self.budget.get().checked_sub(read).ok_or(io::ErrorKind::InvalidData)?);
        Ok(read)
    }
}

impl Seek for BudgetedFileReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

/// Why a file is not a readable bundle archive.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// An I/O error occurred.
    #[error("cannot be read: {0}")]
    Io(io::ErrorKind),
    /// A header is broken, or the file ends inside an entry.
    #[error("is damaged or cut short after byte {0}")]
    Damaged(u64),
    /// The manifest is missing. Hubs write it last, so the archive may be truncated.
    #[error("is cut short, or is not a bundle: it has no {MANIFEST_PATH}")]
    NoManifest,
    /// More than one manifest.
    #[error("contains several bundles")]
    SeveralBundles,
    /// Two entries have the same path.
    #[error("contains `{0}` twice")]
    Duplicate(String),
    /// More entries than a bundle can have.
    #[error("has more than {ENTRIES_MAX} entries")]
    TooMany,
}
