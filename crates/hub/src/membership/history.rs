//! The history that the rosters ask this hub to give, or allow it to receive.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{GroupId, HubId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::VerifiedRoster;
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
pub(super) fn collect_history_grants(
    chain: &RosterChain,
    groups: &BTreeMap<GroupId, GroupDocument>,
) -> Vec<HistoryRequest> {
    let mut requests = collect_member_history_grants(chain);
    requests.extend(collect_group_history_grants(chain, groups).into_values());
    requests
}

/// The grants for new members. Hubs that joined in the same version, with history from the same date, share one.
fn collect_member_history_grants(chain: &RosterChain) -> Vec<HistoryRequest> {
    let current = chain.effective();

    let mut admitted = BTreeMap::<_, BTreeSet<HubId>>::new();
    for (previous, roster) in list_roster_transitions(chain) {
        for grant in &current.extensions().history {
            if previous.hub(&grant.hub).is_none() && roster.hub(&grant.hub).is_some() {
                admitted.entry((roster.version(), grant.from)).or_default().insert(grant.hub);
            }
        }
    }

    admitted.into_iter().map(|((version, since), hubs)| HistoryRequest { group: None, version, since, hubs }).collect()
}

/// The latest grant for each sharing group.
fn collect_group_history_grants(
    chain: &RosterChain,
    groups: &BTreeMap<GroupId, GroupDocument>,
) -> BTreeMap<GroupId, HistoryRequest> {
    let current = chain.effective();

    let mut requests = BTreeMap::new();
    for (previous, roster) in list_roster_transitions(chain) {
        let version = roster.version();
        let named = roster.extensions().history_groups.iter().filter(|id| previous.group(id).is_some());
        for group in named.filter_map(|id| groups.get(id)) {
            let hubs = current.hubs().iter().filter(|hub| group.has_member(hub)).map(|hub| hub.id).collect();
            let request = HistoryRequest { group: Some(group.id), version, since: group.history_from, hubs };
            requests.insert(group.id, request);
        }
    }
    requests
}

/// Each roster that was in force and listed any hubs, with its successor.
fn list_roster_transitions(chain: &RosterChain) -> Vec<(&VerifiedRoster, &VerifiedRoster)> {
    let rosters: Vec<&VerifiedRoster> = chain.in_force().into_iter().map(|roster| &**roster).collect();
    let pairs = rosters.iter().copied().zip(rosters.iter().copied().skip(1));
    pairs.filter(|(previous, _)| !previous.hubs().is_empty()).collect()
}
