//! Exporting an audit bundle: a directory or archive that `cresset-audit` replays without this hub.
//!
//! See `cresset_protocol::log::bundle` for the layout. The manifest lists the digests of all other files and is written last,
//! so an interrupted export is not a valid bundle.

mod increment;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HeaderDigest, LeafIndex, LogId, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::log::bundle::{
    BundleManifest, BundledLog, LAYOUT_VERSION, LogPaths, SUSPENSIONS_PATH, Sidecar, SidecarItem, encode_leaves,
    policy_path, roster_path, twin_path,
};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::checkpoint::{KeyHint, Note, Origin};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::tile::{TILE_WIDTH, tiles_of};
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::sync::heartbeat::SLOT_S;

use crate::error::{Result, StoreError};
use crate::logs::{LogRecord, StoredHead};
use crate::store::Store;
use writer::BundleWriter;

pub use self::writer::{BundleDestination, UnfinishedBundle};

/// What to include in an audit bundle.
#[derive(Clone, Debug)]
pub struct BundleScope {
    pub consortium: ConsortiumId,
    /// The hub's own log.
    pub own: LogId,
    /// Whether to include the encrypted backups of other hubs' private log records.
    pub backups: BackupSelection,
    /// Signed rosters by ascending version. Conflicting rosters of one version are in the order of acceptance.
    pub rosters: Vec<(RosterVersion, Vec<u8>)>,
    /// Officers' suspensions that the hub acted on, as one file; empty for none.
    pub suspensions: Vec<u8>,
    /// Time of the export.
    pub created: UnixSeconds,
}

/// Whether to export the backups of other hubs' private log records. Only those hubs and the roster's auditors can decrypt them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupSelection {
    /// Include the backups of the exported period. Used when the roster lists an auditor.
    Kept,
    /// Include no backups.
    LeftOut,
}

/// Narrows the private records of this hub's log. Leaves and public records are always complete, because the tree and the
/// confirmations cannot be verified without them; so are key grants, because a view may use a key that was granted long before.
pub struct RecordSelection<'f> {
    /// Records outside this period are left out.
    pub period: Period,
    /// Decides whether to include a record within the period. Called in log order.
    pub filter: &'f mut dyn FnMut(LeafIndex, &Leaf, &Opening) -> Result<bool>,
}

/// Rows read from the database at a time.
const ROWS_PER_READ: usize = 1_024;

/// From this leaf on, HEADS leaves are exported without their audit parts, which hold only a blinding value. No verifier needs
/// them, and they are half of an idle log's audit parts.
const HEADS_AUDIT_PARTS_END: u64 = 2_048;

impl Store {
    /// Writes an audit bundle into `dir`, which must be empty or absent, and returns its manifest.
    ///
    /// Logs without a checkpoint over their stored leaves are left out: there is nothing to audit in them.
    ///
    /// # Errors
    /// [`StoreError::Foreign`] if `dir` is not empty, or an I/O or database error.
    pub fn export_bundle(&self, dir: &Path, scope: &BundleScope) -> Result<BundleManifest> {
        let all = RecordSelection { period: Period::default(), filter: &mut |_, _, _| Ok(true) };
        self.write_bundle(BundleDestination::Directory(dir), scope, all)?.finish()
    }

    /// Writes an audit bundle except for its manifest, so that the caller can sign the manifest first.
    ///
    /// # Errors
    /// As [`Store::export_bundle`], and [`StoreError::BundleTooLarge`].
    pub fn write_bundle(
        &self,
        destination: BundleDestination<'_>,
        scope: &BundleScope,
        mut selection: RecordSelection<'_>,
    ) -> Result<UnfinishedBundle> {
        let mut writer = BundleWriter::create(destination, scope.created, 0o666)?;
        let records = self.logs.logs()?;

        // All sizes are fixed before the first file is written. Logs grow during a long export, and a HEADS leaf that names
        // more of another log than the bundle has makes the audit INCOMPLETE.
        let sizes = records.iter().map(|record| self.logs.log_size(&record.id)).collect::<Result<Vec<_>>>()?;
        let mut logs = Vec::new();
        for (record, stored) in records.iter().zip(sizes) {
            logs.extend(self.export_log(&mut writer, record, stored, scope, &mut selection)?);
        }
        self.add_common_files_and_manifest(writer, scope, logs)
    }

    /// Adds the files that belong to no single log.
    fn add_common_files_and_manifest(
        &self,
        mut writer: BundleWriter,
        scope: &BundleScope,
        logs: Vec<BundledLog>,
    ) -> Result<UnfinishedBundle> {
        export_rosters(&mut writer, &scope.rosters)?;
        if !scope.suspensions.is_empty() {
            writer.add_listed_file(SUSPENSIONS_PATH, &scope.suspensions)?;
        }
        for (digest, bundle) in self.policies.policies()? {
            writer.add_listed_file(&policy_path(&digest), &bundle)?;
        }

        let BundleScope { consortium, created, .. } = *scope;
        writer.complete_manifest(BundleManifest {
            layout: LAYOUT_VERSION,
            consortium,
            created,
            logs,
            files: Vec::new(),
        })
    }

    /// Writes the files with which an auditor can verify one log offline, either our own or our copy of another
    /// hub's.
    ///
    /// Only signed entries can be verified, so the export ends at the newest checkpoint (signed Merkle root) within
    /// the `stored` entries. Returns the log's entry for the export's manifest, or `None` if it has no such
    /// checkpoint.
    fn export_log(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        stored: TreeSize,
        scope: &BundleScope,
        selection: &mut RecordSelection<'_>,
    ) -> Result<Option<BundledLog>> {
        // First the checkpoints, which fix the size, and then the Merkle tree's hashes, in blocks called tiles.
        let Some(size) = self.export_checkpoints(writer, record, stored, scope)? else { return Ok(None) };
        self.export_tiles(writer, record, size)?;

        // Then the entries (leaves). The private records behind them (openings) are exported only from this hub's own
        // log.
        let is_own = record.id == scope.own;
        if is_own {
            // Where `selection` withholds a record, the entry's additional audit data is withheld too.
            let withheld = self.export_leaves(writer, record, size, 0..size.0, Some(selection))?;
            self.export_audit_parts(writer, record, 0..size.0, &withheld)?;
        } else {
            self.export_leaves(writer, record, size, 0..size.0, None)?;
        }

        // Add the backups that this hub keeps for the log's owner.
        if scope.backups == BackupSelection::Kept && !is_own {
            let period = self.find_leaves_in_period(&selection.period, &record.id, size)?;
            self.export_kept_backups(writer, &record.id, size, period)?;
        }

        // Finish with any evidence that the owner has signed two histories.
        self.export_evidence_and_describe_log(writer, record, size, is_own).map(Some)
    }

    /// Writes a selection of the checkpoints within the `stored` leaves, and returns the size of the newest.
    fn export_checkpoints(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        stored: TreeSize,
        scope: &BundleScope,
    ) -> Result<Option<TreeSize>> {
        let mut selector = CheckpointSelector::new(stored, collect_key_period_bounds(&scope.rosters, &record.id));
        self.visit_checkpoints(&record.id, TreeSize(0), stored, |head| selector.offer_checkpoint(head))?;
        let heads = selector.finish();
        let Some(newest) = heads.last() else { return Ok(None) };

        let paths = LogPaths(record.id);
        for head in &heads {
            writer.add_listed_file(&paths.checkpoint_at(head.head.size), head.note.as_bytes())?;
        }
        writer.add_listed_file(&paths.checkpoint(), newest.note.as_bytes())?;
        Ok(Some(newest.head.size))
    }

    /// Adds the fork evidence against a log, and returns its entry for the manifest.
    fn export_evidence_and_describe_log(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        size: TreeSize,
        own: bool,
    ) -> Result<BundledLog> {
        for (number, (_, evidence)) in (0u64..).zip(self.logs.evidence(&record.id)?) {
            writer.add_listed_file(&LogPaths(record.id).evidence(number), &evidence)?;
        }
        let origin = Origin::parse(&record.origin).map_err(|_| StoreError::Inconsistent { what: "log" })?;
        Ok(BundledLog { log: record.id, origin, size, own })
    }

    /// Visits the checkpoints whose leaves are all stored, ascending. A mirror's newest checkpoint may be ahead of its leaves.
    fn visit_checkpoints(
        &self,
        log: &LogId,
        mut from: TreeSize,
        stored: TreeSize,
        mut visit: impl FnMut(StoredHead),
    ) -> Result<()> {
        loop {
            let page = self.logs.checkpoints(log, from, ROWS_PER_READ)?;
            let Some(last) = page.last() else { return Ok(()) };
            from = TreeSize(last.head.size.0 + 1);
            page.into_iter().filter(|head| head.head.size <= stored).for_each(&mut visit);
        }
    }

    fn export_tiles(&self, writer: &mut BundleWriter, record: &LogRecord, size: TreeSize) -> Result<()> {
        let tree = self.logs.tree(&record.id)?;
        for (tile, width) in tiles_of(size) {
            writer.add_listed_file(
                &LogPaths(record.id).tile(tile, width),
                &tree.read_tile_bytes(tile.level, tile.index, width)?,
            )?;
        }
        Ok(())
    }

    /// The leaves of a log that a period covers.
    fn find_leaves_in_period(&self, period: &Period, log: &LogId, size: TreeSize) -> Result<Range<u64>> {
        if period.is_unbounded() {
            return Ok(0..size.0);
        }
        let times = self.logs.scan_entries(log, 0..size.0).map(|entry| Ok(entry?.1.leaf.time));
        Ok(period.leaves(times.collect::<Result<Vec<_>>>()?))
    }

    /// Writes the files of leaves, headers and openings that overlap `range`. Returns the indexes whose audit parts are left out:
    /// those of the private openings that `selection` excluded, and of later HEADS leaves.
    fn export_leaves(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        size: TreeSize,
        range: Range<u64>,
        selection: Option<&mut RecordSelection<'_>>,
    ) -> Result<BTreeSet<u64>> {
        let mut private_filter = None;
        if let Some(selection) = selection {
            let period = self.find_leaves_in_period(&selection.period, &record.id, size)?;
            private_filter = Some(PrivateRecordFilter { selection, period, withheld: BTreeSet::new() });
        }

        // Each file holds one tile's worth of leaves.
        for number in range.start / TILE_WIDTH..range.end.div_ceil(TILE_WIDTH) {
            self.export_leaf_tile(writer, record, size, number, private_filter.as_mut())?;
        }

        Ok(private_filter.map_or_default(|filter| filter.withheld))
    }

    /// Exports for an auditor the tile `number` of a log of `size` entries. A tile is a block of up to `TILE_WIDTH`
    /// consecutive entries.
    ///
    /// The Merkle leaves, which reveal no content, go to one file. The headers and the records that the leaves
    /// commit to (openings) go to a second, the sidecar. Private records are included only if `private_filter`
    /// selects them.
    fn export_leaf_tile(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        size: TreeSize,
        number: u64,
        private_filter: Option<&mut PrivateRecordFilter<'_, '_>>,
    ) -> Result<()> {
        let paths = LogPaths(record.id);
        let start = number * TILE_WIDTH;
        // The last tile may be partial.
        let width = (size.0 - start).min(TILE_WIDTH);

        // All leaves are exported, because the auditor needs each of them to recompute the tree.
        let mut entries = self.logs.entries(&record.id, start..start + width)?;
        let leaves: Vec<Leaf> = entries.iter().map(|entry| entry.leaf).collect();
        writer.add_listed_file(&paths.leaves(number, width), &encode_leaves(&leaves))?;

        // So far, the entries have only their public records. Load the private ones, and attach the selected.
        if let Some(filter) = private_filter {
            let openings = self.logs.openings(&record.id, LeafIndex(start), leaves.len())?;
            filter.attach_or_withhold_openings(start, &mut entries, openings.into_iter().collect())?;
        }

        // A tile with neither headers nor records needs no sidecar.
        let sidecar = build_sidecar(entries);
        if !sidecar.items.is_empty() {
            writer.add_listed_file(&paths.sidecar(number, width), &sidecar.to_bytes())?;
        }
        Ok(())
    }

    fn export_audit_parts(
        &self,
        writer: &mut BundleWriter,
        record: &LogRecord,
        range: Range<u64>,
        withheld: &BTreeSet<u64>,
    ) -> Result<()> {
        let mut from = LeafIndex(range.start);
        loop {
            // Read one at a time, because a release's decision table can take megabytes.
            let page = self.logs.audit_parts(&record.id, from, 1)?;
            let Some((index, audit)) = page.first().filter(|(index, _)| index.0 < range.end) else { return Ok(()) };
            if !withheld.contains(&index.0) {
                writer.add_listed_file(&LogPaths(record.id).audit(*index), &codec::encode(audit))?;
            }
            from = LeafIndex(index.0 + 1);
        }
    }

    /// Writes the backups that hold the records of the leaves in `period`, and of all key grants, which later views may use.
    fn export_kept_backups(
        &self,
        writer: &mut BundleWriter,
        log: &LogId,
        size: TreeSize,
        period: Range<u64>,
    ) -> Result<()> {
        let mut selector = BackupSelector::default();
        for entry in self.logs.scan_entries(log, 0..size.0) {
            let (index, Entry { leaf, .. }) = entry?;
            let is_needed = period.contains(&index.0) || leaf.kind == LeafKind::KeyGrant;

            if leaf.kind == LeafKind::Private
                && (is_needed || selector.is_backup_needed(leaf.time))
                && let Some((owner, backup)) = self.envelopes.kept_backup(&HeaderDigest(leaf.binding.0))?
                && owner == *log
            {
                writer.add_listed_file(&LogPaths(*log).backup(index), &backup)?;
                selector.record_backup(leaf.time);
            }
            selector.awaits_backup |= is_needed;
        }
        Ok(())
    }
}

/// Writes each roster. Further rosters of the same version (twins) get numbered paths.
fn export_rosters(writer: &mut BundleWriter, rosters: &[(RosterVersion, Vec<u8>)]) -> Result<()> {
    for same_version in rosters.chunk_by(|(a, _), (b, _)| a == b) {
        for (number, (version, roster)) in same_version.iter().enumerate() {
            let path = if number == 0 { roster_path(*version) } else { twin_path(*version, number) };
            writer.add_listed_file(&path, roster)?;
        }
    }
    Ok(())
}

/// Applies a [`RecordSelection`] to the private records of this hub's log.
struct PrivateRecordFilter<'s, 'f> {
    selection: &'s mut RecordSelection<'f>,
    /// The leaves within the selection's period.
    period: Range<u64>,
    /// The leaves whose audit parts are left out.
    withheld: BTreeSet<u64>,
}

impl PrivateRecordFilter<'_, '_> {
    /// Decides which private records an auditor gets, and attaches those to `entries`, which begin at log index
    /// `start`.
    ///
    /// A log entry shows only a hash of its record. The data that reveals the record is its opening, and `openings`
    /// has the stored ones. An entry can also have extra data for auditors (its audit part), which is exported
    /// later unless we add the entry to `self.withheld`.
    fn attach_or_withhold_openings(
        &mut self,
        start: u64,
        entries: &mut [Entry],
        mut openings: BTreeMap<LeafIndex, Opening>,
    ) -> Result<()> {
        for (index, entry) in (start..).zip(entries) {
            // `Heads` entries periodically confirm other hubs' logs, so even an idle log has many. Past the start of
            // the log, no verifier needs their audit parts.
            if entry.leaf.kind == LeafKind::Heads && index >= HEADS_AUDIT_PARTS_END {
                self.withheld.insert(index);
            }

            // There is nothing to decide if the record is public, and so already attached, or if we do not have it.
            let is_public = entry.opening.is_some();
            if is_public {
                continue;
            }
            let Some(opening) = openings.remove(&LeafIndex(index)) else { continue };

            // Reveal the record, or else keep back its audit part too.
            if self.is_selected(index, &entry.leaf, &opening)? {
                entry.opening = Some(opening);
            } else {
                self.withheld.insert(index);
            }
        }
        Ok(())
    }

    /// Whether a private record is exported. Key grants always are, because a view may use a key granted long before.
    fn is_selected(&mut self, index: u64, leaf: &Leaf, opening: &Opening) -> Result<bool> {
        if leaf.kind == LeafKind::KeyGrant {
            return Ok(true);
        }
        Ok(self.period.contains(&index) && (self.selection.filter)(LeafIndex(index), leaf, opening)?)
    }
}

/// Collects the headers and openings of one tile's entries.
fn build_sidecar(entries: Vec<Entry>) -> Sidecar {
    let mut items = Vec::new();
    for (position, entry) in (0u8..=u8::MAX).zip(entries) {
        if entry.header.is_some() || entry.opening.is_some() {
            items.push(SidecarItem { position, header: entry.header, opening: entry.opening });
        }
    }
    Sidecar { items }
}

/// Finds the backups that may hold a leaf's record, without decrypting them.
///
/// That is usually the next one. But a busy slot has several, and a leaf that is logged while a backup is being made is only in
/// that of the following slot.
#[derive(Default)]
struct BackupSelector {
    /// Whether a needed leaf has come since the last backup.
    awaits_backup: bool,
    /// The time of the first backup after the last needed leaf.
    first_backup: Option<UnixSeconds>,
}

impl BackupSelector {
    fn is_backup_needed(&self, time: UnixSeconds) -> bool {
        self.awaits_backup || self.first_backup.is_some_and(|first| first.0.abs_diff(time.0) < SLOT_S + SLOT_S / 2)
    }

    fn record_backup(&mut self, time: UnixSeconds) {
        if std::mem::take(&mut self.awaits_backup) {
            self.first_backup = Some(time);
        }
    }
}

/// This many of the newest checkpoints are always selected.
const NEWEST: usize = 1_024;
/// The log is divided into this many equal parts, and the first checkpoint of each is selected.
const PARTS: u64 = 256;

/// The times at which a key period of `log` begins or ends in any roster. Malformed rosters are left for the verifier to report.
fn collect_key_period_bounds(rosters: &[(RosterVersion, Vec<u8>)], log: &LogId) -> BTreeSet<UnixSeconds> {
    rosters
        .iter()
        .filter_map(|(_, bytes)| codec::decode::<SignedRoster>(bytes, ROSTER_FRAME_BYTES_MAX).ok())
        .filter_map(|signed| codec::decode::<RosterBody>(&signed.body, ROSTER_BYTES_MAX).ok())
        .flat_map(|body| body.hubs)
        .flat_map(|hub| hub.logs)
        .filter(|entry| entry.id == *log)
        .flat_map(|entry| entry.keys)
        .flat_map(|period| std::iter::once(period.from).chain(period.until))
        .collect()
}

/// What the checkpoints of one run have in common.
#[derive(PartialEq, Eq)]
struct Run {
    keys: Vec<KeyHint>,
    period_start: Option<UnixSeconds>,
}

/// Takes a log's checkpoints in ascending order, and holds only the selected ones in memory.
///
/// An audit bundle has no room for one file per checkpoint.
///
/// The last valid checkpoint covers all leaves before it. Whether a checkpoint is valid depends on its keys, on the key period
/// of its time stamp, and on the period of the last valid one before it. Consecutive checkpoints with the same keys and period
/// are therefore all valid or all not, and the first and last of such a run give the same verdict as the whole run.
struct CheckpointSelector {
    period_bounds: BTreeSet<UnixSeconds>,
    leaves_per_part: u64,
    run: Option<Run>,
    older: Vec<StoredHead>,
    /// The newest checkpoints so far, each with whether it stays selected when newer ones displace it.
    newest: VecDeque<(StoredHead, bool)>,
}

impl CheckpointSelector {
    fn new(log_size: TreeSize, period_bounds: BTreeSet<UnixSeconds>) -> Self {
        let leaves_per_part = log_size.0 / PARTS + 1;
        Self { period_bounds, leaves_per_part, run: None, older: Vec::new(), newest: VecDeque::new() }
    }

    fn offer_checkpoint(&mut self, checkpoint: StoredHead) {
        let run = Some(self.identify_signers_and_key_period(&checkpoint));
        let starts_run = self.run != run;
        self.run = run;

        let mut keep = starts_run;
        if let Some((previous, keep_previous)) = self.newest.back_mut() {
            *keep_previous |= starts_run;
            keep |= previous.head.size.0 / self.leaves_per_part != checkpoint.head.size.0 / self.leaves_per_part;
        }

        self.newest.push_back((checkpoint, keep));
        if self.newest.len() > NEWEST
            && let Some((displaced, true)) = self.newest.pop_front()
        {
            self.older.push(displaced);
        }
    }

    /// Returns the keys that signed a checkpoint, and the key period of its time stamp.
    fn identify_signers_and_key_period(&self, checkpoint: &StoredHead) -> Run {
        let lines = Note::parse(&checkpoint.note).map_or_default(|note| note.lines);
        Run {
            keys: lines.into_iter().map(|line| line.hint).collect(),
            period_start: self.period_bounds.range(..=checkpoint.timestamp).next_back().copied(),
        }
    }

    /// The selected checkpoints, ascending.
    fn finish(self) -> Vec<StoredHead> {
        self.older.into_iter().chain(self.newest.into_iter().map(|(checkpoint, _)| checkpoint)).collect()
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::NodeHash;
    use cresset_protocol::log::checkpoint::SignatureLine;
    use cresset_protocol::log::writer::Head;

    use super::*;

    #[test]
    fn a_leaf_needs_the_backups_of_the_next_two_slots() {
        let mut selector = BackupSelector::default();
        assert!(!selector.is_backup_needed(UnixSeconds(0)));

        selector.awaits_backup = true;
        for time in [86_400, 86_401, 87_010].map(UnixSeconds) {
            assert!(selector.is_backup_needed(time), "{time}");
            selector.record_backup(time);
        }
        assert!(!selector.is_backup_needed(UnixSeconds(87_600)));
    }

    /// The selected sizes of a log with one checkpoint per leaf and second, whose keys change at `new_keys_from`.
    fn select(log_size: u64, period_bounds: &[u64], new_keys_from: u64) -> Vec<u64> {
        let bounds = period_bounds.iter().copied().map(UnixSeconds).collect();
        let mut selector = CheckpointSelector::new(TreeSize(log_size), bounds);
        for size in 1..=log_size {
            let hint = KeyHint::of("log", "test", &[u8::from(size >= new_keys_from)]);
            let line = SignatureLine { name: "log", hint, payload: vec![0; 8] };
            selector.offer_checkpoint(StoredHead {
                head: Head { size: TreeSize(size), root: NodeHash([0; 32]) },
                timestamp: UnixSeconds(size),
                note: format!("text\n\n{}", line.to_text()),
            });
        }
        selector.finish().iter().map(|checkpoint| checkpoint.head.size.0).collect()
    }

    #[test]
    fn a_small_log_keeps_every_checkpoint() {
        assert!(select(0, &[], 0).is_empty());
        assert_eq!(select(1_024, &[], 0), (1..=1_024).collect::<Vec<u64>>());
    }

    #[test]
    fn a_large_log_keeps_the_newest_and_an_even_spread() {
        let expected: Vec<u64> = std::iter::once(1).chain((100..24_576).step_by(100)).chain(24_576..=25_599).collect();
        assert_eq!(select(25_599, &[], 0), expected);
    }

    #[test]
    fn both_sides_of_a_period_bound_and_of_a_late_key_change_are_kept() {
        assert_eq!(select(25_599, &[130], 170)[..7], [1, 100, 129, 130, 169, 170, 200]);
    }
}
