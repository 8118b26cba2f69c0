//! Why nothing is signed, in words for people.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use cresset_protocol::ids::{HubId, TreeSize, UnixSeconds};
use serde::Serialize;
use tokio::sync::Notify;

use super::LocalLog;
use crate::log::two_person::TwoPersonRule;

/// What keeps the own log from growing, apart from the writer's own gate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LogStatus {
    /// Nothing does.
    #[default]
    Writer,
    /// The disk was restored: leaves come back from peers.
    PullingBack {
        /// Leaves here.
        held: TreeSize,
        /// Leaves that the newest head seen has.
        of: TreeSize,
        /// Why the last attempt ended early.
        trouble: Option<String>,
    },
    /// A peer holds another history than this disk has signed.
    Diverged {
        /// Who.
        hub: HubId,
        /// Size of its head.
        size: TreeSize,
    },
    /// The fence names a head that neither the disk nor the peers that answered hold.
    Unaccounted {
        /// Its size.
        size: TreeSize,
    },
    /// Its next generation was asked for, which says where this one ends.
    Ending,
    /// The peers are connected to another node with this hub's keys.
    Elsewhere,
    /// Somebody signed with this hub's keys while this node ran.
    SecondNode {
        /// Size of the head that this node did not sign.
        size: TreeSize,
    },
}

/// Shared by the task that pulls the log back and whoever asks how it goes.
#[derive(Debug, Default)]
pub struct LogState {
    standing: Mutex<LogStatus>,
    /// Rings when a peer is ahead.
    pub(crate) behind: Notify,
    /// Rings when the peers are to be asked for their heads of this log.
    pub ask: Notify,
    /// Rings when envelopes of recovered leaves are to be fetched.
    pub envelopes: Notify,
    /// What the last look for them found.
    found: Mutex<Option<Envelopes>>,
    /// Who wants to open the gate by hand.
    pub operators: TwoPersonRule,
    /// Who wants this hub to agree to a roster without the old quorum.
    pub consenting: TwoPersonRule,
    /// Counts the peers that were asked one by one.
    turn: AtomicUsize,
    /// Since when nobody else may sign this log, in POSIX seconds.
    since: AtomicU64,
}

impl LogState {
    /// The standing now.
    pub fn standing(&self) -> LogStatus {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What the last look for envelopes of recovered leaves found.
    pub(crate) fn envelopes_found(&self) -> Option<Envelopes> {
        *self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes what was found.
    pub(crate) fn set_envelopes(&self, found: Envelopes) {
        *self.found.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
    }

    /// From now on nobody else may sign this log.
    pub fn begin(&self, now: UnixSeconds) {
        self.since.store(now.0, Ordering::Relaxed);
    }

    /// Since when.
    pub fn since(&self) -> UnixSeconds {
        UnixSeconds(self.since.load(Ordering::Relaxed))
    }

    /// Whose turn it is to be asked.
    pub fn take_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Notes a change.
    pub fn set(&self, standing: LogStatus) {
        *self.standing.lock().unwrap_or_else(PoisonError::into_inner) = standing;
    }
}

/// `open`, or why publishes wait and what to do.
pub fn words(local: &LocalLog) -> String {
    if let Some(leaving) = local.leaving.order() {
        return format!("closed: this hub is leaving the consortium, or has left, by order of {}", leaving.order);
    }
    let writer = local.writer.status();
    let domain = |hub: &HubId| {
        let roster = local.membership.snapshot().roster.clone();
        roster.hub(hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone())
    };
    match local.state.standing() {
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
            "closed: the next generation of this log was asked for, and begins once the officers list it".to_owned()
        }
        LogStatus::Elsewhere => {
            "closed: another node is connected with this hub's keys; this one goes on by itself when that is gone"
                .to_owned()
        }
        LogStatus::SecondNode { size } => format!(
            "closed: another node signed this log with the same keys (size {size}); stop one of them, then restart this one"
        ),
        LogStatus::Unaccounted { size } => {
            let waiting = local.state.operators.waiting(local.now());
            let waiting =
                waiting.map(|word| format!(" (user {} said so: {})", word.uid, word.reason)).unwrap_or_default();
            format!(
                "closed: a head of size {size} may have been signed, and no hub that answers holds it; connect the others, or \
                 let two users say with `cresset gate open` that it was never released{waiting}"
            )
        }
        LogStatus::Writer if writer.halted && matches!(local.store.frozen_at(&local.id), Ok(Some(_))) => {
            "halted: this log signed two histories; officers have to list its next generation (see the recovery guide)"
                .to_owned()
        }
        LogStatus::Writer if writer.halted => "halted: the fence was moved by another process".to_owned(),
        LogStatus::Writer if writer.gate_open => "open".to_owned(),
        LogStatus::Writer => match local.state.operators.waiting(local.now()) {
            Some(word) => format!(
                "closed: user {} wants to open it ({}); a second user must say so with `cresset gate open`",
                word.uid, word.reason
            ),
            None => "closed: asking peers for the newest head of this log".to_owned(),
        },
    }
}

/// What a pass over recovered leaves found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Envelopes {
    /// Envelopes that are here.
    pub back: u64,
    /// Envelopes that no connected hub has.
    pub missing: u64,
}
