//! The life of a hub: enrolment, key rotation, recovery after a loss, and leaving.

use std::sync::Arc;

use cresset_network::NetworkHandle;
use cresset_protocol::ids::HubId;
use cresset_provenance::Store;
use cresset_token::KeyStore;

use self::renewal::RenewalState;
use crate::config::HubNetworkConfig;
use crate::log::LocalLog;
use crate::membership::Membership;
use crate::publish::Publisher;
use crate::sync::Replicator;

/// Rotates keys, recovers the local log, and leaves the consortium.
pub struct LifecycleService {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    pub log: Arc<LocalLog>,
    /// The keys of this hub.
    pub keys: Arc<dyn KeyStore>,
    /// The connection to peers.
    pub network: NetworkHandle,
    /// Publishes objects of this hub.
    pub publisher: Arc<Publisher>,
    /// Fetches lost data from peers.
    pub sync: Arc<Replicator>,
    /// The state of key renewal.
    pub renewal: RenewalState,
    pub(crate) desk: DeskSettings,
}

/// The settings that decide where and how the hub calls the issuing service.
pub(crate) struct DeskSettings {
    configured: Option<String>,
    network: HubNetworkConfig,
}

pub mod audit_bundle;
pub mod current_log;
pub mod enrol;
mod key_periods;
pub mod leaving;
pub mod new_token;
pub mod own_envelopes;
pub mod pull;
pub(crate) mod rebuild;
pub mod recover;
pub mod renewal;
pub mod repair;
pub mod succession;
