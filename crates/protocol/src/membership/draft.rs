//! The next version before it is signed: what it starts from, and whether it may follow.

use std::sync::Arc;

use super::chain::RosterChain;
use super::roster::{HubStatus, RosterBody};
use super::snapshot::VerifiedRoster;
use super::verify::RosterError;
use crate::codec;
use crate::ids::{RosterVersion, UnixSeconds};
use crate::limits::ROSTER_BYTES_MAX;

impl RosterChain {
    /// The successor of what is in force, with nothing changed yet and the old dates.
    ///
    /// While twins are unresolved it goes back to the version before them. Hubs that one of them took out are suspended until the officers
    /// have looked; hubs that only a twin lists are left out, and can be admitted again.
    pub fn draft(&self) -> RosterBody {
        let before = self.effective();
        let newest = self.newest();
        let mut body = before.body().clone();
        body.version = RosterVersion(self.current().version().0.saturating_add(1));
        body.consortium = Some(before.consortium());
        // Any two show that the version is disputed. The first is what officers and authorities have worked with.
        body.predecessors = newest.iter().take(2).map(|roster| roster.digest()).collect();
        body.predecessors.sort_unstable();
        if newest.len() > 1 {
            doubt_losses(&mut body, &newest);
            body.associates = self.associates();
        }
        body
    }

    /// Checks a body that nobody has signed yet as the successor of what is in force: what officers' tools do before they sign.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn check_unsigned(&self, body: &[u8], now: UnixSeconds) -> Result<RosterBody, RosterError> {
        let body: RosterBody = codec::decode(body, ROSTER_BYTES_MAX)?;
        let place = self.place(&body)?;
        let expected = RosterVersion(self.current().version().0.saturating_add(1));
        if place.version() != expected {
            return Err(RosterError::Version { expected, found: body.version });
        }
        place.check(&body, now)?;
        Ok(body)
    }
}

/// A removal may have been urgent, or what a thief wanted.
fn doubt_losses(body: &mut RosterBody, twins: &[Arc<VerifiedRoster>]) {
    for hub in body.hubs.iter_mut().filter(|hub| hub.status == HubStatus::Active) {
        if !twins.iter().all(|twin| twin.is_active(&hub.id)) {
            hub.status = HubStatus::Suspended;
        }
    }
}
