//! The status of this hub and its peers, with what it reports about accounts, block lists and transfers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_csaf::ProviderKey;
use cresset_feeds::control::{GROWTH_REMEDY, format_growth_warning};
use cresset_feeds::{BlockLists, SourceStatus};
use cresset_gateway::TargetStatus;
use cresset_gateway::accounts::Accounts;
use cresset_hub::history::HistoryProgress;
use cresset_hub::jobs::FailingJob;
use cresset_hub::log::status::SigningStatus;
use cresset_hub::missed::MissedUpdates;
use cresset_hub::publish::queued::QueuedRecipient;
use cresset_hub::sync::replicate::MirroredLogStatus;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::membership::roster::PqCustody;
use cresset_transfer::{TransferService, TransferStatus};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::disk::types::DiskState;
use crate::quarantine::QuarantinedHub;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ParserResponse {
    /// Why the parser process does not work.
    pub fault: Option<String>,
    /// The protections that the kernel does not give it.
    pub missing: Vec<String>,
}

impl ParserResponse {
    /// Starts this program's parser process once. Blocks.
    pub fn probe() -> Self {
        let Some(parser) = cresset_interop::parser::installed() else {
            return Self { fault: Some("this program has no parser process".to_owned()), ..Self::default() };
        };
        match parser.list_missing_protections() {
            Ok(missing) => Self { fault: None, missing },
            Err(fault) => Self { fault: Some(fault), ..Self::default() },
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeersResponse {
    /// Every other hub of the roster.
    pub peers: Vec<PeerResponse>,
    /// Whose clock is wrong, if the clocks differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_warning: Option<String>,
}

/// One other hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerResponse {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Hexadecimal hub id.
    pub hub: String,
    /// Its membership.
    pub standing: PeerStatus,
    /// The start of its quarantine, in POSIX seconds, if one is in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quarantined_since: Option<u64>,
    /// Whether it is connected.
    pub connection: PeerConnectionState,
    /// Since when an active hub has had no session, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub away_since: Option<u64>,
    /// Size of this hub's mirror of its log.
    pub mirrored: u64,
    /// Number of known leaves of the peer's log that are not mirrored here yet.
    pub lag: u64,
    /// Last checkpoint time seen, POSIX seconds.
    pub head_time: Option<u64>,
    /// `growing`, `stale`, `closed` once its hub has left, or `frozen at N` after a fork.
    #[serde(with = "log_status")]
    pub log: Option<MirroredLogStatus>,
    /// Where its post-quantum keys are stored.
    pub pq: PqKeyStorage,
    /// Highest wire version that both hubs support; absent if they have not connected since the start.
    pub wire_version: Option<u16>,
    /// This hub's last attempt to connect to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_dial: Option<LastDial>,
    /// The country of the hub that carries the session, if it is not direct.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub carrier: Option<String>,
    /// Its clock minus this hub's; absent without a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_offset_s: Option<i64>,
}

/// An attempt to connect to another hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LastDial {
    /// The addresses that were tried.
    pub address: String,
    /// POSIX seconds.
    pub time: u64,
    /// The cause, if it failed.
    pub failure: Option<String>,
}

/// The objects that wait for direct delivery to one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedObjects {
    #[serde(flatten)]
    pub to: QueuedRecipient,
    /// How many objects wait.
    pub count: usize,
    /// The UUIDs of up to five of them.
    pub objects: Vec<String>,
}

/// Wire versions of the roster, this program and the other hubs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WireVersions {
    /// The minimum version that the roster requires.
    pub in_force: u16,
    /// The highest version that this program supports.
    pub supported: u16,
    /// Domains of the hubs that are not known to speak `supported`.
    pub not_ready: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatusResponse {
    /// Country and domain of this hub.
    pub hub: String,
    /// Consortium name.
    pub consortium: String,
    /// Hexadecimal consortium id.
    pub consortium_id: String,
    /// The quarantines in force.
    #[serde(default)]
    pub quarantines: Vec<QuarantinedHub>,
    /// Roster version in force.
    pub roster_version: u64,
    /// POSIX seconds at which it expires.
    pub roster_expires: u64,
    #[serde(default)]
    pub wire_version: WireVersions,
    /// Objects of other hubs that this version cannot read; they wait for an upgrade.
    #[serde(default)]
    pub deferred: u64,
    /// History for new members that is unfinished, or arrived within the last day.
    #[serde(default)]
    pub history: HistoryProgress,
    /// Origin line (name) of this hub's log.
    pub origin: String,
    /// Leaves in the own log.
    pub size: u64,
    /// Number of leaves covered by the last signed checkpoint.
    pub signed_size: u64,
    /// Whether the hub is signing its log, or why not.
    pub gate: SigningStatus,
    /// Number of this hub's log leaves whose private records (commitment openings) are backed up.
    pub backed_up: u64,
    /// Connected peers.
    pub peers: usize,
    /// Objects stored.
    pub objects: u64,
    /// The fields whose count has reached its limit, so that there may be more.
    #[serde(default)]
    pub lower_bounds: Vec<CappedCount>,
    /// Objects that cannot be read, because their data key or content is lost.
    #[serde(default)]
    pub unreadable_objects: u64,
    /// Unreadable drafts, held publishes and documents in review.
    #[serde(default)]
    pub unreadable_documents: u64,
    /// Changes whose extracts are not stored yet. Lists and reports open those objects, which is slower.
    #[serde(default)]
    pub extract_lag: u64,
    /// Own attachments whose file is missing.
    #[serde(default)]
    pub missing_attachments: u64,
    /// Leaves of other hubs that are not mirrored yet.
    pub lag: u64,
    /// Envelopes not yet fetched.
    pub envelopes_missing: u64,
    /// Direct deliveries waiting for their recipient.
    pub outbox: u64,
    /// The objects among them, by recipient. The rest are backups and contact cards.
    #[serde(default)]
    pub queued: Vec<QueuedObjects>,
    /// The updates that hubs have missed, and that are not released to them yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<MissedUpdates>,
    /// Open review cases.
    pub review: u64,
    /// Overdue review cases.
    #[serde(default)]
    pub review_overdue: u64,
    /// Delayed publishes that can still be cancelled.
    #[serde(default)]
    pub holds: u64,
    /// Contributions that await an operator's decision.
    #[serde(default)]
    pub contributions: u64,
    /// Received objects that were not admitted since the start, by reason code.
    #[serde(default)]
    pub not_taken: BTreeMap<String, u64>,
    /// Where its post-quantum keys are stored.
    pub pq: PqKeyStorage,
    /// Sharing groups that this hub is in, by name.
    pub groups: Vec<String>,
    /// The groups that exclude hubs whose post-quantum keys are stored in software.
    #[serde(default)]
    pub groups_refusing_software_keys: Vec<String>,
    /// The status of each connector.
    #[serde(default)]
    pub targets: Vec<TargetStatus>,
    /// The background jobs whose last step failed.
    #[serde(default)]
    pub failing_jobs: Vec<FailingJob>,
    /// The dates by which somebody must act, earliest first.
    #[serde(default)]
    pub deadlines: Vec<Deadline>,
    /// Human-readable warnings.
    pub warnings: Vec<String>,
    /// Whether the store accepts writes.
    #[serde(default)]
    pub disk: DiskState,
    /// Seconds by which the clock is ahead of the confirmed time, which destruction follows.
    #[serde(default)]
    pub clock_unconfirmed_s: u64,
    /// On PostgreSQL: the primary server, and this process's epoch, which rises with each takeover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// POSIX seconds of the last good backup.
    #[serde(default)]
    pub last_backup: Option<u64>,
    /// The addresses that the hub has bound for other hubs and for the metrics.
    #[serde(default)]
    pub listening: Vec<std::net::SocketAddr>,
    /// Seconds since the start.
    pub uptime_s: u64,
    /// Each roster version that was signed twice and needs attention, as text.
    #[serde(default)]
    pub roster_conflicts: Vec<String>,
}

cresset_hub::states! {
    /// A field of the status that is counted only up to a limit.
    CappedCount {
        Objects = "objects",
        Outbox = "outbox",
        Holds = "holds",
        Deferred = "deferred",
    }
}

cresset_hub::states! {
    /// The membership status of another hub. `Blocked` is a local decision by this hub's operators.
    PeerStatus {
        Active = "active",
        Suspended = "suspended",
        Removed = "removed",
        Left = "left",
        Blocked = "blocked",
    }
}

cresset_hub::states! {
    /// The state of the connection to another hub. A `Limited` connection exchanges only roster updates.
    PeerConnectionState {
        Connected = "connected",
        Limited = "limited",
        Away = "away",
    }
}

cresset_hub::states! {
    /// Where post-quantum keys are stored.
    PqKeyStorage {
        Token = "token",
        Software = "software",
    }
}

impl From<PqCustody> for PqKeyStorage {
    fn from(custody: PqCustody) -> Self {
        match custody {
            PqCustody::Token => Self::Token,
            PqCustody::Software => Self::Software,
        }
    }
}

/// [`MirroredLogStatus`] as its text; empty for a hub without a log.
mod log_status {
    use cresset_hub::sync::replicate::MirroredLogStatus;
    use cresset_protocol::ids::TreeSize;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(status: &Option<MirroredLogStatus>, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(&status.map_or_default(|status| status.to_string()))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<MirroredLogStatus>, D::Error> {
        Ok(Some(match String::deserialize(input)?.as_str() {
            "" => return Ok(None),
            "growing" => MirroredLogStatus::Growing,
            "stale" => MirroredLogStatus::Stale,
            "closed" => MirroredLogStatus::Closed,
            text => {
                let size = text.strip_prefix("frozen at ").and_then(|size| size.parse().ok());
                MirroredLogStatus::Frozen(TreeSize(size.ok_or_else(|| D::Error::custom("unknown status of a log"))?))
            }
        }))
    }
}

/// How many accounts a warning names.
const ACCOUNTS_NAMED_MAX: usize = 20;

/// Refers to a service that starts after the status service. The reference is weak, because services keep the database open.
pub struct WeakMonitor<T>(Mutex<Weak<T>>);

impl<T> Default for WeakMonitor<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> WeakMonitor<T> {
    /// Reports on this service for as long as it lives.
    pub fn register(&self, service: &Arc<T>) {
        *self.0.lock() = Arc::downgrade(service);
    }

    pub(crate) fn get(&self) -> Option<Arc<T>> {
        self.0.lock().upgrade()
    }
}

/// The accounts of a running hub.
pub type AccountMonitor = WeakMonitor<Accounts>;

impl AccountMonitor {
    /// Names the constituents that cannot see their own victims.
    pub(super) fn describe_missing_assets(&self) -> Option<String> {
        let accounts = self.get()?.snapshot();
        let mut lacking = accounts.all().filter(|account| account.needs_assets());
        let named = lacking.by_ref().take(ACCOUNTS_NAMED_MAX);
        let mut names = Vec::from_iter(named.map(|account| escape_untrusted(&account.name)));
        names.extend(lacking.next().map(|_| "and others".to_owned()));
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "accounts with a need to know and no assets see no victims: {}; register theirs with `cresset account assets`",
            names.join(", ")
        ))
    }
}

/// The block lists of a running hub, for status and metrics.
pub type BlockListMonitor = WeakMonitor<BlockLists>;

impl BlockListMonitor {
    pub fn waiting_sources(&self) -> Vec<SourceStatus> {
        self.get().map_or_default(|lists| lists.waiting_sources())
    }

    pub(crate) fn list_growth_warnings(&self) -> Vec<String> {
        self.waiting_sources()
            .iter()
            .map(|source| format!("{}; {GROWTH_REMEDY}", format_growth_warning(source)))
            .collect()
    }
}

/// The CSAF provider's key, for its deadline and for a renewal.
pub type CsafKeyMonitor = WeakMonitor<ProviderKey>;

impl CsafKeyMonitor {
    /// When the key must be replaced, if the hub has one.
    pub(super) fn find_deadline(&self) -> Option<Deadline> {
        Deadline::from_key_start(DeadlineKind::CsafKey, "this hub", self.get()?.start()?)
    }
}

/// The running transfers, for the metrics and the console.
pub type TransferMonitor = WeakMonitor<TransferService>;

impl TransferMonitor {
    /// The current status of the transfers.
    pub fn status(&self) -> TransferStatus {
        self.get().map_or_default(|transfers| transfers.collect_status())
    }

    /// When the key for transfers must be replaced, if the hub has one.
    pub(super) fn find_key_deadline(&self) -> Option<Deadline> {
        Deadline::from_key_start(DeadlineKind::TransferKey, "this hub", self.get()?.key_start()?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn states_keep_their_json() {
        for log in ["", "growing", "stale", "closed", "frozen at 7"] {
            let peer = json!({
                "country": "EE", "domain": "ee.hub.example", "hub": "00", "standing": "blocked", "connection": "limited",
                "mirrored": 7, "lag": 0, "head_time": null, "log": log, "pq": "software", "wire_version": null,
            });
            assert_eq!(json!(from_value::<PeerResponse>(peer.clone()).unwrap()), peer);
        }
        let states = (
            SigningStatus::Open,
            SigningStatus::Stopped("closed: x".into()),
            DiskState::Works,
            DiskState::Faulty("full".into()),
        );
        let texts = json!(["open", "closed: x", "works", "full"]);
        assert_eq!(json!(states), texts);
        assert_eq!(from_value::<(SigningStatus, SigningStatus, DiskState, DiskState)>(texts).unwrap(), states);
    }
}
