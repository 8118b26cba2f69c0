//! How the writer starts: its configuration, its persisted state, and the check (gate) that blocks signing until the local
//! database appears to hold the newest head.
//!
//! A database restored from a backup would otherwise sign a second root for a size that peers already hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ids::{HubId, NodeHash, TreeSize, UnixSeconds};
use crate::log::checkpoint::Origin;
use crate::log::key_period::LogKeyPeriod;
use crate::log::merkle::Frontier;
use crate::signing::SignatureVerifier;

/// A peer's latest head of this hub's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerHeadReport {
    /// The peer has no copy of the log.
    Nothing,
    /// A validly signed head. If it is smaller than the local head, the executor has verified their consistency.
    Head(Head),
    /// A validly signed head that is smaller than the local log, but is not a prefix of it.
    Contradicts(Head),
}

/// Why the start-up check (the gate) allowed signing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateOpenReason {
    /// The roster has no other active hub.
    OnlyHub,
    /// The anti-rollback fence matches, all connected peers were asked, and one confirmed (a majority, if the data is old).
    PeerConfirmed,
    /// The anti-rollback fence matches the database, and no peer with a copy of the log responded in time.
    NoPeerReachable,
    /// The anti-rollback fence could not confirm the database, but enough peers did.
    MajorityConfirmed,
    /// Two local operators overrode the check.
    Override,
}

pub(super) enum GateVerdict {
    Wait,
    Open(GateOpenReason),
    Restored(Head),
    Diverged(Head),
    Unaccounted(Head),
}

/// The checkpoint age after which a matching fence is not trusted alone. A running hub signs at least every ten minutes
/// (`sync::heartbeat`), so an older checkpoint means a long outage or a restored backup, perhaps including the fence.
const NOTE_AGE_S_MAX: u64 = 1_800;

pub(super) struct StartupGate {
    state: StartupGateState,
    /// The anti-rollback fence equals the last signed or the pending head.
    fence_matches: bool,
    /// The last checkpoint is recent, which makes a restore from backup unlikely, so one peer's confirmation is enough.
    is_checkpoint_recent: bool,
    /// A fenced head that is missing from the database and may have been signed. Peers' confirmations cannot rule that out: it may
    /// have been announced just now, or only to a hub that is offline.
    unaccounted: Option<Head>,
    signed: Option<Head>,
    pending: Option<Head>,
    active_hubs: usize,
    /// Peers that are not ahead of the local log.
    confirmed: BTreeMap<HubId, ()>,
    /// A peer has a longer or different copy of this log. Signing stays off until the writer restarts or operators override.
    contradicted: bool,
    opens_alone_at: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StartupGateState {
    Closed,
    Open,
    ClosedForGood,
}

/// Returns whether the fence agrees with the database, and any fenced head that the database cannot account for.
fn compare_fence_with_database(config: &WriterConfig, resume: &WriterResumeState) -> (bool, Option<Head>) {
    // A missing fence is normal only if the log has never been signed.
    let Some(fence) = resume.fence else { return (resume.signed.is_none(), None) };
    if fence.generation != config.origin.generation() {
        return (false, None);
    }

    let is_pending = resume.pending.as_ref().is_some_and(|pending| pending.head == fence.head);
    if is_pending || resume.signed == Some(fence.head) {
        return (true, None);
    }

    match resume.signed {
        Some(signed) if fence.head.size < signed.size => (false, None),
        // A fenced head that is missing from the database may have been signed and sent to peers.
        _ => (false, Some(fence.head)),
    }
}

impl StartupGate {
    /// Creates the gate that blocks signing until the database is known to be current.
    ///
    /// The fence is a separate record of the last head that was about to be signed. A database that disagrees with
    /// it may have been restored from a backup.
    pub(super) fn new(config: &WriterConfig, resume: &WriterResumeState, now: WriterTime) -> Self {
        let pending = resume.pending.as_ref().map(|pending| pending.head);
        let (matches_database, unaccounted) = compare_fence_with_database(config, resume);

        let is_recent = is_checkpoint_recent(config, resume, now);

        let is_only_hub = config.active_hubs <= 1;
        Self {
            state: if is_only_hub { StartupGateState::Open } else { StartupGateState::Closed },
            fence_matches: matches_database,
            is_checkpoint_recent: is_recent,
            unaccounted,
            signed: resume.signed,
            pending,
            active_hubs: config.active_hubs,
            confirmed: BTreeMap::new(),
            contradicted: false,
            opens_alone_at: now.millis.saturating_add(config.pace.gate_wait_ms),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.state == StartupGateState::Open
    }

    /// Opens the gate. Returns false if it was already open or is permanently closed.
    pub(super) fn try_open(&mut self) -> bool {
        let opens = self.state == StartupGateState::Closed;
        if opens {
            self.state = StartupGateState::Open;
        }
        opens
    }

    pub(super) fn close_permanently(&mut self) {
        self.state = StartupGateState::ClosedForGood;
    }

    pub(super) fn set_active_hubs(&mut self, active_hubs: usize) {
        self.active_hubs = active_hubs;
    }

    /// Records what a peer holds of this hub's log, and decides whether signing may begin.
    pub(super) fn record_peer_head_and_decide(&mut self, hub: HubId, report: PeerHeadReport) -> GateVerdict {
        if self.state != StartupGateState::Closed {
            return GateVerdict::Wait;
        }

        // A single peer with a longer or different copy keeps the gate closed.
        match self.compare_peer_head(report) {
            GateVerdict::Wait => {}
            verdict => {
                self.contradicted = true;
                return verdict;
            }
        }

        if report == PeerHeadReport::Nothing && self.signed.is_some() {
            // A peer without a copy of the log cannot confirm its size.
            return GateVerdict::Wait;
        }

        self.record_confirmation_and_decide(hub)
    }

    /// Records that `hub` agrees with the database, and decides whether enough peers now do.
    fn record_confirmation_and_decide(&mut self, hub: HubId) -> GateVerdict {
        let is_new = self.confirmed.insert(hub, ()).is_none();
        if self.contradicted || self.fence_matches {
            // The fence may have been restored with the database and this peer may be stale, so wait for the other peers.
            return GateVerdict::Wait;
        }

        // Without a matching fence, a majority must confirm. Even that cannot rule out a head that only the fence knows,
        // so such a head is reported once instead.
        let needed = answers_needed(self.active_hubs);
        match self.unaccounted {
            Some(head) if is_new && self.confirmed.len() == needed => GateVerdict::Unaccounted(head),
            None if self.confirmed.len() >= needed => GateVerdict::Open(GateOpenReason::MajorityConfirmed),
            _ => GateVerdict::Wait,
        }
    }

    /// Called when every connected peer has responded or timed out.
    pub(super) fn open_reason_from_confirmations(&self) -> Option<GateOpenReason> {
        let needed = if self.is_checkpoint_recent { 1 } else { answers_needed(self.active_hubs) };
        if self.may_open() && self.confirmed.len() >= needed { Some(GateOpenReason::PeerConfirmed) } else { None }
    }

    pub(super) fn open_reason_from_timeout(&self, now: WriterTime) -> Option<GateOpenReason> {
        let deadline = self.next_wakeup()?;
        if now.millis >= deadline { Some(GateOpenReason::NoPeerReachable) } else { None }
    }

    /// When the gate opens if no peer responds.
    pub(super) fn next_wakeup(&self) -> Option<u64> {
        if self.may_open() && self.is_checkpoint_recent { Some(self.opens_alone_at) } else { None }
    }

    fn may_open(&self) -> bool {
        self.state == StartupGateState::Closed && self.fence_matches && !self.contradicted
    }

    /// Compares a peer's head with the local log. Returns `Wait` if the peer is neither ahead nor in conflict.
    fn compare_peer_head(&self, report: PeerHeadReport) -> GateVerdict {
        let head = match report {
            PeerHeadReport::Nothing => return GateVerdict::Wait,
            PeerHeadReport::Contradicts(head) => return GateVerdict::Diverged(head),
            PeerHeadReport::Head(head) => head,
        };
        // The pending head was never announced and is discarded if the log continued differently, so only a signed head can
        // conflict.
        match self.signed {
            _ if self.pending == Some(head) => GateVerdict::Wait,
            Some(signed) if head == signed || head.size < signed.size => GateVerdict::Wait,
            Some(signed) if head.size == signed.size => GateVerdict::Diverged(head),
            _ => GateVerdict::Restored(head),
        }
    }
}

/// Whether the log's last checkpoint, if any, counts as recent.
fn is_checkpoint_recent(config: &WriterConfig, resume: &WriterResumeState, now: WriterTime) -> bool {
    let Some(signed_at) = resume.signed_at else { return true };
    let age_s = now.wall.0.saturating_sub(signed_at.0);

    // An operator who disables the wait takes responsibility for the database being current.
    age_s <= NOTE_AGE_S_MAX || config.pace.gate_wait_ms == 0
}

/// Peer confirmations needed without a matching anti-rollback fence: max(2, floor(n/2)+1) of n active hubs, at most n-1.
pub fn answers_needed(active_hubs: usize) -> usize {
    (active_hubs / 2 + 1).max(2).min(active_hubs.saturating_sub(1))
}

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
