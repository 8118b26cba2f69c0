//! The recipients that a withdrawal is not sent to, because this hub has no full session with them.

use std::fmt;

use cresset_network::Receipt;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use super::{WithdrawalRecord, Withdrawals};
use crate::membership::{HubBlockReason, MembershipSnapshot};

/// Why a hub is sent no withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UndeliveredReason {
    /// This hub's operators have blocked it.
    Blocked,
    /// Officers have suspended it.
    Suspended,
    /// Officers have removed it.
    Removed,
    /// It has left the consortium.
    Left,
    /// Officers have suspended or removed this hub, so that no other listens to it.
    SenderSuspended,
}

impl UndeliveredReason {
    /// What it means for the withdrawal, and what to do.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Blocked => "blocked here, so only other hubs can pass the withdrawal on; call its operator",
            Self::Suspended => "suspended, and serves its copy until it is reinstated; call its operator",
            Self::Removed => "removed from the consortium, and never gets the withdrawal; call its operator",
            Self::Left => "has left, and had to destroy its copy unless under a legal hold; ask its operator",
            Self::SenderSuspended => "serves its copy for as long as this hub is suspended; call its operator",
        }
    }
}

/// A hub that was given an object, and is not sent its withdrawal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnnotifiedRecipient {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Why the withdrawal is not sent.
    pub reason: UndeliveredReason,
}

impl fmt::Display for UnnotifiedRecipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.country, self.domain, self.reason.advice())
    }
}

impl WithdrawalRecord {
    /// Why a hub is not sent this withdrawal; `None` if it is, or has reported that it knows it.
    pub fn undelivered_reason(
        &self,
        snapshot: &MembershipSnapshot,
        me: &HubId,
        hub: &HubEntry,
    ) -> Option<UndeliveredReason> {
        let receipt = self.reports.get(&hub.id).and_then(|report| report.receipt.as_ref());
        if receipt.is_some_and(|receipt| *receipt != Receipt::Unaware) {
            return None;
        }

        match (hub.status, snapshot.barred.get(&hub.id)) {
            (HubStatus::Removed, _) => Some(UndeliveredReason::Removed),
            (HubStatus::Left, _) => Some(UndeliveredReason::Left),
            (HubStatus::Active, None) if !snapshot.may_receive(me) => Some(UndeliveredReason::SenderSuspended),
            (HubStatus::Active, None) => None,
            (HubStatus::Active, Some(HubBlockReason::Blocked(_))) => Some(UndeliveredReason::Blocked),
            (HubStatus::Active | HubStatus::Suspended, _) => Some(UndeliveredReason::Suspended),
        }
    }
}

impl Withdrawals {
    /// The recipients of a withdrawn object that are not sent its withdrawal.
    pub fn list_unnotified_recipients(&self, uuid: &ObjectUuid) -> Result<Vec<UnnotifiedRecipient>, StoreError> {
        let Some(recall) = self.find_record(uuid)? else { return Ok(Vec::new()) };
        let snapshot = self.log.membership.snapshot();

        let mut recipients = Vec::new();
        for hub in snapshot.roster.hubs() {
            if let Some(reason) = recall.undelivered_reason(&snapshot, &self.log.me, hub)
                && recall.was_given_to(&hub.id)
            {
                recipients.push(UnnotifiedRecipient {
                    country: hub.country.to_string(),
                    domain: hub.domain.clone(),
                    reason,
                });
            }
        }
        Ok(recipients)
    }
}
