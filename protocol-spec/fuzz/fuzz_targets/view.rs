//! View payloads of every form. The input is the share's length in one byte, the share and the payload.
#![no_main]

mod seeds;

use std::io::{self, Read};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::{compressed, parts, verify};
use cresset_protocol::suite::Suite;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("view", &examples()), |data: &[u8]| check(data));

fn check(data: &[u8]) {
    let Some((length, rest)) = data.split_first() else { return };
    let Some((share, payload)) = rest.split_at_checked(usize::from(*length)) else { return };
    let Ok(share) = PublishShare::from_bytes(share) else { return };
    let expanded = compressed::decompress(payload);
    let payload = expanded.as_deref().unwrap_or(payload);
    let joined = split_and_join(payload);
    if verify(payload, &share).is_err() {
        return;
    }
    assert_eq!(joined.as_deref(), Some(payload));
    if let Ok(cut) = redact_attributes(payload, &share, &|_, field| field.is_none_or(|field| field.value != "2")) {
        verify(&cut, &share).expect("the root stays");
    }
}

fn split_and_join(payload: &[u8]) -> Option<Vec<u8>> {
    let mut units = Vec::new();
    let proof = parts::split(payload, |unit| {
        units.push(unit.to_vec());
        Ok(())
    });
    let mut joined = Vec::new();
    parts::join(proof.ok()?, units.iter().map(io::Result::Ok)).read_to_end(&mut joined).ok()?;
    Some(joined)
}

fn examples() -> Vec<Vec<u8>> {
    let unit = |name: &str, tlp| {
        let attribute =
            |n: u32| Attribute { path: vec![PathStep::Key(name.into()), PathStep::Ordinal(n)], value: n.to_string() };
        let attributes = (0..4).map(attribute).collect();
        Unit { kind: UnitKind::Attribute, type_name: "text".into(), uuid: None, marking: Marking::new(tlp), attributes }
    };
    let units = Units::from(vec![unit("a", Tlp::Clear), unit(&"b".repeat(4_096), Tlp::Red), unit("c", Tlp::Green)]);
    let mut inputs = Vec::new();
    for seed in [AttributeSeed::new([1; 32]), AttributeSeed::tree([2; 32])] {
        let tree = AttributeTree::from_units(&units, [9; 32], seed).expect("within the limits");
        let object = PublishedObject {
            uuid: ObjectUuid([7; 16]),
            version: ObjectVersion(1),
            object_root: tree.object_root(),
            padded_count: tree.padded_count(),
            media_type: "text/plain".into(),
        };
        let share = PublishShare::new(Suite::Hybrid2026, object, Marking::new(Tlp::Red)).to_bytes();
        let full = tree.full_view().to_bytes();
        let cut = tree.view_attributes(&|number, _, field| number != 1 && field.is_none_or(|field| field.value != "1"));
        for payload in [compressed::compress(&full).expect("it repeats"), cut.expect("not empty").to_bytes(), full] {
            inputs.push([vec![share.len() as u8], share.clone(), payload].concat());
        }
    }
    inputs
}
