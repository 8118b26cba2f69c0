//! One channel, as its collectors, its sender and the status share it.

use cresset_gateway::TargetStatus;
use cresset_gateway::storage::KeyValues;
use cresset_hub::catalog::Cursor;
use cresset_hub::error::ServiceError;
use cresset_provenance::StoreError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::{ChannelConfig, Topic};
use crate::outbox::Outbox;
use crate::sources::Sources;

const LAST_SUCCESS: &str = "last-success";

/// A channel's settings and state, without secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChannelStatus {
    /// Where its messages go.
    pub destination: String,
    /// What it reports.
    pub topics: Vec<Topic>,
    /// The strictest content that it carries.
    pub ceiling: String,
    /// Its name, backlog, last success and error.
    pub target: TargetStatus,
}

pub(crate) struct Channel {
    pub(crate) config: ChannelConfig,
    pub(crate) sources: Sources,
    pub(crate) outbox: Outbox,
    /// The end of the change feed when the channel was opened: where a new subscription begins.
    pub(crate) opened_at: Cursor,
    /// The time of that.
    pub(crate) opened_s: u64,
    pub(crate) health: Mutex<Health>,
}

#[derive(Default)]
pub(crate) struct Health {
    last_success: Option<u64>,
    /// Why nothing can be sent.
    pub(crate) outage: Option<String>,
    /// Why some entries are deferred.
    pub(crate) rejection: Option<String>,
}

impl Channel {
    pub(crate) fn open(config: ChannelConfig, sources: Sources, rows: KeyValues) -> Result<Self, StoreError> {
        let outbox = Outbox::open(rows)?;
        let health = Mutex::new(Health { last_success: outbox.state(LAST_SUCCESS)?, ..Health::default() });
        Ok(Self {
            opened_at: sources.access.feed_head()?,
            opened_s: sources.hub.now().0,
            config,
            sources,
            outbox,
            health,
        })
    }

    pub(crate) fn status(&self) -> ChannelStatus {
        let health = self.health.lock();
        ChannelStatus {
            destination: self.config.destination().map(|destination| destination.to_string()).unwrap_or_default(),
            topics: self.config.subscribe.iter().copied().collect(),
            ceiling: self.config.ceiling.label().to_owned(),
            target: TargetStatus {
                kind: "notify".to_owned(),
                name: self.config.name.clone(),
                backlog: self.outbox.backlog(),
                last_success: health.last_success,
                error: health.outage.clone().or_else(|| health.rejection.clone()),
            },
        }
    }

    /// The server accepted a message.
    pub(crate) fn record_success(&self) -> Result<(), ServiceError> {
        let now = self.sources.hub.now().0;
        let mut health = self.health.lock();
        (health.last_success, health.outage) = (Some(now), None);
        drop(health);
        self.outbox.set_state(LAST_SUCCESS, &now)
    }
}
