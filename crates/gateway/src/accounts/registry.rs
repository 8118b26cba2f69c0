//! All accounts, in memory and in one file.
//!
//! The file holds names of people. A removed account is gone from it at once; backups must not keep it longer than the names may be kept.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_hub::state::folder::Folder;
use cresset_protocol::codec;
use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::CertificateDer;

use super::account::{KEYS_MAX, NAME_BYTES_MAX};
use super::revocations::RevocationFiles;
use super::{Account, AccountError, KeyDigest, KeyScope};

const FILE: &str = "accounts.cbor";
/// Accounts of one hub.
const ACCOUNTS_MAX: usize = 10_000;
const ACCOUNTS_BYTES_MAX: usize = ACCOUNTS_MAX * 8_192;

/// Every account of this hub.
#[derive(Debug)]
pub struct Accounts {
    folder: Folder,
    index: RwLock<Arc<AccountIndex>>,
    /// Serialises changes, so that none is lost.
    write_lock: Mutex<()>,
    revocations: Option<RevocationFiles>,
}

/// One state of the accounts, indexed by credential.
#[derive(Debug, Default)]
pub struct AccountIndex {
    accounts: BTreeMap<AccountId, Arc<Account>>,
    by_key: HashMap<KeyDigest, (Arc<Account>, UnixSeconds, KeyScope)>,
    by_certificate: HashMap<SpkiDigest, Arc<Account>>,
    by_subject: HashMap<String, Arc<Account>>,
    own_names: Arc<[String]>,
}

impl Accounts {
    /// Reads the file in a directory, which is created if it is missing. A missing file means no accounts.
    pub fn open(folder: impl Into<Folder>) -> Result<Self, AccountError> {
        let accounts =
            Self { folder: folder.into(), index: RwLock::default(), write_lock: Mutex::new(()), revocations: None };
        data_dir::create_private(accounts.folder.directory())?;
        accounts.reload()?;
        Ok(accounts)
    }

    /// As [`Accounts::open`], for the process that changes accounts. It lists what is disabled, removed or ended early, also in `local`, a
    /// directory that no restore touches, and takes it away again if a restore has brought it back.
    pub fn open_as_writer(folder: impl Into<Folder>, local: impl Into<Folder>) -> Result<Self, AccountError> {
        let accounts = Self::open(folder)?;
        let files = RevocationFiles { accounts: accounts.folder.clone(), local: local.into() };
        let mut revocations = files.read()?;
        let stored: Vec<Account> = accounts.snapshot().all().map(|account| Account::clone(account)).collect();
        let allowed: Vec<Account> =
            stored.iter().filter_map(|account| revocations.applied_to(account.clone())).collect();
        allowed.iter().for_each(|account| revocations.record(account, Some(account)));
        if let Err(error) = files.write(&revocations) {
            tracing::warn!(%error, "cannot update the list of revoked accounts");
        }
        if allowed != stored {
            tracing::warn!("a restore brought back accounts or keys that were revoked; they are revoked again");
            accounts.save(allowed)?;
        }
        Ok(Self { revocations: Some(files), ..accounts })
    }

    /// Reads the file again, after another process has changed it.
    pub fn reload(&self) -> Result<(), AccountError> {
        let accounts = match self.folder.read(FILE, ACCOUNTS_BYTES_MAX) {
            Ok(bytes) => codec::decode(&bytes, ACCOUNTS_BYTES_MAX)
                .map_err(|_| DataDirError::Damaged { path: self.folder.path(FILE), what: "accounts" })?,
            Err(DataDirError::Missing { .. }) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        *self.index.write() = Arc::new(AccountIndex::new(accounts));
        Ok(())
    }

    /// The accounts as they are now.
    pub fn snapshot(&self) -> Arc<AccountIndex> {
        self.index.read().clone()
    }

    /// Adds an account.
    pub(crate) fn add(&self, account: Account) -> Result<(), AccountError> {
        self.write(|accounts| {
            if accounts.len() >= ACCOUNTS_MAX {
                return Err(AccountError::invalid(format!("this hub has {ACCOUNTS_MAX} accounts already")));
            }
            if account.certificate.is_some() && accounts.values().any(|other| other.certificate == account.certificate)
            {
                return Err(AccountError::invalid("another account has this client certificate"));
            }
            if account.subject.is_some() && accounts.values().any(|other| other.subject == account.subject) {
                return Err(AccountError::invalid("another account has this subject"));
            }
            accounts.insert(account.id, Arc::new(account));
            Ok(())
        })
    }

    /// Changes an account.
    pub fn change(&self, id: &AccountId, change: impl FnOnce(&mut Account)) -> Result<Account, AccountError> {
        self.write(|accounts| {
            let account = accounts.get_mut(id).ok_or(AccountError::NotFound)?;
            let changed = Arc::make_mut(account);
            change(changed);
            Ok(changed.clone())
        })
    }

    /// Removes an account with its name and keys.
    pub(crate) fn remove(&self, id: &AccountId) -> Result<Account, AccountError> {
        self.write(|accounts| accounts.remove(id).map(Arc::unwrap_or_clone).ok_or(AccountError::NotFound))
    }

    /// Writes the file first, so that no change takes effect without being durable.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<AccountId, Arc<Account>>) -> Result<T, AccountError>,
    ) -> Result<T, AccountError> {
        let _guard = self.write_lock.lock();
        let before = self.snapshot();
        let mut accounts = before.accounts.clone();
        let outcome = change(&mut accounts)?;
        accounts.values().try_for_each(|account| check(account))?;
        if let Some(files) = &self.revocations {
            let mut revocations = files.read()?;
            before.all().for_each(|old| revocations.record(old, accounts.get(&old.id).map(Arc::as_ref)));
            files.write(&revocations)?;
        }
        self.save(accounts.into_values().map(Arc::unwrap_or_clone).collect())?;
        Ok(outcome)
    }

    fn save(&self, accounts: Vec<Account>) -> Result<(), AccountError> {
        self.folder.write(FILE, &codec::encode(&accounts))?;
        *self.index.write() = Arc::new(AccountIndex::new(accounts));
        Ok(())
    }
}

impl AccountIndex {
    fn new(accounts: Vec<Account>) -> Self {
        let mut index = Self::default();
        for account in accounts.into_iter().map(Arc::new) {
            for key in &account.keys {
                index.by_key.insert(key.digest, (account.clone(), key.expires, key.scope));
            }
            if let Some(subject) = &account.subject {
                index.by_subject.insert(subject.clone(), account.clone());
            }
            if let Some(key) = account.certificate {
                index.by_certificate.insert(key, account.clone());
            }
            index.accounts.insert(account.id, account);
        }
        index.own_names = super::own_names::of(index.accounts.values().map(Arc::as_ref)).into();
        index
    }

    /// The names of organisations and accounts whose domains the guard protects.
    pub(crate) fn own_names(&self) -> Arc<[String]> {
        self.own_names.clone()
    }

    /// The enabled account with this unexpired key, and the key's scope.
    pub(crate) fn by_key(&self, digest: &KeyDigest, now: UnixSeconds) -> Option<(&Arc<Account>, KeyScope)> {
        let (account, expires, scope) = self.by_key.get(digest)?;
        (account.is_enabled() && now < *expires).then_some((account, *scope))
    }

    /// The enabled account with this client certificate.
    pub(crate) fn by_certificate(&self, key: &SpkiDigest) -> Option<&Arc<Account>> {
        self.by_certificate.get(key).filter(|account| account.is_enabled())
    }

    /// The same for a certificate in DER, whose key the TLS handshake has proved.
    pub fn by_client_certificate(&self, der: &[u8]) -> Option<&Arc<Account>> {
        self.by_certificate(&cresset_network::transport::spki_digest(&CertificateDer::from(der)).ok()?)
    }

    /// The enabled account with this subject at the identity provider.
    pub fn by_subject(&self, subject: &str) -> Option<&Arc<Account>> {
        self.by_subject.get(subject).filter(|account| account.is_enabled())
    }

    /// An account, disabled or not.
    pub fn get(&self, id: &AccountId) -> Option<&Arc<Account>> {
        self.accounts.get(id)
    }

    /// All accounts, by pseudonym.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.accounts.values()
    }
}

fn check(account: &Account) -> Result<(), AccountError> {
    let name =
        |name: &str| !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
    if !name(&account.name) || !name(&account.organisation.name) || !account.subject.as_deref().is_none_or(name) {
        return Err(AccountError::invalid(format!(
            "names and subjects have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    if account.keys.len() > KEYS_MAX {
        return Err(AccountError::invalid(format!(
            "an account has {KEYS_MAX} keys at most: wait until one of them ends, or end it"
        )));
    }
    Ok(())
}
