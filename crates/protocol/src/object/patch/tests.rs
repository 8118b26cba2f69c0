use proptest::collection::vec;
use proptest::proptest;

use super::{Patch, PatchBase, PatchStep, PatchTarget, is_patch};
use super::{Step, diff};
use crate::codec::CodecError;
use crate::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use crate::limits::OBJECT_BYTES_MAX;
use crate::object::attribute_tree::{AttributeSeed, AttributeTree};
use crate::object::marking::{HandlingRules, Marking, Tlp};
use crate::object::unit::{Attribute, PathStep, Unit, UnitKind};
use crate::object::units::Units;

const BASE: PatchBase = PatchBase { version: ObjectVersion(1), index: LeafIndex(7) };

fn unit(number: u128, tlp: Tlp) -> Unit {
    let path = vec![PathStep::Uuid(number.to_be_bytes()), PathStep::Key("value".into())];
    Unit {
        kind: UnitKind::Attribute,
        type_name: "domain".into(),
        uuid: Some(ObjectUuid(number.to_be_bytes())),
        marking: Marking::new(tlp),
        attributes: vec![Attribute { path, value: format!("\"host-{number}.example\"") }],
    }
}

/// Units of two alternating markings.
fn units(count: u128) -> Vec<Unit> {
    (0..count).zip([Tlp::Green, Tlp::Amber].into_iter().cycle()).map(|(number, tlp)| unit(number, tlp)).collect()
}

/// The view without TLP:RED.
fn payload(units: &[Unit], seed: u8) -> Vec<u8> {
    let units: Units = units.to_vec().into();
    let tree = AttributeTree::from_units(&units, [seed; 32], AttributeSeed::tree([seed; 32])).unwrap();
    tree.view(&|_, unit| unit.marking.tlp != Tlp::Red).unwrap().to_bytes()
}

fn round_trip(old: &[Unit], new: &[Unit]) -> Vec<u8> {
    let base = payload(old, 1);
    let whole = payload(new, 2);
    let bytes = Patch::between(BASE, &base, &whole).unwrap().to_bytes();
    assert!(is_patch(&bytes) && !is_patch(&whole));
    assert_eq!(*Patch::from_bytes(&bytes).unwrap().expand(&base).unwrap(), whole);
    bytes
}

#[test]
fn an_insertion_that_renumbers_the_markings_costs_one_unit() {
    let old = units(1_000);
    for position in [0, 1, 500, 1_000] {
        let mut new = old.clone();
        new.insert(position, unit(5_000, Tlp::Clear));
        assert!(round_trip(&old, &new).len() < 300, "{position}");
    }
}

#[test]
fn a_later_destroy_by_time_costs_no_unit() {
    let until = |time: u64| {
        let mut all = units(1_000);
        for unit in &mut all {
            let rules = HandlingRules { destroy_by: Some(UnixSeconds(time)), ..HandlingRules::new(unit.marking.tlp) };
            unit.marking = Marking::stated(rules).unwrap();
        }
        all
    };
    assert!(round_trip(&until(100), &until(200)).len() < 200);
}

#[test]
fn a_patch_of_a_redacted_view_stays_small_and_shows_nothing_withheld() {
    let mut old = units(1_000);
    old.insert(9, unit(7_000, Tlp::Red));
    let mut new = old.clone();
    new.insert(3, unit(7_001, Tlp::Red));
    new.insert(500, unit(5_000, Tlp::Green));
    let patch = round_trip(&old, &new);
    assert!(patch.len() < 2_000, "{}", patch.len());
    assert_eq!(String::from_utf8_lossy(&patch).matches("host-").count(), 1);
}

#[test]
fn dropped_units_are_not_named() {
    let old = units(9);
    let mut new = old.clone();
    new.remove(4);
    new.swap(0, 6);
    new[3].marking = Marking::new(Tlp::Green);
    assert!(!String::from_utf8_lossy(&round_trip(&old, &new)).contains("host-"));
}

#[test]
fn a_stricter_unit_gives_no_patch() {
    let base = payload(&units(9), 1);
    let mut new = units(9);
    new[4].marking = Marking::new(Tlp::Amber);
    assert!(Patch::between(BASE, &base, &payload(&new, 2)).is_none());
    new[4].attributes[0].value = "\"edited.example\"".to_owned();
    assert!(Patch::between(BASE, &base, &payload(&new, 2)).is_none());
}

#[test]
fn a_wrong_base_and_invalid_steps_give_nothing() {
    let base = payload(&units(3), 1);
    let mut patch = Patch::between(BASE, &base, &base).unwrap();
    assert!(patch.expand(&payload(&units(5)[2..], 1)).is_none());
    assert!((0..base.len() / 2).all(|length| patch.expand(&base[..length]).is_none()));
    for (start, count) in [(0, 0), (0, 4), (3, 1), (u32::MAX, u32::MAX)] {
        patch.steps = vec![PatchStep::Copy { start, count, marking: 0 }];
        assert!(patch.expand(&base).is_none());
    }

    let units = &base[patch.head.len()..base.len() - patch.tail.len()];
    patch.target = PatchTarget::of(&[patch.head.as_slice(), units, units, patch.tail.as_slice()].concat());
    patch.steps = (0..2).map(|_| PatchStep::Copy { start: 0, count: 3, marking: 0 }).collect();
    assert!(patch.expand(&base).is_none(), "a small patch must not multiply its base");

    patch.target.bytes = OBJECT_BYTES_MAX + 1;
    assert!(matches!(Patch::from_bytes(&patch.to_bytes()), Err(CodecError::TooLarge { .. })));
}

#[test]
fn an_insertion_a_removal_and_a_move_each_cost_a_few_steps() {
    let steps = |new: &str| diff("abcdef".chars(), new.chars());
    assert_eq!(steps("abcXYdef"), [Step::Copy(0..3), Step::Insert(3..5), Step::Copy(3..6)]);
    assert_eq!(steps("abef"), [Step::Copy(0..2), Step::Copy(4..6)]);
    assert_eq!(steps("defabc"), [Step::Copy(3..6), Step::Copy(0..3)]);
    assert_eq!(diff("aaa".chars(), "aaaa".chars()), [Step::Copy(0..3), Step::Insert(3..4)]);
}

proptest! {
    #[test]
    fn the_steps_give_the_new_sequence_and_copy_nothing_twice(base in vec(0u8..9, 0..30), new in vec(0u8..9, 0..30)) {
        let mut unused: Vec<Option<u8>> = base.iter().copied().map(Some).collect();
        let mut built: Vec<u8> = Vec::new();
        for step in diff(&base, &new) {
            match step {
                Step::Copy(range) => built.extend(unused[range].iter_mut().map(|item| item.take().unwrap())),
                Step::Insert(range) => built.extend(&new[range]),
            }
        }
        assert_eq!(built, new);
    }
}
