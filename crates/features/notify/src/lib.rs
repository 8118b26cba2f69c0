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
mod erasure;
mod notice;
mod outbox;
mod sender;
mod slot;
mod sources;
mod subscription;
#[cfg(test)]
mod tests;
mod transport;

use std::sync::Arc;

use cresset_alerts::Alerts;
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use cresset_hub::access::AccountId;
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_provenance::StoreError;
use futures::future::{BoxFuture, join_all};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use crate::sender::Sender;
use crate::slot::{Slot, SourcesOf};
use crate::sources::Sources;
use crate::subscription::Stored;

pub use channel::ChannelStatus;
pub use conditions::{Condition, Conditions};
pub use config::{ChannelConfig, ConfigError, Topic, validate};
pub use subscription::{Change, SubscribeError, Subscription};
pub use transport::check_files;

/// All channels of a hub.
pub struct Notifier {
    channels: Vec<Arc<Slot>>,
    rows: KeyValues,
    /// Changed subscriptions by channel. They are encrypted, because what a hub watches is not public.
    changes: KeyValues,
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
        let sources_of: SourcesOf = {
            let context = context.clone();
            Arc::new(move |config: &ChannelConfig| Sources::new(&context, alerts.clone(), conditions.clone(), config))
        };
        let changes = context.storage.key_values(Dataset::Subscriptions).encrypted();
        let open = |config: &ChannelConfig| {
            let rows = context.storage.key_values(Dataset::Notifications).below(&format!("{}/", config.name));
            Slot::open(config.clone(), sources_of.clone(), rows, changes.clone()).map(Arc::new)
        };
        let channels = configs.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { channels, rows: context.storage.key_values(Dataset::Notifications), changes })
    }

    /// The state of each channel.
    pub fn status(&self) -> Vec<ChannelStatus> {
        self.channels.iter().map(|slot| slot.current().status()).collect()
    }

    /// What a channel reports now.
    pub fn subscription(&self, name: &str) -> Result<Subscription, ServiceError> {
        Ok(self.slot(name)?.current().config.subscription())
    }

    /// Replaces what a channel reports, at once and until [`Self::reset`]. New topics begin now. It blocks.
    pub fn subscribe(&self, name: &str, subscription: Subscription, by: &AccountId) -> Result<(), SubscribeError> {
        let slot = self.slot(name)?;
        let change = Change { account: by.to_string(), at: slot.current().sources.hub.now().0 };
        slot.replace(Some(Stored { subscription, change }))?;
        tracing::info!(channel = name, %by, "a subscription was changed");
        Ok(())
    }

    /// Goes back to the configured subscription. It blocks.
    pub fn reset(&self, name: &str, by: &AccountId) -> Result<(), SubscribeError> {
        self.slot(name)?.replace(None)?;
        tracing::info!(channel = name, %by, "a subscription was set back to the configured one");
        Ok(())
    }

    /// Sends a test message at once, ahead of what waits. The channel's state afterwards has the error, if it failed.
    pub async fn test(&self, name: &str) -> Result<ChannelStatus, ServiceError> {
        let channel = self.slot(name)?.current();
        let error = sender::test(&channel).await.err().map(|failure| failure.problem);
        let status = channel.status();
        Ok(ChannelStatus { target: TargetStatus { error, ..status.target }, ..status })
    }

    fn slot(&self, name: &str) -> Result<&Arc<Slot>, ServiceError> {
        self.channels.iter().find(|slot| slot.configured.name == name).ok_or_else(|| {
            ServiceError::not_found_text(format!("no [[notify]] entry is named `{name}`"))
                .hint("`cresset notify status` lists them")
        })
    }

    /// A channel that came back under an old name would otherwise report everything since it was removed.
    fn forget_removed_channels(&self) -> Result<(), ServiceError> {
        let is_configured = |name: &str| self.slot(name).is_ok();
        let mut changed = self.changes.names("")?;
        changed.retain(|name| !is_configured(name));
        if !changed.is_empty() {
            self.changes.apply(changed.into_iter().map(|name| (name, None)))?;
        }
        let mut rows = self.rows.names("")?;
        rows.retain(|row| !row.split_once('/').is_some_and(|(name, _)| is_configured(name)));
        if !rows.is_empty() {
            self.rows.apply(rows.into_iter().map(|row| (row, None)))?;
        }
        Ok(())
    }
}

impl HubFeature for Notifier {
    fn targets(&self) -> Vec<TargetStatus> {
        self.status().into_iter().map(|status| status.target).collect()
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = block_in_place(|| self.forget_removed_channels()) {
                tracing::warn!(%error, "cannot delete the state of removed notification channels");
            }
            let stop = stop.child_token();
            let senders = self.channels.iter().map(|slot| (slot.current().handle.clone(), Sender::new(slot.clone())));
            let senders: Vec<_> = senders.collect();
            let ending = &stop;
            let collectors = self.channels.iter().map(|slot| async move {
                collect::run(slot, ending).await;
                ending.cancel();
            });
            let collectors = join_all(collectors.collect::<Vec<_>>());
            tokio::join!(connector::run(senders, stop.clone()), collectors);
        })
    }
}
