//! The HTTP side of a page: path parameters, redirects, file downloads and errors.

use std::fmt::Display;

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Redirect, Response};
use cresset_gateway::{HttpError, to_http_status};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use tokio::task::JoinError;
use url::Url;
use url::form_urlencoded::Serializer;

/// The media type of CSV downloads.
pub const CSV: &str = "text/csv; charset=utf-8";

/// Parses the UUID in a path. An invalid UUID gets the same page as a missing object.
pub fn parse_object_id(text: &str) -> Result<ObjectUuid, PageError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| PageError::not_found())
}

/// Sends the browser on to `path`, with a `GET`.
pub fn redirect_to(path: &str) -> PageResult {
    Ok(Redirect::to(path).into_response())
}

/// A response that the browser saves as a file. `name` is not escaped, so it must contain no quotation marks.
pub fn build_download_response(name: &str, media_type: &str, content: impl Into<Body>) -> Response {
    let disposition = format!("attachment; filename=\"{name}\"");
    ([(CONTENT_TYPE, media_type.to_owned()), (CONTENT_DISPOSITION, disposition)], content.into()).into_response()
}

/// The path and query of an address that a browser has sent, without any notice. A redirect to it cannot leave the console.
pub fn parse_local_path(address: &str) -> Option<String> {
    let url = Url::parse("https://console.invalid").ok()?.join(address).ok()?;
    if address.is_empty() || !matches!(url.scheme(), "http" | "https") || url.path().starts_with("//") {
        return None;
    }

    let pairs = Vec::from_iter(url.query_pairs().into_owned().filter(|(name, _)| name != "notice"));
    let query = Serializer::new(String::new()).extend_pairs(pairs).finish();
    Some(if query.is_empty() { url.path().to_owned() } else { format!("{}?{query}", url.path()) })
}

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

impl From<JoinError> for PageError {
    fn from(error: JoinError) -> Self {
        Self::internal(&error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_reduced_to_a_path_of_the_console() {
        assert_eq!(parse_local_path("https://other.example/a?page=2&notice=1#row").unwrap(), "/a?page=2");
        assert_eq!(parse_local_path("//other.example/ä\n").unwrap(), "/%C3%A4");
        for address in ["", "/.//other.example", "javascript:alert(1)"] {
            assert_eq!(parse_local_path(address), None, "{address}");
        }
    }
}
