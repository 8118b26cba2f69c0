//! Who a hub is by its files, and its network: all that there is before the database is open.

use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_network::transport::Clock;
use cresset_network::{Network, NetworkParts, Serve};
use cresset_protocol::ids::HubId;
use cresset_token::KeyStore;
use rustls::pki_types::CertificateDer;

use super::StartError;
use crate::config::Config;
use crate::home::{Home, wrapping_key};
use crate::membership::Membership;
use crate::renewal::connection_keys;

/// What other hubs recognise this one by.
pub(super) struct Credentials {
    pub(super) me: HubId,
    pub(super) home: Home,
    pub(super) membership: Arc<Membership>,
    chain: Vec<CertificateDer<'static>>,
}

impl Credentials {
    pub(super) fn read(config: &Config, keys: &dyn KeyStore, clock: &Clock) -> Result<Self, StartError> {
        let home = Home::new(config);
        let me = home.manifest()?.value().hub;
        let certificates = home.certificates()?;
        let encryption_keys = home.encryption_keys(keys, &wrapping_key()?)?;
        let groups = home.group_documents(keys)?;
        let membership = Membership::open(me, home.clone(), certificates.root, encryption_keys, groups, clock())?;
        let chain = certificates.chain.into_iter().map(CertificateDer::from).collect();
        Ok(Self { me, home, membership: Arc::new(membership), chain })
    }

    /// Listens and dials.
    pub(super) fn connect(
        &self,
        config: &Config,
        keys: &Arc<dyn KeyStore>,
        clock: &Clock,
        serve: Arc<dyn Serve>,
    ) -> Result<Network, StartError> {
        Ok(Network::start(NetworkParts {
            identity: connection_keys::identity(self.me, keys, self.chain.clone())?,
            membership: self.membership.transport(),
            clock: clock.clone(),
            verifier: Arc::new(Verifier),
            serve,
            listen: config.network.listen.clone(),
            networks: config.network.networks.clone(),
        })?)
    }
}
