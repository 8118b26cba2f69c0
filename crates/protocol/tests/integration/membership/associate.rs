//! Tests for associates and the rosters that list them.

use cresset_protocol::ids::{ConsortiumId, Country, HubId, UnixSeconds};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalError, ApprovalVerdict};
use cresset_protocol::membership::associate::{
    Associate, AssociateDataKind, AssociateError, AssociateRequest, AssociateRole, CheckedAssociate, MANDATE,
};
use cresset_protocol::membership::enrolment::VettingEvidence;
use cresset_protocol::membership::roster::{HubStatus, RosterBody};
use cresset_protocol::membership::rules::RosterBodyError;
use cresset_protocol::membership::snapshot::FindHubError;
use cresset_protocol::membership::verify::{RosterError, verify_next};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::EncryptionPublicKey;

use super::fixtures::*;

fn key(name: &str) -> EncryptionPublicKey {
    stretch::<1665>(b"associate", name.as_bytes()).into()
}

fn associate(name: &str, role: AssociateRole) -> Associate {
    let jurisdiction = Country::parse("EU").unwrap();
    Associate { name: name.to_owned(), role, jurisdiction, encryption: key(name), vet_again: UnixSeconds(NOW.0 + 9) }
}

fn request(roster: &VerifiedRoster) -> AssociateRequest {
    let Associate { name, role, jurisdiction, encryption, .. } = associate("court", AssociateRole::Auditor);
    let evidence = vec![VettingEvidence { kind: MANDATE.to_owned(), digest: [1; 32] }];
    AssociateRequest { consortium: roster.consortium(), name, role, jurisdiction, encryption, created: NOW, evidence }
}

fn approval(request: &CheckedAssociate, consortium: ConsortiumId, role: &str) -> Approval {
    let body = ApprovalBody {
        consortium,
        request: *request.digest(),
        verdict: ApprovalVerdict::Approve,
        reason: None,
        issued: NOW,
        role: role.to_owned(),
        vet_again: Some(UnixSeconds(NOW.0 + 1_000)),
        evidence: Vec::new(),
    };
    let signatures = officer_signatures(role, &body.signing_bytes());
    body.sign_with(signatures)
}

/// Version 1 with three hubs, modified by `change`.
fn roster_with(change: impl FnOnce(&mut RosterBody)) -> Result<VerifiedRoster, RosterError> {
    let founding = founding();
    let mut body = with_hubs(&founding);
    change(&mut body);
    verify_next(&founding, &sign(&body, &OFFICERS), NOW, &FakeVerifier)
}

#[test]
fn a_quorum_admits_an_associate_and_gives_it_another_key() {
    let roster = roster_with(|_| {}).unwrap();
    let good = CheckedAssociate::read(&request(&roster).to_bytes(), &roster.consortium(), NOW).unwrap();
    let approvals = [0, 1].map(|officer| approval(&good, roster.consortium(), OFFICERS[officer]));
    let short = good.clone().approve(&approvals[..1], &roster, NOW, &FakeVerifier).unwrap_err();
    assert_eq!(short, AssociateError::Approval(ApprovalError::Quorum { count: 1, needed: 2 }));
    let admitted = good.approve(&approvals, &roster, NOW, &FakeVerifier).unwrap();
    assert_eq!((admitted.role, admitted.vet_again.0), (AssociateRole::Auditor, NOW.0 + 1_000));

    let mut body = next_body(&roster, |body| body.admit_associate(admitted));
    let next = verify_next(&roster, &sign(&body, &OFFICERS), NOW, &FakeVerifier).unwrap();
    let changed = |change: &dyn Fn(&mut AssociateRequest)| {
        let mut request = AssociateRequest { encryption: key("next"), ..request(&next) };
        change(&mut request);
        CheckedAssociate::read(&request.to_bytes(), &next.consortium(), NOW).unwrap()
    };
    assert_eq!(changed(&|_| {}).check_against(&next), Ok(()));
    let taken = |name: &str| Err(AssociateError::Taken(name.to_owned()));
    assert_eq!(changed(&|request| request.role = AssociateRole::Partner).check_against(&next), taken("court"));
    assert_eq!(changed(&|request| request.name = OFFICERS[0].to_owned()).check_against(&next), taken(OFFICERS[0]));
    body.admit_associate(Associate { encryption: key("next"), ..associate("court", AssociateRole::Auditor) });
    assert_eq!(body.associates.len(), 1);
    // Single use: the key is in the roster now.
    let again = changed(&|request| request.encryption = key("court")).check_against(&next);
    assert_eq!(again, Err(AssociateError::Entry(RosterBodyError::Reused("encryption key"))));
}

#[test]
fn every_wrong_request_is_refused() {
    let roster = roster_with(|_| {}).unwrap();
    let check = |change: &dyn Fn(&mut AssociateRequest), expected: AssociateError| {
        let mut request = request(&roster);
        change(&mut request);
        assert_eq!(CheckedAssociate::read(&request.to_bytes(), &roster.consortium(), NOW), Err(expected));
    };
    let found = ConsortiumId([2; 32]);
    check(&|request| request.consortium = found, AssociateError::Consortium { expected: roster.consortium(), found });
    check(&|request| request.name = "Jo Doe".to_owned(), AssociateError::Name("Jo Doe".to_owned()));
    check(&|request| request.evidence.clear(), AssociateError::Evidence);
    check(&|request| request.evidence[0].kind = "letter".to_owned(), AssociateError::Evidence);
    check(&|request| request.evidence = vec![request.evidence[0].clone(); 17], AssociateError::Evidence);
    check(&|request| request.created.0 += 301, AssociateError::Age);
    check(&|request| request.created.0 -= 14 * 86_400, AssociateError::Age);
    let bytes = request(&roster).to_bytes();
    for wrong in [&bytes[..bytes.len() - 1], &[bytes.as_slice(), &[0]].concat()] {
        let read = CheckedAssociate::read(wrong, &roster.consortium(), NOW);
        assert!(matches!(read, Err(AssociateError::Codec(_))));
    }
}

#[test]
fn a_roster_with_a_wrong_associate_is_refused() {
    let check = |change: &dyn Fn(&mut Vec<Associate>), expected: RosterBodyError| {
        let refused = roster_with(|body| {
            body.associates =
                vec![associate("agency", AssociateRole::EuBody), associate("court", AssociateRole::Auditor)];
            change(&mut body.associates);
        });
        assert_eq!(refused.unwrap_err(), RosterError::Fault(expected));
    };
    check(&|associates| associates.reverse(), RosterBodyError::Order("associates"));
    check(&|associates| associates[1].name = "agency".to_owned(), RosterBodyError::Order("associates"));
    let bad = "The Court".to_owned();
    check(
        &|associates| associates[0].name = bad.clone(),
        RosterBodyError::Syntax { what: "associate", value: bad.clone() },
    );
    let seated = RosterBodyError::Reused("name of an officer or associate");
    check(&|associates| associates[1].name = OFFICERS[0].to_owned(), seated);
    check(&|associates| associates[0].encryption = key("court"), RosterBodyError::Reused("encryption key"));
    let stolen = hub(1, "AT").recovery_key;
    check(&|associates| associates[0].encryption = stolen.clone(), RosterBodyError::Reused("encryption key"));
    let many = |associates: &mut Vec<Associate>| {
        *associates = (10..43).map(|n| associate(&format!("a{n}"), AssociateRole::Partner)).collect();
    };
    check(&many, RosterBodyError::TooMany { what: "associates", count: 33, max: 32 });
}

/// Associates from additional countries do not change any count of hubs.
#[test]
fn associates_never_count_as_hubs() {
    let plain = roster_with(|_| {}).unwrap();
    let with = roster_with(|body| {
        for role in AssociateRole::ALL {
            body.admit_associate(associate(role.word(), role));
        }
    });
    let with = with.unwrap();
    assert_eq!(with.active_hubs().count(), plain.active_hubs().count());
    assert_eq!(
        cresset_protocol::membership::rules::stanza_count(with.body()),
        cresset_protocol::membership::rules::stanza_count(plain.body())
    );
    assert_eq!(with.warnings(NOW), plain.warnings(NOW));
    assert_eq!(with.hubs_in(Country::parse("EU").unwrap()).count(), 0);
    assert!(matches!(with.find("auditor"), Err(FindHubError::Unknown(_))));
    assert!(matches!(with.find("eu"), Err(FindHubError::Unknown(_))));
    assert!(with.hubs().iter().all(|hub| hub.status == HubStatus::Active && hub.id != HubId([0; 16])));
}

#[test]
fn what_no_role_names_is_denied() {
    let readers = |matter| AssociateRole::ALL.into_iter().filter(|role| role.may_read(matter)).collect::<Vec<_>>();
    assert_eq!(readers(AssociateDataKind::Openings), [AssociateRole::Auditor]);
    assert_eq!(readers(AssociateDataKind::Contacts), [AssociateRole::Coordinator, AssociateRole::EuBody]);
}

/// Of two conflicting rosters, one removes the auditor and one adds a partner. Neither has access until the conflict is resolved.
#[test]
fn twins_only_take_associates() {
    let founding = founding();
    let mut chain = RosterChain::found(&founding.consortium(), founding.signed(), &FakeVerifier).unwrap();
    let mut first = with_hubs(&founding);
    first.admit_associate(associate("court", AssociateRole::Auditor));
    first.admit_associate(associate("agency", AssociateRole::EuBody));
    chain.accept(&sign(&first, &OFFICERS), NOW, &FakeVerifier).unwrap();
    let before = chain.current();
    let without = next_body(&before, |body| body.associates.retain(|known| known.name != "court"));
    let more = next_body(&before, |body| body.admit_associate(associate("partner", AssociateRole::Partner)));
    for twin in [without, more] {
        chain.accept(&sign(&twin, &OFFICERS), NOW, &FakeVerifier).unwrap();
    }
    assert!(chain.is_disputed());
    let names = |associates: &[Associate]| associates.iter().map(|known| known.name.clone()).collect::<Vec<_>>();
    assert_eq!(names(&chain.associates()), ["agency"]);
    assert_eq!(names(&chain.draft().associates), ["agency"]);
}
