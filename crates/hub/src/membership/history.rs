//! The history that the rosters ask this hub to give, or allow it to receive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_crypto::Verifier;
use cresset_protocol::ids::{GroupId, HubId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::{ChainError, RosterChain};
use cresset_protocol::membership::roster::GroupDocument;
use cresset_protocol::membership::summary::RosterSummary;

use crate::state::data_dir::{DataDir, DataDirError};

/// A grant of history that is in force.
#[derive(Clone, Debug)]
pub(crate) struct HistoryRequest {
    /// The sharing group, or `None` for what went to the whole consortium.
    pub(crate) group: Option<GroupId>,
    /// The roster version that made the grant.
    pub(crate) version: RosterVersion,
    pub(crate) since: UnixSeconds,
    /// The hubs that were admitted, or all members of the group.
    pub(crate) hubs: BTreeSet<HubId>,
}

/// The grants in force. Those for founding members and new groups are left out, because nothing precedes them.
pub(super) fn collect_history_grants(
    chain: &RosterChain,
    groups: &BTreeMap<GroupId, GroupDocument>,
) -> Vec<HistoryRequest> {
    let mut requests = collect_member_history_grants(chain);

    // The latest grant for each sharing group.
    let current = chain.effective();
    let mut by_group = BTreeMap::new();
    for summary in list_versions_after_first_members(chain) {
        let version = summary.version;
        for group in summary.history_groups.iter().filter_map(|id| groups.get(id)) {
            let hubs = current.hubs().iter().filter(|hub| group.has_member(hub)).map(|hub| hub.id).collect();
            by_group
                .insert(group.id, HistoryRequest { group: Some(group.id), version, since: group.history_from, hubs });
        }
    }

    requests.extend(by_group.into_values());
    requests
}

/// Checks the latest grant of each group's history against its signed roster. The stored summaries are not signed, and only a quorum
/// may grant history.
pub(super) fn verify_group_grants(chain: &RosterChain, data_dir: &DataDir) -> Result<(), DataDirError> {
    let mut latest = BTreeMap::new();
    for summary in list_versions_after_first_members(chain) {
        latest.extend(summary.history_groups.iter().map(|group| (*group, (summary.version, summary.digest))));
    }

    for (group, (version, digest)) in latest {
        let roster = chain.load_roster(&digest, data_dir, &Verifier)?;
        if !roster.is_some_and(|roster| roster.extensions().history_groups.contains(&group)) {
            return Err(ChainError::Archive(version).into());
        }
    }
    Ok(())
}

/// The grants for new members. Hubs that joined in the same version, with history from the same date, share one.
fn collect_member_history_grants(chain: &RosterChain) -> Vec<HistoryRequest> {
    let current = chain.effective();

    let mut admitted = BTreeMap::<_, BTreeSet<HubId>>::new();
    for summary in list_versions_after_first_members(chain) {
        for grant in &current.extensions().history {
            if summary.key_changes.iter().any(|keys| keys.is_new_member && keys.hub == grant.hub) {
                admitted.entry((summary.version, grant.from)).or_default().insert(grant.hub);
            }
        }
    }

    admitted.into_iter().map(|((version, since), hubs)| HistoryRequest { group: None, version, since, hubs }).collect()
}

/// Each version that was in force and whose predecessor listed any hubs.
fn list_versions_after_first_members(chain: &RosterChain) -> impl Iterator<Item = Arc<RosterSummary>> {
    chain.list_summaries().into_iter().filter(|summary| summary.was_in_force && summary.follows_members)
}
