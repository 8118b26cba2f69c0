//! Stores accounts in two files: a full snapshot and, on large hubs, the changes since that snapshot.
//!
//! Each write replaces one file atomically. The changes file contains its snapshot's digest and is ignored for any other snapshot.
//! Both files contain personal data. Removed or replaced data is erased from them at once, and backups must not keep it beyond its
//! retention period.

use std::sync::Arc;

use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::state::folder::StateDirectory;
use cresset_interop::assets::{Asset, Assets};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::{codec, domain};
use cresset_provenance::postgres::FILE_BYTES_MAX;
use minicbor::{Decode, Encode};

use super::error::Result;
use super::index::AccountChangeSet;
use super::{Account, AccountError, AccountIndex, AssetLists};

const ALL: &str = "accounts.cbor";
/// Sorts before [`ALL`], so that a backup copies it first. That is safe, because a newer snapshot includes older changes.
const CHANGES: &str = "account-changes.cbor";
/// The snapshot is rewritten once more than one in this many accounts has changed.
const ACCOUNTS_PER_CHANGE: usize = 64;
/// The major type of a CBOR array.
const ARRAY: u8 = 4;

/// The content of either file. A hub without assets stores all its accounts as a plain array.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct AccountFile {
    #[n(0)]
    accounts: Vec<Account>,
    /// Keyed by organisation UUID.
    #[n(1)]
    assets: Vec<(ObjectUuid, AssetLists)>,
    /// In the changes file: the digest of the snapshot that the changes apply to.
    #[cbor(n(2), with = "minicbor::bytes")]
    base: Vec<u8>,
}

#[derive(Debug)]
struct AccountFileSnapshot {
    digest: [u8; 32],
    bytes: usize,
    index: Arc<AccountIndex>,
}

/// The files as this process last read or wrote them.
#[derive(Debug)]
pub(super) struct AccountFiles {
    folder: StateDirectory,
    /// `None` if there is no file, or after a failed write.
    base: Option<AccountFileSnapshot>,
    /// The accounts and organisations in the changes file.
    changed: AccountChangeSet,
}

impl AccountFiles {
    pub(super) fn new(folder: StateDirectory) -> Self {
        Self { folder, base: None, changed: AccountChangeSet::default() }
    }

    /// Loads the accounts; missing files mean none. The snapshot is decoded again only if its digest has changed.
    pub(super) fn load_account_index(&mut self) -> Result<Arc<AccountIndex>, DataDirError> {
        // Read the changes first: if the snapshot is replaced in between, the new one already includes them.
        let changes = self.folder.read_optional(CHANGES, FILE_BYTES_MAX)?;
        let all = self.folder.read_optional(ALL, FILE_BYTES_MAX)?;
        self.changed = AccountChangeSet::default();
        let Some(all) = all else {
            self.base = None;
            return Ok(Arc::default());
        };

        let digest = hash_file(&all);
        let index = match self.base.take().filter(|base| base.digest == digest) {
            Some(base) => base.index,
            None => self.apply_records(ALL, self.decode(ALL, &all)?, AccountIndex::default())?,
        };
        self.base = Some(AccountFileSnapshot { digest, bytes: all.len(), index: index.clone() });

        let Some(changes) = changes else { return Ok(index) };
        let changes = self.decode(CHANGES, &changes)?;
        if changes.base != digest {
            // These changes belong to another snapshot.
            return Ok(index);
        }

        self.changed.accounts.extend(changes.accounts.iter().map(|account| account.id));
        self.changed.organisations.extend(changes.assets.iter().map(|(organisation, _)| *organisation));
        self.apply_records(CHANGES, changes, AccountIndex::clone(&index))
    }

    /// Stores a state that differs by `changed` from the one that was last read or written.
    pub(super) fn store_changes(&mut self, index: &Arc<AccountIndex>, mut changed: AccountChangeSet) -> Result<()> {
        changed.accounts.extend(&self.changed.accounts);
        changed.organisations.extend(&self.changed.organisations);
        let is_few = !changed.erases && changed.count() * ACCOUNTS_PER_CHANGE <= index.count();

        // `take` clears the base, so that after a failed write the next one rewrites the whole snapshot.
        let (Some(base), true) = (self.base.take(), is_few) else {
            return self.write_snapshot_and_clear_changes(index);
        };

        // Limit the combined size, so that the full snapshot that a removal requires always fits.
        let bytes = encode_changes(index, &changed, &base);
        if base.bytes + bytes.len() > FILE_BYTES_MAX {
            // Free both before the snapshot is encoded.
            drop((bytes, base));
            return self.write_snapshot_and_clear_changes(index);
        }

        self.folder.write(CHANGES, &bytes)?;
        self.base = Some(base);
        self.changed = changed;
        Ok(())
    }

    fn write_snapshot_and_clear_changes(&mut self, index: &Arc<AccountIndex>) -> Result<()> {
        let records =
            AccountFile::from_index(index, index.all(), index.all_assets().map(|(organisation, _)| organisation));
        let bytes = if records.assets.is_empty() { codec::encode(&records.accounts) } else { codec::encode(&records) };
        if bytes.len() > FILE_BYTES_MAX || codec::check_canonical(&bytes).is_err() {
            return Err(AccountError::invalid(format!(
                "the accounts and their assets would take more than {} MiB: remove some",
                FILE_BYTES_MAX >> 20
            )));
        }

        self.folder.write(ALL, &bytes)?;
        // Empty the file instead of deleting it, because a running backup may already have listed it.
        if self.folder.has_file(CHANGES)? {
            self.folder.write(CHANGES, &codec::encode(&AccountFile::default()))?;
        }

        self.base = Some(AccountFileSnapshot { digest: hash_file(&bytes), bytes: bytes.len(), index: index.clone() });
        self.changed = AccountChangeSet::default();
        Ok(())
    }

    fn decode(&self, name: &str, bytes: &[u8]) -> Result<AccountFile, DataDirError> {
        let records = match bytes.first().map(|head| head >> 5) {
            Some(ARRAY) => {
                codec::decode(bytes, FILE_BYTES_MAX).map(|accounts| AccountFile { accounts, ..AccountFile::default() })
            }
            _ => codec::decode(bytes, FILE_BYTES_MAX),
        };
        records.map_err(|_| self.damaged_file_error(name))
    }

    fn apply_records(
        &self,
        name: &str,
        records: AccountFile,
        mut index: AccountIndex,
    ) -> Result<Arc<AccountIndex>, DataDirError> {
        for (organisation, lists) in records.assets {
            let entries = lists.entries().map(|(kind, _, text)| Asset::from_canonical(kind, text.to_owned()));
            index.set_assets(
                organisation,
                entries.collect::<Option<Assets>>().ok_or_else(|| self.damaged_file_error(name))?,
            );
        }
        records.accounts.into_iter().for_each(|account| index.insert(account));
        Ok(index.into_snapshot())
    }

    fn damaged_file_error(&self, name: &str) -> DataDirError {
        DataDirError::Damaged { path: self.folder.path(name), what: "accounts" }
    }
}

impl AccountFile {
    fn from_index<'a>(
        index: &AccountIndex,
        accounts: impl Iterator<Item = &'a Arc<Account>>,
        organisations: impl Iterator<Item = &'a ObjectUuid>,
    ) -> Self {
        let assets = |uuid: &ObjectUuid| (*uuid, AssetLists::from_assets(index.assets_of(uuid).map(Arc::as_ref)));
        Self {
            accounts: accounts.map(|account| Account::clone(account)).collect(),
            assets: organisations.map(assets).collect(),
            base: Vec::new(),
        }
    }
}

/// Encodes the `changed` accounts and assets of `index` as a file of changes to the snapshot `base`.
fn encode_changes(index: &AccountIndex, changed: &AccountChangeSet, base: &AccountFileSnapshot) -> Vec<u8> {
    let accounts = changed.accounts.iter().filter_map(|id| index.get(id));
    let mut records = AccountFile::from_index(index, accounts, changed.organisations.iter());
    records.base = base.digest.to_vec();
    codec::encode(&records)
}

fn hash_file(file: &[u8]) -> [u8; 32] {
    domain::AT_REST.digest(&[b"accounts", file])
}
