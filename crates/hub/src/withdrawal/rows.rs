//! The state of withdrawals, kept as named rows of the store.

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

pub(super) fn get<T: for<'b> Decode<'b, ()>>(store: &Store, name: &str) -> Result<Option<T>, StoreError> {
    let decode = |bytes: Vec<u8>| minicbor::decode(&bytes);
    store.cursors.cursor(name)?.map(decode).transpose().map_err(|_| StoreError::Inconsistent { what: "withdrawal" })
}

pub(super) fn load_all<T: for<'b> Decode<'b, ()>>(store: &Store, prefix: &str) -> Result<Vec<T>, StoreError> {
    let names = store.cursors.cursor_names(prefix)?;
    names.iter().filter_map(|name| get(store, &format!("{prefix}{name}")).transpose()).collect()
}

/// Encodes a row for [`WithdrawalBatch::cursors`](cresset_provenance::withdrawal::WithdrawalBatch::cursors).
pub(super) fn encode_row(name: String, value: &impl Encode<()>) -> (String, Option<Vec<u8>>) {
    (name, Some(codec::encode(value)))
}

pub(super) fn key_for_leaf(prefix: &str, log: &LogId, index: LeafIndex) -> String {
    format!("{prefix}{log}/{:016x}", index.0)
}
