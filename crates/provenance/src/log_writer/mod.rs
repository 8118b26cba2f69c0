//! The thread that owns the own log's writer and carries out its commands: database, fence, token.
//!
//! A hung token blocks neither callers nor this thread: both signatures are made by threads of their own.

mod executor;
mod handle;
mod message;
mod signer;

use std::path::PathBuf;
use std::sync::Arc;

use cresset_protocol::ids::{HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::{Origin, SignedCheckpoint};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::writer::{GateOpening, Head, Pace};
use cresset_token::error::KeyStoreError;
use cresset_token::keystore::KeyName;

use crate::error::StoreError;
use crate::large::Bulk;
use crate::objects::NewObject;
use crate::own_log::PublishKey;
use crate::queues::Delivery;
use crate::record::QueueNumber;

pub use cresset_protocol::log::writer::Lane;
pub use handle::LogWriter;

/// A leaf to append, with everything that must be durable together with it.
#[derive(Debug)]
pub struct NewLeaf {
    /// Leaf, wire form of the header, opening of a public kind.
    pub entry: Entry,
    /// Opening of a private kind: stays here.
    pub opening: Option<Opening>,
    /// Audit part: stays here.
    pub audit: Option<AuditPart>,
    /// Envelope whose header digest is the leaf's X.
    pub envelope: Option<Bulk>,
    /// Own copy of the object; its reference's index is filled in.
    pub object: Option<NewObject>,
    /// Direct deliveries, queued with the leaf.
    pub deliveries: Vec<Delivery>,
    /// Makes a repetition harmless.
    pub publish_key: Option<PublishKey>,
    /// Statements that this slot leaf takes out of their queue.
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

/// Answer to an append.
#[derive(Clone, Debug)]
pub enum AppendAnswer {
    /// Under a signed, stored checkpoint. Proofs come from [`Logs::tree`](crate::logs::Logs::tree).
    Signed {
        /// Index of the first leaf.
        first: LeafIndex,
        /// Size of the signed tree.
        size: TreeSize,
    },
    /// Durable with an index; the signature follows.
    Pending {
        /// Index of the first leaf.
        first: LeafIndex,
    },
    /// Durable; index and signature follow.
    Queued,
    /// The same publish was accepted before; with its index, if it has one.
    Repeated {
        /// Index of its first leaf.
        first: Option<LeafIndex>,
    },
    /// Too much is outstanding; try later. Nothing was accepted.
    Busy,
    /// More leaves or bytes than one flush takes. Nothing was accepted.
    TooLarge,
    /// Not durable in time; it may still happen, a repetition under the same key is harmless.
    Unavailable,
    /// The objects or leaves could not be prepared. Nothing was accepted.
    Refused(Arc<StoreError>),
}

/// What others have to know or do.
#[derive(Debug)]
pub enum WriterEvent {
    /// A flush is signed and stored: announce it.
    FlushSigned(FlushSigned),
    /// Ask every reachable peer for its newest head of this log and report it with [`LogWriter::peer_head`].
    AskPeers,
    /// The gate is open.
    GateOpened(GateOpening),
    /// A peer holds more of this log: pause this writer, pull the log back, resume.
    Restored {
        /// Who.
        hub: HubId,
        /// What it holds.
        head: Head,
    },
    /// A peer holds a contradicting head: people must look.
    Diverged {
        /// Who.
        hub: HubId,
        /// What it holds.
        head: Head,
    },
    /// The fence names a head that neither the disk nor enough peers hold: nothing is signed before it turns up or people say
    /// that it never left this hub.
    Unaccounted {
        /// What the fence names.
        head: Head,
    },
    /// The fence was moved by someone else, or the log is convicted. Nothing is signed any more.
    Halted,
    /// The token refused; signing is repeated.
    TokenTrouble(KeyStoreError),
    /// The roster lists keys for this time that the key store does not hold; signing is tried again.
    NoKeys {
        /// The time stamp that was to be signed.
        at: UnixSeconds,
    },
    /// The disk refused; the write is repeated.
    StorageTrouble(StoreError),
}

/// A flush under its signed checkpoint.
#[derive(Clone, Debug)]
pub struct FlushSigned {
    /// The checkpoint.
    pub checkpoint: SignedCheckpoint,
    /// Its note.
    pub note: String,
    /// Index of the first entry.
    pub first: LeafIndex,
    /// Frontier before it.
    pub before: Frontier,
    /// The entries.
    pub entries: Vec<Entry>,
    /// How long both signatures took, in microseconds.
    pub sign_us: u64,
}

/// What a log writer is told once.
#[derive(Clone)]
pub struct LogWriterConfig {
    /// The log, registered with the store.
    pub log: LogId,
    /// Its origin.
    pub origin: Origin,
    /// Its key periods in the current roster, as far as the key store holds their keys.
    pub keys: Vec<SigningPeriod>,
    /// Active hubs of the roster, this one included.
    pub active_hubs: usize,
    /// Intervals.
    pub pace: Pace,
    /// Directory of the fence.
    pub fence_dir: PathBuf,
    /// Wall clock.
    pub clock: Arc<dyn Fn() -> UnixSeconds + Send + Sync>,
}

/// A key period of the log that this hub can sign in.
#[derive(Clone, Debug)]
pub struct SigningPeriod {
    /// As the roster lists it.
    pub period: LogKeyPeriod,
    /// Names of its keys in the key store.
    pub names: LogKeyNames,
}

/// Names of a period's keys in the key store.
#[derive(Clone, Debug)]
pub struct LogKeyNames {
    /// ECDSA P-384.
    pub p384: KeyName,
    /// ML-DSA-65.
    pub ml_dsa_65: KeyName,
}

/// State for people and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriterStatus {
    /// Whether signing is allowed.
    pub gate_open: bool,
    /// Newest head under a stored note.
    pub signed: Option<Head>,
    /// Leaves accepted and not yet signed.
    pub outstanding: usize,
    /// Whether a HEADS leaf waits for its place in the log, also one whose caller was told that it is not durable. What the next one binds
    /// depends on it.
    pub heads_wait: bool,
    /// Whether the writer stopped for good.
    pub halted: bool,
}

/// Receives the answer to one append.
pub type Reply = Box<dyn FnOnce(AppendAnswer) + Send>;

/// Leaves of one caller, with whoever waits for the answer.
pub struct Append {
    /// They stay together and in order.
    pub leaves: Vec<NewLeaf>,
    /// Gets exactly one answer, in the writer's thread, unless the writer stops first.
    pub reply: Reply,
}

/// Receives what others have to know or do, in the writer's thread; must not block for long.
pub type Events = Box<dyn Fn(WriterEvent) + Send + Sync>;
