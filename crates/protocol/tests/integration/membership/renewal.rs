//! Tests for each way a renewal can be invalid, and for applying a valid one.

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, UnixSeconds};
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_SECONDS_MAX, KEYS_PER_HUB_MAX};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalError, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::verify::{check_unsigned, passed_changeover, verify_next};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use super::fixtures::*;

fn roster() -> VerifiedRoster {
    let founding = founding();
    verify_next(&founding, &sign(&with_hubs(&founding), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap()
}

fn later(seconds: u64) -> UnixSeconds {
    UnixSeconds(NOW.0 + seconds)
}

#[test]
fn listed_keys_take_over_at_their_time() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let asked = renewal_body(roster.consortium(), 1, &hub);
    let checked = renewal(&asked, &hub).check(&roster, later(100), &FakeVerifier).unwrap();
    let changeover = later(200);
    let body = next_body(&roster, |body| {
        body.issued = later(100);
        checked.apply(&mut body.hubs[0], changeover);
    });
    check_unsigned(&roster, &codec::encode(&body), later(199)).unwrap();
    let next = verify_next(&roster, &sign(&body, &OFFICERS[..2]), later(100), &FakeVerifier).unwrap();
    let log = next.hub(&hub.id).unwrap().current_log().unwrap();
    let before = &hub.logs[0].keys[0].keys;
    let after = &asked.log.as_ref().unwrap().keys;
    assert_eq!([later(0), later(199), changeover].map(|at| log.keys_at(at)), [Some(before), Some(before), Some(after)]);
    assert_eq!(next.hub(&hub.id).unwrap().encryption_keys.len(), 3);
    // Signers are warned if the changeover time has passed.
    assert_eq!(passed_changeover(roster.body(), &body, later(199)), None);
    assert_eq!(passed_changeover(roster.body(), &body, changeover), Some((hub.id, changeover)));
    // The same request cannot be applied twice.
    let again = renewal(&asked, &hub).check(&next, later(100), &FakeVerifier);
    assert_eq!(again, Err(RenewalError::Order));
}

#[test]
fn every_departure_is_refused_by_name() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let check = |change: &dyn Fn(&mut RenewalBody), expected: RenewalError| {
        let mut body = renewal_body(roster.consortium(), 1, &hub);
        change(&mut body);
        assert_eq!(renewal(&body, &hub).check(&roster, later(100), &FakeVerifier), Err(expected));
    };
    let other = ConsortiumId([1; 32]);
    let consortium = RenewalError::Consortium { expected: roster.consortium(), found: other };
    check(&|body| body.consortium = other, consortium);
    check(&|body| body.hub = HubId([77; 16]), RenewalError::UnknownHub(HubId([77; 16])));
    check(&|body| body.created = later(100 + CLOCK_SKEW_SECONDS_MAX + 1), RenewalError::Age);
    check(&|body| body.tls_key = [8; 97].into(), RenewalError::TlsKey);
    check(&|body| body.log.as_mut().unwrap().log = LogId([77; 32]), RenewalError::NotItsLog);
    check(&|body| body.encryption_keys[0].period.0 -= 1, RenewalError::Order);
    check(&|body| body.encryption_keys.push(body.encryption_keys[0].clone()), RenewalError::Order);
    let good = renewal(&renewal_body(roster.consortium(), 1, &hub), &hub);
    let stale = good.check(&roster, later(60 + ENROLMENT_SECONDS_MAX), &FakeVerifier);
    assert_eq!(stale, Err(RenewalError::Age));
}

#[test]
fn a_log_that_has_ended_gets_no_keys() {
    let first = roster();
    let hub = first.hubs()[0].clone();
    let asked = renewal_body(first.consortium(), 1, &hub);
    let checked = renewal(&asked, &hub).check(&first, later(100), &FakeVerifier).unwrap();
    let body = next_body(&first, |body| {
        checked.apply(&mut body.hubs[0], later(200));
        body.hubs[0].logs[0].keys[1].until = Some(later(300));
    });
    let second = verify_next(&first, &sign(&body, &OFFICERS[..2]), later(100), &FakeVerifier).unwrap();
    let hub = second.hubs()[0].clone();
    let again = RenewalBody { encryption_keys: Vec::new(), ..renewal_body(first.consortium(), 1, &hub) };
    let refused = renewal(&again, &hub).check(&second, later(100), &FakeVerifier);
    assert_eq!(refused, Err(RenewalError::NoFurtherPeriod("log key")));
}

#[test]
fn possession_is_proven_for_every_key() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let body = renewal_body(roster.consortium(), 1, &hub);
    let good = renewal(&body, &hub);
    let other = renewal(&RenewalBody { created: later(61), ..body }, &hub);
    let check = |change: &dyn Fn(&mut RenewalPossession), key| {
        let mut request = good.clone();
        change(&mut request.possession);
        let refused = request.check(&roster, later(100), &FakeVerifier);
        assert_eq!(refused, Err(RenewalError::Possession(key)));
    };
    check(&|possession| possession.tls = other.possession.tls.clone(), "tls");
    check(&|possession| possession.authentication = other.possession.authentication.clone(), "authentication");
    check(&|possession| possession.log = other.possession.log.clone(), "log");
    check(&|possession| possession.log = None, "log");
}

#[test]
fn a_key_that_is_needed_now_replaces_those_to_come() {
    let roster = roster();
    let mut hub = roster.hubs()[0].clone();
    let mut body = renewal_body(roster.consortium(), 1, &hub);
    body.encryption_keys[0].active_from = later(100);
    renewal(&body, &hub).check(&roster, later(100), &FakeVerifier).unwrap().apply(&mut hub, later(200));
    let periods: Vec<_> = hub.encryption_keys.iter().map(|key| key.period.0).collect();
    assert_eq!(periods, [0, 2]);
    assert_eq!(hub.encryption_key_at(later(100)).unwrap().period.0, 2);
}

#[test]
fn the_oldest_encryption_keys_make_room() {
    let roster = roster();
    let mut hub = roster.hubs()[0].clone();
    let body = renewal_body(roster.consortium(), 1, &hub);
    let checked = renewal(&body, &hub).check(&roster, later(100), &FakeVerifier).unwrap();
    let first = hub.encryption_keys[0].clone();
    hub.encryption_keys = (0..KEYS_PER_HUB_MAX).map(|_| first.clone()).collect();
    checked.apply(&mut hub, later(200));
    assert_eq!(
        (hub.encryption_keys.len(), hub.encryption_keys.last()),
        (KEYS_PER_HUB_MAX, body.encryption_keys.last())
    );
}

/// Both TLS keys stay listed until a request declares the new one in use. The authentication key is replaced at once.
#[test]
fn keys_of_connections_follow_each_other() {
    let first = roster();
    let hub = first.hubs()[0].clone();
    let plain = RenewalBody { log: None, encryption_keys: Vec::new(), ..renewal_body(first.consortium(), 1, &hub) };
    let next_tls_key = [7; 97].into();
    let next_authentication_key = [7; 1952].into();
    let asked = RenewalBody {
        next_tls_key: Some(next_tls_key),
        next_authentication_key: Some(next_authentication_key),
        ..plain.clone()
    };
    let request = renewal(&asked, &hub);
    let list = |roster: &VerifiedRoster, request: &RenewalRequest| {
        let checked = request.check(roster, later(100), &FakeVerifier).unwrap();
        let body = next_body(roster, |body| checked.apply(&mut body.hubs[0], later(200)));
        verify_next(roster, &sign(&body, &OFFICERS[..2]), later(100), &FakeVerifier).unwrap()
    };
    let second = list(&first, &request);
    let listed = second.hub(&hub.id).unwrap();
    let old = asked.tls_key.clone();
    let new = asked.next_tls_key.clone().unwrap();
    assert!([&old, &new].iter().all(|key| listed.tls_keys.contains(&p384_spki_digest(key))));
    assert_eq!(Some(&listed.authentication_key), asked.next_authentication_key.as_ref());
    assert_eq!((asked.certificate_key(&hub), asked.certificate_key(listed)), (&old, &new));
    // The same request still authenticates for a certificate, using the new key's proof, but cannot change the roster again.
    request.authenticate(&second, later(100), &FakeVerifier).unwrap();
    let again = request.check(&second, later(100), &FakeVerifier);
    assert_eq!(again, Err(RenewalError::InUse("authentication key")));

    let third = list(&second, &renewal(&RenewalBody { tls_key: new.clone(), ..plain }, listed));
    assert_eq!(third.hub(&hub.id).unwrap().tls_keys, [p384_spki_digest(&new)]);
}

#[test]
fn a_new_key_is_proven_and_nobodys() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let other = roster.hubs()[1].clone();
    let body = RenewalBody { next_tls_key: Some([7; 97].into()), ..renewal_body(roster.consortium(), 1, &hub) };
    let check = |request: RenewalRequest| request.check(&roster, later(100), &FakeVerifier).unwrap_err();
    let mut unproven = renewal(&body, &hub);
    unproven.possession.next_tls = None;
    assert_eq!(check(unproven), RenewalError::Possession("next tls"));
    let taken =
        RenewalBody { next_tls_key: Some(renewal_body(roster.consortium(), 2, &other).tls_key), ..body.clone() };
    assert_eq!(check(renewal(&taken, &hub)), RenewalError::InUse("TLS key"));
    let taken = RenewalBody { next_authentication_key: Some(other.authentication_key), ..body };
    assert_eq!(check(renewal(&taken, &hub)), RenewalError::InUse("authentication key"));
}

/// Two concurrent requests: the second does not include the key that the first one adds.
#[test]
fn a_request_that_another_overtook_ends_no_key() {
    let founding = founding();
    let mut chain = RosterChain::found(&founding.consortium(), founding.signed(), &FakeVerifier).unwrap();
    chain.accept(&sign(&with_hubs(&founding), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
    let before = chain.current();
    let hub = chain.current().hubs()[0].clone();
    let plain = RenewalBody { log: None, encryption_keys: Vec::new(), ..renewal_body(before.consortium(), 1, &hub) };
    let check = |body: &RenewalBody| renewal(body, &hub).check(&before, later(100), &FakeVerifier).unwrap();
    let first = check(&RenewalBody { next_tls_key: Some([7; 97].into()), ..plain.clone() });
    let second = check(&plain);
    assert!(!second.ends_newer_key(&chain));
    let body = next_body(&before, |body| {
        body.issued = later(100);
        first.apply(&mut body.hubs[0], later(200));
    });
    chain.accept(&sign(&body, &OFFICERS[..2]), later(100), &FakeVerifier).unwrap();
    assert!(second.ends_newer_key(&chain));
    // A request created after the key was listed may remove it.
    assert!(!check(&RenewalBody { created: later(101), ..plain }).ends_newer_key(&chain));
}

/// A hub that lost its files names the keys that its token holds; only one of them may be listed.
#[test]
fn a_certificate_is_given_for_either_key() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let plain = RenewalBody { log: None, encryption_keys: Vec::new(), ..renewal_body(roster.consortium(), 1, &hub) };
    let swapped = RenewalBody { tls_key: [7; 97].into(), next_tls_key: Some(plain.tls_key.clone()), ..plain.clone() };
    let request = renewal(&swapped, &hub);
    let body = request.authenticate(&roster, later(100), &FakeVerifier).unwrap();
    assert_eq!(body.certificate_key(&hub), &plain.tls_key);
    assert_eq!(request.check(&roster, later(100), &FakeVerifier), Err(RenewalError::TlsKey));
}
