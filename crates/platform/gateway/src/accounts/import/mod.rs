//! Atomically creates and updates constituents' accounts from a table.
//!
//! A column in the table overwrites the stored value, even if the cell is empty; a missing column changes nothing. As an exception,
//! an empty cell never widens access: it neither enables an account nor removes an organisation's last asset.

mod table;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_hub::access::AccountId;
use cresset_interop::Row;
use cresset_interop::assets::Asset;
use cresset_interop::spreadsheet::{list_items, name_key, quote};
use cresset_policy::ClientKind;
use cresset_protocol::ids::{GroupId, ObjectUuid, UnixSeconds};
use serde::{Deserialize, Serialize};

use crate::accounts::account::ApiKey;
use crate::accounts::admin::{
    add_key_and_expire_old, compute_key_expiry, generate_key_with_lifetime, parse_email_address,
    parse_organisation_uuid, parse_sector, to_key_scope,
};
use crate::accounts::index::AccountTransaction;
use crate::accounts::listing::CsvColumn;
use crate::accounts::recording::record_import;
use crate::accounts::{Account, AccountAdmin, AccountError, AccountIndex, Organisation};
use table::{AccountImportCell, AccountImportTable, RowError, fail_on_row_errors};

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
    #[serde(skip_serializing_if = "Option::is_none")]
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

/// Spreadsheet spellings of true in English, German and French.
const YES: [&str; 9] = ["yes", "y", "true", "1", "x", "ja", "wahr", "oui", "vrai"];
const NO: [&str; 9] = ["", "no", "n", "false", "0", "nein", "falsch", "non", "faux"];

struct AccountImporter<'a> {
    admin: &'a AccountAdmin,
    table: &'a AccountImportTable,
    options: &'a ImportOptions,
    now: UnixSeconds,
    before: AccountIndex,
    organisations: HashMap<String, BTreeSet<ObjectUuid>>,
    names: HashMap<(ObjectUuid, String), BTreeSet<AccountId>>,
    listed: BTreeMap<AccountId, ImportedAccountState>,
}

/// An account that appears in one or more rows of the table.
struct ImportedAccountState {
    line: usize,
    organisation: ObjectUuid,
    assets: BTreeSet<Asset>,
    key: Option<ApiKey>,
}

impl<'a> AccountImporter<'a> {
    fn new(
        admin: &'a AccountAdmin,
        table: &'a AccountImportTable,
        options: &'a ImportOptions,
        edit: &AccountTransaction,
    ) -> Self {
        let mut plan = Self {
            admin,
            table,
            options,
            now: admin.hub.now(),
            before: edit.index().clone(),
            organisations: HashMap::new(),
            names: HashMap::new(),
            listed: BTreeMap::new(),
        };
        edit.index()
            .all()
            .filter(|account| account.is_constituent())
            .for_each(|account| plan.index_account_and_organisation_names(account));
        plan
    }

    /// Applies all rows to `edit`, which must be discarded after an error.
    fn apply_all_rows(mut self, edit: &mut AccountTransaction) -> Result<ImportReport, AccountError> {
        compute_key_expiry(self.now, self.options.days)?;
        let table = self.table;
        let mut faults: Vec<RowError> = table.rows.iter().filter_map(|row| self.apply_row(edit, row).err()).collect();
        faults.extend(self.set_assets_and_collect_errors(edit));
        fail_on_row_errors(faults)?;
        Ok(self.build_report(edit.index()))
    }

    fn index_account_and_organisation_names(&mut self, account: &Account) {
        let Organisation { uuid, name, .. } = &account.organisation;
        self.organisations.entry(name_key(name)).or_default().insert(*uuid);
        self.names.entry((*uuid, name_key(&account.name))).or_default().insert(account.id);
    }

    /// Applies one row. Later rows for the same account add assets, and must not contradict the first.
    fn apply_row(&mut self, transaction: &mut AccountTransaction, row: &Row) -> Result<(), RowError> {
        let row_error = |error: AccountError| RowError::new(row.line, error);
        let mut account = self.find_or_create_account(transaction.index(), row)?;
        let first_line = self.listed.get(&account.id).map(|listed| listed.line);
        let assets = self.apply_cells_and_collect_assets(&mut account, row, first_line)?;

        // A new account always gets a key. An existing one gets it only on request, and only once.
        let mut key = None;
        let is_new = transaction.index().get(&account.id).is_none();
        let needs_rotation = first_line.is_none() && self.options.new_keys && account.is_enabled();
        if is_new || needs_rotation {
            let scope = to_key_scope(self.options.read_only);
            let (secret, entry) = generate_key_with_lifetime(self.now, self.options.days, scope).map_err(row_error)?;
            let revoke_at_once = false;
            add_key_and_expire_old(&mut account, entry, self.now, revoke_at_once);
            key = Some(secret);
        }

        transaction.validate_and_upsert(account.clone()).map_err(row_error)?;
        self.index_account_and_organisation_names(&account);

        let organisation = account.organisation.uuid;
        let listed = ImportedAccountState { line: row.line, organisation, assets: BTreeSet::new(), key };
        self.listed.entry(account.id).or_insert(listed).assets.extend(assets);
        Ok(())
    }

    /// Writes one row of an imported spreadsheet into `account`, and returns the assets (networks, domains and
    /// products) that the row lists.
    ///
    /// An account may span several rows, for example one for each of its networks. `first_line` is the line of an
    /// earlier row for the same account, or `None` if this row is its first.
    fn apply_cells_and_collect_assets(
        &self,
        account: &mut Account,
        row: &Row,
        first_line: Option<usize>,
    ) -> Result<Vec<Asset>, RowError> {
        let mut assets = Vec::new();
        for cell in self.table.cells(row) {
            // Only in an account's first row does an empty cell clear a value.
            if first_line.is_some() && cell.text.is_empty() {
                continue;
            }

            // Assets add up across rows, so they go to the caller instead of into a field.
            if let CsvColumn::Assets(kind) = cell.column {
                assets.extend(Asset::read_list(kind, cell.text).map_err(|error| cell.row_error(error))?);
                continue;
            }

            // A later row of an account may repeat a value, but not change it.
            let earlier = first_line.map(|line| (line, account.clone()));
            self.set_field(account, cell).map_err(|error| cell.row_error(error))?;
            if let Some((line, before)) = earlier
                && before != *account
            {
                return Err(cell.row_error(format!("line {line} has the same account with another value")));
            }
        }
        Ok(assets)
    }

    /// Finds a row's account by id, or else by organisation and name. Creates a new account if the name is unknown.
    fn find_or_create_account(&self, index: &AccountIndex, row: &Row) -> Result<Account, RowError> {
        if let Some(cell) = self.table.find_filled_cell(row, CsvColumn::Id) {
            let account = AccountId::parse(cell.text).and_then(|id| find_constituent(index, &id));
            let reason = "no constituent's account has this id: leave the cell empty to match by organisation and name";
            return account.ok_or_else(|| cell.row_error(reason));
        }

        // If the row has only one of the two names, it serves as both.
        let name_cell = self.table.find_filled_cell(row, CsvColumn::Name);
        let organisation_cell = self.table.find_filled_cell(row, CsvColumn::Organisation);
        let (name, organisation) = match (name_cell, organisation_cell) {
            (Some(name), Some(organisation)) => (name, organisation),
            (Some(cell), None) | (None, Some(cell)) => (cell, cell),
            (None, None) => return Err(RowError::new(row.line, "the row has neither an organisation nor a name")),
        };
        let uuid = self.find_or_generate_organisation_uuid(row, organisation)?;

        if let Some(account) = self.find_account_by_name(index, uuid, name)? {
            return Ok(account);
        }
        let id = AccountId::generate().map_err(|error| RowError::new(row.line, AccountError::from(error)))?;
        let organisation = Organisation::new(uuid, organisation.text);
        Ok(Account::new(id, name.text, organisation, ClientKind::Constituent, self.now))
    }

    /// Finds the organisation's account with this name. Fails if there are several.
    fn find_account_by_name(
        &self,
        index: &AccountIndex,
        organisation: ObjectUuid,
        name: AccountImportCell<'_>,
    ) -> Result<Option<Account>, RowError> {
        let Some(ids) = self.names.get(&(organisation, name_key(name.text))) else { return Ok(None) };

        // Check the name again, because an earlier row may have renamed the account.
        let candidates = ids.iter().filter_map(|id| find_constituent(index, id));
        let mut matches = candidates.filter(|account| name_key(&account.name) == name_key(name.text));

        let account = matches.next();
        if matches.next().is_some() {
            return Err(name.row_error("several accounts of the organisation have this name: give the `id`"));
        }
        Ok(account)
    }

    /// Returns the UUID that the row states, or else that of the organisation with this name, or else a new one.
    fn find_or_generate_organisation_uuid(
        &self,
        row: &Row,
        name: AccountImportCell<'_>,
    ) -> Result<ObjectUuid, RowError> {
        if let Some(cell) = self.table.find_filled_cell(row, CsvColumn::OrganisationUuid) {
            return parse_organisation_uuid(cell.text).map_err(|error| cell.row_error(error));
        }

        let known = self.organisations.get(&name_key(name.text));
        if known.is_some_and(|uuids| uuids.len() > 1) {
            return Err(name.row_error("several organisations have this name: give its `organisation_uuid`"));
        }
        let existing = known.and_then(|uuids| uuids.first().copied());
        Ok(existing.unwrap_or_else(|| ObjectUuid(uuid::Uuid::new_v4().into_bytes())))
    }

    /// Parses one cell of an imported spreadsheet, and sets the field of `account` that its column stands for.
    ///
    /// The account may exist already, because operators also import a table to update accounts. An empty cell then
    /// clears the field or means "no", with the exceptions below.
    fn set_field(&self, account: &mut Account, cell: AccountImportCell<'_>) -> Result<(), AccountError> {
        let text = cell.text;
        let non_empty = if text.is_empty() { None } else { Some(text) };

        match cell.column {
            // The id only selects the account, and the caller collects the assets.
            CsvColumn::Id | CsvColumn::Assets(_) => {}

            // An empty cell neither erases a name nor enables an account.
            CsvColumn::Name | CsvColumn::Organisation | CsvColumn::OrganisationUuid | CsvColumn::Disabled
                if non_empty.is_none() => {}

            // Another spelling of the same name is not a change.
            CsvColumn::Name if name_key(&account.name) == name_key(text) => {}
            CsvColumn::Name => text.clone_into(&mut account.name),

            // Accounts cannot move, because their assets and submissions belong to the organisation.
            CsvColumn::Organisation if name_key(&account.organisation.name) == name_key(text) => {}
            CsvColumn::OrganisationUuid if parse_organisation_uuid(text)? == account.organisation.uuid => {}
            CsvColumn::Organisation | CsvColumn::OrganisationUuid => {
                return Err(AccountError::invalid(
                    "an import neither renames an organisation nor moves an account to another",
                ));
            }

            // Accept a sector as people write it: `Drinking Water` becomes `drinking-water`.
            CsvColumn::Sector => {
                let name = non_empty.map(|name| name.to_lowercase().replace([' ', '_'], "-"));
                account.organisation.sector = name.as_deref().map(parse_sector).transpose()?;
            }
            CsvColumn::PublicBody => account.organisation.public_body = parse_yes_no(text)?,
            CsvColumn::NeedToKnow => account.need_to_know = parse_yes_no(text)?,
            CsvColumn::Groups => account.groups = self.resolve_groups(account, text)?,
            CsvColumn::Contributes => account.contributes = parse_yes_no(text)?,
            CsvColumn::Administers => account.administers = parse_yes_no(text)?,
            CsvColumn::Subject => account.subject = non_empty.map(str::to_owned),
            CsvColumn::Email => account.email = non_empty.map(parse_email_address).transpose()?,

            // An account that is already disabled keeps its earlier date.
            CsvColumn::Disabled if parse_yes_no(text)? => account.disable(self.now),
            CsvColumn::Disabled => account.disabled = None,
        }
        Ok(())
    }

    /// Resolves sharing groups. Keeps a group that the hub has left, which exports list by id.
    fn resolve_groups(&self, account: &Account, cell: &str) -> Result<BTreeSet<GroupId>, AccountError> {
        let mut groups = BTreeSet::new();
        for name in list_items(cell) {
            match account.groups.iter().find(|id| id.to_string() == name) {
                Some(id) => groups.extend([*id]),
                None => groups.extend(self.admin.resolve_group_ids(&[name.to_owned()])?),
            }
        }
        Ok(groups)
    }

    /// Sets each organisation's assets. Conflicting lists are an error, because they may belong to two organisations with the same
    /// name.
    fn set_assets_and_collect_errors(&self, edit: &mut AccountTransaction) -> Vec<RowError> {
        let mut with_assets = Vec::from_iter(self.listed.values().filter(|listed| !listed.assets.is_empty()));
        with_assets.sort_unstable_by_key(|listed| (listed.organisation, listed.line));

        let mut errors = Vec::new();
        for colleagues in with_assets.chunk_by(|a, b| a.organisation == b.organisation) {
            let Some((first, others)) = colleagues.split_first() else { continue };
            for other in others.iter().filter(|other| other.assets != first.assets) {
                let line = first.line;
                let reason = format!(
                    "line {line} gives this organisation other assets, and its accounts share them: list the assets in one row only"
                );
                errors.push(RowError::new(other.line, reason));
            }

            // The organisation keeps its old assets of the kinds for which the table has no column.
            let old = self.before.assets_of(&first.organisation).into_iter().flat_map(|old| old.entries());
            let retained = old.filter(|asset| !self.table.has_column(CsvColumn::Assets(asset.kind())));
            let assets = retained.chain(&first.assets).cloned().collect();
            if let Err(error) = edit.set_assets(first.organisation, assets) {
                errors.push(RowError::new(first.line, error));
            }
        }

        errors
    }

    /// Tells the operator what a spreadsheet import changes: how many accounts are created, updated and unchanged,
    /// with details of the first two sorts.
    ///
    /// Each account that the spreadsheet lists is compared between `self.before` and `after`, the accounts without
    /// and with the import.
    fn build_report(&self, after: &AccountIndex) -> ImportReport {
        let dry_run = self.options.dry_run;
        let mut report = ImportReport { dry_run, ..ImportReport::default() };

        // The names of products that the import newly registers, and how often each occurs.
        let mut new_products = BTreeMap::<&str, usize>::new();

        for (id, listed) in &self.listed {
            let Some(account) = after.get(id) else { continue };
            report.keys += usize::from(listed.key.is_some());
            report.without_assets += usize::from(account.needs_assets());

            match self.before.get(&account.id) {
                Some(old) if old == account => {
                    report.unchanged += 1;
                    continue;
                }
                Some(_) => report.updated += 1,
                None => report.created += 1,
            }

            // Only new and changed accounts are reported one by one.
            let known = self.before.assets_of(&listed.organisation);
            for asset in listed.assets.iter().filter(|asset| !known.is_some_and(|known| known.has(asset))) {
                if let Asset::Product(text) = asset {
                    *new_products.entry(text.as_str()).or_default() += 1;
                }
            }
            report.accounts.push(self.describe_account(account, listed));
        }

        // We went through the accounts by id. Show them in the order of the spreadsheet.
        report.accounts.sort_unstable_by_key(|account| account.line);

        let mut products = Vec::from_iter(new_products);
        products.sort_by_key(|(_, accounts)| std::cmp::Reverse(*accounts));
        report.products = products.into_iter().map(|(text, _)| text.to_owned()).collect();
        report
    }

    /// Describes a new or changed account for the report.
    fn describe_account(&self, account: &Account, listed: &ImportedAccountState) -> ImportedAccount {
        let created = self.before.get(&account.id).is_none();

        // A dry run stores nothing, so it must not show new ids or keys.
        let dry_run = self.options.dry_run;
        let id = if dry_run && created { None } else { Some(account.id.to_string()) };
        let key = if dry_run { None } else { listed.key.as_ref().map(|key| key.expose_plaintext().to_owned()) };

        ImportedAccount {
            line: listed.line,
            created,
            id,
            name: account.name.clone(),
            organisation: account.organisation.name.clone(),
            email: account.email.clone(),
            key,
        }
    }
}

fn find_constituent(index: &AccountIndex, id: &AccountId) -> Option<Account> {
    let account = index.get(id).filter(|account| account.is_constituent())?;
    Some(Account::clone(account))
}

fn parse_yes_no(text: &str) -> Result<bool, AccountError> {
    let word = text.to_lowercase();
    match (YES.contains(&word.as_str()), NO.contains(&word.as_str())) {
        (false, false) => Err(AccountError::invalid(format!("`{}` is neither yes nor no", text.escape_debug()))),
        (is_yes, _) => Ok(is_yes),
    }
}

impl AccountAdmin {
    /// Imports a file on behalf of the operator with this Unix user id. This call blocks.
    pub fn import_accounts_file(
        &self,
        uid: u32,
        file: Vec<u8>,
        options: &ImportOptions,
    ) -> Result<ImportReport, AccountError> {
        let table = AccountImportTable::parse(file, &options.ignore_columns)?;
        let apply =
            |edit: &mut AccountTransaction| AccountImporter::new(self, &table, options, edit).apply_all_rows(edit);
        if options.dry_run {
            return apply(&mut AccountTransaction::new(&self.accounts.snapshot()));
        }

        let before = self.accounts.snapshot();
        let report = self.accounts.run_transaction(apply)?;
        tracing::info!(uid, created = report.created, updated = report.updated, "accounts were imported");

        let changed = Vec::from_iter(report.accounts.iter().filter_map(|row| AccountId::parse(row.id.as_deref()?)));
        record_import(&self.hub, uid, &before, &changed);
        Ok(report)
    }
}
