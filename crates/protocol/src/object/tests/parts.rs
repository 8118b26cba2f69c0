//! Splitting payloads into units and proofs, and joining them.

use std::collections::BTreeSet;
use std::io::{self, Read};

use super::{marking, sample, seed};
use crate::codec;
use crate::object::attribute_tree::{AttributeSeed, AttributeTree};
use crate::object::marking::Tlp;
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::view::parts::{UnitDecoder, ViewProof, join, split};
use crate::object::view::{VerifiedView, verify};
use crate::suite::Suite;

fn parts_of(payload: &[u8]) -> (ViewProof, Vec<Vec<u8>>) {
    let mut units = Vec::new();
    let proof = split(payload, |unit| {
        units.push(unit.to_vec());
        Ok(())
    });
    (ViewProof::from_bytes(&proof.unwrap().to_bytes()).unwrap(), units)
}

fn joined(proof: &ViewProof, units: &[Vec<u8>]) -> io::Result<Vec<u8>> {
    let mut payload = Vec::new();
    join(proof.clone(), units.iter().map(io::Result::Ok)).read_to_end(&mut payload)?;
    Ok(payload)
}

#[test]
fn every_form_has_the_same_unit_bytes_and_joins_exactly() {
    let object = sample();
    let mut distinct = BTreeSet::new();
    for seed in [seed(), AttributeSeed::tree([4; 32])] {
        let tree = AttributeTree::build(&object, seed).unwrap();
        let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(&object, &tree), marking(Tlp::Red));
        for view in [tree.full_view(), tree.view(&|number, _| number > 0).unwrap()] {
            let payload = view.to_bytes();
            let (proof, units) = parts_of(&payload);
            assert_eq!(joined(&proof, &units).unwrap(), payload);
            let decoded = units.iter().map(|unit| UnitDecoder::default().decode(unit).unwrap()).collect();
            let restored = VerifiedView::from_authenticated(share.clone(), decoded, Some(&proof));
            assert_eq!(restored, verify(&payload, &share).unwrap());
            distinct.extend(units);
        }
    }
    assert_eq!(distinct.len(), object.units.len());
}

#[test]
fn extension_keys_survive_and_other_units_are_refused() {
    let payload = AttributeTree::build(&sample(), seed()).unwrap().full_view().to_bytes();
    let mut entries = codec::map_entries(&payload).unwrap();
    entries.insert(1_000, &[7]);
    let payload = codec::encode_map_entries(&entries);
    let (proof, units) = parts_of(&payload);
    assert_eq!(joined(&proof, &units).unwrap(), payload);
    for wrong in [units[1..].to_vec(), [&units[..], &units[..1]].concat(), vec![vec![0xa0]; units.len()]] {
        assert_eq!(joined(&proof, &wrong).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
