//! Notifications by mail and signed webhook.
//!
//! For each `[[notify]]` channel, collectors put what is due into a durable outbox, and a sender empties it. Channels share nothing, so
//! a slow one delays no other. Delivery is at least once: a repeat has the same delivery id.
//!
//! The outbox holds identifiers and no content. Content is read at the time of sending, so withdrawal, erasure and policy apply to
//! whatever still waits.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod channel;
mod collect;
mod compose;
mod conditions;
mod config;
mod notice;
mod outbox;
mod sender;
mod sources;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use cresset_alerts::Alerts;
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{Gateway, GatewayContext, TargetStatus, connector};
use cresset_hub::error::ServiceError;
use cresset_provenance::StoreError;
use futures::future::BoxFuture;
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use crate::channel::Channel;
use crate::sender::Sender;
use crate::sources::Sources;

pub use channel::ChannelStatus;
pub use conditions::{Condition, Conditions};
pub use config::{ChannelConfig, ConfigError, Topic, validate};
pub use transport::check_files;

/// All channels of a hub.
pub struct Notifier {
    channels: Vec<Arc<Channel>>,
    rows: KeyValues,
}

impl Notifier {
    /// Channels that passed [`validate`]. A new one reports what happens from now on.
    pub fn new(
        context: &GatewayContext,
        alerts: Arc<Alerts>,
        conditions: Arc<dyn Conditions>,
        configs: &[ChannelConfig],
    ) -> Result<Self, StoreError> {
        let outside = configs.iter().filter(|config| config.is_outside());
        let outside =
            outside.map(|config| cresset_alerts::Channel { name: config.name.clone(), ceiling: config.ceiling });
        alerts.set_early_warning_channels(outside.collect());
        let open = |config: &ChannelConfig| {
            let sources = Sources::new(context, alerts.clone(), conditions.clone(), config);
            let rows = context.storage.key_values(format!("notify/{}/", config.name));
            Channel::open(config.clone(), sources, rows).map(Arc::new)
        };
        let channels = configs.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { channels, rows: context.storage.key_values("notify/") })
    }

    /// The state of each channel.
    pub fn status(&self) -> Vec<ChannelStatus> {
        self.channels.iter().map(|channel| channel.status()).collect()
    }

    /// Sends a test message at once, ahead of what waits. The channel's state afterwards has the error, if it failed.
    pub async fn test(&self, name: &str) -> Result<ChannelStatus, ServiceError> {
        let channel = self.channels.iter().find(|channel| channel.config.name == name).ok_or_else(|| {
            ServiceError::not_found_text(format!("no [[notify]] entry is named `{name}`"))
                .hint("`cresset notify status` lists them")
        })?;
        let error = sender::test(channel).await.err().map(|failure| failure.problem);
        let status = channel.status();
        Ok(ChannelStatus { target: TargetStatus { error, ..status.target }, ..status })
    }

    /// A channel that came back under an old name would otherwise report everything since it was removed.
    fn forget_removed_channels(&self) -> Result<(), ServiceError> {
        let is_configured = |name: &str| self.channels.iter().any(|channel| channel.config.name == name);
        let mut rows = self.rows.names("")?;
        rows.retain(|row| !row.split_once('/').is_some_and(|(name, _)| is_configured(name)));
        if !rows.is_empty() {
            self.rows.apply(rows.into_iter().map(|row| (row, None)))?;
        }
        Ok(())
    }
}

impl Gateway for Notifier {
    fn targets(&self) -> Vec<TargetStatus> {
        self.channels.iter().map(|channel| channel.status().target).collect()
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = block_in_place(|| self.forget_removed_channels()) {
                tracing::warn!(%error, "cannot delete the state of removed notification channels");
            }
            let stop = stop.child_token();
            let senders = self.channels.iter().map(|channel| (channel.handle.clone(), Sender::new(channel.clone())));
            let senders: Vec<_> = senders.collect();
            let collectors = async {
                collect::run(&self.channels, &stop).await;
                stop.cancel();
            };
            tokio::join!(connector::run(senders, stop.clone()), collectors);
        })
    }
}
