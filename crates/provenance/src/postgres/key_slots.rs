//! What the embedded store keeps in files, as rows in PostgreSQL: the small named files that all processes of a hub
//! share, one row for each slot of `erase/` with the same bytes, and one for the wrapped key.

use std::collections::BTreeMap;
use std::sync::Arc;

use postgres::types::ToSql;

use super::Row;
use super::layout::{FILES, KEY_SLOTS, STATE};
use super::tables::{Databases, PagedRows, PgTables};
use super::writer::PrefetchedRows;
use super::writes::{self, Durability, PostgresBatch};
use crate::error::PostgresError;
use crate::schema::{SLOTS_PER_SEGMENT, parse_trailing_number, range_end};

/// The key-encryption key has the empty key in the first table, so it is scrubbed like a data key.
const KEK: (&str, &[u8]) = (KEY_SLOTS[0], &[]);
/// A marker in the main database that distinguishes a new store from one with a misconfigured key database.
const HAS_KEYS: &[u8] = b"has-data-keys";
/// A marker in the main database: the data keys were restored from a backup, and no writer has run since.
const RESTORED: &[u8] = b"restored";

pub(crate) struct KeySlots(Databases);

impl KeySlots {
    pub(crate) fn new(databases: &Databases) -> Self {
        Self(databases.clone())
    }

    pub(crate) fn read_wrapped_kek(&self) -> Result<Option<Vec<u8>>, PostgresError> {
        self.0.keys.get(KEK.0, KEK.1)
    }

    /// Fails if the store once had data keys, so that a new key-encryption key does not replace one that is stored elsewhere.
    pub(crate) fn ensure_never_had_keys(&self) -> Result<(), PostgresError> {
        match self.0.main.contains(STATE, HAS_KEYS)? {
            true => Err(PostgresError::KeysMissing { schema: self.0.main.schema().to_owned() }),
            false => Ok(()),
        }
    }

    pub(crate) fn are_restored_from_backup(&self) -> Result<bool, PostgresError> {
        self.0.main.contains(STATE, RESTORED)
    }

    pub(crate) fn set_restored(&self, are_restored: bool) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        writes.put_or_delete(STATE, RESTORED, are_restored.then_some(&[][..]));
        self.0.main.commit(writes, Durability::Replicated)
    }

    pub(crate) fn set_kek(&self, wrapped: &[u8]) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        writes.put_or_delete(KEK.0, KEK.1, Some(wrapped));
        writes::request_rewrite(&mut writes, KEK.0);
        self.0.keys.commit(writes, Durability::Replicated)?;
        self.0.main.put(STATE, HAS_KEYS, &[])
    }

    pub(crate) fn get(&self, id: u64) -> Result<Option<Vec<u8>>, PostgresError> {
        self.0.keys.get(table_for_key(id), &id.to_be_bytes())
    }

    /// The slots of several keys in one round trip, whichever tables they are in.
    pub(crate) fn get_many(&self, ids: &[u64]) -> Result<Vec<Option<Vec<u8>>>, PostgresError> {
        let select = |(table, number)| format!("SELECT key, value FROM rows_{table} WHERE key = ANY (${number})");
        let sql = Vec::from_iter(KEY_SLOTS.into_iter().zip(1..=KEY_SLOTS.len()).map(select)).join(" UNION ALL ");
        let wanted = KEY_SLOTS.map(|table| {
            Vec::from_iter(ids.iter().filter(|id| table_for_key(**id) == table).map(|id| id.to_be_bytes().to_vec()))
        });
        let found: BTreeMap<Vec<u8>, Vec<u8>> = self.0.keys.read_with_retry(move |session| {
            let rows = session.query(&sql, &wanted.each_ref().map(|keys| keys as &(dyn ToSql + Sync)))?;
            rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
        })?;
        Ok(ids.iter().map(|id| found.get(id.to_be_bytes().as_slice()).cloned()).collect())
    }

    /// Prefetches slots for [`Self::get`].
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = u64>) -> Vec<Arc<PrefetchedRows>> {
        let mut by_table: BTreeMap<_, Vec<_>> = BTreeMap::new();
        ids.for_each(|id| by_table.entry(table_for_key(id)).or_default().push(id.to_be_bytes().to_vec()));
        by_table.into_iter().filter_map(|(table, keys)| self.0.keys.prefetch(table, keys.into_iter())).collect()
    }

    /// The id after the highest one in use.
    pub(crate) fn find_next_unused_id(&self) -> Result<u64, PostgresError> {
        KEY_SLOTS.iter().try_fold(0, |next: u64, family| {
            let last = PagedRows::scan_backward(&self.0.keys, family, &[], None).next().transpose()?;
            Ok(next.max(last.and_then(|(key, _)| parse_trailing_number(&key)).map_or(0, |id| id.saturating_add(1))))
        })
    }

    /// Writes slots, durably.
    pub(crate) fn put<'a>(&self, slots: impl Iterator<Item = (u64, &'a [u8])>) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        slots.for_each(|(id, slot)| writes.put_or_delete(table_for_key(id), &id.to_be_bytes(), Some(slot)));
        self.commit(writes)
    }

    /// Durably overwrites slots with `erased`, and schedules the removal of their old content from the server's files.
    pub(crate) fn erase(&self, ids: impl Iterator<Item = u64>, erased: &[u8]) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        for id in ids {
            if writes.family(table_for_key(id)).is_none() {
                writes::request_rewrite(&mut writes, table_for_key(id));
            }
            writes.put_or_delete(table_for_key(id), &id.to_be_bytes(), Some(erased));
        }
        self.commit(writes)
    }

    /// The slots of one segment of `erase/`, in order.
    pub(crate) fn read_segment(&self, segment: u64) -> Result<Vec<Row>, PostgresError> {
        let first = segment * SLOTS_PER_SEGMENT;
        let end = (segment + 1) * SLOTS_PER_SEGMENT;
        let rows = PagedRows::scan_forward(&self.0.keys, table_for_key(first), &[], Some(&first.to_be_bytes()));
        rows.take_while(|row| !row.as_ref().is_ok_and(|(key, _)| parse_trailing_number(key) >= Some(end))).collect()
    }

    /// Deletes all slots and the key-encryption key.
    pub(crate) fn delete_slots_and_kek(&self) -> Result<(), PostgresError> {
        let mut keys = PostgresBatch::default();
        let mut main = PostgresBatch::default();
        for family in KEY_SLOTS {
            keys.delete_range(family, &[], &range_end(&[]));
            writes::request_rewrite(&mut keys, family);
        }
        self.commit(keys)?;
        main.put_or_delete(STATE, HAS_KEYS, None);
        self.0.main.commit(main, Durability::Replicated)
    }

    fn commit(&self, writes: PostgresBatch) -> Result<(), PostgresError> {
        if writes.bytes() == 0 { Ok(()) } else { self.0.keys.commit(writes, Durability::Replicated) }
    }
}

fn table_for_key(id: u64) -> &'static str {
    let table = id / SLOTS_PER_SEGMENT % KEY_SLOTS.len() as u64;
    usize::try_from(table).ok().and_then(|table| KEY_SLOTS.get(table)).unwrap_or(&KEK.0)
}

/// Longest name of a file.
pub const FILE_NAME_BYTES_MAX: usize = 512;
/// Largest file.
pub const FILE_BYTES_MAX: usize = 64 << 20;

/// Files stored unencrypted in PostgreSQL instead of the data directory, such as rosters and accounts.
///
/// Calls fail with [`PostgresError::Unavailable`] if no server responds, and [`PostgresError::Lost`] once the lease is lost.
#[derive(Clone)]
pub struct PostgresFiles(pub(super) PgTables);

impl PostgresFiles {
    /// The content of a file.
    pub fn get(&self, name: &str) -> Result<Option<Vec<u8>>, PostgresError> {
        self.0.get(FILES, name.as_bytes())
    }

    /// Every file whose name starts with `prefix`, with its content, sorted by name.
    pub fn list(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>, PostgresError> {
        let rows = PagedRows::scan_forward(&self.0, FILES, prefix.as_bytes(), None);
        rows.map(|row| row.map(|(name, content)| (String::from_utf8_lossy(&name).into_owned(), content))).collect()
    }

    /// Creates or replaces a file, durably.
    ///
    /// # Errors
    /// As [`PostgresFiles::update`].
    pub fn put(&self, name: &str, content: &[u8]) -> Result<(), PostgresError> {
        self.update(&[(name, Some(content))])
    }

    /// Deletes a file if it exists, durably.
    ///
    /// # Errors
    /// As [`PostgresFiles::update`].
    pub fn delete(&self, name: &str) -> Result<(), PostgresError> {
        self.update(&[(name, None)])
    }

    /// Replaces (`Some`) and deletes (`None`) files in one durable transaction.
    ///
    /// # Errors
    /// [`PostgresError::FileTooLarge`], [`PostgresError::ReadOnly`], or a database error.
    pub fn update(&self, changes: &[(&str, Option<&[u8]>)]) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        for (name, content) in changes {
            if name.len() > FILE_NAME_BYTES_MAX || content.is_some_and(|content| content.len() > FILE_BYTES_MAX) {
                return Err(PostgresError::FileTooLarge { name: (*name).to_owned() });
            }
            writes.put_or_delete(FILES, name.as_bytes(), *content);
        }
        // A deleted file may have held a key.
        if changes.iter().any(|(_, content)| content.is_none()) {
            writes::request_rewrite(&mut writes, FILES);
        }
        self.0.commit(writes, Durability::Replicated)
    }
}
