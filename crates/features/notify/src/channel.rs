//! Channel state shared by the collectors, the sender and status reporting.
//!
//! A slot holds the current [`Channel`] of a configuration entry. Channels are immutable, so a subscription change
//! swaps in a new one.

use std::sync::Arc;

use cresset_alerts::Severity;
use cresset_gateway::connector::{ConnectorHandle, ConnectorSchedule};
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_hub::catalog::Cursor;
use cresset_hub::error::ServiceError;
use cresset_hub::tables::TableRows;
use cresset_protocol::diagnostic::Problem;
use cresset_provenance::StoreError;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{ChannelConfig, NotificationTopic, SubscribeError, SubscriptionChange, SubscriptionOverride};
use crate::outbox::Outbox;
use crate::sources::{ChannelSources, ChannelSourcesFactory};

const LAST_SUCCESS: &str = "last-success";
/// Seconds before rejected entries are retried, chosen to suit greylisting.
pub(crate) const DEFERRAL_S: u64 = 300;

/// A channel's settings and state, without secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChannelStatus {
    /// A description of the destination.
    pub destination: String,
    /// The subscribed topics.
    pub topics: Vec<NotificationTopic>,
    /// The lowest severity of alerts.
    pub severity: Option<Severity>,
    /// The sectors of alerts; empty for all.
    #[serde(default)]
    pub sectors: Vec<String>,
    /// The number of watched values.
    #[serde(default)]
    pub watched: usize,
    /// Who replaced the configured subscription, if anybody did.
    pub changed: Option<SubscriptionChange>,
    /// The strictest TLP label whose content the channel may carry.
    pub ceiling: String,
    /// The channel's name, backlog, last success and error.
    pub target: TargetStatus,
}

#[derive(Clone)]
pub(crate) struct Channel {
    pub(crate) config: ChannelConfig,
    pub(crate) sources: Arc<ChannelSources>,
    pub(crate) outbox: Arc<Outbox>,
    /// The head of the change feed when the channel was opened. New subscriptions start here.
    pub(crate) opened_at: Cursor,
    /// When the channel was opened, in POSIX seconds.
    pub(crate) opened_s: u64,
    pub(crate) handle: ConnectorHandle,
    /// When the server last accepted a message. An empty outbox does not show that the server works.
    last_accepted: Arc<Mutex<Option<u64>>>,
    /// Since when the server has rejected every message. A rejection is no failure to the connector, which goes on with the next.
    rejected_since: Arc<Mutex<Option<u64>>>,
    change: Option<SubscriptionChange>,
    /// Cancelled when a subscription change replaces this channel.
    pub(crate) replaced: CancellationToken,
}

impl Channel {
    pub(crate) fn open(
        config: ChannelConfig,
        change: Option<SubscriptionChange>,
        sources: ChannelSources,
        rows: TableRows,
    ) -> Result<Self, StoreError> {
        let schedule = ConnectorSchedule::from_interval_s(DEFERRAL_S);
        let handle = ConnectorHandle::new(&sources.hub, "notify", &config.name, ConnectorDirection::Push, schedule);
        let outbox = Arc::new(Outbox::open(rows, handle.clone())?);
        Ok(Self {
            opened_at: sources.access.feed_head()?,
            opened_s: sources.hub.now().0,
            last_accepted: Arc::new(Mutex::new(outbox.load_state(LAST_SUCCESS)?)),
            rejected_since: Arc::default(),
            replaced: CancellationToken::new(),
            change,
            config,
            sources: Arc::new(sources),
            outbox,
            handle,
        })
    }

    pub(crate) fn status(&self) -> ChannelStatus {
        let last_success = *self.last_accepted.lock();
        let target = self.handle.status();
        let failing_since = self.rejected_since.lock().or(target.failing_since);
        ChannelStatus {
            destination: self.config.describe_destination(),
            topics: self.config.subscribe.iter().copied().collect(),
            severity: self.config.severity,
            sectors: self.config.sectors.clone(),
            watched: self.config.watch.len(),
            changed: self.change.clone(),
            ceiling: self.config.ceiling.label().to_owned(),
            target: TargetStatus { backlog: self.outbox.backlog(), last_success, failing_since, ..target },
        }
    }

    pub(crate) fn record_success(&self) -> Result<(), ServiceError> {
        let now = self.sources.hub.now().0;
        *self.last_accepted.lock() = Some(now);
        *self.rejected_since.lock() = None;
        self.outbox.set_state(LAST_SUCCESS, &now)
    }

    pub(crate) fn record_rejection(&self, error: String) {
        self.rejected_since.lock().get_or_insert(self.sources.hub.now().0);
        self.handle.set_item_problem(Some(Problem::new(error)));
    }

    /// Forgets the rejections, once none of those messages waits any more.
    pub(crate) fn clear_rejections(&self) {
        *self.rejected_since.lock() = None;
        self.handle.set_item_problem(None);
    }
}

pub(crate) struct ChannelSlot {
    /// The settings from the configuration file, without overrides.
    pub(crate) configured: ChannelConfig,
    current: RwLock<Arc<Channel>>,
    sources_factory: ChannelSourcesFactory,
    /// Subscription overrides by channel. The lock keeps the stored and the active subscription consistent.
    overrides: Mutex<TableRows>,
}

impl ChannelSlot {
    /// Opens the channel with its stored subscription override, unless the configuration no longer allows it.
    pub(crate) fn open(
        configured: ChannelConfig,
        sources_factory: ChannelSourcesFactory,
        rows: TableRows,
        changes: TableRows,
    ) -> Result<Self, StoreError> {
        let mut config = configured.clone();
        let mut change = None;
        if let Some(stored) = changes.get_json::<SubscriptionOverride>(&configured.name)? {
            match configured.with_subscription(stored.subscription) {
                Ok(overridden) => {
                    config = overridden;
                    change = Some(stored.change);
                }
                Err(error) => {
                    tracing::warn!(%error, "ignoring a stored subscription that the configuration no longer allows")
                }
            }
        }

        let sources = sources_factory.create_sources(&config);
        let current = RwLock::new(Arc::new(Channel::open(config, change, sources, rows)?));
        Ok(Self { configured, current, sources_factory, overrides: Mutex::new(changes) })
    }

    pub(crate) fn current(&self) -> Arc<Channel> {
        self.current.read().clone()
    }

    /// Stores and applies a subscription override. `None` restores the configured subscription. Blocking.
    pub(crate) fn replace_subscription(&self, stored: Option<SubscriptionOverride>) -> Result<(), SubscribeError> {
        let row = stored.as_ref().map(|stored| serde_json::to_vec(stored).unwrap_or_default());
        let (config, change) = match stored {
            Some(stored) => (self.configured.with_subscription(stored.subscription)?, Some(stored.change)),
            None => (self.configured.clone(), None),
        };
        let sources = self.sources_factory.create_sources(&config);

        let changes = self.overrides.lock();
        let before = self.current();

        // The outbox and the sender stay. New topics start from now.
        let after = Channel {
            opened_at: sources.access.feed_head().map_err(ServiceError::from)?,
            opened_s: sources.hub.now().0,
            replaced: CancellationToken::new(),
            change,
            config,
            sources: Arc::new(sources),
            ..Channel::clone(&before)
        };
        changes.commit(&self.configured.name, row).map_err(ServiceError::from)?;
        *self.current.write() = Arc::new(after);
        before.replaced.cancel();
        Ok(())
    }
}
