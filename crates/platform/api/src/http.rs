//! What the routes share: limits, request parsing and error responses.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use cresset_hub::error::{ErrorKind, ServiceError};
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{ApiErrorBody, ErrorCode};

/// Maximum number of concurrent uploads. Each is held in memory, and may be as large as the object limit.
const UPLOADS_CONCURRENT_MAX: usize = 4;

/// Largest body of a request that carries no document.
pub const REQUEST_BYTES_MAX: usize = 64 << 10;

pub type ApiResult<T> = Result<Json<T>, ApiError>;

/// Extracts the query string, and rejects an invalid one in the API's error format.
pub struct Params<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let query =
            Query::<T>::try_from_uri(&parts.uri).map_err(|error| ServiceError::usage_error(error.body_text()))?;
        Ok(Self(query.0))
    }
}

/// Limits how many documents are in memory at once.
#[derive(Clone)]
pub struct UploadLimiter(Arc<Semaphore>);

impl Default for UploadLimiter {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UPLOADS_CONCURRENT_MAX)))
    }
}

impl UploadLimiter {
    /// A permit to read one document, or a busy error.
    pub fn try_acquire(&self) -> Result<SemaphorePermit<'_>, ServiceError> {
        self.0.try_acquire().map_err(|_| {
            ServiceError::retryable_error(format!(
                "the hub is reading {UPLOADS_CONCURRENT_MAX} files at once, which is its limit"
            ))
            .with_hint("try again when one of them is done")
        })
    }
}

/// Reads and parses a JSON body.
pub async fn read_json<T: DeserializeOwned>(body: Body, bytes_max: usize) -> Result<T, ApiError> {
    let body = read_body_within_limit(body, bytes_max).await?;
    Ok(serde_json::from_slice(&body).map_err(ServiceError::usage_error)?)
}

/// Reads a body of at most `bytes_max` bytes.
pub async fn read_body_within_limit(body: Body, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
    let too_large =
        || new_api_error(ErrorCode::TooLarge, 413, format!("the body is longer than {bytes_max} bytes or incomplete"));
    axum::body::to_bytes(body, bytes_max).await.map(Vec::from).map_err(|_| too_large())
}

/// Requires an output path to be absolute, because the hub's working directory differs from the caller's.
pub fn require_absolute_path(path: &str) -> Result<PathBuf, ServiceError> {
    let path = PathBuf::from(path);
    if path.is_absolute() { Ok(path) } else { Err(ServiceError::usage_error("the directory must be an absolute path")) }
}

/// Runs blocking work on the blocking thread pool.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ServiceError> + Send + 'static,
) -> Result<T, ServiceError> {
    cresset_tasks::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the task ended unexpectedly"))?
}

/// An error response with its HTTP status.
#[derive(Debug, PartialEq, Eq)]
pub struct ApiError {
    code: ErrorCode,
    status: u16,
    message: String,
    hint: Option<String>,
}

pub fn new_api_error(code: ErrorCode, status: u16, message: impl Into<String>) -> ApiError {
    ApiError { code, status, message: message.into(), hint: None }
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
        Self { code, status, message: error.message, hint: error.hint }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() {
            // Log it for the operator, because the caller may be a script.
            tracing::error!(code = self.code.name(), error = self.message, "a request failed");
        }
        let answer = ApiErrorBody { code: self.code, error: self.message, hint: self.hint };
        (status, Json(answer)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_is_read_to_its_limit_and_no_further() {
        assert_eq!(read_body_within_limit(Body::from(vec![7; 10]), 10).await, Ok(vec![7; 10]));
        let refused = read_body_within_limit(Body::from(vec![7; 11]), 10).await.map_err(|refusal| refusal.status);
        assert_eq!(refused, Err(413));
    }

    #[test]
    fn the_upload_limit_is_named_as_the_cause() {
        let limiter = UploadLimiter::default();
        let _permits = Vec::from_iter((0..UPLOADS_CONCURRENT_MAX).map(|_| limiter.try_acquire().unwrap()));

        let error = ApiError::from(limiter.try_acquire().unwrap_err());
        assert_eq!((error.code, error.status), (ErrorCode::Busy, 503));
        assert!(error.message.contains("files at once"));
    }

    #[tokio::test]
    async fn a_refusal_carries_code_and_hint() {
        let response = ApiError::from(ServiceError::busy()).into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        let body = axum::body::to_bytes(response.into_body(), 1 << 16).await.unwrap();
        let answer: ApiErrorBody = serde_json::from_slice(&body).unwrap();
        assert_eq!((answer.code, answer.hint.is_some()), (ErrorCode::Busy, true));
    }
}
