//! Atomically creates and updates constituents' accounts from a table.
//!
//! A column in the table overwrites the stored value, even if the cell is empty; a missing column changes nothing. As an exception,
//! an empty cell never widens access: it neither enables an account nor removes an organisation's last asset.

mod plan;
mod table;

use cresset_interop::spreadsheet::quote;
use serde::{Deserialize, Serialize};

pub use table::IMPORT_BYTES_MAX;

/// Import options: the query parameters of `POST /v1/accounts/import`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportOptions {
    /// Report the changes without applying them.
    pub dry_run: bool,
    /// Lifetime of new keys in days.
    pub days: u64,
    /// New keys are read-only.
    pub read_only: bool,
    /// Also give each existing enabled account a new key. Old keys stay valid for two more weeks.
    pub new_keys: bool,
    /// Comma-separated headings of columns to ignore.
    pub ignore_columns: String,
}

impl Default for ImportOptions {
    fn default() -> Self {
        Self { dry_run: false, days: 365, read_only: false, new_keys: false, ignore_columns: String::new() }
    }
}

/// What an import has changed, or would change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ImportReport {
    /// Whether nothing was stored.
    pub dry_run: bool,
    /// How many accounts are new.
    pub created: usize,
    /// How many existing accounts change, including their assets or keys.
    pub updated: usize,
    /// How many accounts already match the table.
    pub unchanged: usize,
    /// How many accounts get a new key.
    pub keys: usize,
    /// How many enabled accounts of the table have a need to know and no assets, and so see no victims.
    pub without_assets: usize,
    /// The created and updated accounts, in table order.
    pub accounts: Vec<ImportedAccount>,
    /// The products that an organisation gains, in canonical form. Those of the most accounts come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub products: Vec<String>,
}

/// An account that an import creates or updates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportedAccount {
    /// Its first line in the table.
    pub line: usize,
    /// Whether it is new.
    pub created: bool,
    /// The account id; `None` for a new account in a dry run.
    pub id: Option<String>,
    /// Name of the person or system.
    pub name: String,
    /// Name of its organisation.
    pub organisation: String,
    /// The address for notifications.
    pub email: Option<String>,
    /// Its new key, which is shown only this once; never in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl ImportReport {
    /// Takes the new keys out of the report, as CSV.
    pub fn take_new_keys_as_csv(&mut self) -> String {
        let mut text = "id,name,organisation,email,key\n".to_owned();
        for account in &mut self.accounts {
            let Some(key) = account.key.take() else { continue };
            let id = account.id.as_deref().unwrap_or_default();
            let email = account.email.as_deref().unwrap_or_default();
            let cells = [id, account.name.as_str(), account.organisation.as_str(), email, key.as_str()];
            text.push_str(&cells.map(quote).join(","));
            text.push('\n');
        }
        text
    }
}
