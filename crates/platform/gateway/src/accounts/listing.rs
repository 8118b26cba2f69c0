//! Searches and pages the accounts.

use std::sync::Arc;

use cresset_interop::assets::Asset;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde::{Deserialize, Serialize};

use super::admin::{account_kind, summarise_account};
use super::recording::add_last_uses;
use super::{Account, AccountAdmin, AccountKind, AccountList};

/// An account filter. The default selects all accounts, sorted by id. Any other query sorts by organisation and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountQuery {
    /// Part of an id, name, organisation, sector, e-mail address or product, in any letter case; or a value inside the assets.
    pub search: Option<String>,
    /// Only accounts of this kind.
    pub kind: Option<AccountKind>,
    /// Only enabled accounts whose last key has expired, or expires within this many days.
    pub expiring_days: Option<u64>,
    /// Matches to skip.
    pub offset: usize,
    /// Maximum number of matches to return.
    pub limit: Option<usize>,
}

impl AccountAdmin {
    /// Every account.
    pub fn list(&self) -> AccountList {
        self.list_matching_accounts(&AccountQuery::default())
    }

    /// The accounts that a query selects. If it asks for a page, the list also says how many match.
    pub fn list_matching_accounts(&self, query: &AccountQuery) -> AccountList {
        let snapshot = self.hub.membership();
        let matches = self.find_all_matches(query);
        let page = matches.iter().skip(query.offset).take(query.limit.unwrap_or(usize::MAX));
        AccountList {
            accounts: page.map(|account| summarise_account(account, &snapshot)).collect(),
            key: None,
            total: (query.offset > 0 || query.limit.is_some()).then_some(matches.len()),
        }
    }

    /// [`Self::list_matching_accounts`] with the last use of each, for operators. This call blocks.
    pub fn list_with_last_uses(&self, query: &AccountQuery) -> AccountList {
        let mut list = self.list_matching_accounts(query);
        // An operator must be able to find an account, and disable it, while the database fails.
        if let Err(error) = add_last_uses(&self.hub, &mut list.accounts) {
            tracing::error!(%error, "cannot read when the accounts were last used");
        }
        list
    }

    /// Returns all matches, ignoring `offset` and `limit`.
    pub(super) fn find_all_matches(&self, query: &AccountQuery) -> Vec<Arc<Account>> {
        let search = query.search.as_deref().map(|text| (text.trim().to_lowercase(), Observable::read(text)));
        let deadline =
            query.expiring_days.map(|days| self.hub.now().0.saturating_add(days.saturating_mul(SECONDS_PER_DAY)));
        let is_match = |account: &&Arc<Account>| {
            let ends_by = |time: u64| account.is_enabled() && account.keys.iter().all(|key| key.expires.0 <= time);
            query.kind.is_none_or(|kind| account_kind(account) == kind)
                && deadline.is_none_or(ends_by)
                && search.as_ref().is_none_or(|(text, value)| matches_search(account, text, value))
        };

        let mut matches: Vec<Arc<Account>> = self.accounts.snapshot().all().filter(is_match).cloned().collect();
        if *query != AccountQuery::default() {
            matches
                .sort_by_cached_key(|account| (account.organisation.name.to_lowercase(), account.name.to_lowercase()));
        }
        matches
    }
}

fn matches_search(account: &Account, text: &str, value: &Observable) -> bool {
    let sector = account.organisation.sector.map(|sector| sector.name());
    let names =
        [Some(account.name.as_str()), Some(account.organisation.name.as_str()), account.email.as_deref(), sector];
    let is_product = |asset: &Asset| matches!(asset, Asset::Product(product) if product.to_lowercase().contains(text));
    names.into_iter().flatten().any(|name| name.to_lowercase().contains(text))
        || account.id.to_string().starts_with(text)
        || account.assets.as_ref().is_some_and(|assets| assets.covers(value) || assets.entries().iter().any(is_product))
}
