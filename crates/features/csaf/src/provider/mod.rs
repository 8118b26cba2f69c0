//! The hub as a trusted provider (CSAF 2.0, section 7). Files are generated per reader, filtered by policy, and never stored.

mod entry;
mod key;
mod listings;
pub(crate) mod routes;

use std::sync::Arc;

use cresset_gateway::storage::KeyValueStore;
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::AccessService;
use cresset_hub::datasets::Dataset;
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;

use crate::config::ProviderConfig;
use crate::openpgp::SigningKey;

pub(crate) struct CsafProvider {
    pub(crate) config: ProviderConfig,
    hub: HubInfo,
    /// Used as the metadata's `last_updated`, since the configuration cannot change after start-up.
    started: UnixSeconds,
    access: Arc<AccessService>,
    secrets: KeyValueStore,
    key: Mutex<Option<Arc<SigningKey>>>,
}

impl CsafProvider {
    pub(crate) fn new(context: &GatewayContext, config: ProviderConfig) -> Self {
        Self {
            config,
            hub: context.hub.clone(),
            started: context.hub.now(),
            access: context.access.clone(),
            secrets: context.storage.key_value_store(Dataset::CsafKey).to_encrypted(),
            key: Mutex::default(),
        }
    }

    fn name(&self) -> String {
        self.config.name.clone().unwrap_or_else(|| self.hub.name())
    }

    fn domain(&self) -> String {
        self.hub.domain().unwrap_or_else(|| "hub.invalid".to_owned())
    }

    fn contact_or_default(&self) -> String {
        self.config.contact.as_ref().map_or_else(|| format!("mailto:security@{}", self.domain()), ToString::to_string)
    }
}
