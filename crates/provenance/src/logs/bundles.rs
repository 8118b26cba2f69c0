//! Leaves with their headers on disk, and the indexes that find them: bundles of 256, single rows while a bundle is not full,
//! and gaps after damage.
//!
//! Index keys hold only a prefix of the digest, so each match is checked against the leaf.

use std::ops::Range;

use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, NodeHash};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{LEAF_BYTES, Leaf};

use super::tree::BUNDLE_LEAVES;
use crate::db::{Batch, Db};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::logs::tree::read_hashes_from_tiles;
use crate::schema::{Cf, DIGEST_PREFIX_BYTES, Key, LogNumber, parse_trailing_number};

impl Logs {
    /// Appends entries (leaves) to the log `number`, from index `first` on.
    ///
    /// To save database rows, each complete bundle of 256 leaves is stored as one. The leaves after the last
    /// complete bundle, the tail, have one row each. A log of 600 leaves thus has two bundles and a tail of 88
    /// rows.
    pub(crate) fn append_leaf_rows(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        first: u64,
        entries: &[&Entry],
    ) -> Result<()> {
        // Round down to the start of the bundle that is still open.
        let bundle_start = first - first % BUNDLE_LEAVES;
        let end = first + entries.len() as u64;
        let rows = entries.iter().map(|entry| encode_leaf_row(&entry.leaf, entry.header.as_deref()));

        // If the open bundle does not become full, the leaves only extend the tail of single rows.
        if end - bundle_start < BUNDLE_LEAVES {
            put_unbundled_leaf_rows(batch, number, first, rows);
            return Ok(());
        }

        // Otherwise remove the tail's rows, and start the bundle with them.
        let mut bundle = self.take_unbundled_leaf_rows(batch, number, bundle_start..first)?;
        for (index, row) in (first..).zip(rows) {
            bundle.push(row);

            // This leaf completes a bundle: write it, and begin the next.
            if (index + 1) % BUNDLE_LEAVES == 0 {
                let key = Key::from_log(number).append_number(index / BUNDLE_LEAVES);
                batch.put(Cf::Bundle, key, encode_bundle(&bundle));
                bundle.clear();
            }
        }

        // The leaves that fill no bundle are the new tail.
        let rest_start = end - bundle.len() as u64;
        put_unbundled_leaf_rows(batch, number, rest_start, bundle);
        Ok(())
    }

    /// Returns the single rows of the leaves in `range`, and deletes them. Fails if one is missing.
    fn take_unbundled_leaf_rows(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        range: Range<u64>,
    ) -> Result<Vec<Vec<u8>>> {
        let rows = self.read_unbundled_leaf_rows(number, range.clone())?;
        if rows.len() as u64 != range.end - range.start {
            return Err(StoreError::Inconsistent { what: "tail" });
        }

        for index in range {
            batch.delete(Cf::Tail, Key::from_leaf(number, LeafIndex(index)));
        }
        Ok(rows)
    }

    /// Deletes a range at the end of the log. The remaining rows of a partly deleted bundle move to the tail.
    pub(crate) fn truncate_bundles(&self, batch: &mut Batch<'_>, number: LogNumber, range: Range<u64>) -> Result<()> {
        let bundle = range.start / BUNDLE_LEAVES;
        let full_bundles = range.end / BUNDLE_LEAVES;
        if bundle < full_bundles {
            let first = bundle * BUNDLE_LEAVES;
            for (index, row) in (first..).zip(self.read_leaf_rows(number, first..range.start)?) {
                batch.put(Cf::Tail, Key::from_leaf(number, LeafIndex(index)), row.to_bytes());
            }
        }

        for gone in bundle..full_bundles {
            batch.delete(Cf::Bundle, Key::from_log(number).append_number(gone));
            batch.delete(Cf::Gap, Key::from_log(number).append_number(gone));
        }
        for index in range.start.max(full_bundles * BUNDLE_LEAVES)..range.end {
            batch.delete(Cf::Tail, Key::from_leaf(number, LeafIndex(index)));
        }
        Ok(())
    }

    /// Reads a range of entries (leaves) of the log `number`, each with the header of its encrypted content, if
    /// any.
    ///
    /// Leaves are stored in bundles of 256 to a database row, and the range must lie within one bundle. Returns all
    /// of the range or an error, never a part.
    pub(crate) fn read_leaf_rows(&self, number: LogNumber, range: Range<u64>) -> Result<Vec<StoredRow>> {
        // The quotient selects the bundle, and the remainder is the position within it.
        let key = Key::from_log(number).append_number(range.start / BUNDLE_LEAVES);
        let count = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let parse_bundle = |bundle: &[u8]| decode_bundle(bundle, range.start % BUNDLE_LEAVES, count);

        // A bundle that is not full yet is stored as single rows, the tail.
        let mut rows = match self.db.with_borrowed_value(Cf::Bundle, &key, parse_bundle)? {
            Some(rows) => rows?,
            None => self.read_and_parse_tail(number, range.clone())?,
        };

        if rows.len() < count
            && let Some(bundle) = self.db.get(Cf::Bundle, &key)?
        {
            // A concurrent append filled the bundle and deleted the tail between our two reads.
            rows = parse_bundle(&bundle)?;
        }

        if rows.len() == count {
            return Ok(rows);
        }

        // Leaves are missing. Either a repair has marked the bundle as being fetched again, or this is new damage.
        if self.db.contains(Cf::Gap, &key)? {
            return Err(StoreError::Gap { first: LeafIndex(range.start), end: LeafIndex(range.end) });
        }
        Err(StoreError::Inconsistent { what: "bundle" })
    }

    /// Reads and parses the leaves in `range` that are stored as single rows.
    fn read_and_parse_tail(&self, number: LogNumber, range: Range<u64>) -> Result<Vec<StoredRow>> {
        self.read_unbundled_leaf_rows(number, range)?.iter().map(|row| StoredRow::parse(row)).collect()
    }

    fn read_unbundled_leaf_rows(&self, number: LogNumber, range: Range<u64>) -> Result<Vec<Vec<u8>>> {
        let prefix = Key::from_log(number);
        let start = Key::from_leaf(number, LeafIndex(range.start));
        let mut out = Vec::new();
        for row in self.db.scan(Cf::Tail, prefix.as_ref(), Some(start.as_ref())) {
            let (key, value) = row?;
            let expected = range.start + out.len() as u64;
            if expected >= range.end || parse_trailing_number(&key) != Some(expected) {
                break;
            }
            out.push(value.into_vec());
        }
        Ok(out)
    }

    /// Builds an entry from a stored leaf by loading its public commitment opening, which is stored separately.
    pub(crate) fn load_entry_with_opening(&self, number: LogNumber, index: LeafIndex, row: StoredRow) -> Result<Entry> {
        let opening = if row.leaf.kind.opening_is_public() {
            let opening = self.db.get_row(Cf::Opening, Key::from_leaf(number, index))?;
            // Public commitment openings are never erased, so a missing one means disk damage.
            Some(opening.ok_or(StoreError::Gap { first: index, end: LeafIndex(index.0 + 1) })?)
        } else {
            None
        };
        Ok(Entry { leaf: row.leaf, header: row.header, opening })
    }

    /// The log and leaf range of each lost bundle that must be fetched again.
    pub fn gaps(&self) -> Result<Vec<(LogId, Range<u64>)>> {
        let mut gaps = Vec::new();
        for row in self.db.scan(Cf::Gap, &[], None) {
            let (key, _) = row?;
            let number = key.first_chunk::<4>().map(|bytes| LogNumber(u32::from_be_bytes(*bytes)));
            let log = number.and_then(|number| Some((number, self.find_log_id(number)?)));
            let (Some((number, id)), Some(bundle)) = (log, parse_trailing_number(&key)) else {
                return Err(StoreError::Inconsistent { what: "gap" });
            };
            let first = bundle * BUNDLE_LEAVES;
            gaps.push((id, first..self.load_edges(number)?.size().0.min(first + BUNDLE_LEAVES)));
        }
        Ok(gaps)
    }

    /// Fills a whole gap with entries that the caller has checked against their leaves. The leaves must match the stored tree,
    /// which was verified against a signed head when the gap was found.
    ///
    /// # Errors
    /// [`StoreError::Refilled`] if the leaves or range do not match.
    pub fn fill_gap(&self, log: &LogId, range: Range<u64>, entries: &[Entry]) -> Result<()> {
        let _commit = self.db.lock_commit();
        let number = self.log_number(log)?;
        let hashes: Vec<_> = entries.iter().map(|entry| entry.leaf.hash()).collect();
        if read_hashes_from_tiles(&self.db, number, &range).is_none_or(|known| known != hashes) {
            return Err(StoreError::Refilled { first: LeafIndex(range.start) });
        }

        let rows: Vec<&Entry> = entries.iter().collect();
        let mut batch = self.db.new_batch();
        Self::put_indexes_and_openings(&mut batch, number, range.start, &rows, &hashes);
        self.append_leaf_rows(&mut batch, number, range.start, &rows)?;
        batch.delete(Cf::Gap, Key::from_log(number).append_number(range.start / BUNDLE_LEAVES));
        batch.commit()
    }

    /// The index of the first leaf with this hash.
    pub fn index_of(&self, id: &LogId, leaf: &NodeHash) -> Result<Option<LeafIndex>> {
        let number = self.log_number(id)?;
        for row in
            self.db.scan(Cf::LeafByHash, Key::from_log(number).append(digest_prefix(leaf.as_bytes())).as_ref(), None)
        {
            let index = parse_trailing_number(&row?.0).ok_or(StoreError::Inconsistent { what: "leaf index" })?;
            let found = self.read_leaf_rows(number, index..index + 1)?;
            if found.first().is_some_and(|row| row.leaf.hash() == *leaf) {
                return Ok(Some(LeafIndex(index)));
            }
        }
        Ok(None)
    }

    /// Which leaf an envelope header belongs to.
    pub fn locate_header(&self, header: &HeaderDigest) -> Result<Option<(LogId, LeafIndex)>> {
        for row in self.db.scan(Cf::LeafByHeader, digest_prefix(header.as_bytes()), None) {
            let (key, _) = row?;
            let inconsistent = StoreError::Inconsistent { what: "header index" };
            let (Some(log), Some(index)) = (parse_log_number(&key), parse_trailing_number(&key)) else {
                return Err(inconsistent);
            };
            let log = LogNumber(u32::from_be_bytes(log));
            let found = self.read_leaf_rows(log, index..index + 1)?;
            if found.first().is_some_and(|row| row.leaf.binding.0 == header.0) {
                return Ok(Some((self.find_log_id(log).ok_or(inconsistent)?, LeafIndex(index))));
            }
        }
        Ok(None)
    }

    /// Removes a leaf from the hash index and, if present, the header index.
    pub(crate) fn delete_indexes(batch: &mut Batch<'_>, log: LogNumber, index: LeafIndex, leaf: &Leaf) {
        batch.delete(Cf::LeafByHash, hash_index_key(log, leaf.hash().as_bytes(), index));
        batch.delete(Cf::LeafByHeader, header_index_key(leaf.binding.as_bytes(), log, index));
    }

    pub(crate) fn put_indexes(
        batch: &mut Batch<'_>,
        log: LogNumber,
        index: LeafIndex,
        hash: &NodeHash,
        header: Option<&[u8]>,
    ) {
        batch.put(Cf::LeafByHash, hash_index_key(log, hash.as_bytes(), index), []);
        if let Some(header) = header {
            batch.put(Cf::LeafByHeader, header_index_key(header, log, index), []);
        }
    }
}

/// Writes one row per leaf, beginning at index `first`.
fn put_unbundled_leaf_rows(
    batch: &mut Batch<'_>,
    number: LogNumber,
    first: u64,
    rows: impl IntoIterator<Item = Vec<u8>>,
) {
    for (index, row) in (first..).zip(rows) {
        batch.put(Cf::Tail, Key::from_leaf(number, LeafIndex(index)), row);
    }
}

/// A leaf with the header that it announces.
pub(crate) struct StoredRow {
    pub(crate) leaf: Leaf,
    pub(crate) header: Option<Vec<u8>>,
}

impl StoredRow {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        encode_leaf_row(&self.leaf, self.header.as_deref())
    }

    fn parse(row: &[u8]) -> Result<Self> {
        let inconsistent = || StoreError::Inconsistent { what: "entry" };
        let (leaf, header) = row.split_at_checked(LEAF_BYTES).ok_or_else(inconsistent)?;
        let leaf = Leaf::from_bytes(leaf).map_err(|_| inconsistent())?;
        Ok(Self { leaf, header: (!header.is_empty()).then(|| header.to_vec()) })
    }
}

/// Leaf, then the header's wire form if there is one.
fn encode_leaf_row(leaf: &Leaf, header: Option<&[u8]>) -> Vec<u8> {
    [leaf.to_bytes().as_slice(), header.unwrap_or_default()].concat()
}

/// u16 length in front of each row, as in C2SP entry bundles.
fn encode_bundle(rows: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::new();
    for row in rows {
        let len = u16::try_from(row.len()).expect("a leaf and its header are below 1 KiB");
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(row);
    }
    out
}

/// Parses up to `count` rows of a bundle, starting at row `position`. Returns fewer if the bundle is truncated.
fn decode_bundle(bundle: &[u8], position: u64, count: usize) -> Result<Vec<StoredRow>> {
    let mut rest = bundle;
    let rows = std::iter::from_fn(|| {
        let (len, after) = rest.split_first_chunk::<2>()?;
        let (row, after) = after.split_at_checked(usize::from(u16::from_be_bytes(*len)))?;
        rest = after;
        Some(row)
    });
    rows.skip(usize::try_from(position).unwrap_or(usize::MAX)).take(count).map(StoredRow::parse).collect()
}

/// Key length in both leaf indexes: digest prefix, log number and leaf index.
const INDEX_KEY_BYTES: usize = DIGEST_PREFIX_BYTES + 4 + 8;

pub(crate) fn hash_index_key(log: LogNumber, hash: &[u8], index: LeafIndex) -> Key {
    Key::from_log(log).append(digest_prefix(hash)).append_number(index.0)
}

pub(crate) fn header_index_key(header: &[u8], log: LogNumber, index: LeafIndex) -> Key {
    Key::from_bytes(digest_prefix(header)).append(Key::from_leaf(log, index).as_ref())
}

/// The local number of the log in a key of the header index.
pub(crate) fn parse_log_number(key: &[u8]) -> Option<[u8; 4]> {
    key.get(DIGEST_PREFIX_BYTES..).and_then(|rest| rest.first_chunk::<4>()).copied()
}

fn digest_prefix(digest: &[u8]) -> &[u8] {
    digest.get(..DIGEST_PREFIX_BYTES).unwrap_or(digest)
}

/// Upgrades the two indexes that find a log entry by its hash and by its header's hash, from schema version 1.
///
/// The old keys held whole digests. The new ones hold only a prefix, which saves space. It is safe to run this
/// again after an interruption.
pub(crate) fn shorten_index_keys(db: &Db) -> Result<()> {
    let inconsistent = || StoreError::Inconsistent { what: "index of schema version 1" };
    let mut batch = db.new_batch();
    for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
        for row in db.scan(cf, &[], None) {
            let (key, value) = row?;

            // A key of the new length was already converted, by a run that was interrupted.
            if key.len() == INDEX_KEY_BYTES {
                continue;
            }

            // Replace the row within one batch. The new key includes the entry's position, so its value is empty.
            let short_key = convert_old_index_row(cf, &key, &value).ok_or_else(inconsistent)?;
            batch.delete(cf, &key);
            batch.put(cf, short_key, []);

            batch.commit_if_full()?;
        }
    }
    batch.commit()
}

/// Returns the current key for an index row of schema 1; `None` if the row is malformed.
fn convert_old_index_row(cf: Cf, key: &[u8], value: &[u8]) -> Option<Key> {
    let index = LeafIndex(parse_trailing_number(value)?);

    // The old hash index has the log's number in its keys, and the old header index in its values.
    if cf == Cf::LeafByHash {
        let (log, hash) = key.split_first_chunk()?;
        Some(hash_index_key(LogNumber(u32::from_be_bytes(*log)), hash, index))
    } else {
        let log = value.first_chunk()?;
        Some(header_index_key(key, LogNumber(u32::from_be_bytes(*log)), index))
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Binding, Commitment, UnixSeconds};
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{LeafFlags, LeafKind};

    use super::*;
    use crate::db::StoreOptions;
    use crate::store::Store;

    const LOG: LogId = LogId([2; 32]);

    fn entry(n: u8) -> Entry {
        let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
        let commitment = Commitment([n; 32]);
        let binding = Binding([n; 32]);
        let leaf = Leaf { kind: LeafKind::Publish, flags, time: UnixSeconds(1), commitment, binding };
        Entry { leaf, header: Some(vec![n; 20]), opening: None }
    }

    /// Rewrites half of the rows in the format of schema 1, as an interrupted migration leaves them.
    fn back_to_version_1(store: &Store) {
        let mut batch = store.db.new_batch();
        for n in (0..200).step_by(2) {
            let log = LogNumber(0);
            let index = LeafIndex(u64::from(n));
            let leaf = entry(n).leaf;
            batch.delete(Cf::LeafByHash, hash_index_key(log, leaf.hash().as_bytes(), index));
            batch.delete(Cf::LeafByHeader, header_index_key(&leaf.binding.0, log, index));
            batch.put(Cf::LeafByHash, Key::from_log(log).append(leaf.hash().as_bytes()), index.0.to_be_bytes());
            batch.put(Cf::LeafByHeader, leaf.binding, Key::from_leaf(log, index));
        }
        batch.put(Cf::Meta, "schema", 1u32.to_be_bytes());
        batch.commit().unwrap();
    }

    #[test]
    fn a_database_of_schema_version_1_is_migrated_when_it_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::create(dir.path(), &StoreOptions::default()).unwrap();
        store.logs.register_log(&LOG, "lu.example/prov/1", b"m").unwrap();
        let entries: Vec<Entry> = (0..200).map(entry).collect();
        store.logs.commit_mirror(&LOG, LeafIndex(0), &entries, None, &[]).unwrap();
        back_to_version_1(&store);
        drop(store);
        let store = Store::open(dir.path(), &StoreOptions::default()).unwrap();
        for (n, entry) in (0..).zip(&entries) {
            assert_eq!(store.logs.index_of(&LOG, &entry.leaf.hash()).unwrap(), Some(LeafIndex(n)));
            let header = HeaderDigest(entry.leaf.binding.0);
            assert_eq!(store.logs.locate_header(&header).unwrap(), Some((LOG, LeafIndex(n))));
        }
        for cf in [Cf::LeafByHash, Cf::LeafByHeader] {
            let lengths: Vec<usize> = store.db.scan(cf, &[], None).map(|row| row.unwrap().0.len()).collect();
            assert_eq!(lengths, [INDEX_KEY_BYTES; 200], "{cf:?}");
        }
        assert_eq!(store.db.get(Cf::Meta, "schema").unwrap(), Some(crate::SCHEMA_VERSION.to_be_bytes().to_vec()));
    }
}
