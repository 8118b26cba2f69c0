#![no_main]

mod seeds;

use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_policy::MarkingClass;
use cresset_policy::detectors::{Detectors, Victims};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::schema::MispSchema;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("detectors", &read_seeds()), |data: &[u8]| {
    for parsed in MispFormat.parse_all(data).unwrap_or_default() {
        let mut object = parsed.object;
        let before: usize = object.units.iter().map(|unit| unit.attributes.len()).sum();
        if Detectors::default().examine_in(&MispSchema, &mut object).is_err() {
            continue;
        }
        let attributes = object.units.iter().flat_map(|unit| unit.into_owned().attributes);
        assert_eq!(attributes.filter(|attribute| attribute.coarser_of().is_none()).count(), before);
        let victims = Victims::of_in(&MispSchema, &object.units);
        object.units.iter().for_each(|unit| drop(MarkingClass::of_unit_in(&MispSchema, &unit, &unit.marking, &victims)));
        assert!(AttributeTree::build(&object, AttributeSeed::new([0; 32])).is_ok());
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../crates/interop/tests/fixtures/labels/misp-two-colours.json").into(),
        include_bytes!("../../../testnet/fixtures/beacon-event.json").into(),
    ]
}
