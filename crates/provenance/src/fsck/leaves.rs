//! Checks one log by rebuilding its tree from the leaves, and comparing it with tiles, edges, indexes and signed heads.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::Opening;

use super::report::{DamageKind, FsckOptions, FsckProgress, FsckReport, RepairAction, StoreFinding, StorePart};
use crate::db::decode_row;
use crate::error::{Result, StoreError};
use crate::logs::bundles::{StoredRow, hash_index_key, header_index_key};
use crate::logs::tree::{BUNDLE_LEAVES, EdgeTiles, read_full_tile, read_hashes_from_tiles};
use crate::logs::{LogRecord, StoredHead};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;

/// Attempts to read a consistent state of this hub's log. The reads are not atomic, so they can race with the writer.
const STATE_READS: u8 = 8;

/// The index rows and log sizes implied by the leaves.
#[derive(Default)]
pub(super) struct ExpectedIndexes {
    pub(super) indexes: IndexChecksum,
    pub(super) extents: BTreeMap<LogNumber, u64>,
}

/// An order-independent checksum of a set of index rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct IndexChecksum {
    count: u64,
    sum: u64,
}

impl IndexChecksum {
    fn add_leaf_index_rows(&mut self, log: LogNumber, index: LeafIndex, leaf: &Leaf, has_header: bool) {
        self.add_hash(log, index, &leaf.hash());
        if has_header {
            self.add_row(Cf::LeafByHeader, header_index_key(leaf.binding.as_bytes(), log, index).as_ref());
        }
    }

    fn add_hash(&mut self, log: LogNumber, index: LeafIndex, hash: &NodeHash) {
        self.add_row(Cf::LeafByHash, hash_index_key(log, hash.as_bytes(), index).as_ref());
    }

    pub(super) fn add_row(&mut self, cf: Cf, key: &[u8]) {
        let mut hasher = DefaultHasher::new();
        hasher.write(cf.name().as_bytes());
        hasher.write(key);
        self.count += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }
}

/// Checks one log for disk damage, by rebuilding its Merkle tree from the stored entries (leaves) and comparing it
/// with the stored hashes and signed roots. Adds any damage to `report`.
///
/// The indexes span all logs, and are checked afterwards. For that, the index rows that these leaves imply are
/// added to `expected`.
pub(super) fn check_log(
    store: &Store,
    options: &FsckOptions<'_>,
    record: &LogRecord,
    report: &mut FsckReport,
    expected: &mut ExpectedIndexes,
) {
    // The rebuilt tree (`frontier` and `edges`) starts empty.
    let number = LogNumber(record.number);
    let mut checker = LogChecker {
        store,
        options,
        record,
        number,
        is_own: record.id == options.own,
        heads: BTreeMap::new(),
        frontier: Frontier::new(),
        edges: EdgeTiles::default(),
        verified_size: TreeSize(0),
        report,
        expected,
    };

    // Load the signed roots (heads). Each is compared when the rebuilt tree reaches its size.
    checker.load_and_check_heads();

    // The hub may be appending meanwhile. Read the log's size and its newest hashes (the tree's right edge) under one
    // lock, so that they agree. Later leaves are not checked.
    let commit = store.db.lock_commit();
    let extent = infer_log_size(store, number);
    let edges = EdgeTiles::load(&store.db, number);
    drop(commit);
    checker.expected.extents.insert(number, extent);

    checker.check_leaves_and_tree_edges(extent, edges);
}

/// The apparent size of a log: the largest one implied by its stored leaves or its partial Merkle tiles.
pub(super) fn infer_log_size(store: &Store, number: LogNumber) -> u64 {
    let last = |cf| {
        store.db.last_key(cf, Key::from_log(number).as_ref()).ok().flatten().and_then(|key| parse_trailing_number(&key))
    };
    let bundles = last(Cf::Bundle).map_or(0, |bundle| (bundle + 1) * BUNDLE_LEAVES);
    let tail = last(Cf::Tail).map_or(0, |index| index + 1);
    let edges = EdgeTiles::load(&store.db, number).map_or(0, |edges| edges.size().0);
    bundles.max(tail).max(edges)
}

/// Where the leaf hashes of a bundle were taken from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HashSource {
    Leaves,
    /// The stored tree, because the leaves are damaged.
    Tiles,
}

struct LogChecker<'a> {
    store: &'a Store,
    options: &'a FsckOptions<'a>,
    record: &'a LogRecord,
    number: LogNumber,
    is_own: bool,
    heads: BTreeMap<u64, StoredHead>,
    frontier: Frontier,
    edges: EdgeTiles,
    /// The largest signed size that matches the leaves, and to which the log can be truncated.
    verified_size: TreeSize,
    report: &'a mut FsckReport,
    expected: &'a mut ExpectedIndexes,
}

impl LogChecker<'_> {
    fn add_finding(&mut self, part: StorePart, range: Option<Range<u64>>, fault: DamageKind, remedy: RepairAction) {
        self.report.add_or_extend_finding(StoreFinding { log: Some(self.record.id), part, range, fault, remedy });
    }

    fn load_and_check_heads(&mut self) {
        for row in self.store.db.scan(Cf::Checkpoint, Key::from_log(self.number).as_ref(), None) {
            match row.and_then(|(_, value)| decode_row::<StoredHead>(Cf::Checkpoint, &value)) {
                Ok(head) if note_matches_head(&head) => drop(self.heads.insert(head.head.size.0, head)),
                Ok(_) => self.add_finding(StorePart::Heads, None, DamageKind::Wrong, RepairAction::Compute),
                Err(fault) => {
                    self.add_finding(StorePart::Heads, None, DamageKind::from_error(&fault), RepairAction::Compute)
                }
            }
        }
    }

    /// Checks the first `extent` leaves, and then that the rebuilt tree ends in the stored `edges`.
    fn check_leaves_and_tree_edges(&mut self, extent: u64, edges: Result<EdgeTiles>) {
        // Leaves are stored in bundles of a fixed size. Check them in order, until damage makes the rest unverifiable.
        for first in (0..extent).step_by(usize::try_from(BUNDLE_LEAVES).unwrap_or(usize::MAX)) {
            let can_continue = self.check_bundle_and_extend_tree(first..extent.min(first + BUNDLE_LEAVES));
            if !can_continue {
                return;
            }
            let done = self.frontier.size().0;
            (self.options.progress)(FsckProgress { part: &self.record.origin, done, total: Some(extent) });
        }

        self.check_edge_tiles_and_head(edges);
    }

    /// Checks up to 256 leaves. Returns `false` if later leaves cannot be checked.
    fn check_bundle_and_extend_tree(&mut self, range: Range<u64>) -> bool {
        let rows = match self.store.logs.read_leaf_rows(self.number, range.clone()) {
            Ok(rows) => rows,
            Err(error) => return self.report_and_skip_unreadable_leaves(range, DamageKind::from_error(&error)),
        };

        let hashes = rows.iter().map(|row| row.leaf.hash()).collect();
        self.check_entries(&range, rows);
        self.extend_and_check_tree(hashes, HashSource::Leaves)
    }

    /// Reports unreadable leaves, and goes on with their stored hashes. Returns `false` if that is not possible.
    fn report_and_skip_unreadable_leaves(&mut self, range: Range<u64>, fault: DamageKind) -> bool {
        // A full bundle can be fetched again, provided that the tree still has the hashes to verify it against. Of this
        // hub's own log, peers have only the leaves that it has signed.
        let is_full = range.end - range.start == BUNDLE_LEAVES;
        let signed_size = self.largest_signed_size();
        let can_fetch = is_full && (!self.is_own || range.end <= signed_size);
        let hashes = match read_hashes_from_tiles(&self.store.db, self.number, &range) {
            Some(hashes) if can_fetch => hashes,
            _ => {
                let remedy = self.choose_truncation_action(range.start);
                self.add_finding(StorePart::Leaves, Some(range), fault, remedy);
                return false;
            }
        };

        for (index, hash) in (range.start..).zip(&hashes) {
            self.expected.indexes.add_hash(self.number, LeafIndex(index), hash);
        }
        self.add_finding(StorePart::Leaves, Some(range), fault, RepairAction::Fetch);
        self.extend_and_check_tree(hashes, HashSource::Tiles)
    }

    fn largest_signed_size(&self) -> u64 {
        let newest = self.store.logs.head(&self.record.id).ok().flatten().map_or(0, |head| head.head.size.0);
        self.heads.last_key_value().map_or(0, |(size, _)| *size).max(newest)
    }

    /// Checks leaves against their envelope headers, commitment openings and auditor-only data.
    fn check_entries(&mut self, range: &Range<u64>, rows: Vec<StoredRow>) {
        let openings = match self.read_openings(range) {
            Ok(openings) => openings,
            Err(fault) => {
                let remedy = if self.is_own { RepairAction::Backup } else { RepairAction::Receive };
                return self.add_finding(
                    StorePart::Openings,
                    Some(range.clone()),
                    DamageKind::from_error(&fault),
                    remedy,
                );
            }
        };

        for (index, row) in (range.start..).zip(rows) {
            self.check_entry(index, row, openings.get(&index));
        }

        // Only this hub's current and former logs have audit parts.
        self.check_audit_parts(range, &openings);
    }

    /// Checks one leaf against its envelope header and its commitment opening.
    fn check_entry(&mut self, index: u64, row: StoredRow, opening: Option<&Opening>) {
        self.report.leaves += 1;
        self.report.openings += u64::from(opening.is_some());

        if !row.leaf.kind.opening_is_public()
            && let Some(opening) = opening
        {
            self.check_private_opening(index, &row, opening);
        }
        self.expected.indexes.add_leaf_index_rows(self.number, LeafIndex(index), &row.leaf, row.header.is_some());
        self.check_header_and_public_opening(index, row, opening);
    }

    /// Checks a private opening. It can be recovered only from the envelope that carried it, or from a backup.
    fn check_private_opening(&mut self, index: u64, row: &StoredRow, opening: &Opening) {
        if opening.check(&self.options.consortium, &self.record.id, &row.leaf).is_err() {
            let remedy = if row.header.is_none() { RepairAction::Backup } else { RepairAction::Receive };
            self.add_finding(StorePart::Openings, Some(index..index + 1), DamageKind::Wrong, remedy);
        }
    }

    /// Checks the header and any public opening. They are replicated with the leaf, so peers have them.
    fn check_header_and_public_opening(&mut self, index: u64, row: StoredRow, opening: Option<&Opening>) {
        let is_public = row.leaf.kind.opening_is_public();
        let public_opening = if is_public { opening.cloned() } else { None };
        let entry = Entry { leaf: row.leaf, header: row.header, opening: public_opening };

        if entry.check(&self.options.consortium, &self.record.id).is_err() {
            let lacks_opening = is_public && opening.is_none();
            let part = if lacks_opening { StorePart::Openings } else { StorePart::Leaves };
            let fault = if lacks_opening { DamageKind::Missing } else { DamageKind::Wrong };
            self.add_finding(part, Some(index..index + 1), fault, RepairAction::Fetch);
        }
    }

    fn read_openings(&self, range: &Range<u64>) -> Result<BTreeMap<u64, Opening>> {
        let start = Key::from_leaf(self.number, LeafIndex(range.start));
        let mut openings = BTreeMap::new();
        for row in self.store.db.scan(Cf::Opening, Key::from_log(self.number).as_ref(), Some(start.as_ref())) {
            let (key, value) = row?;
            let index = parse_trailing_number(&key).ok_or(StoreError::Inconsistent { what: "opening" })?;
            if index >= range.end {
                break;
            }
            openings.insert(index, decode_row(Cf::Opening, &value)?);
        }
        Ok(openings)
    }

    /// Checks the auditor-only data of the leaves in `range` against their commitment openings.
    fn check_audit_parts(&mut self, range: &Range<u64>, openings: &BTreeMap<u64, Opening>) {
        let mut from = LeafIndex(range.start);
        loop {
            // Read one at a time, because a release's decision table can take megabytes.
            let next = self.store.logs.audit_parts(&self.record.id, from, 1).map(|mut page| page.pop());
            let (index, audit) = match next {
                Ok(Some((index, audit))) if index.0 < range.end => (index.0, audit),
                Ok(_) => return,
                Err(error) => return self.report_audit_damage(from.0..range.end, DamageKind::from_error(&error)),
            };
            from = LeafIndex(index + 1);

            let matches_opening = openings.get(&index).is_some_and(|opening| audit.check(opening).is_ok());
            if !matches_opening {
                self.report_audit_damage(index..index + 1, DamageKind::Wrong);
                if from.0 == range.end {
                    return;
                }
            }
        }
    }

    /// Reports damaged auditor-only data, which only a backup can restore.
    fn report_audit_damage(&mut self, leaves: Range<u64>, fault: DamageKind) {
        self.add_finding(StorePart::AuditParts, Some(leaves), fault, RepairAction::Backup);
    }

    /// Appends hashes and compares the tree with stored tiles and heads. Returns `false` if a signed root does not match.
    fn extend_and_check_tree(&mut self, hashes: Vec<NodeHash>, source: HashSource) -> bool {
        let mut wrong_tiles = false;
        for hash in hashes {
            self.frontier.append(hash);
            // The callback gets each tile that this hash completes.
            self.edges.push(hash, &mut |level, tile, tile_hashes| {
                let stored = read_full_tile(&self.store.db, self.number, level, tile);
                wrong_tiles |= !matches!(stored, Ok(Some(stored)) if stored == tile_hashes);
            });

            if !self.check_head_at_current_size(source) {
                return false;
            }
        }

        if wrong_tiles {
            self.add_finding(StorePart::Tiles, None, DamageKind::Wrong, RepairAction::Compute);
        }
        true
    }

    /// Compares the rebuilt tree with the stored head of its size, if any. Returns `false` if a signed root differs.
    fn check_head_at_current_size(&mut self, source: HashSource) -> bool {
        let size = self.frontier.size();
        let Some(head) = self.heads.get(&size.0) else { return true };
        self.report.heads += 1;

        if head.head.root == self.frontier.root() {
            // The log cannot be truncated inside a bundle whose leaves are damaged.
            if source == HashSource::Leaves || size.0.is_multiple_of(BUNDLE_LEAVES) {
                self.verified_size = size;
            }
            return true;
        }

        if !(self.options.is_signed)(&self.record.id, head) {
            self.report_wrong_head(size);
            return true;
        }

        // The head is authentic, so the leaves since the last matching head are wrong.
        let remedy = self.choose_truncation_action(self.verified_size.0);
        self.add_finding(StorePart::Leaves, Some(self.verified_size.0..size.0), DamageKind::Wrong, remedy);
        false
    }

    fn report_wrong_head(&mut self, size: TreeSize) {
        self.add_finding(StorePart::Heads, Some(size.0..size.0), DamageKind::Wrong, RepairAction::Compute);
    }

    /// A mirror can be truncated anywhere, but this hub's log only at a signed size. It is then treated as restored from a backup.
    fn choose_truncation_action(&self, at: u64) -> RepairAction {
        RepairAction::CutBack(if self.is_own { self.verified_size } else { TreeSize(at) })
    }

    /// After the last leaf, checks the stored right edge of the tree and the log's newest signed head.
    fn check_edge_tiles_and_head(&mut self, edges: Result<EdgeTiles>) {
        if !matches!(edges, Ok(edges) if edges == self.edges) {
            self.add_finding(StorePart::Tiles, None, DamageKind::Wrong, RepairAction::Compute);
        }

        // The head must be the largest of the checkpoints, and must be validly signed.
        let largest = self.heads.last_key_value().map(|(_, head)| head.clone());
        self.check_newest_head(&largest);
        if let Some(head) = &largest
            && !(self.options.is_signed)(&self.record.id, head)
        {
            self.report_wrong_head(head.head.size);
        }

        if self.is_own {
            let signed_size = largest.map_or(TreeSize(0), |head| head.head.size);
            self.check_own_log_is_complete(self.frontier.size(), signed_size);
        }
    }

    /// Checks that the log's stored head is its `largest` checkpoint.
    fn check_newest_head(&mut self, largest: &Option<StoredHead>) {
        let size_of_head = |head: &Option<StoredHead>| head.as_ref().map(|head| head.head.size);
        let fault = match self.store.logs.head(&self.record.id) {
            // A larger head may have been stored during the check.
            Ok(head) if size_of_head(&head) > size_of_head(largest) || head == *largest => return,
            Ok(_) => DamageKind::Wrong,
            Err(error) => DamageKind::from_error(&error),
        };
        self.add_finding(StorePart::Heads, None, fault, RepairAction::Compute);
    }

    /// A mirror may lag behind its head, but this hub must have every leaf that it has signed.
    fn check_own_log_is_complete(&mut self, size: TreeSize, signed_size: TreeSize) {
        if signed_size > size {
            let remedy = self.choose_truncation_action(size.0);
            self.add_finding(StorePart::Leaves, Some(size.0..signed_size.0), DamageKind::Missing, remedy);
        } else if (0..STATE_READS).all(|_| self.store.load_own_log_state(&self.record.id).is_err()) {
            // One failed read could be a race with the writer, but all of them failed.
            self.add_finding(StorePart::Heads, None, DamageKind::Wrong, RepairAction::Compute);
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
