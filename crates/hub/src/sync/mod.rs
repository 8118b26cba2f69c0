//! Replication with other hubs: logs, envelopes, direct deliveries, rosters and contacts.

pub mod contacts;
pub mod deliver;
pub mod envelopes;
pub mod gate;
pub mod heads;
pub mod heartbeat;
pub(crate) mod patches;
pub mod replicate;
mod roster_push;
pub mod serve;
#[cfg(test)]
mod tests;
pub(crate) mod time_check;
pub(crate) mod waiting_versions;
pub mod withdrawals;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_network::NetworkHandle;
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::writer::Head;
use cresset_provenance::Store;
use cresset_provenance::logs::StoredHead;
use tokio::sync::{Notify, mpsc};

use crate::ingest::IngestService;
use crate::log::LocalLog;
use crate::membership::{FirstContactCheck, Membership};
use crate::policy::PolicyService;
use crate::withdrawal::Withdrawals;

/// What the replication tasks and the server for peers share.
pub struct Replicator {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    pub log: Arc<LocalLog>,
    /// The connection to peers.
    pub network: NetworkHandle,
    /// Holds releases back until the first roster is confirmed.
    pub first_contact: FirstContactCheck,
    /// The policy in force.
    pub policy: Arc<PolicyService>,
    /// Processes incoming envelopes.
    pub ingest: Arc<IngestService>,
    /// Applies the withdrawals that arrive.
    pub withdrawals: Arc<Withdrawals>,
    /// Receives the signed checkpoints of direct deliveries, to compare them with the mirror.
    pub seen_checkpoints: mpsc::Sender<SeenCheckpoint>,
    /// Notified when the contacts of this hub change.
    pub contacts: Notify,
}

impl Replicator {
    /// A verified checkpoint as the store keeps it. `None` if the roster has no keys of the log for its time.
    pub(crate) fn to_stored_head(&self, log: &LogId, checkpoint: &SignedCheckpoint) -> Option<StoredHead> {
        let snapshot = self.membership.snapshot();
        let note = checkpoint.to_note(snapshot.directory.log(log)?.keys_at(checkpoint.timestamp)?);
        let head = Head { size: checkpoint.checkpoint.size, root: checkpoint.checkpoint.root };
        Some(StoredHead { head, timestamp: checkpoint.timestamp, note })
    }
}

/// Replication counters for status and metrics.
#[derive(Clone, Debug, Default)]
pub struct ReplicationStatus {
    /// Leaves known to exist and not yet held.
    pub lag: u64,
    /// Envelopes not yet fetched.
    pub envelopes_missing: u64,
    /// Refused messages by reason.
    pub refused: BTreeMap<String, u64>,
}

/// A signed checkpoint note, with the hub that sent it and its log.
pub type SeenCheckpoint = (HubId, LogId, String);
