//! The state of the other hubs and of outside systems.

use std::sync::Arc;

use cresset_console::operations::{Check, Connection, Contact, Member, Monitor, Verdict};
use cresset_csaf::CsafGateway;
use cresset_gateway::TargetStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::log::LocalLog;
use cresset_misp::MispGateway;
use cresset_protocol::ids::UnixSeconds;
use cresset_taxii::TaxiiGateway;

use super::documents::block_on;
use super::health;
use crate::control::contacts::Contacts;
use crate::control::disk::Disk;
use crate::control::status::{PeerAnswer, Status};

pub(super) struct NodeMonitor {
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) log: Arc<LocalLog>,
    pub(super) status: Status,
    pub(super) disk: Disk,
    pub(super) contacts: Contacts,
    pub(super) misp: Arc<MispGateway>,
    pub(super) taxii: Arc<TaxiiGateway>,
    pub(super) csaf: Arc<CsafGateway>,
}

impl Monitor for NodeMonitor {
    fn health(&self) -> Result<Vec<Check>, ServiceError> {
        let mut checks = health::of_hub(&self.log, &self.lifecycle, &self.disk, &self.status);
        checks.push(health::of_peers(&block_on(self.status.peers())?.peers));
        checks.extend(self.connections()?.into_iter().filter_map(health::of_connection));
        Ok(checks)
    }

    fn members(&self) -> Result<Vec<Member>, ServiceError> {
        let (snapshot, store) = (self.log.membership.snapshot(), &self.log.store);
        let (peers, cards) = (block_on(self.status.peers())?.peers, self.contacts.contacts()?.hubs);
        let (observations, own_head) = (store.observations(&self.log.id)?, store.head(&self.log.id)?);
        let members = snapshot.roster.hubs().iter().map(|hub| {
            let peer = peers.iter().find(|peer| peer.domain == hub.domain);
            let (verdict, status) = peer.map_or((Verdict::Ok, "this hub"), status_of);
            let confirmation = observations.iter().find(|(by, seen)| *by == hub.id && seen.confirmed_by.is_some());
            let contacts = cards.iter().filter(|card| card.domain == hub.domain).flat_map(|card| &card.contacts);
            let contacts = contacts.map(|contact| Contact {
                name: contact.name.clone(),
                hours: contact.hours.clone(),
                addresses: contact.phones.iter().chain(&contact.emails).cloned().collect(),
            });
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
                contacts: contacts.collect(),
            }
        });
        let mut members: Vec<Member> = members.collect();
        members.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(members)
    }

    fn connections(&self) -> Result<Vec<Connection>, ServiceError> {
        let mut connections = Vec::new();
        for server in self.misp.connectors().list() {
            let last = self.misp.connectors().find(&server.name)?.last_run();
            connections.push(Connection {
                kind: "misp".to_owned(),
                direction: match (server.pull, server.push) {
                    (true, true) => "pull and push",
                    (true, false) => "pull",
                    (false, true) => "push",
                    (false, false) => "off",
                },
                last_success: last.as_ref().filter(|run| run.error.is_none()).map(|run| UnixSeconds(run.finished)),
                backlog: None,
                remedy: last
                    .as_ref()
                    .and_then(|run| run.hint.clone())
                    .unwrap_or_else(|| format!("`cresset misp test {}` checks the server and the key", server.name)),
                error: last.and_then(|run| run.error),
                name: server.name,
            });
        }
        for poller in self.taxii.pollers() {
            let source = poller.status()?;
            connections.push(Connection {
                kind: "taxii".to_owned(),
                direction: "pull",
                last_success: source.state.polled.filter(|_| source.state.error.is_none()).map(UnixSeconds),
                backlog: None,
                error: source.state.error,
                remedy: format!("`cresset taxii poll {}` tries again", source.name),
                name: source.name,
            });
        }
        connections.extend(self.csaf.sources().into_iter().map(|source| connection(source, "pull")));
        connections.extend(self.status.targets.all().into_iter().map(|target| connection(target, "push")));
        Ok(connections)
    }
}

fn status_of(peer: &PeerAnswer) -> (Verdict, &str) {
    match (peer.standing.as_str(), peer.connection.as_str()) {
        _ if peer.log.starts_with("frozen") => (Verdict::Fault, "log forked"),
        ("active", "connected") if peer.log == "stale" => (Verdict::Warning, "log is stale"),
        ("active", "connected") => (Verdict::Ok, "connected"),
        ("active", connection) => (Verdict::Warning, connection),
        (status, _) => (Verdict::Fault, status),
    }
}

fn connection(target: TargetStatus, direction: &'static str) -> Connection {
    let TargetStatus { kind, name, backlog, last_success, error } = target;
    let (error, hint) = match error.as_deref().and_then(|error| error.split_once("\nhint: ")) {
        Some((cause, hint)) => (Some(cause.to_owned()), Some(hint.to_owned())),
        None => (error, None),
    };
    let remedy = hint.unwrap_or_else(|| {
        format!(
            "check the server, and its `{kind}` section with `cresset config check`; the hub retries and loses nothing"
        )
    });
    let (backlog, last_success) = (Some(backlog), last_success.map(UnixSeconds));
    Connection { kind, name, direction, last_success, backlog, error, remedy }
}
