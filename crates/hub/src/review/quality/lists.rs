//! Reads a directory of warning lists: a copy of misp-warninglists, or custom files.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cresset_interop::warninglist::{LIST_BYTES_MAX, WarningList, WarningListError, WarningLists};
use thiserror::Error;

/// Maximum lists per directory; the published collection has about a hundred.
const LISTS_MAX: usize = 1_000;
const BYTES_MAX: usize = 512 << 20;

/// The warning list files in a directory: `lists/NAME/list.json`, `NAME/list.json` and `NAME.json`.
pub fn find_warning_list_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let inner = folder.join("lists");
    let entries = std::fs::read_dir(if inner.is_dir() { inner.as_path() } else { folder })?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    paths.sort();
    Ok(paths.into_iter().filter_map(resolve_list_file).collect())
}

/// Loads all warning lists in a directory. Fails if there is none, or if any cannot be read.
pub(super) fn load_warning_lists(folder: &Path) -> Result<WarningLists, LoadWarningListsError> {
    let folder = folder.to_owned();
    let paths = find_warning_list_files(&folder)
        .map_err(|source| LoadWarningListsError::Read { path: folder.clone(), source })?;

    let mut lists = Vec::new();
    let mut total_bytes = 0;
    for path in paths {
        let json = read_size_limited_file(&path)
            .map_err(|source| LoadWarningListsError::Read { path: path.clone(), source })?;
        total_bytes += json.len();
        if total_bytes > BYTES_MAX || lists.len() >= LISTS_MAX {
            return Err(LoadWarningListsError::TooMany { folder });
        }

        let list =
            WarningList::parse(&json).map_err(|source| LoadWarningListsError::List { path: path.clone(), source })?;
        if list.unusable > 0 {
            tracing::warn!(list = list.name, entries = list.unusable, "a warning list has entries that are not used");
        }
        lists.push(list);
    }

    if lists.is_empty() { Err(LoadWarningListsError::Empty { folder }) } else { Ok(WarningLists::new(lists)) }
}

fn resolve_list_file(path: PathBuf) -> Option<PathBuf> {
    let list = if path.is_dir() { path.join("list.json") } else { path };
    (list.extension().is_some_and(|extension| extension == "json") && list.is_file()).then_some(list)
}

/// Reads at most one byte more than the size limit, so that the parser rejects an oversized list.
fn read_size_limited_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(LIST_BYTES_MAX).unwrap_or(u64::MAX);
    File::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Why the warning lists cannot be loaded.
#[derive(Debug, Error)]
pub enum LoadWarningListsError {
    /// A file or the directory cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file is not a warning list.
    #[error("`{}` is not a warning list", path.display())]
    List {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: WarningListError,
    },
    /// The directory contains no list.
    #[error("`{}` holds no list; hint: name a copy of misp-warninglists, or a directory with files NAME.json", folder.display())]
    Empty {
        /// The directory.
        folder: PathBuf,
    },
    #[error("`{}` holds more than {LISTS_MAX} lists or {BYTES_MAX} bytes", folder.display())]
    TooMany {
        /// The directory.
        folder: PathBuf,
    },
}
