//! Reads Cedar files and the sharing table from a file or directory.
//!
//! The only module of this crate that reads files.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::bundle::{BUNDLE_BYTES_MAX, Layer, PolicyBundle};
use crate::sharing::{self, SharingError};

/// Maximum number of files in a source.
pub const SOURCE_FILES_MAX: usize = 64;
/// Maximum total size of a source's text. The rest of a bundle is reserved for its schema and name.
pub const SOURCE_BYTES_MAX: usize = BUNDLE_BYTES_MAX / 2;
const EXTENSION: &str = "cedar";
/// The name of the sharing table in a directory of policies.
pub(crate) const SHARING_FILE: &str = "sharing.toml";

/// The text of one or several files, in order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicySourceText {
    text: String,
    /// Each file with the number of lines that precede it in `text`.
    files: Vec<(usize, PathBuf)>,
}

impl PolicySourceText {
    /// Reads a file, or the `*.cedar` files and the sharing table of a directory. Any `*.toml` file that is named is a table.
    ///
    /// # Errors
    /// A file is unreadable, not UTF-8 or too large, the table has a mistake, or the directory has no policy files or too many.
    pub fn read(path: &Path) -> Result<Self, SourceError> {
        let mut source = Self::default();
        let files = if path.is_dir() { list_policy_files(path)? } else { vec![path.to_owned()] };
        if files.is_empty() {
            return Err(SourceError::Empty { path: path.to_owned() });
        }
        files.iter().try_for_each(|file| source.append_file(file))?;
        Ok(source)
    }

    /// The joined text of files that somebody else has read.
    pub fn from_text(text: &str) -> Self {
        Self { text: text.to_owned(), files: Vec::new() }
    }

    /// The concatenated text of all files.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Builds a policy bundle from these files.
    pub fn bundle(&self, name: &str, version: u64, layer: Layer) -> PolicyBundle {
        PolicyBundle::overlay(name, version, layer, &self.text)
    }

    /// Maps a line of the concatenated text to its file and line. Lines count from 1.
    pub(crate) fn locate_line(&self, line: usize) -> (&Path, usize) {
        match self.files.iter().rev().find(|(lines_before, _)| *lines_before < line) {
            Some((lines_before, path)) => (path, line - lines_before),
            None => (Path::new(""), line),
        }
    }

    fn append_file(&mut self, path: &Path) -> Result<(), SourceError> {
        let read_error = |source| SourceError::Read { path: path.to_owned(), source };
        let bytes_left = SOURCE_BYTES_MAX - self.text.len();
        let mut text = String::new();
        File::open(path).map_err(read_error)?.take(bytes_left as u64).read_to_string(&mut text).map_err(read_error)?;
        let is_cut_off = text.len() == bytes_left;

        // Editors on Windows begin a file with a byte order mark.
        let mut text = text.trim_start_matches('\u{feff}').to_owned();
        if !is_cut_off && has_extension(path, "toml") {
            text = sharing::compile(&text).map_err(|source| SourceError::Table { path: path.to_owned(), source })?;
        }
        if is_cut_off || text.len() >= bytes_left {
            return Err(SourceError::TooLarge { path: path.to_owned() });
        }

        self.files.push((self.text.lines().count(), path.to_owned()));
        self.text.push_str(&text);
        if !text.ends_with('\n') {
            self.text.push('\n');
        }
        Ok(())
    }
}

fn list_policy_files(directory: &Path) -> Result<Vec<PathBuf>, SourceError> {
    let mut found = files(directory, EXTENSION)?;
    found.extend(files(directory, "toml")?.into_iter().filter(|path| is_sharing_file(path)));
    Ok(found)
}

/// Whether a file in a directory of policies is the sharing table.
pub fn is_sharing_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.eq_ignore_ascii_case(SHARING_FILE))
}

/// Ignores case, because a file that is passed over would silently drop its rules.
fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
}

/// The files in a directory that have this extension, sorted by name.
///
/// # Errors
/// A directory that cannot be read, or has more than [`SOURCE_FILES_MAX`] of them.
pub fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>, SourceError> {
    let read_error = |source| SourceError::Read { path: directory.to_owned(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        if has_extension(&path, extension) {
            files.push(path);
        }
        if files.len() > SOURCE_FILES_MAX {
            return Err(SourceError::TooMany { path: directory.to_owned() });
        }
    }
    files.sort();
    Ok(files)
}

/// An error from reading policy files.
#[derive(Debug, Error)]
pub enum SourceError {
    /// A file cannot be read, or is not UTF-8.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    #[error("`{}` has a mistake", path.display())]
    Table { path: PathBuf, source: SharingError },
    /// No policies.
    #[error("`{}` has no {SHARING_FILE}, and no file in it ends in .{EXTENSION}", path.display())]
    Empty {
        /// The directory.
        path: PathBuf,
    },
    #[error("`{}` has more than {SOURCE_FILES_MAX} files", path.display())]
    TooMany {
        /// The directory.
        path: PathBuf,
    },
    /// The text exceeds [`SOURCE_BYTES_MAX`].
    #[error("with `{}` the policies exceed the limit of {SOURCE_BYTES_MAX} bytes", path.display())]
    TooLarge {
        /// The file that exceeded the limit.
        path: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_joined_in_order_and_found_again_by_line() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        write("b.cedar", "b1\nb2");
        write("a.cedar", "a1\n");
        write("cases.toml", "not a policy");
        let source = PolicySourceText::read(directory.path()).unwrap();
        assert_eq!(source.text(), "a1\nb1\nb2\n");
        let name = |line| {
            let (path, line) = source.locate_line(line);
            (path.file_name().unwrap().to_str().unwrap(), line)
        };
        assert_eq!([name(1), name(2), name(3)], [("a.cedar", 1), ("b.cedar", 1), ("b.cedar", 2)]);
    }

    #[test]
    fn a_source_is_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.cedar");
        assert!(matches!(PolicySourceText::read(directory.path()), Err(SourceError::Empty { .. })));
        assert!(matches!(PolicySourceText::read(&path), Err(SourceError::Read { .. })));
        fs::write(&path, "x".repeat(SOURCE_BYTES_MAX)).unwrap();
        assert!(matches!(PolicySourceText::read(&path), Err(SourceError::TooLarge { .. })));
        fs::write(&path, [0xff]).unwrap();
        assert!(matches!(PolicySourceText::read(&path), Err(SourceError::Read { .. })));
        (0..SOURCE_FILES_MAX).for_each(|n| fs::write(directory.path().join(format!("{n}.cedar")), "").unwrap());
        assert!(matches!(PolicySourceText::read(directory.path()), Err(SourceError::TooMany { .. })));
    }
}
