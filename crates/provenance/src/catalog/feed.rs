//! The change feed: one entry for each version that is stored, withdrawn or erased, in commit order. Entries never change.
//!
//! Each row holds consecutive entries, keyed by the number of the last one.
//!
//! A *notice* is an entry that says that a [`VersionFilter`](super::VersionFilter) has set a version aside or brought it back.
//! Only [`Catalog::changes_and_notices`] reports it, so other readers find each version stored once.

use aws_lc_rs::{constant_time, hmac};
use cresset_protocol::ids::{LeafIndex, ObjectUuid, UnixSeconds};
use data_encoding::HEXLOWER;

use crate::catalog::Catalog;
use crate::db::{Batch, ChangePosition, Db, Row, decode_row};
use crate::error::{Result, StoreError};
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus};
use crate::schema::{Cf, Key, parse_trailing_number};

/// Text of [`Cursor::START`].
const START: &str = "start";
const TAG_BYTES: usize = 16;
const RECORDS_AT_ONCE: usize = 256;
/// Size of an encoded feed entry: change kind, time and object key.
const ENTRY_BYTES: usize = 1 + 8 + 36;
/// A row stays below the 2 kB at which PostgreSQL moves a value out of line.
const ROW_ENTRIES_MAX: usize = 40;
/// Set in the leaf index of a notice. No record has such a key, so releases up to 0.4.0 skip the entry.
const NOTICE_FLAG: u64 = 1 << 63;

/// A position in the feed. It counts all changes, so only its encrypted form ([`Catalog::encode_cursor`]) may reach a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(u64);

impl Cursor {
    /// Before the first change.
    pub const START: Self = Self(0);

    /// The number of changes between an earlier position and this one.
    pub fn changes_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// What happened to a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The version was published or admitted by this hub.
    Stored = 0,
    /// The version is no longer served.
    Withdrawn = 1,
    /// The version's content was destroyed.
    Erased = 2,
}

impl ChangeKind {
    /// The change that leads to a record's state. Versions that wait for review, or were dropped there, are not in the feed.
    pub(crate) fn from_record(record: &ObjectRecord) -> Option<Self> {
        match record.standing {
            ObjectStatus::Own | ObjectStatus::Admitted => Some(Self::Stored),
            ObjectStatus::Withdrawn if record.data_key.is_some() => Some(Self::Withdrawn),
            ObjectStatus::Withdrawn => Some(Self::Erased),
            ObjectStatus::Held | ObjectStatus::Dropped => None,
        }
    }
}

/// One entry of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The position just after this change.
    pub cursor: Cursor,
    /// What happened.
    pub kind: ChangeKind,
    /// The version as it is now, which later changes may have affected.
    pub record: ObjectRecord,
}

impl Change {
    /// The record, if this change has stored it.
    pub fn stored_record(&self) -> Option<&ObjectRecord> {
        (self.kind == ChangeKind::Stored).then_some(&self.record)
    }
}

/// A part of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Where to continue.
    pub next: Cursor,
    /// Whether there is more.
    pub more: bool,
}

/// An entry as it is stored, with its number.
struct StoredChange {
    number: u64,
    bytes: [u8; ENTRY_BYTES],
}

impl StoredChange {
    /// Decodes the entries of a row, in order.
    fn decode_all(row: Result<Row>) -> Vec<Result<Self>> {
        let entries = row.and_then(|(key, value)| {
            let (entries, rest) = value.as_chunks::<ENTRY_BYTES>();
            if !rest.is_empty() || entries.is_empty() {
                return Err(INVALID);
            }

            // The key holds the number of the row's last entry.
            let before =
                parse_trailing_number(&key).and_then(|last| last.checked_sub(entries.len() as u64)).ok_or(INVALID)?;
            Ok(entries.iter().zip(before + 1..).map(|(bytes, number)| Ok(Self { number, bytes: *bytes })).collect())
        });
        entries.unwrap_or_else(|error| vec![Err(error)])
    }

    fn kind(&self) -> Result<ChangeKind> {
        let [kind, ..] = self.bytes;
        let kinds = [ChangeKind::Stored, ChangeKind::Withdrawn, ChangeKind::Erased];
        kinds.get(usize::from(kind)).copied().ok_or(INVALID)
    }

    fn time(&self) -> u64 {
        let [_, time @ ..] = &self.bytes;
        time.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// Whether this entry added a copy that `record` has replaced. No entry is older than the copy that it added.
    fn is_superseded_by(&self, record: &ObjectRecord) -> bool {
        matches!(self.kind(), Ok(ChangeKind::Stored)) && self.time() < record.stored.0
    }

    fn is_notice(&self) -> bool {
        parse_trailing_number(&self.bytes).is_some_and(|index| index & NOTICE_FLAG != 0)
    }

    /// Turns a notice into an ordinary entry for its version.
    fn without_notice_flag(mut self) -> Self {
        if let Some(index) = self.bytes.last_chunk_mut::<8>() {
            *index = (u64::from_be_bytes(*index) & !NOTICE_FLAG).to_be_bytes();
        }
        self
    }

    fn object_key(&self) -> &[u8] {
        self.bytes.get(9..).unwrap_or_default()
    }
}

const INVALID: StoreError = StoreError::Inconsistent { what: "change" };

/// Appends changes, each with the time at which its version was stored. The caller holds the commit lock until the batch is committed.
pub(crate) fn append_changes(batch: &mut Batch<'_>, changes: &[(ChangeKind, &Key, UnixSeconds)]) -> Result<()> {
    for run in changes.chunks(ROW_ENTRIES_MAX) {
        let mut last = batch.last_change.map_or_else(|| read_last_change_position(batch.db()), Ok)?;
        let mut row = Key::default();
        for (kind, key, stored) in run {
            last = ChangePosition { number: last.number + 1, time: last.time.max(stored.0) };
            row = row.append_byte(*kind as u8).append_number(last.time).append(key.as_ref());
        }
        batch.put(Cf::Change, Key::from_number(last.number), row);
        batch.last_change = Some(last);
    }
    Ok(())
}

fn read_last_change_position(db: &Db) -> Result<ChangePosition> {
    let Some(row) = db.scan_back(Cf::Change, &[], None).next() else { return Ok(ChangePosition::default()) };
    let Some(last) = StoredChange::decode_all(row).pop() else { return Ok(ChangePosition::default()) };
    let last = last?;
    Ok(ChangePosition { number: last.number, time: last.time() })
}

fn scan_entries_from(db: &Db, number: u64) -> impl Iterator<Item = Result<StoredChange>> {
    let entries = db.scan(Cf::Change, &[], Some(Key::from_number(number).as_ref())).flat_map(StoredChange::decode_all);
    entries.skip_while(move |entry| entry.as_ref().is_ok_and(|entry| entry.number < number))
}

impl Catalog {
    /// Up to `limit` changes after a position, oldest first.
    pub fn changes(&self, after: Cursor, limit: usize) -> Result<Page<Change>> {
        self.read_change_page(scan_entries_from(&self.db, after.0.saturating_add(1)), after, limit, Cursor)
    }

    /// Like [`Catalog::changes`], with the notices of [`Catalog::append_notices`]. A version can then occur repeatedly.
    pub fn changes_and_notices(&self, after: Cursor, limit: usize) -> Result<Page<Change>> {
        let entries = scan_entries_from(&self.db, after.0.saturating_add(1));
        self.read_change_page(entries.map(|entry| entry.map(StoredChange::without_notice_flag)), after, limit, Cursor)
    }

    /// Notes that versions are served again ([`ChangeKind::Stored`]) or set aside ([`ChangeKind::Withdrawn`]). It changes
    /// no record, and is not synced.
    pub fn append_notices(&self, notices: &[(ChangeKind, ObjectRecord)]) -> Result<()> {
        let mut keys = Vec::new();
        for (_, record) in notices {
            let index = LeafIndex(record.object.index.0 | NOTICE_FLAG);
            keys.push(self.logs.object_key(&ObjectRef { index, ..record.object })?);
        }
        let changes =
            Vec::from_iter(notices.iter().zip(&keys).map(|((kind, record), key)| (*kind, key, record.stored)));

        let (_commit, mut batch) = self.db.begin_commit();
        append_changes(&mut batch, &changes)?;
        batch.commit_unsynced()
    }

    /// The object and kind of every change after a position. It reads no records.
    pub fn changed_objects(&self, after: Cursor) -> impl Iterator<Item = Result<(ObjectUuid, ChangeKind)>> {
        let entries = scan_entries_from(&self.db, after.0.saturating_add(1));
        entries.filter(|entry| !entry.as_ref().is_ok_and(StoredChange::is_notice)).map(|entry| {
            let entry = entry?;
            Ok((ObjectUuid(*entry.object_key().first_chunk().ok_or(INVALID)?), entry.kind()?))
        })
    }

    /// The withdrawals and erasures among the next `limit` changes. The records of the others are not read.
    pub fn removals(&self, after: Cursor, limit: usize) -> Result<Page<Change>> {
        let mut entries = scan_entries_from(&self.db, after.0.saturating_add(1));
        let mut page = entries.by_ref().take(limit).collect::<Result<Vec<_>>>()?;
        self.add_to_rows_read(page.len());
        let more = page.len() == limit && entries.next().transpose()?.is_some();
        let next = page.last().map_or(after, |last| Cursor(last.number));
        page.retain(|entry| !matches!(entry.kind(), Ok(ChangeKind::Stored)));
        Ok(Page { items: self.load_changes(&page)?, next, more })
    }

    /// Up to `limit` changes before a position, newest first.
    pub fn changes_before(&self, before: Cursor, limit: usize) -> Result<Page<Change>> {
        let row = self.db.scan(Cf::Change, &[], Some(Key::from_number(before.0).as_ref())).next().transpose()?;
        let rows = self.db.scan_back(Cf::Change, &[], row.as_ref().map(|(key, _)| &**key));
        let entries = rows.flat_map(|row| StoredChange::decode_all(row).into_iter().rev());
        let entries = entries.skip_while(|entry| entry.as_ref().is_ok_and(|entry| entry.number > before.0));
        self.read_change_page(entries, before, limit, |number| Cursor(number.saturating_sub(1)))
    }

    fn read_change_page(
        &self,
        entries: impl Iterator<Item = Result<StoredChange>>,
        mut next: Cursor,
        limit: usize,
        continue_at: fn(u64) -> Cursor,
    ) -> Result<Page<Change>> {
        let mut entries = entries.fuse();
        let mut items = Vec::new();
        while items.len() < limit {
            let chunk = entries.by_ref().take(RECORDS_AT_ONCE.min(limit - items.len())).collect::<Result<Vec<_>>>()?;
            let Some(last) = chunk.last() else { break };
            next = continue_at(last.number);
            self.add_to_rows_read(chunk.len());
            items.append(&mut self.load_changes(&chunk)?);
        }

        let more = items.len() == limit && entries.next().transpose()?.is_some();
        Ok(Page { items, next, more })
    }

    /// Loads each entry's object record. Skips notices, and a version that was moved to another leaf or stored again by a repair, because a
    /// later entry reports it.
    fn load_changes(&self, entries: &[StoredChange]) -> Result<Vec<Change>> {
        let entries = Vec::from_iter(entries.iter().filter(|entry| !entry.is_notice()));
        let rows = self.db.get_many(Cf::Object, &Vec::from_iter(entries.iter().map(|entry| entry.object_key())))?;
        let records = rows.iter().flatten().map(|row| decode_row(Cf::Object, row));
        let records = self.mark_post_fork_records_held(records.collect::<Result<_>>()?)?;

        let present = entries.iter().zip(&rows).filter_map(|(entry, row)| row.as_ref().map(|_| entry));
        let pairs = present.zip(records).filter(|(entry, record)| !entry.is_superseded_by(record));
        pairs.map(|(entry, record)| Ok(Change { cursor: Cursor(entry.number), kind: entry.kind()?, record })).collect()
    }

    /// The position after the newest change.
    pub fn changes_head(&self) -> Result<Cursor> {
        Ok(Cursor(read_last_change_position(&self.db)?.number))
    }

    /// The last position that precedes every version stored at or after a time.
    pub fn cursor_at(&self, time: UnixSeconds) -> Result<Cursor> {
        let mut low = 0;
        let mut high = read_last_change_position(&self.db)?.number;
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            match scan_entries_from(&self.db, middle).next().transpose()? {
                Some(entry) if entry.time() < time.0 => low = middle,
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
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn encode_cursor(&self, cursor: Cursor) -> Result<String> {
        if cursor == Cursor::START {
            return Ok(START.to_owned());
        }
        let tag = self.compute_cursor_tag(cursor)?;
        let masked = cursor.0 ^ u64::from_be_bytes(self.compute_cursor_mac(&[b"mask", &tag])?);
        Ok(HEXLOWER.encode(&[tag.as_slice(), &masked.to_be_bytes()].concat()))
    }

    /// Reverses [`Catalog::encode_cursor`]. `None` for invalid text, or a position that a restore or repair replaced.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn decode_cursor(&self, text: &str) -> Result<Option<Cursor>> {
        if text == START {
            return Ok(Some(Cursor::START));
        }
        let bytes = HEXLOWER.decode(text.as_bytes()).unwrap_or_default();
        let Some((tag, masked)) = bytes.split_first_chunk::<TAG_BYTES>() else { return Ok(None) };
        let Ok(masked) = masked.try_into().map(u64::from_be_bytes) else { return Ok(None) };
        let cursor = Cursor(masked ^ u64::from_be_bytes(self.compute_cursor_mac(&[b"mask", tag])?));
        Ok(constant_time::verify_slices_are_equal(tag, &self.compute_cursor_tag(cursor)?).is_ok().then_some(cursor))
    }

    /// The tag covers the entry. After a restore its number may refer to another change, and a client would silently skip some.
    fn compute_cursor_tag(&self, cursor: Cursor) -> Result<[u8; TAG_BYTES]> {
        let entry = scan_entries_from(&self.db, cursor.0).next().transpose()?.filter(|entry| entry.number == cursor.0);
        let bytes = entry.as_ref().map_or_default(|entry| entry.bytes.as_slice());
        self.compute_cursor_mac(&[b"tag", &cursor.0.to_be_bytes(), bytes])
    }

    fn compute_cursor_mac<const N: usize>(&self, parts: &[&[u8]]) -> Result<[u8; N]> {
        let mac = hmac::sign(&self.keys.data_keys()?.derived.cursor, &parts.concat());
        mac.as_ref().first_chunk().copied().ok_or(StoreError::Inconsistent { what: "cursor" })
    }
}
