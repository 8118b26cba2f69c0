//! Whether this hub can sign its log, and whether it may release anything, to peers and partners alike. Withdrawals
//! never depend on the latter.

use std::fmt;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, WIRE_VERSION};
use cresset_provenance::log_writer::SigningFault;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::LocalLog;
use super::status::LogStatus;
use crate::state::journal::horizon::load_horizon;
use crate::text::format_utc_time;

/// The upgrade step that ends [`ReleaseHaltReason::OldWireVersion`].
pub const RAISE_WIRE_VERSION: &str =
    "bring every hub to 0.5.0 or later, then the officers run `cresset-pki roster next --wire-version 3`";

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
        let is_unchecked = !self.is_gate_open() && load_horizon(self.data_dir.fence_dir()).is_some();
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

impl SigningStatus {
    /// Whether something is broken. A log that is only `closed` waits for peers or people.
    pub fn has_failed(&self) -> bool {
        matches!(self, Self::Stopped(reason) if !reason.starts_with("closed"))
    }
}

impl fmt::Display for SigningStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Stopped(reason) = self { reason } else { "open" })
    }
}

/// Tells operators whether the hub is signing its log and, if not, why and what to do. Most stops prevent a fork:
/// two different signed histories of one log, as could follow from restoring an old disk or running two nodes with
/// the same keys. In the messages, a leaf is a log entry, and a head a signed state of the log.
pub fn current_signing_status(local: &LocalLog) -> SigningStatus {
    if let Some(leaving) = local.leaving.leave_decision() {
        let reason = format!("closed: this hub is leaving the consortium, or has left, by order of {}", leaving.order);
        return SigningStatus::Stopped(reason);
    }

    let writer = local.writer.status();
    let reason = match local.state.status() {
        LogStatus::PullingBack { held, of, trouble } => {
            let trouble = trouble.map_or_default(|trouble| format!("; {trouble}"));
            format!("closed: this disk was restored; {held} of {of} leaves are back from peers{trouble}")
        }
        LogStatus::Diverged { hub, size } => format!(
            "closed: {} holds another history of this log at size {size}; this log needs a new generation (see the recovery \
             guide)",
            format_hub_name(local, &hub)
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
            let waiting = match local.state.gate_approvals.pending_approval(local.now()) {
                Some(approval) => format!(" (user {} has confirmed: {})", approval.uid, approval.reason),
                None => String::new(),
            };
            format!(
                "closed: a head of size {size} may have been signed, and no hub that answers holds it; connect the others, or \
                 let two users say with `cresset hub gate open` that it was never released{waiting}"
            )
        }

        // No recovery is in progress, so the log writer's own state decides. Its gate opens once the start-up check
        // has found the log up to date.
        LogStatus::Writer if writer.halted => describe_halt(local).to_owned(),
        LogStatus::Writer if writer.gate_open => match local.writer.signing_fault() {
            Some(fault) => format!("failing: {}; {}", describe_signing_fault(fault), describe_remedy(local, fault)),
            None => return SigningStatus::Open,
        },
        LogStatus::Writer => match local.state.gate_approvals.pending_approval(local.now()) {
            Some(approval) => format!(
                "closed: user {} wants to open it ({}); a second user must say so with `cresset hub gate open`",
                approval.uid, approval.reason
            ),
            None => "closed: asking peers for the newest head of this log".to_owned(),
        },
    };

    SigningStatus::Stopped(reason)
}

const fn describe_signing_fault(fault: SigningFault) -> &'static str {
    match fault {
        SigningFault::NoKeys => "the token lacks the log keys that the roster lists for this time",
        SigningFault::Storage => "the newest checkpoint cannot be written to the fence or the database",
        _ => "the token has not signed the newest checkpoint",
    }
}

/// Says what ends a signing fault.
fn describe_remedy(local: &LocalLog, fault: SigningFault) -> String {
    let snapshot = local.membership.snapshot();
    let last_period = snapshot.roster.log(&local.id).and_then(|(_, log)| log.keys.last());
    match (fault, last_period) {
        (SigningFault::NoKeys, Some(period)) if period.from > local.now() => describe_wait_for_log_keys(period.from),
        _ => "the hub keeps trying".to_owned(),
    }
}

/// Advises a hub whose only log keys begin at `from`. No roster can move that time, but a new log need not wait for it.
pub fn describe_wait_for_log_keys(from: UnixSeconds) -> String {
    format!(
        "publishes and withdrawals wait for the log keys that begin at {}. To sign sooner, run `cresset hub next-generation --reason \
         planned -o FILE` on the running hub",
        format_utc_time(from.0)
    )
}

/// Says why the log writer has halted.
fn describe_halt(local: &LocalLog) -> &'static str {
    if matches!(local.store.logs.frozen_at(&local.id), Ok(Some(_))) {
        "halted: this log signed two histories; officers have to list its next generation (see the recovery guide)"
    } else {
        "halted: another process has changed the anti-rollback fence"
    }
}

/// A hub's domain, or its id if the roster does not list it.
fn format_hub_name(local: &LocalLog, hub: &HubId) -> String {
    match local.membership.snapshot().roster.hub(hub) {
        Some(entry) => entry.domain.clone(),
        None => hub.to_string(),
    }
}
