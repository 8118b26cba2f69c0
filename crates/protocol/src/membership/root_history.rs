//! The CA certificates that a roster chain carries once its root has been replaced.

use super::chain::RosterChain;
use super::root_handover::{CaCertificates, HandoverTerms};
use super::snapshot::VerifiedRoster;

impl RosterChain {
    /// The versions in force that replaced the root, oldest first.
    pub fn root_replacements(&self) -> Vec<(&VerifiedRoster, &HandoverTerms)> {
        // Version 0 has no predecessor, so nothing has verified a handover in it.
        let in_force = self.list_milestones_and_held().into_iter().filter(|(_, was_in_force)| *was_in_force);
        in_force.filter_map(|(roster, _)| Some((roster, &roster.extensions().root.as_ref()?.terms))).collect()
    }

    /// The root in force, with a certificate of the issuing CA under it. `None` if the chain has no handover.
    ///
    /// Conflicting rosters count as a source: a conflict can undo a replacement after the old certificates were overwritten.
    pub fn ca_certificates(&self) -> Option<&CaCertificates> {
        let pinned = self.effective().body().root_certificate;
        let rosters = self.list_milestones_and_held().into_iter();
        let handovers = rosters.filter_map(|(roster, _)| roster.extensions().root.as_ref());
        let mut known = handovers.flat_map(|handover| [&handover.terms.old, &handover.terms.new]);
        known.rfind(|certificates| certificates.root_digest() == pinned)
    }
}
