//! The thread that appends to this hub's log, advances the anti-rollback fence, and has the key store sign checkpoints.
//!
//! A hung token blocks neither callers nor this thread: both signatures are made by threads of their own.

mod executor;
mod handle;
mod signer;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::{Origin, SignedCheckpoint};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::writer::{GateOpenReason, Head, PeerHeadReport, WriterTiming};
use cresset_protocol::signing::{MlDsa65Signature, P384Signature};
use cresset_token::error::KeyStoreError;
use cresset_token::keystore::KeyName;
use parking_lot::{Mutex, MutexGuard};

use crate::error::StoreError;
use crate::large::SpooledBytes;
use crate::objects::NewObject;
use crate::own_log::{PreparedLeaf, PublishKey};
use crate::queues::Delivery;
use crate::record::QueueNumber;

pub use cresset_protocol::log::writer::Lane;
pub use handle::LogWriter;

/// A leaf to append, with everything that must be durable together with it.
#[derive(Debug)]
pub struct NewLeaf {
    /// The leaf, with its encoded envelope header and, if public, its commitment opening.
    pub entry: Entry,
    /// The private commitment opening (the record that the leaf commits to). Only stored locally.
    pub opening: Option<Opening>,
    /// Auditor-only data, such as a policy decision table. Only stored locally.
    pub audit: Option<AuditPart>,
    /// The encrypted envelope whose header digest the leaf contains.
    pub envelope: Option<SpooledBytes>,
    /// This hub's copy of the object. The writer fills in its leaf index.
    pub object: Option<NewObject>,
    /// Direct deliveries, queued with the leaf.
    pub deliveries: Vec<Delivery>,
    /// Idempotency key.
    pub publish_key: Option<PublishKey>,
    /// For a time-slot leaf: the queued statements (receipts) that it records, to be removed from the queue.
    pub statements: Vec<QueueNumber>,
}

impl NewLeaf {
    /// A leaf with nothing but its entry.
    pub fn bare(entry: Entry) -> Self {
        Self {
            entry,
            opening: None,
            audit: None,
            envelope: None,
            object: None,
            deliveries: Vec::new(),
            publish_key: None,
            statements: Vec::new(),
        }
    }
}

/// The outcome of an append.
#[derive(Clone, Debug)]
pub enum AppendResponse {
    /// The leaves are covered by a signed, stored checkpoint. Proofs come from [`Logs::tree`](crate::logs::Logs::tree).
    Signed {
        first: LeafIndex,
        /// Size of the signed tree.
        size: TreeSize,
    },
    /// The leaves are durable and in the log, but not signed yet.
    Pending { first: LeafIndex },
    /// The leaves are in the durable queue, and have no index yet.
    Queued,
    /// The same publish was already accepted.
    Repeated {
        /// Index of its first leaf, unless it is still queued.
        first: Option<LeafIndex>,
    },
    /// Too many leaves await signing; retry later. Nothing was accepted.
    Busy,
    /// The append is too large for one signed batch. Nothing was accepted.
    TooLarge,
    /// The leaves did not become durable in time, but still may. Retrying with the same key is safe.
    Unavailable,
    /// The objects or leaves could not be prepared. Nothing was accepted.
    Refused(Arc<StoreError>),
}

/// A notification or request from the writer to the rest of the hub.
#[derive(Debug)]
pub enum WriterEvent {
    /// A batch of leaves is signed and stored, and should be announced to peers.
    FlushSigned(FlushSigned),
    /// Ask every reachable peer for its newest head of this log and report it with [`LogWriter::peer_head`].
    AskPeers,
    /// The start-up rollback check is over, and signing is allowed.
    GateOpened(GateOpenReason),
    /// A peer has more of this log than this hub: pause the writer, fetch the missing leaves, and resume.
    Restored {
        /// The peer.
        hub: HubId,
        /// The peer's head of this log.
        head: Head,
    },
    /// A peer has a conflicting head. An operator must investigate.
    Diverged {
        /// The peer.
        hub: HubId,
        /// The peer's head of this log.
        head: Head,
    },
    /// The fence records a head that neither the disk nor enough peers have. Signing stops until the head is found, or operators
    /// confirm that it never left this hub.
    Unaccounted {
        /// The log head recorded in the anti-rollback fence.
        head: Head,
    },
    /// Signing has stopped permanently: another writer changed the anti-rollback fence, or a fork was proven.
    Halted,
    /// The token failed to sign. Signing is retried.
    TokenTrouble(KeyStoreError),
    /// The roster lists keys for this time that the key store does not hold; signing is tried again.
    NoKeys {
        /// The time stamp that was to be signed.
        at: UnixSeconds,
    },
    /// A storage operation failed, and is retried.
    StorageTrouble(StoreError),
}

/// A batch of new entries with the signed checkpoint that covers it.
#[derive(Clone, Debug)]
pub struct FlushSigned {
    pub checkpoint: SignedCheckpoint,
    /// The checkpoint in signed-note format.
    pub note: String,
    /// Index of the first entry.
    pub first: LeafIndex,
    /// The tree's frontier before the first entry.
    pub before: Frontier,
    pub entries: Vec<Entry>,
    /// How long both signatures took, in microseconds.
    pub sign_us: u64,
}

/// The configuration of a log writer.
#[derive(Clone)]
pub struct LogWriterConfig {
    /// The log, registered with the store.
    pub log: LogId,
    pub origin: Origin,
    /// The validity periods of the log's signing keys in the current roster, limited to keys that the key store has.
    pub keys: Vec<SigningPeriod>,
    /// Active hubs of the roster, this one included.
    pub active_hubs: usize,
    /// Signing intervals and rate limits.
    pub pace: WriterTiming,
    /// Directory of the anti-rollback fence file.
    pub fence_dir: PathBuf,
    /// Wall clock.
    pub clock: Arc<dyn Fn() -> UnixSeconds + Send + Sync>,
}

/// The validity period of a log signing key pair that this hub holds.
#[derive(Clone, Debug)]
pub struct SigningPeriod {
    /// The period as listed in the roster.
    pub period: LogKeyPeriod,
    /// Names of its keys in the key store.
    pub names: LogKeyNames,
}

/// Names of a period's keys in the key store.
#[derive(Clone, Debug)]
pub struct LogKeyNames {
    /// ECDSA P-384.
    pub p384: KeyName,
    pub ml_dsa_65: KeyName,
}

/// The writer's state, for status output and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriterStatus {
    /// Whether signing is allowed.
    pub gate_open: bool,
    /// The newest head that is signed and stored.
    pub signed: Option<Head>,
    /// Leaves accepted and not yet signed.
    pub outstanding: usize,
    /// Whether a HEADS leaf is waiting to be appended, even if its caller got `Unavailable`. The next HEADS leaf depends on it.
    pub heads_wait: bool,
    /// Whether the writer has stopped permanently.
    pub halted: bool,
}

/// Receives the outcome of one append.
pub type AppendCallback = Box<dyn FnOnce(AppendResponse) + Send>;

/// One caller's leaves, with a callback for the outcome.
pub struct AppendRequest {
    /// The leaves, which stay together and in order.
    pub leaves: Vec<NewLeaf>,
    /// Called exactly once, in the writer's thread, unless the writer stops first.
    pub reply: AppendCallback,
}

/// A callback for writer events. It runs in the writer's thread and must not block for long.
pub type WriterEventHandler = Box<dyn Fn(WriterEvent) + Send + Sync>;

/// A signature that takes longer counts as failed, because a token that hangs reports no error.
const SIGNING_TIME_MAX: Duration = Duration::from_secs(10);

/// Why the newest checkpoint is not signed and stored. The writer keeps trying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SigningFault {
    /// The token returned an error or a wrong signature, or has not answered.
    Token,
    /// The token has none of the log keys that the roster lists for this time.
    NoKeys,
    /// The anti-rollback fence or the signed checkpoint could not be written.
    Storage,
}

/// Shared by the writer's thread and its handle.
#[derive(Default)]
struct SigningHealth(Mutex<UnsignedCheckpoint>);

/// What has happened since the last checkpoint was signed and stored.
#[derive(Default)]
struct UnsignedCheckpoint {
    first_attempt: Option<Instant>,
    fault: Option<SigningFault>,
}

impl SigningHealth {
    fn record_attempt(&self, now: Instant) {
        self.lock().first_attempt.get_or_insert(now);
    }

    fn record_fault(&self, fault: SigningFault) {
        self.lock().fault = Some(fault);
    }

    fn record_signed_checkpoint(&self) {
        *self.lock() = UnsignedCheckpoint::default();
    }

    fn fault_at(&self, now: Instant) -> Option<SigningFault> {
        let unsigned = self.lock();
        let is_overdue = unsigned.first_attempt.is_some_and(|start| now.duration_since(start) > SIGNING_TIME_MAX);
        unsigned.fault.or(is_overdue.then_some(SigningFault::Token))
    }

    fn lock(&self) -> MutexGuard<'_, UnsignedCheckpoint> {
        self.0.lock()
    }
}

enum WriterMessage {
    Append { appends: Vec<(Vec<PreparedLeaf>, AppendCallback)>, lane: Lane },
    FlushSoon,
    PeerHead { hub: HubId, view: PeerHeadReport },
    PeersAsked,
    RosterChanged { keys: Vec<SigningPeriod>, active_hubs: usize },
    Override,
    Convicted,
    Half(SignatureHalf),
    Pause,
    Stop,
}

/// One of the two signatures of a signing job.
struct SignatureHalf {
    job: u64,
    result: SignatureResult,
    took: Duration,
}

enum SignatureResult {
    P384(Result<P384Signature, KeyStoreError>),
    MlDsa65(Result<MlDsa65Signature, KeyStoreError>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hang_or_a_fault_lasts_until_a_checkpoint_is_signed() {
        let health = SigningHealth::default();
        let start = Instant::now();
        let later = start + 2 * SIGNING_TIME_MAX;
        health.record_attempt(start);
        assert_eq!((health.fault_at(start), health.fault_at(later)), (None, Some(SigningFault::Token)));

        health.record_fault(SigningFault::Storage);
        health.record_attempt(later);
        assert_eq!(health.fault_at(later), Some(SigningFault::Storage));

        health.record_signed_checkpoint();
        assert_eq!(health.fault_at(later), None);
    }
}
