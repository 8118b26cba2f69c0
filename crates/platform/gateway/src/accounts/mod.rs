//! Who may call: accounts, their credentials and assets, and their administration.

mod account;
mod admin;
mod delegation;
mod import;
mod index;
mod listing;
mod recording;
mod registry;
mod revocations;
#[cfg(test)]
mod tests;
mod types;

#[cfg(test)]
pub(crate) use account::ApiKey;
pub use account::{Account, AccountError, AccountKey, KeyDigest, KeyScope, Organisation, StixVersion};
pub use admin::{AccountAdmin, AssetChange, AssetRequest, OrganisationAssets};
pub use import::{IMPORT_BYTES_MAX, ImportOptions, ImportReport, ImportedAccount};
pub use index::AccountIndex;
pub use listing::AccountQuery;
pub use recording::record_account_change;
pub use registry::Accounts;
pub use revocations::merge_backup_revocations;
pub use types::{
    AccountKind, AccountList, AccountOrganisation, AccountRequest, AccountRole, AccountSummary, AssetLists, LastUse,
};
pub(crate) use types::{AccountPage, DelegatedAccountRequest, KeyRequest};

/// What every account is told while a restore may have revived disabled ones.
pub const ACCOUNTS_WAIT: &str = "The hub was restored from a backup, and accepts no account until its peers or its operator have confirmed that. Try again later.";
