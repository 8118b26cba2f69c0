//! The `/mcp` route: MCP's streamable HTTP transport, stateless and with JSON responses.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, ORIGIN, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_alerts::AlertService;
use cresset_gateway::body::read_body;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::{BaseUrl, Caller, ErrorFormat, GatewayContext, HttpError, HubFeature};
use rmcp::model::ErrorCode;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use serde_json::{Value, json};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::server::McpRequestHandler;

const REQUEST_BYTES_MAX: usize = 256 << 10;
const METADATA: &str = "/.well-known/oauth-protected-resource/mcp";

/// The MCP endpoint for AI assistants. If disabled, it returns 404 with an explanation.
pub struct McpGateway {
    context: GatewayContext,
    alerts: Arc<AlertService>,
    is_enabled: bool,
    origins: Vec<String>,
    /// The identity provider at which clients sign in; `None` if there is none, or if the endpoint is off.
    issuer: Option<String>,
}

impl McpGateway {
    /// Creates the endpoint for a running hub.
    pub fn new(context: &GatewayContext, alerts: Arc<AlertService>, config: &GatewayConfig) -> Self {
        let issuer = match &config.oidc {
            Some(oidc) if config.mcp => Some(oidc.issuer.clone()),
            _ => None,
        };
        Self { context: context.clone(), alerts, is_enabled: config.mcp, origins: config.mcp_origins.clone(), issuer }
    }

    /// Returns the OpenAPI description. Needs no running hub.
    pub fn describe() -> OpenApi {
        routes().merge(public_routes()).into_openapi()
    }

    /// Protected resource metadata (RFC 9728 section 2).
    fn build_resource_metadata(&self, resource: &str) -> Result<Json<Value>, HttpError> {
        let message = "This hub offers no sign-in for assistants. It needs `mcp` in [national], and [national.oidc].";
        let issuer = self.issuer.as_ref().ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, message))?;
        Ok(Json(
            json!({ "resource": resource, "authorization_servers": [issuer], "bearer_methods_supported": ["header"] }),
        ))
    }

    fn check_enabled_and_origin(&self, headers: &HeaderMap) -> Result<(), HttpError> {
        if !self.is_enabled {
            let message =
                "The endpoint for assistants is off. The hub's operator turns it on with `mcp` in [national].";
            return Err(HttpError::new(StatusCode::NOT_FOUND, message));
        }

        // Check `Origin`, or any web page could make requests with the browser's client certificate.
        let is_listed = |origin: &HeaderValue| {
            self.origins
                .iter()
                .any(|allowed| allowed.trim_end_matches('/').as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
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

    fn public_routes(self: Arc<Self>) -> OpenApiRouter {
        public_routes().with_state(self)
    }

    fn error_format(&self) -> Option<ErrorFormat> {
        let render: fn(&HttpError) -> Response = match self.issuer {
            Some(_) => render_error_with_metadata_link,
            None => render_error_with_plain_challenge,
        };
        Some(ErrorFormat { prefix: "/mcp", render })
    }
}

fn routes() -> OpenApiRouter<Arc<McpGateway>> {
    OpenApiRouter::new().routes(routes!(answer_json_rpc_message, refuse_event_stream))
}

fn public_routes() -> OpenApiRouter<Arc<McpGateway>> {
    OpenApiRouter::new().routes(routes!(serve_endpoint_metadata)).routes(routes!(serve_server_metadata))
}

/// Names the identity provider whose tokens `/mcp` accepts. Needs no account.
#[utoipa::path(get, path = "/.well-known/oauth-protected-resource/mcp", tag = "Assistants", security(()),
    responses((status = 200, description = "RFC 9728.", body = Value)))]
async fn serve_endpoint_metadata(gateway: State<Arc<McpGateway>>, base_url: BaseUrl) -> Result<Json<Value>, HttpError> {
    gateway.build_resource_metadata(&base_url.join("/mcp"))
}

/// The same for the whole server, where some clients look first.
#[utoipa::path(get, path = "/.well-known/oauth-protected-resource", tag = "Assistants", security(()),
    responses((status = 200, description = "RFC 9728.", body = Value)))]
async fn serve_server_metadata(gateway: State<Arc<McpGateway>>, base_url: BaseUrl) -> Result<Json<Value>, HttpError> {
    gateway.build_resource_metadata(&base_url.join(""))
}

/// The Model Context Protocol, for an assistant that searches and reads. It is off unless `mcp` is set in `[national]`.
#[utoipa::path(
    post,
    path = "/mcp",
    tag = "Assistants",
    operation_id = "message",
    request_body(content = Value, description = "A JSON-RPC message. `Accept` must name `application/json` and `text/event-stream`."),
    responses(
        (status = 200, description = "A JSON-RPC response, never with TLP:RED or TLP:AMBER+STRICT.", body = Value),
        (status = 202, description = "The message was a notification."),
        (status = "default", description = "Why the message was refused.")
    ),
    extensions(("x-only-reads" = json!(true)))
)]
async fn answer_json_rpc_message(
    gateway: State<Arc<McpGateway>>,
    caller: Caller,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    gateway.check_enabled_and_origin(&parts.headers)?;
    let request = Request::from_parts(parts, Body::from(read_body(body, REQUEST_BYTES_MAX).await?));

    // The hub does not know all of its host names, so `Host` is not checked. The TLS certificate prevents DNS rebinding.
    let config = StreamableHttpServerConfig::default().disable_allowed_hosts();
    let config = config.with_legacy_session_mode(false).with_json_response(true);
    let server = McpRequestHandler { context: gateway.context.clone(), alerts: gateway.alerts.clone(), caller };
    let service =
        StreamableHttpService::new(move || Ok(server.clone()), Arc::new(NeverSessionManager::default()), config);
    Ok(service.handle(request).await.into_response())
}

/// Tells a client of the Model Context Protocol that the hub sends no stream of events.
#[utoipa::path(
    get,
    path = "/mcp",
    tag = "Assistants",
    operation_id = "stream",
    responses(
        (status = 405, description = "There is no stream."),
        (status = "default", description = "Why the request was refused.")
    )
)]
async fn refuse_event_stream(
    State(gateway): State<Arc<McpGateway>>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    gateway.check_enabled_and_origin(&headers)?;
    Ok((StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")]).into_response())
}

/// The challenge tells the client where to find the identity provider (RFC 9728 section 5.1).
fn render_error_with_metadata_link(error: &HttpError) -> Response {
    render_error(error, &format!("Bearer resource_metadata=\"{}\"", error.base_url().join(METADATA)))
}

fn render_error_with_plain_challenge(error: &HttpError) -> Response {
    render_error(error, "Bearer")
}

/// A JSON-RPC error without an id, which clients show to their users.
fn render_error(error: &HttpError, challenge: &str) -> Response {
    let code = if error.status().is_server_error() { ErrorCode::INTERNAL_ERROR } else { ErrorCode::INVALID_REQUEST };
    let body = Json(json!({ "jsonrpc": "2.0", "id": null, "error": { "code": code, "message": error.message() } }));
    if error.is_unauthenticated() {
        (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)], body).into_response()
    } else {
        (error.status(), body).into_response()
    }
}

#[cfg(test)]
mod tests {
    use cresset_gateway::fixture::{TestGateway, TestResponse};

    use super::*;

    const ISSUER: &str = "https://login.example/realms/staff";

    async fn start(settings: Value) -> TestGateway {
        let mut hub = TestGateway::start().await;
        let config: GatewayConfig = serde_json::from_value(settings).unwrap();
        hub.mount(Arc::new(McpGateway::new(&hub.context, Arc::new(AlertService::new(&hub.context)), &config)));
        hub
    }

    async fn ask(hub: &TestGateway, method: &str, path: &str) -> TestResponse {
        let request = Request::builder().method(method).uri(path).header("host", "hub.example");
        hub.send(request.body(Body::empty()).unwrap()).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_client_finds_the_identity_provider_from_the_challenge() {
        let hub = start(json!({ "mcp": true, "oidc": { "issuer": ISSUER, "audience": "cresset" } })).await;
        let refusal = ask(&hub, "POST", "/mcp").await;
        assert_eq!(refusal.status, StatusCode::UNAUTHORIZED);
        let challenge = format!("Bearer resource_metadata=\"https://hub.example{METADATA}\"");
        assert_eq!(refusal.header("www-authenticate"), challenge);
        for (path, resource) in
            [(METADATA, "https://hub.example/mcp"), ("/.well-known/oauth-protected-resource", "https://hub.example")]
        {
            let metadata = ask(&hub, "GET", path).await.json();
            assert_eq!(metadata["resource"], resource);
            assert_eq!(metadata["authorization_servers"], json!([ISSUER]));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_provider_is_not_named_unless_assistants_can_sign_in() {
        for settings in [json!({ "mcp": true }), json!({ "oidc": { "issuer": ISSUER, "audience": "cresset" } })] {
            let hub = start(settings).await;
            assert_eq!(ask(&hub, "POST", "/mcp").await.header("www-authenticate"), "Bearer");
            assert_eq!(ask(&hub, "GET", METADATA).await.status, StatusCode::NOT_FOUND);
        }
    }
}
