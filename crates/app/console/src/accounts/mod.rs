//! Account management pages. Changes that could bypass the two-person rule need the command line: see [`rights`].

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
        .route("/accounts", get(list::show).post(list::search))
        .route("/accounts/export", post(list::export))
        .route("/accounts/new", get(add::show).post(add::submit))
        .route("/accounts/import", get(import::show).post(import::submit))
        .route("/accounts/{id}", get(detail::show).post(detail::act))
        .route("/connections/alert-role", post(detail::set_alert_role))
        .with_state(Arc::<import::PendingImports>::default())
}
