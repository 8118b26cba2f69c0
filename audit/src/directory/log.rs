//! The files of one log, joined from many archives. Scheduled bundles lack most Merkle tiles, so all are computed from the leaves.

use std::collections::BTreeMap;

use cresset_protocol::ids::{NodeHash, TreeSize};
use cresset_protocol::log::bundle::{BundledLog, LogPaths, Sidecar, SidecarItem, leaf_bundles};
use cresset_protocol::log::merkle::{leaf_hash, root_over};
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, parse_number_path};

use super::stored::StoredFile;
use crate::bundle::{BundleReadError, format_archive_name};
use crate::tiles::split_encoded_leaves;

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

pub(super) struct JoinedLog {
    /// The log, with the largest size that an archive states.
    pub(super) listed: BundledLog,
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
    pub(super) fn new(listed: BundledLog) -> Self {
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
    pub(super) fn add_file(&mut self, path: &str, size: TreeSize, file: StoredFile) -> Result<(), BundleReadError> {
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
    pub(super) fn finish(&mut self) -> Result<(), BundleReadError> {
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
    pub(super) fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BundleReadError> {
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

    pub(super) fn has_audit_parts(&self) -> bool {
        !self.audit_parts.is_empty()
    }

    /// The paths that a replay finds by listing a directory.
    pub(super) fn list_checkpoints_and_evidence(&self) -> impl Iterator<Item = String> {
        let paths = LogPaths(self.listed.log);
        let checkpoints = self.checkpoints.keys().map(move |size| paths.checkpoint_at(TreeSize(*size)));
        checkpoints.chain((0..self.evidence.len() as u64).map(move |number| paths.evidence(number)))
    }
}
