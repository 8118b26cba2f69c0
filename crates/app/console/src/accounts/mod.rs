//! Account management pages. Changes that could bypass the two-person rule need the command line: see [`rights`].

mod activity;
mod add;
mod assets;
mod cache;
mod detail;
mod import;
mod list;
mod present;
mod rights;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/accounts", get(list::show_accounts).post(list::search_accounts))
        .route("/accounts/export", post(list::export_constituents))
        .route("/accounts/new", get(add::show_form).post(add::handle_add_account))
        .route("/accounts/import", get(import::show_form).post(import::handle_import_form))
        .route("/accounts/{id}", get(detail::show_account).post(detail::handle_account_action))
        .route("/accounts/{id}/activity", get(activity::show_activity))
        .with_state(Arc::<import::PendingImports>::default())
}
