//! The routes that every hub has, whatever its gateways, such as the withdrawal of an object in any format, and the mark on
//! responses that may be incomplete.
//!
//! The mark keeps clients from mistaking an empty result for "no match" while some stored objects are unreadable. It does not say how
//! much or what is lost: the caller may not be entitled to know.

mod access_log;
mod accounts;
mod state;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cresset_hub::access::AccessService;
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::withdrawal::{LocalWithdrawalRequest, class_name, parse_class};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::ToSchema;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::accounts::AccountAdmin;
use crate::caller::Caller;
use crate::error::HttpError;
use crate::feature::HubFeature;
use crate::limits::{RateLimit, pad_latency};
use crate::services::GatewayContext;
use state::RouteState;

pub use accounts::ACCOUNT_CHANGES_BURST;
pub(crate) use state::BuiltInRouteState;

/// Header in which a search or list states its number of results.
pub const RESULT_COUNT: HeaderName = HeaderName::from_static("x-result-count");
const INCOMPLETE: HeaderName = HeaderName::from_static("x-cresset-incomplete");
const MESSAGE: &str = "This server cannot read some of the events that it stores, so results may be missing. Its operator has to restore them.";

const REQUEST_BYTES_MAX: usize = 16 << 10;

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
        .routes(routes!(create_withdrawal))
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

/// What to withdraw, and why.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewWithdrawal {
    /// UUID of the object. All its versions are withdrawn.
    uuid: String,
    /// `error` (holders keep a hidden copy), `personal-data` or `source-protection` (they destroy it), or `legal-order` (they review it).
    class: String,
    /// Recorded for good, for this hub's auditors: do not repeat personal data in it.
    reason: String,
}

/// A withdrawal that is in the log.
#[derive(Debug, Serialize, ToSchema)]
struct Withdrawal {
    /// UUID of the object.
    uuid: String,
    /// The withdrawal class, as in the request.
    class: &'static str,
    /// The number of withdrawn versions.
    versions: usize,
    /// Country and domain of each hub that received a version.
    hubs: Vec<String>,
    /// Recipients that are not sent the withdrawal because they are blocked, suspended, removed or have left, each with the reason.
    undelivered: Vec<String>,
    /// Whether this hub has signed the withdrawal's log entry. If not, other hubs learn of it once this hub can sign again.
    signed: bool,
}

/// Withdraws an object of the caller's organisation: every hub stops serving it.
#[utoipa::path(
    post, path = "/withdrawals", tag = "Withdrawals", request_body = NewWithdrawal,
    responses((status = 200, description = "It is withdrawn. Repeating the request changes nothing.", body = Withdrawal))
)]
async fn create_withdrawal(
    State(state): RouteState,
    caller: Caller,
    body: Body,
) -> Result<Json<Withdrawal>, HttpError> {
    let started = Instant::now();
    if !caller.may_write() {
        return Err(HttpError::forbidden(
            "This account is read-only. The hub's operator can let it contribute or publish.",
        ));
    }

    let body = axum::body::to_bytes(body, REQUEST_BYTES_MAX).await;
    let body = body.map_err(|_| HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, "The request is too long."))?;

    let NewWithdrawal { uuid, class, reason } = serde_json::from_slice(&body)
        .map_err(|error| HttpError::bad_request(format!("Send `uuid`, `class` and `reason` as JSON: {error}.")))?;
    let uuid = ObjectUuid::parse_hyphenated(&uuid).map_err(|_| HttpError::bad_request("Invalid UUID."))?;
    let class = parse_class(&class).map_err(HttpError::bad_request)?;
    let request = caller.build_withdrawal_request(uuid, class, &reason);

    let Some(withdrawal) = withdraw_if_permitted(state, caller, request).await? else {
        // Respond identically whether the object is absent, hidden or owned by somebody else.
        pad_latency(started).await;
        return Err(HttpError::new(StatusCode::NOT_FOUND, "Your organisation has published no such object here."));
    };
    Ok(Json(withdrawal))
}

/// Withdraws the object on a blocking thread; `None` if the caller may not withdraw it.
async fn withdraw_if_permitted(
    state: Arc<BuiltInRouteState>,
    caller: Caller,
    request: LocalWithdrawalRequest,
) -> Result<Option<Withdrawal>, HttpError> {
    // The read permit is needed only to check who owns the object.
    let permit = state.context.access.acquire_lookup_permit().await.map_err(|error| HttpError::internal(&error))?;
    let withdraw = move || {
        let is_allowed = may_withdraw(&state, &caller, &request.uuid)?;
        drop(permit);
        if !is_allowed {
            return Ok(None);
        }
        withdraw_object(&state.context, &request).map(Some)
    };

    cresset_tasks::spawn_blocking(withdraw).await.map_err(|error| HttpError::internal(&error))?
}

/// Whether the caller's organisation owns the object, and no gateway forbids this account to withdraw it.
fn may_withdraw(state: &BuiltInRouteState, caller: &Caller, object: &ObjectUuid) -> Result<bool, HttpError> {
    if state.context.publisher.find_owner(object)? != Some(Owner::Organisation(caller.organisation.uuid)) {
        return Ok(false);
    }

    for gateway in &state.gateways {
        if !gateway.may_withdraw(caller, object)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Withdraws the object, and reports which hubs learn of it.
fn withdraw_object(context: &GatewayContext, request: &LocalWithdrawalRequest) -> Result<Withdrawal, HttpError> {
    let withdrawn = context.withdrawals.withdraw(request)?;
    Ok(Withdrawal {
        uuid: request.uuid.hyphenated(),
        class: class_name(request.class),
        versions: withdrawn.versions,
        hubs: withdrawn.hubs.iter().filter_map(|holder| context.hub.hub_display_name(holder)).collect(),
        undelivered: context
            .withdrawals
            .list_unnotified_recipients(&request.uuid)?
            .iter()
            .map(ToString::to_string)
            .collect(),
        signed: withdrawn.is_signed,
    })
}
