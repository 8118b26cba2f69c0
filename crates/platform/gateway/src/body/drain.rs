//! Reads the rest of a request that was answered early. A connection that is closed with unread data is reset, and a client that is
//! still sending then sees a connection error in place of the response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::Request;
use axum::http::header::EXPECT;
use axum::middleware::Next;
use axum::response::Response;
use futures::{StreamExt, stream};
use tokio::sync::Mutex;
use tokio::time::timeout;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for the next chunk while discarding a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A request body that both the route and the middleware can read.
type SharedBody = Arc<Mutex<stream::Fuse<BodyDataStream>>>;

/// Discards what the route has not read of the body, before the response is sent.
pub async fn drain_unread_request_body(request: Request, next: Next) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }

    // A client that waits for `100 Continue` sends nothing until the body is asked for.
    let is_sending = Arc::new(AtomicBool::new(!request.headers().contains_key(EXPECT)));

    // The route reads through a shared handle, so that the rest of the body is still here when it returns.
    let (parts, body) = request.into_parts();
    let shared_body = Arc::new(Mutex::new(body.into_data_stream().fuse()));
    let route_body = build_read_tracking_body(shared_body.clone(), is_sending.clone());
    let response = next.run(Request::from_parts(parts, route_body)).await;

    if is_sending.load(Ordering::Relaxed) {
        // A client that sends for longer loses the connection.
        timeout(DRAIN_TIMEOUT, discard_remaining_body(&shared_body)).await.ok();
    }
    response
}

/// Returns a body that reads from `shared_body`, and sets `is_sending` once it is read.
fn build_read_tracking_body(shared_body: SharedBody, is_sending: Arc<AtomicBool>) -> Body {
    let chunks = stream::unfold((shared_body, is_sending), async |(shared_body, is_sending)| {
        is_sending.store(true, Ordering::Relaxed);
        let chunk = shared_body.lock().await.next().await?;
        Some((chunk, (shared_body, is_sending)))
    });
    Body::from_stream(chunks.fuse())
}

/// Reads and drops chunks until the body ends, fails or stalls.
async fn discard_remaining_body(shared_body: &SharedBody) {
    let mut body = shared_body.lock().await;
    while let Ok(Some(Ok(_))) = timeout(IDLE_TIMEOUT, body.next()).await {}
}
