//! Questions about the whole past of a chain. The answers are the same for a complete and for an abridged one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::RosterChain;
use crate::ids::{HubId, RosterDigest, RosterVersion};
use crate::membership::snapshot::VerifiedRoster;
use crate::membership::summary::{KeyListing, RosterSummary, has_other_authority};

impl RosterChain {
    /// A summary of every roster from version 0 on, archived ones included, in the order of [`RosterChain::iter`].
    pub fn list_summaries(&self) -> Vec<Arc<RosterSummary>> {
        let mut summaries = vec![Arc::new(RosterSummary::new(&self.founding, None, true))];
        summaries.extend(self.archived.summaries.iter().cloned());

        let in_force = BTreeSet::from_iter(self.in_force().into_iter().map(|roster| roster.digest()));
        let last_summarised = self.last_archived_version().unwrap_or(RosterVersion(0));
        for roster in self.iter().filter(|roster| roster.version() > last_summarised) {
            let before = self.before(roster).map(Arc::as_ref);
            summaries.push(Arc::new(RosterSummary::new(roster, before, in_force.contains(&roster.digest()))));
        }
        summaries
    }

    /// Every admission of a hub and every change of its long-term keys that has been in force, oldest first.
    pub fn list_key_history(&self) -> Vec<KeyListing> {
        let mut listings = Vec::new();
        for summary in self.list_summaries().iter().filter(|summary| summary.was_in_force) {
            for keys in &summary.key_changes {
                listings.push(KeyListing { version: summary.version, issued: summary.issued, keys: keys.clone() });
            }
        }
        listings
    }

    /// The part of [`RosterChain::list_key_history`] that concerns one hub.
    pub fn list_hub_key_history(&self, hub: &HubId) -> Vec<KeyListing> {
        let mut listings = self.list_key_history();
        listings.retain(|listing| listing.keys.hub == *hub);
        listings
    }

    /// Whether the chain has this roster, in memory or in its archive.
    pub fn contains(&self, digest: &RosterDigest) -> bool {
        self.by_digest(digest).is_some() || self.find_archived(digest).is_some()
    }

    /// A roster with the officers who had to sign `version`.
    pub fn find_signers(&self, version: RosterVersion) -> &Arc<VerifiedRoster> {
        let held = self.in_force().into_iter().skip(1).rfind(|roster| roster.version() < version);
        held.or_else(|| self.archived.find_last_milestone_before(version)).unwrap_or(&self.founding)
    }

    /// Whether the version in force has changed the officers or the root. Until a successor makes it final, the replaced
    /// keys can undo it by signing a conflicting roster.
    pub fn has_unconfirmed_authority(&self) -> bool {
        let roster = self.effective();
        self.before(&roster).is_some_and(|before| has_other_authority(before, &roster))
    }

    /// A roster with the same officers as the one with this digest.
    pub(in crate::membership) fn find_officers_of(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        if let Some(roster) = self.by_digest(digest).or_else(|| self.archived.find_milestone(digest)) {
            return Some(roster);
        }
        Some(self.find_signers(self.find_archived(digest)?.version))
    }

    /// Whether the roster with this digest lists a hub, with any status.
    pub(in crate::membership) fn is_hub_listed_in(&self, digest: &RosterDigest, hub: &HubId) -> bool {
        if let Some(roster) = self.by_digest(digest) {
            return roster.hub(hub).is_some();
        }

        // No hub ever leaves the list, so it suffices that this roster or one in force before it has admitted the hub.
        let Some(named) = self.find_archived(digest) else { return false };
        self.archived.summaries.iter().any(|summary| {
            let counts = summary.digest == *digest || (summary.was_in_force && summary.version < named.version);
            counts && summary.key_changes.iter().any(|keys| keys.hub == *hub)
        })
    }
}
