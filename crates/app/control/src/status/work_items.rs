//! Absent hubs and failing connectors, as items of the work queue.

use std::time::Duration;

use cresset_gateway::TargetStatus;
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;

use super::StatusService;
use super::types::PeerResponse;

/// A shorter absence is a restart of either hub, and no work.
const ABSENCE_GRACE_S: u64 = 30;
const VERSION_LIFETIME: Duration = Duration::from_secs(5);

/// The members that have been away for longer than a restart takes.
pub struct AbsentHubs(pub StatusService);

impl AbsentHubs {
    /// Each with the start of its absence.
    fn list_peers(&self) -> Vec<(PeerResponse, u64)> {
        let now = self.0.log.now().0;
        let is_lasting = |since: &u64| now.saturating_sub(self.0.started.0.max(*since)) >= ABSENCE_GRACE_S;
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

/// The hub's own retries get over a shorter outage, such as a restart of the other system.
const OUTAGE_GRACE_S: u64 = 300;

/// The connectors whose every attempt has failed for some minutes. A failing mail channel cannot say so itself.
pub struct FailingConnectors(pub StatusService);

impl FailingConnectors {
    /// Each with the time of its first failure.
    fn list_connectors(&self) -> Vec<(TargetStatus, u64)> {
        let now = self.0.log.now().0;
        let is_lasting = |since: &u64| now.saturating_sub(*since) >= OUTAGE_GRACE_S;
        let targets = self.0.targets.list_statuses().into_iter();
        targets.filter_map(|target| target.failing_since.filter(is_lasting).map(|since| (target, since))).collect()
    }
}

impl WorkSource for FailingConnectors {
    fn prefixes(&self) -> &'static [&'static str] {
        &["connection"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        // The backlog is left out, because it also counts objects that the reader may not see.
        let build_item = |(target, since): (TargetStatus, u64)| WorkItem {
            title: format!("The connection {} ({}) fails", target.name, target.kind),
            summary: "No attempt has succeeded".to_owned(),
            details: Vec::from_iter(target.error.as_ref().map(|error| error.message.clone())),
            path: "/connections".to_owned(),
            command: "cresset doctor".to_owned(),
            ..WorkItem::new(WorkKind::Connection, derive_id(&target), Tlp::Green, since)
        };
        Ok(self.list_connectors().into_iter().map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.list_connectors().iter().map(|(target, _)| derive_id(target)))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}

/// An id is part of an address, so a name with other than plain characters is written in hexadecimal.
fn derive_id(TargetStatus { kind, name, .. }: &TargetStatus) -> String {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return format!("connection-{kind}-{name}");
    }
    format!("connection-{kind}.{}", HEXLOWER.encode(name.as_bytes()))
}
