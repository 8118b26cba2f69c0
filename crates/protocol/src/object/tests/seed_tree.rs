//! Views of a seed tree: their size, and what their seeds open.

use proptest::prelude::*;

use super::{arbitrary_units, marking, numbered, object, open, sample, verify};
use crate::object::attribute_tree::{AttributeSeed, AttributeTree};
use crate::object::cti::{Attribute, CtiObject, Unit};
use crate::object::marking::Tlp;
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::redact::redact_attributes;
use crate::object::tree_leaf::{NodePosition, SeedTree};
use crate::object::view::wire::{Gap, SeededPart, ViewPayload};
use crate::object::view::{self, ViewError};
use crate::suite::Suite;

const SEED: [u8; 32] = [3; 32];

fn publish(object: &CtiObject) -> (AttributeTree<'_>, PublishShare) {
    let tree = AttributeTree::build(object, AttributeSeed::tree(SEED)).unwrap();
    let strictest = object.units.iter().fold(marking(Tlp::Red), |all, unit| all.merge(&unit.marking));
    let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(object, &tree), strictest);
    (tree, share)
}

/// The same layout with flat salts. Its redacted views state the index of each leaf.
fn flat_tree(object: &CtiObject) -> AttributeTree<'_> {
    AttributeTree::build(object, AttributeSeed::new(SEED)).unwrap()
}

/// Withholds the TLP:RED units of the sample, and one attribute of another unit.
fn is_shown(_: usize, unit: &Unit, attribute: Option<&Attribute>) -> bool {
    unit.marking.tlp != Tlp::Red && attribute.is_none_or(|attribute| attribute.value != "\"v4-2\"")
}

/// Selects units and attributes by the bits of `mask`.
fn is_in(mask: u64, unit: &Unit, attribute: Option<&Attribute>) -> bool {
    let of_value: u32 = attribute.map_or(0, |attribute| attribute.value.bytes().map(u32::from).sum());
    mask.rotate_right(u32::from(unit.uuid.unwrap().0[0]) + of_value) & 3 != 0
}

proptest! {
    #[test]
    fn any_holder_redacts_as_the_origin_would(units in arbitrary_units(), first: u64, second: u64) {
        let object = object(units);
        let (tree, share) = publish(&object);
        let Ok(held) = tree.view_attributes(&|_, unit, field| is_in(first, unit, field)) else { return Ok(()) };
        let held = held.to_bytes();

        let direct = tree.view_attributes(&|_, unit, field| is_in(first, unit, field) && is_in(second, unit, field));
        let further = redact_attributes(&held, &share, &|unit, field| is_in(second, unit, field));
        prop_assert_eq!(further, direct.map(|view| view.to_bytes()));
    }

    #[test]
    fn the_seeds_in_a_payload_open_exactly_its_disclosed_leaves(units in arbitrary_units(), mask: u64) {
        let object = object(units);
        let (tree, _) = publish(&object);
        let keep = |_: usize, unit: &Unit, field: Option<&Attribute>| is_in(mask, unit, field);
        let Some(view) = tree.view_attributes(&keep).ok().filter(|view| !view.is_full()) else { return Ok(()) };
        let part = open(&view).seeded.unwrap();
        let sent: Vec<[u8; 32]> = part.seeds.iter().map(|seed| **seed).chain(part.rest.iter().map(|hash| hash.0)).collect();

        let root = NodePosition::root(tree.padded_count());
        let mut seeds = SeedTree::new(root, SEED);
        let is_open = |leaf: &u64| {
            (0..=root.level).any(|level| sent.contains(&seeds.derive_seed(NodePosition { level, index: *leaf >> level }).unwrap()))
        };
        let opened: Vec<u64> = root.leaf_range().filter(is_open).collect();

        let mut disclosed = Vec::new();
        for unit in open(&flat_tree(&object).view_attributes(&keep).unwrap()).units {
            let index = unit.opening.unwrap().index;
            disclosed.push(index);
            disclosed.extend(unit.leaves.iter().map(|leaf| index + 1 + u64::from(leaf.opened.unwrap().0)));
        }
        prop_assert_eq!(opened, disclosed);
    }
}

#[test]
fn one_withheld_field_adds_less_than_a_tenth() {
    for units in [100, 1_000] {
        let object = object((0..units).map(|number| numbered(number, Tlp::Green)).collect());
        let (tree, share) = publish(&object);
        let cut = tree.view_attributes(&|number, unit, field| number != 37 || field != unit.attributes.get(5)).unwrap();
        assert_eq!(view::verify(&cut.to_bytes(), &share).unwrap().units().values(), object.units.values() - 1);
        assert!(cut.bytes() * 10 <= tree.full_view().bytes() * 11, "{units} units: {} bytes", cut.bytes());
    }
}

#[test]
fn a_full_copy_keeps_its_scheme() {
    let object = sample();
    let (tree, share) = publish(&object);
    let full = tree.full_view().to_bytes();
    assert_eq!(view::verify(&full, &share).unwrap().seed(), Some(&AttributeSeed::tree(SEED)));

    let flat = flat_tree(&object).full_view().to_bytes();
    assert_eq!(view::verify(&flat, &share).unwrap_err(), ViewError::Root);
}

#[test]
fn a_wrong_proof_is_refused() {
    let object = sample();
    let (tree, share) = publish(&object);
    let good = open(&tree.view_attributes(&is_shown).unwrap());
    let refusal = |change: &dyn Fn(&mut SeededPart)| {
        let mut payload = good.clone();
        change(payload.seeded.as_mut().unwrap());
        verify(&payload, &share).unwrap_err()
    };
    let gap = |unit, skipped| Gap { unit, skipped, withheld: Vec::new() };
    assert_eq!(refusal(&|part| part.seeds.truncate(1)), ViewError::SeedCount);
    assert_eq!(refusal(&|part| part.seeds.push(SEED.into())), ViewError::SeedCount);
    assert_eq!(refusal(&|part| part.seeds.swap(0, 1)), ViewError::Root);
    assert_eq!(refusal(&|part| part.rest.truncate(1)), ViewError::RestCount);
    assert_eq!(refusal(&|part| part.gaps[0].skipped = u64::MAX), ViewError::Index);
    assert_eq!(refusal(&|part| part.gaps[0].withheld = vec![2, 2]), ViewError::Index);
    assert_eq!(refusal(&|part| part.gaps[0].withheld = vec![u32::MAX]), ViewError::Index);
    assert_eq!(refusal(&|part| part.gaps.push(gap(3, 0))), ViewError::Index);
    assert_eq!(refusal(&|part| part.gaps.push(gap(4, 1))), ViewError::Index);
    assert_eq!(refusal(&|part| part.gaps.push(gap(0, 1))), ViewError::Index);

    let explicit = open(&flat_tree(&object).view_attributes(&is_shown).unwrap());
    let with_openings = ViewPayload { units: explicit.units, ..good.clone() };
    assert_eq!(verify(&with_openings, &share).unwrap_err(), ViewError::Form);
    let two_proofs = ViewPayload { redacted: explicit.redacted, ..good };
    assert_eq!(verify(&two_proofs, &share).unwrap_err(), ViewError::Form);
}

#[test]
fn no_flipped_byte_verifies() {
    let object = sample();
    let (tree, share) = publish(&object);
    for bytes in [tree.full_view().to_bytes(), tree.view_attributes(&is_shown).unwrap().to_bytes()] {
        assert!(view::verify(&bytes, &share).is_ok());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(view::verify(&changed, &share).is_err(), "byte {at}");
        }
    }
}

#[test]
fn two_versions_of_equal_content_share_no_hash_or_seed() {
    let object = sample();
    let proof = |seed| {
        let tree = AttributeTree::build(&object, AttributeSeed::tree(seed)).unwrap();
        open(&tree.view_attributes(&is_shown).unwrap()).seeded.unwrap()
    };
    let first = proof([1; 32]);
    let second = proof([2; 32]);
    assert!(!first.rest.iter().any(|hash| second.rest.contains(hash)));
    assert!(!first.seeds.iter().any(|seed| second.seeds.contains(seed)));
}
