//! The state of the other hubs and of outside systems.

use std::sync::Arc;

use cresset_control::contacts::ContactService;
use cresset_control::disk::StoreMaintenance;
use cresset_control::status::types::{PeerConnectionState, PeerResponse, PeerStatus};
use cresset_control::status::{StatusService, checks};
use cresset_feeds::BlockLists;
use cresset_gateway::TargetStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::sync::evidence::MirroredLogStatus;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::HubEntry;

use super::health;
use super::status::{HealthCheck, HealthLevel, MemberHubRow};

/// Reports locally known status, without network requests.
pub(crate) struct NodeMonitor {
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) log: Arc<LocalLog>,
    pub(super) status: StatusService,
    pub(super) disk: StoreMaintenance,
    pub(super) contacts: ContactService,
    pub(super) block_lists: Arc<BlockLists>,
}

impl NodeMonitor {
    pub(crate) fn run_health_checks(&self) -> Result<Vec<HealthCheck>, ServiceError> {
        let mut checks = health::run_core_health_checks(&self.lifecycle, &self.disk, &self.status);
        checks.extend(health::check_block_lists(&self.block_lists)?);
        checks.extend(self.list_connections().into_iter().filter_map(health::build_warning_for_failing_connection));
        Ok(checks)
    }

    /// Lists every hub in the roster (the consortium's member list), including this one, sorted by country. Each
    /// row tells an operator whether that hub is connected, whether it has confirmed this hub's log, and whom to
    /// call there.
    pub(crate) fn list_members(&self) -> Result<Vec<MemberHubRow>, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let logs = self.log.logs();
        let peers = self.status.list_peers().peers;
        let contact_cards = self.contacts.list_contacts()?.hubs;

        // A head, or checkpoint, is a signed state of a log. Load the heads of our log that other hubs have seen,
        // and our own latest.
        let observations = logs.observed_heads(&self.log.id)?;
        let own_head = logs.head(&self.log.id)?;

        let mut members = Vec::new();
        for hub in snapshot.roster.hubs() {
            // The only hub that is not among the peers is this one.
            let peer = peers.iter().find(|peer| peer.domain == hub.domain);
            let mut row = self.build_member_row(hub, peer);
            if peer.is_none() {
                row.last_checkpoint = own_head.as_ref().map(|head| head.timestamp);
            }

            // Whether that hub has confirmed this hub's own log.
            let confirmation = observations
                .iter()
                .find(|(observer, observation)| *observer == hub.id && observation.confirmed_by.is_some());
            row.confirmed = confirmation.map(|(_, observation)| observation.heard);

            // Add the people on duty there.
            let cards = contact_cards.iter().filter(|card| card.domain == hub.domain);
            row.contacts = cards.flat_map(|card| &card.contacts).cloned().collect();
            members.push(row);
        }

        members.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(members)
    }

    /// Builds a hub's row from the state of the connection to it. `peer` is `None` for this hub.
    fn build_member_row(&self, hub: &HubEntry, peer: Option<&PeerResponse>) -> MemberHubRow {
        let (verdict, status) = match peer {
            Some(peer) => classify_peer_health(peer),
            None => (HealthLevel::Ok, "this hub"),
        };

        MemberHubRow {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            is_local: hub.id == self.log.me,
            verdict,
            status: status.to_owned(),
            away_since: peer.and_then(|peer| peer.away_since),
            cause: peer.and_then(checks::describe_connection_problem),
            lag: peer.map_or(0, |peer| peer.lag),
            last_checkpoint: peer.and_then(|peer| peer.head_time).map(UnixSeconds),
            confirmed: None,
            contacts: Vec::new(),
        }
    }

    pub(crate) fn list_connections(&self) -> Vec<TargetStatus> {
        self.status.targets.list_statuses()
    }
}

fn classify_peer_health(peer: &PeerResponse) -> (HealthLevel, &str) {
    match (peer.standing, peer.connection, peer.log) {
        (_, _, Some(MirroredLogStatus::Frozen(_))) => (HealthLevel::Fault, "log forked"),
        _ if peer.quarantined_since.is_some() => (HealthLevel::Fault, "in quarantine"),
        (PeerStatus::Active, PeerConnectionState::Connected, Some(MirroredLogStatus::Stale)) => {
            (HealthLevel::Warning, "log is stale")
        }
        (PeerStatus::Active, PeerConnectionState::Connected, _) => (HealthLevel::Ok, "connected"),
        (PeerStatus::Active, session, _) => (HealthLevel::Warning, session.name()),
        (status, ..) => (HealthLevel::Fault, status.name()),
    }
}
