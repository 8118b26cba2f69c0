//! One channel, as its collectors, its sender and the status share it.

use std::sync::Arc;

use cresset_alerts::Severity;
use cresset_gateway::connector::{Handle, Schedule};
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{Direction, TargetStatus};
use cresset_hub::catalog::Cursor;
use cresset_hub::error::ServiceError;
use cresset_provenance::StoreError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{ChannelConfig, Topic};
use crate::outbox::Outbox;
use crate::sources::Sources;
use crate::subscription::Change;

const LAST_SUCCESS: &str = "last-success";
/// Seconds between attempts at entries that the server rejected. It suits greylisting.
pub(crate) const DEFERRAL_S: u64 = 300;

/// A channel's settings and state, without secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChannelStatus {
    /// Where its messages go.
    pub destination: String,
    /// What it reports.
    pub topics: Vec<Topic>,
    /// The lowest severity of alerts.
    #[serde(default)]
    pub severity: Option<Severity>,
    /// The sectors of alerts; empty for all.
    #[serde(default)]
    pub sectors: Vec<String>,
    /// How many values it watches.
    #[serde(default)]
    pub watched: usize,
    /// Who replaced the configured subscription, if anybody did.
    #[serde(default)]
    pub changed: Option<Change>,
    /// The strictest content that it carries.
    pub ceiling: String,
    /// Its name, backlog, last success and error.
    pub target: TargetStatus,
}

pub(crate) struct Channel {
    pub(crate) config: ChannelConfig,
    pub(crate) sources: Sources,
    pub(crate) outbox: Arc<Outbox>,
    /// The end of the change feed when the channel was opened: where a new subscription begins.
    pub(crate) opened_at: Cursor,
    /// The time of that.
    pub(crate) opened_s: u64,
    /// The sender's health and controls.
    pub(crate) handle: Handle,
    /// When the server last accepted a message. An empty outbox proves nothing about it.
    last_accepted: Arc<Mutex<Option<u64>>>,
    change: Option<Change>,
    /// Cancelled once it has a successor.
    pub(crate) replaced: CancellationToken,
}

impl Channel {
    pub(crate) fn open(
        config: ChannelConfig,
        change: Option<Change>,
        sources: Sources,
        rows: KeyValues,
    ) -> Result<Self, StoreError> {
        let handle = Handle::new(&sources.hub, "notify", &config.name, Direction::Push, Schedule::every(DEFERRAL_S));
        let outbox = Arc::new(Outbox::open(rows, handle.clone())?);
        Ok(Self {
            opened_at: sources.access.feed_head()?,
            opened_s: sources.hub.now().0,
            last_accepted: Arc::new(Mutex::new(outbox.state(LAST_SUCCESS)?)),
            replaced: CancellationToken::new(),
            change,
            config,
            sources,
            outbox,
            handle,
        })
    }

    /// The same outbox and sender with another subscription, whose new topics begin now.
    pub(crate) fn successor(
        &self,
        config: ChannelConfig,
        change: Option<Change>,
        sources: Sources,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            opened_at: sources.access.feed_head()?,
            opened_s: sources.hub.now().0,
            last_accepted: self.last_accepted.clone(),
            outbox: self.outbox.clone(),
            handle: self.handle.clone(),
            replaced: CancellationToken::new(),
            change,
            config,
            sources,
        })
    }

    pub(crate) fn status(&self) -> ChannelStatus {
        let backlog = self.outbox.backlog();
        let last_success = *self.last_accepted.lock();
        ChannelStatus {
            destination: self.config.destination_text(),
            topics: self.config.subscribe.iter().copied().collect(),
            severity: self.config.severity,
            sectors: self.config.sectors.clone(),
            watched: self.config.watch.len(),
            changed: self.change.clone(),
            ceiling: self.config.ceiling.label().to_owned(),
            target: TargetStatus { backlog, last_success, ..self.handle.status() },
        }
    }

    /// The server accepted a message.
    pub(crate) fn record_success(&self) -> Result<(), ServiceError> {
        let now = self.sources.hub.now().0;
        *self.last_accepted.lock() = Some(now);
        self.outbox.set_state(LAST_SUCCESS, &now)
    }
}
