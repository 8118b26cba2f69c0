//! Whether this hub may release anything, to peers and partners alike. Withdrawals never depend on it.

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::membership::roster::{HubStatus, WIRE_VERSION};
use thiserror::Error;

use super::LocalLog;
use crate::state::journal::horizon::load_horizon;

/// Why this hub must not release anything.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReleaseHaltReason {
    /// The emergency stop, with who ordered it and why.
    #[error("releases are stopped")]
    Stopped(String),
    /// Its operators have ordered it to leave.
    #[error("this hub is leaving the consortium")]
    Leaving,
    /// It was removed, or has left.
    #[error("this hub is no longer a member of the consortium")]
    NotMember,
    /// The roster lists it as suspended.
    #[error("this hub is suspended by the quorum of officers")]
    SuspendedByQuorum,
    /// Suspended by one officer or by conflicting rosters. The text says which.
    #[error("this hub is {0}")]
    SuspendedTemporarily(String),
    /// Operators have moved this hub to another chain of rosters.
    #[error("too few hubs have confirmed the chain of rosters to which this hub was switched")]
    SwitchUnconfirmed,
    /// Hubs under such a roster may be unable to read what this program writes.
    #[error("the roster states wire version {0}, and new releases wait for version {WIRE_VERSION}")]
    OldWireVersion(u16),
}

/// The upgrade step that ends [`ReleaseHaltReason::OldWireVersion`].
pub const RAISE_WIRE_VERSION: &str =
    "bring every hub to 0.5.0 or later, then the officers run `cresset-pki roster next --wire-version 3`";

impl Diagnostic for ReleaseHaltReason {
    fn problem(&self) -> Problem {
        match self {
            Self::Stopped(order) => Problem::hinted(
                format!("{self} by {order}"),
                "nothing was released; `cresset sharing start` ends it, then publish again",
            ),
            Self::SuspendedByQuorum | Self::SuspendedTemporarily(_) => {
                Problem::hinted(self, "nothing was released; publish again when the officers have reinstated it")
            }
            Self::SwitchUnconfirmed => Problem::hinted(
                self,
                "nothing was released; publish again once `cresset peer list` shows more than half of the hubs as connected",
            ),
            Self::OldWireVersion(_) => Problem::hinted(self, format!("nothing was released; {RAISE_WIRE_VERSION}")),
            Self::Leaving | Self::NotMember => Problem::new(self),
        }
    }
}

impl LocalLog {
    /// Whether a restore may have revived an account or lifted a quarantine. Only the log, once it is back from the
    /// peers, shows that a restored journal is current; if it is not, an operator must confirm.
    pub fn is_restore_unconfirmed(&self) -> bool {
        let is_unchecked = !self.writer.status().gate_open && load_horizon(self.data_dir.fence_dir()).is_some();
        is_unchecked || self.membership.snapshot().is_restore_unconfirmed
    }

    /// Whether content may leave this hub now.
    pub fn check_release_allowed(&self) -> Result<(), ReleaseHaltReason> {
        let snapshot = self.membership.snapshot();
        if let Some(order) = &snapshot.stopped {
            return Err(ReleaseHaltReason::Stopped(order.to_string()));
        }
        if self.membership.is_switch_unconfirmed() {
            return Err(ReleaseHaltReason::SwitchUnconfirmed);
        }
        if self.leaving.is_requested() {
            return Err(ReleaseHaltReason::Leaving);
        }
        match (snapshot.roster.hub(&self.me).map(|hub| hub.status), snapshot.barred.get(&self.me)) {
            (Some(HubStatus::Active), None) => Ok(()),
            (Some(HubStatus::Active), Some(block)) => Err(ReleaseHaltReason::SuspendedTemporarily(block.to_string())),
            (Some(HubStatus::Suspended), _) => Err(ReleaseHaltReason::SuspendedByQuorum),
            _ => Err(ReleaseHaltReason::NotMember),
        }
    }

    /// Whether a release may be logged now. A temporary suspension allows logging, and only delays delivery.
    pub(crate) fn check_may_log_release(&self) -> Result<(), ReleaseHaltReason> {
        match self.check_release_allowed() {
            Ok(()) | Err(ReleaseHaltReason::SuspendedTemporarily(_)) => self.check_wire_version(),
            halted => halted,
        }
    }

    /// Whether the roster allows the form in which new releases are written. Logged ones do not depend on it.
    pub fn check_wire_version(&self) -> Result<(), ReleaseHaltReason> {
        let in_force = self.membership.snapshot().roster.body().versions.min;
        if in_force < WIRE_VERSION {
            return Err(ReleaseHaltReason::OldWireVersion(in_force));
        }
        Ok(())
    }

    /// Whether releases that are logged already may be delivered now. A leaving hub still hands over the end of its log.
    pub(crate) fn may_deliver(&self) -> bool {
        matches!(self.check_release_allowed(), Ok(()) | Err(ReleaseHaltReason::Leaving))
    }
}
