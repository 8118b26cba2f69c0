//! Tests for valid and invalid departure proofs.

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::public::{CloseShare, DestructionStatus, PublicShare, RosterShare};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::proven_leaf::{CheckedDeparture, ProvenLeaf, ProvenLeafError};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::verify::{check_unsigned, verify_next};
use cresset_protocol::suite::Suite;

use super::fixtures::*;

const SUITE: Suite = Suite::Hybrid2026;

fn roster() -> VerifiedRoster {
    let founding = founding();
    verify_next(&founding, &sign(&with_hubs(&founding), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap()
}

fn close(destruction: Option<DestructionStatus>) -> PublicShare {
    PublicShare::Close(CloseShare {
        kind: KindTag,
        suite: SUITE,
        reason: EndReason::Planned,
        successor: None,
        destruction,
    })
}

#[test]
fn officers_list_a_hub_as_gone_by_its_own_word() {
    let roster = roster();
    let departure = proven_leaf(&roster, 1, &close(Some(DestructionStatus::SomeKept)), 0);
    let checked = departure.departs(&roster, &FakeVerifier).unwrap();
    assert_eq!(checked, CheckedDeparture { hub: roster.hubs()[1].id, destruction: DestructionStatus::SomeKept });
    let later = UnixSeconds(NOW.0 + 60);
    let body = next_body(&roster, |body| {
        body.issued = later;
        checked.apply(&mut body.hubs[1], later);
    });
    check_unsigned(&roster, &codec::encode(&body), later).unwrap();
    assert_eq!((body.hubs[1].status, body.hubs[1].logs[0].keys_at(later)), (HubStatus::Left, None));
    let next = verify_next(&roster, &sign(&body, &OFFICERS[..2]), later, &FakeVerifier).unwrap();
    assert_eq!(departure.departs(&next, &FakeVerifier), Err(ProvenLeafError::NotAnActiveLog));
}

#[test]
fn nothing_less_is_a_departure() {
    let roster = roster();
    let check = |leaf: ProvenLeaf, expected| assert_eq!(leaf.departs(&roster, &FakeVerifier), Err(expected));
    let left = close(Some(DestructionStatus::Complete));
    check(proven_leaf(&roster, 1, &left, 1), ProvenLeafError::NoDeparture);
    check(proven_leaf(&roster, 1, &close(None), 0), ProvenLeafError::NoDeparture);
    let version = RosterVersion(1);
    let digest = RosterDigest([0; 32]);
    let other = RosterShare { kind: KindTag, suite: SUITE, version, digest, successor: None };
    check(proven_leaf(&roster, 1, &PublicShare::Roster(other), 0), ProvenLeafError::NoDeparture);
    let unknown = ProvenLeaf { log: LogId([77; 32]), ..proven_leaf(&roster, 1, &left, 0) };
    check(unknown, ProvenLeafError::NotAnActiveLog);
    let foreign = ProvenLeaf { log: roster.hubs()[0].logs[0].id, ..proven_leaf(&roster, 1, &left, 0) };
    assert!(matches!(foreign.departs(&roster, &FakeVerifier), Err(ProvenLeafError::Note(_))));
}
