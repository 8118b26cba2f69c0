//! Requests to a collection of another server.

use axum::http::header::{ACCEPT, AUTHORIZATION};
use axum::http::{HeaderValue, Method, StatusCode};
use cresset_gateway::outbound::{Remote, Response};
use data_encoding::BASE64;
use jiff::Timestamp;
use serde_json::Value;

use super::SourceConfig;
use crate::write::ENVELOPE_BYTES_MAX;
use crate::{ADDED_FIRST, ADDED_LAST, TAXII_MEDIA_TYPE};

/// Objects that are asked for in a page.
const LIMIT: usize = 1_000;
/// Longest quote of a server's text.
const QUOTE_CHARS_MAX: usize = 200;

/// A page as it was received.
pub(super) struct RemotePage {
    pub(super) body: Vec<u8>,
    /// The times at which its first and last object were added, if the server says.
    pub(super) first: Option<Timestamp>,
    pub(super) last: Option<Timestamp>,
}

/// A collection of another server. Errors are texts for the operator.
pub(super) struct RemoteCollection {
    remote: Remote,
    authorization: Option<HeaderValue>,
}

impl RemoteCollection {
    /// Reads the key. Nothing is sent yet.
    pub(super) fn new(config: &SourceConfig) -> Result<Self, String> {
        let url = config.url.trim_end_matches('/').trim_end_matches("/objects");
        let remote = Remote::new(url, &config.egress());
        Ok(Self { remote: remote.map_err(|error| error.to_string())?, authorization: authorization(config)? })
    }

    pub(super) async fn page(&self, after: Option<Timestamp>, next: Option<&str>) -> Result<RemotePage, String> {
        let after = after.map(|time| format!("{time:.6}"));
        let parameters =
            [("limit", Some(LIMIT.to_string())), ("added_after", after), ("next", next.map(str::to_owned))];
        let parameters = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let mut request = self.remote.request_with_query(Method::GET, "objects/", Some(&query));
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let response = self.remote.send(request.header(ACCEPT, TAXII_MEDIA_TYPE), ENVELOPE_BYTES_MAX).await;
        let response = response.map_err(|error| error.to_string())?;
        if !response.status.is_success() {
            return Err(failure(&response));
        }
        let time = |name| response.headers.get(name)?.to_str().ok()?.parse().ok();
        Ok(RemotePage { first: time(ADDED_FIRST), last: time(ADDED_LAST), body: response.body })
    }
}

fn authorization(config: &SourceConfig) -> Result<Option<HeaderValue>, String> {
    let Some(path) = &config.key_file else {
        return config
            .user
            .as_ref()
            .map_or(Ok(None), |_| Err("`user` needs a `key_file` with its password".to_owned()));
    };
    let key = std::fs::read_to_string(path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
    let key = key.trim();
    let value = match &config.user {
        Some(user) => format!("Basic {}", BASE64.encode(format!("{user}:{key}").as_bytes())),
        None if key.contains(' ') => key.to_owned(),
        None => format!("Bearer {key}"),
    };
    let value = HeaderValue::try_from(value).ok().filter(|_| !key.is_empty());
    let mut value = value.ok_or_else(|| format!("`{}` must hold a key on one line", path.display()))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

fn failure(response: &Response) -> String {
    let error =
        serde_json::from_slice::<Value>(response.body.get(..1 << 16).unwrap_or(&response.body)).unwrap_or_default();
    let text = ["description", "title"].iter().find_map(|key| error.get(key)?.as_str());
    let text = text.map(|text| format!(": {}", quote(text))).unwrap_or_default();
    let hint = match response.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "\nhint: check `user` and `key_file`",
        StatusCode::NOT_FOUND => {
            "\nhint: `url` is that of a collection, such as https://taxii.example/root/collections/ID/"
        }
        StatusCode::NOT_ACCEPTABLE => "\nhint: the server must speak TAXII 2.1",
        _ => "",
    };
    format!("the server answers {}{text}{hint}", response.status)
}

/// A server's text, short and on one line.
pub(super) fn quote(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(QUOTE_CHARS_MAX).collect()
}
