//! The hub as a trusted provider (CSAF 2.0, section 7). Files are generated per reader, filtered by policy, and never stored.

mod entry;
mod key;
mod listings;
pub(crate) mod routes;

use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::AccessService;
use cresset_protocol::ids::UnixSeconds;

pub use self::key::ProviderKey;
use crate::config::ProviderConfig;

pub(crate) struct CsafProvider {
    pub(crate) config: ProviderConfig,
    hub: HubInfo,
    /// The metadata's `last_updated` until the key is replaced, since the configuration cannot change after start-up.
    started: UnixSeconds,
    access: Arc<AccessService>,
    pub(crate) key: Arc<ProviderKey>,
}

impl CsafProvider {
    pub(crate) fn new(context: &GatewayContext, config: ProviderConfig) -> Self {
        Self {
            config,
            hub: context.hub.clone(),
            started: context.hub.now(),
            access: context.access.clone(),
            key: Arc::new(ProviderKey::new(context)),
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
