//! From the configuration to a running node, and back.

#[cfg(test)]
pub(crate) mod fixture;

use std::sync::Arc;

use cresset_hub::startup::{self, Services, Setup};
use cresset_interop::Formats;
use cresset_network::transport::Clock;
use cresset_token::KeyStore;
use thiserror::Error;

use crate::config::{Config, ConfigError};
use crate::hub::Hub;
use crate::national::contributions::Contributions;
use crate::parts::Parts;

/// A running node.
pub(crate) struct Node {
    /// What the API calls.
    pub(crate) hub: Arc<Hub>,
    /// The services, for the API and the gateway.
    pub(crate) parts: Arc<Parts>,
    services: Services,
}

impl Node {
    /// Opens everything and starts every task.
    pub(crate) async fn start(config: &Config, keys: Arc<dyn KeyStore>) -> Result<Self, StartError> {
        Self::start_at(config, keys, cresset_hub::state::clock::system_clock()).await
    }

    /// [`Self::start`] with another clock.
    pub(crate) async fn start_at(config: &Config, keys: Arc<dyn KeyStore>, clock: Clock) -> Result<Self, StartError> {
        let contributions = Arc::new(Contributions::default());
        let (checks, detectors) = (config.checks()?, config.detectors()?);
        let setup =
            Setup { keys, clock, formats: Formats::default(), detectors, checks, drafts: contributions.clone() };
        let services = Services::start(&config.hub, setup).await?;
        let parts = Arc::new(Parts::of(&services, contributions));
        let hub = Arc::new(Hub::new(parts.clone(), services.replication.clone(), services.sign_us.clone()));
        Ok(Self { hub, parts, services })
    }

    /// Stops every task and waits until the database is closed.
    pub(crate) async fn stop(self) {
        drop((self.hub, self.parts));
        self.services.stop().await;
    }
}

/// Why a node does not start.
#[derive(Debug, Error)]
pub(crate) enum StartError {
    /// A file that the configuration names is unusable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The hub does not start.
    #[error(transparent)]
    Hub(#[from] startup::StartError),
}
