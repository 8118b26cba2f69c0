//! Limits for public routes, so that strangers cannot starve accounts.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use cresset_protocol::ids::ObjectUuid;
use governor::Quota;
use ipnet::IpNet;
use tokio::sync::Semaphore;

use super::too_much_unread;
use crate::accounts::{Account, Organisation};
use crate::caller::Caller;
use crate::error::HttpError;
use crate::limits::{RateLimit, ResponseLimit, client_prefix, quota};

/// Requests from one address: a mirror fetches several files for each document.
const REQUESTS: Quota = quota(100, 2_000);
/// Requests of all strangers that are worked on at a time; the other readers are left for accounts.
const CONCURRENT_REQUESTS: usize = 2;

/// State of [`limit_anonymous`].
pub(crate) struct AnonymousLimits {
    requests: RateLimit<IpNet>,
    permits: Semaphore,
    responses: ResponseLimit,
    /// All strangers share one organisation's allowance of unread bytes. Handlers never see this account.
    everybody: Caller,
}

impl AnonymousLimits {
    pub(crate) fn new() -> Self {
        let organisation =
            Organisation { uuid: ObjectUuid([0; 16]), name: String::new(), sector: None, public_body: false };
        Self {
            requests: RateLimit::new(REQUESTS),
            permits: Semaphore::new(CONCURRENT_REQUESTS),
            responses: ResponseLimit::new(),
            everybody: Caller::new(Arc::new(Account::of_connector("anonymous", organisation)), None),
        }
    }
}

/// Middleware that limits the rate, concurrency and unread responses of callers without an account.
pub(crate) async fn limit_anonymous(
    State(limits): State<Arc<AnonymousLimits>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    if !peer.is_none_or(|ConnectInfo(address)| limits.requests.try_acquire(&client_prefix(address.ip()))) {
        return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, "Too many calls: try again in a minute."));
    }
    let permit = limits.permits.acquire().await;
    let response = next.run(request).await;
    drop(permit);
    limits.responses.send(response, limits.everybody.clone()).await.ok_or_else(too_much_unread)
}
