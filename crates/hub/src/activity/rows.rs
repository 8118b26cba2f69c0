//! How records and their indexes are stored. Values are encrypted, and names hold only numbers and keyed digests.

use std::sync::{Arc, Weak};

use aws_lc_rs::hmac;
use cresset_crypto::random_bytes;
use cresset_protocol::domain;
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::{Store, StoreError};
use data_encoding::HEXLOWER;

use super::record::{Activity, ActivityRecord, KeyId, Subject};
use crate::tables::{Table, TableRows};

/// Records that are read at once. One can have 50 KiB.
pub(super) const PAGE: usize = 64;
const SALT_BYTES: usize = 16;
/// Numbers keep up with the clock, so that a query can skip to a time, and a restored hub uses no number twice.
const NUMBERS_PER_SECOND: u64 = 1_024;

/// A selection of records that can be read without the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordIndex {
    /// What one account or Unix user did.
    Subject(Subject),
    /// Administrative actions.
    Orders,
    /// The auditors' access log.
    AccessLog,
    Gaps,
}

impl RecordIndex {
    pub(super) fn list_for(record: &ActivityRecord) -> Vec<Self> {
        let subject = Self::Subject(record.actor.subject);
        match record.activity {
            Activity::Gap(_) => vec![Self::Gaps],
            Activity::Order { .. } => vec![subject, Self::Orders],
            Activity::Access { .. } => vec![subject, Self::AccessLog],
            _ => vec![subject],
        }
    }
}

/// Names the rows, and reaches their store.
pub(super) struct ActivityRows {
    /// Weak, because an open connection must not keep the database of a stopped hub open.
    store: Weak<Store>,
    naming_key: hmac::Key,
}

impl ActivityRows {
    pub(super) fn new(store: &Arc<Store>, secret: &[u8]) -> Self {
        let naming_key = hmac::Key::new(hmac::HMAC_SHA256, &domain::AT_REST.digest(&[b"activity names", secret]));
        Self { store: Arc::downgrade(store), naming_key }
    }

    pub(super) fn store(&self) -> Result<Arc<Store>, StoreError> {
        self.store.upgrade().ok_or(StoreError::Inconsistent { what: "activity record of a stopped hub" })
    }

    pub(super) fn open_index<'s>(&self, store: &'s Store, index: RecordIndex) -> TableRows<&'s Store> {
        Table::ActivityIndexes.open(store).with_prefix(self.index_prefix(index))
    }

    fn index_prefix(&self, index: RecordIndex) -> String {
        match index {
            RecordIndex::Subject(subject) => format!("{}/", self.hash_name(&subject.to_string())),
            RecordIndex::Orders => "orders/".to_owned(),
            RecordIndex::AccessLog => "access/".to_owned(),
            RecordIndex::Gaps => "gaps/".to_owned(),
        }
    }

    /// The names of the empty rows that list a record in its indexes.
    pub(super) fn index_names(&self, number: u64, record: &ActivityRecord) -> Vec<String> {
        RecordIndex::list_for(record).into_iter().map(|index| self.index_prefix(index) + &format_name(number)).collect()
    }

    /// The name of the last use that a record may replace; `None` for other records.
    pub(super) fn last_use_name(&self, record: &ActivityRecord) -> Option<String> {
        let Activity::Use { is_refused } = record.activity else { return None };
        Some(self.hash_name(&format!("{} {is_refused}", record.actor.subject)))
    }

    pub(super) fn key_owner_name(&self, key: KeyId) -> String {
        self.hash_name(&format!("key {}", key.0))
    }

    fn hash_name(&self, name: &str) -> String {
        HEXLOWER.encode(hmac::sign(&self.naming_key, name.as_bytes()).as_ref().get(..12).unwrap_or_default())
    }
}

pub(super) fn format_name(number: u64) -> String {
    format!("{number:016x}")
}

pub(super) fn parse_number(name: &str) -> Result<u64, StoreError> {
    u64::from_str_radix(name, 16).map_err(|_| StoreError::Inconsistent { what: "number of an activity record" })
}

/// No record of this time or later has a lower number.
pub(super) const fn first_number_at(time: UnixSeconds) -> u64 {
    time.0.saturating_mul(NUMBERS_PER_SECOND)
}

/// Encodes a record after a random salt, which keeps its digest from confirming a guess.
pub(super) fn encode_row(record: &ActivityRecord) -> Result<Vec<u8>, StoreError> {
    let salt: [u8; SALT_BYTES] = random_bytes().map_err(|_| StoreError::Inconsistent { what: "random source" })?;
    let mut row = salt.to_vec();
    minicbor::encode(record, &mut row).map_err(|_| StoreError::Inconsistent { what: "activity record" })?;
    Ok(row)
}

/// `None` if the row is damaged.
pub(super) fn decode_row(row: &[u8]) -> Option<ActivityRecord> {
    minicbor::decode(row.get(SALT_BYTES..)?).ok()
}

pub(super) fn load_record(store: &Store, number: u64) -> Result<Option<ActivityRecord>, StoreError> {
    Ok(Table::Activity.open(store).get(format_name(number))?.and_then(|row| decode_row(&row)))
}

pub(super) fn load_last_use(store: &Store, name: &str) -> Result<Option<ActivityRecord>, StoreError> {
    Ok(Table::ActivityLastUses.open(store).get(name)?.and_then(|row| decode_row(&row)))
}

/// One page of numbered rows, starting at `from`.
pub(super) fn load_page(rows: &TableRows<&Store>, from: u64) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
    let page = rows.read_range("", &format_name(from), PAGE)?;
    page.into_iter().map(|(name, value)| Ok((parse_number(&name)?, value))).collect()
}

/// The highest numbers of rows that are below `end`, in descending order.
pub(super) fn load_numbers_below(rows: &TableRows<&Store>, end: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let Some(last) = end.checked_sub(1) else { return Ok(Vec::new()) };
    rows.list_names_back_from(&format_name(last), limit)?.iter().map(|name| parse_number(name)).collect()
}

/// The number after all stored and all sealed records.
pub(super) fn load_end(store: &Store) -> Result<u64, StoreError> {
    let stored_end = load_numbers_below(&Table::Activity.open(store), u64::MAX, 1)?.first().map_or(0, |last| last + 1);
    Ok(stored_end.max(Table::ActivitySealedEnd.open(store).get_number("")?.unwrap_or(0)))
}
