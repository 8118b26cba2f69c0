//! Limits for public routes, so that anonymous clients cannot starve authenticated ones.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use cresset_protocol::ids::ObjectUuid;
use governor::Quota;
use ipnet::IpNet;
use tokio::sync::Semaphore;

use super::unread_responses_error;
use crate::accounts::{Account, Organisation};
use crate::caller::Caller;
use crate::error::HttpError;
use crate::limits::{RateLimit, ResponseLimit, build_rate_quota, client_prefix};

/// Rate limit per address. It is generous, because a mirror fetches several files for each document.
const REQUESTS: Quota = build_rate_quota(100, 2_000);
/// Maximum number of concurrent anonymous requests. The remaining read capacity is reserved for accounts.
const CONCURRENT_REQUESTS: usize = 2;

pub(crate) struct AnonymousLimits {
    requests: RateLimit<IpNet>,
    permits: Semaphore,
    responses: ResponseLimit,
    /// A dummy account, through which all anonymous clients share one quota of unread response bytes. Handlers never see it.
    everybody: Caller,
}

impl AnonymousLimits {
    pub(crate) fn new() -> Self {
        let organisation = Organisation::new(ObjectUuid([0; 16]), "");
        Self {
            requests: RateLimit::new(REQUESTS),
            permits: Semaphore::new(CONCURRENT_REQUESTS),
            responses: ResponseLimit::new(),
            everybody: Caller::new(Arc::new(Account::for_connector("anonymous", organisation)), None),
        }
    }
}

/// Middleware that limits the rate, concurrency and unread responses of callers without an account.
pub(crate) async fn limit_anonymous_requests(
    State(limits): State<Arc<AnonymousLimits>>,
    request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    if !peer.is_none_or(|ConnectInfo(address)| limits.requests.try_acquire(&client_prefix(address.ip()))) {
        return Err(rate_limit_error());
    }
    let permit = limits.permits.acquire().await;
    let response = next.run(request).await;
    drop(permit);
    limits
        .responses
        .apply_memory_and_time_limits(response, limits.everybody.clone())
        .await
        .ok_or_else(unread_responses_error)
}
