//! The pages that search by words, for a pasted list, and in a log.
//!
//! Search terms must stay out of URLs, histories and proxy logs. So a form is sent by POST, and redirected to an address that
//! has it encrypted, or that names a stored copy.

mod excerpts;
mod form;
mod list;
mod saved;
#[cfg(test)]
mod tests;
mod text_search;

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path};
use axum::response::{IntoResponse, Redirect};
use axum::routing::{get, post};
use axum::{Extension, Router};
use cresset_ui::{Form, FormFields, PageError, PageResult, Viewer};

use self::form::{parse_export_format, restrict_links};

pub use self::saved::SavedSearchCards;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/search", get(text_search::show_search_start_page).post(handle_search_form))
        .route("/search/for/{token}", get(show_search))
        .route("/search/lists/{id}", get(list::show_stored_list))
        .route("/search/log", post(list::handle_upload).layer(DefaultBodyLimit::max(list::UPLOAD_BYTES_MAX)))
        .route("/search/saved", post(saved::save_search))
        .route("/search/saved/{id}/read", post(saved::mark_hits_read))
        .route("/search/saved/{id}/delete", post(saved::delete_search))
        .layer(Extension(Arc::new(excerpts::ExcerptCache::default())))
}

async fn handle_search_form(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    if !fields.get_all("values").is_empty() {
        return list::handle_pasted_list(viewer, fields).await;
    }

    let viewer = restrict_links(viewer, &fields);
    let filled = fields.pairs().filter(|(name, value)| *name != "token" && !value.is_empty());
    let token = viewer.pivot_link_codec().encrypt_query(filled);
    match token {
        Some(token) if parse_export_format(&fields).is_none() => {
            Ok(Redirect::to(&format!("/search/for/{token}")).into_response())
        }
        _ => text_search::handle_search(viewer, fields).await,
    }
}

async fn show_search(viewer: Viewer, Path(token): Path<String>) -> PageResult {
    let unknown =
        || PageError::not_found().with_hint("The link is incomplete, or from another hub or session. Search again.");
    let query = viewer.pivot_link_codec().decrypt_query(&token).ok_or_else(unknown)?;
    text_search::handle_search(viewer, FormFields::decode(query.as_bytes())).await
}
