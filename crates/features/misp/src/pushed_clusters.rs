//! Custom clusters that MISP servers have pushed, kept until the events that use them arrive.
//!
//! An in-memory cache suffices: before each push, a server asks which clusters the hub has and resends the others.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::AccountId;
use cresset_misp_events::CustomCluster;
use cresset_protocol::ids::ObjectUuid;
use parking_lot::Mutex;

/// Maximum JSON size of one organisation's clusters (a few thousand). The oldest are evicted first.
const ORGANISATION_BYTES_MAX: usize = 4 << 20;

/// Keyed by organisation, so that no organisation can insert a cluster into another's events.
#[derive(Default)]
pub(crate) struct PushedClusters(Mutex<HashMap<ObjectUuid, ClusterCache>>);

#[derive(Default)]
struct ClusterCache {
    by_tag: HashMap<String, (AccountId, Arc<CustomCluster>)>,
    /// Tags, oldest first.
    order: VecDeque<String>,
    bytes: usize,
}

impl PushedClusters {
    /// Caches a cluster. Returns `false` if this version or a newer one is already cached.
    pub(crate) fn insert_if_newer(&self, account: &Account, cluster: Arc<CustomCluster>) -> bool {
        let mut caches = self.0.lock();
        let cache = caches.entry(account.organisation.uuid).or_default();
        if cache.by_tag.get(&cluster.tag).is_some_and(|(_, known)| known.version >= cluster.version) {
            return false;
        }

        cache.remove(&cluster.tag);
        cache.bytes += cluster.bytes;
        cache.order.push_back(cluster.tag.clone());
        cache.by_tag.insert(cluster.tag.clone(), (account.id, cluster));

        while cache.bytes > ORGANISATION_BYTES_MAX
            && let Some(oldest) = cache.order.pop_front()
        {
            cache.bytes -= cache.by_tag.remove(&oldest).map_or(0, |(_, cluster)| cluster.bytes);
        }
        true
    }

    /// Drops a cluster, so that its server pushes it again.
    pub(crate) fn remove(&self, account: &Account, tag: &str) {
        if let Some(cache) = self.0.lock().get_mut(&account.organisation.uuid) {
            cache.remove(tag);
        }
    }

    /// Drops all clusters of an organisation. Its server pushes again those that it needs.
    pub(crate) fn remove_organisation(&self, organisation: &ObjectUuid) {
        self.0.lock().remove(organisation);
    }

    pub(crate) fn find_organisations_with_cluster(&self, accepts: impl Fn(&CustomCluster) -> bool) -> Vec<ObjectUuid> {
        let caches = self.0.lock();
        let holders = caches.iter().filter(|(_, cache)| cache.by_tag.values().any(|(_, cluster)| accepts(cluster)));
        holders.map(|(organisation, _)| *organisation).collect()
    }

    /// Looks up an organisation's cluster by tag, or by the UUID in a relation.
    pub(crate) fn get(&self, organisation: &ObjectUuid, name: &str) -> Option<Arc<CustomCluster>> {
        let caches = self.0.lock();
        let by_tag = &caches.get(organisation)?.by_tag;
        let found = match ObjectUuid::parse_hyphenated(name) {
            Ok(uuid) => by_tag.values().find(|(_, cluster)| cluster.uuid == uuid),
            Err(_) => by_tag.get(name),
        };
        Some(found?.1.clone())
    }

    /// The clusters that this account pushed. Nobody else may see them, because outside an event they have no marking.
    pub(crate) fn list_pushed_by(&self, account: &Account) -> Vec<Arc<CustomCluster>> {
        let caches = self.0.lock();
        let all = caches.get(&account.organisation.uuid).into_iter().flat_map(|cache| cache.by_tag.values());
        all.filter(|(sender, _)| *sender == account.id).map(|(_, cluster)| cluster.clone()).collect()
    }
}

impl ClusterCache {
    fn remove(&mut self, tag: &str) {
        if let Some((_, cluster)) = self.by_tag.remove(tag) {
            self.bytes -= cluster.bytes;
            self.order.retain(|other| other != tag);
        }
    }
}
