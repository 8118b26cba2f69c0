//! The history that the rosters ask this hub to give, or allow it to receive.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{GroupId, HubId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::GroupDocument;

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
pub(super) fn requests(chain: &RosterChain, groups: &BTreeMap<GroupId, GroupDocument>) -> Vec<HistoryRequest> {
    let current = chain.effective();
    let rosters = chain.in_force();
    let mut admitted = BTreeMap::<_, BTreeSet<HubId>>::new();
    let mut of_groups = BTreeMap::new();
    for (before, roster) in rosters.iter().zip(rosters.iter().skip(1)).filter(|(before, _)| !before.hubs().is_empty()) {
        let version = roster.version();
        for grant in &current.extensions().history {
            if before.hub(&grant.hub).is_none() && roster.hub(&grant.hub).is_some() {
                admitted.entry((version, grant.from)).or_default().insert(grant.hub);
            }
        }
        let named = roster.extensions().history_groups.iter().filter(|id| before.group(id).is_some());
        for group in named.filter_map(|id| groups.get(id)) {
            let hubs = current.hubs().iter().filter(|hub| group.has_member(hub)).map(|hub| hub.id).collect();
            of_groups
                .insert(group.id, HistoryRequest { group: Some(group.id), version, since: group.history_from, hubs });
        }
    }
    let general =
        admitted.into_iter().map(|((version, since), hubs)| HistoryRequest { group: None, version, since, hubs });
    general.chain(of_groups.into_values()).collect()
}
