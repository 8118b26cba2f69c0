//! Path parameters, redirects and file downloads.

use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Redirect, Response};
use cresset_protocol::ids::ObjectUuid;
use url::Url;
use url::form_urlencoded::Serializer;

use super::error::{PageError, PageResult};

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
