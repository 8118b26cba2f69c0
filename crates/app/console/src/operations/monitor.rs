//! The state of the other hubs and of outside systems.

use std::sync::Arc;

use cresset_control::contacts::Contacts;
use cresset_control::disk::Disk;
use cresset_control::status::Status;
use cresset_control::status::types::{PeerAnswer, PeerStatus, Session};
use cresset_feeds::BlockLists;
use cresset_gateway::{Direction, TargetStatus};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::log::LocalLog;
use cresset_hub::sync::evidence::LogStanding;
use cresset_protocol::ids::UnixSeconds;

use super::documents::block_on;
use super::health;
use super::status::{Check, Connection, Member, Verdict};

/// Reports locally known status, without network requests.
pub(crate) struct NodeMonitor {
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) log: Arc<LocalLog>,
    pub(super) status: Status,
    pub(super) disk: Disk,
    pub(super) contacts: Contacts,
    pub(super) block_lists: Arc<BlockLists>,
}

impl NodeMonitor {
    pub(crate) fn health(&self) -> Result<Vec<Check>, ServiceError> {
        let mut checks = health::of_hub(&self.log, &self.lifecycle, &self.disk, &self.status);
        checks.push(health::of_peers(&block_on(self.status.peers())?.peers));
        checks.extend(health::of_block_lists(&self.block_lists)?);
        checks.extend(self.connections().into_iter().filter_map(health::of_connection));
        Ok(checks)
    }

    /// Every hub of the roster, by country.
    pub(crate) fn members(&self) -> Result<Vec<Member>, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let logs = self.log.logs();
        let peers = block_on(self.status.peers())?.peers;
        let cards = self.contacts.contacts()?.hubs;
        let observations = logs.observations(&self.log.id)?;
        let own_head = logs.head(&self.log.id)?;
        let members = snapshot.roster.hubs().iter().map(|hub| {
            let peer = peers.iter().find(|peer| peer.domain == hub.domain);
            let (verdict, status) = peer.map_or((Verdict::Ok, "this hub"), status_of);
            let confirmation = observations.iter().find(|(by, seen)| *by == hub.id && seen.confirmed_by.is_some());
            let contacts = cards.iter().filter(|card| card.domain == hub.domain).flat_map(|card| &card.contacts);
            Member {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                is_local: hub.id == self.log.me,
                verdict,
                status: status.to_owned(),
                lag: peer.map_or(0, |peer| peer.lag),
                last_checkpoint: match peer {
                    Some(peer) => peer.head_time.map(UnixSeconds),
                    None => own_head.as_ref().map(|head| head.timestamp),
                },
                confirmed: confirmation.map(|(_, seen)| seen.heard),
                contacts: contacts.cloned().collect(),
            }
        });
        let mut members: Vec<Member> = members.collect();
        members.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(members)
    }

    pub(crate) fn connections(&self) -> Vec<Connection> {
        self.status.targets.all().into_iter().map(connection).collect()
    }
}

fn status_of(peer: &PeerAnswer) -> (Verdict, &str) {
    match (peer.standing, peer.connection, peer.log) {
        (_, _, Some(LogStanding::Frozen(_))) => (Verdict::Fault, "log forked"),
        (PeerStatus::Active, Session::Connected, Some(LogStanding::Stale)) => (Verdict::Warning, "log is stale"),
        (PeerStatus::Active, Session::Connected, _) => (Verdict::Ok, "connected"),
        (PeerStatus::Active, session, _) => (Verdict::Warning, session.name()),
        (status, ..) => (Verdict::Fault, status.name()),
    }
}

fn connection(target: TargetStatus) -> Connection {
    let TargetStatus { kind, name, direction, backlog, last_success, error, .. } = target;
    let direction = match direction {
        Direction::Push => "push",
        Direction::Pull => "pull",
        Direction::Both => "pull and push",
        Direction::Off => "off",
    };
    let (error, hint) = error.map_or((None, None), |problem| (Some(problem.message), problem.hint));
    let remedy = hint.unwrap_or_else(|| match kind.as_str() {
        "misp" | "feed" => format!("`cresset misp test {name}` checks the server and the key"),
        "transfer_in" | "transfer_out" => "`cresset transfer status` has the details".to_owned(),
        "taxii" => format!("`cresset taxii poll {name}` tries again"),
        _ => format!(
            "check the server, and its `{kind}` section with `cresset config check`; the hub retries and loses nothing"
        ),
    });
    let backlog = Some(backlog);
    let last_success = last_success.map(UnixSeconds);
    Connection { kind, name, direction, last_success, backlog, error, remedy }
}
