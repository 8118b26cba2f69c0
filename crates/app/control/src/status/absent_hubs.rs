//! Hubs that are not connected, as items of the work queue.

use std::time::Duration;

use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;

use super::StatusService;
use super::types::PeerResponse;

/// A shorter absence is a restart of either hub, and no work.
const GRACE_S: u64 = 30;
const VERSION_LIFETIME: Duration = Duration::from_secs(5);

/// The members that have been away for longer than a restart takes.
pub struct AbsentHubs(pub StatusService);

impl AbsentHubs {
    /// Each with the start of its absence.
    fn list_peers(&self) -> Vec<(PeerResponse, u64)> {
        let now = self.0.log.now().0;
        let is_lasting = |since: &u64| now.saturating_sub(self.0.started.0.max(*since)) >= GRACE_S;
        let peers = self.0.list_peers().peers.into_iter();
        peers.filter_map(|peer| peer.away_since.filter(is_lasting).map(|since| (peer, since))).collect()
    }
}

impl WorkSource for AbsentHubs {
    fn prefixes(&self) -> &'static [&'static str] {
        &["hub"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let build_item = |(peer, since): (PeerResponse, u64)| WorkItem {
            title: format!("{} {} is not connected", peer.country, peer.domain),
            summary: "If it lasts, call its duty contact".to_owned(),
            path: "/consortium".to_owned(),
            command: "cresset peer contacts".to_owned(),
            ..WorkItem::new(WorkKind::AbsentHub, format!("hub-{}", peer.domain), Tlp::Green, since)
        };
        Ok(self.list_peers().into_iter().map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.list_peers().into_iter().map(|(peer, _)| peer.hub))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}
