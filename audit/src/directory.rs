//! Joins a directory of archives, such as scheduled bundles, into one bundle for each exporting hub (`protocol-spec/10-audit.md`, 10.10).
//!
//! The result has the files of a whole bundle, so the replay checks it like any other. No limit applies to their number. Only
//! their places in the archives are kept in memory, and no archive stays open.
//!
//! Joining trusts nothing: each file is digested whenever it is read, and the replay verifies the checkpoints of all archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_protocol::ids::{ConsortiumId, LogId, NodeHash, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::{
    BundleManifest, BundledLog, LAYOUT_VERSION, LogPaths, Sidecar, SidecarItem, file_digest, leaf_bundles, roster_path,
};
use cresset_protocol::log::merkle::{leaf_hash, root_over};
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, parse_number_path};

use crate::bundle::{Bundle, BundlePart, BundleReadError, FileCheck, FileTotals, JoinedSource, format_archive_name};
use crate::request::{ProgressObserver, ReplayStage, StageProgress};
use crate::source::{ArchiveError, BundleSource, PARTNERS_DIRECTORY, SourceError, TITLES_PATH, TarBundle};
use crate::tiles::split_encoded_leaves;

/// The place of an archive among all. Its log's size counts before its date, which a wrong clock can put into the future.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ArchiveOrder {
    consortium: ConsortiumId,
    domain: String,
    generation: u64,
    size: u64,
    created: UnixSeconds,
    digest: [u8; 32],
    log: Option<LogId>,
}

/// Opens all archives, and returns one bundle for each exporting hub.
///
/// A hub whose archives do not join is added to `left_out` with its own log, unless no other hub remains.
pub(crate) fn join_archives<'s>(
    paths: &[PathBuf],
    check: FileCheck,
    observer: Option<ProgressObserver<'_>>,
    left_out: &mut Vec<(LogId, BundleReadError)>,
) -> Result<Vec<Bundle<'s>>, BundleReadError> {
    let progress = StageProgress::new(observer, ReplayStage::Files, 2 * paths.len() as u64);

    // Copies of one bundle have the same place, and the signed one counts.
    let mut ordered = BTreeMap::new();
    for path in paths {
        let (order, is_signed) = verify_archive(path, check)?;
        let unused = if is_signed || !ordered.contains_key(&order) { ordered.insert(order, path) } else { Some(path) };
        if let Some(copy) = unused {
            verify_archive(copy, FileCheck::First)?;
        }
        progress.advance(1);
    }

    let mut by_hub = BTreeMap::<_, (Option<LogId>, Vec<BundlePart>)>::new();
    for (order, path) in ordered {
        let (log, parts) = by_hub.entry((order.consortium, order.domain)).or_default();
        *log = order.log;
        parts.push(BundlePart { path: path.as_path().into(), digest: order.digest });
    }

    let mut bundles = Vec::new();
    let mut faults = Vec::new();
    for ((consortium, _), (log, parts)) in by_hub {
        let mut files = JoinedFiles::default();
        let added = parts.into_iter().try_for_each(|part| {
            progress.advance(1);
            files.add_archive(part)
        });
        match (added.and_then(|()| files.into_bundle(consortium)), log) {
            (Ok(bundle), _) => bundles.push(bundle),
            (Err(fault), Some(log)) if !fault.is_unreadable() => faults.push((log, fault)),
            (Err(fault), _) => return Err(fault),
        }
    }

    if bundles.is_empty()
        && let Some((_, fault)) = faults.pop()
    {
        return Err(fault);
    }
    left_out.extend(faults);
    Ok(bundles)
}

/// Verifies an archive against its manifest. Returns its place, and whether it has a signature.
fn verify_archive(path: &Path, check: FileCheck) -> Result<(ArchiveOrder, bool), BundleReadError> {
    let name_archive = |fault: BundleReadError| fault.into_archive_error(path);
    let archive = TarBundle::open(path).map_err(|error| name_archive(error.into()))?;
    let bundle = Bundle::open_with_progress(&archive, check, None).map_err(name_archive)?;
    let manifest = bundle.manifest();
    let own = manifest.logs.iter().find(|listed| listed.own);

    let order = ArchiveOrder {
        consortium: manifest.consortium,
        domain: own.map_or_default(|own| own.origin.domain().to_owned()),
        generation: own.map_or(0, |own| own.origin.generation().into()),
        size: own.map_or(0, |own| own.size.0),
        created: manifest.created,
        digest: bundle.digest(),
        log: own.map(|own| own.log),
    };
    Ok((order, bundle.signature().is_some()))
}

/// The files of all archives of one hub.
#[derive(Default)]
struct JoinedFiles {
    /// The time of the last archive.
    created: UnixSeconds,
    parts: Vec<BundlePart>,
    totals: FileTotals,
    /// Every file that a manifest lists, including those that the replay does not read.
    all: Vec<StoredFile>,
    logs: BTreeMap<LogId, JoinedLog>,
    /// Rosters, policies and suspensions, each from the last archive that has it.
    common: BTreeMap<String, StoredFile>,
    /// The last archive with each file that no manifest lists.
    unlisted: BTreeMap<String, Arc<Path>>,
    /// What [`JoinedSource::listed_paths`] returns.
    listed_paths: BTreeSet<String>,
}

impl JoinedFiles {
    /// Adds the next archive, which [`verify_archive`] has accepted.
    fn add_archive(&mut self, part: BundlePart) -> Result<(), BundleReadError> {
        part.reopen(|archive, bundle| {
            self.created = bundle.manifest().created;
            self.totals.add_manifest(bundle.manifest());
            self.add_listed_files(&part.path, archive, bundle)?;

            for path in archive.paths(usize::MAX)? {
                if [TITLES_PATH, PARTNERS_DIRECTORY, cresset_timestamp::DIRECTORY]
                    .iter()
                    .any(|name| path.starts_with(name))
                {
                    self.unlisted.insert(path, part.path.clone());
                }
            }
            Ok(())
        })?;

        self.parts.push(part);
        Ok(())
    }

    fn add_listed_files(
        &mut self,
        archive_path: &Arc<Path>,
        archive: &TarBundle,
        bundle: &Bundle<'_>,
    ) -> Result<(), BundleReadError> {
        let mut locate = |path: &str| -> Result<StoredFile, BundleReadError> {
            let file = bundle.manifest().file(path).ok_or(BundleReadError::Changed)?;
            let offset = archive.find_offset(path, file.bytes).ok_or(BundleReadError::Changed)?;
            let archive = archive_path.clone();
            let stored =
                StoredFile { archive, offset, bytes: file.bytes, digest: file.digest, is_verified: Arc::default() };
            self.all.push(stored.clone());
            Ok(stored)
        };

        // The rosters of one version all come from one archive, because twins change their names when they are resolved.
        for stem in bundle.below("roster/").filter_map(|path| path.strip_suffix("cbor")) {
            for number in 0..=9 {
                self.common.remove(&format!("{stem}twin-{number}.cbor"));
            }
        }
        for path in bundle.below("").filter(|path| !path.starts_with("logs/")) {
            self.common.insert(path.to_owned(), locate(path)?);
        }

        for listed in &bundle.manifest().logs {
            let log = self.logs.entry(listed.log).or_insert_with(|| JoinedLog::new(listed.clone()));
            log.listed.size = log.listed.size.max(listed.size);
            log.listed.own |= listed.own;

            let prefix = format!("logs/{}/", listed.log);
            for path in bundle.below(&prefix) {
                log.add_file(path.strip_prefix(&prefix).unwrap_or(path), listed.size, locate(path)?)?;
            }
        }
        Ok(())
    }

    /// Checks that no archive is missing, and returns the joined bundle.
    fn into_bundle<'s>(mut self, consortium: ConsortiumId) -> Result<Bundle<'s>, BundleReadError> {
        for log in self.logs.values_mut() {
            log.finish()?;
            self.listed_paths.extend(log.list_checkpoints_and_evidence());
        }
        self.check_roster_versions()?;
        self.listed_paths.extend(self.common.keys().cloned());

        let manifest = BundleManifest {
            layout: LAYOUT_VERSION,
            consortium,
            created: self.created,
            logs: self.logs.values().map(|log| log.listed.clone()).collect(),
            files: Vec::new(),
        };
        Ok(Bundle::from_joined(manifest, Box::new(self)))
    }

    fn check_roster_versions(&self) -> Result<(), BundleReadError> {
        let rosters = self.common.iter().filter(|(path, _)| path.starts_with("roster/") && !path.contains("twin"));
        for (version, (path, file)) in (0..).map(RosterVersion).zip(rosters) {
            if *path != roster_path(version) {
                let place = format!("before `{}`", format_archive_name(&file.archive));
                return Err(BundleReadError::Gap { place, content: format!("roster version {version}") });
            }
        }
        Ok(())
    }
}

impl JoinedSource for JoinedFiles {
    fn parts(&self) -> &[BundlePart] {
        &self.parts
    }

    fn totals(&self) -> FileTotals {
        self.totals
    }

    fn listed_paths(&self) -> &BTreeSet<String> {
        &self.listed_paths
    }

    fn has_audit_parts(&self, log: &LogId) -> bool {
        self.logs.get(log).is_some_and(|log| !log.audit_parts.is_empty())
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError> {
        let Some((id, in_log)) = path.strip_prefix("logs/").and_then(|rest| rest.split_once('/')) else {
            return self.common.get(path).map(StoredFile::read).transpose();
        };

        match LogId::from_hex(id).ok().and_then(|id| self.logs.get(&id)) {
            Some(log) => log.read(in_log),
            None => Ok(None),
        }
    }

    fn is_intact(&self) -> bool {
        self.all.iter().all(|file| file.is_verified.load(Ordering::Relaxed) || file.read().is_ok())
    }

    fn unlisted_paths(&self) -> BTreeSet<String> {
        self.unlisted.keys().cloned().collect()
    }

    fn read_unlisted(&self, path: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, SourceError> {
        let Some(archive) = self.unlisted.get(path) else { return Ok(None) };
        match TarBundle::open(archive) {
            Ok(archive) => archive.read(path, bytes_max).map(Some),
            Err(_) => Err(SourceError::Io { path: format_archive_name(archive), kind: io::ErrorKind::InvalidData }),
        }
    }
}

/// What a path in a log's directory names.
enum LogFile {
    Checkpoint { size: u64 },
    Leaves { tile: u64, width: u64 },
    Sidecar { tile: u64 },
    AuditPart { index: u64 },
    Evidence { number: usize },
    Hashes(TileId),
}

impl LogFile {
    /// Parses a path of a log with `size` leaves. `None` for a file that a replay does not read.
    fn parse(path: &str, size: TreeSize) -> Option<Self> {
        if path == "checkpoint" {
            return Some(Self::Checkpoint { size: size.0 });
        }
        if let Some(number) = path.strip_prefix("tile/entries/") {
            return parse_number_path(number).map(|(tile, width)| Self::Leaves { tile, width });
        }

        let (directory, name) = path.split_once('/')?;
        match directory {
            "checkpoints" => Some(Self::Checkpoint { size: name.parse().ok()? }),
            "beside" => Some(Self::Sidecar { tile: parse_number_path(name)?.0 }),
            "audit" => Some(Self::AuditPart { index: name.strip_suffix(".cbor")?.parse().ok()? }),
            "evidence" => Some(Self::Evidence { number: name.strip_suffix(".cbor")?.parse().ok()? }),
            "tile" => Some(Self::Hashes(TileId::parse_path(path).ok()?.0)),
            _ => None,
        }
    }
}

/// The files of one log. Scheduled bundles lack most Merkle tiles, so all are computed from the leaves.
struct JoinedLog {
    /// The log, with the largest size that an archive states.
    listed: BundledLog,
    checkpoints: BTreeMap<u64, StoredFile>,
    /// For each tile, the widest file of leaves with its width.
    leaves: BTreeMap<u64, (u64, StoredFile)>,
    /// All sidecars of each tile, oldest first. An older one may have records that the hub has since lost.
    sidecars: BTreeMap<u64, Vec<StoredFile>>,
    audit_parts: BTreeMap<u64, StoredFile>,
    evidence: Vec<StoredFile>,
    /// The hashes of the tile levels from 1 on.
    upper_levels: Vec<Vec<NodeHash>>,
}

impl JoinedLog {
    fn new(listed: BundledLog) -> Self {
        Self {
            listed,
            checkpoints: BTreeMap::new(),
            leaves: BTreeMap::new(),
            sidecars: BTreeMap::new(),
            audit_parts: BTreeMap::new(),
            evidence: Vec::new(),
            upper_levels: Vec::new(),
        }
    }

    /// Adds a file of the next archive, in which the log has `size` leaves. `path` is relative to the log's directory.
    fn add_file(&mut self, path: &str, size: TreeSize, file: StoredFile) -> Result<(), BundleReadError> {
        match LogFile::parse(path, size) {
            Some(LogFile::Checkpoint { size }) => self.add_checkpoint(size, file)?,
            Some(LogFile::Leaves { tile, width }) => self.add_leaves(tile, width, file)?,
            Some(LogFile::Sidecar { tile }) => self.sidecars.entry(tile).or_default().push(file),
            Some(LogFile::AuditPart { index }) => {
                self.audit_parts.insert(index, file);
            }
            Some(LogFile::Evidence { .. }) => self.evidence.push(file),
            Some(LogFile::Hashes(_)) | None => {}
        }
        Ok(())
    }

    fn add_checkpoint(&mut self, size: u64, file: StoredFile) -> Result<(), BundleReadError> {
        // The same tree may be signed twice. The first three lines are its origin, size and root.
        if let Some(known) = self.checkpoints.get(&size).filter(|known| known.digest != file.digest) {
            let is_line_end = |byte: &u8| *byte == b'\n';
            if known.read()?.split(is_line_end).take(3).ne(file.read()?.split(is_line_end).take(3)) {
                return Err(self.conflict_error(known));
            }
        }

        self.checkpoints.insert(size, file);
        Ok(())
    }

    fn add_leaves(&mut self, tile: u64, width: u64, file: StoredFile) -> Result<(), BundleReadError> {
        if let Some((known_width, known)) = self.leaves.get(&tile) {
            if known.read()?.into_iter().zip(file.read()?).any(|(earlier, later)| earlier != later) {
                return Err(self.conflict_error(known));
            }
            if *known_width >= width {
                return Ok(());
            }
        }

        self.leaves.insert(tile, (width, file));
        Ok(())
    }

    fn conflict_error(&self, known: &StoredFile) -> BundleReadError {
        BundleReadError::Conflict { origin: self.listed.origin.to_string(), other: format_archive_name(&known.archive) }
    }

    /// Checks that no leaves are missing, and prepares the log for reading.
    fn finish(&mut self) -> Result<(), BundleReadError> {
        self.evidence.sort_by_key(|file| file.digest);
        self.evidence.dedup_by_key(|file| file.digest);

        let mut level = Vec::new();
        for (tile, width) in leaf_bundles(self.listed.size) {
            let available = self.leaves.get(&tile).map_or(0, |(width, _)| *width);
            if available < width {
                return Err(self.gap_error(tile, available));
            }
            if width == TILE_WIDTH {
                level.push(root_over(&self.hash_leaves(tile)?));
            }
        }

        while !level.is_empty() {
            let above = level.as_chunks::<{ TILE_WIDTH as usize }>().0.iter().map(|tile| root_over(tile)).collect();
            self.upper_levels.push(std::mem::replace(&mut level, above));
        }
        Ok(())
    }

    /// Describes the gap that begins after the `available` leaves of `tile`.
    fn gap_error(&self, tile: u64, available: u64) -> BundleReadError {
        let place = match self.leaves.range(..=tile).next_back() {
            Some((_, (_, file))) => format!("after `{}`", format_archive_name(&file.archive)),
            None => "at the start".to_owned(),
        };

        let after = self.leaves.range(tile + 1..).next();
        let end = after.map_or(self.listed.size.0, |(next, _)| next.saturating_mul(TILE_WIDTH));
        let leaves = format!("leaves {} to {} of {}", tile * TILE_WIDTH + available, end - 1, self.listed.origin);
        BundleReadError::Gap { place, content: leaves }
    }

    fn hash_leaves(&self, tile: u64) -> Result<Vec<NodeHash>, BundleReadError> {
        let Some((_, file)) = self.leaves.get(&tile) else { return Ok(Vec::new()) };
        let bytes = file.read()?;
        Ok(split_encoded_leaves(&bytes).map(leaf_hash).collect())
    }

    /// Reads a file as a whole bundle would have it. `path` is relative to the log's directory.
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError> {
        let file = match LogFile::parse(path, self.listed.size) {
            Some(LogFile::Checkpoint { size }) => self.checkpoints.get(&size),
            Some(LogFile::Leaves { tile, .. }) => self.leaves.get(&tile).map(|(_, file)| file),
            Some(LogFile::AuditPart { index }) => self.audit_parts.get(&index),
            Some(LogFile::Evidence { number }) => self.evidence.get(number),
            Some(LogFile::Sidecar { tile }) => return self.merge_sidecars(tile),
            Some(LogFile::Hashes(tile)) => return self.compute_tile(tile),
            None => None,
        };
        file.map(StoredFile::read).transpose()
    }

    /// Gives each leaf of a tile the newest header and opening that any archive has.
    fn merge_sidecars(&self, tile: u64) -> Result<Option<Vec<u8>>, BundleReadError> {
        let Some(files) = self.sidecars.get(&tile) else { return Ok(None) };

        let mut items: BTreeMap<u8, SidecarItem> = BTreeMap::new();
        for file in files {
            for mut item in Sidecar::decode(&file.read()?)?.items {
                if let Some(older) = items.remove(&item.position) {
                    item.header = item.header.or(older.header);
                    item.opening = item.opening.or(older.opening);
                }
                items.insert(item.position, item);
            }
        }
        Ok(Some(Sidecar { items: items.into_values().collect() }.to_bytes()))
    }

    fn compute_tile(&self, tile: TileId) -> Result<Option<Vec<u8>>, BundleReadError> {
        let concatenate = |hashes: &[NodeHash]| -> Vec<u8> { hashes.iter().flat_map(|hash| hash.0).collect() };
        let Some(upper) = tile.level.checked_sub(1) else {
            return Ok(Some(concatenate(&self.hash_leaves(tile.index)?)));
        };

        let Some(level) = self.upper_levels.get(usize::from(upper)) else { return Ok(None) };
        let Ok(index) = usize::try_from(tile.index) else { return Ok(None) };
        Ok(level.chunks(TILE_WIDTH as usize).nth(index).map(concatenate))
    }

    /// The paths that a replay finds by listing a directory.
    fn list_checkpoints_and_evidence(&self) -> impl Iterator<Item = String> {
        let paths = LogPaths(self.listed.log);
        let checkpoints = self.checkpoints.keys().map(move |size| paths.checkpoint_at(TreeSize(*size)));
        checkpoints.chain((0..self.evidence.len() as u64).map(move |number| paths.evidence(number)))
    }
}

/// A file of an archive, within the size limit of its kind.
#[derive(Clone)]
struct StoredFile {
    archive: Arc<Path>,
    offset: u64,
    bytes: u64,
    digest: [u8; 32],
    is_verified: Arc<AtomicBool>,
}

impl StoredFile {
    /// Reads the file and verifies its digest, each time, since it may have changed.
    fn read(&self) -> Result<Vec<u8>, BundleReadError> {
        let fault = match self.read_unverified() {
            Ok(content) if file_digest(&content) == self.digest => {
                self.is_verified.store(true, Ordering::Relaxed);
                return Ok(content);
            }
            Ok(_) => BundleReadError::Changed,
            Err(error) => ArchiveError::Io(error.kind()).into(),
        };
        Err(fault.into_archive_error(&self.archive))
    }

    fn read_unverified(&self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; usize::try_from(self.bytes).map_err(io::Error::other)?];
        File::open(&*self.archive)?.read_exact_at(&mut content, self.offset)?;
        Ok(content)
    }
}
