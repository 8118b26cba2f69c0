//! Creates and updates constituents' accounts from a table, all or none.
//!
//! A column that the table has says how things are, also with an empty cell; one that it lacks changes nothing. Where an empty cell
//! would widen access, it changes nothing either: it enables no account, and takes no organisation's last asset.

mod plan;
mod table;

use cresset_interop::spreadsheet::quote;
use serde::{Deserialize, Serialize};

use super::edit::Edit;
use super::{AccountAdmin, AccountError};
use plan::Plan;
use table::Table;

/// Largest file.
pub const IMPORT_BYTES_MAX: usize = 64 << 20;

/// How a table is imported. It is the query of `POST /v1/accounts/import`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportOptions {
    /// Only says what would change.
    pub dry_run: bool,
    /// Lifetime of new keys in days.
    pub days: u64,
    /// New keys are read-only.
    pub read_only: bool,
    /// Also gives each enabled account that exists a new key. Its old ones last two more weeks.
    pub new_keys: bool,
    /// Headings of columns to leave out, with commas between them.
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
    /// How many others differ, also in their assets or keys.
    pub updated: usize,
    /// How many are as the table says already.
    pub unchanged: usize,
    /// How many get a key.
    pub keys: usize,
    /// How many enabled accounts of the table have a need to know and no assets, and so see every victim.
    pub without_assets: usize,
    /// The new and the updated ones, in the order of the table.
    pub accounts: Vec<ImportedAccount>,
}

/// An account that an import creates or updates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportedAccount {
    /// Its first line in the table.
    pub line: usize,
    /// Whether it is new.
    pub created: bool,
    /// Its pseudonym; `None` for a new one in a dry run.
    pub id: Option<String>,
    /// Name of the person or system.
    pub name: String,
    /// Name of its organisation.
    pub organisation: String,
    /// Where its notifications go.
    pub email: Option<String>,
    /// Its new key, which is shown only this once; never in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl ImportReport {
    /// Takes the new keys out of the report, as CSV.
    pub fn take_keys(&mut self) -> String {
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

impl AccountAdmin {
    /// Imports a file for the operator with this Unix user id. It blocks.
    pub fn import(&self, uid: u32, file: Vec<u8>, options: &ImportOptions) -> Result<ImportReport, AccountError> {
        let table = Table::read(file, &options.ignore_columns)?;
        let apply = |edit: &mut Edit| Plan::new(self, &table, options, edit).apply(edit);
        if options.dry_run {
            return apply(&mut Edit::new(&self.accounts.snapshot()));
        }
        let report = self.accounts.write(apply)?;
        tracing::info!(uid, created = report.created, updated = report.updated, "accounts were imported");
        Ok(report)
    }
}
