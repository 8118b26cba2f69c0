//! Request parameters, which MISP clients may send in the path, the query string or a JSON body.

use axum::RequestPartsExt;
use axum::extract::{FromRequest, MatchedPath, Query, RawPathParams, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use cresset_gateway::body::read_body;
use cresset_interop::json::marks;
use cresset_interop::misp::served::Fields;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::error::{ApiError, Result};

/// Maximum body size, enough to search for thousands of values.
pub(super) const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum JSON values per body. A parsed value can need a hundred times as much memory as its text.
const VALUES_MAX: usize = 100_000;

/// A request's path parameter, if any, and its other parameters from the path, query string and body.
pub(super) struct MispParams {
    /// The path parameter, for example a UUID.
    pub(super) subject: String,
    pub(super) fields: Fields,
    /// Segments of the path's tail that have no name.
    pub(super) positional: Vec<String>,
}

impl<S: Send + Sync> FromRequest<S> for MispParams {
    type Rejection = ApiError;

    /// Collects the parameters of the path, the query string and the body. Those of the body win.
    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let (mut parts, body) = request.into_parts();
        let mut params = Self { subject: String::new(), fields: Fields::new(), positional: Vec::new() };

        let path = parts.extract::<RawPathParams>().await.map_err(|_| unreadable_error("path"))?;
        for (name, value) in &path {
            match name {
                "named" => params.add_path_parameters(extract_undecoded_path_suffix(&parts)?, value),
                _ => params.subject = value.strip_suffix(".json").unwrap_or(value).to_owned(),
            }
        }

        let query: Query<Vec<(String, String)>> =
            parts.extract().await.map_err(|_| unreadable_error("query string"))?;
        query.0.into_iter().for_each(|(name, value)| params.add(&name, value));

        let body = parse_body_fields(&read_body(body, BODY_BYTES_MAX).await?)?;
        params.fields.extend(body);
        Ok(params)
    }
}

impl MispParams {
    /// CakePHP's `value/name:value`. Segments are split before they are decoded, so that a tag may contain `%2F`.
    fn add_path_parameters(&mut self, raw: &str, decoded: &str) {
        // Clients that are generated from the OpenAPI description encode the tail as a whole.
        let is_encoded_whole = !raw.contains([':', '/']) && decoded.contains(':');
        let decode = |text: &str| match is_encoded_whole {
            true => text.to_owned(),
            false => percent_decode_str(text).decode_utf8_lossy().into_owned(),
        };

        let tail = if is_encoded_whole { decoded } else { raw }.trim_end_matches('/');
        for segment in tail.split('/') {
            // MISP's URLs write a colon in a value as a semicolon.
            let value = |text: &str| decode(text).replace(';', ":");
            match segment.split_once(':') {
                Some((name, text)) => self.add(&decode(name), value(text)),
                None => self.positional.push(value(segment)),
            }
        }
    }

    /// Adds a parameter. Values are collected in a list if the name is repeated, or written `name[]` or `name[0]`.
    fn add(&mut self, name: &str, value: String) {
        let list = name.strip_suffix(']').and_then(|name| name.rsplit_once('['));
        let list = list.filter(|(_, index)| index.bytes().all(|byte| byte.is_ascii_digit())).map(|(name, _)| name);
        let name = list.unwrap_or(name);

        match self.fields.get_mut(name) {
            Some(Value::Array(values)) => values.push(value.into()),
            Some(known) if *known == value => {}
            Some(known) => *known = json!([known.take(), value]),
            None => {
                drop(self.fields.insert(name.to_owned(), if list.is_some() { json!([value]) } else { value.into() }))
            }
        }
    }
}

/// Cuts the route's wildcard tail out of the URI, because the router offers it only decoded.
fn extract_undecoded_path_suffix(parts: &Parts) -> Result<&str> {
    let route = parts.extensions.get::<MatchedPath>().ok_or_else(|| unreadable_error("path"))?.as_str();
    let prefix_segments = route.matches('/').count();
    Ok(parts.uri.path().splitn(prefix_segments + 1, '/').nth(prefix_segments).unwrap_or_default())
}

pub(super) fn as_value_list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// A text or a list of texts; `None` for anything else.
pub(super) fn parse_string_list(value: &Value) -> Option<Vec<String>> {
    as_value_list(value).iter().map(|value| value.as_str().map(str::to_owned)).collect()
}

/// The items of one of an element's lists, such as `Attribute` or `Tag`.
pub(super) fn list_items<'f>(element: &'f Fields, list: &str) -> impl Iterator<Item = &'f Value> + use<'f> {
    element.get(list).and_then(Value::as_array).into_iter().flatten()
}

pub(super) fn pick_fields(fields: &Fields, names: &[&str]) -> Fields {
    names.iter().filter_map(|name| Some(((*name).to_owned(), fields.get(*name)?.clone()))).collect()
}

/// Parses JSON, unless it has so many values that its tree would exhaust memory.
pub(super) fn parse_json_within_limit<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    if count_json_values(text) > VALUES_MAX {
        let message = format!("The body has more than {VALUES_MAX} JSON values: split it into several requests.");
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    serde_json::from_slice(text).map_err(|_| unreadable_error("body"))
}

/// An upper bound on the values in a JSON text: each but the first follows one of these characters outside a string.
fn count_json_values(json: &[u8]) -> usize {
    1 + marks(json).filter(|mark| matches!(mark, b',' | b'[' | b'{')).count()
}

pub(super) fn parse_body_fields(body: &[u8]) -> Result<Fields> {
    if body.trim_ascii().is_empty() {
        return Ok(Fields::new());
    }
    match parse_json_within_limit(body)? {
        // Older clients wrap the parameters.
        Value::Object(mut fields) => match fields.remove("request") {
            Some(Value::Object(request)) => Ok(request),
            Some(_) => Err(unreadable_error("body")),
            None => Ok(fields),
        },
        // PHP writes an empty object like this.
        Value::Array(list) if list.is_empty() => Ok(Fields::new()),
        _ => Err(unreadable_error("body")),
    }
}

fn unreadable_error(part: &str) -> ApiError {
    ApiError::bad_request(format!("The {part} of the request cannot be read."))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::any;
    use axum::{Json, Router};
    use tower::ServiceExt;

    use super::*;

    async fn ask(target: &str, body: &str) -> Value {
        let hear = || any(async |params: MispParams| Json(json!([params.subject, params.fields])));
        let router: Router = Router::new().route("/view/{event}", hear()).route("/view/{event}/{*named}", hear());
        let request = Request::post(target).body(Body::from(body.to_owned())).unwrap();
        let response = router.oneshot(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{target} {body}");
        serde_json::from_slice(&read_body(response.into_body(), BODY_BYTES_MAX).await.unwrap()).unwrap()
    }

    #[tokio::test]
    async fn parameters_are_found_wherever_clients_put_them() {
        let fields = json!({"deleted": ["0", "1"], "excludeGalaxy": "1", "limit": "5"});
        assert_eq!(ask("/view/7.json/deleted[]:0/deleted[]:1/excludeGalaxy:1?limit=5", "").await, json!(["7", fields]));
        assert_eq!(ask("/view/7", r#"{"deleted": 1}"#).await, json!(["7", {"deleted": 1}]));
        assert_eq!(ask("/view/7", r#"{"request": {"value": "x"}}"#).await, json!(["7", {"value": "x"}]));
        let fields = json!({"tags": "a:b=\"c/d\"", "org": "tlp:x", "type": ["a", "b"]});
        assert_eq!(ask("/view/7/tags:a:b=%22c%2Fd%22/org:tlp;x?type=a&type=b", "").await, json!(["7", fields]));
        assert_eq!(ask("/view/7/limit%3A5%2Fpage%3A2", "").await, json!(["7", {"limit": "5", "page": "2"}]));
        assert_eq!(ask("/view/7", "[]").await, json!(["7", {}]));
    }

    #[test]
    fn a_body_must_be_a_json_object() {
        for body in ["{", "[1]", "7", r#"{"request": 7}"#] {
            assert!(parse_body_fields(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn too_many_json_values_are_rejected() {
        let list = |item: &str, count| format!("[{}]", vec![item; count].join(","));
        for item in ["[0]", "{}", "0", r#"{"a":[]}"#] {
            assert!(parse_json_within_limit::<Value>(list(item, VALUES_MAX).as_bytes()).is_err(), "{item}");
        }
        // Characters inside strings do not count.
        let text = r#""[[{{,,\",,"#.to_owned() + &",".repeat(VALUES_MAX) + "\"";
        assert_eq!(count_json_values(list(&text, 3).as_bytes()), 4);
        assert!(parse_json_within_limit::<Vec<String>>(list(&text, 3).as_bytes()).is_ok());
    }
}
