//! Reading joint cases, and the notes on an object.

mod card;
mod indicators;
mod pages;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use cresset_alerts::AlertService;

pub(crate) use card::{NotesCard, can_editor_create_next_version, find_dedicated_page_path};
pub(crate) use pages::find_strictest_tlp;

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/cases", get(pages::show_cases))
        .route("/cases/{id}", get(pages::show_case).post(pages::show_case_including_tlp_red))
        .route("/cases/{id}/{tab}", get(pages::show_case).post(pages::show_case_including_tlp_red))
        .route("/notes/{id}", get(pages::show_notes).post(pages::show_notes_including_tlp_red))
        .with_state(alerts)
}
