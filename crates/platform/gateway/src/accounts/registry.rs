//! All accounts, in memory and on disk.
//!
//! They are stored in two files: a full snapshot and, on large hubs, the changes since that snapshot. Each write
//! replaces one file atomically. The changes file contains its snapshot's digest and is ignored for any other snapshot.
//! Both files contain personal data. Removed or replaced data is erased from them at once, and backups must not keep it
//! beyond its retention period.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cresset_hub::access::AccountId;
use cresset_hub::jobs::{Job, Next};
use cresset_hub::publish::AssetSource;
use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_hub::state::folder::StateDirectory;
use cresset_interop::assets::{Asset, Assets};
use cresset_messages::{Catalogues, Locale};
use cresset_policy::detectors::AssetIndex;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::{codec, domain};
use cresset_provenance::postgres::FILE_BYTES_MAX;
use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};

use super::account::Result;
use super::index::{AccountChangeSet, AccountTransaction};
use super::revocations::{AccountRevocationList, RevocationFiles};
use super::{Account, AccountError, AccountIndex, AssetLists};

const RETRY_PERIOD: Duration = Duration::from_secs(2);

const ALL: &str = "accounts.cbor";
/// Sorts before [`ALL`], so that a backup copies it first. That is safe, because a newer snapshot includes older changes.
const CHANGES: &str = "account-changes.cbor";
/// The snapshot is rewritten once more than one in this many accounts has changed.
const ACCOUNTS_PER_CHANGE: usize = 64;
/// The major type of a CBOR array.
const ARRAY: u8 = 4;

/// The accounts with a revocation that applies only in memory, as the files still have them.
type UnsavedAccounts = BTreeMap<AccountId, Arc<Account>>;

/// Every account of this hub.
#[derive(Debug)]
pub struct Accounts {
    index: RwLock<Arc<AccountIndex>>,
    /// Locked during a change, to prevent lost updates.
    files: Mutex<AccountFiles>,
    revocations: Option<RevocationFiles>,
    unsaved: Mutex<UnsavedAccounts>,
    /// The languages that an account can have.
    catalogues: RwLock<Catalogues>,
}

impl Accounts {
    /// Reads the files in a directory, which is created if it is missing. Missing files mean no accounts.
    pub fn open(folder: impl Into<StateDirectory>) -> Result<Self> {
        let folder: StateDirectory = folder.into();
        data_dir::create_private_directory(folder.directory())?;
        let mut files = AccountFiles::new(folder);
        Ok(Self {
            index: RwLock::new(files.load_account_index()?),
            files: Mutex::new(files),
            revocations: None,
            unsaved: Mutex::default(),
            catalogues: RwLock::default(),
        })
    }

    /// The assets in the files of a directory, for a hub whose jobs run before its accounts are open. They are read at the first
    /// use, so after a restored hub has replayed its journal, and at most starts not at all.
    pub fn stored_assets(folder: StateDirectory) -> AssetSource {
        let stored: OnceLock<Arc<AssetIndex>> = OnceLock::new();
        Box::new(move |internal: &Arc<AssetIndex>| {
            if let Some(index) = stored.get() {
                return index.clone();
            }

            match AccountFiles::new(folder.clone()).load_account_index() {
                Ok(accounts) => stored.get_or_init(|| accounts.asset_index(internal)).clone(),
                // The node stops when it opens these files itself.
                Err(error) => {
                    tracing::error!(%error, "cannot read the assets of constituents");
                    internal.clone()
                }
            }
        })
    }

    /// The languages that an account can have.
    pub fn catalogues(&self) -> Catalogues {
        self.catalogues.read().clone()
    }

    /// Replaces the languages. An account whose language is not among them gets English.
    pub fn set_catalogues(&self, catalogues: Catalogues) {
        *self.catalogues.write() = catalogues;
    }

    /// The language and time zone in which an account is addressed.
    pub fn locale_of(&self, account: &Account) -> Locale {
        self.catalogues().locale(account.language.as_deref(), account.time_zone.as_deref())
    }

    /// Like [`Accounts::open`], for the process that changes accounts. It records revoked accounts and keys, with a copy in
    /// `local`, a directory that restores do not touch. Anything that a restore has revived is revoked again.
    pub fn open_as_writer(folder: impl Into<StateDirectory>, local: impl Into<StateDirectory>) -> Result<Self> {
        let files = RevocationFiles { accounts: folder.into(), local: local.into() };
        let accounts = Self::open(files.accounts.clone())?;
        let mut revocations = files.read_merged_lists()?;

        // The accounts that differ from what the list allows, each with its allowed state (`None` if removed).
        let mut revived = Vec::new();
        for account in accounts.snapshot().all() {
            let allowed = revocations.apply_to(Account::clone(account));
            if let Some(allowed) = &allowed {
                // Add disabled accounts that the list does not have yet.
                revocations.record_revocations(allowed, Some(allowed));
            }
            if allowed.as_ref() != Some(&**account) {
                revived.push((account.id, allowed));
            }
        }

        if let Err(error) = files.write(&revocations) {
            tracing::warn!(%error, "cannot update the list of revoked accounts");
        }

        if !revived.is_empty() {
            tracing::warn!("a restore brought back accounts or keys that were revoked; they are revoked again");
            accounts.reapply_revocations(revived)?;
        }

        Ok(Self { revocations: Some(files), ..accounts })
    }

    /// Resets each account to its allowed state, or removes it, in one transaction.
    fn reapply_revocations(&self, revived: Vec<(AccountId, Option<Account>)>) -> Result<()> {
        self.run_transaction(|transaction| {
            for (id, allowed) in revived {
                if let Some(account) = allowed {
                    transaction.validate_and_upsert(account)?;
                } else {
                    transaction.remove(&id)?;
                }
            }
            Ok(())
        })
    }

    /// Reads the files again, after another process has changed them.
    pub fn reload(&self) -> Result<()> {
        let mut files = self.files.lock();
        self.replace_snapshot(files.load_account_index()?);
        Ok(())
    }

    /// The accounts as they are now.
    pub fn snapshot(&self) -> Arc<AccountIndex> {
        self.index.read().clone()
    }

    pub(crate) fn add(&self, account: Account) -> Result<Account> {
        self.run_transaction(|edit| upsert_and_return_account(edit, account))
    }

    /// Changes an account. Changes to `assets` are ignored, because assets belong to the organisation.
    pub fn update_account(&self, id: &AccountId, change: impl FnOnce(&mut Account)) -> Result<Account> {
        self.run_transaction(|edit| {
            let mut account = Account::clone(edit.index().get(id).ok_or(AccountError::NotFound)?);
            change(&mut account);
            upsert_and_return_account(edit, account)
        })
    }

    pub(crate) fn remove(&self, id: &AccountId) -> Result<Account> {
        self.run_transaction(|edit| edit.remove(id))
    }

    /// Makes all changes or none. Writes the files first, so that no change takes effect without being durable. Only
    /// revocations do: if they cannot be written, they apply in memory, and the next transaction writes them.
    pub(super) fn run_transaction<T>(&self, change: impl FnOnce(&mut AccountTransaction) -> Result<T>) -> Result<T> {
        let mut files = self.files.lock();
        let mut unsaved = self.unsaved.lock();
        let before = self.snapshot();
        let mut edit = AccountTransaction::new(&before);
        let outcome = change(&mut edit)?;
        let (after, requested) = edit.into_parts();

        let mut changed = requested.clone();
        changed.accounts.extend(unsaved.keys());
        changed.erases |= unsaved.keys().any(|id| after.get(id).is_none());
        if changed.count() == 0 {
            return Ok(outcome);
        }

        let after = after.into_snapshot();
        let stored: Vec<&Arc<Account>> =
            changed.accounts.iter().filter_map(|id| unsaved.get(id).or(before.get(id))).collect();
        match self.store_revocations(&stored, &after).and_then(|()| files.store_changes(&after, changed)) {
            Ok(()) => {
                unsaved.clear();
                self.replace_snapshot(after);
                Ok(outcome)
            }
            Err(AccountError::File(cause)) if self.revocations.is_some() => {
                // A repeated revocation requests no change, and is still not stored.
                let has_revoked = self.revoke_in_memory(&after, &requested, &mut unsaved) || requested.count() == 0;
                Err(if has_revoked { AccountError::RevokedInMemory(cause) } else { AccountError::File(cause) })
            }
            Err(error) => Err(error),
        }
    }

    /// Adds to the stored list what `after` revokes of these `stored` accounts.
    fn store_revocations(&self, stored: &[&Arc<Account>], after: &AccountIndex) -> Result<()> {
        let Some(lists) = &self.revocations else { return Ok(()) };
        let mut revocations = lists.read_merged_lists()?;
        for old in stored {
            revocations.record_revocations(old, after.get(&old.id).map(Arc::as_ref));
        }
        Ok(lists.write(&revocations)?)
    }

    /// Applies what `after` revokes, and nothing that it grants. Returns whether it revokes anything.
    fn revoke_in_memory(
        &self,
        after: &AccountIndex,
        changed: &AccountChangeSet,
        unsaved: &mut UnsavedAccounts,
    ) -> bool {
        let before = self.snapshot();
        let mut index = AccountIndex::clone(&before);
        let mut has_revoked = false;
        for old in changed.accounts.iter().filter_map(|id| before.get(id)) {
            let mut revocations = AccountRevocationList::default();
            revocations.record_revocations(old, after.get(&old.id).map(Arc::as_ref));
            match revocations.apply_to(Account::clone(old)) {
                Some(allowed) if allowed == **old => continue,
                Some(allowed) => index.insert(allowed),
                None => drop(index.remove(&old.id)),
            }

            tracing::error!(account = %old.id, "a revocation cannot be stored yet, and applies only until a restart");
            unsaved.entry(old.id).or_insert_with(|| old.clone());
            has_revoked = true;
        }

        self.replace_snapshot(index.into_snapshot());
        has_revoked
    }

    /// Stores the revocations that apply only in memory, as soon as that is possible. Never returns.
    pub async fn retry_unsaved_revocations(self: Arc<Self>, mut job: Job<'_>) {
        loop {
            job.wait(Next::After(RETRY_PERIOD)).await;
            if self.unsaved.try_lock().is_some_and(|unsaved| !unsaved.is_empty()) {
                job.record(cresset_tasks::block_in_place(|| self.run_transaction(|_| Ok(()))));
            } else {
                job.record_success();
            }
        }
    }

    /// Swaps in a new snapshot. The old one is dropped outside the lock, which every request needs.
    fn replace_snapshot(&self, index: Arc<AccountIndex>) {
        let earlier = std::mem::replace(&mut *self.index.write(), index);
        drop(earlier);
    }
}

fn upsert_and_return_account(edit: &mut AccountTransaction, account: Account) -> Result<Account> {
    let id = account.id;
    edit.validate_and_upsert(account)?;
    edit.index().get(&id).map(|stored| Account::clone(stored)).ok_or(AccountError::NotFound)
}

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
struct AccountFiles {
    folder: StateDirectory,
    /// `None` if there is no file, or after a failed write.
    base: Option<AccountFileSnapshot>,
    /// The accounts and organisations in the changes file.
    changed: AccountChangeSet,
}

impl AccountFiles {
    fn new(folder: StateDirectory) -> Self {
        Self { folder, base: None, changed: AccountChangeSet::default() }
    }

    /// Loads the accounts; missing files mean none. The snapshot is decoded again only if its digest has changed.
    fn load_account_index(&mut self) -> Result<Arc<AccountIndex>, DataDirError> {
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
    fn store_changes(&mut self, index: &Arc<AccountIndex>, mut changed: AccountChangeSet) -> Result<()> {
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
