//! Errors as pages.

use std::fmt::Display;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cresset_gateway::{HttpError, to_http_status};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_provenance::StoreError;

/// What a handler returns.
pub type PageResult = Result<Response, PageError>;

/// Why a page cannot be shown. The session middleware renders it inside the layout; text in backticks appears as code.
#[derive(Clone, Debug)]
pub struct PageError {
    /// The HTTP status.
    pub status: StatusCode,
    /// The cause.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
}

impl PageError {
    /// Creates an error with the given status.
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), hint: None }
    }

    /// The error for both missing and hidden content, so that users cannot tell them apart.
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "There is nothing here that your account may see.")
            .with_hint("Check the address. What you are looking for may have been withdrawn.")
    }

    /// Status 400.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Status 403.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// An internal server error. The cause is logged, but not shown.
    pub fn internal(cause: &dyn Display) -> Self {
        HttpError::internal(cause).into()
    }

    /// Adds a hint on what to do next.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.message.clone()).into_response();
        response.extensions_mut().insert(self);
        response
    }
}

impl From<HttpError> for PageError {
    fn from(error: HttpError) -> Self {
        Self::new(error.status(), error.message())
    }
}

impl From<ServiceError> for PageError {
    fn from(error: ServiceError) -> Self {
        match error.kind {
            ErrorKind::ReadOnly | ErrorKind::Internal => HttpError::from(error).into(),
            kind => Self { status: to_http_status(kind), message: error.message, hint: error.hint },
        }
    }
}

impl From<StoreError> for PageError {
    fn from(error: StoreError) -> Self {
        HttpError::from(error).into()
    }
}

impl From<tokio::task::JoinError> for PageError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::internal(&error)
    }
}
