//! Tests enrolment with a valid welcome bundle, and with bundles that have one defect each.

use cresset_crypto::{EncryptionKeyPair, encryption_key_id, hpke_seal};
use cresset_network::transport::fixture::{Consortium, NOW, hub_params};
use cresset_policy::{Layer, PolicyBundle};
use cresset_protocol::codec;
use cresset_protocol::ids::{Country, HubId, RosterVersion, UnixSeconds};
use cresset_protocol::limits::ROSTER_GRACE_SECONDS;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::digest::{consortium_id, p384_spki_digest, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::CheckedEnrolment;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::roster::{
    HubEntry, HubStatus, Officer, PqCustody, RosterBody, RosterSignature, SignedRoster, VersionRange,
};
use cresset_protocol::membership::welcome::{CertificateDer, WelcomeBundle, WelcomeContent};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::{FileConfig, FileKeyStore, KeyName, KeyStore, KeyStoreConfig};

use super::finish::{WelcomePurpose, WelcomeReport, adopt_welcome, verify_and_store_welcome};
use super::{EnrolError, EnrolmentParams, build_designation_evidence, ensure_keys_and_build_request};
use crate::config::HubConfig;
use crate::policy;
use crate::startup::fixture::TestHub;
use crate::state::data_dir::{DataDir, DataDirError};

const DOMAIN: &str = "at.hub.example";
const ROLE: &str = "officer-1";
/// The officers decide an hour after the request.
const LATER: UnixSeconds = UnixSeconds(NOW.0 + 3_600);

/// A consortium of one officer, and a hub that has made its request.
struct EnrolmentFixture {
    data_dir: DataDir,
    keys: FileKeyStore,
    authority: Consortium,
    officer: FileKeyStore,
    founding: RosterBody,
    request: CheckedEnrolment,
    _directory: tempfile::TempDir,
}

/// The parts of a welcome bundle, which a test can corrupt.
struct WelcomeParts {
    entry: HubEntry,
    body: RosterBody,
    certificates: Vec<Vec<u8>>,
}

fn name(name: &str) -> KeyName {
    KeyName::new(name).unwrap()
}

fn scene() -> EnrolmentFixture {
    let directory = tempfile::tempdir().unwrap();
    let authority = Consortium::found(0);
    let officer = FileKeyStore::open(directory.path().join("officer")).unwrap();
    let officer_keys = OfficerKeys {
        p384: officer.generate_p384(&name("officer-p384")).unwrap(),
        ml_dsa_87: officer.generate_ml_dsa_87(&name("officer-ml-dsa")).unwrap(),
    };
    let encryption = EncryptionKeyPair::generate().unwrap().public().clone();
    let founding = RosterBody {
        version: RosterVersion(0),
        name: "Test".into(),
        nonce: [7; 32],
        consortium: None,
        predecessors: Vec::new(),
        issued: NOW,
        expires: UnixSeconds(NOW.0 + 365 * 86_400),
        officers: vec![Officer { role: ROLE.into(), keys: officer_keys, encryption }],
        quorum: 1,
        suites: vec![Suite::Hybrid2026],
        root_certificate: authority.roster.root_certificate,
        hubs: Vec::new(),
        groups: Vec::new(),
        policy: None,
        versions: VersionRange { min: 1, max: 1 },
        exceptions: Vec::new(),
        associates: Vec::new(),
    };
    let config = HubConfig::new(
        directory.path().join("data"),
        KeyStoreConfig::File(FileConfig { directory: directory.path().join("hub") }),
    );
    let data_dir = DataDir::new(&config);
    data_dir.create_directories().unwrap();
    data_dir.set_consortium(&consortium_id(&codec::encode(&founding))).unwrap();
    let keys = FileKeyStore::open(directory.path().join("hub")).unwrap();
    let (_, request) = ensure_keys_and_build_request(&data_dir, &keys, order(), NOW).unwrap();
    EnrolmentFixture { data_dir, keys, authority, officer, founding, request, _directory: directory }
}

fn order() -> EnrolmentParams {
    EnrolmentParams {
        country: Country::parse("AT").unwrap(),
        jurisdiction: Country::parse("AT").unwrap(),
        domain: DOMAIN.into(),
        endpoints: vec!["at.hub.example:7443".parse().unwrap()],
        evidence: vec![build_designation_evidence(b"the act")],
        recovery_key: EncryptionKeyPair::generate().unwrap().public().clone(),
    }
}

impl EnrolmentFixture {
    fn sign(&self, body: &RosterBody) -> SignedRoster {
        let bytes = codec::encode(body);
        let consortium = consortium_id(&codec::encode(&self.founding));
        let message = roster_signing_bytes(&consortium, body.version, &roster_digest(&bytes));
        let signatures = OfficerSignatures {
            p384: self.officer.sign_p384(&name("officer-p384"), &message).unwrap(),
            ml_dsa_87: self.officer.sign_ml_dsa_87(&name("officer-ml-dsa"), &message).unwrap(),
        };
        SignedRoster::new(bytes, vec![RosterSignature { role: ROLE.into(), signatures }])
    }

    fn bundle(&self) -> WelcomeParts {
        let founding = codec::encode(&self.founding);
        let body = RosterBody {
            version: RosterVersion(1),
            consortium: Some(consortium_id(&founding)),
            predecessors: vec![roster_digest(&founding)],
            issued: LATER,
            ..self.founding.clone()
        };
        let leaf = self.authority.issue(&hub_params(DOMAIN), self.request.body().tls_key.as_bytes());
        let certificates = [&leaf, &self.authority.issuing, &self.authority.root].map(|der| der.to_vec()).to_vec();
        WelcomeParts { entry: self.request.to_hub_entry(), body, certificates }
    }

    fn welcome(&self, bundle: WelcomeParts) -> WelcomeBundle {
        let body = RosterBody { hubs: vec![bundle.entry], ..bundle.body };
        let rosters = RosterFile { rosters: vec![self.sign(&self.founding), self.sign(&body)] };
        let certificates = bundle.certificates.into_iter().map(CertificateDer).collect();
        let content = WelcomeContent { certificates, rosters };
        let asked = self.request.body();
        let recipient = &asked.encryption_keys[0].key;
        let consortium = asked.consortium;
        let hub = asked.hub;
        let key = encryption_key_id(recipient);
        let info = WelcomeBundle::info(Suite::Hybrid2026, &consortium, &hub, &key);
        WelcomeBundle { consortium, hub, key, sealed: hpke_seal(recipient, &info, &[], &content.to_bytes()).unwrap() }
    }

    /// Finishes with a bundle in which one thing is wrong.
    fn refused(&self, spoil: impl FnOnce(&mut WelcomeParts)) -> EnrolError {
        let mut bundle = self.bundle();
        spoil(&mut bundle);
        let error = verify_and_store_welcome(
            &self.data_dir,
            &self.keys,
            &self.welcome(bundle).to_bytes(),
            LATER,
            WelcomePurpose::Enrolment,
        )
        .unwrap_err();
        assert!(
            matches!(self.data_dir.load_certificates(), Err(DataDirError::Missing { .. })),
            "something was stored in spite of {error}"
        );
        error
    }
}

#[test]
fn a_request_and_its_welcome_make_a_member() {
    let scene = scene();
    let welcome = scene.welcome(scene.bundle()).to_bytes();
    let roster =
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Enrolment).unwrap();
    assert_eq!((roster.version().0, roster.active_hubs().count()), (1, 1));
    assert_eq!(scene.data_dir.load_certificates().unwrap().chain.len(), 2);
    // The roster is unconfirmed until a majority of its hubs has reported it. The confirmation is permanent.
    assert!(scene.data_dir.is_roster_unconfirmed().unwrap());
    scene.data_dir.mark_roster_confirmed().unwrap();
    // Repeating the step, as after a lost response, changes nothing.
    assert_eq!(
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Enrolment)
            .unwrap()
            .digest(),
        roster.digest()
    );
    assert!(!scene.data_dir.is_roster_unconfirmed().unwrap());
}

#[test]
fn an_old_welcome_does_not_replace_a_newer_certificate() {
    let scene = scene();
    let mut params = hub_params(DOMAIN);
    params.not_before = rcgen::date_time_ymd(2026, 6, 1);
    let newer = scene.authority.issue(&params, scene.request.body().tls_key.as_bytes()).to_vec();
    let mut renewed = scene.bundle();
    renewed.certificates[0].clone_from(&newer);
    for bundle in [scene.bundle(), renewed, scene.bundle()] {
        let welcome = scene.welcome(bundle).to_bytes();
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Enrolment).unwrap();
    }
    assert_eq!(scene.data_dir.load_certificates().unwrap().chain[0], newer);
}

#[test]
fn a_packet_needs_a_welcome_for_this_hub() {
    let scene = scene();
    let read = |packet: &Packet| {
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &packet.to_bytes(), LATER, WelcomePurpose::Enrolment)
    };
    let welcome = scene.welcome(scene.bundle());
    let mut packet = Packet::default();
    packet.insert(PartKind::WELCOME, WelcomeBundle { hub: HubId([9; 16]), ..welcome.clone() }.to_bytes());
    assert!(matches!(read(&packet), Err(EnrolError::NotInPacket)));
    let mut truncated = packet.to_bytes();
    truncated.pop();
    let result = verify_and_store_welcome(&scene.data_dir, &scene.keys, &truncated, LATER, WelcomePurpose::Enrolment);
    assert!(matches!(result, Err(EnrolError::DamagedPacket)));
    packet.insert(PartKind::WELCOME, welcome.to_bytes());
    assert_eq!(read(&packet).unwrap().version(), RosterVersion(1));
}

#[test]
fn a_roster_with_an_earlier_recovery_key_gives_a_warning() {
    let scene = scene();
    let welcome = scene.welcome(scene.bundle()).to_bytes();
    let roster =
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Enrolment).unwrap();
    for (requested, warns) in [(scene.request.body().recovery_key.clone(), false), (order().recovery_key, true)] {
        scene.data_dir.set_requested_recovery_key(&requested).unwrap();
        let report = WelcomeReport::new(&scene.data_dir, &roster, LATER).unwrap();
        assert_eq!(report.warnings.iter().any(|warning| warning.contains("recovery key")), warns);
    }
}

#[test]
fn a_second_request_uses_the_same_identity_and_keys() {
    let scene = scene();
    let (_, again) = ensure_keys_and_build_request(&scene.data_dir, &scene.keys, order(), LATER).unwrap();
    let first = scene.request.body();
    let again = again.body();
    assert_eq!((first.hub, &first.log_manifest), (again.hub, &again.log_manifest));
    assert_eq!((&first.tls_key, &first.encryption_keys), (&again.tls_key, &again.encryption_keys));
    let other = EnrolmentParams { domain: "lu.hub.example".into(), ..order() };
    assert!(matches!(
        ensure_keys_and_build_request(&scene.data_dir, &scene.keys, other, LATER),
        Err(EnrolError::OtherDomain { .. })
    ));
    scene.keys.destroy(&name("log-p384")).unwrap();
    scene.keys.generate_p384(&name("log-p384")).unwrap();
    assert!(matches!(
        ensure_keys_and_build_request(&scene.data_dir, &scene.keys, order(), LATER),
        Err(EnrolError::OtherLogKeys(_))
    ));
}

#[test]
fn a_roster_that_lists_something_else_is_refused() {
    let scene = scene();
    let stranger = FileKeyStore::open(scene._directory.path().join("stranger")).unwrap();
    let tls = p384_spki_digest(&stranger.generate_p384(&name("tls")).unwrap());
    let authentication = stranger.generate_ml_dsa_65(&name("auth")).unwrap();
    let encryption = EncryptionKeyPair::generate().unwrap().public().clone();
    let mismatch = |spoil: &dyn Fn(&mut HubEntry)| match scene.refused(|bundle| spoil(&mut bundle.entry)) {
        EnrolError::Mismatch(what) => what,
        error => panic!("{error}"),
    };
    assert_eq!(mismatch(&|entry| entry.tls_keys = vec![tls]), "TLS key");
    // An extra key would let somebody else impersonate this hub.
    let and_another = |entry: &mut HubEntry| {
        entry.tls_keys.push(tls);
        entry.tls_keys.sort_unstable();
    };
    assert_eq!(mismatch(&and_another), "TLS key");
    assert_eq!(mismatch(&|entry| entry.authentication_key = authentication.clone()), "authentication key");
    assert_eq!(mismatch(&|entry| entry.encryption_keys[0].key = encryption.clone()), "encryption key");
    assert_eq!(mismatch(&|entry| entry.logs[0].id.0[0] ^= 1), "log");
    // With the origin alone changed the roster itself is invalid.
    let elsewhere = |entry: &mut HubEntry| {
        entry.domain = "lu.hub.example".into();
        entry.logs[0].origin = "lu.hub.example/prov/1".into();
    };
    assert_eq!(mismatch(&elsewhere), "domain");
    assert_eq!(mismatch(&|entry| entry.pq = PqCustody::Token), "custody of post-quantum keys");
}

#[test]
fn a_hub_without_its_files_may_have_lost_the_keys_of_an_ended_log() {
    let scene = scene();
    let welcome = scene.welcome(scene.bundle()).to_bytes();
    scene.keys.destroy(&name("log-p384")).unwrap();
    let enrolled = verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Enrolment);
    assert!(matches!(enrolled, Err(EnrolError::Mismatch("log"))));
    assert!(verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, LATER, WelcomePurpose::Recovery).is_ok());
}

#[test]
fn a_hub_that_is_not_active_is_no_member() {
    let scene = scene();
    let suspended = scene.refused(|bundle| bundle.entry.status = HubStatus::Suspended);
    assert!(matches!(suspended, EnrolError::NotActive(_)), "{suspended}");
    let other = scene.refused(|bundle| bundle.entry.id = HubId([9; 16]));
    assert!(matches!(other, EnrolError::NotActive(_)), "{other}");
}

#[test]
fn an_expired_roster_is_refused() {
    let scene = scene();
    let mut bundle = scene.bundle();
    bundle.body.expires = UnixSeconds(LATER.0 + 1);
    let welcome = scene.welcome(bundle).to_bytes();
    // A roster is still valid during its grace period.
    let long_after = UnixSeconds(LATER.0 + 2 + ROSTER_GRACE_SECONDS);
    let expired =
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome, long_after, WelcomePurpose::Enrolment)
            .unwrap_err();
    assert!(matches!(expired, EnrolError::Expired(_)), "{expired}");
}

#[test]
fn an_unsigned_change_of_the_roster_is_refused() {
    let scene = scene();
    let error = scene.refused(|bundle| bundle.body.nonce = [8; 32]);
    assert!(matches!(error, EnrolError::DataDir(DataDirError::Chain(_))), "{error}");
}

#[test]
fn certificates_that_peers_would_refuse_are_refused() {
    let scene = scene();
    let key = scene.request.body().tls_key.as_bytes().to_vec();
    let leaf = |domain: &str, point: &[u8]| scene.authority.issue(&hub_params(domain), point).to_vec();
    let stranger = FileKeyStore::open(scene._directory.path().join("stranger")).unwrap();
    let foreign = stranger.generate_p384(&name("tls")).unwrap();
    let elsewhere = Consortium::found(0);

    let error = scene.refused(|bundle| bundle.certificates[0] = leaf("lu.hub.example", &key));
    assert!(matches!(error, EnrolError::Certificate(_)), "{error}");
    let error = scene.refused(|bundle| bundle.certificates[0] = leaf(DOMAIN, foreign.as_bytes()));
    assert!(matches!(error, EnrolError::Mismatch("TLS key in the certificate")), "{error}");
    let error = scene.refused(|bundle| bundle.certificates[0] = elsewhere.issue(&hub_params(DOMAIN), &key).to_vec());
    assert!(matches!(error, EnrolError::Certificate(_)), "{error}");
    let error = scene.refused(|bundle| bundle.certificates[2] = elsewhere.root.to_vec());
    assert!(matches!(error, EnrolError::Membership(_)), "{error}");
    let error = scene.refused(|bundle| drop(bundle.certificates.pop()));
    assert!(matches!(error, EnrolError::CertificateCount(2)), "{error}");
}

#[test]
fn a_welcome_for_somebody_else_is_refused() {
    let scene = scene();
    let refused = |spoil: &dyn Fn(&mut WelcomeBundle)| {
        let mut welcome = scene.welcome(scene.bundle());
        spoil(&mut welcome);
        verify_and_store_welcome(&scene.data_dir, &scene.keys, &welcome.to_bytes(), LATER, WelcomePurpose::Enrolment)
            .unwrap_err()
    };
    assert!(matches!(refused(&|welcome| welcome.consortium.0[0] ^= 1), EnrolError::OtherConsortium { .. }));
    assert!(matches!(refused(&|welcome| welcome.hub.0[0] ^= 1), EnrolError::OtherHub { .. }));
    assert!(matches!(refused(&|welcome| welcome.key.0[0] ^= 1), EnrolError::NoSuchKey(_)));
    assert!(matches!(refused(&|welcome| *welcome.sealed.last_mut().unwrap() ^= 1), EnrolError::Hpke(_)));
    assert!(matches!(
        verify_and_store_welcome(&scene.data_dir, &scene.keys, b"welcome", LATER, WelcomePurpose::Enrolment),
        Err(EnrolError::Codec(_))
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_hub_takes_only_the_named_policy_from_a_packet() {
    let running = TestHub::start(|_| ()).await;
    let lifecycle = &running.services.lifecycle;
    let chain = lifecycle.membership.chain();
    let roster = chain.effective();
    let consortium = roster.consortium();
    let hub = lifecycle.me;
    let recipient = &roster.hub(&hub).unwrap().encryption_keys[0].key;
    let key = encryption_key_id(recipient);
    let held = lifecycle.log.data_dir.load_certificates().unwrap();
    let certificates = held.chain.into_iter().chain([held.root]).map(CertificateDer).collect();
    let content = WelcomeContent { certificates, rosters: chain.to_file() };
    let info = WelcomeBundle::info(Suite::Hybrid2026, &consortium, &hub, &key);
    let sealed = hpke_seal(recipient, &info, &[], &content.to_bytes()).unwrap();

    let named = PolicyBundle::overlay("agreement", 1, Layer::Consortium, "");
    let other = PolicyBundle::overlay("agreement", 2, Layer::Consortium, "");
    let next = RosterBody { policy: Some(named.digest()), ..chain.draft() };
    let mut packet = Packet::default();
    packet.insert(PartKind::WELCOME, WelcomeBundle { consortium, hub, key, sealed }.to_bytes());
    packet.insert(PartKind::ROSTERS, running.signed_roster(&next));
    packet.insert(PartKind::POLICY, named.to_bytes());
    packet.insert(PartKind::POLICY, other.to_bytes());
    assert_eq!(adopt_welcome(lifecycle, &packet.to_bytes()).unwrap().roster_version, 2);
    assert!(policy::is_bundle_stored(&running.services.policy, &named.digest()).unwrap());
    assert!(!policy::is_bundle_stored(&running.services.policy, &other.digest()).unwrap());
}
