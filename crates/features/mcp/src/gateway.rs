//! The `/mcp` route: MCP's streamable HTTP transport, stateless and with JSON responses.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, ORIGIN, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::read_body;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::{Caller, ErrorFormat, GatewayContext, HttpError, HubFeature};
use rmcp::model::ErrorCode;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use serde_json::json;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::server::McpRequestHandler;

const REQUEST_BYTES_MAX: usize = 256 << 10;

/// The MCP endpoint for AI assistants. If disabled, it returns 404 with an explanation.
pub struct McpGateway {
    context: GatewayContext,
    is_enabled: bool,
    origins: Vec<String>,
}

impl McpGateway {
    /// Creates the endpoint for a running hub.
    pub fn new(context: &GatewayContext, config: &GatewayConfig) -> Self {
        Self { context: context.clone(), is_enabled: config.mcp, origins: config.mcp_origins.clone() }
    }

    /// Returns the OpenAPI description. Needs no running hub.
    pub fn describe() -> OpenApi {
        routes().into_openapi()
    }

    fn admit(&self, headers: &HeaderMap) -> Result<(), HttpError> {
        if !self.is_enabled {
            let message =
                "The endpoint for assistants is off. The hub's operator turns it on with `mcp` in [national].";
            return Err(HttpError::new(StatusCode::NOT_FOUND, message));
        }
        // Check `Origin`, or any web page could make requests with the browser's client certificate.
        let is_listed = |origin: &HeaderValue| {
            self.origins.iter().any(|it| it.trim_end_matches('/').as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
        };
        if headers.get_all(ORIGIN).iter().all(is_listed) {
            return Ok(());
        }
        Err(HttpError::forbidden(
            "This Origin is not allowed. The hub's operator can add it to `mcp_origins` in [national].",
        ))
    }
}

impl HubFeature for McpGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        routes().with_state(self)
    }

    fn error_format(&self) -> Option<ErrorFormat> {
        Some(ErrorFormat { prefix: "/mcp", render })
    }
}

fn routes() -> OpenApiRouter<Arc<McpGateway>> {
    OpenApiRouter::new().routes(routes!(message, stream))
}

/// The Model Context Protocol, for an assistant that searches and reads. It is off unless `mcp` is set in `[national]`.
#[utoipa::path(
    post,
    path = "/mcp",
    tag = "Assistants",
    request_body(content = Value, description = "A JSON-RPC message. `Accept` must name `application/json` and `text/event-stream`."),
    responses(
        (status = 200, description = "A JSON-RPC response, never with TLP:RED or TLP:AMBER+STRICT.", body = Value),
        (status = 202, description = "The message was a notification."),
        (status = "default", description = "Why the message was refused.")
    ),
    extensions(("x-only-reads" = json!(true)))
)]
async fn message(gateway: State<Arc<McpGateway>>, caller: Caller, request: Request) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    gateway.admit(&parts.headers)?;
    let request = Request::from_parts(parts, Body::from(read_body(body, REQUEST_BYTES_MAX).await?));
    // The hub does not know all of its host names, so `Host` is not checked. The TLS certificate prevents DNS rebinding.
    let config = StreamableHttpServerConfig::default().disable_allowed_hosts();
    let config = config.with_legacy_session_mode(false).with_json_response(true);
    let server = McpRequestHandler { context: gateway.context.clone(), caller };
    let service =
        StreamableHttpService::new(move || Ok(server.clone()), Arc::new(NeverSessionManager::default()), config);
    Ok(service.handle(request).await.into_response())
}

/// Tells a client of the Model Context Protocol that the hub sends no stream of events.
#[utoipa::path(
    get,
    path = "/mcp",
    tag = "Assistants",
    responses(
        (status = 405, description = "There is no stream."),
        (status = "default", description = "Why the request was refused.")
    )
)]
async fn stream(State(gateway): State<Arc<McpGateway>>, headers: HeaderMap) -> Result<Response, HttpError> {
    gateway.admit(&headers)?;
    Ok((StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")]).into_response())
}

/// A JSON-RPC error without an id, which clients show to their users.
fn render(error: &HttpError) -> Response {
    let code = if error.status().is_server_error() { ErrorCode::INTERNAL_ERROR } else { ErrorCode::INVALID_REQUEST };
    let body = Json(json!({ "jsonrpc": "2.0", "id": null, "error": { "code": code, "message": error.message() } }));
    if error.is_unauthenticated() {
        (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Bearer")], body).into_response()
    } else {
        (error.status(), body).into_response()
    }
}
