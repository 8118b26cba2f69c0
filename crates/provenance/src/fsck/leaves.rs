//! Checks one log by rebuilding its tree from the leaves, and comparing it with tiles, edges, indexes and signed heads.

use std::collections::BTreeMap;
use std::ops::Range;

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::Opening;

use super::companions::ExpectedIndexes;
use super::report::{DamageKind, FsckReport, RepairAction, StoreFinding, StorePart};
use super::{FsckOptions, FsckProgress};
use crate::db::decode_row;
use crate::error::{Result, StoreError};
use crate::logs::bundles::StoredRow;
use crate::logs::tree::{BUNDLE_LEAVES, EdgeTiles, hashes_in_tree, stored_tile};
use crate::logs::{LogRecord, StoredHead};
use crate::schema::{Cf, Key, LogNumber, last_number};
use crate::store::Store;

/// Attempts to read a consistent state of this hub's log. The reads are not atomic, so they can race with the writer.
const STATE_READS: u8 = 8;

pub(super) fn check(
    store: &Store,
    plan: &FsckOptions<'_>,
    record: &LogRecord,
    report: &mut FsckReport,
    beside: &mut ExpectedIndexes,
) {
    let number = LogNumber(record.number);
    let mut check = LogChecker {
        store,
        plan,
        record,
        number,
        is_own: record.id == plan.own,
        heads: BTreeMap::new(),
        frontier: Frontier::new(),
        edges: EdgeTiles::default(),
        agreed: TreeSize(0),
        report,
        beside,
    };
    check.read_heads();
    // The writer updates both atomically. Leaves appended later are not checked.
    let (extent, edges) = {
        let _commit = store.db.lock_commit();
        (extent(store, number), EdgeTiles::load(&store.db, number))
    };
    check.beside.extents.insert(number, extent);
    for first in (0..extent).step_by(usize::try_from(BUNDLE_LEAVES).unwrap_or(usize::MAX)) {
        if !check.bundle(first..extent.min(first + BUNDLE_LEAVES)) {
            return;
        }
        (plan.progress)(FsckProgress { part: &record.origin, done: check.frontier.size().0, total: Some(extent) });
    }
    check.end(edges);
}

/// The apparent size of a log: the largest one implied by its stored leaves or its partial Merkle tiles.
pub(super) fn extent(store: &Store, number: LogNumber) -> u64 {
    let last = |cf| store.db.last_key(cf, Key::log(number).as_ref()).ok().flatten().and_then(|key| last_number(&key));
    let bundles = last(Cf::Bundle).map_or(0, |bundle| (bundle + 1) * BUNDLE_LEAVES);
    let tail = last(Cf::Tail).map_or(0, |index| index + 1);
    let edges = EdgeTiles::load(&store.db, number).map_or(0, |edges| edges.size().0);
    bundles.max(tail).max(edges)
}

struct LogChecker<'a> {
    store: &'a Store,
    plan: &'a FsckOptions<'a>,
    record: &'a LogRecord,
    number: LogNumber,
    is_own: bool,
    heads: BTreeMap<u64, StoredHead>,
    frontier: Frontier,
    edges: EdgeTiles,
    /// The largest signed size that matches the leaves, and to which the log can be truncated.
    agreed: TreeSize,
    report: &'a mut FsckReport,
    beside: &'a mut ExpectedIndexes,
}

impl LogChecker<'_> {
    fn find(&mut self, part: StorePart, range: Option<Range<u64>>, fault: DamageKind, remedy: RepairAction) {
        self.report.add(StoreFinding { log: Some(self.record.id), part, range, fault, remedy });
    }

    fn read_heads(&mut self) {
        for row in self.store.db.scan(Cf::Checkpoint, Key::log(self.number).as_ref(), None) {
            match row.and_then(|(_, value)| decode_row::<StoredHead>(Cf::Checkpoint, &value)) {
                Ok(head) if note_matches_head(&head) => drop(self.heads.insert(head.head.size.0, head)),
                Ok(_) => self.find(StorePart::Heads, None, DamageKind::Wrong, RepairAction::Compute),
                Err(fault) => self.find(StorePart::Heads, None, DamageKind::of(&fault), RepairAction::Compute),
            }
        }
    }

    /// Checks up to 256 leaves. Returns `false` if later leaves cannot be checked.
    fn bundle(&mut self, range: Range<u64>) -> bool {
        let fault = match self.store.logs.stored_rows(self.number, range.clone()) {
            Ok(rows) => {
                let hashes = rows.iter().map(|row| row.leaf.hash()).collect();
                self.entries(&range, rows);
                return self.tree(hashes, true);
            }
            Err(fault) => DamageKind::of(&fault),
        };
        let is_full = range.end - range.start == BUNDLE_LEAVES;
        // Peers only have the leaves that this hub has signed.
        let newest = self.store.logs.head(&self.record.id).ok().flatten().map_or(0, |head| head.head.size.0);
        let signed = self.heads.last_key_value().map_or(0, |(size, _)| *size).max(newest);
        let is_elsewhere = is_full && (!self.is_own || range.end <= signed);
        let Some(hashes) = hashes_in_tree(&self.store.db, self.number, &range).filter(|_| is_elsewhere) else {
            let remedy = self.cut_back(range.start);
            self.find(StorePart::Leaves, Some(range), fault, remedy);
            return false;
        };
        for (index, hash) in (range.start..).zip(&hashes) {
            self.beside.indexes.add_hash(self.number, LeafIndex(index), hash);
        }
        self.find(StorePart::Leaves, Some(range), fault, RepairAction::Fetch);
        self.tree(hashes, false)
    }

    /// Checks leaves against their envelope headers, commitment openings and auditor-only data.
    fn entries(&mut self, range: &Range<u64>, rows: Vec<StoredRow>) {
        let openings = match self.openings(range) {
            Ok(openings) => openings,
            Err(fault) => {
                let remedy = if self.is_own { RepairAction::Backup } else { RepairAction::Receive };
                return self.find(StorePart::Openings, Some(range.clone()), DamageKind::of(&fault), remedy);
            }
        };
        for (index, row) in (range.start..).zip(rows) {
            self.report.leaves += 1;
            let opening = openings.get(&index);
            self.report.openings += u64::from(opening.is_some());
            let leaf = row.leaf;
            let is_public = row.leaf.kind.opening_is_public();
            if let Some(opening) = opening.filter(|_| !is_public)
                && opening.check(&self.plan.consortium, &self.record.id, &leaf).is_err()
            {
                let remedy = if row.header.is_none() { RepairAction::Backup } else { RepairAction::Receive };
                self.find(StorePart::Openings, Some(index..index + 1), DamageKind::Wrong, remedy);
            }
            self.beside.indexes.add(self.number, LeafIndex(index), &leaf, row.header.is_some());
            let entry = Entry { leaf, header: row.header, opening: opening.filter(|_| is_public).cloned() };
            let missing = is_public && entry.opening.is_none();
            if entry.check(&self.plan.consortium, &self.record.id).is_err() {
                let part = if missing { StorePart::Openings } else { StorePart::Leaves };
                let fault = if missing { DamageKind::Missing } else { DamageKind::Wrong };
                self.find(part, Some(index..index + 1), fault, RepairAction::Fetch);
            }
        }
        // Only this hub's current and former logs have audit parts.
        self.audit_parts(range, &openings);
    }

    fn openings(&self, range: &Range<u64>) -> Result<BTreeMap<u64, Opening>> {
        let start = Key::leaf(self.number, LeafIndex(range.start));
        let mut openings = BTreeMap::new();
        for row in self.store.db.scan(Cf::Opening, Key::log(self.number).as_ref(), Some(start.as_ref())) {
            let (key, value) = row?;
            let index = last_number(&key).ok_or(StoreError::Inconsistent { what: "opening" })?;
            if index >= range.end {
                break;
            }
            openings.insert(index, decode_row(Cf::Opening, &value)?);
        }
        Ok(openings)
    }

    fn audit_parts(&mut self, range: &Range<u64>, openings: &BTreeMap<u64, Opening>) {
        let mut from = LeafIndex(range.start);
        loop {
            // Read one at a time, because a release's decision table can take megabytes.
            let fault = match self.store.logs.audit_parts(&self.record.id, from, 1).map(|mut page| page.pop()) {
                Ok(Some((index, audit))) if index.0 < range.end => {
                    from = LeafIndex(index.0 + 1);
                    let fits = openings.get(&index.0).is_some_and(|opening| audit.check(opening).is_ok());
                    if fits {
                        continue;
                    }
                    (index.0..index.0 + 1, DamageKind::Wrong)
                }
                Ok(_) => return,
                Err(fault) => (from.0..range.end, DamageKind::of(&fault)),
            };
            let ended = fault.0.end == range.end;
            self.find(StorePart::AuditParts, Some(fault.0), fault.1, RepairAction::Backup);
            if ended {
                return;
            }
        }
    }

    /// Appends hashes and compares the tree with stored tiles and heads. Returns `false` if a signed root does not match.
    fn tree(&mut self, hashes: Vec<NodeHash>, is_readable: bool) -> bool {
        let mut wrong_tiles = false;
        for hash in hashes {
            self.frontier.append(hash);
            self.edges.push(hash, &mut |level, tile, hashes| {
                let stored = stored_tile(&self.store.db, self.number, level, tile);
                wrong_tiles |= !stored.is_ok_and(|stored| stored.is_some_and(|stored| stored == hashes));
            });
            let size = self.frontier.size();
            let Some(head) = self.heads.get(&size.0) else { continue };
            self.report.heads += 1;
            if head.head.root == self.frontier.root() {
                if is_readable || size.0.is_multiple_of(BUNDLE_LEAVES) {
                    self.agreed = size;
                }
            } else if (self.plan.is_signed)(&self.record.id, head) {
                let remedy = self.cut_back(self.agreed.0);
                self.find(StorePart::Leaves, Some(self.agreed.0..size.0), DamageKind::Wrong, remedy);
                return false;
            } else {
                self.find(StorePart::Heads, Some(size.0..size.0), DamageKind::Wrong, RepairAction::Compute);
            }
        }
        if wrong_tiles {
            self.find(StorePart::Tiles, None, DamageKind::Wrong, RepairAction::Compute);
        }
        true
    }

    /// A mirror can be truncated anywhere, but this hub's log only at a signed size. It is then treated as restored from a backup.
    fn cut_back(&self, at: u64) -> RepairAction {
        RepairAction::CutBack(if self.is_own { self.agreed } else { TreeSize(at) })
    }

    fn end(&mut self, edges: Result<EdgeTiles>) {
        if !edges.is_ok_and(|edges| edges == self.edges) {
            self.find(StorePart::Tiles, None, DamageKind::Wrong, RepairAction::Compute);
        }
        let newest = self.store.logs.head(&self.record.id);
        let largest = self.heads.last_key_value().map(|(_, head)| head.clone());
        let size = self.frontier.size();
        let newest_size = |head: &Option<StoredHead>| head.as_ref().map(|head| head.head.size);
        match &newest {
            // A larger head may have been stored during the check.
            Ok(head) if newest_size(head) > newest_size(&largest) || *head == largest => {}
            Ok(_) => self.find(StorePart::Heads, None, DamageKind::Wrong, RepairAction::Compute),
            Err(fault) => self.find(StorePart::Heads, None, DamageKind::of(fault), RepairAction::Compute),
        }
        let signed = largest.as_ref().map_or(TreeSize(0), |head| head.head.size);
        if largest.is_some_and(|head| !(self.plan.is_signed)(&self.record.id, &head)) {
            self.find(StorePart::Heads, Some(signed.0..signed.0), DamageKind::Wrong, RepairAction::Compute);
        }
        if self.is_own && signed > size {
            let remedy = self.cut_back(size.0);
            self.find(StorePart::Leaves, Some(size.0..signed.0), DamageKind::Missing, remedy);
        } else if self.is_own && (0..STATE_READS).all(|_| self.store.own_state(&self.record.id).is_err()) {
            self.find(StorePart::Heads, None, DamageKind::Wrong, RepairAction::Compute);
        }
    }
}

/// Whether the signed note matches the row's size, root and timestamp. Does not verify signatures.
pub(super) fn note_matches_head(head: &StoredHead) -> bool {
    let claims = SignedCheckpoint::claims(&head.note);
    claims.is_ok_and(|(checkpoint, time)| {
        (checkpoint.size, checkpoint.root, time) == (head.head.size, head.head.root, head.timestamp)
    })
}
