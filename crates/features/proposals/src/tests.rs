//! A hub with three officers and a quorum of two.

use std::sync::Arc;

use cresset_crypto::EncryptionKeyPair;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::lifecycle::renewal::request::{RenewalOptions, prepare_renewal};
use cresset_hub::policy;
use cresset_policy::{Layer, PolicyBundle};
use cresset_protocol::codec;
use cresset_protocol::ids::{Country, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::approval::{ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, AssociateRole, CheckedAssociate, MANDATE};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::VettingEvidence;
use cresset_protocol::membership::packet::{PacketPart, PartKind};
use cresset_protocol::membership::proposals::{CERTIFICATE_CHAIN, EXCHANGE_ROUTE, ProposalMessage};
use cresset_protocol::membership::roster::{Officer, RosterBody, RosterSignature};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use cresset_ui::Role;
use cresset_ui::fixture::{Browser, account};

use crate::parts::DECISIONS_PER_OFFICER_MAX;
use crate::service::ProposalService;

struct Bench {
    service: Arc<ProposalService>,
    gateway: TestGateway,
    keys: FileKeyStore,
    _directory: tempfile::TempDir,
}

fn key_name(role: &str, algorithm: &str) -> KeyName {
    KeyName::new(format!("{role}-{algorithm}")).unwrap()
}

fn part(kind: PartKind, bytes: Vec<u8>) -> PacketPart {
    PacketPart { kind, bytes }
}

impl Bench {
    async fn start() -> Self {
        let gateway = TestGateway::start().await;
        let directory = tempfile::tempdir().unwrap();
        let keys = FileKeyStore::open(directory.path().join("officers")).unwrap();
        let officer = |role: &str| Officer {
            role: role.to_owned(),
            keys: OfficerKeys {
                p384: keys.generate_p384(&key_name(role, "p384")).unwrap(),
                ml_dsa_87: keys.generate_ml_dsa_87(&key_name(role, "ml-dsa")).unwrap(),
            },
            encryption: EncryptionKeyPair::generate().unwrap().public().clone(),
        };
        let officers = ["officer-1", "officer-2", "officer-3"].map(officer).to_vec();
        let body = RosterBody { officers, quorum: 2, ..gateway.hub.services.log.membership.chain().draft() };
        gateway.hub.adopt_roster(&gateway.hub.signed_roster(&body)).unwrap();
        Self { service: Arc::new(ProposalService::new(&gateway.hub.services)), gateway, keys, _directory: directory }
    }

    fn now(&self) -> UnixSeconds {
        self.gateway.context.hub.now()
    }

    fn version(&self) -> u64 {
        self.service.refresh_and_build_overview().unwrap().roster_version
    }

    fn draft(&self) -> RosterBody {
        let draft = self.gateway.hub.services.log.membership.chain().draft();
        RosterBody { issued: self.now(), expires: UnixSeconds(self.now().0 + 365 * SECONDS_PER_DAY), ..draft }
    }

    fn sign(&self, role: &str, message: &[u8]) -> OfficerSignatures {
        OfficerSignatures {
            p384: self.keys.sign_p384(&key_name(role, "p384"), message).unwrap(),
            ml_dsa_87: self.keys.sign_ml_dsa_87(&key_name(role, "ml-dsa"), message).unwrap(),
        }
    }

    /// A proposal, and one officer's signature.
    fn signed(&self, role: &str, body: &RosterBody) -> Vec<PacketPart> {
        let bytes = codec::encode(body);
        let message = roster_signing_bytes(&body.consortium.unwrap(), body.version, &roster_digest(&bytes));
        let signature = RosterSignature { role: role.to_owned(), signatures: self.sign(role, &message) };
        vec![part(PartKind::PROPOSAL, bytes), part(PartKind::SIGNATURE, codec::encode(&signature))]
    }

    /// A request to join, and its digest.
    fn applicant(&self) -> (PacketPart, [u8; 32]) {
        let request = AssociateRequest {
            consortium: self.gateway.hub.services.log.consortium,
            name: "court".to_owned(),
            role: AssociateRole::Auditor,
            jurisdiction: Country::parse("LU").unwrap(),
            encryption: EncryptionKeyPair::generate().unwrap().public().clone(),
            created: self.now(),
            evidence: vec![VettingEvidence { kind: MANDATE.to_owned(), digest: [1; 32] }],
        };
        let checked = CheckedAssociate::read(&request.to_bytes(), &request.consortium, self.now()).unwrap();
        (part(PartKind::JOIN_REQUEST, request.to_bytes()), *checked.digest())
    }

    fn decision(&self, role: &str, request: [u8; 32], verdict: ApprovalVerdict) -> PacketPart {
        let body = ApprovalBody {
            consortium: self.gateway.hub.services.log.consortium,
            request,
            verdict,
            reason: Some("checked".to_owned()),
            issued: self.now(),
            role: role.to_owned(),
            vet_again: Some(UnixSeconds(self.now().0 + 365 * SECONDS_PER_DAY)),
            evidence: Vec::new(),
        };
        let signatures = self.sign(role, &body.signing_bytes());
        part(PartKind::DECISION, body.sign_with(signatures).to_bytes())
    }

    /// Posts as an officer, and returns the refusals.
    fn post(&self, parts: Vec<PacketPart>) -> Vec<String> {
        let message = ProposalMessage { parts, ..ProposalMessage::default() };
        self.service.merge_and_reply_to_officer(&message).unwrap().report.unwrap().refusals
    }

    /// The parts that an officer gets, without certificates.
    fn fetch(&self) -> Vec<PacketPart> {
        let parts = self.service.merge_and_reply_to_officer(&ProposalMessage::default()).unwrap().parts;
        parts.into_iter().filter(|part| part.kind != CERTIFICATE_CHAIN).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_renews_an_expired_roster_across_a_restart_and_a_long_pause() {
    let mut bench = Bench::start().await;
    bench.gateway.hub.pass(500 * SECONDS_PER_DAY);
    assert_eq!(bench.service.refresh_and_build_overview().unwrap().waiting[0].state, "overdue: the roster has expired");
    let body = bench.draft();
    for _ in 0..2 {
        assert_eq!(bench.post(bench.signed("officer-1", &body)), [""; 0]);
    }
    drop(bench.service);
    bench.gateway = bench.gateway.restart().await;
    bench.service = Arc::new(ProposalService::new(&bench.gateway.hub.services));
    bench.gateway.hub.pass(30 * SECONDS_PER_DAY);
    let overview = bench.service.refresh_and_build_overview().unwrap();
    assert_eq!(overview.roster_version, 2);
    assert_eq!(overview.waiting[0].who, ["officer-2", "officer-3"]);
    assert!(overview.certificates[0].expires.unwrap() < bench.now().0);

    assert_eq!(bench.post(bench.signed("officer-3", &body)), [""; 0]);
    assert_eq!((bench.version(), bench.fetch().len()), (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_kept_without_a_valid_signature() {
    let bench = Bench::start().await;
    let before = bench.service.refresh_and_list_pending_digests().unwrap();
    let mut parts = bench.signed("officer-1", &bench.draft());
    parts.extend(bench.service.merge_and_reply_to_hub(&ProposalMessage::default()).unwrap().parts);
    assert_eq!(parts[2].kind, CERTIFICATE_CHAIN);
    for damaged in &mut parts[1..] {
        let at = damaged.bytes.len() - 9;
        damaged.bytes[at] ^= 1;
    }
    parts.push(bench.applicant().0);
    parts.push(part(PartKind::POLICY, PolicyBundle::overlay("agreement", 1, Layer::Consortium, "").to_bytes()));
    parts.push(part(PartKind::WELCOME, vec![1]));
    assert_eq!(bench.post(parts).len(), 2);
    assert_eq!(bench.service.refresh_and_list_pending_digests().unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_enters_with_an_approval_meets_an_earlier_rejection_and_expires() {
    let bench = Bench::start().await;
    let (request, digest) = bench.applicant();
    bench.post(vec![request.clone(), bench.decision("officer-3", digest, ApprovalVerdict::Reject)]);
    assert!(!bench.fetch().contains(&request));
    bench.post(vec![request, bench.decision("officer-1", digest, ApprovalVerdict::Approve)]);
    assert_eq!(bench.service.refresh_and_build_overview().unwrap().waiting[0].state, "rejected by officer-3");
    let parts = bench.fetch();
    bench.gateway.hub.pass(14 * SECONDS_PER_DAY);
    assert_eq!((bench.post(parts).len(), bench.fetch().len()), (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_officer_cannot_displace_the_parts_of_another() {
    let bench = Bench::start().await;
    let mut honest = bench.signed("officer-1", &bench.draft());
    honest.push(bench.decision("officer-1", [0; 32], ApprovalVerdict::Reject));
    bench.post(honest.clone());
    for _ in 0..3 {
        bench.gateway.hub.pass(1);
        bench.post(bench.signed("officer-2", &bench.draft()));
    }
    bench.post((0..34_u8).map(|byte| bench.decision("officer-2", [byte; 32], ApprovalVerdict::Reject)).collect());
    let held = bench.fetch();
    assert!(honest.iter().all(|part| held.contains(part)));
    assert_eq!(held.len(), honest.len() + 2 + DECISIONS_PER_OFFICER_MAX);
    assert_eq!(bench.version(), 2);
    let page = Browser::for_feature(&bench.gateway, bench.service.clone(), &[]).get("/proposals").await.text();
    assert!(page.contains("rival proposals") && page.contains("<td>officer-3</td>"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roster_waits_for_its_policy_bundle() {
    let bench = Bench::start().await;
    let bundle = PolicyBundle::overlay("agreement", 1, Layer::Consortium, "");
    let body = RosterBody { policy: Some(bundle.digest()), ..bench.draft() };
    bench.post(bench.signed("officer-1", &body));
    assert!(bench.post(bench.signed("officer-2", &body))[0].contains("waits for policy bundle"));
    assert_eq!(bench.version(), 2);
    assert_eq!(bench.post(vec![part(PartKind::POLICY, bundle.to_bytes())]), [""; 0]);
    assert_eq!(bench.version(), 3);
    assert!(policy::is_bundle_stored(&bench.gateway.hub.services.policy, &bundle.digest()).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_newest_request_for_keys_is_carried() {
    let bench = Bench::start().await;
    let request = |tls| {
        bench.gateway.hub.pass(1);
        prepare_renewal(&bench.gateway.hub.services.lifecycle, &RenewalOptions { tls, ..Default::default() })
            .unwrap()
            .request
    };
    assert!(bench.service.submit_renewal(request(false)).is_err());
    let older = request(true);
    let newer = request(true);
    bench.service.submit_renewal(older.clone()).unwrap();
    bench.service.submit_renewal(newer.clone()).unwrap();
    assert!(bench.service.submit_renewal(older).is_err());
    assert_eq!(bench.fetch(), [part(PartKind::RENEWAL, newer)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_route_is_for_officers_and_their_accounts_for_nothing_else() {
    let mut hub = TestGateway::start().await;
    let service = Arc::new(ProposalService::new(&hub.hub.services));
    hub.mount(service);
    let officer = hub.account(AccountKind::Officer, &[]);
    let person = hub.account(AccountKind::Person, &[TestPermission::Publishes]);
    let auditor = hub.account(AccountKind::Auditor, &[]);
    for (key, status) in [(officer.as_str(), 200), (person.as_str(), 403), (auditor.as_str(), 403), ("", 403)] {
        let response = hub.post(key, EXCHANGE_ROUTE, "application/cbor", ProposalMessage::default().to_bytes()).await;
        assert_eq!(response.status.as_u16(), status);
    }
    assert_eq!(hub.post(&officer, EXCHANGE_ROUTE, "application/cbor", "text").await.status, 400);
    assert_eq!(hub.get(&officer, "/accounts").await.status, 403);
    let id = account(&hub, AccountKind::Officer, &[]);
    assert_eq!(Role::from_account(hub.context.accounts.snapshot().get(&id).unwrap()), None);
}
