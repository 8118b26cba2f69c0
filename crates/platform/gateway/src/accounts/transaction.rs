//! A transaction on the accounts: changes are validated one by one and committed together.

use std::collections::BTreeSet;

use cresset_hub::access::AccountId;
use cresset_interop::assets::Assets;
use cresset_protocol::ids::ObjectUuid;

use super::account::{KEYS_MAX, NAME_BYTES_MAX};
use super::{Account, AccountError, AccountIndex};

const ACCOUNTS_MAX: usize = 100_000;
const ASSETS_MAX: usize = 20_000;

/// A working copy of the accounts with uncommitted changes.
pub(super) struct AccountTransaction {
    index: AccountIndex,
    changed: AccountChangeSet,
}

#[derive(Clone, Debug, Default)]
pub(super) struct AccountChangeSet {
    pub(super) accounts: BTreeSet<AccountId>,
    pub(super) organisations: BTreeSet<ObjectUuid>,
    /// Whether personal data was removed, and so must be erased from every file.
    pub(super) erases: bool,
}

impl AccountChangeSet {
    pub(super) fn count(&self) -> usize {
        self.accounts.len() + self.organisations.len()
    }
}

impl AccountTransaction {
    pub(super) fn new(index: &AccountIndex) -> Self {
        Self { index: index.clone(), changed: AccountChangeSet::default() }
    }

    pub(super) fn index(&self) -> &AccountIndex {
        &self.index
    }

    /// Validates an account, and adds it or replaces the one with the same id.
    pub(super) fn validate_and_upsert(&mut self, account: Account) -> Result<(), AccountError> {
        validate_account(&account)?;
        if let Some(credential) = self.index.find_duplicate_credential(&account) {
            return Err(AccountError::invalid(format!("another account has this {credential}")));
        }

        match self.index.get(&account.id) {
            Some(old) if **old == account => return Ok(()),
            Some(old) => self.changed.erases |= replaces_personal_data(old, &account),
            None if self.index.count() >= ACCOUNTS_MAX => {
                return Err(AccountError::invalid(format!("this hub has {ACCOUNTS_MAX} accounts already")));
            }
            None => {}
        }

        self.changed.accounts.insert(account.id);
        self.index.insert(account);
        Ok(())
    }

    pub(super) fn remove(&mut self, id: &AccountId) -> Result<Account, AccountError> {
        let removed = self.index.remove(id).ok_or(AccountError::NotFound)?;
        self.changed.accounts.insert(*id);
        self.changed.erases = true;
        Ok(Account::clone(&removed))
    }

    pub(super) fn set_assets(&mut self, organisation: ObjectUuid, assets: Assets) -> Result<(), AccountError> {
        if assets.entries().len() > ASSETS_MAX {
            return Err(AccountError::invalid(format!(
                "an organisation can have {ASSETS_MAX} assets at most: merge adjacent networks, and leave out subdomains"
            )));
        }
        let old = self.index.assets_of(&organisation).map(|old| old.entries()).unwrap_or_default();
        if old != assets.entries() {
            self.changed.organisations.insert(organisation);
            self.index.set_assets(organisation, assets);
        }
        Ok(())
    }

    pub(super) fn into_parts(self) -> (AccountIndex, AccountChangeSet) {
        (self.index, self.changed)
    }
}

/// Whether `new` overwrites personal data of `old`, which must then be erased from the files too.
fn replaces_personal_data(old: &Account, new: &Account) -> bool {
    let is_replaced = |old: &Option<String>, new: &Option<String>| old.is_some() && old != new;
    old.name != new.name || is_replaced(&old.email, &new.email) || is_replaced(&old.subject, &new.subject)
}

fn validate_account(account: &Account) -> Result<(), AccountError> {
    let name =
        |name: &str| !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
    if !name(&account.name) || !name(&account.organisation.name) || !account.subject.as_deref().is_none_or(name) {
        return Err(AccountError::invalid(format!(
            "names and subjects must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    if account.keys.len() > KEYS_MAX {
        return Err(AccountError::invalid(format!(
            "an account can have {KEYS_MAX} keys at most: wait until one expires, or revoke the old keys"
        )));
    }
    Ok(())
}
