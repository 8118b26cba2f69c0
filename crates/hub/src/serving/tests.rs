use cresset_protocol::ids::{HeaderDigest, HubId, LogId, ObjectRoot, UnixSeconds};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const UUID: ObjectUuid = ObjectUuid([1; 16]);
const LOG: LogId = LogId([2; 32]);

fn name(version: u64, index: u64) -> ObjectRef {
    ObjectRef { uuid: UUID, version: ObjectVersion(version), log: LOG, index: LeafIndex(index) }
}

fn copy(version: u64, index: u64, standing: ObjectStatus) -> ObjectRecord {
    ObjectRecord {
        object: name(version, index),
        origin: HubId([3; 16]),
        standing,
        stored: UnixSeconds(1),
        object_root: ObjectRoot([4; 32]),
        header: Some(HeaderDigest([5; 32])),
        format: "misp".into(),
        title: String::new(),
        marking: Vec::new(),
        units: 1 + index % 2,
        data_key: Some(DataKeyId(index)),
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    }
}

fn exclusion(scope: Scope, last: ObjectRef, cause: Cause) -> Exclusion {
    Exclusion { scope, last, cause, marking: None }
}

fn settle(copies: &mut [ObjectRecord], exclusions: &[Exclusion]) {
    let statuses = decide(copies, exclusions, |_| false);
    copies.iter_mut().zip(statuses).for_each(|(copy, status)| copy.standing = status);
}

/// What a reader gets, by the store's rule.
fn served(copies: &[ObjectRecord]) -> Option<ObjectRef> {
    let counted = copies.iter().filter(|copy| !matches!(copy.standing, ObjectStatus::Held | ObjectStatus::Dropped));
    let newest = counted
        .max_by_key(|it| (it.object.version, it.standing == ObjectStatus::Withdrawn, it.units, it.object.index))?;
    (newest.standing == ObjectStatus::Admitted).then_some(newest.object)
}

/// Up to four versions in two views each.
fn any_copies() -> impl Strategy<Value = Vec<ObjectRecord>> {
    let status = prop::sample::select(vec![
        None,
        Some(ObjectStatus::Held),
        Some(ObjectStatus::Admitted),
        Some(ObjectStatus::Admitted),
    ]);
    prop::collection::vec(status, 8).prop_map(|statuses| {
        (0..).zip(statuses).filter_map(|(index, status)| Some(copy(index / 2, index, status?))).collect()
    })
}

fn any_exclusions(causes: Vec<Cause>) -> impl Strategy<Value = Vec<Exclusion>> {
    let one = (prop::sample::select(vec![Scope::Copy, Scope::UpTo]), 0..8_u64, prop::sample::select(causes));
    prop::collection::vec(one.prop_map(|(scope, index, cause)| exclusion(scope, name(index / 2, index), cause)), 0..6)
}

/// The causes that are facts of a log or of the clock, and so may be learnt in any order.
const UNORDERED: [Cause; 6] = [
    Cause::SuccessorUnserved,
    Cause::Superseded,
    Cause::InputEnded,
    Cause::Expired,
    Cause::Withdrawn(0),
    Cause::Withdrawn(3),
];
const OTHERS: [Cause; 5] =
    [Cause::HoldLifted, Cause::SuccessorDelivered, Cause::Erased, Cause::Replaced, Cause::Rejected];

#[derive(Clone, Debug)]
enum Event {
    Arrives(Box<ObjectRecord>),
    Excluded(Exclusion),
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn decide_ignores_order_and_repetition(
        copies in any_copies(),
        (exclusions, shuffled) in any_exclusions([&UNORDERED[..], &OTHERS].concat()).prop_flat_map(|once| {
            (Just(once.clone()), Just([once.clone(), once].concat()).prop_shuffle())
        }),
        trusted in 0..9_u64,
    ) {
        let is_quarantined = |copy: &ObjectRecord| copy.object.index.0 >= trusted;
        let expected = decide(&copies, &exclusions, is_quarantined);
        prop_assert_eq!(&decide(&copies, &shuffled, is_quarantined), &expected);

        let reversed = Vec::from_iter(copies.iter().rev().cloned());
        prop_assert!(decide(&reversed, &shuffled, is_quarantined).iter().rev().eq(&expected));

        let settled = Vec::from_iter(copies.into_iter().zip(&expected).map(|(copy, status)| ObjectRecord { standing: *status, ..copy }));
        prop_assert_eq!(decide(&settled, &exclusions, is_quarantined), expected);
    }

    #[test]
    fn no_excluded_copy_is_served(mut copies in any_copies(), exclusions in any_exclusions([&UNORDERED[..], &OTHERS].concat())) {
        settle(&mut copies, &exclusions);
        prop_assert_eq!(served(&copies).and_then(|copy| find_cause(&copy, &copies, &exclusions)), None);
    }

    #[test]
    fn the_same_copy_is_served_whether_an_exclusion_comes_before_it_or_after(
        (mut copies, exclusions, events) in (any_copies(), any_exclusions(UNORDERED.to_vec())).prop_flat_map(|(copies, exclusions)| {
            let arrivals = copies.iter().cloned().map(Box::new).map(Event::Arrives);
            let events = Vec::from_iter(arrivals.chain(exclusions.iter().cloned().map(Event::Excluded)));
            (Just(copies), Just(exclusions), Just(events).prop_shuffle())
        }),
    ) {
        let mut arrived = Vec::new();
        let mut known = Vec::new();
        for event in events {
            match event {
                Event::Arrives(copy) => arrived.push(*copy),
                Event::Excluded(exclusion) => known.push(exclusion),
            }
            settle(&mut arrived, &known);
        }

        settle(&mut copies, &exclusions);
        prop_assert_eq!(served(&arrived), served(&copies));
    }
}

#[test]
fn an_erased_view_gives_way_to_a_fuller_one_and_a_withdrawn_one_does_not() {
    for (cause, expected) in [(Cause::Erased, Some(name(1, 3))), (Cause::Withdrawn(0), None)] {
        let mut copies = [copy(1, 2, ObjectStatus::Admitted), copy(1, 3, ObjectStatus::Admitted)];
        settle(&mut copies, &[exclusion(Scope::Copy, name(1, 2), cause)]);
        assert_eq!(served(&copies), expected);
    }
}

#[test]
fn a_delivered_successor_hides_its_predecessor_only_once_it_is_lost() {
    let exclusions = [exclusion(Scope::UpTo, name(1, 4), Cause::SuccessorDelivered)];
    let copies = [copy(1, 2, ObjectStatus::Admitted), copy(2, 4, ObjectStatus::Admitted)];
    assert_eq!(decide(&copies, &exclusions, |copy| copy.object.index.0 == 4), [ObjectStatus::Admitted; 2]);
    assert_eq!(decide(&copies[..1], &exclusions, |_| false), [ObjectStatus::Withdrawn]);
}
