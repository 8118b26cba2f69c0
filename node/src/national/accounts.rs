//! All accounts, in memory and in one file.
//!
//! The file holds names of people: what is removed here is gone from it at once, and it belongs in no backup for longer than
//! the names may be kept.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use cresset_hub::access::AccountId;
use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_protocol::codec;
use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use thiserror::Error;

use super::account::{Account, KEYS_MAX, KeyScope, NAME_BYTES_MAX};
use super::api_key::KeyDigest;

/// Accounts of one hub.
const ACCOUNTS_MAX: usize = 10_000;
const ACCOUNTS_BYTES_MAX: usize = ACCOUNTS_MAX * 8_192;

/// Every account of this hub.
#[derive(Debug)]
pub(crate) struct Accounts {
    path: PathBuf,
    book: RwLock<Arc<Book>>,
    /// Held while the file is written, so that no change is lost.
    writing: Mutex<()>,
}

/// One state of the file, with the ways to look somebody up.
#[derive(Debug, Default)]
pub(crate) struct Book {
    accounts: BTreeMap<AccountId, Arc<Account>>,
    by_key: HashMap<KeyDigest, (Arc<Account>, UnixSeconds, KeyScope)>,
    by_certificate: HashMap<SpkiDigest, Arc<Account>>,
    by_subject: HashMap<String, Arc<Account>>,
}

impl Accounts {
    /// Reads the file in a directory, which is made if it is missing; without a file there is no account.
    pub(crate) fn open(directory: &Path) -> Result<Self, AccountsError> {
        data_dir::create_private(directory)?;
        let path = directory.join("accounts.cbor");
        let accounts = match data_dir::read(&path, ACCOUNTS_BYTES_MAX) {
            Ok(bytes) => codec::decode(&bytes, ACCOUNTS_BYTES_MAX)
                .map_err(|_| DataDirError::Damaged { path: path.clone(), what: "accounts of the national side" })?,
            Err(DataDirError::Missing { .. }) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { path, book: RwLock::new(Arc::new(Book::new(accounts))), writing: Mutex::new(()) })
    }

    /// The accounts as they are now.
    pub(crate) fn book(&self) -> Arc<Book> {
        self.book.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds an account.
    pub(crate) fn add(&self, account: Account) -> Result<(), AccountsError> {
        self.write(|accounts| {
            if accounts.len() >= ACCOUNTS_MAX {
                return Err(AccountsError::TooMany);
            }
            if account.certificate.is_some() && accounts.values().any(|other| other.certificate == account.certificate)
            {
                return Err(AccountsError::CertificateTaken);
            }
            if account.subject.is_some() && accounts.values().any(|other| other.subject == account.subject) {
                return Err(AccountsError::SubjectTaken);
            }
            accounts.insert(account.id, Arc::new(account));
            Ok(())
        })
    }

    /// Changes an account.
    pub(crate) fn change(&self, id: &AccountId, change: impl FnOnce(&mut Account)) -> Result<Account, AccountsError> {
        self.write(|accounts| {
            let account = accounts.get_mut(id).ok_or(AccountsError::Unknown)?;
            let changed = Arc::make_mut(account);
            change(changed);
            Ok(changed.clone())
        })
    }

    /// Forgets an account, its name and keys included.
    pub(crate) fn remove(&self, id: &AccountId) -> Result<Account, AccountsError> {
        self.write(|accounts| accounts.remove(id).map(Arc::unwrap_or_clone).ok_or(AccountsError::Unknown))
    }

    /// Changes the file first: what is in force is never more than what is kept.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<AccountId, Arc<Account>>) -> Result<T, AccountsError>,
    ) -> Result<T, AccountsError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut accounts = self.book().accounts.clone();
        let outcome = change(&mut accounts)?;
        let accounts: Vec<Account> = accounts.into_values().map(Arc::unwrap_or_clone).collect();
        accounts.iter().try_for_each(check)?;
        data_dir::write(&self.path, &codec::encode(&accounts))?;
        *self.book.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(Book::new(accounts));
        Ok(outcome)
    }
}

impl Book {
    fn new(accounts: Vec<Account>) -> Self {
        let mut book = Self::default();
        for account in accounts.into_iter().map(Arc::new) {
            for key in &account.keys {
                book.by_key.insert(key.digest, (account.clone(), key.expires, key.scope));
            }
            if let Some(subject) = &account.subject {
                book.by_subject.insert(subject.clone(), account.clone());
            }
            if let Some(key) = account.certificate {
                book.by_certificate.insert(key, account.clone());
            }
            book.accounts.insert(account.id, account);
        }
        book
    }

    /// Whose API key this is, if both count now, and what it is good for.
    pub(crate) fn by_key(&self, digest: &KeyDigest, now: UnixSeconds) -> Option<(&Arc<Account>, KeyScope)> {
        let (account, expires, scope) = self.by_key.get(digest)?;
        (account.is_enabled() && now < *expires).then_some((account, *scope))
    }

    /// Whose client certificate this is.
    pub(crate) fn by_certificate(&self, key: &SpkiDigest) -> Option<&Arc<Account>> {
        self.by_certificate.get(key).filter(|account| account.is_enabled())
    }

    /// Who this is to the organisation's identity provider.
    pub(crate) fn by_subject(&self, subject: &str) -> Option<&Arc<Account>> {
        self.by_subject.get(subject).filter(|account| account.is_enabled())
    }

    /// One of them, disabled or not.
    pub(crate) fn get(&self, id: &AccountId) -> Option<&Arc<Account>> {
        self.accounts.get(id)
    }

    /// All of them, by pseudonym.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.accounts.values()
    }
}

fn check(account: &Account) -> Result<(), AccountsError> {
    let name =
        |name: &str| !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
    if !name(&account.name) || !name(&account.organisation.name) || !account.subject.as_deref().is_none_or(name) {
        return Err(AccountsError::Name);
    }
    if account.keys.len() > KEYS_MAX {
        return Err(AccountsError::TooManyKeys);
    }
    Ok(())
}

/// Why accounts cannot be read or changed.
#[derive(Debug, Error)]
pub(crate) enum AccountsError {
    /// The file.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// No such account.
    #[error("there is no such account")]
    Unknown,
    /// No room.
    #[error("this hub has {ACCOUNTS_MAX} accounts already")]
    TooMany,
    /// Too many keys at a time.
    #[error("an account has {KEYS_MAX} keys at most: wait until one of them ends, or end it")]
    TooManyKeys,
    /// One certificate cannot stand for two accounts.
    #[error("another account has this client certificate")]
    CertificateTaken,
    /// One person of the identity provider cannot stand for two accounts.
    #[error("another account has this subject")]
    SubjectTaken,
    /// An impossible name.
    #[error("names and subjects have 1 to {NAME_BYTES_MAX} bytes and no control characters")]
    Name,
}
