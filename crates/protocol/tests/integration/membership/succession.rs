//! Tests for invalid and valid requests for a new log generation.

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, Country, HubId, LogId, UnixSeconds};
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_SECONDS_MAX};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::renewal::{SuccessionError, SuccessionRequest};
use cresset_protocol::membership::verify::{check_unsigned, verify_next};

use super::fixtures::*;

fn roster() -> VerifiedRoster {
    let founding = founding();
    verify_next(&founding, &sign(&with_hubs(&founding), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap()
}

fn later(seconds: u64) -> UnixSeconds {
    UnixSeconds(NOW.0 + seconds)
}

#[test]
fn a_listed_next_generation_ends_the_log_before() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let manifest = next_manifest(roster.consortium(), &hub);
    let checked = succession(&manifest, &hub).check(&roster, later(100), &FakeVerifier).unwrap();
    assert_eq!((checked.manifest(), checked.before().size.0), (&manifest, 9));
    let body = next_body(&roster, |body| {
        body.issued = later(100);
        checked.apply(&mut body.hubs[0], body.issued);
    });
    check_unsigned(&roster, &codec::encode(&body), later(100)).unwrap();
    let next = verify_next(&roster, &sign(&body, &OFFICERS[..2]), later(100), &FakeVerifier).unwrap();
    let entry = next.hub(&hub.id).unwrap();
    assert_eq!(entry.current_log().unwrap().id, checked.log_id());
    assert_eq!(entry.logs[0].keys[0].until, Some(later(100)));
    // The same request cannot be listed again, nor after another one.
    let again = succession(&manifest, &hub).check(&next, later(100), &FakeVerifier);
    assert_eq!(again, Err(SuccessionError::Generation));
}

#[test]
fn every_departure_is_refused_by_name() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let check = |change: &dyn Fn(&mut LogManifest), expected: SuccessionError| {
        let mut manifest = next_manifest(roster.consortium(), &hub);
        change(&mut manifest);
        let request = succession(&manifest, &hub);
        assert_eq!(request.check(&roster, later(100), &FakeVerifier), Err(expected));
    };
    let other = ConsortiumId([1; 32]);
    let consortium = SuccessionError::Consortium { expected: roster.consortium(), found: other };
    check(&|log| log.consortium = other, consortium);
    check(&|log| log.hub = HubId([77; 16]), SuccessionError::UnknownHub(HubId([77; 16])));
    check(&|log| log.prologue = None, SuccessionError::Generation);
    check(&|log| log.prologue.as_mut().unwrap().log = LogId([77; 32]), SuccessionError::Generation);
    check(&|log| log.origin = log.origin.next_generation().unwrap(), SuccessionError::Generation);
    check(&|log| log.hub = roster.hubs()[1].id, SuccessionError::Generation);
    check(&|log| log.created = later(100 + CLOCK_SKEW_SECONDS_MAX + 1), SuccessionError::Age);
}

#[test]
fn possession_is_proven_by_the_known_hub_and_both_new_keys() {
    let roster = roster();
    let hub = roster.hubs()[0].clone();
    let manifest = next_manifest(roster.consortium(), &hub);
    let good = succession(&manifest, &hub);
    let thief = succession(&manifest, &crate::membership::fixtures::hub(8, Country::parse("FI").unwrap().as_str()));
    let check = |request: SuccessionRequest, expected: SuccessionError| {
        assert_eq!(request.check(&roster, later(100), &FakeVerifier), Err(expected));
    };
    check(thief, SuccessionError::Possession("authentication"));
    let other = succession(&LogManifest { created: later(61), ..manifest }, &hub);
    check(SuccessionRequest { log: other.log, ..good.clone() }, SuccessionError::Possession("log"));
    assert_eq!(good.check(&roster, later(60 + ENROLMENT_SECONDS_MAX), &FakeVerifier), Err(SuccessionError::Age));
}
