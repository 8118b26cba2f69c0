//! Error responses: a JSON object with the same fields for every route and status, unless a gateway has an [`ErrorFormat`].

use std::fmt::Display;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::header::{LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_provenance::StoreError;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::base_url::BaseUrl;

const UNAUTHENTICATED: &str = "Authentication failed. Please make sure you pass the API key of an API enabled user along in the Authorization header.";
const SERVER_FAULT: &str =
    "This server cannot handle the request at the moment. Its operator can find the reason in its log.";

/// How a protocol writes its errors, including those of authentication, limits and unknown routes.
#[derive(Clone, Copy)]
pub struct ErrorFormat {
    /// The path prefix that this format applies to.
    pub prefix: &'static str,
    /// Makes the response.
    pub render: fn(&HttpError) -> Response,
}

#[derive(Clone)]
pub(crate) struct ErrorFormats(pub(crate) Arc<[ErrorFormat]>);

impl ErrorFormats {
    pub(crate) fn render(&self, error: &HttpError, path: &str) -> Response {
        match self.0.iter().find(|format| path.starts_with(format.prefix)) {
            Some(format) => (format.render)(error),
            None => error.render(path),
        }
    }
}

/// Why a request fails.
#[derive(Clone, Debug)]
pub struct HttpError {
    status: StatusCode,
    message: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    fields: Option<Box<Value>>,
    is_unauthenticated: bool,
    base_url: BaseUrl,
}

/// Why a request failed, and what to do about it.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Refused)]
pub(crate) struct ErrorBody {
    /// The same as `message`; clients differ in where they look.
    name: String,
    /// The reason.
    message: String,
    /// The same as `message`.
    errors: String,
    /// The path of the request.
    url: String,
    /// For a form: each invalid `field` with its `reason`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<Object>>)]
    fields: Option<Box<Value>>,
}

impl HttpError {
    /// Creates an error. `message` is sent to the client.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            headers: Vec::new(),
            fields: None,
            is_unauthenticated: false,
            base_url: BaseUrl::default(),
        }
    }

    /// Status 400.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Status 403.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// A server-side error. The cause is logged for the operator; the client gets only a generic message.
    fn log_and_mask_cause(status: StatusCode, cause: &dyn Display) -> Self {
        tracing::error!(status = status.as_u16(), error = %cause, "an HTTPS request failed");
        Self::new(status, SERVER_FAULT)
    }

    fn from_service_error(error: &ServiceError) -> Self {
        match error.kind {
            // A read-only gateway process forwards such a request to the writer process, so this is not logged as a failure.
            ErrorKind::ReadOnly => Self::new(to_http_status(error.kind), SERVER_FAULT),
            kind => Self::log_and_mask_cause(to_http_status(kind), error),
        }
    }

    /// Status 500. The cause is logged, and not sent to the client.
    pub fn internal(cause: &dyn Display) -> Self {
        Self::log_and_mask_cause(StatusCode::INTERNAL_SERVER_ERROR, cause)
    }

    /// Adds a header. A gateway's own [`ErrorFormat`] leaves it out.
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Adds the invalid fields of a form.
    pub fn with_fields(self, fields: Value) -> Self {
        Self { fields: Some(fields.into()), ..self }
    }

    /// Whether this is a plain 404 without a `Location` header.
    pub fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.headers.iter().all(|(name, _)| *name != LOCATION)
    }

    /// The error for unknown, expired and disabled credentials, which clients must not be able to tell apart.
    pub(crate) fn unauthenticated() -> Self {
        Self { is_unauthenticated: true, ..Self::forbidden(UNAUTHENTICATED) }
    }

    /// Status 401, which asks the client to repeat the request with Basic credentials (RFC 7617).
    pub(crate) fn basic_challenge() -> Self {
        Self::new(
            StatusCode::UNAUTHORIZED,
            "Send the API key in the Authorization header, or as the password of any user.",
        )
        .with_header(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="Cresset""#))
    }

    /// Whether the caller is unknown. The status is 403, which some protocols replace with 401.
    pub fn is_unauthenticated(&self) -> bool {
        self.is_unauthenticated
    }

    pub(crate) fn with_base_url(self, base_url: BaseUrl) -> Self {
        Self { base_url, ..self }
    }

    /// The base for links in a challenge. It is known only if authentication refused the request.
    pub fn base_url(&self) -> &BaseUrl {
        &self.base_url
    }

    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// The message for the client.
    pub fn message(&self) -> &str {
        &self.message
    }

    pub(crate) fn render(&self, path: &str) -> Response {
        let message = || self.message.clone();
        let fields = self.fields.clone();
        let body = ErrorBody { name: message(), message: message(), errors: message(), url: path.to_owned(), fields };
        let mut response = (self.status, Json(body)).into_response();
        response.headers_mut().extend(self.headers.iter().cloned());
        response
    }
}

impl From<StoreError> for HttpError {
    fn from(error: StoreError) -> Self {
        Self::from_service_error(&error.into())
    }
}

impl From<ServiceError> for HttpError {
    fn from(error: ServiceError) -> Self {
        match to_http_status(error.kind) {
            // Drop the hint, because hints mention commands that only operators can run.
            StatusCode::BAD_REQUEST => Self::bad_request(error.problem().message),
            StatusCode::NOT_FOUND => Self::new(StatusCode::NOT_FOUND, error.message),
            _ => Self::from_service_error(&error),
        }
    }
}

pub fn to_http_status(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Busy => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::Integrity => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorKind::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        ErrorKind::ReadOnly | ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Middleware that renders a handler's error. The body includes the request path, which handlers do not know.
pub(crate) async fn render_errors(State(formats): State<ErrorFormats>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let response = next.run(request).await;
    response.extensions().get::<HttpError>().map(|error| formats.render(error, &path)).unwrap_or(response)
}
