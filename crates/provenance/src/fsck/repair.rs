//! Offline repair of a database: first its files, then the data derived from the leaves.
//!
//! Data needed from peers is recorded as gaps and inbox rows for the node to fetch. Until then, reading a damaged range fails.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::leaf::LeafKind;

use super::report::{FsckReport, RepairAction, StoreFinding, StorePart};
use super::{FsckOptions, leaves};
use crate::catalog::rebuild;
use crate::db::{self, FileRepairOutcome, StoreLock, StoreOptions, UnreadableRange};
use crate::error::Result;
use crate::logs::inbox;
use crate::logs::tree::BUNDLE_LEAVES;
use crate::rot::CorrectedByte;
use crate::schema::{Cf, Key, LogNumber, last_number};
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

    /// Like [`Store::repair`], but also finds objects whose data key is lost, and receives them again where possible.
    pub fn repair_with(
        path: &Path,
        options: &StoreOptions,
        plan: &FsckOptions<'_>,
        keys: Option<KeyAccess>,
    ) -> Result<(Self, RepairOutcome)> {
        // Held from before the first byte is changed until the repaired store is closed.
        let lock = StoreLock::take(path)?;
        let FileRepairOutcome { corrected, mut holes, skipped, set_aside } = db::repair_db_files(path, options)?;
        let dropped = holes.iter().map(|hole| hole.family.name()).collect();
        let irreplaceable = holes.iter().filter(|hole| !hole.family.is_computed());
        let mut lost = Vec::from_iter(irreplaceable.map(|hole| StoreFinding::lost(hole.family.name())));
        let mut store = Self::open_locked(path, options, lock)?;
        if let Some(keys) = keys {
            store.attach_key_access(keys);
        }
        if skipped || holes.iter().any(|hole| hole.family == Cf::Meta) {
            store.skip_numbers()?;
        }
        store.adopt_lost_logs(&plan.consortium)?;
        if store.drop_torn()? {
            lost.push(StoreFinding::lost(Cf::Intake.name()));
        }
        let found = store.fsck(plan)?;
        if skipped {
            lost.push(StoreFinding::lost("newest writes"));
            // Any commitment opening may be lost too: a later write can have preserved a leaf without its opening.
            holes.push(UnreadableRange::anywhere_in(Cf::Opening));
            holes.push(UnreadableRange::anywhere_in(Cf::Change));
        }
        if !holes.is_empty() || !found.findings.is_empty() {
            // Extracts may be lost, or may have lost the record through which an erasure finds them.
            store.db.write(crate::catalog::extracts::clear)?;
        }
        lost.extend(store.apply(plan, &found.findings, &holes)?);
        let mut left = store.fsck(plan)?;
        let mut before = found.findings.clone();
        for _ in 0..ROUNDS_MAX {
            // Findings that need peers remain until the node runs.
            if left.findings == before || left.findings.is_empty() {
                break;
            }
            lost.extend(store.apply(plan, &left.findings, &[])?);
            before = std::mem::replace(&mut left, store.fsck(plan)?).findings;
        }
        left.findings.append(&mut lost);
        Ok((store, RepairOutcome { corrected, dropped, set_aside, found, left }))
    }

    /// Applies the remedies, and returns findings for data that is permanently lost.
    fn apply(
        &self,
        plan: &FsckOptions<'_>,
        findings: &[StoreFinding],
        holes: &[UnreadableRange],
    ) -> Result<Vec<StoreFinding>> {
        let mut changed = BTreeSet::new();
        let mut lost = Vec::new();
        let mut again = self.lost_receipts(plan, holes)?;
        // Truncate first, because truncated leaves need no other remedy.
        let cuts_first = |finding: &&StoreFinding| !matches!(finding.remedy, RepairAction::CutBack(_));
        let mut ordered: Vec<&StoreFinding> = findings.iter().collect();
        ordered.sort_by_key(cuts_first);
        for finding in ordered {
            let Some(log) = finding.log.map(|log| self.logs.number(&log)).transpose()? else { continue };
            let mut range = finding.range.clone().unwrap_or_default();
            range.end = range.end.min(self.stored_leaf_count(log)?);
            match finding.remedy {
                RepairAction::Compute => {}
                RepairAction::Fetch => self.open_gaps(log, &range, finding.part)?,
                RepairAction::CutBack(size) => {
                    if finding.log == Some(plan.own) {
                        let range = self.close_own(log, plan)?;
                        lost.extend((!range.is_empty()).then(|| StoreFinding::unsigned(plan.own, range)));
                    }
                    self.cut_back(log, size)?;
                }
                // The node recovers its own envelopes (see `RepairOutcome::lost_something`), and decrypts those that lack an opening.
                RepairAction::Receive if finding.log == Some(plan.own) => {
                    if finding.part == StorePart::Openings {
                        self.forget_openings(log, range)?;
                    }
                    continue;
                }
                RepairAction::Receive => {
                    again.extend(range.map(|index| (log, LeafIndex(index))));
                    continue;
                }
                RepairAction::Backup => continue,
            }
            changed.insert(log);
        }
        for log in &changed {
            self.compute_tree(*log)?;
            let signed = self.compute_notes(*log, plan)?;
            if self.logs.id_of(*log) == Some(plan.own) {
                self.compute_pending(*log, signed)?;
            }
        }
        self.receive_again(&again)?;
        if !findings.is_empty() || !holes.is_empty() {
            self.compute_indexes()?;
            rebuild::indexes(&self.db)?;
        }
        if holes.iter().any(|hole| hole.family == Cf::Change) {
            self.db.write(rebuild::clear_feed)?;
            rebuild::resume_feed(&self.db)?;
        }
        Ok(lost)
    }

    fn forget_openings(&self, log: LogNumber, leaves: Range<u64>) -> Result<()> {
        self.db.write(|batch| leaves.for_each(|index| batch.delete(Cf::Opening, Key::leaf(log, LeafIndex(index)))))
    }

    /// Leaves of other hubs whose openings, objects, keys or inbox entries were in a dropped range.
    fn lost_receipts(
        &self,
        plan: &FsckOptions<'_>,
        holes: &[UnreadableRange],
    ) -> Result<BTreeSet<(LogNumber, LeafIndex)>> {
        let mut again = BTreeSet::new();
        let keys_lost = holes.iter().any(|hole| hole.family == Cf::AudienceKey);
        let objects =
            if holes.iter().any(|hole| hole.family == Cf::Object) { Some(self.leaves_of_objects()?) } else { None };
        let by_leaf: Vec<&UnreadableRange> =
            holes.iter().filter(|hole| matches!(hole.family, Cf::Opening | Cf::Inbox)).collect();
        if !keys_lost && objects.is_none() && by_leaf.is_empty() {
            return Ok(again);
        }
        for record in self.logs.logs()?.into_iter().filter(|record| record.id != plan.own) {
            let log = LogNumber(record.number);
            let extent = leaves::extent(self, log);
            for first in (0..extent).step_by(usize::try_from(BUNDLE_LEAVES).unwrap_or(usize::MAX)) {
                let Ok(rows) = self.logs.stored_rows(log, first..extent.min(first + BUNDLE_LEAVES)) else { continue };
                for (index, row) in (first..).zip(rows).filter(|(_, row)| row.header.is_some()) {
                    let key = Key::leaf(log, LeafIndex(index));
                    let grant_lost = keys_lost && row.leaf.kind == LeafKind::KeyGrant;
                    let bitmap = inbox::bitmap_key(log, LeafIndex(index));
                    let is_in = |hole: &&UnreadableRange| {
                        hole.covers(key.as_ref()) || hole.family == Cf::Inbox && hole.covers(bitmap.as_ref())
                    };
                    let receipt_lost = by_leaf.iter().any(is_in) && !self.db.contains(Cf::Opening, &key)?;
                    // A rejected object also has an opening but no record. It will be rejected again.
                    let object_lost = row.leaf.kind == LeafKind::Publish
                        && objects.as_ref().is_some_and(|there| !there.contains(&(log, LeafIndex(index))))
                        && self.db.contains(Cf::Opening, &key)?;
                    if grant_lost || receipt_lost || object_lost {
                        again.insert((log, LeafIndex(index)));
                    }
                }
            }
        }
        Ok(again)
    }

    fn leaves_of_objects(&self) -> Result<BTreeSet<(LogNumber, LeafIndex)>> {
        let rows = self.db.scan(Cf::Object, &[], None);
        rows.filter_map(|row| row.map(|(key, _)| leaf_of_object(&key)).transpose()).collect()
    }

    /// Puts leaves back into the inbox, so that their envelopes are processed again.
    fn receive_again(&self, leaves: &BTreeSet<(LogNumber, LeafIndex)>) -> Result<()> {
        self.db.write(|batch| leaves.iter().for_each(|(log, index)| inbox::put_back(batch, Key::leaf(*log, *index))))
    }
}

/// Log and index at the end of an object's key.
const LEAF_KEY_BYTES: usize = 4 + 8;

fn leaf_of_object(key: &[u8]) -> Option<(LogNumber, LeafIndex)> {
    let log = key.len().checked_sub(LEAF_KEY_BYTES).and_then(|at| key.get(at..)?.first_chunk::<4>())?;
    Some((LogNumber(u32::from_be_bytes(*log)), LeafIndex(last_number(key)?)))
}

impl UnreadableRange {
    fn covers(&self, key: &[u8]) -> bool {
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
        store.apply(&plan, &[], &[]).unwrap();
        assert_eq!(store.queues.inbox_entry(&mirror, LeafIndex(0)).unwrap(), None);
        store.apply(&plan, &[], &[UnreadableRange::anywhere_in(Cf::Opening)]).unwrap();
        assert_eq!(
            store.queues.inbox_entry(&mirror, LeafIndex(0)).unwrap(),
            Some(InboxEntry::new(InboxWaitReason::Envelope))
        );
    }
}
