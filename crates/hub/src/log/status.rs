//! The status of the local log, and why it is not signing.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cresset_protocol::ids::{HubId, TreeSize, UnixSeconds};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;

pub use super::halt::{SigningStatus, current_signing_status, describe_wait_for_log_keys};
use crate::log::two_person::TwoPersonRule;

/// What prevents appending to the local log, apart from the writer's start-up check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LogStatus {
    /// Normal operation: the writer is in control.
    #[default]
    Writer,
    /// The disk was restored, and leaves are being fetched from peers.
    PullingBack {
        /// The number of leaves stored locally.
        held: TreeSize,
        /// The size of the newest known tree head.
        of: TreeSize,
        /// Why the last attempt failed.
        trouble: Option<String>,
    },
    /// A peer holds another history than this disk has signed.
    Diverged {
        /// The peer.
        hub: HubId,
        /// Size of its tree head.
        size: TreeSize,
    },
    /// The anti-rollback fence records a checkpoint that neither this disk nor any responding peer has.
    Unaccounted { size: TreeSize },
    /// The next log generation was requested, which fixes where this one ends.
    Ending,
    /// The peers are connected to another node with this hub's keys.
    Elsewhere,
    /// Another node signed with this hub's keys while this one ran.
    SecondNode {
        /// Size of the tree head that this node did not sign.
        size: TreeSize,
    },
}

/// State shared by the recovery tasks and the control API.
#[derive(Debug, Default)]
pub struct LogState {
    status: Mutex<LogStatus>,
    /// Notified when a peer is ahead.
    pub(crate) peer_is_ahead: Notify,
    /// Notified when peers should be asked for their tree heads of this log.
    pub heads_wanted: Notify,
    /// Notified when envelopes of recovered leaves should be fetched.
    pub envelopes: Notify,
    /// The result of the last such fetch.
    pub(crate) recovered_envelopes: Mutex<Option<RecoveredEnvelopeCounts>>,
    /// Notified when a recovery may have taken publishes out of the writer's queue, to be repeated.
    pub(crate) publishes_closed: Notify,
    /// Notified when leaves are added to the queue for rebuilding.
    pub(crate) rebuild_queued: Notify,
    /// Held while that queue is changed or worked off.
    pub(crate) rebuilding: Mutex<()>,
    /// The row that takes the next journaled openings. Held while any of those rows is changed.
    pub(crate) opening_row: Mutex<usize>,
    /// Held while a backup of openings is made, or its start is moved. Never taken before `opening_row`.
    pub(crate) backing_up: Mutex<()>,
    /// A pending approval to override the start-up check.
    pub gate_approvals: TwoPersonRule,
    /// A pending approval of a roster that lacks the old quorum.
    pub roster_approvals: TwoPersonRule,
    turn: AtomicUsize,
    /// Since when only this node may sign the log, in POSIX seconds.
    since: AtomicU64,
}

impl LogState {
    /// The current status.
    pub fn status(&self) -> LogStatus {
        self.status.lock().clone()
    }

    /// From `now` on, a signature by another node is an alarm.
    pub fn set_sole_signer_since(&self, now: UnixSeconds) {
        self.since.store(now.0, Ordering::Relaxed);
    }

    /// The time since which only this node may sign the log.
    pub fn sole_signer_since(&self) -> UnixSeconds {
        UnixSeconds(self.since.load(Ordering::Relaxed))
    }

    /// Advances the round-robin counter that selects the next peer to ask for its checkpoint of this log.
    pub fn advance_peer_index(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    pub fn set_status(&self, status: LogStatus) {
        *self.status.lock() = status;
    }
}

/// The result of fetching the envelopes of recovered leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecoveredEnvelopeCounts {
    /// Envelopes that are stored.
    pub back: u64,
    /// Envelopes that no connected hub has.
    pub missing: u64,
}
