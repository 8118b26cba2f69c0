//! Three hubs whose logs are copied by hand.

mod cases;
mod https;
mod life;
mod messages;
mod roles;
mod warnings;
mod work;

use std::ops::Deref;
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::access::DefaultPap;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::replicate;
use cresset_interop::Formats;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::membership::chain::RosterFile;
use cresset_tasks::block_in_place;

use crate::*;

struct Hub {
    alerts: Arc<AlertService>,
}

struct Net {
    at: Hub,
    ee: Hub,
    lu: Hub,
    peers: [HubServices; 2],
    gateway: TestGateway,
}

impl Net {
    async fn start() -> Self {
        let mut gateway = TestGateway::start().await;
        let ee = gateway.hub.start_peer("EE", Formats::default()).await;
        let peers = [ee, gateway.hub.start_peer("LU", Formats::default()).await];
        let hub = |context: &GatewayContext| Hub { alerts: Arc::new(AlertService::new(context)) };
        let peer =
            |services| hub(&GatewayContext::new(services, gateway.context.accounts.clone(), DefaultPap::default()));
        let at = hub(&gateway.context);
        let ee = peer(&peers[0]);
        let lu = peer(&peers[1]);
        gateway.mount(at.alerts.clone());
        Self { at, ee, lu, peers, gateway }
    }

    fn services(&self) -> [&HubServices; 3] {
        [&self.gateway.hub.services, &self.peers[0], &self.peers[1]]
    }

    /// Gives each hub what the others have published.
    fn sync(&self) {
        for from in self.services() {
            for to in self.services().into_iter().filter(|to| to.log.me != from.log.me) {
                block_in_place(|| replicate(from, to));
            }
        }
    }

    fn give_role(&self, country: &str, role: &str) {
        let mut body = self.at.hub.membership().roster.body().clone();
        body.version.0 += 1;
        body.predecessors = vec![self.at.hub.membership().roster.digest()];
        body.hubs.iter_mut().find(|hub| hub.country.to_string() == country).unwrap().roles.insert(role.to_owned());
        let file = RosterFile::from_bytes(&self.gateway.hub.signed_roster(&body)).unwrap();
        for hub in self.services() {
            assert!(hub.log.membership.verify_and_apply_rosters(&file.rosters, hub.log.now()).unwrap());
        }
    }

    /// Puts a national policy in force at AT.
    fn adopt(&self, policies: &str) {
        let hub = &self.gateway.hub.services;
        let proposal =
            national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
        let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.log.now() };
        block_in_place(|| national::adopt_bundle(&hub.policy, &proposal, &by)).unwrap();
    }
}

impl Hub {
    async fn alert(&self, form: AlertForm) -> ObjectUuid {
        id(&self.send(&operator(), form).await.unwrap())
    }

    fn listed(&self) -> Vec<AlertEntry> {
        self.list(&self.reader(&operator()), &AlertFilter::default()).unwrap()
    }

    fn shown(&self, id: &ObjectUuid) -> AlertDetail {
        self.read_detail(&self.reader(&operator()), id).unwrap().unwrap()
    }

    fn escalated(&self) -> Vec<Escalation> {
        self.list_escalations(&self.reader(&operator())).unwrap()
    }

    /// Does what the background task would.
    fn settle(&self) {
        while block_in_place(|| self.run_maintenance_round()).unwrap() {}
    }

    /// Returns the logged alert steps, each with whether it concerns an early warning.
    fn steps(&self) -> Vec<(AlertStep, bool)> {
        let log = self.publisher.log();
        let openings = log.store().logs.openings(&log.id, LeafIndex(0), 10_000).unwrap();
        let shares = openings.iter().filter_map(|(_, opening)| AlertShare::decode(&opening.share).ok());
        shares.map(|share| (share.step, share.warning.is_some())).collect()
    }
}

impl Deref for Hub {
    type Target = Arc<AlertService>;

    fn deref(&self) -> &Arc<AlertService> {
        &self.alerts
    }
}

fn operator() -> AlertAuthor {
    AlertAuthor::operator()
}

fn form(label: &str, to: &[&str]) -> AlertForm {
    AlertForm {
        title: "Wiper in energy grids".into(),
        severity: "high".into(),
        label: label.into(),
        to: to.iter().map(|hub| (*hub).to_owned()).collect(),
        ..AlertForm::default()
    }
}

fn id(sent: &AlertSendResult) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&sent.id).unwrap()
}

fn countries(hubs: &[HubName]) -> Vec<&str> {
    hubs.iter().map(|hub| hub.country.as_str()).collect()
}

#[track_caller]
fn faulty_fields<T: std::fmt::Debug>(result: Result<T, AlertError>) -> Vec<String> {
    let Err(AlertError::Invalid(faults)) = result else { panic!("not a fault of the form: {result:?}") };
    faults.0.into_iter().map(|fault| fault.field).collect()
}

#[test]
fn the_sectors_are_those_of_policy_and_undersea() {
    assert_eq!(SECTORS[..], [cresset_policy::input::Sector::NAMES, &["undersea"]].concat());
}
