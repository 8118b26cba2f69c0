//! Takes news out of a person's inbox once their page has been shown, so that no page has to.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use cresset_control::inbox::WorkQueue;
use cresset_ui::Viewer;

/// Middleware for the pages that show unread items. A `POST` to such a page opens its TLP:RED.
///
/// A failure leaves the item in the inbox, and does not cost the page.
pub(crate) async fn mark_shown_news_as_read(
    State(queue): State<Arc<WorkQueue>>,
    viewer: Viewer,
    request: Request,
    next: Next,
) -> Response {
    // Looked up first, so that whatever arrives while the page is drawn stays unread.
    let path = request.uri().path().to_owned();
    let opens_red = request.method() == Method::POST;
    let (finder, principal) = (queue.clone(), viewer.account.principal());
    let finding = viewer.run_blocking_for_page(move || {
        Ok(finder.read_as(principal, |reader| finder.find_unread_on_page(reader, &path, opens_red))?)
    });
    let unread = finding.await.unwrap_or_default();

    let response = next.run(request).await;
    let is_shown = response.status().is_success() || response.status().is_redirection();
    if is_shown && !unread.is_empty() {
        let principal = viewer.account.principal();
        if let Err(error) = viewer.run_blocking_for_page(move || Ok(queue.mark_read(&principal, &unread)?)).await {
            tracing::warn!(error = error.message, "cannot mark an item of the inbox as read");
        }
    }
    response
}
