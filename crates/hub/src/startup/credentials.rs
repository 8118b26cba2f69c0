//! The identity of a hub and its network, which exist before the database is open.

use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_network::transport::Clock;
use cresset_network::{Network, NetworkParts, Serve};
use cresset_protocol::ids::HubId;
use cresset_token::KeyStore;
use rustls::pki_types::CertificateDer;

use super::StartError;
use crate::config::HubConfig;
use crate::lifecycle::renewal::connection_keys;
use crate::membership::Membership;
use crate::state::data_dir::DataDir;

pub(super) struct HubCredentials {
    pub(super) me: HubId,
    pub(super) data_dir: DataDir,
    pub(super) membership: Arc<Membership>,
    chain: Vec<CertificateDer<'static>>,
}

impl HubCredentials {
    pub(super) fn read(data_dir: DataDir, keys: &dyn KeyStore, clock: &Clock) -> Result<Self, StartError> {
        let me = data_dir.load_manifest()?.value().hub;
        let certificates = data_dir.load_certificates()?;
        let encryption_keys = data_dir.unwrap_encryption_keys(keys)?;
        let groups = data_dir.load_group_documents(keys)?;
        let membership = Membership::open(me, data_dir.clone(), certificates.root, encryption_keys, groups, clock())?;
        let chain = certificates.chain.into_iter().map(CertificateDer::from).collect();
        Ok(Self { me, data_dir, membership: Arc::new(membership), chain })
    }

    pub(super) fn start_network(
        &self,
        config: &HubConfig,
        keys: &Arc<dyn KeyStore>,
        clock: &Clock,
        serve: Arc<dyn Serve>,
    ) -> Result<Network, StartError> {
        let parts = NetworkParts {
            identity: connection_keys::build_identity(self.me, keys, self.chain.clone())?,
            membership: self.membership.subscribe_transport(),
            clock: clock.clone(),
            verifier: Arc::new(Verifier),
            serve,
            listen: config.network.listen.clone(),
            networks: config.network.networks.clone(),
        };
        Ok(Network::start_with(parts, config.network.build_routing()?)?)
    }
}
