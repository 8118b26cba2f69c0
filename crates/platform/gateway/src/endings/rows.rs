//! The encrypted rows that describe one client's copy.
//!
//! | Name | Value |
//! |---|---|
//! | `head/COPY` | [`CopyHead`] |
//! | `copy/COPY/document/UUID` | [`DocumentState`] |
//! | `copy/COPY/element/UUID/DIGEST` | [`ElementRow`] |
//! | `copy/COPY/notice/TIME` | [`Notice`] |
//! | `copy/COPY/latest/DIGEST` | The time of the id's notice |
//!
//! A budget limits how much of the disk space that is reserved for withdrawals these rows may use.

use std::sync::Arc;

use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::state::disk_reserve::DiskReserve;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use data_encoding::BASE64URL_NOPAD;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use super::{Notice, ServedElement};

pub(super) const HEADS: &str = "head/";
/// Rows that are read or deleted at a time.
pub(super) const ROWS_PAGE: usize = 4_096;
const DIGEST_BYTES: usize = 12;
const MICROS_PER_MILLISECOND: u64 = 1_000;

/// How many rows all clients together may write while the disk is full. They take a few megabytes.
const RESERVE_ROWS_MAX: usize = 10_000;

pub(super) type Writes = Vec<(String, Option<Vec<u8>>)>;

#[derive(Clone, Copy, Encode, Decode)]
pub(super) struct CopyHead {
    /// Names of rows are not encrypted, and an id may be derived from a value. So they have a digest under this key.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) key: [u8; 16],
    /// The time of the newest notice, or 0.
    #[n(1)]
    pub(super) last_notice: u64,
    /// The day of the last request, counted from 1970.
    #[n(2)]
    pub(super) last_day: u64,
}

impl CopyHead {
    pub(super) fn digest_id(&self, id: &str) -> String {
        let digest = domain::NATIVE.digest(&[&self.key, id.as_bytes()]);
        BASE64URL_NOPAD.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    }
}

/// Identifies what an account sees of a document. The default is that of an absent one.
#[derive(Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct DocumentState {
    #[n(0)]
    pub(super) version: Option<(ObjectVersion, LeafIndex)>,
    /// The digest of the grant; `None` if the document is hidden.
    #[n(1)]
    pub(super) grant: Option<u64>,
    /// Whether the rows of its elements must be compared, whatever the account sees.
    #[n(2)]
    pub(super) is_stale: bool,
}

impl DocumentState {
    pub(super) fn load(reader: &Reader<'_>, handle: Option<&ObjectHandle>) -> Result<Self, StoreError> {
        let Some(handle) = handle else { return Ok(Self::default()) };
        let grant = reader.resolve_visibility(handle)?.grant().map(|grant| grant.digest());
        Ok(Self { version: Some((handle.object.version, handle.object.index)), grant, is_stale: false })
    }
}

#[derive(Encode, Decode)]
pub(super) struct ElementRow {
    #[n(0)]
    pub(super) element: ServedElement,
    /// Whether it has ended, and is watched because it may return without a new version of its document.
    #[n(1)]
    pub(super) is_ended: bool,
}

pub(super) struct CopyRows {
    pub(super) table: TableRows,
    pub(super) budget: Arc<RowBudget>,
    pub(super) head_key: String,
    pub(super) prefix: String,
}

impl CopyRows {
    pub(super) fn new(table: &TableRows, budget: &Arc<RowBudget>, name: &str) -> Self {
        Self {
            table: table.clone(),
            budget: budget.clone(),
            head_key: format!("{HEADS}{name}"),
            prefix: format!("copy/{name}/"),
        }
    }

    pub(super) fn document_key(&self, document: &ObjectUuid) -> String {
        format!("{}document/{}", self.prefix, document.hyphenated())
    }

    pub(super) fn element_prefix(&self, document: &ObjectUuid) -> String {
        format!("{}element/{}/", self.prefix, document.hyphenated())
    }

    pub(super) fn notice_key(&self, at: u64) -> String {
        format!("{}notice/{at:016x}", self.prefix)
    }

    pub(super) fn latest_key(&self, digest: &str) -> String {
        format!("{}latest/{digest}", self.prefix)
    }

    pub(super) fn load<T: for<'b> Decode<'b, ()>>(&self, key: &str) -> Result<Option<T>, StoreError> {
        self.table.get_cbor(key)
    }

    pub(super) fn load_head(&self) -> Result<Option<CopyHead>, StoreError> {
        self.load(&self.head_key)
    }

    pub(super) fn list_documents(&self) -> Result<Vec<ObjectUuid>, StoreError> {
        let names = self.table.list_names(format!("{}document/", self.prefix))?;
        Ok(names.iter().filter_map(|name| ObjectUuid::parse_hyphenated(name).ok()).collect())
    }

    pub(super) fn find_notice(&self, digest: &str) -> Result<Option<Notice>, StoreError> {
        let Some(at) = self.load(&self.latest_key(digest))? else { return Ok(None) };
        self.load(&self.notice_key(at))
    }

    pub(super) fn load_notices_after(&self, time: u64, limit: usize) -> Result<Vec<Notice>, StoreError> {
        let from = format!("{:016x}", time.saturating_add(1));
        let rows = self.table.read_range(format!("{}notice/", self.prefix), &from, limit)?;
        rows.iter().map(|(_, row)| Table::ClientCopies.decode_cbor(row)).collect()
    }

    /// Commits the writes, if there are any.
    pub(super) fn commit(&self, writes: Writes) -> Result<(), StoreError> {
        if writes.is_empty() {
            return Ok(());
        }
        self.budget.charge(writes.len())?;
        self.table.commit_changes(writes)
    }
}

pub(super) fn put(writes: &mut Writes, key: String, value: &impl Encode<()>) {
    writes.push((key, Some(codec::encode(value))));
}

/// The next whole millisecond, because many clients compare versions no more precisely.
pub(super) fn next_version(version: u64) -> u64 {
    (version - version % MICROS_PER_MILLISECOND).saturating_add(MICROS_PER_MILLISECOND)
}

pub(super) struct RowBudget {
    pub(super) disk: Arc<DiskReserve>,
    spent: Mutex<usize>,
}

impl RowBudget {
    pub(super) fn new(disk: Arc<DiskReserve>) -> Self {
        Self { disk, spent: Mutex::new(0) }
    }

    /// Counts rows that are about to be written, or fails with `DiskFull`.
    pub(super) fn charge(&self, count: usize) -> Result<(), StoreError> {
        let room = self.disk.check_room_for_content();
        if try_spend(&mut self.spent.lock(), count, room.is_err()) { Ok(()) } else { room }
    }
}

fn try_spend(spent: &mut usize, count: usize, is_disk_full: bool) -> bool {
    let total = if is_disk_full { spent.saturating_add(count) } else { 0 };
    if total > RESERVE_ROWS_MAX {
        return false;
    }
    *spent = total;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_writes_use_up_the_budget_and_free_space_renews_it() {
        let mut spent = 0;
        let accepted = (0..RESERVE_ROWS_MAX).filter(|_| try_spend(&mut spent, 100, true)).count();
        assert_eq!(accepted, RESERVE_ROWS_MAX / 100);
        assert!(try_spend(&mut spent, 0, true));

        assert!(try_spend(&mut spent, usize::MAX, false));
        assert!(try_spend(&mut spent, RESERVE_ROWS_MAX, true));
    }
}
