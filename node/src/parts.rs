//! What the node's tasks share: one value, made at start, behind an `Arc`.

use std::sync::{Arc, Mutex};

use cresset_network::NetworkHandle;
use cresset_network::transport::Clock;
use cresset_policy::detectors::Detectors;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::object::proven::Proven;
use cresset_provenance::{LogWriter, Store};
use cresset_token::KeyStore;
use tokio::sync::{Notify, mpsc, watch};

use crate::audiences::Audiences;
use crate::home::Home;
use crate::leaving::Leaving;
use crate::membership::Membership;
use crate::national::contributions::Contributions;
use crate::own_log::standing::OwnLog;
use crate::policy::Policy;
use crate::publish::UnderWay;
use crate::publish::hold::Holds;
use crate::quality::Checks;
use crate::receive::NotTakenCounts;
use crate::renewal::Renewals;
use crate::review::ReviewTerms;

/// A note that a hub showed: who, of which log, the text.
pub(crate) type SeenNote = (HubId, LogId, String);

/// Shared by publishing, receiving, serving and the API.
pub(crate) struct Parts {
    /// This hub.
    pub(crate) me: HubId,
    /// Its consortium.
    pub(crate) consortium: ConsortiumId,
    /// The log that it writes.
    pub(crate) log: LogId,
    /// Origin of that log.
    pub(crate) origin: Origin,
    /// Wall clock.
    pub(crate) clock: Clock,
    /// The database.
    pub(crate) store: Arc<Store>,
    /// The hub's keys.
    pub(crate) keys: Arc<dyn KeyStore>,
    /// Small files of the hub.
    pub(crate) home: Home,
    /// The writer of the own log.
    pub(crate) writer: LogWriter,
    /// What decisions are made under.
    pub(crate) policy: Policy,
    /// What is looked for in objects before they are decided on.
    pub(crate) detectors: Detectors,
    /// Roster and groups.
    pub(crate) membership: Arc<Membership>,
    /// Audience keys in use.
    pub(crate) audiences: Audiences,
    /// Peers.
    pub(crate) network: NetworkHandle,
    /// How long envelopes of others are kept, in seconds.
    pub(crate) relay_retention_s: u64,
    /// Takes notes that came some other way than through replication, so that each is held against the disk.
    pub(crate) notes: mpsc::Sender<SeenNote>,
    /// Rings when something waits in the outbox.
    pub(crate) outbox: Notify,
    /// Rings when this hub's contacts changed.
    pub(crate) contacts: Notify,
    /// Held while received envelopes are decided on and stored.
    pub(crate) intake: Mutex<()>,
    /// Objects taken in from other hubs since the start; changes when they are stored.
    pub(crate) arrivals: watch::Sender<u64>,
    /// Objects of other hubs that were not taken as they came.
    pub(crate) not_taken: NotTakenCounts,
    /// How the review queue is kept.
    pub(crate) review: ReviewTerms,
    /// Seconds for which a publish can be taken back, unless it says otherwise.
    pub(crate) hold_s: u64,
    /// What is checked before a release.
    pub(crate) checks: Checks,
    /// Views that were verified since the start.
    pub(crate) proven: Proven,
    /// Publishes on hold.
    pub(crate) holds: Holds,
    /// Objects that are being published at this moment.
    pub(crate) under_way: UnderWay,
    /// What accounts of the national side write.
    pub(crate) contributions: Contributions,
    /// New keys for this hub.
    pub(crate) renewal: Renewals,
    /// Whether this hub is leaving.
    pub(crate) leaving: Leaving,
    /// What keeps the own log from growing, if anything does.
    pub(crate) own_log: OwnLog,
}

impl Parts {
    /// The time.
    pub(crate) fn now(&self) -> UnixSeconds {
        (self.clock)()
    }
}
