//! The writer's configuration and persisted start-up state.

use std::sync::Arc;

use crate::ids::{NodeHash, TreeSize, UnixSeconds};
use crate::log::checkpoint::Origin;
use crate::log::key_period::LogKeyPeriod;
use crate::log::merkle::Frontier;
use crate::signing::SignatureVerifier;

/// Size and root of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, minicbor::Encode, minicbor::Decode)]
#[cbor(map)]
pub struct Head {
    /// The number of leaves.
    #[n(0)]
    pub size: TreeSize,
    /// The Merkle root hash.
    #[n(1)]
    pub root: NodeHash,
}

/// The rollback marker (fence), written before each signature: the head about to be signed, and the run that signs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(map)]
pub struct FenceValue {
    /// Log generation.
    #[n(0)]
    pub generation: u32,
    #[n(1)]
    pub head: Head,
    /// Random per start of the node.
    #[n(2)]
    pub boot: BootId,
}

/// A random identifier for one run of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct BootId(#[cbor(with = "minicbor::bytes")] pub [u8; 16]);

/// The executor's clock: wall time for checkpoints, monotonic milliseconds for intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriterTime {
    /// POSIX time.
    pub wall: UnixSeconds,
    /// Monotonic milliseconds since an arbitrary point in this run.
    pub millis: u64,
}

/// Timing and rate limits of the log writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriterTiming {
    /// Longest wait of a NORMAL leaf for its flush.
    pub normal_interval_ms: u64,
    /// The burst size for URGENT flushes.
    pub urgent_burst: u32,
    /// URGENT flushes per second in the long run.
    pub urgent_per_second: u32,
    /// How long a caller waits for a signature before it gets `AppendOutcome::Pending`.
    pub sign_wait_ms: u64,
    /// How long the start-up check waits for a peer if the anti-rollback fence matches the database.
    pub gate_wait_ms: u64,
    /// Pause before a failed command is repeated.
    pub retry_ms: u64,
}

impl Default for WriterTiming {
    fn default() -> Self {
        Self {
            normal_interval_ms: 1_000,
            urgent_burst: 20,
            urgent_per_second: 50,
            sign_wait_ms: 15_000,
            gate_wait_ms: 20_000,
            retry_ms: 500,
        }
    }
}

/// The configuration of a log writer.
pub struct WriterConfig {
    /// Origin of the log.
    pub origin: Origin,
    /// Its keys and when each pair signs.
    pub keys: Vec<LogKeyPeriod>,
    /// Identifies this run of the node.
    pub boot: BootId,
    /// Active hubs of the current roster, this one included.
    pub active_hubs: usize,
    /// Timing and rate limits.
    pub pace: WriterTiming,
    /// Verifies each signature from the signing token before it is published.
    pub verifier: Arc<dyn SignatureVerifier + Send + Sync>,
}

/// The persisted state from which a writer resumes.
#[derive(Clone, Debug)]
pub struct WriterResumeState {
    /// Frontier over all persisted leaves, recomputed from the tiles.
    pub frontier: Frontier,
    /// The size and root of the newest stored signed checkpoint.
    pub signed: Option<Head>,
    /// The time stamp of the newest stored signed checkpoint.
    pub signed_at: Option<UnixSeconds>,
    /// A head that was persisted but not yet signed.
    pub pending: Option<UnsignedHead>,
    /// The last head recorded before signing, used to detect a restored database.
    pub fence: Option<FenceValue>,
}

/// A head that was persisted and has to be signed exactly as it is.
#[derive(Clone, Debug)]
pub struct UnsignedHead {
    pub head: Head,
    /// Frontier before its first leaf.
    pub before: Frontier,
}
