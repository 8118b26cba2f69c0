//! Where events come from: a server that this hub synchronises with, or a feed.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;

use super::feed::MispFeedClient;
use super::server::{MispServerClient, RemoteEventIndex};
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
