//! Drafting and validating the next roster version before it is signed.

use super::chain::RosterChain;
use super::roster::{HubStatus, RosterBody};
use super::verify::RosterError;
use crate::codec;
use crate::diagnostic::ensure;
use crate::ids::{RosterVersion, UnixSeconds};
use crate::limits::ROSTER_BYTES_MAX;

impl RosterChain {
    /// Drafts the next version as a copy of the effective roster, including its dates.
    ///
    /// During a conflict, the draft starts from the version before it. Hubs that a conflicting roster deactivated are suspended for
    /// the officers to review. Hubs that only a conflicting roster lists are omitted, and can be admitted again.
    pub fn draft(&self) -> RosterBody {
        let before = self.effective();
        let newest = self.newest();
        let mut body = before.body().clone();
        body.version = RosterVersion(self.current().version().0.saturating_add(1));
        body.consortium = Some(before.consortium());

        // Any two rosters prove the conflict. Include the first, because officers and CAs have already used it.
        body.predecessors = newest.iter().take(2).map(|roster| roster.digest()).collect();
        body.predecessors.sort_unstable();

        if newest.len() > 1 {
            // Suspend instead of removing, because the conflicting roster may be either genuine or malicious.
            let disputed = self.taken_out_by_twins();
            for hub in body.hubs.iter_mut().filter(|hub| disputed.contains(&hub.id)) {
                hub.status = HubStatus::Suspended;
            }
            body.associates = self.associates();
        }

        body
    }

    /// Validates an unsigned roster as the next version. Officers' tools call this before signing.
    pub fn check_unsigned(&self, body: &[u8], now: UnixSeconds) -> Result<RosterBody, RosterError> {
        let body: RosterBody = codec::decode(body, ROSTER_BYTES_MAX)?;
        let position = self.find_position(&body)?;
        let expected = RosterVersion(self.current().version().0.saturating_add(1));
        ensure(position.version() == expected, RosterError::Version { expected, found: body.version })?;

        position.check_content(&body, now)?;
        Ok(body)
    }
}
