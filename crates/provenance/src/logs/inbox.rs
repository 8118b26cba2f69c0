//! The inbox: mirrored leaves that are not processed yet.
//!
//! A new leaf is one bit in the bitmap of its bundle. Only a leaf that has to wait gets a row, which overrides its bit.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::Peekable;

use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use minicbor::{Decode, Encode};

use super::tree::BUNDLE_LEAVES;
use crate::db::{Batch, Db, Row, decode_row};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};

/// The key byte after the log number that marks a bitmap. In a leaf's key that byte is 0, the top byte of its index.
const BITMAPS: u8 = 0xff;
/// The entry that a set bit represents.
const NEW: InboxEntry = InboxEntry::new(InboxWaitReason::Envelope);

type Bitmap = [u8; BUNDLE_LEAVES as usize / 8];

/// What a mirrored leaf still needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum InboxWaitReason {
    /// The envelope's bytes.
    #[n(0)]
    Envelope,
    /// The group (audience) key that decrypts the envelope, or the log entry that grants it.
    #[n(1)]
    Key,
    /// Decryption and the ingress policy decision.
    #[n(2)]
    Opening,
}

/// The state of an unprocessed leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct InboxEntry {
    /// What the leaf is waiting for.
    #[n(0)]
    pub awaits: InboxWaitReason,
    /// Attempts so far.
    #[n(1)]
    pub attempts: u32,
    /// When to try again.
    #[n(2)]
    pub next_try: UnixSeconds,
}

impl InboxEntry {
    /// The entry for a newly received leaf.
    pub const fn new(awaits: InboxWaitReason) -> Self {
        Self { awaits, attempts: 0, next_try: UnixSeconds(0) }
    }
}

/// Adds leaves that have just been mirrored. The caller holds the commit lock.
pub(crate) fn add_mirrored_leaves(batch: &mut Batch<'_>, log: LogNumber, indexes: &[LeafIndex]) -> Result<()> {
    set_or_clear_bits(batch, indexes.iter().map(|index| (log, *index)), true)
}

/// Puts a leaf, given by its key, back into the inbox, so that its envelope is processed again.
pub(crate) fn requeue(batch: &mut Batch<'_>, leaf: impl AsRef<[u8]>) {
    batch.put_row(Cf::Inbox, leaf, &NEW);
}

/// Removes leaves from the inbox. Call at most once per batch, with the commit lock held.
pub(crate) fn remove(batch: &mut Batch<'_>, leaves: &[(LogNumber, LeafIndex)]) -> Result<()> {
    let keys: Vec<Key> = leaves.iter().map(|(log, index)| Key::from_leaf(*log, *index)).collect();
    // Only delete rows that exist, because tombstones slow down every inbox scan.
    for (key, row) in keys.iter().zip(batch.db().get_many(Cf::Inbox, &keys)?) {
        if row.is_some() {
            batch.delete(Cf::Inbox, key);
        }
    }
    set_or_clear_bits(batch, leaves.iter().copied(), false)
}

pub(crate) fn get(db: &Db, log: LogNumber, index: LeafIndex) -> Result<Option<InboxEntry>> {
    match db.get_row(Cf::Inbox, Key::from_leaf(log, index))? {
        None => Ok(is_leaf_bit_set(&read_bitmap(db, &bitmap_key(log, index))?, index).then_some(NEW)),
        entry => Ok(entry),
    }
}

/// Iterates over a log's unprocessed leaves, by ascending index.
pub(crate) fn scan(db: &Db, log: LogNumber) -> impl Iterator<Item = Result<(LeafIndex, InboxEntry)>> {
    let rows = db.scan(Cf::Inbox, Key::from_log(log).append_byte(0).as_ref(), None);
    let mut rows = rows.map(|row| row.and_then(parse_row)).peekable();
    let bitmaps = db.scan(Cf::Inbox, Key::from_log(log).append_byte(BITMAPS).as_ref(), None);
    let expand = |row: Result<Row>| match row.and_then(parse_bitmap) {
        Ok(indexes) => indexes.into_iter().map(|index| Ok((index, NEW))).collect(),
        Err(error) => vec![Err(error)],
    };
    let mut new = bitmaps.flat_map(expand).peekable();

    std::iter::from_fn(move || take_lowest_leaf(&mut rows, &mut new))
}

/// Takes the next leaf of two ascending sequences. A leaf's row overrides its bit.
fn take_lowest_leaf(
    rows: &mut Peekable<impl Iterator<Item = Result<(LeafIndex, InboxEntry)>>>,
    bits: &mut Peekable<impl Iterator<Item = Result<(LeafIndex, InboxEntry)>>>,
) -> Option<Result<(LeafIndex, InboxEntry)>> {
    match (rows.peek(), bits.peek()) {
        (Some(Ok((row, _))), Some(Ok((bit, _)))) => match row.cmp(bit) {
            Ordering::Less => rows.next(),
            Ordering::Greater => bits.next(),
            Ordering::Equal => bits.next().and(rows.next()),
        },
        (None, _) | (_, Some(Err(_))) => bits.next(),
        _ => rows.next(),
    }
}

/// Key of the bitmap that has a leaf's bit.
pub(crate) fn bitmap_key(log: LogNumber, index: LeafIndex) -> Key {
    Key::from_log(log).append_byte(BITMAPS).append_number(index.0 / BUNDLE_LEAVES)
}

/// Marks the log entries `leaves` as waiting to be processed if `value` is true, and removes the mark otherwise.
///
/// The inbox lists the entries of other hubs' logs that we have copied but not yet processed. To keep a large
/// backlog cheap, a new entry is only one bit in a bitmap.
fn set_or_clear_bits(
    batch: &mut Batch<'_>,
    leaves: impl Iterator<Item = (LogNumber, LeafIndex)>,
    value: bool,
) -> Result<()> {
    for ((log, first), mask) in build_leaf_bitmap_masks(leaves) {
        let key = bitmap_key(log, LeafIndex(first));
        let before = read_bitmap(batch.db(), &key)?;
        let mut after = before;
        after.iter_mut().zip(mask).for_each(|(byte, mask)| *byte = if value { *byte | mask } else { *byte & !mask });

        // Write only what has changed. A missing row reads as all zeros, so an empty bitmap is deleted.
        match after {
            _ if after == before => {}
            _ if after == Bitmap::default() => batch.delete(Cf::Inbox, key),
            _ => batch.put(Cf::Inbox, key, after),
        }
    }
    Ok(())
}

/// Collects the bits of `leaves` in one mask for each bitmap row, so that the row is read and written only once. A
/// row covers 256 consecutive entries of one log, and its mask is keyed by the first of them.
fn build_leaf_bitmap_masks(leaves: impl Iterator<Item = (LogNumber, LeafIndex)>) -> BTreeMap<(LogNumber, u64), Bitmap> {
    let mut masks = BTreeMap::<(LogNumber, u64), Bitmap>::new();
    for (log, index) in leaves {
        let (byte, bit) = bit_position(index);
        let mask = masks.entry((log, index.0 - index.0 % BUNDLE_LEAVES)).or_default();
        if let Some(byte) = mask.get_mut(byte) {
            *byte |= bit;
        }
    }
    masks
}

fn read_bitmap(db: &Db, key: &Key) -> Result<Bitmap> {
    let Some(bytes) = db.get(Cf::Inbox, key)? else { return Ok(Bitmap::default()) };
    bytes.try_into().map_err(|_| inconsistent_error())
}

fn parse_row((key, value): Row) -> Result<(LeafIndex, InboxEntry)> {
    Ok((LeafIndex(parse_trailing_number(&key).ok_or_else(inconsistent_error)?), decode_row(Cf::Inbox, &value)?))
}

fn parse_bitmap((key, value): Row) -> Result<Vec<LeafIndex>> {
    let bitmap = Bitmap::try_from(&*value).map_err(|_| inconsistent_error())?;
    let first = parse_trailing_number(&key)
        .and_then(|bundle| bundle.checked_mul(BUNDLE_LEAVES))
        .ok_or_else(inconsistent_error)?;
    Ok((0..BUNDLE_LEAVES)
        .map(|offset| LeafIndex(first + offset))
        .filter(|index| is_leaf_bit_set(&bitmap, *index))
        .collect())
}

fn is_leaf_bit_set(bitmap: &Bitmap, index: LeafIndex) -> bool {
    let (byte, bit) = bit_position(index);
    bitmap.get(byte).is_some_and(|byte| byte & bit != 0)
}

const fn bit_position(index: LeafIndex) -> (usize, u8) {
    ((index.0 % BUNDLE_LEAVES / 8) as usize, 1 << (index.0 % 8))
}

const fn inconsistent_error() -> StoreError {
    StoreError::Inconsistent { what: "inbox" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{LOG, open};
    use crate::reception::ProcessedLeaf;

    #[test]
    fn rows_override_bits_and_removal_clears_both() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        for indexes in [[1, 255, 256], [257, 600, 601]] {
            let mut batch = store.db.new_batch();
            add_mirrored_leaves(&mut batch, LogNumber(0), &indexes.map(LeafIndex)).unwrap();
            batch.commit().unwrap();
        }
        let stored_rows = || store.db.scan(Cf::Inbox, &[], None).count();
        assert_eq!(stored_rows(), 3);
        // Leaf 7 has only a row, like all leaves of schema 6.
        let later = InboxEntry { awaits: InboxWaitReason::Key, attempts: 1, next_try: UnixSeconds(9) };
        store.queues.put_inbox(&[(LOG, LeafIndex(7), later), (LOG, LeafIndex(256), later)]).unwrap();
        let due = |now| {
            let due = store.queues.due_inbox(UnixSeconds(now), 99).unwrap();
            due.into_iter().map(|(_, index, _)| index.0).collect::<Vec<_>>()
        };
        assert_eq!((due(0), due(9)), (vec![1, 255, 257, 600, 601], vec![1, 7, 255, 256, 257, 600, 601]));
        let entry = |index| store.queues.inbox_entry(&LOG, LeafIndex(index)).unwrap();
        assert_eq!([255, 256, 258].map(entry), [Some(NEW), Some(later), None]);

        let done = |index| ProcessedLeaf::nothing(LOG, LeafIndex(index));
        let waits = |index| ProcessedLeaf { awaits: Some(later), ..done(index) };
        // The last reception of a leaf counts.
        store.receive(vec![done(7), done(256), waits(1), done(1), done(600), waits(600), done(601)]).unwrap();
        assert_eq!((due(0), due(9)), (vec![255, 257], vec![255, 257, 600]));
        [255, 257, 600].into_iter().for_each(|index| store.queues.remove_inbox(&LOG, LeafIndex(index)).unwrap());
        assert_eq!(stored_rows(), 0);
    }
}
