//! The change feed: one row for each version that is stored, withdrawn or erased, in commit order. Rows never change.

use aws_lc_rs::{constant_time, hmac};
use cresset_protocol::ids::UnixSeconds;
use data_encoding::HEXLOWER;

use crate::catalog::Catalog;
use crate::db::{Batch, Db, Position, Row, decode_row};
use crate::error::{Result, StoreError};
use crate::record::{ObjectRecord, ObjectStatus};
use crate::schema::{Cf, Key, last_number};

/// Text of [`Cursor::START`].
const START: &str = "start";
const TAG_BYTES: usize = 16;
/// Records that one read fetches.
const RECORDS_AT_ONCE: usize = 256;

/// A position in the feed. It counts all changes, so only its encrypted form ([`Catalog::encode_cursor`]) may reach a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(u64);

impl Cursor {
    /// Before the first change.
    pub const START: Self = Self(0);
}

/// What happened to a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// It was published here or admitted.
    Stored = 0,
    /// It is no longer served.
    Withdrawn = 1,
    /// Its content was destroyed.
    Erased = 2,
}

impl ChangeKind {
    /// The change that leads to a record's state. Versions that wait for review, or were dropped there, are not in the feed.
    pub(crate) fn of(record: &ObjectRecord) -> Option<Self> {
        match record.standing {
            ObjectStatus::Own | ObjectStatus::Admitted => Some(Self::Stored),
            ObjectStatus::Withdrawn if record.data_key.is_some() => Some(Self::Withdrawn),
            ObjectStatus::Withdrawn => Some(Self::Erased),
            ObjectStatus::Held | ObjectStatus::Dropped => None,
        }
    }
}

/// One row of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The position just after it.
    pub cursor: Cursor,
    /// What happened.
    pub kind: ChangeKind,
    /// The version as it is now, which later changes may have affected.
    pub record: ObjectRecord,
}

/// A part of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// Where to continue.
    pub next: Cursor,
    /// Whether there is more.
    pub more: bool,
}

/// Appends a change. The caller holds the commit lock until the batch is committed.
pub(crate) fn append(batch: &mut Batch<'_>, kind: ChangeKind, key: &Key, stored: UnixSeconds) -> Result<()> {
    let last = batch.last_change.map_or_else(|| head(batch.db()), Ok)?;
    let next = Position { number: last.number + 1, time: last.time.max(stored.0) };
    let row = Key::bytes(&[kind as u8]).then_number(next.time).then(key.as_ref());
    batch.put(Cf::Change, Key::number(next.number), row);
    batch.last_change = Some(next);
    Ok(())
}

fn head(db: &Db) -> Result<Position> {
    let last = db.scan_back(Cf::Change, &[], None).next().transpose()?;
    last.map_or(Ok(Position::default()), |row| Ok(parse(&row)?.0))
}

/// Position, kind and object key.
fn parse((key, value): &Row) -> Result<(Position, ChangeKind, &[u8])> {
    let kinds = [ChangeKind::Stored, ChangeKind::Withdrawn, ChangeKind::Erased];
    let parsed = value.split_first().and_then(|(kind, rest)| {
        let (time, object) = rest.split_first_chunk()?;
        let position = Position { number: last_number(key)?, time: u64::from_be_bytes(*time) };
        Some((position, *kinds.get(usize::from(*kind))?, object))
    });
    parsed.ok_or(StoreError::Inconsistent { what: "change" })
}

impl Catalog {
    /// Up to `limit` changes after a position, oldest first.
    ///
    /// # Errors
    /// The database's.
    pub fn changes(&self, after: Cursor, limit: usize) -> Result<Page<Change>> {
        let rows = self.db.scan(Cf::Change, &[], Some(Key::number(after.0.saturating_add(1)).as_ref()));
        self.page(rows, after, limit, Cursor)
    }

    /// Up to `limit` changes before a position, newest first.
    ///
    /// # Errors
    /// The database's.
    pub fn changes_before(&self, before: Cursor, limit: usize) -> Result<Page<Change>> {
        let rows = self.db.scan_back(Cf::Change, &[], Some(Key::number(before.0).as_ref()));
        self.page(rows, before, limit, |number| Cursor(number.saturating_sub(1)))
    }

    fn page(
        &self,
        rows: impl Iterator<Item = Result<Row>>,
        mut next: Cursor,
        limit: usize,
        continue_at: fn(u64) -> Cursor,
    ) -> Result<Page<Change>> {
        let (mut rows, mut items) = (rows.fuse(), Vec::new());
        while items.len() < limit {
            let chunk = rows.by_ref().take(RECORDS_AT_ONCE.min(limit - items.len())).collect::<Result<Vec<_>>>()?;
            if chunk.is_empty() {
                break;
            }
            self.count_catalog_rows(chunk.len());
            let changes = chunk.iter().map(parse).collect::<Result<Vec<_>>>()?;
            let records = self.db.get_many(Cf::Object, &Vec::from_iter(changes.iter().map(|(.., key)| *key)))?;
            let decoded = records.iter().flatten().map(|record| decode_row(Cf::Object, record));
            let mut decoded = self.as_they_count(decoded.collect::<Result<_>>()?)?.into_iter();
            for ((position, kind, _), record) in changes.into_iter().zip(records) {
                // A version that moved to another leaf has a later row.
                let record = record.and_then(|_| decoded.next());
                items.extend(record.map(|record| Change { cursor: Cursor(position.number), kind, record }));
                next = continue_at(position.number);
            }
        }
        let more = items.len() == limit && rows.next().transpose()?.is_some();
        Ok(Page { items, next, more })
    }

    /// The position after the newest change.
    ///
    /// # Errors
    /// The database's.
    pub fn changes_head(&self) -> Result<Cursor> {
        Ok(Cursor(head(&self.db)?.number))
    }

    /// The last position that precedes every version stored at or after a time.
    ///
    /// # Errors
    /// The database's.
    pub fn cursor_at(&self, time: UnixSeconds) -> Result<Cursor> {
        let (mut low, mut high) = (0, head(&self.db)?.number);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            let row = self.db.scan(Cf::Change, &[], Some(Key::number(middle).as_ref())).next().transpose()?;
            match row.as_ref().map(parse).transpose()? {
                Some((position, ..)) if position.time < time.0 => low = middle,
                _ => high = middle - 1,
            }
        }
        Ok(Cursor(low))
    }

    /// Calls `listener` after each commit that adds to the feed. Only the first listener is kept.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.db.change_listener.set(Box::new(listener));
    }

    /// A cursor for clients: encrypted with a synthetic IV, so the same position gives the same text and reveals nothing else.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] without data keys, the database's.
    pub fn encode_cursor(&self, cursor: Cursor) -> Result<String> {
        if cursor == Cursor::START {
            return Ok(START.to_owned());
        }
        let tag = self.cursor_tag(cursor)?;
        let masked = cursor.0 ^ u64::from_be_bytes(self.cursor_mac(&[b"mask", &tag])?);
        Ok(HEXLOWER.encode(&[tag.as_slice(), &masked.to_be_bytes()].concat()))
    }

    /// Reads what [`Catalog::encode_cursor`] made. `None` for any other text, and for a position that a restore or repair replaced.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] without data keys, the database's.
    pub fn decode_cursor(&self, text: &str) -> Result<Option<Cursor>> {
        if text == START {
            return Ok(Some(Cursor::START));
        }
        let bytes = HEXLOWER.decode(text.as_bytes()).unwrap_or_default();
        let Some((tag, masked)) = bytes.split_first_chunk::<TAG_BYTES>() else { return Ok(None) };
        let Ok(masked) = masked.try_into().map(u64::from_be_bytes) else { return Ok(None) };
        let cursor = Cursor(masked ^ u64::from_be_bytes(self.cursor_mac(&[b"mask", tag])?));
        Ok(constant_time::verify_slices_are_equal(tag, &self.cursor_tag(cursor)?).is_ok().then_some(cursor))
    }

    /// Covers the row: after a restore the same number names another change, and a client would skip some without noticing.
    fn cursor_tag(&self, cursor: Cursor) -> Result<[u8; TAG_BYTES]> {
        let row = self.db.get(Cf::Change, Key::number(cursor.0))?.unwrap_or_default();
        self.cursor_mac(&[b"tag", &cursor.0.to_be_bytes(), &row])
    }

    fn cursor_mac<const N: usize>(&self, parts: &[&[u8]]) -> Result<[u8; N]> {
        let mac = hmac::sign(&self.keys.data_keys()?.derived.cursor, &parts.concat());
        mac.as_ref().first_chunk().copied().ok_or(StoreError::Inconsistent { what: "cursor" })
    }
}
