//! Tests for conflicting rosters, caused by stolen keys or mistakes, and their resolution.

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest, RosterVersion};
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{HubEntry, HubStatus, RosterBody, SignedRoster};
use cresset_protocol::membership::verify::{RosterConflictEvidence, RosterError, verify_next};
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};

use super::fixtures::*;

const REMOVED: HubId = HubId([3; 16]);

/// A chain with three hubs in version 1.
fn chain() -> RosterChain {
    let founding = founding();
    let first = verify_next(&founding, &sign(&with_hubs(&founding), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
    let file = RosterFile { rosters: vec![founding.signed().clone(), first.signed().clone()] };
    RosterChain::verify_file(&founding.consortium(), &file, NOW, &FakeVerifier).unwrap()
}

fn accept(chain: &mut RosterChain, signed: &SignedRoster) -> Result<RosterAcceptance, RosterError> {
    let accepted = chain.accept(signed, NOW, &FakeVerifier);
    // The chain must survive a round trip through its on-disk format.
    let file = RosterFile::from_bytes(&chain.to_file().to_bytes()).unwrap();
    let reread = RosterChain::verify_file(&founding().consortium(), &file, NOW, &FakeVerifier).unwrap();
    assert_eq!(reread.to_file(), chain.to_file());
    assert_eq!((reread.effective().digest(), reread.is_disputed()), (chain.effective().digest(), chain.is_disputed()));
    accepted
}

fn accept_all(chain: &mut RosterChain, rosters: &[&SignedRoster]) {
    rosters.iter().for_each(|signed| drop(accept(chain, signed).unwrap()));
}

fn successor(chain: &RosterChain, change: impl FnOnce(&mut RosterBody)) -> SignedRoster {
    sign(&next_body(&chain.effective(), change), &OFFICERS[..2])
}

/// Sets the policy digest, to make otherwise equal rosters differ.
fn policy(number: u8) -> impl Fn(&mut RosterBody) {
    move |body| body.policy = Some(PolicyDigest([number; 32]))
}

fn remove(body: &mut RosterBody) {
    body.hubs[2].status = HubStatus::Removed;
}

fn digest(signed: &SignedRoster) -> RosterDigest {
    roster_digest(&signed.body)
}

/// A roster that resolves two conflicting rosters and continues `before`.
fn resolution(
    before: &VerifiedRoster,
    twins: [&SignedRoster; 2],
    change: impl FnOnce(&mut RosterBody),
) -> SignedRoster {
    let version = codec::decode::<RosterBody>(&twins[0].body, usize::MAX).unwrap().version;
    let body = next_body(before, |body| {
        body.version = RosterVersion(version.0 + 1);
        body.predecessors = twins.map(digest).to_vec();
        body.predecessors.sort();
        change(body);
    });
    sign(&body, &OFFICERS[..2])
}

#[test]
fn twins_are_evidence_and_give_nobody_anything() {
    let mut chain = chain();
    let before = chain.current();
    let a = successor(&chain, policy(1));
    let b = successor(&chain, remove);
    assert!(matches!(accept(&mut chain, &a), Ok(RosterAcceptance::Newer(_))));
    assert!(chain.settled().is_ok());
    let Ok(RosterAcceptance::Twin(evidence)) = accept(&mut chain, &b) else { panic!("no twin") };
    evidence.verify(&chain, NOW, &FakeVerifier).unwrap();
    assert_eq!((chain.effective().digest(), chain.taken_out_by_twins()), (before.digest(), vec![REMOVED]));
    assert_eq!(chain.settled().unwrap_err(), RosterError::UnresolvedTwin(RosterVersion(2)));
    assert!(matches!(accept(&mut chain, &a), Ok(RosterAcceptance::Known)));

    // Following only one of the conflicting rosters would let an attacker carry on.
    let onwards = sign(&next_body(&chain.current(), |_| {}), &OFFICERS[..2]);
    assert_eq!(accept(&mut chain, &onwards).unwrap_err(), RosterError::UnresolvedTwin(RosterVersion(2)));

    let mut same = evidence.clone();
    same.second = same.first.clone();
    assert_eq!(same.verify(&chain, NOW, &FakeVerifier), Err(RosterError::Predecessor));
    let generations = RosterConflictEvidence { first: before.signed().clone(), second: evidence.second };
    assert_eq!(generations.verify(&chain, NOW, &FakeVerifier), Err(RosterError::Predecessor));
}

/// Replaced officers must not regain control by resolving an invented conflict.
#[test]
fn a_resolution_is_refused_while_its_twins_are_not_both_held() {
    let mut chain = chain();
    let before = chain.current();
    let new = ["officer-7", "officer-8", "officer-9"];
    let a = successor(&chain, |body| body.officers = new.map(officer).to_vec());
    let b = successor(&chain, policy(1));
    accept(&mut chain, &a).unwrap();
    let unknown = successor(&chain, policy(9));
    for other in [&unknown, &b] {
        let offered = resolution(&before, [&a, other], |_| {});
        assert_eq!(accept(&mut chain, &offered).unwrap_err(), RosterError::Predecessor);
    }
    accept(&mut chain, &b).unwrap();
    let made_up = resolution(&before, [&a, &unknown], |_| {});
    assert_eq!(accept(&mut chain, &made_up).unwrap_err(), RosterError::Predecessor);
    let twice = resolution(&before, [&a, &a], |_| {});
    assert_eq!(accept(&mut chain, &twice).unwrap_err(), RosterError::Predecessor);
    assert!(matches!(accept(&mut chain, &resolution(&before, [&a, &b], |_| {})), Ok(RosterAcceptance::Newer(_))));
    assert!(chain.settled().is_ok());
}

/// One roster removes a hub; the other adds a hub and changes keys. The draft suspends the first hub and ignores the rest.
#[test]
fn officers_go_on_from_the_version_before_the_twins() {
    let mut chain = chain();
    let before = chain.current();
    let admit = |body: &mut RosterBody| {
        body.hubs.push(hub(4, "FI"));
        body.hubs[0].endpoints.clear();
        body.officers = ["officer-7", "officer-8", "officer-9"].map(officer).to_vec();
    };
    let a = successor(&chain, remove);
    let b = successor(&chain, admit);
    accept_all(&mut chain, &[&a, &b]);
    let draft = chain.draft();
    let statuses: Vec<_> = draft.hubs.iter().map(|hub| hub.status).collect();
    assert_eq!(statuses, [HubStatus::Active, HubStatus::Active, HubStatus::Suspended]);
    assert_eq!((&draft.hubs[0], &draft.officers), (&hub(1, "AT"), &before.body().officers));
    assert_eq!(chain.check_unsigned(&codec::encode(&draft), NOW), Ok(draft.clone()));
    accept(&mut chain, &sign(&draft, &OFFICERS[..2])).unwrap();
    assert_eq!(chain.settled().unwrap().version(), RosterVersion(3));
}

/// Rosters crafted to be mutually incompatible can still be resolved, and a hub that one of them removed may return.
#[test]
fn twins_made_to_contradict_each_other_are_resolved() {
    let mut chain = chain();
    let before = chain.current();
    let a = successor(&chain, |body| {
        body.hubs.push(hub(4, "FI"));
        body.hubs[2].status = HubStatus::Removed;
    });
    let b = successor(&chain, |body| {
        body.hubs.push(HubEntry { id: HubId([4; 16]), ..hub(5, "SE") });
        body.hubs[2].status = HubStatus::Left;
        body.issued.0 += 200;
    });
    accept_all(&mut chain, &[&a, &b]);
    accept(&mut chain, &resolution(&before, [&a, &b], |_| {})).unwrap();
    assert!(chain.settled().unwrap().is_active(&REMOVED));
}

/// Hubs accept the same resolution whichever subset of the conflicting rosters they have seen.
#[test]
fn any_two_of_many_twins_lead_to_the_same_resolution() {
    let before = chain().current();
    let twins: Vec<_> = (0..20).map(|number| successor(&chain(), policy(number))).collect();
    let end = resolution(&before, [&twins[0], &twins[1]], |_| {});
    let a = &twins[0];
    let b = &twins[1];
    let c = &twins[2];
    let seen: [Vec<&SignedRoster>; 5] = [vec![a, b], vec![c, a], vec![b, c], vec![c], twins.iter().rev().collect()];
    for seen in seen {
        let mut chain = chain();
        accept_all(&mut chain, &seen);
        // Sync from a hub that has also seen all conflicting rosters.
        let mut sender = self::chain();
        twins.iter().chain([&end]).for_each(|signed| drop(accept(&mut sender, signed)));
        accept_all(&mut chain, &sender.to_file().rosters.iter().skip(2).collect::<Vec<_>>());
        assert_eq!(chain.settled().unwrap().digest(), digest(&end), "after {} twins", seen.len());
        let next = successor(&chain, |_| {});
        accept(&mut chain, &next).unwrap();
        let held: Vec<_> = chain.iter().map(|roster| roster.version().0).collect();
        assert_eq!(held, [0, 1, 2, 2, 3, 4], "a reader needs the two that are named");
    }
}

/// Attackers sign a competing resolution, which creates a new conflict.
#[test]
fn rival_resolutions_are_twins_and_are_resolved_by_the_next_version() {
    let before = chain().current();
    let [a, b, c] = [1, 2, 3].map(|number| successor(&chain(), policy(number)));
    for others in [[&a, &b], [&a, &c], [&b, &c]] {
        let ours = resolution(&before, [&a, &b], |_| {});
        let theirs = resolution(&before, others, remove);
        let next = resolution(&before, [&ours, &theirs], policy(7));
        for [first, second] in [[&ours, &theirs], [&theirs, &ours]] {
            let mut chain = chain();
            accept_all(&mut chain, &[&a, &b, &c, first]);
            assert!(chain.settled().is_ok());
            assert!(matches!(accept(&mut chain, second), Ok(RosterAcceptance::Twin(_))));
            assert_eq!((chain.effective().digest(), chain.taken_out_by_twins()), (before.digest(), vec![REMOVED]));
            accept(&mut chain, &next).unwrap();
            assert_eq!(chain.settled().unwrap().digest(), digest(&next));
            let onwards = successor(&chain, |_| {});
            accept(&mut chain, &onwards).unwrap();
        }
    }
}

/// Neither conflicting rosters nor competing resolutions appear among the rosters that were in force.
#[test]
fn twins_that_were_set_aside_were_never_in_force() {
    let before = chain().current();
    let [a, b] = [1, 2].map(|number| successor(&chain(), policy(number)));
    let ours = resolution(&before, [&a, &b], |_| {});
    let theirs = resolution(&before, [&a, &b], remove);
    let end = resolution(&before, [&ours, &theirs], |_| {});
    let mut chain = chain();
    let in_force = |chain: &RosterChain| chain.in_force().iter().map(|roster| roster.digest()).collect::<Vec<_>>();
    let first = [chain.founding().digest(), before.digest()];
    for (signed, last) in [(&a, Some(&a)), (&b, None), (&ours, Some(&ours)), (&theirs, None), (&end, Some(&end))] {
        accept(&mut chain, signed).unwrap();
        assert_eq!(in_force(&chain), [&first[..], &last.map(digest).into_iter().collect::<Vec<_>>()].concat());
    }
    let onwards = successor(&chain, |_| {});
    accept(&mut chain, &onwards).unwrap();
    assert_eq!(in_force(&chain), [&first[..], &[digest(&end), digest(&onwards)]].concat());
}

#[test]
fn a_late_twin_of_an_older_version_is_evidence_and_changes_nothing() {
    let mut chain = chain();
    let a = successor(&chain, policy(1));
    let late = successor(&chain, remove);
    accept(&mut chain, &a).unwrap();
    let next = successor(&chain, |_| {});
    accept(&mut chain, &next).unwrap();
    let before = chain.to_file();
    let Ok(RosterAcceptance::Twin(evidence)) = accept(&mut chain, &late) else { panic!("no evidence") };
    evidence.verify(&chain, NOW, &FakeVerifier).unwrap();
    assert_eq!((chain.to_file(), chain.settled().unwrap().version()), (before, RosterVersion(3)));
    // Without a quorum it proves nothing.
    let mut short = late;
    short.signatures.pop();
    let refused = accept(&mut chain, &short).unwrap_err();
    assert_eq!(refused, RosterError::Quorum { count: 1, needed: 2 });
}
