//! Stores this hub's log and its mirrors of other hubs' logs.
//!
//! Leaves commit to openings and to auditor-only parts. Both are erasable; the tree verifies without them.

pub mod bundles;
pub(crate) mod inbox;
pub mod peers;
pub mod tree;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::log::backup::BackedUpLeaf;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::writer::Head;
use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};

use crate::db::{Batch, CborRow, Db, decode_row_with_key_number};
use crate::error::{Result, StoreError};
use crate::record::ObjectRef;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use tree::{BUNDLE_LEAVES, EdgeTiles, LogTree};

/// A registered log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogRecord {
    #[n(0)]
    pub(crate) number: u32,
    #[n(1)]
    pub id: LogId,
    /// The origin line of the log's checkpoints.
    #[n(2)]
    pub origin: String,
    /// Canonical bytes of its manifest.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub manifest: Vec<u8>,
}

/// A verified log head with its signed checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct StoredHead {
    /// Size and root.
    #[n(0)]
    pub head: Head,
    /// Time stamp of both signature lines.
    #[n(1)]
    pub timestamp: UnixSeconds,
    /// The signed checkpoint, in signed-note format.
    #[n(2)]
    pub note: String,
}

pub(crate) const HEAD_SIGNED: u8 = 0;
pub(crate) const HEAD_PENDING: u8 = 1;

/// This hub's log and its mirrors: leaves, trees, heads, openings, and the heads that peers report. Except for registration and
/// fork evidence, methods fail with [`StoreError::UnknownLog`] for an unregistered log.
pub struct Logs {
    pub(crate) db: Arc<Db>,
    pub(crate) numbers: RwLock<BTreeMap<LogId, LogNumber>>,
    pub(crate) edges: Mutex<BTreeMap<LogNumber, EdgeTiles>>,
}

impl Logs {
    /// Registers a log. Idempotent.
    ///
    /// # Errors
    /// [`StoreError::Foreign`] if the id is known under another origin or manifest.
    pub fn register_log(&self, id: &LogId, origin: &str, manifest: &[u8]) -> Result<()> {
        let _commit = self.db.lock_commit();
        if let Some(known) = self.db.get_row::<LogRecord>(Cf::Log, id)? {
            let same = known.origin == origin && known.manifest == manifest;
            return if same { Ok(()) } else { Err(StoreError::Foreign { what: "log of this id" }) };
        }

        let mut numbers = self.numbers.write();
        let number = numbers.values().map(|log| log.0 + 1).max().unwrap_or(0);
        let record = LogRecord { number, id: *id, origin: origin.to_owned(), manifest: manifest.to_vec() };
        self.db.write(|batch| batch.put_row(Cf::Log, id, &record))?;
        numbers.insert(*id, LogNumber(number));
        Ok(())
    }

    /// All known logs, by id.
    pub fn logs(&self) -> Result<Vec<LogRecord>> {
        load_records(&self.db)
    }

    pub fn log(&self, id: &LogId) -> Result<LogRecord> {
        self.db.get_row(Cf::Log, id)?.ok_or(StoreError::UnknownLog { log: *id })
    }

    /// The number of stored leaves of a log.
    pub fn log_size(&self, id: &LogId) -> Result<TreeSize> {
        self.load_tree_size(self.log_number(id)?)
    }

    /// Frontier over all stored leaves, recomputed from the right-edge tiles.
    pub fn frontier(&self, id: &LogId) -> Result<Frontier> {
        self.load_edges(self.log_number(id)?)?.compute_frontier()
    }

    /// The log's nodes, for proofs.
    pub fn tree(&self, id: &LogId) -> Result<LogTree<'_>> {
        let number = self.log_number(id)?;
        Ok(LogTree::new(&self.db, number, self.load_edges(number)?))
    }

    /// Newest verified head. It may be ahead of the stored leaves of a mirror.
    pub fn head(&self, id: &LogId) -> Result<Option<StoredHead>> {
        let number = self.log_number(id)?;
        self.db.get_row(Cf::Head, Key::from_log(number).append_byte(HEAD_SIGNED))
    }

    /// The size of that head, or 0 if there is none.
    pub fn signed_size(&self, id: &LogId) -> Result<TreeSize> {
        Ok(self.head(id)?.map_or_default(|stored| stored.head.size))
    }

    /// Stores a verified head of a mirror before it is used. A head that is not larger than the last one is ignored.
    pub fn commit_head(&self, id: &LogId, head: &StoredHead) -> Result<()> {
        let _commit = self.db.lock_commit();
        let number = self.log_number(id)?;
        let mut batch = self.db.new_batch();
        if self.put_head_if_newer(&mut batch, id, number, head)? { batch.commit() } else { Ok(()) }
    }

    /// Appends verified entries, from index `first` on, to our copy of another hub's log. Returns its new size.
    ///
    /// One synced batch stores the entries with their Merkle tree and indexes, and the `head` (signed size and root
    /// hash) that proves them, if any. An entry's content travels separately, so those in `awaited` are also put in the
    /// inbox, the list of content that is still to be received.
    ///
    /// # Errors
    /// [`StoreError::NotContiguous`]; [`StoreError::RootMismatch`] if `head` has the resulting size and another root;
    /// [`StoreError::Closed`] if anything would follow a CLOSE leaf.
    pub fn commit_mirror(
        &self,
        id: &LogId,
        first: LeafIndex,
        entries: &[Entry],
        head: Option<&StoredHead>,
        awaited: &[LeafIndex],
    ) -> Result<TreeSize> {
        // Stage the entries. Nothing is written before the commit, so a failed check below leaves no trace. `edges`
        // is the right edge of the extended tree, which gives its size and root.
        let _commit = self.db.lock_commit();
        let number = self.log_number(id)?;
        let mut batch = self.db.new_batch();
        let rows: Vec<&Entry> = entries.iter().collect();
        let edges = self.put_entries(&mut batch, number, first, &rows)?;

        // An owner ends a log for good with a CLOSE entry.
        if self.is_closed(id)? || entries.iter().rev().skip(1).any(|entry| entry.leaf.kind == LeafKind::Close) {
            return Err(StoreError::Closed);
        }

        // While we catch up, the head may be ahead of our entries. Its root can be checked only at the same size.
        if let Some(head) = head {
            if head.head.size == edges.size() && head.head.root != edges.compute_frontier()?.root() {
                return Err(StoreError::RootMismatch { size: head.head.size });
            }
            self.put_head_if_newer(&mut batch, id, number, head)?;
        }

        // Use the same batch, so that a crash cannot leave a leaf without its inbox entry.
        inbox::add_mirrored_leaves(&mut batch, number, awaited)?;
        batch.commit()?;

        // Update the cached right edge of the tree only after the commit has succeeded.
        let size = edges.size();
        self.cache_edge_tiles(number, edges);
        Ok(size)
    }

    /// Whether the last stored leaf is CLOSE. Returns `false` while that leaf is lost and being fetched again.
    pub fn is_closed(&self, id: &LogId) -> Result<bool> {
        let Some(last) = self.log_size(id)?.0.checked_sub(1) else { return Ok(false) };
        match self.entry(id, LeafIndex(last)) {
            Err(StoreError::Gap { .. }) => Ok(false),
            last => Ok(last?.leaf.kind == LeafKind::Close),
        }
    }

    /// The signed checkpoint stored for exactly this tree size, if any.
    pub fn checkpoint(&self, id: &LogId, size: TreeSize) -> Result<Option<StoredHead>> {
        self.db.get_row(Cf::Checkpoint, Key::from_log(self.log_number(id)?).append_number(size.0))
    }

    /// Stored heads from a size on, ascending, at most `limit`.
    pub fn checkpoints(&self, id: &LogId, from: TreeSize, limit: usize) -> Result<Vec<StoredHead>> {
        let prefix = Key::from_log(self.log_number(id)?);
        let start = Key::from_log(self.log_number(id)?).append_number(from.0);
        self.db.scan_rows(Cf::Checkpoint, prefix.as_ref(), Some(start.as_ref())).take(limit).collect()
    }

    /// Entries of a range, with public openings. Ends early at the end of the log.
    ///
    /// # Errors
    /// [`StoreError::UnknownLog`], [`StoreError::Gap`] for leaves that are being fetched again.
    pub fn entries(&self, id: &LogId, range: Range<u64>) -> Result<Vec<Entry>> {
        let end = range.end.min(self.log_size(id)?.0);
        self.entries_at(id, &Vec::from_iter((range.start..end).map(LeafIndex)))
    }

    /// Like [`Self::entries`] with each entry's index, but it reads one bundle at a time.
    pub fn scan_entries(&self, id: &LogId, range: Range<u64>) -> impl Iterator<Item = Result<(LeafIndex, Entry)>> {
        let end = range.end;
        range.step_by(BUNDLE_LEAVES as usize).flat_map(move |first| {
            match self.entries(id, first..end.min(first + BUNDLE_LEAVES)) {
                Ok(entries) => (first..).map(LeafIndex).zip(entries).map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        })
    }

    /// Entries at ascending indexes. Each stored bundle is read once.
    ///
    /// # Errors
    /// [`StoreError::OutOfRange`] and those of [`Logs::entries`].
    pub fn entries_at(&self, id: &LogId, indexes: &[LeafIndex]) -> Result<Vec<Entry>> {
        let number = self.log_number(id)?;
        let mut size = self.load_tree_size(number)?;
        // A commit's rows are visible just before the cached size grows, and the caller may have its index from one of them.
        if indexes.last().is_some_and(|last| last.0 >= size.0) {
            size = EdgeTiles::load(&self.db, number)?.size();
        }

        let mut entries = Vec::with_capacity(indexes.len());
        for bundle_indexes in indexes.chunk_by(|a, b| a.0 / BUNDLE_LEAVES == b.0 / BUNDLE_LEAVES) {
            entries.extend(self.read_entries_in_bundle(number, bundle_indexes, size)?);
        }
        Ok(entries)
    }

    /// Reads the entries at ascending `indexes`, which lie in one bundle of a log of `size` leaves.
    fn read_entries_in_bundle(&self, number: LogNumber, indexes: &[LeafIndex], size: TreeSize) -> Result<Vec<Entry>> {
        let (Some(first), Some(last)) = (indexes.first(), indexes.last()) else { return Ok(Vec::new()) };
        if *last >= LeafIndex(size.0) {
            return Err(StoreError::OutOfRange { index: *last, size });
        }

        let rows = self.read_leaf_rows(number, first.0..last.0 + 1)?;
        let mut wanted = indexes.iter().peekable();
        let mut entries = Vec::with_capacity(indexes.len());
        for (index, row) in (first.0..).map(LeafIndex).zip(rows) {
            if wanted.next_if_eq(&&index).is_some() {
                entries.push(self.load_entry_with_opening(number, index, row)?);
            }
        }
        Ok(entries)
    }

    /// One entry.
    ///
    /// # Errors
    /// [`StoreError::OutOfRange`] and those of [`Logs::entries`].
    pub fn entry(&self, id: &LogId, index: LeafIndex) -> Result<Entry> {
        let size = self.log_size(id)?;
        self.entries_at(id, &[index])?.pop().ok_or(StoreError::OutOfRange { index, size })
    }

    /// Stores private log records recovered from a backup, in one batch. The caller has checked each against its leaf.
    pub fn put_backed_up(&self, log: &LogId, leaves: &[BackedUpLeaf]) -> Result<()> {
        let number = self.log_number(log)?;
        let mut batch = self.db.new_batch();
        for leaf in leaves {
            batch.put_row(Cf::Opening, Key::from_leaf(number, leaf.index), &leaf.opening);
            if let Some(audit) = &leaf.audit {
                batch.put_row(Cf::Audit, Key::from_leaf(number, leaf.index), audit);
            }
        }
        batch.commit()
    }

    /// A leaf's commitment opening (the record that it commits to), if stored.
    pub fn opening(&self, log: &LogId, index: LeafIndex) -> Result<Option<Opening>> {
        self.db.get_row(Cf::Opening, Key::from_leaf(self.log_number(log)?, index))
    }

    /// The auditor-only data of one of this hub's leaves, if stored.
    pub fn audit_part(&self, log: &LogId, index: LeafIndex) -> Result<Option<AuditPart>> {
        self.db.get_row(Cf::Audit, Key::from_leaf(self.log_number(log)?, index))
    }

    /// Up to `limit` commitment openings, in leaf order, starting at `from`.
    pub fn openings(&self, log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, Opening)>> {
        self.read_rows_by_leaf(Cf::Opening, log, from, limit)
    }

    /// The auditor-only data of up to `limit` leaves, in order, starting at `from`.
    pub fn audit_parts(&self, log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, AuditPart)>> {
        self.read_rows_by_leaf(Cf::Audit, log, from, limit)
    }

    /// Erases a leaf's opening and audit part, and compacts their files. The caller first checks that the leaf's kind may be
    /// erased, and appends the ERASE leaf.
    pub fn erase_opening(&self, log: &LogId, index: LeafIndex) -> Result<()> {
        let key = Key::from_leaf(self.log_number(log)?, index);
        self.db.write(|batch| {
            batch.delete(Cf::Opening, &key);
            batch.delete(Cf::Audit, &key);
        })?;
        self.db.compact(Cf::Opening, key.as_ref());
        self.db.compact(Cf::Audit, key.as_ref());
        Ok(())
    }

    fn read_rows_by_leaf<T: CborRow>(
        &self,
        cf: Cf,
        log: &LogId,
        from: LeafIndex,
        limit: usize,
    ) -> Result<Vec<(LeafIndex, T)>> {
        let number = self.log_number(log)?;
        let start = Key::from_leaf(number, from);
        let rows = self.db.scan(cf, Key::from_log(number).as_ref(), Some(start.as_ref())).take(limit);
        rows.map(|row| decode_row_with_key_number(cf, row?, LeafIndex)).collect()
    }
}

/// Shared by mirrors and this hub's log.
impl Logs {
    pub(crate) fn log_number(&self, id: &LogId) -> Result<LogNumber> {
        self.look_up_log_numbers(|numbers| numbers.get(id).copied())?.ok_or(StoreError::UnknownLog { log: *id })
    }

    fn log_ids(&self) -> Option<Vec<LogId>> {
        self.look_up_log_numbers(|numbers| Some(numbers.keys().copied().collect())).ok().flatten()
    }

    pub(crate) fn find_log_id(&self, number: LogNumber) -> Option<LogId> {
        let id =
            self.look_up_log_numbers(|numbers| numbers.iter().find(|(_, known)| **known == number).map(|(id, _)| *id));
        id.ok().flatten()
    }

    /// A replica reloads the logs on a miss, because the writer may have registered a new one.
    fn look_up_log_numbers<T>(&self, find: impl Fn(&BTreeMap<LogId, LogNumber>) -> Option<T>) -> Result<Option<T>> {
        let found = find(&self.numbers.read());
        if found.is_some() || !self.db.is_read_only() {
            return Ok(found);
        }
        let numbers = load_log_numbers(&self.db)?;
        let found = find(&numbers);
        *self.numbers.write() = numbers;
        Ok(found)
    }

    pub(crate) fn load_edges(&self, number: LogNumber) -> Result<EdgeTiles> {
        // A read-only replica cannot cache the partial (right-edge) tiles, because it does not learn when they change.
        if self.db.is_read_only() {
            return EdgeTiles::load(&self.db, number);
        }
        let mut cache = self.edges.lock();
        if let Some(edges) = cache.get(&number) {
            return Ok(edges.clone());
        }
        let edges = EdgeTiles::load(&self.db, number)?;
        cache.insert(number, edges.clone());
        Ok(edges)
    }

    /// The tree size, read without cloning the edges.
    fn load_tree_size(&self, number: LogNumber) -> Result<TreeSize> {
        let cached = self.edges.lock().get(&number).map(EdgeTiles::size);
        cached.map_or_else(|| Ok(self.load_edges(number)?.size()), Ok)
    }

    pub(crate) fn cache_edge_tiles(&self, number: LogNumber, edges: EdgeTiles) {
        self.edges.lock().insert(number, edges);
    }

    /// Adds log entries with their Merkle tiles and index rows to the batch, and returns the new right-edge tiles.
    pub(crate) fn put_entries(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        first: LeafIndex,
        entries: &[&Entry],
    ) -> Result<EdgeTiles> {
        let mut edges = self.load_edges(number)?;
        if edges.size().0 != first.0 {
            return Err(StoreError::NotContiguous { offered: first, size: edges.size() });
        }

        let hashes: Vec<NodeHash> = entries.iter().map(|entry| entry.leaf.hash()).collect();
        Self::put_indexes_and_openings(batch, number, first.0, entries, &hashes);
        self.append_leaf_rows(batch, number, first.0, entries)?;
        edges.append_and_put_tiles(batch, number, hashes.into_iter());
        Ok(edges)
    }

    fn put_indexes_and_openings(
        batch: &mut Batch<'_>,
        log: LogNumber,
        first: u64,
        entries: &[&Entry],
        hashes: &[NodeHash],
    ) {
        for ((index, entry), hash) in (first..).zip(entries).zip(hashes) {
            let header = entry.header.as_ref().map(|_| entry.leaf.binding.as_bytes().as_slice());
            Self::put_indexes(batch, log, LeafIndex(index), hash, header);
            if let Some(opening) = &entry.opening {
                batch.put_row(Cf::Opening, Key::from_leaf(log, LeafIndex(index)), opening);
            }
        }
    }

    fn put_head_if_newer(
        &self,
        batch: &mut Batch<'_>,
        id: &LogId,
        number: LogNumber,
        head: &StoredHead,
    ) -> Result<bool> {
        let newer = self.head(id)?.is_none_or(|last| last.head.size < head.head.size);
        if newer {
            Self::put_head_and_checkpoint(batch, number, head);
        }
        Ok(newer)
    }

    /// Stores a checkpoint as the newest head without comparing sizes, because this hub may sign the same size again later.
    pub(crate) fn put_head_and_checkpoint(batch: &mut Batch<'_>, number: LogNumber, head: &StoredHead) {
        batch.put_row(Cf::Head, Key::from_log(number).append_byte(HEAD_SIGNED), head);
        batch.put_row(Cf::Checkpoint, Key::from_log(number).append_number(head.head.size.0), head);
    }

    /// Deletes checkpoints larger than `size`, and makes the largest remaining one the head.
    pub(crate) fn truncate_heads(&self, batch: &mut Batch<'_>, number: LogNumber, size: TreeSize) -> Result<()> {
        let mut newest = None;
        for row in self.db.scan(Cf::Checkpoint, Key::from_log(number).as_ref(), None) {
            let (key, value) = row?;
            if parse_trailing_number(&key).is_some_and(|covered| covered > size.0) {
                batch.delete(Cf::Checkpoint, &key);
            } else {
                newest = Some(value);
            }
        }

        let head = Key::from_log(number).append_byte(HEAD_SIGNED);
        match newest {
            Some(newest) => batch.put(Cf::Head, head, newest),
            None => batch.delete(Cf::Head, head),
        }
        Ok(())
    }

    pub(crate) fn object_key(&self, object: &ObjectRef) -> Result<Key> {
        Ok(Key::from_object(&object.uuid, object.version, self.log_number(&object.log)?, object.index))
    }

    /// Reads the numbers of the logs again, after a repair has added one.
    pub(crate) fn reload_log_numbers(&self) -> Result<()> {
        *self.numbers.write() = load_log_numbers(&self.db)?;
        Ok(())
    }
}

pub(crate) fn load_log_numbers(db: &Db) -> Result<BTreeMap<LogId, LogNumber>> {
    Ok(load_records(db)?.into_iter().map(|record| (record.id, LogNumber(record.number))).collect())
}

fn load_records(db: &Db) -> Result<Vec<LogRecord>> {
    db.scan_rows(Cf::Log, &[], None).collect()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Binding, Commitment};
    use cresset_protocol::log::leaf::{Leaf, LeafFlags};

    use super::*;
    use crate::catalog::tests::{LOG, open};

    #[test]
    fn committed_leaf_is_readable_before_the_cached_size_grows() {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path());
        let leaf = Leaf {
            kind: LeafKind::Private,
            flags: LeafFlags::default(),
            time: UnixSeconds(1),
            commitment: Commitment([3; 32]),
            binding: Binding([4; 32]),
        };
        let hash = leaf.hash();
        store.logs.commit_mirror(&LOG, LeafIndex(0), &[Entry::bare(leaf)], None, &[]).unwrap();
        // What another thread sees between the commit and the update of the cache.
        store.logs.cache_edge_tiles(store.logs.log_number(&LOG).unwrap(), EdgeTiles::default());

        let index = store.logs.index_of(&LOG, &hash).unwrap().unwrap();
        assert_eq!(store.logs.entry(&LOG, index).unwrap().leaf.hash(), hash);
        let beyond = store.logs.entry(&LOG, LeafIndex(1));
        assert!(matches!(beyond, Err(StoreError::OutOfRange { size: TreeSize(1), .. })));
    }
}
