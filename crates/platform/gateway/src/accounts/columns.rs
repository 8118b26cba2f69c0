//! The columns of a table of constituents' accounts, and its export.

use std::collections::BTreeSet;

use cresset_interop::assets::AssetKind;
use cresset_interop::spreadsheet::{heading_key, list_cell, quote};

use super::admin::summarise_account;
use super::{AccountAdmin, AccountKind, AccountQuery, AccountSummary, AssetLists};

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

impl AccountAdmin {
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
