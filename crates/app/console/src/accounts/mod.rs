//! The list of accounts, which leads to the other account pages. Changes that could bypass the two-person rule need the command line:
//! see [`rights`].
//!
//! Searches use POST, because names and networks must stay out of URLs.

mod add;
mod detail;
mod forms;
mod import;
mod rights;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::routing::{get, post};
use cresset_gateway::accounts::{AccountKind, AccountQuery};
use cresset_hub::access::AccountId;
use cresset_ui::{CSV, Form, FormFields, Page, PageResult, Viewer, build_download_response, render};

use self::forms::{AccountRow, KEY_WARN_DAYS, new_account_admin};
use crate::navigation;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/accounts", get(show_accounts).post(search_accounts))
        .route("/accounts/export", post(export_constituents))
        .route("/accounts/new", get(add::show_form).post(add::handle_add_account))
        .route("/accounts/import", get(import::show_form).post(import::handle_import_form))
        .route("/accounts/{id}", get(detail::show_account).post(detail::handle_account_action))
        .route("/accounts/{id}/activity", get(detail::show_activity))
        .with_state(Arc::<import::PendingImports>::default())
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
    render_list(viewer, FormFields::default()).await
}

async fn search_accounts(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    render_list(viewer, fields).await
}

async fn export_constituents(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let admin = new_account_admin(&viewer);
    let table =
        viewer.run_blocking_for_page(move || Ok(admin.export_constituents_csv(fields.optional_text("search")))).await?;
    Ok(build_download_response("constituents.csv", CSV, table))
}

/// Renders one page of the accounts that match the form. Only operators see any accounts.
async fn render_list(viewer: Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ACCOUNTS, "Accounts");
    let mut template = ListPage { page, form, filters: FILTERS, accounts: Vec::new(), offset: 0, total: 0 };
    if !viewer.may_make_changes() {
        return render(&template);
    }

    let admin = new_account_admin(&viewer);
    let query = parse_query(&template.form);
    template.offset = query.offset;
    let matches = viewer.run_blocking_for_page(move || Ok(admin.list_matching_accounts(&query))).await?;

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
