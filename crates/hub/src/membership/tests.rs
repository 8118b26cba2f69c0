//! Tests suspensions, blocks and conflicting rosters, with real signatures and a real disk.

use cresset_crypto::EncryptionKeyPair;
use cresset_network::transport::fixture::{Consortium, NOW};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, Country};
use cresset_protocol::limits::ROSTERS_PER_MESSAGE_MAX;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::{HubEntry, HubStatus, Officer, RosterBody, RosterSignature, VersionRange};
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::{FileConfig, FileKeyStore, KeyName, KeyStore, KeyStoreConfig};

use super::*;
use crate::config::HubConfig;
use crate::lifecycle::enrol::{EnrolmentParams as Request, build_designation_evidence, ensure_keys_and_build_request};
use crate::state::orders::{HubQuarantine, OperatorDecision};

mod long_chain;

const ROLE: &str = "officer-1";
const HOUR: u64 = 3_600;

/// One officer and two hubs; the first is this one.
struct MembershipFixture {
    data_dir: DataDir,
    root: Vec<u8>,
    officer: FileKeyStore,
    next_officer: FileKeyStore,
    founding: RosterBody,
    listed: RosterBody,
    me: HubId,
    other: HubId,
    _directory: tempfile::TempDir,
}

fn list_rosters_after(membership: &Membership, version: u64) -> Vec<SignedRoster> {
    membership.read_rosters_after(RosterVersion(version)).map(Result::unwrap).collect()
}

fn name(name: &str) -> KeyName {
    KeyName::new(name).unwrap()
}

fn officer(store: &FileKeyStore) -> Officer {
    let keys = OfficerKeys {
        p384: store.generate_p384(&name("officer-p384")).unwrap(),
        ml_dsa_87: store.generate_ml_dsa_87(&name("officer-ml-dsa")).unwrap(),
    };
    Officer { role: ROLE.into(), keys, encryption: EncryptionKeyPair::generate().unwrap().public().clone() }
}

fn sign(store: &FileKeyStore, message: &[u8]) -> OfficerSignatures {
    OfficerSignatures {
        p384: store.sign_p384(&name("officer-p384"), message).unwrap(),
        ml_dsa_87: store.sign_ml_dsa_87(&name("officer-ml-dsa"), message).unwrap(),
    }
}

fn scene() -> MembershipFixture {
    let directory = tempfile::tempdir().unwrap();
    let authority = Consortium::found(0);
    let store = |part: &str| FileKeyStore::open(directory.path().join(part)).unwrap();
    let first = store("officer");
    let second = store("next-officer");
    let founding = RosterBody {
        version: RosterVersion(0),
        name: "Test".into(),
        nonce: [7; 32],
        consortium: None,
        predecessors: Vec::new(),
        issued: NOW,
        expires: UnixSeconds(NOW.0 + 365 * 86_400),
        officers: vec![officer(&first)],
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
    let consortium = consortium_id(&codec::encode(&founding));
    let enrolled = ["AT", "EE"].map(|country| {
        let config = HubConfig::new(
            directory.path().join(country),
            KeyStoreConfig::File(FileConfig { directory: directory.path().join(format!("{country}-keys")) }),
        );
        let data_dir = DataDir::new(&config);
        data_dir.create_directories().unwrap();
        data_dir.set_consortium(&consortium).unwrap();
        let domain = format!("{}.hub.example", country.to_lowercase());
        let request = Request {
            country: Country::parse(country).unwrap(),
            jurisdiction: Country::parse(country).unwrap(),
            endpoints: vec![format!("{domain}:7443").parse().unwrap()],
            domain,
            evidence: vec![build_designation_evidence(b"the act")],
            recovery_key: EncryptionKeyPair::generate().unwrap().public().clone(),
        };
        let (_, request) =
            ensure_keys_and_build_request(&data_dir, &store(&format!("{country}-keys")), request, NOW).unwrap();
        (data_dir, request.to_hub_entry())
    });
    let [(data_dir, own), (_, other)] = enrolled;
    let me = own.id;
    let other_id = other.id;
    let mut hubs = vec![own, other];
    hubs.sort_by_key(|hub| hub.id);
    let listed = RosterBody {
        version: RosterVersion(1),
        consortium: Some(consortium),
        predecessors: vec![roster_digest(&codec::encode(&founding))],
        hubs,
        ..founding.clone()
    };
    let root = authority.root.to_vec();
    let scene = MembershipFixture {
        data_dir,
        root,
        officer: first,
        next_officer: second,
        founding,
        listed,
        me,
        other: other_id,
        _directory: directory,
    };
    let rosters = vec![scene.sign_roster(&scene.founding), scene.sign_roster(&scene.listed)];
    let chain = RosterChain::verify_file(&consortium, &RosterFile { rosters }, NOW, &Verifier).unwrap();
    scene.data_dir.save_roster_chain(&chain).unwrap();
    scene
}

impl MembershipFixture {
    fn consortium(&self) -> ConsortiumId {
        consortium_id(&codec::encode(&self.founding))
    }

    fn sign_roster(&self, body: &RosterBody) -> SignedRoster {
        let bytes = codec::encode(body);
        let message = roster_signing_bytes(&self.consortium(), body.version, &roster_digest(&bytes));
        let signatures = sign(&self.officer, &message);
        SignedRoster { body: bytes, signatures: vec![RosterSignature { role: ROLE.into(), signatures }], rescue: None }
    }

    fn suspension(&self, hub: HubId) -> SuspensionBody {
        SuspensionBody {
            consortium: self.consortium(),
            roster: roster_digest(&codec::encode(&self.listed)),
            hub,
            issued: NOW,
            until: UnixSeconds(NOW.0 + 48 * HOUR),
            reason: "token reported lost".into(),
            role: ROLE.into(),
        }
    }

    /// Version 2, with a change to the other hub.
    fn successor(&self, change: impl Fn(&mut HubEntry)) -> RosterBody {
        let mut body = RosterBody {
            version: RosterVersion(2),
            predecessors: vec![roster_digest(&codec::encode(&self.listed))],
            ..self.listed.clone()
        };
        body.hubs.iter_mut().filter(|hub| hub.id == self.other).for_each(change);
        body
    }

    fn sign_suspension(&self, body: SuspensionBody) -> SignedSuspension {
        let signatures = sign(&self.officer, &body.signing_bytes());
        body.sign_with(signatures)
    }

    /// As after a start of the node.
    fn open(&self, now: UnixSeconds) -> Membership {
        Membership::open(self.me, self.data_dir.clone(), self.root.clone(), Vec::new(), Vec::new(), now).unwrap()
    }
}

/// A hub's effective status for releases, and for connections.
fn standing(membership: &Membership, hub: &HubId) -> (HubStatus, HubStatus) {
    let snapshot = membership.snapshot();
    let entry = snapshot.roster.hub(hub).unwrap();
    (snapshot.status(entry), membership.subscribe_transport().borrow().hub(hub).unwrap().status)
}

const ACTIVE: (HubStatus, HubStatus) = (HubStatus::Active, HubStatus::Active);
const SUSPENDED: (HubStatus, HubStatus) = (HubStatus::Suspended, HubStatus::Suspended);

#[test]
fn a_suspension_counts_at_once_and_after_a_restart_until_its_end() {
    let scene = scene();
    let membership = scene.open(NOW);
    let end = UnixSeconds(NOW.0 + 48 * HOUR);
    let suspension = scene.sign_suspension(scene.suspension(scene.other));
    membership.accept_suspensions(std::slice::from_ref(&suspension), NOW).unwrap();
    assert_eq!(standing(&membership, &scene.other), SUSPENDED);
    assert_eq!(membership.snapshot().suspensions, [suspension], "others have to hear of it");

    let membership = scene.open(UnixSeconds(end.0 - 1));
    assert_eq!(standing(&membership, &scene.other), SUSPENDED);
    membership.expire_suspensions(end);
    assert_eq!(standing(&membership, &scene.other), ACTIVE);
    assert_eq!(standing(&scene.open(end), &scene.other), ACTIVE);
}

#[test]
fn the_officer_lifts_it_and_an_old_copy_brings_nothing_back() {
    let scene = scene();
    let membership = scene.open(NOW);
    let body = scene.suspension(scene.other);
    let later = UnixSeconds(NOW.0 + HOUR);
    let suspension = scene.sign_suspension(body.clone());
    let lifted = scene.sign_suspension(body.ending(later));
    membership.accept_suspensions(std::slice::from_ref(&suspension), NOW).unwrap();
    membership.accept_suspensions(&[lifted], later).unwrap();
    assert_eq!(standing(&membership, &scene.other), ACTIVE);
    membership.accept_suspensions(&[suspension], later).unwrap();
    assert_eq!(standing(&membership, &scene.other), ACTIVE);
}

/// One suspension is signed by an unknown key. The other still applies.
#[test]
fn a_refused_suspension_keeps_back_no_other() {
    let scene = scene();
    let membership = scene.open(NOW);
    let mut forged = scene.sign_suspension(scene.suspension(scene.me));
    forged.signatures = sign_by_stranger(&scene);
    let good = scene.sign_suspension(scene.suspension(scene.other));
    let result = membership.accept_suspensions(&[forged, good], NOW);
    assert!(matches!(result, Err(MembershipError::Suspension(SuspensionError::BadSignature(_)))));
    assert_eq!(standing(&membership, &scene.other), SUSPENDED);
    assert_eq!(standing(&membership, &scene.me).0, HubStatus::Active);
}

fn sign_by_stranger(scene: &MembershipFixture) -> OfficerSignatures {
    officer(&scene.next_officer);
    sign(&scene.next_officer, &scene.suspension(scene.me).signing_bytes())
}

/// A suspended hub must not count itself as connected: its peers send it nothing, and would appear unresponsive.
#[test]
fn a_suspended_hub_has_limited_sessions_with_everybody() {
    let scene = scene();
    let membership = scene.open(NOW);
    membership.accept_suspensions(&[scene.sign_suspension(scene.suspension(scene.me))], NOW).unwrap();
    assert_eq!(standing(&membership, &scene.other), (HubStatus::Active, HubStatus::Suspended));
}

/// A quorum ends a suspension against the will of whoever signed it.
#[test]
fn an_officer_whose_keys_change_has_no_say_any_more() {
    let scene = scene();
    let membership = scene.open(NOW);
    membership.accept_suspensions(&[scene.sign_suspension(scene.suspension(scene.other))], NOW).unwrap();
    let next = RosterBody {
        version: RosterVersion(2),
        predecessors: vec![roster_digest(&codec::encode(&scene.listed))],
        ..scene.listed.clone()
    };
    assert!(membership.verify_and_apply_rosters(&[scene.sign_roster(&next)], NOW).unwrap());
    assert_eq!(standing(&membership, &scene.other), SUSPENDED, "a mere new version ends none");
    let replaced = RosterBody {
        version: RosterVersion(3),
        predecessors: vec![roster_digest(&codec::encode(&next))],
        officers: vec![officer(&scene.next_officer)],
        ..next
    };
    assert!(membership.verify_and_apply_rosters(&[scene.sign_roster(&replaced)], NOW).unwrap());
    assert_eq!(standing(&membership, &scene.other), ACTIVE);
    assert_eq!(standing(&scene.open(NOW), &scene.other), ACTIVE);
}

#[test]
fn what_operators_stop_stays_so_after_a_restart() {
    let scene = scene();
    let order = || OperatorDecision { uid: 1_000, at: NOW, reason: "odd traffic".into() };
    let membership = scene.open(NOW);
    membership.update_restrictions(NOW, |brake| brake.block(scene.other, order())).unwrap();
    membership.update_restrictions(NOW, |brake| brake.releases = Some(order())).unwrap();
    for membership in [membership, scene.open(NOW)] {
        assert_eq!(standing(&membership, &scene.other), (HubStatus::Suspended, HubStatus::Removed));
        assert_eq!(membership.snapshot().stopped, Some(order()));
    }
    let membership = scene.open(NOW);
    assert!(membership.update_restrictions(NOW, |brake| brake.unblock(&scene.other)).unwrap());
    assert!(!membership.update_restrictions(NOW, |brake| brake.unblock(&scene.other)).unwrap());
    assert_eq!(standing(&scene.open(NOW), &scene.other), ACTIVE);
}

#[test]
fn a_quarantine_stays_if_its_end_cannot_be_stored() {
    let scene = scene();
    let order = OperatorDecision { uid: 1_000, at: NOW, reason: "a breach".into() };
    let quarantine = HubQuarantine { hub: scene.other, since: NOW, trusted: Vec::new(), order };
    scene
        .open(NOW)
        .update_restrictions(NOW, |brake| brake.set_quarantine(&scene.other, Some(quarantine), NOW))
        .unwrap();
    let membership = scene.open(NOW);

    let file = scene.data_dir.roster_folder().path("brake.cbor");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    let lifted = membership.relax_restrictions(NOW, |brake| brake.set_quarantine(&scene.other, None, NOW));
    assert!(matches!(lifted, Err(MembershipError::DataDir(_))), "{lifted:?}");

    let snapshot = membership.snapshot();
    assert_eq!((snapshot.quarantines.len(), snapshot.quarantine_transitions.len()), (1, 1));
}

/// An otherwise identical roster with the next version number.
fn after(body: &RosterBody) -> RosterBody {
    RosterBody {
        version: RosterVersion(body.version.0 + 1),
        predecessors: vec![roster_digest(&codec::encode(body))],
        ..body.clone()
    }
}

#[test]
fn a_hub_starts_though_its_clock_was_set_back() {
    let scene = scene();
    let membership = scene.open(UnixSeconds(NOW.0 - 24 * HOUR));
    assert_eq!(membership.snapshot().roster.version(), RosterVersion(1));
}

#[test]
fn whoever_asks_for_rosters_gets_the_next_message_and_not_the_whole_chain() {
    let scene = scene();
    let membership = scene.open(NOW);
    let later = std::iter::successors(Some(after(&scene.listed)), |body| Some(after(body)));
    let later: Vec<_> = later.take(ROSTERS_PER_MESSAGE_MAX).map(|body| scene.sign_roster(&body)).collect();
    membership.verify_and_apply_rosters(&later, NOW).unwrap();
    let page_after =
        |version| long_file::take_message(&mut membership.read_rosters_after(RosterVersion(version)).peekable());
    assert!(page_after(1).unwrap() == later);
    let all = list_rosters_after(&membership, 0);
    let page = page_after(0).unwrap();
    assert!(all.len() > ROSTERS_PER_MESSAGE_MAX && page == all[..all.len() - 1]);
}

/// After a network split, the other side sends its whole chain. The conflicting roster counts although its successor is rejected.
#[test]
fn a_twin_is_kept_though_its_successor_is_refused() {
    let scene = scene();
    let membership = scene.open(NOW);
    let ours = after(&scene.listed);
    assert!(membership.verify_and_apply_rosters(&[scene.sign_roster(&ours)], NOW).unwrap());
    let mut theirs = after(&scene.listed);
    theirs.hubs.iter_mut().filter(|hub| hub.id == scene.other).for_each(|hub| hub.status = HubStatus::Removed);
    let history = [&scene.listed, &theirs, &after(&theirs)].map(|body| scene.sign_roster(body));
    assert!(matches!(
        membership.verify_and_apply_rosters(&history, NOW),
        Err(MembershipError::Roster(RosterError::UnresolvedTwin(_)))
    ));
    for membership in [membership, scene.open(NOW)] {
        assert_eq!(membership.snapshot().roster.version(), RosterVersion(1));
        assert_eq!(standing(&membership, &scene.other), SUSPENDED);
        assert_eq!(list_rosters_after(&membership, 1).len(), 2, "both are passed on");
    }
}

/// Hubs compare a digest instead of their whole membership state.
#[test]
fn a_standing_tells_who_knows_more() {
    let scene = scene();
    let ours = scene.open(NOW);
    let theirs = scene.open(NOW);
    let suspension = scene.sign_suspension(scene.suspension(scene.other));
    ours.accept_suspensions(std::slice::from_ref(&suspension), NOW).unwrap();
    assert_ne!(ours.roster_state(), theirs.roster_state());
    theirs.accept_suspensions(&[suspension], NOW).unwrap();
    assert_eq!(ours.roster_state(), theirs.roster_state());
    let later = UnixSeconds(NOW.0 + 48 * HOUR);
    ours.expire_suspensions(later);
    assert_eq!((ours.roster_state().kept_out, ours.roster_state()), (None, scene.open(later).roster_state()));
}

/// Both hubs have the same version in force, but only one knows of two conflicting rosters, one of which removes a hub.
#[test]
fn a_standing_tells_of_twins() {
    let scene = scene();
    let ours = scene.open(NOW);
    let theirs = scene.open(NOW);
    let remove = |hub: &mut HubEntry| hub.status = HubStatus::Removed;
    let twins = [scene.successor(|_| {}), scene.successor(remove)].map(|body| scene.sign_roster(&body));
    ours.verify_and_apply_rosters(&twins, NOW).unwrap();
    assert_eq!(ours.snapshot().roster.digest(), theirs.snapshot().roster.digest());
    assert_ne!(ours.roster_state(), theirs.roster_state());
    theirs.verify_and_apply_rosters(&list_rosters_after(&ours, 0), NOW).unwrap();
    assert_eq!((ours.roster_state(), standing(&theirs, &scene.other)), (theirs.roster_state(), SUSPENDED));
}

/// The handshake with a hub that knows only one of two conflicting rosters must use keys that both know, or it never gets the fix.
#[test]
fn a_twin_that_was_set_aside_changes_no_key_of_the_hello() {
    let scene = scene();
    let stolen = scene.next_officer.generate_ml_dsa_65(&name("auth")).unwrap();
    let plain = scene.successor(|_| {});
    let altered = scene.successor(|hub| hub.authentication_key = stolen.clone());
    let mut predecessors = [&plain, &altered].map(|body| roster_digest(&codec::encode(body))).to_vec();
    predecessors.sort();
    let resolution = RosterBody { version: RosterVersion(3), predecessors, ..scene.listed.clone() };
    let membership = scene.open(NOW);
    membership
        .verify_and_apply_rosters(&[&plain, &altered, &resolution].map(|body| scene.sign_roster(body)), NOW)
        .unwrap();
    let listed = scene.listed.hubs.iter().find(|hub| hub.id == scene.other).map(|hub| &hub.authentication_key);
    for version in 1..=3 {
        assert_eq!(
            membership.subscribe_transport().borrow().authentication_key(&scene.other, RosterVersion(version)),
            listed
        );
    }
}

#[test]
fn what_is_known_is_confirmed_by_another_hub_than_the_one_it_is_about() {
    let scene = scene();
    let membership = scene.open(NOW);
    membership.record_peer_roster_confirmation(scene.other, membership.snapshot().roster.version());
    assert!(!membership.is_confirmed_by_other_than(&scene.other), "its own word does not count");
    assert!(membership.is_confirmed_by_other_than(&scene.me));
}

#[test]
fn a_rival_of_a_final_version_is_an_alarm_until_its_signer_has_new_keys() {
    let scene = scene();
    let membership = scene.open(NOW);
    let follow = |body: &RosterBody| RosterBody {
        version: RosterVersion(body.version.0 + 1),
        predecessors: vec![roster_digest(&codec::encode(body))],
        ..body.clone()
    };
    let second = scene.successor(|_| ());
    let third = follow(&second);
    membership.verify_and_apply_rosters(&[&second, &third].map(|body| scene.sign_roster(body)), NOW).unwrap();
    assert_eq!(membership.list_roster_conflicts(), []);

    let rival = [scene.sign_roster(&scene.successor(|hub| hub.status = HubStatus::Suspended))];
    assert!(!membership.check_peer_follows_rival(scene.other, &rival), "it is not verified yet");
    assert!(!membership.verify_and_apply_rosters(&rival, NOW).unwrap());

    let membership = scene.open(NOW);
    let [conflict] = membership.list_roster_conflicts().try_into().unwrap();
    assert_eq!((conflict.version, conflict.officers), (RosterVersion(2), vec![ROLE.to_owned()]));

    let replacement = RosterBody { officers: vec![officer(&scene.next_officer)], ..follow(&third) };
    membership.verify_and_apply_rosters(&[scene.sign_roster(&replacement)], NOW).unwrap();
    assert_eq!(membership.list_roster_conflicts(), []);

    assert!(membership.check_peer_follows_rival(scene.other, &rival));
    assert_eq!(membership.list_roster_conflicts()[0].split_hubs, ["ee.hub.example"]);
    membership.record_peer_roster_confirmation(scene.other, replacement.version);
    assert_eq!(membership.list_roster_conflicts(), []);
}
