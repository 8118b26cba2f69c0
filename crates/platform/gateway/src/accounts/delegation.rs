//! Account administration that is delegated to a constituent's administrator.
//!
//! Administrators cannot escalate privileges: they can create and rekey only accounts with a subset of their own permissions. They
//! cannot change the assets, which apply to the whole organisation.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::log::two_person::derive_user_number;
use cresset_hub::membership::MembershipSnapshot;

use super::account::Result;
use super::admin::{
    add_key_and_expire_old, generate_key_with_lifetime, parse_account_id, summarise_account, to_key_scope,
};
use super::recording::{record_account_change, remember_keys};
use super::{
    Account, AccountAdmin, AccountError, AccountIndex, AccountList, AccountPage, AccountSummary, Accounts,
    DelegatedAccountRequest, KeyRequest,
};

/// Maximum number of accounts per organisation. Operators may exceed it.
const COLLEAGUES_MAX: usize = 200;

impl AccountAdmin {
    pub(crate) fn list_colleagues(&self, administrator: &Account, page: AccountPage) -> AccountList {
        let snapshot = self.hub.membership();
        let accounts = self.accounts.snapshot();
        paginate(find_colleagues(&accounts, administrator), page, |account| {
            summarise_for_administrator(account, administrator, &snapshot)
        })
    }

    /// The accounts as an auditor sees them: no names or addresses of persons, and no sharing groups.
    pub(crate) fn list_pseudonymised_accounts(&self, page: AccountPage) -> AccountList {
        let snapshot = self.hub.membership();
        let accounts = self.accounts.snapshot();
        paginate(accounts.all().collect(), page, |account| AccountSummary {
            name: String::new(),
            subject: None,
            groups: BTreeSet::new(),
            email: None,
            ..summarise_account(account, &snapshot)
        })
    }

    /// Adds an account to the organisation of `administrator`, and returns it with its first API key.
    ///
    /// This lets an organisation that the hub serves manage its own staff without asking the hub's operators. The
    /// new account may have no more rights than the administrator.
    pub(crate) fn add_colleague(
        &self,
        administrator: &Account,
        request: DelegatedAccountRequest,
    ) -> Result<AccountList> {
        let now = self.hub.now();
        if find_colleagues(&self.accounts.snapshot(), administrator).len() >= COLLEAGUES_MAX {
            return Err(AccountError::invalid(format!(
                "your organisation has {COLLEAGUES_MAX} accounts already: ask the hub's operators"
            )));
        }

        // `key` is the secret for the user, and `entry` is the digest and expiry that we store.
        let (key, entry) = generate_key_with_lifetime(now, request.days, to_key_scope(request.read_only))?;

        // The organisation and the kind of account come from the administrator, never from the request.
        let organisation = administrator.organisation.clone();
        let account = Account {
            need_to_know: request.need_to_know,

            // An unknown name leaves the set empty, which the check below notices.
            groups: self.resolve_group_ids(&request.groups).unwrap_or_default(),
            keys: vec![entry],
            contributes: request.contributes,
            arrival_times: request.arrival_times,
            stix_version: request.stix_version,
            language: administrator.language.clone(),
            time_zone: administrator.time_zone.clone(),
            ..Account::new(AccountId::generate()?, &request.name, organisation, administrator.kind, now)
        };

        // An unknown group gets the same error as a forbidden one, so that the administrator cannot probe for groups.
        let requested_groups: BTreeSet<_> = request.groups.iter().collect();
        let has_unknown_group = account.groups.len() != requested_groups.len();
        if has_unknown_group || !account.has_no_more_rights_than(administrator) {
            return Err(AccountError::invalid("an account cannot get more rights than yours: ask the hub's operators"));
        }

        // The response is the only place where its key can ever be read.
        let account = self.accounts.add(account)?;
        Ok(self.log_and_report_change(administrator, &account, "added", Some(key.expose_plaintext().to_owned())))
    }

    /// Lets an organisation's administrator replace the API key of the colleague with account `id`, for example
    /// after it was lost or leaked. Returns the account with its new key.
    pub(crate) fn rotate_colleague_api_key(
        &self,
        administrator: &Account,
        id: &str,
        request: &KeyRequest,
    ) -> Result<AccountList> {
        let colleague = find_colleague(&self.accounts, administrator, id)?;
        check_may_rotate_api_key(administrator, &colleague)?;
        remember_keys(&self.hub, [&*colleague]);

        // Store the new key's digest. The old keys stay valid for a grace period, unless `at_once` is set.
        let now = self.hub.now();
        let (key, entry) = generate_key_with_lifetime(now, request.days, to_key_scope(request.read_only))?;
        let changed = self
            .accounts
            .update_account(&colleague.id, |account| add_key_and_expire_old(account, entry, now, request.at_once))?;

        Ok(self.log_and_report_change(
            administrator,
            &changed,
            "given a new key",
            Some(key.expose_plaintext().to_owned()),
        ))
    }

    /// Disables a colleague's account. Only operators can re-enable accounts, so that an administrator cannot overrule them.
    pub(crate) fn disable_colleague(&self, administrator: &Account, id: &str) -> Result<AccountList> {
        let colleague = find_colleague(&self.accounts, administrator, id)?;
        let now = self.hub.now();
        let changed = self.accounts.update_account(&colleague.id, |account| account.disable(now))?;
        Ok(self.log_and_report_change(administrator, &changed, "disabled", None))
    }

    fn log_and_report_change(&self, by: &Account, account: &Account, action: &str, key: Option<String>) -> AccountList {
        tracing::info!(account = %account.id, by = %by.id, "an account was {action}");
        record_account_change(
            &self.hub,
            derive_user_number(&by.id),
            &format!("{action} by its administrator:"),
            account,
        );

        AccountList {
            accounts: vec![summarise_for_administrator(account, by, &self.hub.membership())],
            key,
            total: None,
        }
    }
}

/// Fails unless `administrator` may give `colleague` a new key.
fn check_may_rotate_api_key(administrator: &Account, colleague: &Account) -> Result<()> {
    // The administrator learns the new key, so it must not give them rights that they lack.
    if !colleague.has_no_more_rights_than(administrator) || !colleague.is_enabled() {
        return Err(AccountError::invalid(
            "this account has more rights than yours, or is disabled: the hub's operators can give it a key",
        ));
    }

    // No administrator may be rekeyed here, not even the caller. Otherwise a thief could use a leaked key that is
    // about to expire to create a two-year key, and revoke the owner's.
    if colleague.administers {
        return Err(AccountError::invalid(
            "this account is an administrator: only the hub's operators can give it a key",
        ));
    }
    Ok(())
}

fn paginate(all: Vec<&Arc<Account>>, page: AccountPage, summarise: impl Fn(&Account) -> AccountSummary) -> AccountList {
    let total = page.offset.or(page.limit).map(|_| all.len());
    let listed = all.into_iter().skip(page.offset.unwrap_or(0)).take(page.limit.unwrap_or(usize::MAX));
    AccountList { accounts: listed.map(|account| summarise(account)).collect(), key: None, total }
}

/// Leaves out the sharing groups that the administrator is not in.
fn summarise_for_administrator(
    account: &Account,
    administrator: &Account,
    snapshot: &MembershipSnapshot,
) -> AccountSummary {
    let groups = account.groups.intersection(&administrator.groups).copied().collect();
    summarise_account(&Account { groups, ..account.clone() }, snapshot)
}

/// The accounts of a constituent's organisation, ordered by id. Empty unless the administrator is a constituent.
fn find_colleagues<'a>(accounts: &'a AccountIndex, administrator: &Account) -> Vec<&'a Arc<Account>> {
    let all = accounts.organisation_accounts(administrator.organisation.uuid);
    all.filter(|account| administrator.is_constituent() && account.is_constituent()).collect()
}

/// Finds an account of the administrator's organisation. Any other account is reported as not found.
fn find_colleague(accounts: &Accounts, administrator: &Account, id: &str) -> Result<Arc<Account>> {
    let id = parse_account_id(id)?;
    let known = find_colleagues(&accounts.snapshot(), administrator).into_iter().find(|one| one.id == id).cloned();
    known.ok_or(AccountError::NotFound)
}
