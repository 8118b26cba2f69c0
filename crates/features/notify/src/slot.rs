//! A configured channel over time: a change of its subscription replaces the [`Channel`], which itself never changes.

use std::sync::Arc;

use cresset_gateway::storage::KeyValues;
use cresset_hub::error::ServiceError;
use cresset_provenance::StoreError;
use parking_lot::{Mutex, RwLock};

use crate::channel::Channel;
use crate::config::ChannelConfig;
use crate::sources::Sources;
use crate::subscription::{Stored, SubscribeError};

/// Makes what a channel with these settings reads from.
pub(crate) type SourcesOf = Arc<dyn Fn(&ChannelConfig) -> Sources + Send + Sync>;

pub(crate) struct Slot {
    /// As the configuration has it.
    pub(crate) configured: ChannelConfig,
    current: RwLock<Arc<Channel>>,
    sources_of: SourcesOf,
    /// Changed subscriptions by channel. The lock keeps the stored and the running one the same.
    changes: Mutex<KeyValues>,
}

impl Slot {
    /// With the stored subscription, unless the configuration no longer allows it.
    pub(crate) fn open(
        configured: ChannelConfig,
        sources_of: SourcesOf,
        rows: KeyValues,
        changes: KeyValues,
    ) -> Result<Self, StoreError> {
        let stored = changes.get(&configured.name)?.and_then(|bytes| serde_json::from_slice::<Stored>(&bytes).ok());
        let changed = stored.and_then(|Stored { subscription, change }| {
            let config = configured.subscribed_to(subscription);
            let config = config.inspect_err(|error| tracing::warn!(%error, "a changed subscription no longer applies"));
            Some((config.ok()?, Some(change)))
        });
        let (config, change) = changed.unwrap_or_else(|| (configured.clone(), None));
        let sources = sources_of(&config);
        let current = RwLock::new(Arc::new(Channel::open(config, change, sources, rows)?));
        Ok(Self { configured, current, sources_of, changes: Mutex::new(changes) })
    }

    pub(crate) fn current(&self) -> Arc<Channel> {
        self.current.read().clone()
    }

    /// Stores a subscription and applies it; `None` goes back to the configured one. It blocks.
    pub(crate) fn replace(&self, stored: Option<Stored>) -> Result<(), SubscribeError> {
        // Only strings and numbers are stored, which cannot fail.
        let row = stored.as_ref().map(|stored| serde_json::to_vec(stored).unwrap_or_default());
        let (config, change) = match stored {
            Some(Stored { subscription, change }) => (self.configured.subscribed_to(subscription)?, Some(change)),
            None => (self.configured.clone(), None),
        };
        let sources = (self.sources_of)(&config);
        let changes = self.changes.lock();
        let before = self.current();
        let after = before.successor(config, change, sources).map_err(ServiceError::from)?;
        changes.apply([(self.configured.name.clone(), row)]).map_err(ServiceError::from)?;
        *self.current.write() = Arc::new(after);
        before.replaced.cancel();
        Ok(())
    }
}
