//! The text search and bulk look-up pages. Search terms are sent by POST to keep them out of URLs, histories and proxy logs.

mod form;
mod list;
#[cfg(test)]
mod tests;
mod words;

use axum::Router;
use axum::routing::get;
use cresset_ui::{Form, PageResult, Viewer};

pub(crate) fn routes() -> Router {
    Router::new().route("/search", get(words::newest).post(submit))
}

async fn submit(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    if fields.all("values").is_empty() { words::find(viewer, fields).await } else { list::check(viewer, fields).await }
}
