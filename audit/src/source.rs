//! Sources of a bundle's files: a directory, a tar archive, or memory for bit-flip tests.
//!
//! An archive is read in place: nothing is unpacked, so no name in it reaches the file system.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cresset_protocol::limits::BUNDLE_FILES_MAX;
use cresset_protocol::log::audit_fetch::POSITION_PATH;
use cresset_protocol::log::bundle::MANIFEST_PATH;
use cresset_protocol::log::bundle_signature::SIGNATURE_PATH;
use thiserror::Error;

use crate::formatting::sanitise_for_terminal;

/// The optional file of object titles. The manifest does not list it.
pub(crate) const TITLES_PATH: &str = "titles.jsonl";
/// The optional directory of partner consortia's roster chains. The manifest does not list it.
pub(crate) const PARTNERS_DIRECTORY: &str = "partners";

/// Provides a bundle's files by `/`-separated path. The caller sets a limit for every read.
pub trait BundleSource: Sync {
    /// All paths that could be part of a bundle, at most `max`.
    ///
    /// # Errors
    /// Returns a [`SourceError`] if there are more than `max` paths, or on an I/O error.
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError>;

    /// Reads a whole file of at most `max` bytes.
    ///
    /// # Errors
    /// [`SourceError`] if it is missing, longer, or cannot be read.
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError>;

    /// The archives that a replay reads in place of this source, if it is a [directory of archives](DirectoryBundle::of_archives).
    fn archives(&self) -> &[PathBuf] {
        &[]
    }
}

/// A bundle on disk.
#[derive(Clone, Debug)]
pub struct DirectoryBundle {
    path: PathBuf,
    archives: Vec<PathBuf>,
}

/// Maximum directory depth that is searched. The bundle layout is shallower.
const DEPTH_MAX: usize = 12;

impl DirectoryBundle {
    /// Creates a source for the bundle in the directory `path`.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), archives: Vec::new() }
    }

    /// A directory of archives, such as scheduled bundles: the files whose names end in `.tar`, except hidden ones. A replay joins
    /// those of each hub into one bundle of any size.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn of_archives(path: &Path) -> io::Result<Self> {
        let mut archives = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".tar") && !name.starts_with('.') && entry.path().is_file() {
                archives.push(entry.path());
            }
        }

        archives.sort();
        Ok(Self { path: path.to_owned(), archives })
    }

    fn collect_paths(
        &self,
        directory: &str,
        depth: usize,
        max: usize,
        out: &mut BTreeSet<String>,
    ) -> Result<(), SourceError> {
        for entry in fs::read_dir(self.path.join(directory)).map_err(|e| convert_io_error(directory, &e))? {
            let entry = entry.map_err(|e| convert_io_error(directory, &e))?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|name| may_be_in_bundle(name, depth)) else { continue };
            let path = if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") };
            // `file_type` does not follow symbolic links, so a link is listed but never entered.
            if !entry.file_type().map_err(|e| convert_io_error(&path, &e))?.is_dir() {
                out.insert(path);
            } else if depth < DEPTH_MAX {
                self.collect_paths(&path, depth + 1, max, out)?;
            }
            if out.len() > max {
                return Err(SourceError::TooMany(max));
            }
        }
        Ok(())
    }
}

/// Whether a file name can belong to a bundle. False for stray files such as `.DS_Store`, `Thumbs.db` and `__MACOSX`.
fn may_be_in_bundle(name: &str, depth: usize) -> bool {
    if depth == 0 {
        let directories = ["logs", "officers", PARTNERS_DIRECTORY, "policy", "roster", cresset_timestamp::DIRECTORY];
        return [MANIFEST_PATH, POSITION_PATH, SIGNATURE_PATH, TITLES_PATH].contains(&name)
            || directories.contains(&name);
    }
    !name.starts_with('.')
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'.' || b == b'-')
}

impl BundleSource for DirectoryBundle {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        let mut out = BTreeSet::new();
        self.collect_paths("", 0, max, &mut out)?;
        Ok(out)
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        // Checked before opening, which would block on a FIFO.
        if !fs::symlink_metadata(self.path.join(path)).map_err(|e| convert_io_error(path, &e))?.is_file() {
            return Err(SourceError::NotPlain(path.to_owned()));
        }
        let file = File::open(self.path.join(path)).map_err(|e| convert_io_error(path, &e))?;
        let len = file.metadata().map_err(|e| convert_io_error(path, &e))?.len();
        check_size(path, len, max)?;
        let mut out = Vec::with_capacity(usize::try_from(len).unwrap_or(0));
        // Limit the read too, because the file may have grown since its size was checked.
        file.take(max as u64 + 1).read_to_end(&mut out).map_err(|e| convert_io_error(path, &e))?;
        check_size(path, out.len() as u64, max).map(|()| out)
    }

    fn archives(&self) -> &[PathBuf] {
        &self.archives
    }
}

fn check_size(path: &str, len: u64, max: usize) -> Result<(), SourceError> {
    if len > max as u64 { Err(SourceError::TooLarge { path: path.to_owned(), max }) } else { Ok(()) }
}

fn convert_io_error(path: &str, error: &io::Error) -> SourceError {
    SourceError::Io { path: path.to_owned(), kind: error.kind() }
}

#[derive(Clone, Debug, Default)]
pub struct InMemoryBundle(pub BTreeMap<String, Vec<u8>>);

impl InMemoryBundle {
    /// Copies a bundle of at most `files_max` files and `bytes_max` bytes into memory.
    ///
    /// # Errors
    /// Returns a [`SourceError`] if the bundle exceeds a limit or cannot be read.
    pub fn load(source: &dyn BundleSource, files_max: usize, bytes_max: usize) -> Result<Self, SourceError> {
        let mut out = BTreeMap::new();
        let mut left = bytes_max;
        for path in source.paths(files_max)? {
            let content = source.read(&path, left)?;
            left -= content.len();
            out.insert(path, content);
        }
        Ok(Self(out))
    }
}

impl BundleSource for InMemoryBundle {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        if self.0.len() > max { Err(SourceError::TooMany(max)) } else { Ok(self.0.keys().cloned().collect()) }
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        let content = self.0.get(path).ok_or_else(|| convert_io_error(path, &io::ErrorKind::NotFound.into()))?;
        check_size(path, content.len() as u64, max).map(|()| content.clone())
    }
}

/// An error in listing or reading a bundle's files.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SourceError {
    /// An I/O error occurred, or the file does not exist.
    #[error("`{path}` cannot be read: {kind}")]
    Io {
        /// The path of the file.
        path: String,
        /// The kind of I/O error.
        kind: io::ErrorKind,
    },
    /// The file exceeds its size limit.
    #[error("`{path}` is longer than {max} bytes")]
    TooLarge {
        /// The path of the file.
        path: String,
        /// The limit.
        max: usize,
    },
    /// The path is a link or device instead of a regular file or directory.
    #[error("`{0}` is not a regular file or directory")]
    NotPlain(String),
    /// More files than a bundle may have.
    #[error("more than {0} files")]
    TooMany(usize),
}

/// Maximum number of archive entries. Leaves room for directories and for entries that archivers add.
const ENTRIES_MAX: usize = 2 * BUNDLE_FILES_MAX;
/// Maximum length of a file name. Entries with longer names are ignored.
const NAME_BYTES_MAX: usize = 512;
/// Maximum size of an entry's headers, including long names and extended attributes. The tar library buffers them.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// Most files are small, so one read brings many headers.
const LISTING_BUFFER_BYTES: usize = 32 << 10;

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

    /// Where the content of a file begins in the archive, if it has this size.
    pub(crate) fn find_offset(&self, path: &str, bytes: u64) -> Option<u64> {
        self.find_member(path).filter(|member| member.bytes == bytes).map(|member| member.offset)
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
    let file = BufReader::with_capacity(LISTING_BUFFER_BYTES, file);
    let mut archive = tar::Archive::new(BudgetedFileReader { file, position: 0, budget: &budget });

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

        // Seeking past the end of a file succeeds, so a truncated archive must be detected here.
        entry_end = entry.raw_file_position().saturating_add(entry.size());
        if entry_end > archive_size {
            return Err(ArchiveError::Damaged(archive_size));
        }

        // Directories and links have no content to audit.
        if let Some(path) = read_regular_file_path(&entry) {
            members.push(BundleArchiveEntry { path, offset: entry.raw_file_position(), bytes: entry.size() });
        }
    }

    Ok(members)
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

        check_size(path, member.bytes, max)?;

        let mut content = vec![0; member.bytes as usize];
        self.file.read_exact_at(&mut content, member.offset).map_err(|error| io_error(error.kind()))?;
        Ok(content)
    }
}

/// Fails once more bytes are read than the budget allows. Seeking is free, and keeps the buffer.
struct BudgetedFileReader<'b> {
    file: BufReader<&'b File>,
    position: u64,
    budget: &'b Cell<usize>,
}

impl Read for BudgetedFileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.position += read as u64;
        self.budget.set(self.budget.get().checked_sub(read).ok_or(io::ErrorKind::InvalidData)?);
        Ok(read)
    }
}

impl Seek for BudgetedFileReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Current(offset) = position else { return Err(io::ErrorKind::Unsupported.into()) };
        self.file.seek_relative(offset)?;
        self.position = self.position.saturating_add_signed(offset);
        Ok(self.position)
    }
}

/// Why a file is not a readable bundle archive.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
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
