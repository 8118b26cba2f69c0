//! What a constituent's administrator may do about the accounts of its own organisation, without the hub's operators.
//!
//! Nobody comes into more than the administrator has: a new account gets a part of its rights, and only an account within them gets a
//! new key from it.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::membership::Snapshot;
use cresset_policy::ClientKind;

use super::Hub;
use super::accounts::{account_id, line, new_key, replace_keys, scope};
use crate::api::national::{AccountLine, AccountsAnswer, ColleagueOrder, KeyOrder};
use crate::national::account::Account;
use crate::national::accounts::Accounts;

/// Accounts of one organisation; operators may add more.
const COLLEAGUES_MAX: usize = 200;

impl Hub {
    /// The accounts that an administrator looks after.
    pub(crate) fn colleagues(&self, accounts: &Accounts, administrator: &Account) -> AccountsAnswer {
        let snapshot = self.parts.membership.snapshot();
        let book = accounts.book();
        let colleagues = book.all().filter(|account| are_colleagues(administrator, account));
        AccountsAnswer {
            accounts: colleagues.map(|account| shown(account, administrator, &snapshot)).collect(),
            key: None,
        }
    }

    /// Every account as an auditor sees it: no names of persons or sharing groups.
    pub(crate) fn pseudonyms(&self, accounts: &Accounts) -> AccountsAnswer {
        let unnamed = |account: AccountLine| AccountLine {
            name: String::new(),
            subject: None,
            groups: BTreeSet::new(),
            ..account
        };
        let AccountsAnswer { accounts, key } = self.accounts(accounts);
        AccountsAnswer { accounts: accounts.into_iter().map(unnamed).collect(), key }
    }

    /// Adds an account with a part of the administrator's rights.
    pub(crate) fn add_colleague(
        &self,
        accounts: &Accounts,
        administrator: &Account,
        order: ColleagueOrder,
    ) -> Result<AccountsAnswer, ServiceError> {
        let now = self.parts.log.now();
        if accounts.book().all().filter(|account| are_colleagues(administrator, account)).count() >= COLLEAGUES_MAX {
            return Err(ServiceError::usage(format!(
                "your organisation has {COLLEAGUES_MAX} accounts already: ask the hub's operators"
            )));
        }
        let groups = self.group_ids(&order.groups).unwrap_or_default();
        let (key, entry) = new_key(now, order.days, scope(order.read_only))?;
        let account = Account {
            id: AccountId::generate().map_err(|_| ServiceError::internal("this machine gives no randomness"))?,
            name: order.name,
            organisation: administrator.organisation.clone(),
            kind: administrator.kind,
            cleared: false,
            need_to_know: order.need_to_know,
            groups,
            keys: vec![entry],
            certificate: None,
            created: now,
            disabled: None,
            publishes: false,
            contributes: order.contributes,
            administers: false,
            subject: None,
        };
        // Groups that the administrator is not in are unknown to it, whether there are such or not.
        if account.groups.len() != order.groups.iter().collect::<BTreeSet<_>>().len()
            || !account.is_within(administrator)
        {
            return Err(ServiceError::usage("an account cannot get more rights than yours: ask the hub's operators"));
        }
        accounts.add(account.clone())?;
        Ok(self.ordered(administrator, &account, "added", Some(key.reveal().to_owned())))
    }

    /// Gives a colleague's account a new key.
    pub(crate) fn rekey_colleague(
        &self,
        accounts: &Accounts,
        administrator: &Account,
        id: &str,
        order: &KeyOrder,
    ) -> Result<AccountsAnswer, ServiceError> {
        let colleague = colleague(accounts, administrator, id)?;
        if !colleague.is_within(administrator) || !colleague.is_enabled() {
            return Err(ServiceError::usage(
                "this account has more rights than yours, or is disabled: the hub's operators can give it a key",
            ));
        }
        // Otherwise a key that was lost with a day to live would order one for two years, and end the owner's.
        if colleague.administers {
            return Err(ServiceError::usage("this account looks after others: the hub's operators give it its keys"));
        }
        let now = self.parts.log.now();
        let (key, entry) = new_key(now, order.days, scope(order.read_only))?;
        let changed = accounts.change(&colleague.id, |account| replace_keys(account, entry, now, order.at_once))?;
        Ok(self.ordered(administrator, &changed, "given a new key", Some(key.reveal().to_owned())))
    }

    /// Refuses a colleague's calls from now on. Only operators take that back: it may be theirs.
    pub(crate) fn disable_colleague(
        &self,
        accounts: &Accounts,
        administrator: &Account,
        id: &str,
    ) -> Result<AccountsAnswer, ServiceError> {
        let (colleague, now) = (colleague(accounts, administrator, id)?, self.parts.log.now());
        let disable = |account: &mut Account| account.disabled = account.disabled.or(Some(now));
        let changed = accounts.change(&colleague.id, disable)?;
        Ok(self.ordered(administrator, &changed, "disabled", None))
    }

    fn ordered(&self, by: &Account, account: &Account, words: &str, key: Option<String>) -> AccountsAnswer {
        tracing::info!(account = %account.id, by = %by.id, "an account of the national side was {words}");
        AccountsAnswer { accounts: vec![shown(account, by, &self.parts.membership.snapshot())], key }
    }
}

/// Who is in no sharing group does not hear that there is one, from a colleague's account neither.
fn shown(account: &Account, administrator: &Account, snapshot: &Snapshot) -> AccountLine {
    let groups = account.groups.intersection(&administrator.groups).copied().collect();
    line(&Account { groups, ..account.clone() }, snapshot)
}

fn are_colleagues(administrator: &Account, account: &Account) -> bool {
    (administrator.kind, account.kind) == (ClientKind::Constituent, ClientKind::Constituent)
        && administrator.organisation.uuid == account.organisation.uuid
}

/// An account of another organisation is not there.
fn colleague(accounts: &Accounts, administrator: &Account, id: &str) -> Result<Arc<Account>, ServiceError> {
    let known = accounts.book().get(&account_id(id)?).filter(|account| are_colleagues(administrator, account)).cloned();
    known.ok_or_else(|| ServiceError::not_found("that account"))
}
