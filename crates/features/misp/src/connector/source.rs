//! Where events come from: a server that this hub synchronises with, or a feed (a manifest and one file for each
//! event).

use std::collections::BTreeSet;

use axum::http::Method;
use axum::http::header::{AUTHORIZATION, HeaderValue};
use cresset_gateway::outbound::{OutboundClient, OutboundResponse};
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::server::{
    EVENT_BYTES_MAX, INDEX_BYTES_MAX, MispServerClient, RemoteEventIndex, RemoteIndexEntry, filter_map_members,
    parse_index_if_modified, parse_number, read_key, take_body_if_found, with_if_none_match,
};
use super::{ConnectorConfig, ConnectorError, MispSourceKind, Result};

pub(super) enum PullSource {
    Server(MispServerClient),
    Feed(MispFeedClient),
}

impl PullSource {
    pub(super) fn with_config(config: &ConnectorConfig) -> Result<Self> {
        match config.kind {
            MispSourceKind::Server => MispServerClient::with_config(config).map(Self::Server),
            MispSourceKind::Feed => MispFeedClient::with_config(config).map(Self::Feed),
        }
    }

    /// The published events; `None` if the index still has the `known` entity tag.
    pub(super) async fn fetch_index(&self, known: Option<&str>) -> Result<Option<RemoteEventIndex>> {
        match self {
            Self::Server(server) => server.fetch_index(known).await,
            Self::Feed(feed) => feed.fetch_index(known).await,
        }
    }

    pub(super) async fn fetch_event(&self, uuid: &ObjectUuid) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Server(server) => server.fetch_event(uuid).await,
            Self::Feed(feed) => feed.fetch_event(uuid).await,
        }
    }

    /// Organisations whose events this hub publishes; `None` for all of them.
    pub(super) async fn fetch_local_creators(&self, config: &ConnectorConfig) -> Result<Option<BTreeSet<ObjectUuid>>> {
        let Self::Server(server) = self else { return Ok(None) };
        let named: BTreeSet<ObjectUuid> = config.organisations.iter().copied().collect();
        match server.fetch_local_organisations().await {
            Ok(local) => Ok(Some(local.into_iter().chain(named).collect())),
            // Some servers deny this listing. Transient errors must still fail, or local events would be skipped unnoticed.
            Err(ConnectorError::Refused { status: 400..=405, .. }) if !named.is_empty() => Ok(Some(named)),
            Err(error) => Err(error),
        }
    }
}

pub(super) struct MispFeedClient {
    remote: OutboundClient,
    key: Option<HeaderValue>,
}

impl MispFeedClient {
    /// Reads the key, if there is one. Nothing is sent yet.
    pub(super) fn with_config(config: &ConnectorConfig) -> Result<Self> {
        let key = config.key_file.as_deref().map(read_key).transpose()?;
        Ok(Self { remote: OutboundClient::new(&config.url, &config.egress)?, key })
    }

    /// Lists the feed's events; `None` if the manifest still has the `known` entity tag.
    pub(super) async fn fetch_index(&self, known: Option<&str>) -> Result<Option<RemoteEventIndex>> {
        const WHAT: &str = "manifest.json";
        parse_index_if_modified(WHAT, self.fetch(WHAT, known, INDEX_BYTES_MAX).await?, |body| {
            let lines = filter_map_members(WHAT, body, |uuid, line: &RawValue| Some(parse_manifest_entry(uuid, line)))?;
            let events: Vec<RemoteIndexEntry> = lines.iter().flatten().copied().collect();
            // Invalid entries are skipped, but a document with no valid entry is not a manifest (it may be an error message).
            if events.is_empty() && !lines.is_empty() { Err(ConnectorError::Unreadable(WHAT)) } else { Ok(events) }
        })
    }

    /// One event; `None` if its file is missing.
    pub(super) async fn fetch_event(&self, uuid: &ObjectUuid) -> Result<Option<Vec<u8>>> {
        take_body_if_found(
            "an event's file",
            self.fetch(&format!("{}.json", uuid.hyphenated()), None, EVENT_BYTES_MAX).await?,
        )
    }

    async fn fetch(&self, path: &str, known: Option<&str>, bytes_max: usize) -> Result<OutboundResponse> {
        let mut request = self.remote.build_request(Method::GET, path);
        if let Some(key) = &self.key {
            request = request.header(AUTHORIZATION, key.clone());
        }
        Ok(self.remote.send(with_if_none_match(request, known), bytes_max).await?)
    }
}

fn parse_manifest_entry(uuid: &str, line: &RawValue) -> Option<RemoteIndexEntry> {
    // Anything but a UUID is skipped: it would become part of a path.
    let uuid = ObjectUuid::parse_hyphenated(uuid).ok()?;
    let line: FeedManifestEntry<'_> = serde_json::from_str(line.get()).ok()?;
    Some(RemoteIndexEntry { uuid, timestamp: parse_number(line.timestamp)?, creator: None, last_sighting: 0 })
}

#[derive(Deserialize)]
struct FeedManifestEntry<'a> {
    #[serde(borrow, default)]
    timestamp: Option<&'a RawValue>,
}
