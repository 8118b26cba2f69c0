//! Opens an audit bundle (a hub's export of logs and rosters) and verifies its files against the manifest.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_policy::bundle::BUNDLE_BYTES_MAX as POLICY_BYTES_MAX;
use cresset_protocol::ids::{LogId, PolicyDigest, TreeSize};
use cresset_protocol::limits::{
    BACKUP_BYTES_MAX, BUNDLE_FILES_MAX, BUNDLE_MANIFEST_BYTES_MAX, NOTE_BYTES_MAX, RELEASE_AUDIT_BYTES_MAX,
    ROSTER_FRAME_BYTES_MAX, SHARE_BYTES_MAX,
};
use cresset_protocol::log::bundle::{
    BundleError, BundleManifest, BundledLog, MANIFEST_PATH, SUSPENSIONS_BYTES_MAX, SUSPENSIONS_PATH, Sidecar,
    file_digest,
};
use cresset_protocol::log::bundle_signature::{SIGNATURE_BYTES_MAX, SIGNATURE_PATH};
use cresset_protocol::log::leaf::LEAF_BYTES;
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, parse_number_path};
use thiserror::Error;

use crate::formatting::sanitise_for_terminal;
use crate::request::{ProgressObserver, ReplayStage, StageProgress};
use crate::source::{ArchiveError, BundleSource, SourceError, TarBundle};
use crate::verdict::Verdict;

/// Reading a bundle of up to this size twice costs next to nothing, and has it refused at once if it is damaged.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// When the files of a bundle are compared with its manifest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileCheck {
    /// All before any is used, which names the first fault but reads each twice.
    First,
    /// Each when it is read. The bundle counts only if it is [intact](Bundle::is_intact) in the end.
    WhenRead,
}

/// A bundle. It gives out no file that differs from the digest in its manifest.
pub struct Bundle<'s> {
    files: Files<'s>,
    manifest: BundleManifest,
    digest: [u8; 32],
    signature: Option<Vec<u8>>,
}

enum Files<'s> {
    /// One export, with a flag for each file in its manifest that has been verified.
    Listed(&'s dyn BundleSource, Vec<AtomicBool>),
    /// Many exports of one hub. The manifest lists only the logs, and may mark several generations as the hub's own.
    Joined(Box<dyn JoinedSource>),
}

/// The files of a whole bundle, as many archives provide them together.
pub(crate) trait JoinedSource: Sync {
    /// The archives, oldest first.
    fn parts(&self) -> &[BundlePart];
    fn totals(&self) -> FileTotals;
    /// The paths of rosters, policies, checkpoints and evidence. Other files are too many, and are only read by name.
    fn listed_paths(&self) -> &BTreeSet<String>;
    fn has_audit_parts(&self, log: &LogId) -> bool;
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError>;
    fn is_intact(&self) -> bool;
    /// The paths that [`Self::read_unlisted`] finds.
    fn unlisted_paths(&self) -> BTreeSet<String>;
    fn read_unlisted(&self, path: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, SourceError>;
}

/// One archive of a joined bundle.
pub(crate) struct BundlePart {
    pub(crate) path: Arc<Path>,
    /// The digest of its manifest.
    pub(crate) digest: [u8; 32],
}

impl BundlePart {
    /// Opens the archive for the time of `read`, provided that it still has the same manifest. Any error names the archive.
    pub(crate) fn reopen<T>(
        &self,
        read: impl FnOnce(&TarBundle, &Bundle<'_>) -> Result<T, BundleReadError>,
    ) -> Result<T, BundleReadError> {
        let name_archive = |fault: BundleReadError| fault.into_archive_error(&self.path);
        let archive = TarBundle::open(&self.path).map_err(|error| name_archive(error.into()))?;
        let (bundle, _) = Bundle::open_lazily(&archive).map_err(name_archive)?;
        if bundle.digest != self.digest {
            return Err(name_archive(BundleReadError::Changed));
        }
        read(&archive, &bundle).map_err(name_archive)
    }
}

/// The number and size of the files that manifests list.
#[derive(Clone, Copy, Default)]
pub(crate) struct FileTotals {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

impl FileTotals {
    pub(crate) fn add_manifest(&mut self, manifest: &BundleManifest) {
        self.files += manifest.files.len() as u64;
        self.bytes = manifest.files.iter().map(|file| file.bytes).fold(self.bytes, u64::saturating_add);
    }
}

impl<'s> Bundle<'s> {
    /// Creates a joined bundle. Its digest covers those of its parts.
    pub(crate) fn from_joined(manifest: BundleManifest, source: Box<dyn JoinedSource>) -> Self {
        let digests: Vec<u8> = source.parts().iter().flat_map(|part| part.digest).collect();
        Self { files: Files::Joined(source), manifest, digest: file_digest(&digests), signature: None }
    }

    /// The archives of a joined bundle, oldest first. Empty for any other.
    pub(crate) fn parts(&self) -> &[BundlePart] {
        match &self.files {
            Files::Listed(..) => &[],
            Files::Joined(source) => source.parts(),
        }
    }

    pub(crate) fn count_files(&self) -> FileTotals {
        if let Files::Joined(source) = &self.files {
            return source.totals();
        }
        let mut totals = FileTotals::default();
        totals.add_manifest(&self.manifest);
        totals
    }

    /// Opens a bundle, and verifies its manifest, its list of files and the digest of every file.
    ///
    /// # Errors
    /// Returns a [`BundleReadError`] for the first mismatch with the manifest.
    pub fn open(source: &'s dyn BundleSource) -> Result<Self, BundleReadError> {
        Self::open_with_progress(source, FileCheck::First, None)
    }

    /// Reads only the manifest and the signature, and lists the source's paths. Each other file is verified when it is read.
    pub(crate) fn open_lazily(source: &'s dyn BundleSource) -> Result<(Self, BTreeSet<String>), BundleReadError> {
        let bytes = source.read(MANIFEST_PATH, BUNDLE_MANIFEST_BYTES_MAX)?;
        let manifest = BundleManifest::decode(&bytes)?;
        let digest = file_digest(&bytes);
        drop(bytes);

        if manifest.logs.iter().filter(|log| log.own).count() > 1 {
            return Err(BundleReadError::TwoOwners);
        }

        let found = source.paths(BUNDLE_FILES_MAX + 2)?;
        let signature = match found.get(SIGNATURE_PATH) {
            Some(path) => Some(source.read(path, SIGNATURE_BYTES_MAX)?),
            None => None,
        };
        let verified = manifest.files.iter().map(|_| AtomicBool::default()).collect();
        Ok((Self { files: Files::Listed(source, verified), manifest, digest, signature }, found))
    }

    /// Opens a bundle, the set of files that a hub exports for its auditor. The bundle's manifest lists each file
    /// with its hash; opening fails if a listed file is missing or altered, or if a bundle file is not listed.
    /// Since this may read every file, it reports progress to `observer`.
    pub(crate) fn open_with_progress(
        source: &'s dyn BundleSource,
        check: FileCheck,
        observer: Option<ProgressObserver<'_>>,
    ) -> Result<Self, BundleReadError> {
        let (bundle, present_paths) = Self::open_lazily(source)?;
        let progress = StageProgress::new(observer, ReplayStage::Files, bundle.manifest.files.len() as u64);
        let reads_now = check == FileCheck::First || bundle.count_files().bytes <= SMALL_BYTES_MAX;

        // Collect the missing files before failing, so that the error can say how many there are.
        let mut missing = Vec::new();
        for file in &bundle.manifest.files {
            progress.advance(1);
            if !present_paths.contains(&file.path) {
                // Links are not followed, so a file below one only seems to be missing. That gets an error of its
                // own.
                check_no_symlinked_parent(&file.path, &present_paths)?;
                missing.push(file.path.clone());
            } else if reads_now || bundle.size_limit(&file.path).is_none_or(|max| file.bytes > max as u64) {
                // Reading a file verifies its name, size and digest.
                bundle.read(&file.path)?;
            }
        }
        match missing.as_slice() {
            [] => {}
            [only] => return Err(BundleReadError::Missing(only.clone())),
            [first, rest @ ..] => {
                return Err(BundleReadError::SeveralMissing { first: first.clone(), more: rest.len() });
            }
        }

        // A bundle file that the manifest omits would escape the audit. Both lists are sorted.
        let mut listed = bundle.manifest.files.iter().peekable();
        let mut unlisted = present_paths.iter().filter(|path| listed.next_if(|file| file.path == **path).is_none());
        match unlisted.find(|path| bundle.is_in_layout(path)) {
            Some(path) => Err(BundleReadError::Surplus(path.clone())),
            None => Ok(bundle),
        }
    }

    /// Whether all files match the manifest. Reads those that have not been verified yet.
    pub(crate) fn is_intact(&self) -> bool {
        match &self.files {
            Files::Listed(_, verified) => std::iter::zip(&self.manifest.files, verified)
                .all(|(file, is_verified)| is_verified.load(Ordering::Relaxed) || self.read(&file.path).is_ok()),
            Files::Joined(source) => source.is_intact(),
        }
    }

    /// Whether the manifest must list `path`. Other files are harmless.
    fn is_in_layout(&self, path: &str) -> bool {
        let log = path.strip_prefix("logs/").and_then(|rest| rest.strip_suffix("/checkpoint"));
        let is_of_a_log = log.is_some_and(|id| LogId::from_hex(id).is_ok());
        is_of_a_log || self.size_limit(path).is_some()
    }

    /// Returns the exporting hub's logs, if the bundle proves them. The manifest's `own` flag is only a claim. The proof is the
    /// auditor-only part of a record, which only the log's hub knows and which the replay verifies against its leaf.
    pub(crate) fn list_proven_own_logs(&self) -> Vec<&BundledLog> {
        self.manifest.logs.iter().filter(|listed| listed.own && self.has_audit_parts(&listed.log)).collect()
    }

    pub(crate) fn has_audit_parts(&self, log: &LogId) -> bool {
        match &self.files {
            Files::Listed(..) => self.below(&format!("logs/{log}/audit/")).next().is_some(),
            Files::Joined(source) => source.has_audit_parts(log),
        }
    }

    pub fn manifest(&self) -> &BundleManifest {
        &self.manifest
    }

    /// The digest of the manifest file, which identifies the bundle.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// The signature file, not verified yet.
    pub(crate) fn signature(&self) -> Option<&[u8]> {
        self.signature.as_deref()
    }

    /// Reads a file that the manifest does not list, and that is therefore unauthenticated. `None` if it does not exist.
    pub(crate) fn read_file_outside_manifest(
        &self,
        path: &str,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, SourceError> {
        let source = match &self.files {
            Files::Listed(source, _) => source,
            Files::Joined(source) => return source.read_unlisted(path, bytes_max),
        };

        match source.read(path, bytes_max) {
            Err(SourceError::Io { kind: std::io::ErrorKind::NotFound, .. }) => Ok(None),
            content => content.map(Some),
        }
    }

    /// The sizes at which each log has a time stamp. The manifest does not list those files, so their names are used.
    pub(crate) fn list_time_stamps(&self) -> Result<BTreeSet<(LogId, TreeSize)>, SourceError> {
        let paths = match &self.files {
            Files::Listed(source, _) => source.paths(2 * BUNDLE_FILES_MAX)?,
            Files::Joined(source) => source.unlisted_paths(),
        };
        Ok(paths.iter().filter_map(|path| cresset_timestamp::parse_response_path(path)).collect())
    }

    /// Reads a file and verifies its digest, each time, since it may have changed. `None` if the manifest does not list it.
    ///
    /// # Errors
    /// Returns a [`BundleReadError`] if the file is unreadable or does not match the manifest.
    pub fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError> {
        let (source, verified) = match &self.files {
            Files::Listed(source, verified) => (source, verified),
            Files::Joined(source) => return source.read(path),
        };

        let Some(file) = self.manifest.file(path) else { return Ok(None) };
        let max = self.size_limit(path).ok_or_else(|| BundleReadError::Unknown(path.to_owned()))?;
        let content = source.read(path, max)?;
        if !file.matches(&content) {
            return Err(BundleReadError::Digest(path.to_owned()));
        }

        if let Some(is_verified) = self.manifest.files.element_offset(file).and_then(|at| verified.get(at)) {
            is_verified.store(true, Ordering::Relaxed);
        }
        Ok(Some(content))
    }

    /// Reads a file that the manifest must list.
    ///
    /// # Errors
    /// Fails like [`Bundle::read`], or with [`BundleReadError::Missing`] if the file is not listed.
    pub fn require(&self, path: &str) -> Result<Vec<u8>, BundleReadError> {
        self.read(path)?.ok_or_else(|| BundleReadError::Missing(path.to_owned()))
    }

    /// Returns the listed paths that start with `prefix`, in ascending order.
    pub fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from = self.manifest.files.partition_point(|file| file.path.as_str() < prefix);
        let files = self.manifest.files.get(from..).unwrap_or_default();
        let joined = match &self.files {
            Files::Listed(..) => Default::default(),
            Files::Joined(source) => source.listed_paths().range(prefix.to_owned()..),
        };

        let paths = files.iter().map(|file| &file.path).chain(joined);
        paths.map(String::as_str).take_while(move |path| path.starts_with(prefix))
    }

    /// Returns the size limit for `path`, or `None` if it is outside the bundle layout and so would never be verified.
    fn size_limit(&self, path: &str) -> Option<usize> {
        if path == SUSPENSIONS_PATH {
            return Some(SUSPENSIONS_BYTES_MAX);
        }
        let (top, rest) = path.split_once('/')?;
        match top {
            "roster" => {
                (is_numbered_file(rest, 8) || is_conflicting_roster_name(rest)).then_some(ROSTER_FRAME_BYTES_MAX)
            }
            "policy" => PolicyDigest::from_hex(rest.strip_suffix(".cbor")?).ok().map(|_| POLICY_BYTES_MAX),
            "logs" => {
                let (id, rest) = rest.split_once('/')?;
                let at = self.manifest.logs.binary_search_by_key(&LogId::from_hex(id).ok()?, |log| log.log).ok()?;
                log_file_size_limit(rest, self.manifest.logs.get(at)?.size)
            }
            _ => None,
        }
    }
}

/// Fails if a parent of `path` is a symbolic link. Such a directory is listed as one entry, without its files.
fn check_no_symlinked_parent(path: &str, present_paths: &BTreeSet<String>) -> Result<(), SourceError> {
    let mut parents = path.match_indices('/').filter_map(|(slash, _)| path.get(..slash));
    match parents.find(|parent| present_paths.contains(*parent)) {
        Some(link) => Err(SourceError::NotPlain(link.to_owned())),
        None => Ok(()),
    }
}

/// Returns the size limit for the file at `path` in a log's directory, or `None` if a log with `size` leaves has no
/// such file.
fn log_file_size_limit(path: &str, size: TreeSize) -> Option<usize> {
    if path == "checkpoint" {
        return Some(NOTE_BYTES_MAX);
    }

    if let Some(number) = path.strip_prefix("tile/entries/") {
        // Each leaf has a two-byte length prefix.
        return is_leaf_bundle_in_log(number, size).then_some(TILE_WIDTH as usize * (2 + LEAF_BYTES));
    }

    if let Ok((tile, width)) = TileId::parse_path(path) {
        // A Merkle tile is a row of 32-byte hashes.
        return (tile.width_in(size) == width).then_some(TILE_WIDTH as usize * 32);
    }

    let (directory, name) = path.split_once('/')?;
    numbered_file_size_limit(directory, name, size)
}

/// Returns the size limit for a file named by a number: a tree size for checkpoints, a leaf index for audit parts and backups.
fn numbered_file_size_limit(directory: &str, name: &str, size: TreeSize) -> Option<usize> {
    match directory {
        "checkpoints" if parse_log_position(name)? <= size.0 => Some(NOTE_BYTES_MAX),
        "beside" if is_leaf_bundle_in_log(name, size) => Some(Sidecar::BYTES_MAX),
        "audit"
            if is_numbered_file(name, POSITION_DIGITS)
                && parse_log_position(name.get(..POSITION_DIGITS)?)? < size.0 =>
        {
            Some(RELEASE_AUDIT_BYTES_MAX + AUDIT_FRAME_BYTES)
        }
        "backup" if parse_log_position(name)? < size.0 => Some(KEPT_BACKUP_BYTES_MAX),
        "evidence" if is_numbered_file(name, 6) => Some(SHARE_BYTES_MAX),
        _ => None,
    }
}

/// Whether `path` names a bundle of leaves, with the width that it has in a log of `size` leaves.
fn is_leaf_bundle_in_log(path: &str, size: TreeSize) -> bool {
    parse_number_path(path).is_some_and(|(index, width)| TileId { level: 0, index }.width_in(size) == width)
}

/// The width of a tree size or leaf index in a file name.
const POSITION_DIGITS: usize = 15;

fn parse_log_position(digits: &str) -> Option<u64> {
    if digits.len() != POSITION_DIGITS {
        return None;
    }
    digits.parse().ok()
}

/// Maximum size of an encrypted backup of commitment openings, including encryption overhead. A replay does not decrypt it.
const KEPT_BACKUP_BYTES_MAX: usize = BACKUP_BYTES_MAX + (1 << 20);
/// Encoding overhead of a record's auditor-only part: array header, blinding value and length.
pub(crate) const AUDIT_FRAME_BYTES: usize = 64;

/// Whether `name` is the file name of a conflicting roster: `<version>.twin-<number>.cbor`.
fn is_conflicting_roster_name(name: &str) -> bool {
    let Some((version, number)) = name.split_once(".twin-") else { return false };
    is_numbered_file(&format!("{version}.cbor"), 8) && is_numbered_file(number, 1)
}

fn is_numbered_file(name: &str, digits: usize) -> bool {
    let number = name.strip_suffix(".cbor");
    number.is_some_and(|number| number.len() == digits && number.bytes().all(|b| b.is_ascii_digit()))
}

/// An error in opening or reading a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BundleReadError {
    /// A file cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The manifest, or another file of the layout, is malformed.
    #[error(transparent)]
    Layout(#[from] BundleError),
    /// A file that the manifest lists is missing.
    #[error("`{0}` is missing")]
    Missing(String),
    /// Several files that the manifest lists are missing.
    #[error("`{first}` is missing, and {more} more files")]
    SeveralMissing {
        /// The path of the first missing file.
        first: String,
        /// The number of other missing files.
        more: usize,
    },
    /// A file belongs to the bundle layout, but the manifest does not list it.
    #[error("`{0}` is not listed in the manifest: it was left out, or two exports were copied into one directory")]
    Surplus(String),
    /// A listed path is not part of the bundle layout, or does not match the size of its log.
    #[error("unexpected file `{0}` in the bundle")]
    Unknown(String),
    /// A file does not match its digest.
    #[error("`{0}` does not match its digest in the manifest")]
    Digest(String),
    /// The manifest marks more than one log as the exporting hub's own.
    #[error("two logs claim to be the exporting hub's own")]
    TwoOwners,
    /// An archive cannot be opened.
    #[error("it {0}")]
    Archive(ArchiveError),
    /// An archive was replaced after it had been verified.
    #[error("it changed during the replay")]
    Changed,
    /// One of a directory's archives has a fault.
    #[error("`{name}`: {fault}")]
    InArchive {
        /// The archive's file name.
        name: String,
        fault: Box<BundleReadError>,
    },
    /// The archives of a directory leave a gap.
    #[error("a bundle is missing {place}: none has {content}")]
    Gap {
        /// Where it belongs among the others.
        place: String,
        /// The first thing that is missing.
        content: String,
    },
    /// Two archives of one hub contradict each other.
    #[error("it has another history of {origin} than `{other}`")]
    Conflict {
        /// The log.
        origin: String,
        /// The file name of the earlier archive.
        other: String,
    },
}

impl From<ArchiveError> for BundleReadError {
    fn from(error: ArchiveError) -> Self {
        Self::Archive(error)
    }
}

/// The file name of an archive, for a message.
pub(crate) fn format_archive_name(path: &Path) -> String {
    sanitise_for_terminal(&path.file_name().unwrap_or_default().to_string_lossy())
}

impl BundleReadError {
    /// Says which of a directory's archives has this fault.
    pub(crate) fn into_archive_error(self, path: &Path) -> Self {
        match self {
            Self::InArchive { .. } => self,
            fault => Self::InArchive { name: format_archive_name(path), fault: Box::new(fault) },
        }
    }

    /// The fault itself, in whichever archive it is.
    pub fn root_fault(&self) -> &Self {
        match self {
            Self::InArchive { fault, .. } => fault,
            fault => fault,
        }
    }

    /// What the auditor should do about a bundle that could be read, but not opened.
    pub(crate) fn remedy(&self) -> &'static str {
        match self.root_fault() {
            Self::Gap { .. } => "add it to the directory, or an archive of that time from `cresset audit export`",
            Self::Conflict { .. } => "keep both, and let `cresset-audit watch --once` tell whether both are signed",
            _ => "get a fresh copy of the bundle",
        }
    }

    /// Whether the error is on the auditor's side (an unreadable copy or an outdated program), not in the bundle's content.
    pub fn is_unreadable(&self) -> bool {
        matches!(
            self.root_fault(),
            Self::Archive(_)
                | Self::Changed
                | Self::Source(SourceError::Io { .. } | SourceError::NotPlain(_))
                | Self::Layout(BundleError::Layout(_))
        )
    }

    /// Returns INCOMPLETE for missing data, and INVALID for incorrect data.
    pub(crate) fn verdict(&self) -> Verdict {
        let is_absent = matches!(
            self.root_fault(),
            Self::Gap { .. } | Self::Missing(_) | Self::SeveralMissing { .. } | Self::Surplus(_)
        );
        if is_absent || self.is_unreadable() { Verdict::Incomplete } else { Verdict::Invalid }
    }
}
