//! From a path on the command line to a bundle directory, or to the mistake and its remedy.

use std::io::{ErrorKind, Read};
use std::path::Path;

use cresset_audit::bundle::BundleFault;
use cresset_audit::source::{Directory, SourceError};
use cresset_protocol::log::bundle::MANIFEST_PATH;
use thiserror::Error;

/// Directory entries that are looked at in search of a bundle nearby.
const ENTRIES_MAX: usize = 256;
/// Levels below a directory that are searched: unpacking often adds one.
const DEPTH_MAX: usize = 2;
/// Bundles that a hint names.
const NAMED_MAX: usize = 8;
/// Offset and magic bytes of zip, gzip, zstd, xz, bzip2, 7z, RAR and tar.
const ARCHIVES: [(usize, &[u8]); 8] = [
    (0, b"PK"),
    (0, b"\x1f\x8b"),
    (0, b"\x28\xb5\x2f\xfd"),
    (0, b"\xfd7zXZ"),
    (0, b"BZh"),
    (0, b"7z\xbc\xaf"),
    (0, b"Rar!"),
    (257, b"ustar"),
];
const PERMISSIONS: &str = "check the permissions: `cresset export` writes as the hub's user";

/// A mistake of the person at the keyboard. It ends the program without a verdict.
#[derive(Debug, Error)]
#[error("{cause}")]
pub(crate) struct Misuse {
    cause: String,
    hint: String,
}

impl Misuse {
    fn new(path: &Path, cause: impl std::fmt::Display, hint: impl Into<String>) -> Self {
        Self { cause: printable(&format!("`{}` {cause}", path.display())), hint: printable(&hint.into()) }
    }

    /// What to do about it.
    pub(crate) fn hint(&self) -> &str {
        &self.hint
    }

    /// A bundle that was found and cannot be read.
    pub(crate) fn unreadable(path: &Path, fault: &BundleFault) -> Self {
        let hint = match fault {
            BundleFault::Source(SourceError::Io { kind: ErrorKind::PermissionDenied, .. }) => PERMISSIONS,
            BundleFault::Source(SourceError::NotPlain(_)) => "links are not followed: copy the bundle with `cp -rL`",
            BundleFault::Layout(_) => "use a cresset-audit that is at least as new as the hub",
            _ => "copy the bundle to a local disk and try again",
        };
        Self::new(path, format_args!("cannot be replayed: {fault}"), hint)
    }
}

/// The bundle at this path.
pub(crate) fn locate(path: &Path) -> Result<Directory, Misuse> {
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => {
            Misuse::new(path, "does not exist", "check the path; a bundle is the directory that `cresset export` wrote")
        }
        kind => Misuse::new(path, format_args!("cannot be read: {kind}"), PERMISSIONS),
    };
    let metadata = std::fs::metadata(path).map_err(failed)?;
    if metadata.is_dir() {
        match std::fs::symlink_metadata(path.join(MANIFEST_PATH)) {
            Ok(_) => return Ok(Directory::new(path)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
    } else if metadata.is_file() && is_archive(path) {
        return Err(Misuse::new(
            path,
            "is an archive",
            format!("unpack it and name the directory with {MANIFEST_PATH} in it"),
        ));
    }
    let cause = if metadata.is_dir() {
        format!("is not a bundle: it has no {MANIFEST_PATH}")
    } else {
        "is a file, and a bundle is a directory".to_owned()
    };
    Err(Misuse::new(path, cause, hint(path)))
}

fn hint(path: &Path) -> String {
    let mut below = Vec::new();
    bundles_below(path, DEPTH_MAX, &mut below);
    below.sort();
    below.truncate(NAMED_MAX);
    if !below.is_empty() {
        return format!("name the bundles in it: {}", below.join(" "));
    }
    let absolute = std::fs::canonicalize(path).unwrap_or_default();
    match absolute.ancestors().find(|parent| parent.join(MANIFEST_PATH).is_file()) {
        Some(bundle) => format!("name the whole bundle: {}", bundle.display()),
        None if path.join("logs").is_dir() => "the export or the copy was interrupted: get the bundle again".to_owned(),
        None => "name the directory that `cresset export` wrote".to_owned(),
    }
}

fn bundles_below(directory: &Path, depth: usize, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX) {
        let path = entry.path();
        if path.join(MANIFEST_PATH).is_file() {
            found.push(path.display().to_string());
        } else if depth > 1 && path.is_dir() {
            bundles_below(&path, depth - 1, found);
        }
    }
}

fn is_archive(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(512).read_to_end(&mut start));
    read.is_ok() && ARCHIVES.iter().any(|(at, magic)| start.get(*at..).is_some_and(|rest| rest.starts_with(magic)))
}

/// File names come out of the hub's archive, and go to a terminal.
fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).collect()
}
