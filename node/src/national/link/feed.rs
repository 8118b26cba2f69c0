//! A feed in MISP's format, from the side of whoever fetches it: a list and a file for each event.

use axum::http::header::{AUTHORIZATION, ETAG, HeaderValue, IF_NONE_MATCH};
use axum::http::{Method, StatusCode};
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::LinkError;
use super::members::read_members;
use super::server::{EVENT_BYTES_MAX, INDEX_BYTES_MAX, Index, Listed, granted, number, read_key};
use super::settings::Settings;
use crate::outbound::{Answer, OutboundError, Remote};

/// One feed.
pub(super) struct Feed {
    remote: Remote,
    key: Option<HeaderValue>,
}

impl Feed {
    /// Reads the key, if it takes one. Nothing is sent yet.
    pub(super) fn connect(settings: &Settings) -> Result<Self, LinkError> {
        let key = settings.key_file.as_deref().map(read_key).transpose()?;
        Ok(Self { remote: Remote::new(&settings.url, &settings.way)?, key })
    }

    /// Its events, unless the list is the known one.
    pub(super) async fn index(&self, known: Option<&str>) -> Result<Option<Index>, LinkError> {
        const WHAT: &str = "manifest.json";
        let answer = self.fetch(WHAT, known, INDEX_BYTES_MAX).await?;
        if answer.status == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }
        let answer = granted(WHAT, answer)?;
        let etag = answer.headers.get(ETAG).and_then(|etag| etag.to_str().ok()).map(str::to_owned);
        let events = read_members(WHAT, &answer.body, |uuid, line: Line<'_>| {
            // Whatever is no UUID names no event, and certainly no path.
            let uuid = ObjectUuid::parse_hyphenated(uuid).ok()?;
            Some(Listed { uuid, saved: number(line.timestamp)?, creator: None, sighted: 0 })
        })?;
        Ok(Some(Index { events, etag }))
    }

    /// One event; `None` if its file is missing.
    pub(super) async fn event(&self, uuid: &ObjectUuid) -> Result<Option<Vec<u8>>, LinkError> {
        let answer = self.fetch(&format!("{}.json", uuid.hyphenated()), None, EVENT_BYTES_MAX).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(Some(granted("an event's file", answer)?.body))
    }

    async fn fetch(&self, path: &str, known: Option<&str>, bytes_max: usize) -> Result<Answer, OutboundError> {
        let mut request = self.remote.ask(Method::GET, path);
        if let Some(key) = &self.key {
            request = request.header(AUTHORIZATION, key.clone());
        }
        if let Some(etag) = known.and_then(|etag| HeaderValue::from_str(etag).ok()) {
            request = request.header(IF_NONE_MATCH, etag);
        }
        self.remote.send(request, bytes_max).await
    }
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow, default)]
    timestamp: Option<&'a RawValue>,
}
