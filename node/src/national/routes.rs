//! All routes, and what holds for each of them: who calls, how long, how much.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use tower_http::CompressionLevel;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::compression::CompressionLayer;
use tower_http::decompression::RequestDecompressionLayer;
use tower_http::timeout::TimeoutLayer;
use utoipa_axum::routes;

use super::authenticate::{Doorkeeper, authenticate, hang_up};
use super::drain::drain_body;
use super::openapi::{self, Routes};
use super::{Side, administration, incomplete, misp, records};

/// The beginning of an answer. Searching everything takes a while; beyond this nobody waits any more.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// Everything that the listener serves.
pub(crate) fn router(side: Arc<Side>) -> Router {
    let doorkeeper =
        Arc::new(Doorkeeper::new(side.accounts.clone(), side.tokens.clone(), side.parts.log.clock.clone()));
    let known_callers = Router::from(for_known_callers())
        .fallback(misp::no_such_route)
        .method_not_allowed_fallback(misp::no_such_route)
        .layer(from_fn(misp::word_refusals))
        .layer(from_fn_with_state(side.clone(), incomplete::flag))
        .layer(from_fn_with_state(doorkeeper, authenticate));
    Router::from(for_anybody())
        .layer(map_response(hang_up))
        .merge(known_callers)
        .layer(CompressionLayer::new().quality(CompressionLevel::Fastest))
        // Routes bound what they read, which is what comes out of here.
        .layer(RequestDecompressionLayer::new())
        .layer(TimeoutLayer::with_status_code(StatusCode::SERVICE_UNAVAILABLE, ANSWER_TIMEOUT))
        .layer(CatchPanicLayer::new())
        .layer(from_fn(drain_body))
        .with_state(side)
}

/// All routes, for their description.
pub(super) fn described() -> Routes {
    for_anybody().merge(for_known_callers())
}

fn for_anybody() -> Routes {
    Routes::new().routes(routes!(live)).routes(routes!(ready))
}

/// Nobody gets here without an account.
fn for_known_callers() -> Routes {
    misp::routes().merge(administration::routes()).merge(records::routes()).routes(routes!(openapi::serve))
}

/// Whether the server runs.
#[utoipa::path(get, path = "/health/live", tag = "Server", security(()), responses((status = 200, description = "It runs.", body = String)))]
async fn live() -> &'static str {
    "live\n"
}

/// For load balancers: whether the store can be read.
#[utoipa::path(get, path = "/health/ready", tag = "Server", security(()), responses((status = 200, description = "It can.", body = String), (status = 503, description = "It cannot.")))]
async fn ready(State(side): State<Arc<Side>>) -> Result<&'static str, StatusCode> {
    let size = side.parts.store.log_size(&side.parts.log.id);
    size.map(|_| "ready\n").map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
}
