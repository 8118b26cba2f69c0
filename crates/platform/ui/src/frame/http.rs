//! Path parameters and file downloads.

use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use cresset_protocol::ids::ObjectUuid;

use super::error::PageError;

/// The media type of CSV downloads.
pub const CSV: &str = "text/csv; charset=utf-8";

/// Parses the UUID in a path. An invalid UUID gets the same page as a missing object.
pub fn parse_object_id(text: &str) -> Result<ObjectUuid, PageError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| PageError::not_found())
}

/// A response that the browser saves as a file. `name` is not escaped, so it must contain no quotation marks.
pub fn build_download_response(name: &str, media_type: &str, content: impl Into<Body>) -> Response {
    let disposition = format!("attachment; filename=\"{name}\"");
    ([(CONTENT_TYPE, media_type.to_owned()), (CONTENT_DISPOSITION, disposition)], content.into()).into_response()
}
