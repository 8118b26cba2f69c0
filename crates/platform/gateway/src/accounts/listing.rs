//! Lists the accounts: searched and in pages, or as a table that can be imported again.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::assets::{Asset, AssetKind};
use cresset_interop::observable::Observable;
use cresset_interop::spreadsheet::{heading_key, list_cell, quote};
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde::{Deserialize, Serialize};

use super::admin::{account_kind, summarise_account};
use super::recording::add_last_uses;
use super::{Account, AccountAdmin, AccountKind, AccountList, AccountSummary, AssetLists};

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
    fn find_all_matches(&self, query: &AccountQuery) -> Vec<Arc<Account>> {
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

    /// Exports the constituents' accounts, without keys, as CSV for [`Self::import_accounts_file`]. An organisation's assets are in its first
    /// row. `search` works as in [`AccountQuery`].
    pub fn export_constituents_csv(&self, search: Option<String>) -> String {
        let query = AccountQuery { search, kind: Some(AccountKind::Constituent), ..AccountQuery::default() };
        let snapshot = self.hub.membership();
        let mut organisations = BTreeSet::new();

        let mut table = COLUMNS.map(|(_, heading)| heading).join(",") + "\n";
        for account in self.find_all_matches(&query) {
            let is_first = organisations.insert(account.organisation.uuid);
            let assets =
                if is_first { AssetLists::from_assets(account.assets.as_deref()) } else { AssetLists::default() };
            let account = summarise_account(&account, &snapshot);
            table.push_str(&COLUMNS.map(|(column, _)| quote(&column.format_cell(&account, &assets))).join(","));
            table.push('\n');
        }
        table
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CsvColumn {
    Id,
    Name,
    Organisation,
    OrganisationUuid,
    Sector,
    PublicBody,
    NeedToKnow,
    Groups,
    Contributes,
    Administers,
    Subject,
    Email,
    Disabled,
    Assets(AssetKind),
}

/// Every column with its heading, in the order of an export.
pub(super) const COLUMNS: [(CsvColumn, &str); 16] = [
    (CsvColumn::Id, "id"),
    (CsvColumn::Name, "name"),
    (CsvColumn::Organisation, "organisation"),
    (CsvColumn::OrganisationUuid, "organisation_uuid"),
    (CsvColumn::Sector, "sector"),
    (CsvColumn::PublicBody, "public_body"),
    (CsvColumn::NeedToKnow, "need_to_know"),
    (CsvColumn::Groups, "groups"),
    (CsvColumn::Contributes, "contributes"),
    (CsvColumn::Administers, "administers"),
    (CsvColumn::Subject, "subject"),
    (CsvColumn::Email, "email"),
    (CsvColumn::Disabled, "disabled"),
    (CsvColumn::Assets(AssetKind::Network), "networks"),
    (CsvColumn::Assets(AssetKind::Domain), "domains"),
    (CsvColumn::Assets(AssetKind::Product), "products"),
];

impl CsvColumn {
    /// Finds the column with this heading, ignoring case, spaces and punctuation.
    pub(super) fn from_heading(heading: &str) -> Option<Self> {
        let key = heading_key(heading).replace("organization", "organisation");
        match key.as_str() {
            "accountname" => Some(Self::Name),
            "org" | "organisationname" => Some(Self::Organisation),
            "group" => Some(Self::Groups),
            "mail" | "emailaddress" | "contact" | "contactemail" => Some(Self::Email),
            _ => {
                let named = COLUMNS.iter().find(|(_, name)| heading_key(name) == key).map(|(column, _)| *column);
                named.or_else(|| AssetKind::of_heading(heading).map(Self::Assets))
            }
        }
    }

    fn format_cell(self, account: &AccountSummary, assets: &AssetLists) -> String {
        let flag = |is_set: bool| String::from(if is_set { "yes" } else { "no" });
        match self {
            Self::Id => account.id.clone(),
            Self::Name => account.name.clone(),
            Self::Organisation => account.organisation.name.clone(),
            Self::OrganisationUuid => account.organisation.uuid.clone().unwrap_or_default(),
            Self::Sector => account.organisation.sector.clone().unwrap_or_default(),
            Self::PublicBody => flag(account.organisation.public_body),
            Self::NeedToKnow => flag(account.need_to_know),
            Self::Groups => list_cell(&Vec::from_iter(account.groups.iter().cloned())),
            Self::Contributes => flag(account.contributes),
            Self::Administers => flag(account.administers),
            Self::Subject => account.subject.clone().unwrap_or_default(),
            Self::Email => account.email.clone().unwrap_or_default(),
            Self::Disabled => flag(account.disabled.is_some()),
            Self::Assets(AssetKind::Network) => list_cell(&assets.networks),
            Self::Assets(AssetKind::Domain) => list_cell(&assets.domains),
            Self::Assets(AssetKind::Product) => list_cell(&assets.products),
        }
    }
}
