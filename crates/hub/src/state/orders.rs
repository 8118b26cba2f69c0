//! Operator actions that apply regardless of the roster: blocks, quarantines, the emergency stop, and leaving.

use std::fmt;

use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectUuid, TreeSize, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::text::{escape_untrusted, format_utc_time};

/// How many starts and ends of quarantines are remembered.
const QUARANTINE_TRANSITIONS_MAX: usize = 64;

/// What an operator must do after a restore without a current journal.
pub const UNCONFIRMED_RESTORE: &str = "account keys and releases wait for an operator, because the hub was restored \
    without a current journal. Withdrawals, rosters and suspensions come back from other hubs. Repeat every other \
    change since the backup that was made with `account`, `blocklist`, `connector csaf key`, `hub leave`, `match`, \
    `object legal-hold`, `peer`, `policy`, `roster crl`, `sharing`, `subject`, `transfer import-roster` or \
    `transfer key`, and to subscriptions. Then run `cresset sharing start --reason TEXT`";

/// Who took an operator action, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorDecision {
    /// The Unix user at the other end of the control socket.
    #[n(0)]
    pub uid: u32,
    /// The time of the action.
    #[n(1)]
    pub at: UnixSeconds,
    #[n(2)]
    pub reason: String,
}

/// A hub that is blocked until further notice.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorHubBlock {
    #[n(0)]
    pub hub: HubId,
    /// Who blocked the hub, when and why.
    #[n(1)]
    pub order: OperatorDecision,
}

/// An order to set aside what a hub has logged since a time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HubQuarantine {
    #[n(0)]
    pub hub: HubId,
    /// The time that the operator gave.
    #[n(1)]
    pub since: UnixSeconds,
    /// The size of each of the hub's logs before that time. A log that is not listed is set aside whole.
    #[n(2)]
    pub trusted: Vec<(LogId, TreeSize)>,
    /// Who ordered it, when and why.
    #[n(3)]
    pub order: OperatorDecision,
}

impl HubQuarantine {
    /// Whether a leaf in one of the hub's logs is set aside.
    pub fn covers(&self, log: &LogId, index: LeafIndex) -> bool {
        !is_within_sizes(&self.trusted, log, index)
    }
}

/// The start or the end of a quarantine, which polling clients must learn of.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct QuarantineTransition {
    /// Tells equal transitions in one second apart.
    #[n(0)]
    number: u64,
    #[n(1)]
    pub(crate) hub: HubId,
    /// See [`HubQuarantine::trusted`].
    #[n(2)]
    trusted: Vec<(LogId, TreeSize)>,
    #[n(3)]
    pub(crate) at: UnixSeconds,
}

impl QuarantineTransition {
    /// Its name in the table of returns from quarantine.
    pub(crate) fn row_name(&self) -> String {
        format!("{}/{}", self.at.0, self.number)
    }

    /// Whether a leaf in a log of `origin` was set aside or released.
    pub(crate) fn covers(&self, origin: &HubId, log: &LogId, index: LeafIndex) -> bool {
        self.hub == *origin && !is_within_sizes(&self.trusted, log, index)
    }
}

fn is_within_sizes(sizes: &[(LogId, TreeSize)], log: &LogId, index: LeafIndex) -> bool {
    sizes.iter().any(|(listed, size)| listed == log && index.0 < size.0)
}

/// All blocks, quarantines and the emergency stop, in one file so that it is replaced atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorRestrictions {
    #[n(0)]
    pub blocked: Vec<OperatorHubBlock>,
    /// The emergency stop, if releases are stopped.
    #[n(1)]
    pub releases: Option<OperatorDecision>,
    /// The quarantines. Absent if there are none, as in the files of releases up to 0.4.0.
    #[n(2)]
    pub quarantines: Option<Vec<HubQuarantine>>,
    /// The latest starts and ends, oldest first. An extension, which releases up to 0.4.0 ignore.
    #[n(1000)]
    pub(crate) quarantine_transitions: Option<Vec<QuarantineTransition>>,
    /// Since when accounts are refused, because a restore may have revived some. It ends with the emergency stop.
    #[n(1001)]
    pub unconfirmed_restore: Option<UnixSeconds>,
}

impl OperatorRestrictions {
    /// Replaces or, with `None`, ends the quarantine of a hub.
    pub(crate) fn set_quarantine(&mut self, hub: &HubId, quarantine: Option<HubQuarantine>, now: UnixSeconds) {
        let mut all = self.quarantines.take().unwrap_or_default();
        let old_sizes = all.iter().find(|other| other.hub == *hub).map(|old| old.trusted.clone());
        let new_sizes = quarantine.as_ref().map(|new| new.trusted.clone());
        if old_sizes != new_sizes {
            for trusted in old_sizes.into_iter().chain(new_sizes) {
                let transitions = self.quarantine_transitions.get_or_insert_default();
                let number = transitions.last().map_or(0, |last| last.number.saturating_add(1));
                transitions.push(QuarantineTransition { number, hub: *hub, trusted, at: now });
                if transitions.len() > QUARANTINE_TRANSITIONS_MAX {
                    transitions.remove(0);
                }
            }
        }

        all.retain(|other| other.hub != *hub);
        all.extend(quarantine);
        if !all.is_empty() {
            self.quarantines = Some(all);
        }
    }

    /// Blocks a hub, or replaces the order that blocks it.
    pub fn block(&mut self, hub: HubId, order: OperatorDecision) {
        match self.blocked.iter_mut().find(|earlier| earlier.hub == hub) {
            Some(earlier) => earlier.order = order,
            None => self.blocked.push(OperatorHubBlock { hub, order }),
        }
    }

    /// Returns whether the hub was blocked.
    pub fn unblock(&mut self, hub: &HubId) -> bool {
        let before = self.blocked.len();
        self.blocked.retain(|blocked| blocked.hub != *hub);
        self.blocked.len() < before
    }
}

/// The operators' request to leave the consortium.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LeaveDecision {
    /// By whom, when and why.
    #[n(0)]
    pub order: OperatorDecision,
    /// Objects under a legal hold, which are kept.
    #[n(1)]
    pub holds: Vec<LegalHold>,
}

/// Another hub's object that this hub is legally required to keep.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LegalHold {
    /// The object. The hold covers all its versions.
    #[n(0)]
    pub object: ObjectUuid,
    /// The ground, as the log states it.
    #[n(1)]
    pub ground: String,
}

impl fmt::Display for OperatorDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {} since {}: {}", self.uid, format_utc_time(self.at.0), escape_untrusted(&self.reason))
    }
}
