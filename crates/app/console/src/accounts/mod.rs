//! The list of accounts, which leads to the other account pages, and the forms that add one account or import
//! constituents from CSV.
//!
//! Changes that could bypass the two-person rule need the command line: see [`forms`].
//!
//! Searches use POST, because names and networks must stay out of URLs.
//!
//! The form that adds an account cannot grant permission to publish.

mod detail;
mod forms;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use cresset_constituents::ProductPreview;
use cresset_gateway::accounts::{
    AccountAdmin, AccountError, AccountKind, AccountList, AccountOrganisation, AccountQuery, AccountRequest,
    AssetChange, AssetLists, AssetRequest, ImportOptions, ImportReport, StixVersion,
};
use cresset_hub::access::AccountId;
use cresset_policy::ClientKind;
use cresset_tasks::block_in_place;
use cresset_ui::text::format_number;
use cresset_ui::{
    CSV, ExpiringValues, Form, FormFields, Notice, Page, PageError, PageResult, Upload, Viewer,
    build_download_response, keep_for_repeats, render, render_with_status,
};
use uuid::Uuid;
use zeroize::Zeroizing;

use self::forms::{
    AccountRow, KEY_DAYS_DEFAULT, KEY_WARN_DAYS, apply_change_collecting_form_errors,
    explain_why_account_is_unmanageable, list_group_options, list_language_options, list_sector_options,
    new_account_admin, parse_key_days, render_new_api_key,
};
use crate::navigation;
use crate::operations::derive_user_number;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/accounts", get(show_accounts).post(search_accounts))
        .route("/accounts/export", post(export_constituents))
        .route("/accounts/new", get(show_form).post(handle_add_account))
        .route("/accounts/import", get(show_import_form).post(handle_import_form))
        .route("/accounts/{id}", get(detail::show_account).post(detail::handle_account_action))
        .route("/accounts/{id}/activity", get(detail::show_activity))
        .with_state(Arc::<PendingImports>::default())
}

const ACCOUNTS_PER_PAGE: usize = 50;
const FILTERS: [(&str, &str); 6] = [
    ("", "All accounts"),
    ("constituent", "Constituents"),
    ("person", "People"),
    ("organisation", "Systems"),
    ("auditor", "Auditors"),
    ("expiring", "Key expired or expiring soon"),
];

#[derive(Template)]
#[template(path = "accounts/list.html")]
struct ListPage {
    page: Page,
    form: FormFields,
    filters: [(&'static str, &'static str); 6],
    /// Empty unless the viewer is an operator.
    accounts: Vec<AccountRow>,
    /// Number of matches on earlier pages.
    offset: usize,
    total: usize,
}

impl ListPage {
    fn previous_offset(&self) -> usize {
        self.offset.saturating_sub(ACCOUNTS_PER_PAGE)
    }

    fn end_offset(&self) -> usize {
        self.offset + self.accounts.len()
    }
}

async fn show_accounts(viewer: Viewer) -> PageResult {
    render_list(&viewer, FormFields::default())
}

async fn search_accounts(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    render_list(&viewer, fields)
}

async fn export_constituents(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let table = block_in_place(|| new_account_admin(&viewer).export_constituents_csv(fields.optional_text("search")));
    Ok(build_download_response("constituents.csv", CSV, table))
}

/// Renders one page of the accounts that match the form. Only operators see any accounts.
fn render_list(viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ACCOUNTS, "Accounts");
    let mut template = ListPage { page, form, filters: FILTERS, accounts: Vec::new(), offset: 0, total: 0 };
    if !viewer.may_make_changes() {
        return render(&template);
    }

    let query = parse_query(&template.form);
    template.offset = query.offset;
    let matches = block_in_place(|| new_account_admin(viewer).list_matching_accounts(&query));

    let index = viewer.context().accounts.snapshot();
    let now = template.page.now;
    let accounts = matches.accounts.iter().filter_map(|account| index.get(&AccountId::parse(&account.id)?));
    template.accounts = accounts.map(|account| AccountRow::new(account, now)).collect();
    template.total = matches.total.unwrap_or_default();
    render(&template)
}

fn parse_query(form: &FormFields) -> AccountQuery {
    let filter = form.text("filter");
    AccountQuery {
        search: form.optional_text("search"),
        kind: serde_json::from_value::<AccountKind>(filter.into()).ok(),
        expiring_days: (filter == "expiring").then_some(KEY_WARN_DAYS),
        offset: form.text("offset").parse().unwrap_or(0),
        limit: Some(ACCOUNTS_PER_PAGE),
    }
}

#[derive(Template)]
#[template(path = "accounts/new.html")]
struct NewAccountPage {
    page: Page,
    form: FormFields,
    is_constituent: bool,
    is_person: bool,
    rights: Vec<(&'static str, &'static str)>,
    sectors: Vec<(String, String)>,
    groups: Vec<(String, String)>,
    languages: Vec<(String, String)>,
}

async fn show_form(viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    let form =
        FormFields::default().with_value("kind", query.text("kind")).with_value("days", KEY_DAYS_DEFAULT.to_string());
    let form = match parse_account_kind(&viewer, &form)?.1 {
        ClientKind::Person => form.with_value("organisation", &viewer.account.organisation.name),
        _ => form,
    };
    render_form(&viewer, form)
}

/// Adds the account that the form describes, and shows its API key. On invalid input, shows the form again.
async fn handle_add_account(viewer: Viewer, Form { fields: mut form, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let (kind, client_kind) = parse_account_kind(&viewer, &form)?;
    let rights = forms::parse_chosen_rights(&viewer.account, client_kind, &form)?;

    let request = parse_add_request(&viewer, &mut form, kind, &rights);
    let email = forms::parse_email(&mut form);
    let assets = forms::parse_assets(&mut form);

    let user = derive_user_number(&viewer.account.id);
    let add = |admin: &AccountAdmin| add_account_with_assets(admin, user, request, email, assets);
    match apply_change_collecting_form_errors(&viewer, &mut form, add)? {
        Some(added) => render_new_api_key(&viewer, added, client_kind == ClientKind::Person),
        None => render_form(&viewer, form),
    }
}

/// Turns the web form for a new account into the request that creates it. `rights` names the permissions to grant.
/// A missing or invalid field adds an error to `form` and a request is returned all the same, so the caller must
/// check the form before using the request.
fn parse_add_request(
    viewer: &Viewer,
    form: &mut FormFields,
    kind: AccountKind,
    rights: &BTreeSet<&str>,
) -> AccountRequest {
    let name = form.require_text("name");
    let organisation = form.require_text("organisation");

    let accounts = viewer.context().accounts.snapshot();
    if accounts.all().any(|account| account.name == name && account.organisation.name == organisation) {
        form.add_error("name", "the organisation has an account of this name already");
    }

    AccountRequest::Add {
        name,
        kind,
        organisation: AccountOrganisation {
            name: organisation,
            uuid: None,
            sector: form.optional_text("sector"),
            public_body: form.has("public_body", "yes"),
        },
        cleared: rights.contains("cleared"),
        need_to_know: rights.contains("need-to-know"),
        groups: form.get_all("groups"),
        certificate: None,
        // Never grant publishing here. An operator could publish with the new account and approve with their own,
        // and so act as both people where a release needs two.
        publishes: false,
        contributes: rights.contains("contributes"),
        administers: rights.contains("administers"),
        alerts: false,
        assistant: form.has("assistant", "yes"),
        arrival_times: form.has("polls", "yes"),
        stix_version: form.has("polls", "yes").then_some(StixVersion::V21),
        language: form.optional_text("language"),
        time_zone: form.optional_text("time_zone"),
        subject: form.optional_text("subject"),
        read_only: form.has("read_only", "yes"),
        days: parse_key_days(form),
    }
}

/// Adds the account with its email and assets, or not at all.
fn add_account_with_assets(
    admin: &AccountAdmin,
    user: u32,
    request: AccountRequest,
    email: Option<String>,
    assets: AssetLists,
) -> Result<AccountList, AccountError> {
    let added = admin.apply_and_log_account_change(user, request)?;
    let account = added.accounts.first().ok_or(AccountError::NotFound)?.id.clone();

    if let Err(error) = set_email_and_assets(admin, user, &account, email, assets) {
        admin.apply_and_log_account_change(user, AccountRequest::Remove { account })?;
        return Err(error);
    }
    Ok(added)
}

fn set_email_and_assets(
    admin: &AccountAdmin,
    user: u32,
    account: &str,
    email: Option<String>,
    assets: AssetLists,
) -> Result<(), AccountError> {
    if email.is_some() {
        admin.apply_and_log_account_change(user, AccountRequest::Email { account: account.to_owned(), email })?;
    }
    if assets != AssetLists::default() {
        admin.change_assets(user, &AssetRequest { order: AssetChange::Add, account: account.to_owned(), assets })?;
    }
    Ok(())
}

fn parse_account_kind(viewer: &Viewer, form: &FormFields) -> Result<(AccountKind, ClientKind), PageError> {
    match form.text("kind") {
        "" | "constituent" => Ok((AccountKind::Constituent, ClientKind::Constituent)),
        "organisation" => Ok((AccountKind::Organisation, ClientKind::Organisation)),
        "person" if viewer.account.handles_alerts() => Ok((AccountKind::Person, ClientKind::Person)),
        "person" => Err(PageError::forbidden("A new person has the alert role, which your account lacks.")),
        _ => Err(PageError::forbidden("The console adds constituents, systems and people.")
            .with_hint("Add an auditor with `cresset account add --kind auditor`.")),
    }
}

fn render_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let kind = parse_account_kind(viewer, &form)?.1;
    let page = NewAccountPage {
        page: viewer.new_page(navigation::ACCOUNTS, "Add an account"),
        is_constituent: kind == ClientKind::Constituent,
        is_person: kind == ClientKind::Person,
        rights: forms::list_grantable_rights(&viewer.account, kind),
        sectors: list_sector_options(),
        groups: list_group_options(viewer),
        languages: list_language_options(viewer),
        form,
    };
    render_with_status(page.form.status(), &page)
}

const LISTED_MAX: usize = 100;
const FILES_MAX: usize = 8;
const DOWNLOADS_MAX: usize = 1_000;
const LIFETIME_S: u64 = 3_600;

/// Uploaded files and generated keys, kept until the operator's next request.
#[derive(Default)]
struct PendingImports {
    /// By the operator's account and the ticket of the dry run.
    files: ExpiringValues<(Vec<u8>, ImportOptions), FILES_MAX, LIFETIME_S>,
    /// Generated API keys as CSV, by the operator's account.
    keys: ExpiringValues<Zeroizing<String>, DOWNLOADS_MAX, LIFETIME_S>,
}

#[derive(Template)]
#[template(path = "accounts/import.html")]
struct ImportPage {
    page: Page,
    form: FormFields,
    has_keys: bool,
}

#[derive(Template)]
#[template(path = "accounts/dry_run.html")]
struct DryRunPage {
    page: Page,
    report: ImportReport,
    previews: Vec<ProductPreview>,
    ticket: String,
}

async fn show_import_form(State(pending): State<Arc<PendingImports>>, viewer: Viewer) -> PageResult {
    viewer.require_operator()?;
    let form = FormFields::default().with_value("days", KEY_DAYS_DEFAULT.to_string());
    render_import_form(&pending, &viewer, form)
}

async fn handle_import_form(State(pending): State<Arc<PendingImports>>, viewer: Viewer, form: Form) -> PageResult {
    let Form { fields, files } = form;
    viewer.require_operator()?;
    match fields.text("action") {
        "import" => run_confirmed_import(&pending, &viewer, fields),
        "keys" => {
            let keys = pending.keys.take(&viewer.account.id.to_string()).ok_or_else(|| {
                PageError::bad_request("The keys were already downloaded, or the download expired after an hour.")
                    .with_hint("Import the file again, with new keys for the accounts that exist.")
            })?;
            Ok(keep_for_repeats(build_download_response("account-keys.csv", CSV, keys.as_str().to_owned())))
        }
        _ => stage_and_preview_import(&pending, &viewer, fields, files).await,
    }
}

/// First step of importing accounts from a CSV file: shows what the uploaded file would change, without changing
/// anything. The file waits in `pending` until the operator confirms the import.
async fn stage_and_preview_import(
    pending: &PendingImports,
    viewer: &Viewer,
    mut form: FormFields,
    files: Vec<Upload>,
) -> PageResult {
    // These are the options of the real import. The check before it sets `dry_run` on a copy.
    let options = ImportOptions {
        dry_run: false,
        days: parse_key_days(&mut form),
        read_only: form.has("read_only", "yes"),
        new_keys: form.has("new_keys", "yes"),
        ignore_columns: form.text("ignore_columns").to_owned(),
    };
    let file = files.into_iter().next().map_or_default(|file| file.bytes);
    if file.is_empty() {
        form.add_error("file", "choose a CSV file that is not empty");
    }

    // Check the file without changing any account. If it is refused, the form shows why.
    let check = |admin: &AccountAdmin| dry_run_and_authorise_import(admin, viewer, &file, &options);
    let Some(mut report) = apply_change_collecting_form_errors(viewer, &mut form, check)? else {
        return render_import_form(pending, viewer, form);
    };

    // A file may hold many accounts, so the page lists only the first ones.
    report.accounts.truncate(LISTED_MAX);
    let previews = forms::preview_product_advisory_matches(viewer, std::mem::take(&mut report.products)).await?;

    // Keep the file in memory. The page gets a ticket, with which the operator confirms this very file without
    // uploading it again.
    let ticket = Uuid::new_v4().to_string();
    pending.files.insert(format!("{}/{ticket}", viewer.account.id), (file, options));
    render(&DryRunPage {
        page: viewer.new_page(navigation::ACCOUNTS, "Dry run of the import"),
        report,
        previews,
        ticket,
    })
}

/// Creates and updates the accounts in a CSV file, once the operator has confirmed its dry run. The new API keys
/// are kept in memory for one download. If the import is refused, the form shows why.
fn run_confirmed_import(pending: &PendingImports, viewer: &Viewer, mut form: FormFields) -> PageResult {
    let operator = &viewer.account;

    // An operator has one slot for keys, so a second import would overwrite keys that cannot be shown again.
    if pending.keys.get(&operator.id.to_string()).is_some() {
        form.add_error("", "Download the keys of your last import first.");
        return render_import_form(pending, viewer, form);
    }

    // The form's ticket names the file that the dry run checked. Taking it prevents a second import.
    let (file, options) = pending.files.take(&format!("{}/{}", operator.id, form.text("ticket"))).ok_or_else(|| {
        PageError::bad_request("This dry run was already confirmed, or has expired.").with_hint("Check the file again.")
    })?;

    // Nothing is awaited between the import and the storing of its keys, so a browser that disconnects loses none.
    let apply = |admin: &AccountAdmin| {
        // Check again, because accounts may have changed since the dry run.
        dry_run_and_authorise_import(admin, viewer, &file, &options)?;
        let mut report = admin.import_accounts_file(derive_user_number(&operator.id), file, &options)?;
        if report.keys > 0 {
            pending.keys.insert(operator.id.to_string(), Zeroizing::new(report.take_new_keys_as_csv()));
        }
        Ok(format!("Imported: {} new, {} updated", format_number(report.created), format_number(report.updated)))
    };

    match apply_change_collecting_form_errors(viewer, &mut form, apply)? {
        Some(outcome) => viewer.redirect_with_notice("/accounts/import", &Notice::done(outcome)),
        None => render_import_form(pending, viewer, form),
    }
}

/// Does a dry run, and fails if the import would change an account that the operator may not manage.
fn dry_run_and_authorise_import(
    admin: &AccountAdmin,
    viewer: &Viewer,
    file: &[u8],
    options: &ImportOptions,
) -> Result<ImportReport, AccountError> {
    let options = ImportOptions { dry_run: true, ..options.clone() };
    let report = admin.import_accounts_file(derive_user_number(&viewer.account.id), file.to_vec(), &options)?;

    let index = viewer.context().accounts.snapshot();
    for row in &report.accounts {
        if let Some(id) = row.id.as_deref().and_then(AccountId::parse)
            && let Some(account) = index.get(&id)
            && let Some(reason) = explain_why_account_is_unmanageable(&viewer.account, account)
        {
            return Err(AccountError::Invalid(format!("line {}: {reason}", row.line)));
        }
    }
    Ok(report)
}

fn render_import_form(pending: &PendingImports, viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ACCOUNTS, "Import constituents");
    let has_keys = pending.keys.get(&viewer.account.id.to_string()).is_some();
    render_with_status(form.status(), &ImportPage { page, form, has_keys })
}
