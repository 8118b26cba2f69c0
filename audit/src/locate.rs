//! Resolves a command-line path to a bundle, or to a usage error with a hint.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use cresset_audit::bundle::BundleReadError;
use cresset_audit::source::{ArchiveError, BundleSource, DirectoryBundle, SourceError, TarBundle};
use cresset_protocol::log::bundle::MANIFEST_PATH;
use thiserror::Error;

/// Maximum number of entries inspected per directory when searching for bundles to suggest.
const ENTRIES_MAX: usize = 256;
/// How many directory levels are searched for bundles. Unpacking an archive often adds a level.
const DEPTH_MAX: usize = 2;
/// Maximum number of bundles listed in a hint.
const NAMED_MAX: usize = 8;
/// Offset and magic bytes of tar.
const TAR: (usize, &[u8]) = (257, b"ustar");
/// Offsets and magic bytes of zip, gzip, zstd, xz, bzip2, 7z and RAR.
const COMPRESSED: [(usize, &[u8]); 7] = [
    (0, b"PK"),
    (0, b"\x1f\x8b"),
    (0, b"\x28\xb5\x2f\xfd"),
    (0, b"\xfd7zXZ"),
    (0, b"BZh"),
    (0, b"7z\xbc\xaf"),
    (0, b"Rar!"),
];
const UNPACK: &str = "unpack it, and specify each extracted bundle";
const PERMISSIONS: &str = "check the permissions: `cresset audit export` writes as the hub's user";

/// The exit code that all Cresset programs use for a usage error.
const USAGE: u8 = 2;
const NOT_FOUND: u8 = 5;

/// A usage error. It ends the program without a verdict.
#[derive(Debug, Error)]
#[error("{cause}")]
pub(crate) struct AuditUsageError {
    cause: String,
    pub(crate) hint: String,
    pub(crate) exit_code: u8,
}

impl AuditUsageError {
    fn new(path: &Path, cause: impl std::fmt::Display, hint: impl Into<String>) -> Self {
        Self::usage(&format!("`{}` {cause}", path.display()), &hint.into())
    }

    pub(crate) fn usage(cause: &str, hint: &str) -> Self {
        Self { cause: strip_control_characters(cause), hint: strip_control_characters(hint), exit_code: USAGE }
    }

    pub(crate) fn not_found(cause: &str, hint: &str) -> Self {
        Self { exit_code: NOT_FOUND, ..Self::usage(cause, hint) }
    }

    /// Creates the error for a bundle that exists but cannot be read.
    pub(crate) fn unreadable(path: &Path, fault: &BundleReadError) -> Self {
        let hint = match fault.root_fault() {
            BundleReadError::Source(SourceError::Io { kind: ErrorKind::PermissionDenied, .. })
            | BundleReadError::Archive(ArchiveError::Io(ErrorKind::PermissionDenied)) => PERMISSIONS,
            BundleReadError::Archive(_) => "copy that archive again, or move it out of the directory",
            BundleReadError::Source(SourceError::NotPlain(_)) => {
                "links are not followed: copy the bundle with `cp -rL`"
            }
            BundleReadError::Layout(_) => "use a cresset-audit that is at least as new as the hub",
            _ => "copy the bundle to a local disk and try again",
        };
        Self::new(path, format_args!("cannot be replayed: {fault}"), hint)
    }
}

/// Like [`open_bundle_source`], but also accepts a directory of archives.
pub(crate) fn open_replay_source(path: &Path) -> Result<Box<dyn BundleSource>, AuditUsageError> {
    let not_a_bundle = match open_bundle_source(path) {
        Ok(source) => return Ok(source),
        Err(error) => error,
    };
    let Some(directory) = DirectoryBundle::of_archives(path).ok().filter(|directory| !directory.archives().is_empty())
    else {
        return Err(not_a_bundle);
    };

    let mut unpacked = Vec::new();
    find_bundles_below(path, 1, &mut unpacked);
    for bundle in unpacked.iter().take(NAMED_MAX) {
        eprintln!("warning: `{}` is not an archive, and is read only if you name it", strip_control_characters(bundle));
    }
    for gap in describe_skipped_numbers(directory.archives()) {
        eprintln!("warning: {}", strip_control_characters(&gap));
    }
    Ok(Box::new(directory))
}

/// Describes the gaps in the numbers of scheduled bundles. Bundles overlap, so a gap need not change the verdict.
fn describe_skipped_numbers(archives: &[PathBuf]) -> Vec<String> {
    // The archives are sorted by hub and time. A hub starts a new series from 0 when it loses its disk.
    let mut numbers = BTreeSet::new();
    let mut series = 0_usize;
    for (domain, number) in archives.iter().filter_map(|path| parse_scheduled_name(path)) {
        series += usize::from(number == 0);
        numbers.insert((domain, series, number));
    }

    let mut gaps = Vec::new();
    let mut expected = BTreeMap::new();
    for (domain, series, number) in numbers {
        let first = expected.insert((domain, series), number.saturating_add(1)).unwrap_or(0);
        match number - first {
            0 => {}
            1 => gaps.push(format!("scheduled bundle {first} of {domain} is missing")),
            _ => gaps.push(format!("scheduled bundles {first} to {} of {domain} are missing", number - 1)),
        }
    }
    gaps
}

/// The hub and the number in the name of a scheduled bundle, `DOMAIN_TIME_NUMBER.tar`.
pub(crate) fn parse_scheduled_name(path: &Path) -> Option<(&str, u64)> {
    let (domain, rest) = path.file_name()?.to_str()?.strip_suffix(".tar")?.split_once('_')?;
    let (time, number) = rest.split_once('_')?;
    if time.len() < 10 || time.parse::<u64>().is_err() {
        return None;
    }
    Some((domain, number.parse().ok()?))
}

/// Opens the bundle directory or tar archive at `path`. For anything else, the error says what to do instead.
pub(crate) fn open_bundle_source(path: &Path) -> Result<Box<dyn BundleSource>, AuditUsageError> {
    let metadata = fs::metadata(path).map_err(|error| convert_io_to_usage_error(path, &error))?;

    if metadata.is_dir() {
        return open_directory(path);
    }

    if metadata.is_file() {
        let header = read_first_block(path).map_err(|error| convert_io_to_usage_error(path, &error))?;
        let is_tar = has_magic(&header, TAR);

        // A tar file starts with a file name, which may look like another format's magic bytes.
        if !is_tar && COMPRESSED.into_iter().any(|format| has_magic(&header, format)) {
            return Err(AuditUsageError::new(path, "is an archive in another format than plain tar", UNPACK));
        }
        if is_tar || path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar")) {
            return match TarBundle::open(path) {
                Ok(archive) => Ok(Box::new(archive)),
                Err(error @ ArchiveError::SeveralBundles) => Err(AuditUsageError::new(path, error, UNPACK)),
                Err(error) => {
                    Err(AuditUsageError::new(path, error, "copy the archive again, or ask the hub for a new export"))
                }
            };
        }
    }

    Err(AuditUsageError::new(path, "is a file, and not a tar archive", suggest_bundle_path(path)))
}

/// Opens a directory as a bundle, if it has a manifest.
fn open_directory(path: &Path) -> Result<Box<dyn BundleSource>, AuditUsageError> {
    match fs::symlink_metadata(path.join(MANIFEST_PATH)) {
        Ok(_) => Ok(Box::new(DirectoryBundle::new(path))),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let cause = format!("is not a bundle: it has no {MANIFEST_PATH}");
            Err(AuditUsageError::new(path, cause, suggest_bundle_path(path)))
        }
        Err(error) => Err(convert_io_to_usage_error(path, &error)),
    }
}

fn read_first_block(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut block = Vec::new();
    fs::File::open(path)?.take(512).read_to_end(&mut block)?;
    Ok(block)
}

fn has_magic(header: &[u8], (offset, magic): (usize, &[u8])) -> bool {
    header.get(offset..).is_some_and(|rest| rest.starts_with(magic))
}

fn convert_io_to_usage_error(path: &Path, error: &std::io::Error) -> AuditUsageError {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => AuditUsageError::new(
            path,
            "does not exist",
            "check the path; a bundle is the archive or directory that `cresset audit export` wrote",
        ),
        kind => AuditUsageError::new(path, format_args!("cannot be read: {kind}"), PERMISSIONS),
    }
}

fn suggest_bundle_path(path: &Path) -> String {
    let mut below = Vec::new();
    find_bundles_below(path, DEPTH_MAX, &mut below);
    below.sort();
    below.truncate(NAMED_MAX);
    if !below.is_empty() {
        return format!("name the bundles in it: {}", below.join(" "));
    }

    let absolute = fs::canonicalize(path).unwrap_or_default();
    match absolute.ancestors().find(|parent| parent.join(MANIFEST_PATH).is_file()) {
        Some(bundle) => format!("name the whole bundle: {}", bundle.display()),
        None if path.join("logs").is_dir() => "the export or the copy was interrupted: get the bundle again".to_owned(),
        None => "name the archive or directory that `cresset audit export` wrote".to_owned(),
    }
}

fn find_bundles_below(directory: &Path, depth: usize, found: &mut Vec<String>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for entry in entries.flatten().take(ENTRIES_MAX) {
        let path = entry.path();
        if path.join(MANIFEST_PATH).is_file() {
            found.push(path.display().to_string());
        } else if depth > 1 && path.is_dir() {
            find_bundles_below(&path, depth - 1, found);
        }
    }
}

/// Strips control characters, because file names from an untrusted archive are printed to the terminal.
fn strip_control_characters(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).collect()
}
