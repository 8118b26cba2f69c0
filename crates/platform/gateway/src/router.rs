//! Mounts all routes behind authentication, limits and compression.
//!
//! Other spellings of a path are rewritten before routing, so that permissions, limits and forwarding see only one.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::ACCEPT_RANGES;
use axum::http::{Extensions, HeaderMap, StatusCode, Uri, Version};
use axum::middleware::{from_fn, from_fn_with_state, map_request_with_state, map_response};
use tower_http::CompressionLevel;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::compression::{CompressionLayer, DefaultPredicate, Predicate};
use tower_http::decompression::RequestDecompressionLayer;
use utoipa::openapi::OpenApi;

use crate::auth::{
    AnonymousLimits, Authenticator, RouteScopes, add_connection_close_header, authenticate_serve_and_log,
    limit_anonymous_requests,
};
use crate::body::drain_unread_request_body;
use crate::error::{ErrorFormats, HttpError, render_errors};
use crate::limits::{LAZY_WAIT_MAX, enforce_handler_timeout};
use crate::oidc::TokenVerifier;
use crate::routes::{self, BuiltInRouteState};
use crate::{GatewayContext, HubFeature, openapi};

/// Longest time that a handler may take.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest time until a response begins. In a crowd, a download also waits for its turn.
const RESPONSE_TIMEOUT: Duration = HANDLER_TIMEOUT.saturating_add(LAZY_WAIT_MAX);

/// The OpenAPI description of the built-in routes and those of `gateways`.
pub fn build_openapi_description(gateways: impl IntoIterator<Item = OpenApi>) -> OpenApi {
    let built_in = routes::authenticated_routes().into_openapi();
    openapi::merge_and_complete_documents(
        [routes::public_routes().into_openapi()].into_iter().chain(gateways).chain([built_in]),
    )
}

/// Builds the router of the HTTPS API from the built-in routes and those of each feature in `gateways`, such as the
/// MISP API or the TAXII server.
///
/// Public routes need no account, and all others sit behind authentication. `tokens` verifies OpenID Connect bearer
/// tokens, if an identity provider is configured.
pub fn build_api_router(
    context: &GatewayContext,
    tokens: Option<TokenVerifier>,
    gateways: &[Arc<dyn HubFeature>],
) -> Router {
    let GatewayContext { hub, access, accounts, .. } = context;

    // A feature can have its own error format, because its clients expect the errors of their protocol.
    let errors = ErrorFormats(gateways.iter().filter_map(|gateway| gateway.error_format()).collect());

    // Each feature brings public and protected routes, with their OpenAPI descriptions.
    let (public, public_descriptions): (Vec<Router>, Vec<OpenApi>) =
        gateways.iter().map(|gateway| gateway.clone().public_routes().split_for_parts()).unzip();
    let (protected, descriptions): (Vec<Router>, Vec<OpenApi>) =
        gateways.iter().map(|gateway| gateway.clone().routes().split_for_parts()).unzip();

    // The OpenAPI description decides which routes a restricted key or account may call.
    let description = build_openapi_description(descriptions.into_iter().chain(public_descriptions));
    let scopes = RouteScopes::from_openapi(&description);
    let authenticator = Authenticator::new(accounts.clone(), tokens, hub.clone(), scopes, errors.clone());

    let handler_timeout = from_fn_with_state((HANDLER_TIMEOUT, errors.clone()), enforce_handler_timeout);

    // Routes that need no account are limited by the client's address.
    let anonymous = public
        .into_iter()
        .fold(Router::new(), Router::merge)
        .layer(handler_timeout.clone())
        .layer(from_fn_with_state(Arc::new(AnonymousLimits::new()), limit_anonymous_requests))
        .layer(from_fn_with_state(errors.clone(), render_errors));

    // Everything else needs an account, even a route that does not exist. The layer added last runs first, so
    // authentication precedes the others.
    let state = Arc::new(BuiltInRouteState::new(context, gateways.to_vec(), &description));
    let authenticated = protected
        .into_iter()
        .fold(Router::from(routes::authenticated_routes()).with_state(state), Router::merge)
        .fallback(handle_unknown_route)
        .method_not_allowed_fallback(handle_unknown_route)
        .layer(from_fn_with_state(errors.clone(), render_errors))
        .layer(from_fn_with_state(access.clone(), routes::flag_or_fail_incomplete_response))
        .layer(handler_timeout)
        .layer(from_fn_with_state(Arc::new(authenticator), authenticate_serve_and_log));

    // Callers without an account may not keep their connection open. A layer only wraps the routes added before it,
    // so the authenticated routes are merged afterwards.
    let routes = Router::from(routes::public_routes())
        .with_state(access.clone())
        .merge(anonymous)
        .layer(map_response(add_connection_close_header))
        .merge(authenticated);

    // Finally add what all routes share, such as compression and the timeout.
    add_transport_layers(routes, errors)
}

/// Adds the layers that all routes share. A request passes through them from the bottom up.
fn add_transport_layers(routes: Router, errors: ErrorFormats) -> Router {
    let is_compressible = DefaultPredicate::new().and(lacks_accept_ranges_header);
    routes
        .layer(CompressionLayer::new().quality(CompressionLevel::Fastest).compress_when(is_compressible))
        // Handlers limit the size of a body after decompression.
        .layer(RequestDecompressionLayer::new())
        .layer(from_fn_with_state((RESPONSE_TIMEOUT, errors), enforce_handler_timeout))
        .layer(CatchPanicLayer::new())
        .layer(from_fn(drain_unread_request_body))
}

/// Resumable downloads must not be compressed, because range offsets refer to the file's bytes.
fn lacks_accept_ranges_header(_: StatusCode, _: Version, headers: &HeaderMap, _: &Extensions) -> bool {
    !headers.contains_key(ACCEPT_RANGES)
}

async fn handle_unknown_route() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "This server has no such route.")
}

/// Wraps a complete router. Add no layer afterwards: it would not see which route a request takes.
pub fn add_path_normalisation(routes: Router, features: &[Arc<dyn HubFeature>]) -> Router {
    // A router's layers run after it has chosen the route, so the layer belongs to an outer router without routes.
    Router::new().fallback_service(routes).layer(map_request_with_state(Arc::from(features), normalise_request))
}

async fn normalise_request(State(features): State<Arc<[Arc<dyn HubFeature>]>>, mut request: Request) -> Request {
    let path = features.iter().find_map(|feature| feature.normalise_path(request.uri().path()));
    if let Some(uri) = path.and_then(|path| replace_path(request.uri(), path)) {
        *request.uri_mut() = uri;
    }
    request
}

fn replace_path(uri: &Uri, path: String) -> Option<Uri> {
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}
