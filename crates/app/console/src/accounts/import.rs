//! Imports constituents from CSV: a dry run, its confirmation, and the new keys as one download.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use cresset_constituents::ProductPreview;
use cresset_gateway::accounts::{Account, AccountAdmin, AccountError, Accounts, ImportOptions, ImportReport};
use cresset_hub::access::AccountId;
use cresset_ui::text::format_number;
use cresset_ui::{
    CSV, ExpiringValues, Form, FormFields, Notice, Page, PageError, PageResult, Upload, Viewer,
    build_download_response, keep_for_repeats, render, render_with_status,
};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::forms::{self, KEY_DAYS_DEFAULT, apply_change_collecting_form_errors, parse_key_days};
use super::rights::explain_why_account_is_unmanageable;
use crate::navigation;
use crate::operations::derive_user_number;

const LISTED_MAX: usize = 100;
const FILES_MAX: usize = 8;
const DOWNLOADS_MAX: usize = 1_000;
const LIFETIME_S: u64 = 3_600;

/// Uploaded files and generated keys, kept until the operator's next request.
#[derive(Default)]
pub(super) struct PendingImports {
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

pub(super) async fn show_form(State(pending): State<Arc<PendingImports>>, viewer: Viewer) -> PageResult {
    viewer.require_operator()?;
    let form = FormFields::default().with_value("days", KEY_DAYS_DEFAULT.to_string());
    render_form(&pending, &viewer, form)
}

pub(super) async fn handle_import_form(
    State(pending): State<Arc<PendingImports>>,
    viewer: Viewer,
    form: Form,
) -> PageResult {
    let Form { fields, files } = form;
    viewer.require_operator()?;
    match fields.text("action") {
        "import" => run_confirmed_import(&pending, &viewer, fields).await,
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
    let file = files.into_iter().next().map(|file| file.bytes).unwrap_or_default();
    if file.is_empty() {
        form.add_error("file", "choose a CSV file that is not empty");
    }

    // Check the file without changing any account. If it is refused, the form shows why.
    let operator = viewer.account.clone();
    let accounts = viewer.context().accounts.clone();
    let check = move |admin: &AccountAdmin| -> Result<_, AccountError> {
        let report = dry_run_and_authorise_import(admin, &accounts, &operator, &file, &options)?;
        Ok((report, file, options))
    };
    let Some((mut report, file, options)) = apply_change_collecting_form_errors(viewer, &mut form, check).await? else {
        return render_form(pending, viewer, form);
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
async fn run_confirmed_import(pending: &Arc<PendingImports>, viewer: &Viewer, mut form: FormFields) -> PageResult {
    let operator = viewer.account.clone();
    let accounts = viewer.context().accounts.clone();

    // An operator has one slot for keys, so a second import would overwrite keys that cannot be shown again.
    if pending.keys.get(&operator.id.to_string()).is_some() {
        form.add_error("", "Download the keys of your last import first.");
        return render_form(pending, viewer, form);
    }

    // The form's ticket names the file that the dry run checked. Taking it prevents a second import.
    let (file, options) = pending.files.take(&format!("{}/{}", operator.id, form.text("ticket"))).ok_or_else(|| {
        PageError::bad_request("This dry run was already confirmed, or has expired.").with_hint("Check the file again.")
    })?;

    let shared = pending.clone();
    // Store the keys from the blocking thread, which keeps running if the browser disconnects.
    let apply = move |admin: &AccountAdmin| -> Result<_, AccountError> {
        // Check again, because accounts may have changed since the dry run.
        dry_run_and_authorise_import(admin, &accounts, &operator, &file, &options)?;
        let mut report = admin.import_accounts_file(derive_user_number(&operator.id), file, &options)?;
        if report.keys > 0 {
            shared.keys.insert(operator.id.to_string(), Zeroizing::new(report.take_new_keys_as_csv()));
        }
        Ok(format!("Imported: {} new, {} updated", format_number(report.created), format_number(report.updated)))
    };

    match apply_change_collecting_form_errors(viewer, &mut form, apply).await? {
        Some(outcome) => viewer.redirect_with_notice("/accounts/import", &Notice::done(outcome)),
        None => render_form(pending, viewer, form),
    }
}

/// Does a dry run, and fails if the import would change an account that the operator may not manage.
fn dry_run_and_authorise_import(
    admin: &AccountAdmin,
    accounts: &Accounts,
    operator: &Account,
    file: &[u8],
    options: &ImportOptions,
) -> Result<ImportReport, AccountError> {
    let options = ImportOptions { dry_run: true, ..options.clone() };
    let report = admin.import_accounts_file(derive_user_number(&operator.id), file.to_vec(), &options)?;

    let index = accounts.snapshot();
    for row in &report.accounts {
        if let Some(id) = row.id.as_deref().and_then(AccountId::parse)
            && let Some(account) = index.get(&id)
            && let Some(reason) = explain_why_account_is_unmanageable(operator, account)
        {
            return Err(AccountError::Invalid(format!("line {}: {reason}", row.line)));
        }
    }
    Ok(report)
}

fn render_form(pending: &PendingImports, viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ACCOUNTS, "Import constituents");
    let has_keys = pending.keys.get(&viewer.account.id.to_string()).is_some();
    render_with_status(form.status(), &ImportPage { page, form, has_keys })
}
