//! Sources of a bundle's files: a directory, an [archive](crate::archive), or memory for bit-flip tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use cresset_protocol::log::bundle::MANIFEST_PATH;
use cresset_protocol::log::bundle_signature::SIGNATURE_PATH;
use thiserror::Error;

/// The optional file of object titles. The manifest does not list it.
pub(crate) const TITLES_PATH: &str = "titles.jsonl";
/// The optional directory of partner consortia's roster chains. The manifest does not list it.
pub(crate) const PARTNERS_DIRECTORY: &str = "partners";

/// Provides a bundle's files by `/`-separated path. The caller sets a limit for every read.
pub trait BundleSource {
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

    /// The archives that a replay reads in place of this source, if it is an [`ArchiveDirectory`].
    fn archives(&self) -> &[PathBuf] {
        &[]
    }
}

/// A directory of archives, such as scheduled bundles. A replay joins those of each hub into one bundle of any size.
#[derive(Clone, Debug)]
pub struct ArchiveDirectory {
    directory: DirectoryBundle,
    archives: Vec<PathBuf>,
}

impl ArchiveDirectory {
    /// Lists the files in `path` whose names end in `.tar`, except hidden ones.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        let mut archives = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".tar") && !name.starts_with('.') && entry.path().is_file() {
                archives.push(entry.path());
            }
        }

        archives.sort();
        Ok(Self { directory: DirectoryBundle::new(path), archives })
    }
}

impl BundleSource for ArchiveDirectory {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        self.directory.paths(max)
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        self.directory.read(path, max)
    }

    fn archives(&self) -> &[PathBuf] {
        &self.archives
    }
}

/// A bundle on disk.
#[derive(Clone, Debug)]
pub struct DirectoryBundle(PathBuf);

/// Maximum directory depth that is searched. The bundle layout is shallower.
const DEPTH_MAX: usize = 12;

impl DirectoryBundle {
    /// Creates a source for the bundle in the directory `path`.
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    fn collect_paths(
        &self,
        directory: &str,
        depth: usize,
        max: usize,
        out: &mut BTreeSet<String>,
    ) -> Result<(), SourceError> {
        for entry in std::fs::read_dir(self.0.join(directory)).map_err(|e| convert_io_error(directory, &e))? {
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
pub(crate) fn may_be_in_bundle(name: &str, depth: usize) -> bool {
    if depth == 0 {
        let directories = ["logs", "officers", PARTNERS_DIRECTORY, "policy", "roster", cresset_timestamp::DIRECTORY];
        return [MANIFEST_PATH, SIGNATURE_PATH, TITLES_PATH].contains(&name) || directories.contains(&name);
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
        if !std::fs::symlink_metadata(self.0.join(path)).map_err(|e| convert_io_error(path, &e))?.is_file() {
            return Err(SourceError::NotPlain(path.to_owned()));
        }
        let file = std::fs::File::open(self.0.join(path)).map_err(|e| convert_io_error(path, &e))?;
        let len = file.metadata().map_err(|e| convert_io_error(path, &e))?.len();
        check_size(path, len, max)?;
        let mut out = Vec::with_capacity(usize::try_from(len).unwrap_or(0));
        // Limit the read too, because the file may have grown since its size was checked.
        file.take(max as u64 + 1).read_to_end(&mut out).map_err(|e| convert_io_error(path, &e))?;
        check_size(path, out.len() as u64, max).map(|()| out)
    }
}

fn check_size(path: &str, len: u64, max: usize) -> Result<(), SourceError> {
    if len > max as u64 { Err(SourceError::TooLarge { path: path.to_owned(), max }) } else { Ok(()) }
}

fn convert_io_error(path: &str, error: &std::io::Error) -> SourceError {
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
        let content = self.0.get(path).ok_or_else(|| convert_io_error(path, &std::io::ErrorKind::NotFound.into()))?;
        check_size(path, content.len() as u64, max).map(|()| content.clone())
    }
}

/// A bundle with some files replaced.
pub struct AlteredBundle<'s> {
    /// The original bundle.
    pub base: &'s dyn BundleSource,
    /// The replacement contents, by path.
    pub replaced: BTreeMap<String, Vec<u8>>,
}

impl BundleSource for AlteredBundle<'_> {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        self.base.paths(max)
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        match self.replaced.get(path) {
            Some(content) => check_size(path, content.len() as u64, max).map(|()| content.clone()),
            None => self.base.read(path, max),
        }
    }
}

/// An error in listing or reading a bundle's files.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SourceError {
    /// An I/O error occurred, or the file does not exist.
    #[error("`{path}` cannot be read: {kind}")]
    Io {
        /// The path of the file.
        path: String,
        /// The kind of I/O error.
        kind: std::io::ErrorKind,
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
