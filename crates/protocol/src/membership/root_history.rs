//! The CA certificates that a roster chain carries once its root has been replaced.

use super::chain::RosterChain;
use super::root_handover::{CaCertificates, HandoverTerms};
use super::snapshot::VerifiedRoster;

impl RosterChain {
    /// The versions in force that replaced the root, oldest first.
    pub fn root_replacements(&self) -> Vec<(&VerifiedRoster, &HandoverTerms)> {
        // Version 0 has no predecessor, so nothing has verified a handover in it.
        let later = self.in_force().into_iter().skip(1);
        later.filter_map(|roster| Some((&**roster, &roster.extensions().root.as_ref()?.terms))).collect()
    }

    /// The root in force, with a certificate of the issuing CA under it. `None` if the chain has no handover.
    ///
    /// Conflicting rosters count as a source: a conflict can undo a replacement after the old certificates were overwritten.
    pub fn ca_certificates(&self) -> Option<&CaCertificates> {
        let pinned = self.effective().body().root_certificate;
        let handovers = self.iter().skip(1).filter_map(|roster| roster.extensions().root.as_ref());
        let known = handovers.flat_map(|handover| [&handover.terms.old, &handover.terms.new]);
        known.filter(|certificates| certificates.root_digest() == pinned).last()
    }
}
