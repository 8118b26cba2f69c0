//! Cursors: a key-value store for small named values, such as a connector's sync position, numeric ids for clients that
//! cannot use UUIDs, and content that has to survive a crash between two writes.
//!
//! Each numeric id belongs to the first UUID that claims it, permanently. Stashed content has a data key of its own, so
//! that discarding it also erases it.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use cresset_protocol::ids::ObjectUuid;
use zeroize::Zeroizing;

use crate::db::{Batch, Db, Row};
use crate::erasure::DataKeyId;
use crate::error::{Result, StoreError};
use crate::keys::Keys;
use crate::schema::{Cf, Key};

/// A cursor with its new value, or with `None` to delete it.
type Change = (String, Option<Vec<u8>>);
type Observer = Box<dyn Fn(&[Change]) + Send + Sync>;

/// A key-value store for small named values. Those under `private/` are encrypted.
pub struct Cursors {
    pub(crate) db: Arc<Db>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) observer: OnceLock<Observer>,
}

impl Cursors {
    /// Calls `observer` with the changes of each commit, before their caller returns. It may use the store. Only the first
    /// observer counts.
    pub fn on_change(&self, observer: impl Fn(&[Change]) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    pub(crate) fn notify_observer(&self, changes: &[Change]) {
        if let Some(observer) = self.observer.get() {
            observer(changes);
        }
    }

    /// Sets a cursor. Not synced, because the work it tracks is repeatable. Values under `private/` are encrypted.
    pub fn set_cursor(&self, name: &str, value: &[u8]) -> Result<()> {
        self.change_cursors_unsynced(vec![(name.to_owned(), Some(value.to_vec()))])
    }

    /// Deletes a cursor. Not synced.
    pub fn remove_cursor(&self, name: &str) -> Result<()> {
        self.change_cursors_unsynced(vec![(name.to_owned(), None)])
    }

    /// Reads a cursor.
    pub fn cursor(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.keys.get_decrypted_row(Cf::Cursor, name)
    }

    /// Reads a cursor as a big-endian `u64`. `None` if it is missing or has another length.
    pub fn number(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.cursor(name)?.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes))
    }

    /// The names of the cursors under `prefix`, with the prefix removed.
    pub fn cursor_names(&self, prefix: &str) -> Result<Vec<String>> {
        let rows = self.db.scan(Cf::Cursor, prefix.as_bytes(), None);
        rows.map(|row| Ok(String::from_utf8_lossy(row?.0.get(prefix.len()..).unwrap_or_default()).into_owned()))
            .collect()
    }

    /// Up to `limit` cursors under `prefix`, in name order, starting at `from`. Names exclude the prefix.
    pub fn cursors_from(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>> {
        let open = |(key, value): Row| {
            let name = String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default()).into_owned();
            Ok(self.keys.decrypt_row_if_sealed(Cf::Cursor, &key, value.into_vec())?.map(|value| (name, value)))
        };
        let start = format!("{prefix}{from}");
        let rows = self.db.scan(Cf::Cursor, prefix.as_bytes(), Some(start.as_bytes()));
        rows.filter_map(|row| row.and_then(open).transpose()).take(limit).collect()
    }

    /// Up to `limit` names under `prefix`, in descending order, starting at `from`. Names exclude the prefix.
    pub fn cursor_names_back_from(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<String>> {
        let start = format!("{prefix}{from}");
        let rows = self.db.scan_back(Cf::Cursor, prefix.as_bytes(), Some(start.as_bytes())).take(limit);
        rows.map(|row| Ok(String::from_utf8_lossy(row?.0.get(prefix.len()..).unwrap_or_default()).into_owned()))
            .collect()
    }

    /// Sets cursors, and removes those without a value, in one synced batch. Without changes, it writes nothing.
    pub fn change_cursors(&self, changes: impl IntoIterator<Item = Change>) -> Result<()> {
        self.commit_changes(changes, |batch| batch.commit())
    }

    /// Like [`Self::change_cursors`], but not synced.
    pub fn change_cursors_unsynced(&self, changes: Vec<Change>) -> Result<()> {
        self.commit_changes(changes, |batch| batch.commit_unsynced())
    }

    fn commit_changes(
        &self,
        changes: impl IntoIterator<Item = Change>,
        commit: fn(Batch<'_>) -> Result<()>,
    ) -> Result<()> {
        let changes = Vec::from_iter(changes);
        if changes.is_empty() {
            return Ok(());
        }

        let mut batch = self.db.new_batch();
        self.put_changes(&mut batch, &changes)?;
        commit(batch)?;
        self.notify_observer(&changes);
        Ok(())
    }

    /// Writes each cursor that has a value, and deletes the others.
    pub(crate) fn put_changes(&self, batch: &mut Batch<'_>, changes: &[Change]) -> Result<()> {
        for (name, value) in changes {
            match value {
                Some(value) => batch.put(Cf::Cursor, name, self.keys.encrypt_row_if_private(Cf::Cursor, name, value)?),
                None => batch.delete(Cf::Cursor, name),
            }
        }
        Ok(())
    }

    /// Assigns each UUID its first free candidate id, and returns those that did not get their first candidate. Idempotent.
    pub fn claim_numbers(
        &self,
        uuids: &[ObjectUuid],
        candidate: impl Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<Vec<(ObjectUuid, u32)>> {
        let mut displaced = Vec::new();
        for chunk in uuids.chunks(BATCH_MAX) {
            let mut claims = self.find_claimable_ids(chunk, &candidate)?;
            if !claims.new.is_empty() {
                let _commit = self.db.lock_commit();
                // Another thread may have claimed some of them since.
                claims = self.find_claimable_ids(chunk, &candidate)?;
                let mut batch = self.db.new_batch();
                claims
                    .new
                    .iter()
                    .for_each(|(number, uuid)| batch.put(Cf::Cursor, numeric_id_row_key(*number), uuid.as_bytes()));
                batch.commit_unsynced()?;
            }
            displaced.append(&mut claims.displaced);
        }
        Ok(displaced)
    }

    /// The UUID to which a numeric id is assigned.
    pub fn number_owner(&self, number: u32) -> Result<Option<ObjectUuid>> {
        self.db.get(Cf::Cursor, numeric_id_row_key(number))?.map(decode_owner).transpose()
    }

    /// Finds, for each UUID, the first candidate id that is free or already its own. Writes nothing.
    fn find_claimable_ids(
        &self,
        uuids: &[ObjectUuid],
        candidate: &impl Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<NumericIdClaims> {
        // Nearly every uuid gets its first candidate, so those are read together.
        let first_keys: Vec<Key> = uuids.iter().map(|uuid| numeric_id_row_key(candidate(uuid, 0))).collect();
        let first_rows = self.db.get_many(Cf::Cursor, &first_keys)?;

        let mut claims = NumericIdClaims::default();
        for (uuid, first_row) in uuids.iter().zip(first_rows) {
            if !claims.try_claim(uuid, candidate(uuid, 0), first_row)? {
                self.claim_fallback_numeric_id(&mut claims, uuid, candidate)?;
            }
        }
        Ok(claims)
    }

    /// Tries the further candidates of a UUID whose first one belongs to another.
    fn claim_fallback_numeric_id(
        &self,
        claims: &mut NumericIdClaims,
        uuid: &ObjectUuid,
        candidate: &dyn Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<()> {
        for attempt in 1..ATTEMPTS_MAX {
            let number = candidate(uuid, attempt);
            let row = self.db.get(Cf::Cursor, numeric_id_row_key(number))?;
            if claims.try_claim(uuid, number, row)? {
                claims.displaced.push((*uuid, number));
                break;
            }
        }
        Ok(())
    }

    /// Stores content durably under the name of a cursor. Discard earlier content of that name first.
    pub fn stash(&self, name: &str, content: &[u8]) -> Result<()> {
        let encrypted = self.keys.data_keys()?.encrypt(&[(name.as_bytes(), content)])?;
        let row = |(key, ciphertext): (DataKeyId, Vec<u8>)| [key.0.to_be_bytes().to_vec(), ciphertext].concat();
        self.change_cursors(encrypted.into_iter().map(|one| (name.to_owned(), Some(row(one)))))
    }

    /// Stashed content; `None` if there is none, or if its key is gone.
    pub fn stashed(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let Some(row) = self.cursor(name)? else { return Ok(None) };
        let Some((key, ciphertext)) = split_key_id_and_ciphertext(&row) else { return Ok(None) };
        self.keys.data_keys()?.decrypt_own(key, name.as_bytes(), ciphertext)
    }

    /// Destroys stashed content.
    ///
    /// # Errors
    /// An I/O or database error; the call can be repeated.
    pub fn discard_stashed(&self, name: &str) -> Result<()> {
        let Some(row) = self.cursor(name)? else { return Ok(()) };
        // Destroy the key only if it decrypts this content: after a loss of `erase/`, its id may belong to another object.
        if let Some((key, ciphertext)) = split_key_id_and_ciphertext(&row)
            && self.keys.data_keys()?.decrypt_own(key, name.as_bytes(), ciphertext)?.is_some()
        {
            self.keys.data_keys()?.destroy(&[key])?;
        }
        self.change_cursors([(name.to_owned(), None)])
    }
}

/// Prefix of the rows in the cursor family.
const PREFIX: &[u8] = b"number/";
/// Ids claimed in one write, so that a large event does not block other commits.
const BATCH_MAX: usize = 1_024;
/// Candidates tried for one UUID. With half of all ids taken, one UUID in 2^64 needs more.
const ATTEMPTS_MAX: u32 = 64;

#[derive(Default)]
struct NumericIdClaims {
    /// Ids that are not stored yet.
    new: HashMap<u32, ObjectUuid>,
    displaced: Vec<(ObjectUuid, u32)>,
}

impl NumericIdClaims {
    /// Claims `number`, whose stored row is `row`, if it is free. Returns whether it now belongs to `uuid`.
    fn try_claim(&mut self, uuid: &ObjectUuid, number: u32, row: Option<Vec<u8>>) -> Result<bool> {
        let owner = match row {
            Some(row) => decode_owner(row)?,
            // An earlier UUID of this call may have claimed the id.
            None => *self.new.entry(number).or_insert(*uuid),
        };
        Ok(owner == *uuid)
    }
}

fn decode_owner(row: Vec<u8>) -> Result<ObjectUuid> {
    row.try_into().map(ObjectUuid).map_err(|_| StoreError::Inconsistent { what: "numeric id" })
}

fn numeric_id_row_key(number: u32) -> Key {
    Key::from_bytes(PREFIX).append(&number.to_be_bytes())
}

fn split_key_id_and_ciphertext(row: &[u8]) -> Option<(DataKeyId, &[u8])> {
    let (key, ciphertext) = row.split_first_chunk()?;
    Some((DataKeyId(u64::from_be_bytes(*key)), ciphertext))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_uuids_get_distinct_ids_that_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let [a, b, c] = [1, 2, 3].map(|byte| ObjectUuid([byte; 16]));
        let candidate = |_: &ObjectUuid, attempt: u32| 100 + attempt;
        let store = crate::test_backend::open(dir.path());
        assert_eq!(store.cursors.claim_numbers(&[a, b], candidate).unwrap(), [(b, 101)]);
        drop(store);

        let store = crate::test_backend::open(dir.path());
        assert_eq!(store.cursors.claim_numbers(&[c, b, a], candidate).unwrap(), [(c, 102), (b, 101)]);
        let owners = [100, 101, 102, 103].map(|number| store.cursors.number_owner(number).unwrap());
        assert_eq!(owners, [Some(a), Some(b), Some(c), None]);
    }
}
