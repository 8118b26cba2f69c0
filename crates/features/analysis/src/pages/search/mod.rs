//! Searching by words and checking a list of values. What is sought is posted, so that it stays out of URLs, histories and proxy logs.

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
