//! The status of the local log, and why it is not signing.

use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cresset_protocol::ids::{HubId, TreeSize, UnixSeconds};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::LocalLog;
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
    Unaccounted {
        /// Its size.
        size: TreeSize,
    },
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
    standing: Mutex<LogStatus>,
    /// Notified when a peer is ahead.
    pub(crate) behind: Notify,
    /// Notified when peers should be asked for their tree heads of this log.
    pub ask: Notify,
    /// Notified when envelopes of recovered leaves should be fetched.
    pub envelopes: Notify,
    /// The result of the last such fetch.
    pub(crate) found: Mutex<Option<RecoveredEnvelopeCounts>>,
    /// A pending approval to override the start-up check.
    pub operators: TwoPersonRule,
    /// A pending approval of a roster that lacks the old quorum.
    pub consenting: TwoPersonRule,
    turn: AtomicUsize,
    /// Since when only this node may sign the log, in POSIX seconds.
    since: AtomicU64,
}

impl LogState {
    /// The current status.
    pub fn standing(&self) -> LogStatus {
        self.standing.lock().clone()
    }

    /// From `now` on, a signature by another node is an alarm.
    pub fn begin(&self, now: UnixSeconds) {
        self.since.store(now.0, Ordering::Relaxed);
    }

    /// The time since which only this node may sign the log.
    pub fn since(&self) -> UnixSeconds {
        UnixSeconds(self.since.load(Ordering::Relaxed))
    }

    /// Advances the round-robin counter that selects the next peer to ask for its checkpoint of this log.
    pub fn take_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Sets the status.
    pub fn set(&self, standing: LogStatus) {
        *self.standing.lock() = standing;
    }
}

/// Whether the local log is being signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SigningStatus {
    /// Signing works normally.
    Open,
    /// Why publishes wait, and what to do.
    #[serde(untagged)]
    Stopped(String),
}

impl fmt::Display for SigningStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Stopped(reason) = self { reason } else { "open" })
    }
}

/// Whether the hub is currently signing checkpoints of its log and, if not, why.
pub fn signing(local: &LocalLog) -> SigningStatus {
    if let Some(leaving) = local.leaving.order() {
        let reason = format!("closed: this hub is leaving the consortium, or has left, by order of {}", leaving.order);
        return SigningStatus::Stopped(reason);
    }
    let writer = local.writer.status();
    let domain = |hub: &HubId| {
        let roster = local.membership.snapshot().roster.clone();
        roster.hub(hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone())
    };
    SigningStatus::Stopped(match local.state.standing() {
        LogStatus::PullingBack { held, of, trouble } => {
            let trouble = trouble.map(|trouble| format!("; {trouble}")).unwrap_or_default();
            format!("closed: this disk was restored; {held} of {of} leaves are back from peers{trouble}")
        }
        LogStatus::Diverged { hub, size } => format!(
            "closed: {} holds another history of this log at size {size}; this log needs a new generation (see the recovery \
             guide)",
            domain(&hub)
        ),
        LogStatus::Ending => {
            "closed: the next generation of this log was requested, and begins once the officers list it".to_owned()
        }
        LogStatus::Elsewhere => {
            "closed: another node is connected with this hub's keys; this node resumes when the other one stops"
                .to_owned()
        }
        LogStatus::SecondNode { size } => format!(
            "closed: another node signed this log with the same keys (size {size}); stop one of them, then restart this one"
        ),
        LogStatus::Unaccounted { size } => {
            let waiting = local.state.operators.waiting(local.now());
            let waiting =
                waiting.map(|word| format!(" (user {} has confirmed: {})", word.uid, word.reason)).unwrap_or_default();
            format!(
                "closed: a head of size {size} may have been signed, and no hub that answers holds it; connect the others, or \
                 let two users say with `cresset gate open` that it was never released{waiting}"
            )
        }
        LogStatus::Writer if writer.halted && matches!(local.store.logs.frozen_at(&local.id), Ok(Some(_))) => {
            "halted: this log signed two histories; officers have to list its next generation (see the recovery guide)"
                .to_owned()
        }
        LogStatus::Writer if writer.halted => "halted: another process has changed the anti-rollback fence".to_owned(),
        LogStatus::Writer if writer.gate_open => return SigningStatus::Open,
        LogStatus::Writer => match local.state.operators.waiting(local.now()) {
            Some(word) => format!(
                "closed: user {} wants to open it ({}); a second user must say so with `cresset gate open`",
                word.uid, word.reason
            ),
            None => "closed: asking peers for the newest head of this log".to_owned(),
        },
    })
}

/// The result of fetching the envelopes of recovered leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecoveredEnvelopeCounts {
    /// Envelopes that are stored.
    pub back: u64,
    /// Envelopes that no connected hub has.
    pub missing: u64,
}
