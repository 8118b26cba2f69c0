//! Reports whether the hub can sign its log.

use std::fmt;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_provenance::log_writer::SigningFault;
use serde::{Deserialize, Serialize};

use super::LocalLog;
use super::status::LogStatus;
use crate::text::format_utc_time;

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
            let trouble = trouble.map(|trouble| format!("; {trouble}")).unwrap_or_default();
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
