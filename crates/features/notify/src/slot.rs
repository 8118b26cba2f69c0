//! Holds the current [`Channel`] of a configuration entry. Channels are immutable, so a subscription change swaps in a new one.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::tables::TableRows;
use cresset_provenance::StoreError;
use parking_lot::{Mutex, RwLock};

use crate::channel::Channel;
use crate::config::{ChannelConfig, SubscribeError, SubscriptionOverride};
use crate::sources::ChannelSourcesFactory;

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
        let after = before.create_successor(config, change, sources).map_err(ServiceError::from)?;
        changes.commit(&self.configured.name, row).map_err(ServiceError::from)?;
        *self.current.write() = Arc::new(after);
        before.replaced.cancel();
        Ok(())
    }
}
