//! Starting and stopping a node.

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_attachments::AttachmentService;
use cresset_console::operations::PendingPlans;
use cresset_control::ControlServices;
use cresset_gateway::HubInfo;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::startup::{self, HubDependencies, HubServices};
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::clock::{MonotonicClock, monotonic_clock, system_clock};
use cresset_interop::Formats;
use cresset_misp::contributions::Contributions;
use cresset_network::transport::Clock;
use cresset_token::KeyStore;
use thiserror::Error;

use crate::config::{Config, ConfigError};

pub(crate) struct Node {
    pub(crate) control: ControlServices,
    /// MISP events that accounts have drafted or submitted.
    pub(crate) contributions: Arc<Contributions>,
    /// Documents that accounts have submitted in other formats.
    pub(crate) attachments: Arc<AttachmentService>,
    /// The plans that were made in the console.
    pub(crate) pending: Arc<PendingPlans>,
    pub(crate) services: HubServices,
}

impl Node {
    pub(crate) async fn start(
        config: &Config,
        backend: StorageBackend,
        keys: Arc<dyn KeyStore>,
    ) -> Result<Self, StartError> {
        Self::start_with_clock(config, backend, keys, system_clock(), monotonic_clock()).await
    }

    async fn start_with_clock(
        config: &Config,
        backend: StorageBackend,
        keys: Arc<dyn KeyStore>,
        clock: Clock,
        monotonic: MonotonicClock,
    ) -> Result<Self, StartError> {
        let services =
            HubServices::start(&config.hub, load_dependencies(config, backend, keys, clock, monotonic)?).await?;
        let node = Self::from_services(config, services);
        node.contributions.migrate_submitted_events(&GatewayStorage::from_hub(&node.services))?;

        // Not fatal, because a hub must start even on a full disk. Until this succeeds, changes to those events need an operator.
        if let Err(error) = node.contributions.migrate_legacy_owners(&GatewayStorage::from_hub(&node.services)) {
            tracing::error!(%error, "cannot register the owners of earlier MISP events; the next start tries again");
        }
        Ok(node)
    }

    /// The node of a gateway process; see [`HubServices::open_read_only`].
    pub(crate) fn open_read_only(
        config: &Config,
        backend: StorageBackend,
        keys: Arc<dyn KeyStore>,
    ) -> Result<Self, StartError> {
        let services = HubServices::open_read_only(
            &config.hub,
            load_dependencies(config, backend, keys, system_clock(), monotonic_clock())?,
        )?;
        Ok(Self::from_services(config, services))
    }

    fn from_services(config: &Config, services: HubServices) -> Self {
        let queue = GatewayStorage::from_hub(&services).contribution_queue();
        let contributions =
            Arc::new(Contributions::new(HubInfo::new(&services.log), services.publisher.clone(), queue));
        let attachments = Arc::new(AttachmentService::new(&services, &config.attachments, &config.hub.data_dir));
        let control = ControlServices::new(&services, &contributions, &attachments);
        Self { control, contributions, attachments, pending: Arc::default(), services }
    }

    /// Stops every task and waits until the database is closed.
    pub(crate) async fn stop(self) {
        drop((self.control, self.contributions, self.attachments, self.pending));
        self.services.stop().await;
    }
}

fn load_dependencies(
    config: &Config,
    backend: StorageBackend,
    keys: Arc<dyn KeyStore>,
    clock: Clock,
    monotonic: MonotonicClock,
) -> Result<HubDependencies, ConfigError> {
    let checks = config.load_quality_checks()?;
    let detectors = config.load_detectors()?;
    let asset_source = Accounts::stored_assets(backend.gateway_state_directory(&config.hub));
    let formats = Formats::default();
    Ok(HubDependencies { backend, keys, clock, monotonic, formats, detectors, asset_source, checks })
}

#[derive(Debug, Error)]
pub(crate) enum StartError {
    /// A file that the configuration names is unusable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Hub(#[from] startup::StartError),
    #[error("cannot move the submitted MISP events into the waiting room: {0}")]
    Migration(#[from] cresset_misp::contributions::ContributionError),
}
