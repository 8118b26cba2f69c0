//! Proof to the officers that a hub has left the consortium (`protocol-spec/05-membership.md` section 18).

use super::proven_leaf::ProvenLeafError;
use super::roster::{HubEntry, HubStatus, ProvenLeaf};
use super::snapshot::VerifiedRoster;
use crate::ids::{HubId, UnixSeconds};
use crate::log::public::{DestructionStatus, PublicShare};
use crate::signing::SignatureVerifier;

/// The CLOSE leaf with which a hub ended its log.
pub type Departure = ProvenLeaf;

/// A departure that the hub's log proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedDeparture {
    /// Who has left.
    pub hub: HubId,
    /// The hub's declaration on whether it destroyed other hubs' data.
    pub destruction: DestructionStatus,
}

impl ProvenLeaf {
    /// Verifies that this is the final CLOSE leaf with which a current member left the consortium.
    pub fn departs(
        &self,
        roster: &VerifiedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedDeparture, ProvenLeafError> {
        let (hub, log) = roster.log(&self.log).ok_or(ProvenLeafError::NotAnActiveLog)?;
        if !hub.status.in_standing() || hub.current_log() != Some(log) {
            return Err(ProvenLeafError::NotAnActiveLog);
        }

        let opened = self.verify_and_decode(&roster.consortium(), log, |time| log.keys_at(time), verifier)?;
        match opened.share {
            PublicShare::Close(close) if opened.is_last => {
                let destruction = close.destruction.ok_or(ProvenLeafError::NoDeparture)?;
                Ok(CheckedDeparture { hub: hub.id, destruction })
            }
            _ => Err(ProvenLeafError::NoDeparture),
        }
    }
}

impl CheckedDeparture {
    /// Marks the hub as left and ends its log key period at `end`, so that the keys cannot sign after CLOSE. `end` is exclusive,
    /// and must be later than the log's last checkpoint.
    pub fn apply(&self, hub: &mut HubEntry, end: UnixSeconds) {
        hub.status = HubStatus::Left;
        hub.close_log_key_period(end);
    }
}
