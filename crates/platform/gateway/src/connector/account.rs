//! Resolves a connector's `account` setting. The connector delivers only what policy lets that account read.

use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

use crate::accounts::{Account, AccountIndex};

/// The account that a connector's `account` setting resolved to. The connector stores it with its cursor.
///
/// Names are not unique, and constituents can choose some. Pinning keeps the same account in use if another gets its name. A
/// removed account is not replaced until the setting changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountPin {
    /// The setting when the account was pinned. If empty, `id` only breaks ties between accounts with the same name.
    pub setting: String,
    /// The id of the chosen account.
    pub id: Option<String>,
}

/// Why an `account` setting selects no account.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", self.problem())]
pub enum AccountPinError {
    /// Nothing matches.
    Unknown(String),
    /// Several accounts match, and none of them is pinned.
    Ambiguous(String),
    /// The pinned account no longer exists.
    Removed(String),
}

impl Diagnostic for AccountPinError {
    fn problem(&self) -> Problem {
        match self {
            Self::Unknown(name) => Problem::hinted(
                format!("no enabled account has the name or id `{name}`"),
                "`cresset account list` shows the accounts",
            ),
            Self::Ambiguous(name) => Problem::hinted(
                format!("several accounts are named `{name}`"),
                "use the id that `cresset account list` shows",
            ),
            Self::Removed(name) => Problem::hinted(
                format!("the account that `{name}` named was removed"),
                "set `account` to an id from `cresset account list`",
            ),
        }
    }
}

impl AccountPin {
    /// Resolves `setting`, a name or id, and pins the result. The caller must check that the account is enabled.
    pub fn resolve_and_pin(&mut self, accounts: &AccountIndex, setting: &str) -> Result<Arc<Account>, AccountPinError> {
        let pinned = self.id.as_deref().and_then(AccountId::parse).and_then(|id| accounts.get(&id));
        if self.id.is_some() && !setting.is_empty() && self.setting == setting {
            return pinned.cloned().ok_or_else(|| AccountPinError::Removed(setting.to_owned()));
        }

        let id = AccountId::parse(setting);
        let is_named = |account: &Account| account.name == setting || Some(account.id) == id;
        let named: Vec<&Arc<Account>> = accounts.all().filter(|account| is_named(account)).collect();
        let account = match (pinned.filter(|account| is_named(account)), named.as_slice()) {
            (Some(account), _) | (None, &[account]) => Arc::clone(account),
            (None, []) => return Err(AccountPinError::Unknown(setting.to_owned())),
            (None, _) => return Err(AccountPinError::Ambiguous(setting.to_owned())),
        };

        *self = Self { setting: setting.to_owned(), id: Some(account.id.to_string()) };
        Ok(account)
    }
}
