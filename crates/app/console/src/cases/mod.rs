//! Reading joint cases, and the notes on an object.

mod card;
mod pages;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use cresset_alerts::AlertService;

pub(crate) use card::{NotesCard, find_dedicated_page, is_correctable};

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/cases", get(pages::show_cases))
        .route("/cases/{id}", get(pages::show_case).post(pages::open_case))
        .route("/notes/{id}", get(pages::show_notes).post(pages::open_notes))
        .with_state(alerts)
}
