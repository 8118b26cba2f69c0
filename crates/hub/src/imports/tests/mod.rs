//! Two consortia with real logs and files. AT of north sends; AT of south imports, and EE of south receives.

mod admission;
mod import;
mod origin;
mod withdrawal;

use std::time::Duration;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::{
    BRIDGE_ROLE, ImportContext, LogState, Partner, PartnerLinkKind, PartnerLogHeads, Partners, ReceiverKeyPair,
    ReceivingHub, TransferDraft, TransferHeader,
};
use cresset_interop::Formats;
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::redact::redact;
use cresset_protocol::object::view::{VerifiedView, verify};
use serde_json::{Value, json};

use super::*;
use crate::log::proofs::CoveringCheckpoints;
use crate::log::two_person::OperatorApproval;
use crate::policy::national;
use crate::publish::request::PublishQuery;
use crate::startup::HubServices;
use crate::startup::fixture::{TestHub, view_of};
use crate::withdrawal::tests::replicate;

const GREEN: &str = "tlp:green";
const AMBER: &str = "tlp:amber";

/// A share and its payload.
type View = (PublishShare, Vec<u8>);

struct World {
    north: TestHub,
    south: TestHub,
    peer: HubServices,
    partner: Partner,
    chain: RosterChain,
}

fn id(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}")).unwrap()
}

/// An event with an attribute for each further label. Their values are `host-1`, `host-2` and so on.
fn event(number: u8, version: u64, label: &str, labels: &[&str]) -> Value {
    let attribute = |(n, label): (u8, &&str)| {
        json!({ "uuid": format!("7d0c1b52-3f0e-4b8b-9d5{n}-{number:012}"), "type": "domain", "category": "Network activity",
            "to_ids": true, "value": format!("host-{n}.evil-{number}.example"), "Tag": [{ "name": label }] })
    };
    let attributes = Vec::from_iter((1..).zip(labels).map(attribute));
    json!({ "Event": { "uuid": id(number).hyphenated(), "info": "Beacons", "timestamp": version.to_string(),
        "distribution": "3", "published": true, "Tag": [{ "name": label }], "Attribute": attributes } })
}

fn whole(event: &Value) -> View {
    let (share, payload) = view_of(event.to_string().as_bytes());
    (PublishShare::from_bytes(&share).unwrap(), payload)
}

fn green(number: u8, version: u64) -> View {
    whole(&event(number, version, GREEN, &[GREEN, GREEN]))
}

/// Redacts a view as a sender does.
fn only((mut share, payload): View, keep: impl Fn(&Unit) -> bool) -> View {
    let payload = redact(&payload, &share, &keep).unwrap();
    let view = verify(&payload, &share).unwrap();
    share.marking = view.units().markings().cloned().reduce(|all, marking| all.merge(&marking)).unwrap();
    (share, payload)
}

/// Gives AT the role for a link, and the roster these partners. Returns the file of that version.
fn next_roster(hub: &TestHub, link: PartnerLinkKind, partners: Vec<Partner>) -> Vec<u8> {
    let roster = hub.services.log.membership.snapshot().roster.clone();
    let mut body = RosterBody {
        version: RosterVersion(roster.version().0 + 1),
        predecessors: vec![roster.digest()],
        ..roster.body().clone()
    };
    for entry in body.hubs.iter_mut().filter(|entry| entry.id == hub.services.log.me && link == PartnerLinkKind::Bridge)
    {
        entry.roles.insert(BRIDGE_ROLE.to_owned());
    }
    let file = hub.signed_roster_with_partners(&body, &Partners::new(partners).unwrap());
    hub.adopt_roster(&file).unwrap();
    file
}

fn served(hub: &HubServices, number: u8) -> Option<VerifiedView> {
    hub.publisher.open_served_view(&id(number)).unwrap()
}

/// The numbers of the hosts in the served version; `None` if there is none.
fn hosts(hub: &HubServices, number: u8) -> Option<Vec<u8>> {
    let text = document(hub, number)?;
    Some((1..=3).filter(|n| text.contains(&format!("host-{n}."))).collect())
}

fn document(hub: &HubServices, number: u8) -> Option<String> {
    Some(String::from_utf8(hub.catalog.formats.rebuild(&served(hub, number)?).unwrap()).unwrap())
}

/// What `cresset show` says after "from".
fn from(hub: &HubServices, number: u8) -> String {
    let record = hub.catalog.current_version(&id(number)).unwrap().live().unwrap();
    let view = served(hub, number).unwrap();
    let snapshot = hub.log.membership.snapshot();
    hub.catalog.find_transfer_origin(&snapshot.roster, &record.origin, view.share()).unwrap().unwrap().to_string()
}

async fn publish(hub: &HubServices, event: &Value) -> Result<(), ServiceError> {
    let query = PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    hub.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.map(drop)
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("it does not happen");
}

impl World {
    async fn new(link: PartnerLinkKind) -> Self {
        let world = Self::unannounced(link).await;
        world.hub().imports.publish_partner_rosters(&world.chain).unwrap();
        world
    }

    async fn unannounced(link: PartnerLinkKind) -> Self {
        let north = TestHub::start(|_| ()).await;
        let south = TestHub::start(|_| ()).await;
        let peer = south.start_peer("EE", Formats::default()).await;
        let now = south.services.log.now();
        let partner = Partner {
            name: "north".to_owned(),
            consortium: north.services.log.consortium,
            hub: south.services.log.me,
            link,
            agreement: [1; 32],
            ceiling: link.max_allowed_tlp(),
            until: UnixSeconds(now.0 + 365 * 86_400),
            sender: None,
        };
        next_roster(&north, link, Vec::new());
        let file = RosterFile::from_bytes(&next_roster(&south, link, vec![partner.clone()])).unwrap();
        peer.log.membership.verify_and_apply_rosters(&file.rosters, now).unwrap();
        let rosters = north.services.log.membership.read_all_rosters().map(|read| read.unwrap().1).collect();
        let chain = RosterChain::verify_file(&partner.consortium, &RosterFile { rosters }, now, &Verifier).unwrap();
        Self { north, south, peer, partner, chain }
    }

    /// The importer.
    fn hub(&self) -> &HubServices {
        &self.south.services
    }

    /// Writes a file of the sender's own objects, and verifies it.
    fn send(&self, views: Vec<View>) -> Vec<TransferredObject> {
        let log = &self.north.services.log;
        let roster = self.chain.effective();
        let receiver = ReceivingHub { consortium: self.hub().log.consortium, hub: self.hub().log.me };
        let key = ReceiverKeyPair { receiver, pair: EncryptionKeyPair::generate().unwrap() };
        let mut draft = TransferDraft::default();
        views.into_iter().for_each(|(share, payload)| draft.add_object(share, payload, None).unwrap());
        let to = key.public_key();
        let link = self.partner.link;
        let time = log.now();
        let closed = draft
            .finalise_with_log_records(&TransferHeader { to: &to, link, roster: &roster, number: 1, time, fills: None })
            .unwrap();
        let mut checkpoints = CoveringCheckpoints::new(log);
        let records = checkpoints.append_and_prove_transfer_records(closed.records()).unwrap();
        let note = checkpoints.heads()[&log.id].note.clone();
        let tree = log.store.logs.tree(&log.id).unwrap();
        let mut file = Vec::new();
        closed
            .write_encrypted(&records, &[LogState { log: log.id, note, nodes: &tree, earlier: &[] }], &mut file)
            .unwrap();
        let heads = PartnerLogHeads::default();
        let known = ImportContext {
            partner: &self.partner,
            chain: Some(&self.chain),
            heads: &heads,
            now: time,
            verifier: &Verifier,
        };
        cresset_federation::verify(file.as_slice(), &key, &known).unwrap().objects
    }

    fn take(&self, objects: Vec<TransferredObject>) -> Vec<ImportOutcome> {
        let sender = self.north.services.log.me;
        let source = ImportSource { partner: &self.partner, chain: &self.chain, sender, amber_to: None };
        self.hub().imports.import(&source, objects).unwrap()
    }

    fn import(&self, view: View) -> ImportOutcome {
        self.take(self.send(vec![view])).remove(0)
    }

    fn withdraw(&self, number: u8, last: u64, class: Class) -> bool {
        self.hub().imports.withdraw(&self.partner.consortium, &id(number), ObjectVersion(last), class).unwrap()
    }

    /// Replicates twice, because a view is not admitted until earlier withdrawals are applied.
    fn replicate(&self) {
        (0..2).for_each(|_| replicate(self.hub(), &self.peer));
    }

    /// What the importer and the other hub serve.
    fn hosts(&self, number: u8) -> [Option<Vec<u8>>; 2] {
        self.replicate();
        [hosts(self.hub(), number), hosts(&self.peer, number)]
    }

    fn adopt(&self, policies: &str) {
        let proposal =
            national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
        let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "law".into(), at: self.hub().log.now() };
        assert!(matches!(
            national::adopt_bundle(&self.hub().policy, &proposal, &by),
            Ok(national::PolicyChangeOutcome::Done(_))
        ));
    }
}

fn both(hosts: &[u8]) -> [Option<Vec<u8>>; 2] {
    [Some(hosts.to_vec()), Some(hosts.to_vec())]
}
