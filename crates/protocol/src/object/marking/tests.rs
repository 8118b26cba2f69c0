//! Tests that merging markings is commutative, associative and idempotent, and never weakens.

use proptest::collection::btree_set;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::Tlp;
use super::*;
use crate::codec::{self, CodecError};

fn countries() -> impl Strategy<Value = BTreeSet<Country>> {
    btree_set(select(vec!["AT", "EE", "LU"]).prop_map(|code| Country::parse(code).unwrap()), 0..3)
}

fn hubs() -> impl Strategy<Value = BTreeSet<HubId>> {
    btree_set((0u8..3).prop_map(|n| HubId([n; 16])), 0..3)
}

fn texts() -> impl Strategy<Value = BTreeSet<String>> {
    btree_set(select(vec!["a", "b"]).prop_map(str::to_owned), 0..3)
}

fn seconds() -> impl Strategy<Value = Option<UnixSeconds>> {
    option::of((0u64..3).prop_map(UnixSeconds))
}

prop_compose! {
    fn marking()(
        (tlp, pap, exercise, strip_attribution, tlp_is_default) in
            (select(Tlp::ALL.to_vec()), select(Pap::ALL.to_vec()), any::<bool>(), any::<bool>(), any::<bool>()),
        (releasable_to, not_releasable_to) in (option::of(countries()), countries()),
        (releasable_to_hubs, not_releasable_to_hubs) in (option::of(hubs()), hubs()),
        groups in option::of(btree_set((0u8..3).prop_map(|n| GroupId([n; 16])), 0..3)),
        (purposes, lawful_bases, classifications, licences, languages) in (texts(), texts(), texts(), texts(), texts()),
        (not_before, destroy_by) in (seconds(), seconds()),
        identifier_role in option::of(select(vec![
            IdentifierRole::Attacker, IdentifierRole::Unknown, IdentifierRole::Bystander, IdentifierRole::Victim,
        ])),
        held in option::of(select(vec![
            HeldReason::UnknownRole, HeldReason::UnknownLabel, HeldReason::LookAlikeLabel, HeldReason::Classified,
        ])),
    ) -> Marking {
        let handling = HandlingRules {
            tlp, pap, releasable_to, not_releasable_to, not_releasable_to_hubs, groups, purposes, lawful_bases,
            classifications, exercise, not_before, destroy_by, licences, strip_attribution, languages, identifier_role,
            tlp_is_default, held, releasable_to_hubs,
        };
        Marking::stated(handling).unwrap()
    }
}

/// Whether the marking permits release to the given recipient at the given time.
fn lets_go(marking: &Marking, (country, hub, groups, now): &(Country, HubId, BTreeSet<GroupId>, UnixSeconds)) -> bool {
    marking.releasable_to.as_ref().is_none_or(|list| list.contains(country))
        && !marking.not_releasable_to.contains(country)
        && marking.releasable_to_hubs.as_ref().is_none_or(|list| list.contains(hub))
        && !marking.not_releasable_to_hubs.contains(hub)
        && marking.groups.as_ref().is_none_or(|list| !list.is_disjoint(groups))
        && marking.not_before.is_none_or(|time| time <= *now)
        && marking.destroy_by.is_none_or(|time| *now < time)
        && marking.held.is_none()
        && marking.classifications.is_empty()
}

proptest! {
    #[test]
    fn merging_is_a_semilattice(a in marking(), b in marking(), c in marking()) {
        prop_assert_eq!(a.merge(&a), a.clone());
        prop_assert_eq!(a.merge(&b), b.merge(&a));
        prop_assert_eq!(a.merge(&b).merge(&c), a.merge(&b.merge(&c)));
        prop_assert!(a.merge(&b).at_least_as_strict_as(&a) && a.merge(&b).at_least_as_strict_as(&b));
        prop_assert_eq!(a.at_least_as_strict_as(&b) && b.at_least_as_strict_as(&a), a == b);
    }

    #[test]
    fn nobody_gets_more_after_a_merge(
        a in marking(), b in marking(), country in select(vec!["AT", "EE", "LU"]), hub in 0u8..3,
        group in btree_set((0u8..3).prop_map(|n| GroupId([n; 16])), 1..2), now in 0u64..3,
    ) {
        let to = (Country::parse(country).unwrap(), HubId([hub; 16]), group, UnixSeconds(now));
        let merged = a.merge(&b);
        prop_assert!(!lets_go(&merged, &to) || (lets_go(&a, &to) && lets_go(&b, &to)));
        prop_assert!(merged.tlp >= a.tlp && merged.tlp >= b.tlp && merged.pap >= a.pap && merged.pap >= b.pap);
    }

    #[test]
    fn a_marking_has_one_encoding(marking in marking()) {
        prop_assert_eq!(codec::decode::<Marking>(&codec::encode(&marking), 1 << 12), Ok(marking));
    }
}

#[test]
fn an_agreed_default_takes_the_place_of_no_label_and_is_never_clear() {
    let check = |agreed, expected| assert_eq!(Marking::unlabelled().with_default_tlp(agreed).tlp, expected);
    check(Tlp::Clear, Tlp::AmberStrict);
    check(Tlp::Green, Tlp::Green);
    check(Tlp::Red, Tlp::Red);
    assert!(Marking::unlabelled().with_default_tlp(Tlp::Green).tlp_is_default);
    let before = |tlp| Marking::unlabelled().with_default_tlp(tlp);
    assert_eq!(before(Tlp::Green).with_default_tlp(Tlp::Amber).tlp, Tlp::Amber, "another agreement since");
    assert_eq!(before(Tlp::Red).with_default_tlp(Tlp::Green).tlp, Tlp::Red);
    assert_eq!(Marking::new(Tlp::Red).with_default_tlp(Tlp::Green), Marking::new(Tlp::Red));
    let stated = HandlingRules { tlp: Tlp::AmberStrict, ..HandlingRules::new(Tlp::Red) };
    assert_eq!(Marking::stated(stated).unwrap().with_default_tlp(Tlp::Green).tlp, Tlp::AmberStrict);
}

#[test]
fn a_marking_beyond_its_limits_is_neither_stated_nor_read() {
    let many = || (0..=MARKING_LIST_MAX).map(|n| n.to_string()).collect();
    let check = |handling: fn(BTreeSet<String>) -> HandlingRules, list: BTreeSet<String>, expected: MarkingError| {
        let bytes = codec::encode(&handling(list.clone()));
        assert_eq!(Marking::stated(handling(list)), Err(expected));
        assert!(matches!(codec::decode::<Marking>(&bytes, 1 << 16), Err(CodecError::Shape(_))));
    };
    let licensed = |licences| HandlingRules { licences, ..HandlingRules::new(Tlp::Green) };
    check(licensed, many(), MarkingError::TooMany { field: "licences", len: MARKING_LIST_MAX + 1 });
    let long = BTreeSet::from(["x".repeat(MARKING_TEXT_BYTES_MAX + 1)]);
    check(licensed, long, MarkingError::TooLong { field: "licences" });
}

#[test]
fn what_is_false_or_empty_is_absent() {
    let plain = codec::encode(&Marking::new(Tlp::Green));
    assert_eq!(plain, [0xa2, 0x00, 0x01, 0x01, 0x02]);
    for spelt_out in [[0xa3, 0x00, 0x01, 0x01, 0x02, 0x09, 0xf4], [0xa3, 0x00, 0x01, 0x01, 0x02, 0x03, 0x80]] {
        assert_eq!(codec::decode::<Marking>(&spelt_out, 64), Err(CodecError::UnknownContent));
    }
}

#[test]
fn user_input_names_exactly_one_label_in_any_usual_spelling() {
    for tlp in Tlp::ALL {
        assert_eq!(Tlp::from_user_input(tlp.label()), Some(tlp));
    }
    assert_eq!(Tlp::from_user_input("tlp:white"), Some(Tlp::Clear));
    for text in ["amber+strict", "amber-strict", "Amber Strict", " TLP: amber + strict "] {
        assert_eq!(Tlp::from_user_input(text), Some(Tlp::AmberStrict), "{text}");
    }
    for text in ["", "tlp:", "amber+", "amber strct", "green red", "pap:green"] {
        assert_eq!(Tlp::from_user_input(text), None, "{text}");
    }
}

#[test]
fn equal_markings_have_one_number_wherever_they_stand() {
    let mut numbers = MarkingInterner::default();
    let green = Marking::new(Tlp::Green);
    assert_eq!(numbers.look_up_and_cache_number(&green), None);
    assert_eq!((numbers.assign_next_number(&green), numbers.assign_next_number(&Marking::new(Tlp::Red))), (0, 1));
    // Each marking is a new allocation, which may reuse an earlier address.
    for round in 0..2 * OBJECT_MARKINGS_MAX {
        let (tlp, number) = if round % 2 == 0 { (Tlp::Green, 0) } else { (Tlp::Red, 1) };
        assert_eq!(numbers.look_up_and_cache_number(&Marking::new(tlp)), Some(number));
    }
    assert_eq!(numbers.look_up_and_cache_number(&green), Some(0));
}
