//! Leaves with their headers on disk: bundles of 256, single rows while a bundle is not full, and gaps after damage.

use std::ops::Range;

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{LEAF_BYTES, Leaf};

use super::tree::BUNDLE_LEAVES;
use crate::db::Batch;
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};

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
