//! Cursors: a key-value store for small named values, such as a connector's sync position.

use std::sync::{Arc, OnceLock};

use crate::db::{Batch, Db};
use crate::error::Result;
use crate::keys::Keys;
use crate::schema::Cf;

mod numbers;
mod stash;

type Observer = Box<dyn Fn(&str) + Send + Sync>;

/// A key-value store for small named values. Those under `private/` are encrypted.
pub struct Cursors {
    pub(crate) db: Arc<Db>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) observer: OnceLock<Observer>,
}

impl Cursors {
    /// Calls `observer` with the name of each value that a caller sets or removes, after the commit and before that caller returns. It
    /// may use the store. Only the first observer counts.
    pub fn on_change(&self, observer: impl Fn(&str) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    pub(crate) fn notify_observer(&self, name: &str) {
        if let Some(observer) = self.observer.get() {
            observer(name);
        }
    }

    /// Sets a cursor. Not synced, because the work it tracks is repeatable. Values under `private/` are encrypted.
    pub fn set_cursor(&self, name: &str, value: &[u8]) -> Result<()> {
        let value = self.keys.encrypt_row_if_private(Cf::Cursor, name, value)?;
        self.db.write_unsynced(|batch| batch.put(Cf::Cursor, name, value)).inspect(|()| self.notify_observer(name))
    }

    /// Deletes a cursor. Not synced.
    pub fn remove_cursor(&self, name: &str) -> Result<()> {
        self.db.write_unsynced(|batch| batch.delete(Cf::Cursor, name)).inspect(|()| self.notify_observer(name))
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
        let open = |(key, value): crate::db::Row| {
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

    /// Sets cursors, and removes those without a value, in one synced batch.
    pub fn change_cursors(&self, changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) -> Result<()> {
        self.commit_changes(changes, |batch| batch.commit())
    }

    /// Like [`Self::change_cursors`], but not synced.
    pub fn change_cursors_unsynced(&self, changes: Vec<(String, Option<Vec<u8>>)>) -> Result<()> {
        self.commit_changes(changes, |batch| batch.commit_unsynced())
    }

    fn commit_changes(
        &self,
        changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
        commit: fn(Batch<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut batch = self.db.new_batch();
        let changes = Vec::from_iter(changes);
        self.put_changes(&mut batch, &changes)?;
        commit(batch)?;
        changes.iter().for_each(|(name, _)| self.notify_observer(name));
        Ok(())
    }

    /// Writes each cursor that has a value, and deletes the others.
    pub(crate) fn put_changes(&self, batch: &mut Batch<'_>, changes: &[(String, Option<Vec<u8>>)]) -> Result<()> {
        for (name, value) in changes {
            match value {
                Some(value) => batch.put(Cf::Cursor, name, self.keys.encrypt_row_if_private(Cf::Cursor, name, value)?),
                None => batch.delete(Cf::Cursor, name),
            }
        }
        Ok(())
    }
}
