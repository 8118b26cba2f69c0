//! Reading joint cases, and the notes on an object.

mod card;
mod pages;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use cresset_alerts::AlertService;

pub(crate) use card::{NotesCard, find_dedicated_page_path, is_correctable};

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/cases", get(pages::show_cases))
        .route("/cases/{id}", get(pages::show_case).post(pages::show_case_with_red))
        .route("/notes/{id}", get(pages::show_notes).post(pages::show_notes_with_red))
        .with_state(alerts)
}
