//! Reads and writes the rows of a table. A row's key is the table's prefix, followed by the row's name.

use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_provenance::{Prefetch, Store, StoreError};
use minicbor::{Decode, Encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::list::{Location, Table};

type Result<T> = std::result::Result<T, StoreError>;

/// A row with its new value, or with `None` to delete it.
pub type RowChange = (String, Option<Vec<u8>>);

/// The rows of one table, or those of them under a prefix.
///
/// The methods `set…` and `remove` do not sync, which suits work that can be repeated. The methods `commit…` do.
#[derive(Clone)]
pub struct TableRows<S = Arc<Store>> {
    store: S,
    table: Table,
    /// What follows the table's own prefix.
    prefix: String,
}

impl Table {
    pub fn open(self, store: &Store) -> TableRows<&Store> {
        TableRows::new(store, self)
    }

    /// `None` if the table is not stored as rows.
    pub(crate) const fn row_prefix(self) -> Option<&'static str> {
        match self.declaration().location {
            Location::Hub(prefix) | Location::Feature(prefix) => Some(prefix),
            Location::Queue(_) | Location::Elsewhere | Location::Local(_) => None,
        }
    }

    /// Panics if the table is not stored as rows.
    pub const fn prefix(self) -> &'static str {
        self.row_prefix().expect("only tables with a prefix are opened")
    }

    pub fn key(self, name: impl Display) -> String {
        format!("{}{name}", self.prefix())
    }

    /// A change for [`commit`] or a `WithdrawalBatch`, which take keys and may span tables.
    pub fn change(self, name: impl Display, value: Option<Vec<u8>>) -> RowChange {
        (self.key(name), value)
    }

    pub fn cbor_row(self, name: impl Display, value: &impl Encode<()>) -> RowChange {
        self.change(name, Some(codec::encode(value)))
    }

    pub fn empty_row(self, name: impl Display) -> RowChange {
        self.change(name, Some(Vec::new()))
    }

    pub fn removal(self, name: impl Display) -> RowChange {
        self.change(name, None)
    }

    /// Decodes a row of this table.
    pub fn decode_cbor<T: for<'b> Decode<'b, ()>>(self, row: &[u8]) -> Result<T> {
        minicbor::decode(row).map_err(|_| self.inconsistency())
    }

    const fn inconsistency(self) -> StoreError {
        StoreError::Inconsistent { what: self.declaration().name }
    }
}

impl<S: Deref<Target = Store> + Clone> TableRows<S> {
    pub const fn new(store: S, table: Table) -> Self {
        Self { store, table, prefix: String::new() }
    }

    /// The rows whose names begin with `prefix`.
    pub fn with_prefix(&self, prefix: impl Display) -> Self {
        Self { store: self.store.clone(), table: self.table, prefix: format!("{}{prefix}", self.prefix) }
    }

    /// Whether writes are rejected, as in a read-only gateway process.
    pub fn is_read_only(&self) -> bool {
        self.store.is_read_only()
    }

    pub fn get(&self, name: impl Display) -> Result<Option<Vec<u8>>> {
        self.store.cursors.cursor(&self.key(&name))
    }

    pub fn contains(&self, name: impl Display) -> Result<bool> {
        Ok(self.get(name)?.is_some())
    }

    /// Reads a big-endian number. A row of another length counts as absent.
    pub fn get_number(&self, name: impl Display) -> Result<Option<u64>> {
        self.store.cursors.number(&self.key(&name))
    }

    /// A row that cannot be decoded is an error.
    pub fn get_cbor<T: for<'b> Decode<'b, ()>>(&self, name: impl Display) -> Result<Option<T>> {
        self.get(name)?.map(|row| self.table.decode_cbor(&row)).transpose()
    }

    pub fn get_cbor_if_readable<T: for<'b> Decode<'b, ()>>(&self, name: impl Display) -> Result<Option<T>> {
        Ok(self.get(name)?.and_then(|row| minicbor::decode(&row).ok()))
    }

    /// A row that cannot be parsed counts as absent.
    pub fn get_json<T: DeserializeOwned>(&self, name: impl Display) -> Result<Option<T>> {
        Ok(self.get(name)?.and_then(|row| serde_json::from_slice(&row).ok()))
    }

    /// A hint that these rows are about to be read.
    pub fn prefetch(&self, names: impl IntoIterator<Item = impl Display>) -> Prefetch {
        self.store.prefetch_cursors(names.into_iter().map(|name| self.key(&name)))
    }

    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.read_range("", "", 1)?.is_empty())
    }

    /// The names that begin with `prefix`, without it, in order.
    pub fn list_names(&self, prefix: impl Display) -> Result<Vec<String>> {
        self.store.cursors.cursor_names(&self.key(&prefix))
    }

    /// Up to `limit` names in descending order, starting at `from`.
    pub fn list_names_back_from(&self, from: &str, limit: usize) -> Result<Vec<String>> {
        self.store.cursors.cursor_names_back_from(&self.key(&""), from, limit)
    }

    /// Up to `limit` rows whose names begin with `prefix`, in order, starting at the name `from`. Names are without the prefix.
    pub fn read_range(&self, prefix: impl Display, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>> {
        self.store.cursors.cursors_from(&self.key(&prefix), from, limit)
    }

    /// All rows whose names begin with `prefix`, in order. One that cannot be decoded is an error.
    pub fn list_cbor<T: for<'b> Decode<'b, ()>>(&self, prefix: impl Display) -> Result<Vec<T>> {
        self.read_range(prefix, "", usize::MAX)?.iter().map(|(_, row)| self.table.decode_cbor(row)).collect()
    }

    pub fn set(&self, name: impl Display, value: &[u8]) -> Result<()> {
        self.store.cursors.set_cursor(&self.key(&name), value)
    }

    pub fn set_number(&self, name: impl Display, value: u64) -> Result<()> {
        self.set(name, &value.to_be_bytes())
    }

    pub fn set_cbor(&self, name: impl Display, value: &impl Encode<()>) -> Result<()> {
        self.set(name, &codec::encode(value))
    }

    pub fn set_json(&self, name: impl Display, value: &impl Serialize) -> Result<()> {
        self.set(name, &self.encode_json(value)?)
    }

    pub fn remove(&self, name: impl Display) -> Result<()> {
        self.store.cursors.remove_cursor(&self.key(&name))
    }

    /// Writes a row, or deletes it if there is no value.
    pub fn commit(&self, name: impl Display, value: Option<Vec<u8>>) -> Result<()> {
        commit(&self.store, [(self.key(&name), value)])
    }

    pub fn commit_cbor(&self, name: impl Display, value: &impl Encode<()>) -> Result<()> {
        self.commit(name, Some(codec::encode(value)))
    }

    pub fn commit_json(&self, name: impl Display, value: &impl Serialize) -> Result<()> {
        self.commit(name, Some(self.encode_json(value)?))
    }

    /// Deletes rows atomically. Without names, it writes nothing.
    pub fn commit_removals(&self, names: impl IntoIterator<Item = impl Display>) -> Result<()> {
        commit(&self.store, names.into_iter().map(|name| (self.key(&name), None)))
    }

    /// Applies the changes atomically. They have names, not keys.
    pub fn commit_changes(&self, changes: impl IntoIterator<Item = RowChange>) -> Result<()> {
        commit(&self.store, changes.into_iter().map(|(name, value)| (self.key(&name), value)))
    }

    fn key(&self, name: &dyn Display) -> String {
        format!("{}{}{name}", self.table.prefix(), self.prefix)
    }

    fn encode_json(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        serde_json::to_vec(value).map_err(|_| self.table.inconsistency())
    }
}

/// Applies changes that [`Table::change`] made, in one synced batch.
pub fn commit(store: &Store, changes: impl IntoIterator<Item = RowChange>) -> Result<()> {
    store.cursors.change_cursors(changes)
}

pub fn commit_unsynced(store: &Store, changes: Vec<RowChange>) -> Result<()> {
    store.cursors.change_cursors_unsynced(changes)
}

/// The name of a row about a leaf. It sorts by log, and then by index.
pub fn leaf_name(log: &LogId, index: LeafIndex) -> String {
    format!("{log}/{:016x}", index.0)
}
