//! Offline repair of a database: first its files, then the data derived from the leaves.
//!
//! Data needed from peers is recorded as gaps and inbox rows for the node to fetch. Until then, reading a damaged range fails.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::{LeafIndex, TreeSize};
use cresset_protocol::log::leaf::LeafKind;

use super::report::{FsckReport, RepairAction, StoreFinding, StorePart};
use super::{FsckOptions, leaves};
use crate::catalog::{extracts, rebuild};
use crate::db::{self, FileRepairOutcome, StoreLock, StoreOptions, UnreadableRange};
use crate::error::Result;
use crate::logs::inbox;
use crate::logs::tree::BUNDLE_LEAVES;
use crate::rot::CorrectedByte;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;
use crate::unreadable::KeyAccess;

/// The result of a repair.
#[derive(Clone, Debug)]
pub struct RepairOutcome {
    /// Bytes that were corrected from checksums, without data loss.
    pub corrected: Vec<CorrectedByte>,
    /// The column family of each unreadable range that was dropped.
    pub dropped: Vec<&'static str>,
    /// Where the damaged database is, if a copy took its place. It can be deleted.
    pub set_aside: Option<PathBuf>,
    /// The findings after the files were repaired.
    pub found: FsckReport,
    /// The remaining findings, which need peers or a backup.
    pub left: FsckReport,
}

/// One repair can reveal more damage. For example, finding an envelope's leaf needs intact indexes.
const ROUNDS_MAX: usize = 4;

/// What the remedies of one round leave to do or to report.
#[derive(Default)]
struct RepairRound {
    /// Logs whose tree and heads have to be rebuilt.
    changed_logs: BTreeSet<LogNumber>,
    leaves_to_receive: BTreeSet<(LogNumber, LeafIndex)>,
    /// Data that is permanently lost.
    lost: Vec<StoreFinding>,
}

/// What the dropped key ranges may have held of the data received from other hubs.
struct ReceptionLosses<'h> {
    has_lost_keys: bool,
    /// The leaves that still have an object. `None` if no object records were dropped.
    surviving_objects: Option<BTreeSet<(LogNumber, LeafIndex)>>,
    /// Dropped ranges of openings and inbox entries.
    leaf_holes: Vec<&'h UnreadableRange>,
}

impl ReceptionLosses<'_> {
    /// Whether a dropped range covers a leaf's opening, its inbox row or its inbox bitmap.
    fn is_leaf_in_unreadable_range(&self, log: LogNumber, index: LeafIndex) -> bool {
        let key = Key::from_leaf(log, index);
        let bitmap = inbox::bitmap_key(log, index);
        self.leaf_holes.iter().any(|hole| {
            hole.contains_key(key.as_ref()) || (hole.family == Cf::Inbox && hole.contains_key(bitmap.as_ref()))
        })
    }
}

impl RepairOutcome {
    /// Whether there was damage beyond the corrected bytes. Rows can vanish undetected, so the node then compares its whole log
    /// with the stored envelopes, openings and objects.
    pub fn lost_something(&self) -> bool {
        !(self.found.findings.is_empty() && self.left.findings.is_empty())
    }
}

impl Store {
    /// Repairs a database and opens it.
    ///
    /// # Errors
    /// [`crate::StoreError::Locked`] while a node runs, [`crate::StoreError::Damaged`] if nothing is readable, or an I/O error.
    pub fn repair(path: &Path, options: &StoreOptions, plan: &FsckOptions<'_>) -> Result<(Self, RepairOutcome)> {
        Self::repair_with(path, options, plan, None)
    }

    /// Repairs the closed database at `path` after disk damage, and returns it open, with a report of what was
    /// found and what is left. `plan` holds the options of the consistency check.
    ///
    /// Each stored object is encrypted under its own data key. Unlike [`Store::repair`], this can use `keys` to
    /// find objects whose key is lost, and receives them again where possible.
    pub fn repair_with(
        path: &Path,
        options: &StoreOptions,
        plan: &FsckOptions<'_>,
        keys: Option<KeyAccess>,
    ) -> Result<(Self, RepairOutcome)> {
        // Keep other processes out, from before the first byte is changed until the repaired store is closed.
        let lock = StoreLock::acquire(path)?;

        // First make the files readable. `holes` are the key ranges that this gave up; with `skipped`, any row may
        // be missing. From here on, `lost` collects what no repair can bring back.
        let FileRepairOutcome { corrected, mut holes, skipped, set_aside } = db::repair_db_files(path, options)?;
        let dropped = holes.iter().map(|hole| hole.family.name()).collect();
        let mut lost = list_irreplaceable_losses(&holes);

        // Open the database, and restore the metadata that the check itself depends on.
        let mut store = Self::open_and_remove_leftovers(path, options, lock)?;
        if let Some(keys) = keys {
            store.attach_key_access(keys);
        }
        let may_lack_counters = skipped || family_has_unreadable_range(&holes, Cf::Meta);
        lost.extend(store.repair_metadata_and_incomplete_values(plan, may_lack_counters)?);

        // Then find the damage in the data, and repair it.
        let found = store.fsck(plan)?;
        if skipped {
            record_skipped_writes(&mut lost, &mut holes);
        }
        if !holes.is_empty() || !found.findings.is_empty() {
            // Extracts are cached data derived from objects. Drop them all: some may be lost, or may have lost the
            // record through which erasing their object would find them.
            store.db.write(extracts::delete_all_extracts)?;
        }
        lost.extend(store.apply_remedies(plan, &found.findings, &holes)?);

        // One repair can uncover further damage, so check again. Then report what remains, along with the losses.
        let mut left = store.repair_until_stable(plan, &found, &mut lost)?;
        left.findings.append(&mut lost);
        Ok((store, RepairOutcome { corrected, dropped, set_aside, found, left }))
    }

    /// Recreates lost counters and log records, and deletes incomplete values. Returns a finding if that loses queued data.
    fn repair_metadata_and_incomplete_values(
        &mut self,
        plan: &FsckOptions<'_>,
        may_lack_counters: bool,
    ) -> Result<Option<StoreFinding>> {
        if may_lack_counters {
            self.restart_lost_counters()?;
        }
        self.recover_or_drop_unregistered_logs(&plan.consortium)?;

        if self.delete_incomplete_values()? {
            return Ok(Some(StoreFinding::for_lost_rows(Cf::Intake.name())));
        }
        Ok(None)
    }

    /// Checks and repairs again while that changes the findings, and returns the last report. Adds what turns out to be
    /// permanently lost to `lost`.
    fn repair_until_stable(
        &self,
        plan: &FsckOptions<'_>,
        first_report: &FsckReport,
        lost: &mut Vec<StoreFinding>,
    ) -> Result<FsckReport> {
        let mut report = self.fsck(plan)?;
        let mut previous_findings = first_report.findings.clone();
        for _ in 0..ROUNDS_MAX {
            // Findings that need peers remain until the node runs.
            if report.findings == previous_findings || report.findings.is_empty() {
                break;
            }

            lost.extend(self.apply_remedies(plan, &report.findings, &[])?);
            previous_findings = report.findings;
            report = self.fsck(plan)?;
        }
        Ok(report)
    }

    /// Repairs the damage that a database check has found. Each of the `findings` names its remedy, and `holes` are
    /// key ranges that could not be read. Returns findings for data that is permanently lost.
    fn apply_remedies(
        &self,
        plan: &FsckOptions<'_>,
        findings: &[StoreFinding],
        holes: &[UnreadableRange],
    ) -> Result<Vec<StoreFinding>> {
        // `round` collects the follow-up work, so that it is done once. It starts with the log entries (leaves)
        // whose content may have been in a hole.
        let mut round = RepairRound {
            leaves_to_receive: self.find_leaves_to_receive_again(plan, holes)?,
            ..RepairRound::default()
        };

        // Cut logs short first (`false` sorts before `true`), because entries that are cut off need no other remedy.
        let mut ordered: Vec<&StoreFinding> = findings.iter().collect();
        ordered.sort_by_key(|finding| !matches!(finding.remedy, RepairAction::CutBack(_)));
        for finding in ordered {
            self.apply_remedy(plan, finding, &mut round)?;
        }

        // Recompute the Merkle tree of each changed log, and queue the entries whose content must be received
        // again.
        for log in &round.changed_logs {
            self.rebuild_tree_and_heads(*log, plan)?;
        }
        self.requeue_in_inbox(&round.leaves_to_receive)?;

        // Indexes and the change feed are derived from the repaired data, so they come last.
        self.rebuild_derived_data(findings, holes)?;
        Ok(round.lost)
    }

    /// Rebuilds the indexes after any damage, and the change feed if part of it was unreadable.
    fn rebuild_derived_data(&self, findings: &[StoreFinding], holes: &[UnreadableRange]) -> Result<()> {
        if !findings.is_empty() || !holes.is_empty() {
            self.rebuild_leaf_indexes()?;
            rebuild::rebuild_indexes(&self.db)?;
        }
        if family_has_unreadable_range(holes, Cf::Change) {
            self.db.write(rebuild::clear_feed_for_rebuild)?;
            rebuild::resume_feed_rebuild(&self.db)?;
        }
        Ok(())
    }

    /// Recomputes a log's Merkle tree from its leaves, and then its heads.
    fn rebuild_tree_and_heads(&self, log: LogNumber, plan: &FsckOptions<'_>) -> Result<()> {
        self.rebuild_tree(log)?;
        let signed = self.rebuild_signed_head(log, plan)?;
        if self.logs.find_log_id(log) == Some(plan.own) {
            self.rebuild_pending_head(log, signed)?;
        }
        Ok(())
    }

    /// Repairs one piece of damage that the database check has found in a log, using the remedy that the finding
    /// names.
    ///
    /// The repair runs offline, so whatever must come from other hubs is only marked here. Work that several
    /// findings share, such as rebuilding the log's Merkle tree, is noted in `round` for the caller.
    fn apply_remedy(&self, plan: &FsckOptions<'_>, finding: &StoreFinding, round: &mut RepairRound) -> Result<()> {
        let Some(log_id) = finding.log else { return Ok(()) };
        let log = self.logs.log_number(&log_id)?;
        let is_own = log_id == plan.own;

        // The damaged entries. An earlier remedy may have truncated the log, so leave out those that are gone.
        let mut range = finding.range.clone().unwrap_or_default();
        range.end = range.end.min(self.count_stored_leaves(log)?);

        match finding.remedy {
            // Only derived data is damaged, and the caller recomputes that for every changed log.
            RepairAction::Compute => {
                round.changed_logs.insert(log);
            }

            // The node fetches marked gaps from its peers once it runs again.
            RepairAction::Fetch => {
                self.mark_range_for_refetch(log, &range, finding.part)?;
                round.changed_logs.insert(log);
            }

            // Nothing beyond `size` can be verified, so drop the rest of the log.
            RepairAction::CutBack(size) => {
                round.lost.extend(self.truncate_and_report_loss(plan, log, size, is_own)?);
                round.changed_logs.insert(log);
            }

            // The entries are intact, but content that we published is damaged. The running node recovers the encrypted
            // messages (see `RepairOutcome::lost_something`), and decrypts those whose record (opening) is missing.
            // Deleting the damaged records makes it do so.
            RepairAction::Receive if is_own => {
                if finding.part == StorePart::Openings {
                    self.delete_openings(log, range)?;
                }
            }

            // Another hub's content is queued, to be received as if it were new.
            RepairAction::Receive => round.leaves_to_receive.extend(range.map(|index| (log, LeafIndex(index)))),

            // Only the operator can restore a backup.
            RepairAction::Backup => {}
        }
        Ok(())
    }

    /// Truncates a log to `size`. Returns a finding if that loses unsigned leaves of this hub's own log.
    fn truncate_and_report_loss(
        &self,
        plan: &FsckOptions<'_>,
        log: LogNumber,
        size: TreeSize,
        is_own: bool,
    ) -> Result<Option<StoreFinding>> {
        let lost_leaves = if is_own { self.prepare_own_log_truncation(log, plan)? } else { Range::default() };
        self.truncate_log(log, size)?;

        if lost_leaves.is_empty() {
            return Ok(None);
        }
        Ok(Some(StoreFinding::for_lost_unsigned_leaves(plan.own, lost_leaves)))
    }

    fn delete_openings(&self, log: LogNumber, leaves: Range<u64>) -> Result<()> {
        self.db.write(|batch| leaves.for_each(|index| batch.delete(Cf::Opening, Key::from_leaf(log, LeafIndex(index)))))
    }

    /// Leaves of other hubs whose openings, objects, keys or inbox entries were in a dropped range.
    fn find_leaves_to_receive_again(
        &self,
        plan: &FsckOptions<'_>,
        holes: &[UnreadableRange],
    ) -> Result<BTreeSet<(LogNumber, LeafIndex)>> {
        let has_lost_keys = family_has_unreadable_range(holes, Cf::AudienceKey);
        let has_lost_objects = family_has_unreadable_range(holes, Cf::Object);
        let leaf_holes = Vec::from_iter(holes.iter().filter(|hole| matches!(hole.family, Cf::Opening | Cf::Inbox)));
        if !has_lost_keys && !has_lost_objects && leaf_holes.is_empty() {
            return Ok(BTreeSet::new());
        }

        let surviving_objects = if has_lost_objects { Some(self.list_object_leaves()?) } else { None };
        let losses = ReceptionLosses { has_lost_keys, surviving_objects, leaf_holes };

        let mut affected = BTreeSet::new();
        for record in self.logs.logs()?.into_iter().filter(|record| record.id != plan.own) {
            affected.extend(self.find_leaves_with_lost_data(&losses, LogNumber(record.number))?);
        }
        Ok(affected)
    }

    /// Lists the readable leaves of one log that `losses` affects.
    fn find_leaves_with_lost_data(
        &self,
        losses: &ReceptionLosses<'_>,
        log: LogNumber,
    ) -> Result<Vec<(LogNumber, LeafIndex)>> {
        let extent = leaves::infer_log_size(self, log);

        let mut affected = Vec::new();
        for first in (0..extent).step_by(usize::try_from(BUNDLE_LEAVES).unwrap_or(usize::MAX)) {
            let Ok(rows) = self.logs.read_leaf_rows(log, first..extent.min(first + BUNDLE_LEAVES)) else { continue };
            for (index, row) in (first..).map(LeafIndex).zip(rows) {
                // Only a leaf with a header has an envelope that can be received again.
                if row.header.is_some() && self.may_have_lost_received_data(losses, log, index, row.leaf.kind)? {
                    affected.push((log, index));
                }
            }
        }
        Ok(affected)
    }

    /// Whether something that was received with a leaf may have been dropped.
    fn may_have_lost_received_data(
        &self,
        losses: &ReceptionLosses<'_>,
        log: LogNumber,
        index: LeafIndex,
        kind: LeafKind,
    ) -> Result<bool> {
        let key = Key::from_leaf(log, index);
        let grant_lost = losses.has_lost_keys && kind == LeafKind::KeyGrant;
        let opening_lost = losses.is_leaf_in_unreadable_range(log, index) && !self.db.contains(Cf::Opening, &key)?;

        // A rejected object also has an opening but no record. It will be rejected again.
        let lacks_record = losses.surviving_objects.as_ref().is_some_and(|leaves| !leaves.contains(&(log, index)));
        let object_lost = kind == LeafKind::Publish && lacks_record && self.db.contains(Cf::Opening, &key)?;

        Ok(grant_lost || opening_lost || object_lost)
    }

    fn list_object_leaves(&self) -> Result<BTreeSet<(LogNumber, LeafIndex)>> {
        let rows = self.db.scan(Cf::Object, &[], None);
        rows.filter_map(|row| row.map(|(key, _)| parse_leaf_from_object_key(&key)).transpose()).collect()
    }

    /// Puts leaves back into the inbox, so that their envelopes are processed again.
    fn requeue_in_inbox(&self, leaves: &BTreeSet<(LogNumber, LeafIndex)>) -> Result<()> {
        self.db
            .write(|batch| leaves.iter().for_each(|(log, index)| inbox::requeue(batch, Key::from_leaf(*log, *index))))
    }
}

/// Records what may be missing after the file repair has skipped writes.
fn record_skipped_writes(lost: &mut Vec<StoreFinding>, holes: &mut Vec<UnreadableRange>) {
    lost.push(StoreFinding::for_lost_rows("newest writes"));
    // Any commitment opening may be lost too: a later write can have preserved a leaf without its opening.
    holes.push(UnreadableRange::whole_family(Cf::Opening));
    holes.push(UnreadableRange::whole_family(Cf::Change));
}

fn family_has_unreadable_range(holes: &[UnreadableRange], family: Cf) -> bool {
    holes.iter().any(|hole| hole.family == family)
}

/// Reports each unreadable range whose rows no repair can bring back.
fn list_irreplaceable_losses(holes: &[UnreadableRange]) -> Vec<StoreFinding> {
    let irreplaceable = holes.iter().filter(|hole| !hole.family.is_repairable());
    irreplaceable.map(|hole| StoreFinding::for_lost_rows(hole.family.name())).collect()
}

/// Log and index at the end of an object's key.
const LEAF_KEY_BYTES: usize = 4 + 8;

fn parse_leaf_from_object_key(key: &[u8]) -> Option<(LogNumber, LeafIndex)> {
    let log = key.len().checked_sub(LEAF_KEY_BYTES).and_then(|at| key.get(at..)?.first_chunk::<4>())?;
    Some((LogNumber(u32::from_be_bytes(*log)), LeafIndex(parse_trailing_number(key)?)))
}

impl UnreadableRange {
    fn contains_key(&self, key: &[u8]) -> bool {
        self.after.as_deref().is_none_or(|after| after < key)
            && self.before.as_deref().is_none_or(|before| key < before)
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Binding, Commitment, ConsortiumId, LogId, UnixSeconds};
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{Leaf, LeafFlags};

    use super::*;
    use crate::logs::inbox::{InboxEntry, InboxWaitReason};

    #[test]
    fn a_leaf_without_what_was_received_with_it_is_received_again() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::create(&dir.path().join("db"), &StoreOptions::default()).unwrap();
        let mirror = LogId([2; 32]);
        let own = LogId([3; 32]);
        store.logs.register_log(&mirror, "lu.example/prov/1", b"manifest").unwrap();
        let leaf = Leaf {
            kind: LeafKind::Publish,
            flags: LeafFlags { header_follows: true, ..LeafFlags::default() },
            time: UnixSeconds(1),
            commitment: Commitment([4; 32]),
            binding: Binding([5; 32]),
        };
        let entry = Entry { leaf, header: Some(vec![6; 150]), opening: None };
        store.logs.commit_mirror(&mirror, LeafIndex(0), &[entry], None, &[]).unwrap();
        let plan = FsckOptions { consortium: ConsortiumId([1; 32]), own, is_signed: &|_, _| true, progress: &|_| {} };
        store.apply_remedies(&plan, &[], &[]).unwrap();
        assert_eq!(store.queues.inbox_entry(&mirror, LeafIndex(0)).unwrap(), None);
        store.apply_remedies(&plan, &[], &[UnreadableRange::whole_family(Cf::Opening)]).unwrap();
        assert_eq!(
            store.queues.inbox_entry(&mirror, LeafIndex(0)).unwrap(),
            Some(InboxEntry::new(InboxWaitReason::Envelope))
        );
    }
}
