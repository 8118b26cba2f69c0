//! What an abridged chain keeps in memory of the versions in its archive.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ids::{RosterDigest, RosterVersion};
use crate::membership::snapshot::VerifiedRoster;
use crate::membership::summary::RosterSummary;

/// What a chain keeps of its archived versions. Empty for a complete chain.
#[derive(Clone, Debug, Default)]
pub(super) struct ArchivedVersions {
    /// From version 1 up to and including the base.
    pub(super) summaries: Vec<Arc<RosterSummary>>,
    pub(super) milestones: Vec<Milestone>,
}

/// An archived roster that is needed to verify later ones.
#[derive(Clone, Debug)]
pub(super) struct Milestone {
    pub(super) roster: Arc<VerifiedRoster>,
    pub(super) was_in_force: bool,
}

impl ArchivedVersions {
    pub(super) fn find_milestone(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        self.milestones.iter().map(|milestone| &milestone.roster).find(|roster| roster.digest() == *digest)
    }

    /// The last milestone in force before `version`.
    pub(super) fn find_last_milestone_before(&self, version: RosterVersion) -> Option<&Arc<VerifiedRoster>> {
        let in_force = self.milestones.iter().filter(|milestone| milestone.was_in_force);
        in_force.map(|milestone| &milestone.roster).rfind(|roster| roster.version() < version)
    }

    pub(super) fn list_needed_milestones(&self) -> Vec<Arc<RosterSummary>> {
        let mut needed = BTreeSet::new();
        let mut last_in_force = None;
        for summary in &self.summaries {
            if summary.changes_authority || summary.is_rescue {
                needed.insert(summary.digest);
            }

            // The hubs' consents to a rescue are verified with the log keys of the version before it.
            if summary.is_rescue {
                needed.extend(last_in_force);
            }
            if summary.was_in_force {
                last_in_force = Some(summary.digest);
            }
        }
        self.summaries.iter().filter(|summary| needed.contains(&summary.digest)).cloned().collect()
    }
}
