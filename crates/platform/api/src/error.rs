//! Error responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_interop::alert::{FieldError, FieldErrors};
use serde::{Deserialize, Serialize};

/// An error response: what failed, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApiErrorBody {
    /// The machine-readable error code.
    pub code: ErrorCode,
    /// The human-readable message.
    pub error: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

cresset_hub::states! {
    /// The kind of an error response.
    ErrorCode {
        Refused = "refused",
        NotFound = "not-found",
        TooLarge = "too-large",
        Integrity = "integrity",
        Busy = "busy",
        Standby = "standby",
        DiskFull = "disk-full",
        /// Any other failure, including unknown codes from later releases.
        #[serde(other)]
        Failure = "failure",
    }
}

/// An error response with its HTTP status.
#[derive(Debug, Serialize)]
pub struct ApiError {
    #[serde(skip)]
    status: u16,
    #[serde(flatten)]
    body: ApiErrorBody,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<FieldError>,
}

impl ApiError {
    pub fn new(code: ErrorCode, status: u16, message: impl Into<String>) -> Self {
        Self { status, body: ApiErrorBody { code, error: message.into(), hint: None }, fields: Vec::new() }
    }

    pub fn invalid_form(faults: FieldErrors) -> Self {
        let message = faults.to_string();
        Self { fields: faults.0, ..Self::new(ErrorCode::Refused, 400, message) }
    }
}

impl<E: Into<ServiceError>> From<E> for ApiError {
    fn from(error: E) -> Self {
        let error: ServiceError = error.into();
        let (code, status) = match error.kind {
            ErrorKind::Invalid => (ErrorCode::Refused, 400),
            ErrorKind::NotFound => (ErrorCode::NotFound, 404),
            ErrorKind::Integrity => (ErrorCode::Integrity, 422),
            ErrorKind::ReadOnly | ErrorKind::Internal => (ErrorCode::Failure, 500),
            ErrorKind::Busy => (ErrorCode::Busy, 503),
            ErrorKind::DiskFull => (ErrorCode::DiskFull, 507),
        };
        Self { status, body: ApiErrorBody { code, error: error.message, hint: error.hint }, fields: Vec::new() }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() {
            // Log it for the operator, because the caller may be a script.
            tracing::error!(code = self.body.code.name(), error = self.body.error, "a request failed");
        }
        (status, Json(self)).into_response()
    }
}
