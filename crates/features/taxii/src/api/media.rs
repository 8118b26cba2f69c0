//! TAXII's media type in requests, responses and errors.

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::header::{ACCEPT, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::{Caller, ErrorFormat, HttpError};
use serde::Serialize;

use crate::TAXII_MEDIA_TYPE;

const TAXII: &str = "application/taxii+json";
const STIX: &str = "application/stix+json";
const JSON: &str = "application/json";

pub(crate) const ERROR_FORMAT: ErrorFormat = ErrorFormat { prefix: "/taxii2", render: render_error };

#[derive(Serialize)]
struct ErrorMessage<'e> {
    title: &'static str,
    description: &'e str,
    http_status: String,
}

/// The error responses of every route, for the OpenAPI description.
#[derive(utoipa::IntoResponses)]
#[expect(dead_code, reason = "only describes OpenAPI responses and is never constructed")]
pub(super) enum TaxiiErrorResponses {
    /// A parameter or the envelope is invalid.
    #[response(status = 400, content_type = "application/taxii+json;version=2.1")]
    Invalid(serde_json::Value),
    /// The credentials are missing or invalid.
    #[response(status = 401, content_type = "application/taxii+json;version=2.1")]
    Unknown(serde_json::Value),
    /// The account may not do this.
    #[response(status = 403, content_type = "application/taxii+json;version=2.1")]
    Forbidden(serde_json::Value),
    /// The resource does not exist, or is hidden from this account.
    #[response(status = 404, content_type = "application/taxii+json;version=2.1")]
    NotFound(serde_json::Value),
    /// `Accept` excludes TAXII 2.1, STIX and JSON.
    #[response(status = 406, content_type = "application/taxii+json;version=2.1")]
    NotAcceptable(serde_json::Value),
    /// The request is too large (413), has an unsupported `Content-Type` (415) or exceeds the rate limit (429), or the hub is
    /// unavailable (503).
    #[response(status = "default", content_type = "application/taxii+json;version=2.1")]
    Other(serde_json::Value),
}

/// An authenticated request whose `Accept` header allows TAXII 2.1.
pub(super) struct TaxiiRequest {
    pub(super) caller: Caller,
    /// Path parameters; empty if the route has none.
    pub(super) collection: String,
    pub(super) id: String,
    pub(super) query: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for TaxiiRequest {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let caller = Caller::from_request_parts(parts, state).await?;
        if !accepts_taxii(&parts.headers) {
            let message = format!("This server only responds with `{TAXII_MEDIA_TYPE}`.");
            return Err(HttpError::new(StatusCode::NOT_ACCEPTABLE, message));
        }

        let path = RawPathParams::from_request_parts(parts, state).await;
        let path = path.map_err(|_| HttpError::bad_request("The path is not UTF-8."))?;
        let get = |name| path.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value).to_owned();
        Ok(Self { caller, collection: get("collection"), id: get("id"), query: parts.uri.query().map(str::to_owned) })
    }
}

/// Checks the `Accept` header leniently: clients also request STIX or plain JSON, or omit the header.
fn accepts_taxii(headers: &HeaderMap) -> bool {
    let ranges = headers.get_all(ACCEPT).iter().flat_map(|value| value.to_str().unwrap_or("-").split(','));
    let mut ranges = ranges.filter(|range| !range.trim().is_empty()).peekable();
    ranges.peek().is_none()
        || ranges.any(|range| matches_media_type(range, &[TAXII, STIX, JSON, "application/*", "*/*"]))
}

pub(super) fn check_content_type(headers: &HeaderMap) -> Result<(), HttpError> {
    let stated = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if stated.is_some_and(|stated| matches_media_type(stated, &[TAXII, STIX, JSON])) {
        return Ok(());
    }
    Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("`Content-Type` must be `{TAXII_MEDIA_TYPE}`.")))
}

/// Whether a media range has one of these types, no other version than 2.1 (or 2.0 of STIX), and a weight above zero.
fn matches_media_type(range: &str, types: &[&str]) -> bool {
    let mut parts = range.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let versions: &[&str] = if STIX.eq_ignore_ascii_case(media_type) { &["2.0", "2.1"] } else { &["2.1"] };
    types.iter().any(|one| one.eq_ignore_ascii_case(media_type))
        && parts.filter_map(|part| part.split_once('=')).all(|(name, value)| match &*name.to_ascii_lowercase() {
            "version" => versions.contains(&value.trim_matches('"')),
            "q" => !value.parse::<f32>().is_ok_and(|weight| weight <= 0.0),
            _ => true,
        })
}

pub(super) fn json_response(status: StatusCode, resource: &impl Serialize) -> Response {
    match serde_json::to_string(resource) {
        Ok(json) => raw_json_response(status, json),
        Err(error) => HttpError::internal(&error).into_response(),
    }
}

pub(super) fn raw_json_response(status: StatusCode, json: String) -> Response {
    (status, [(CONTENT_TYPE, TAXII_MEDIA_TYPE)], json).into_response()
}

fn render_error(error: &HttpError) -> Response {
    let (status, description) = match error.is_unauthenticated() {
        true => (StatusCode::UNAUTHORIZED, "Send the API key as the password of any user, or as a bearer token."),
        false => (error.status(), error.message()),
    };

    let title = status.canonical_reason().unwrap_or("Error");
    let mut response =
        json_response(status, &ErrorMessage { title, description, http_status: status.as_str().to_owned() });
    if error.is_unauthenticated() {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="TAXII""#));
    }
    response
}
