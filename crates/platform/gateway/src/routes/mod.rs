//! The routes that every hub has, whatever its gateways, and the mark on responses that may be incomplete.
//!
//! The mark keeps clients from mistaking an empty result for "no match" while some stored objects are unreadable. It does not say how
//! much or what is lost: the caller may not be entitled to know.

mod access_log;
mod accounts;
mod state;
mod withdrawals;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cresset_hub::access::AccessService;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::accounts::AccountAdmin;
use crate::error::HttpError;
use crate::feature::HubFeature;
use crate::limits::RateLimit;
use crate::services::GatewayContext;
use state::RouteState;

pub use accounts::ACCOUNT_CHANGES_BURST;
pub(crate) use state::BuiltInRouteState;

impl BuiltInRouteState {
    pub(crate) fn new(context: &GatewayContext, gateways: Vec<Arc<dyn HubFeature>>, description: &OpenApi) -> Self {
        let admin = AccountAdmin::new(context.accounts.clone(), context.hub.clone());
        let account_changes = RateLimit::new(accounts::CHANGES);
        let description = serde_json::value::to_raw_value(description);
        Self { admin, account_changes, context: context.clone(), gateways, description }
    }
}

pub(crate) fn public_routes() -> OpenApiRouter<Arc<AccessService>> {
    OpenApiRouter::new().routes(routes!(report_liveness)).routes(routes!(report_readiness))
}

pub(crate) fn authenticated_routes() -> OpenApiRouter<Arc<BuiltInRouteState>> {
    OpenApiRouter::new()
        .routes(routes!(accounts::list, accounts::add))
        .routes(routes!(accounts::list_own_assets))
        .routes(routes!(accounts::rotate_key))
        .routes(routes!(accounts::disable))
        .routes(routes!(access_log::list))
        .routes(routes!(withdrawals::create_withdrawal))
        .routes(routes!(serve_openapi_description))
}

/// Liveness check.
#[utoipa::path(get, path = "/health/live", tag = "Server", security(()), responses((status = 200, description = "The server is running.", body = String)))]
async fn report_liveness() -> &'static str {
    "live\n"
}

/// For load balancers: whether the store can be read.
#[utoipa::path(get, path = "/health/ready", tag = "Server", security(()), responses((status = 200, description = "The store is readable.", body = String), (status = 503, description = "The store cannot be read.")))]
async fn report_readiness(State(access): State<Arc<AccessService>>) -> Result<&'static str, StatusCode> {
    access.is_store_readable().then_some("ready\n").ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

/// Returns this OpenAPI description.
#[utoipa::path(get, path = "/openapi.json", tag = "Server", responses((status = 200, description = "OpenAPI 3.1.", body = Value)))]
async fn serve_openapi_description(State(state): RouteState) -> Result<Response, HttpError> {
    let description = state.description.as_ref().map_err(|error| HttpError::internal(error))?;
    Ok(Json(description).into_response())
}

/// Header in which a search or list states its number of results.
pub const RESULT_COUNT: HeaderName = HeaderName::from_static("x-result-count");
const INCOMPLETE: HeaderName = HeaderName::from_static("x-cresset-incomplete");
const MESSAGE: &str = "This server cannot read some of the events that it stores, so results may be missing. Its operator has to restore them.";

/// While some objects are unreadable, says so in a header. Most clients ignore headers, so an empty search result becomes a 503.
pub(crate) async fn flag_or_fail_incomplete_response(
    State(access): State<Arc<AccessService>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    if !access.has_unreadable_objects() {
        return response;
    }
    if response.status().is_success() && response.headers().get(RESULT_COUNT).is_some_and(|count| count == "0") {
        response = HttpError::new(StatusCode::SERVICE_UNAVAILABLE, MESSAGE).render(&path);
    }
    response.headers_mut().insert(INCOMPLETE, HeaderValue::from_static(MESSAGE));
    response
}
