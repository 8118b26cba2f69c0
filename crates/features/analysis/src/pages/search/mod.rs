//! The text search and bulk look-up pages. Search terms are sent by POST to keep them out of URLs, histories and proxy logs.

mod form;
mod list;
mod saved;
#[cfg(test)]
mod tests;
mod text_search;

use axum::Router;
use axum::routing::{get, post};
use cresset_ui::{Form, PageResult, Viewer};

pub use self::saved::SavedSearchCards;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/search", get(text_search::show_search_start_page).post(handle_search_form))
        .route("/search/saved", post(saved::save_search))
        .route("/search/saved/{id}/read", post(saved::mark_hits_read))
        .route("/search/saved/{id}/delete", post(saved::delete_search))
}

async fn handle_search_form(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    if fields.get_all("values").is_empty() {
        text_search::handle_search(viewer, fields).await
    } else {
        list::handle_lookup(viewer, fields).await
    }
}
