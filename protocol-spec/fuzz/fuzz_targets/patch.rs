#![no_main]

use cresset_protocol::ids::{LeafIndex, ObjectVersion};
use cresset_protocol::object::patch::{Patch, PatchBase};
use libfuzzer_sys::fuzz_target;

mod seeds;

/// The outline of a view with two markings and three units.
const BASE: &[u8] = b"\xa3\x00\x82\xa2\x00\x01\x01\x02\xa2\x00\x02\x01\x02\x01\x83\
                      \xa2\x03\x00\x04\x00\xa2\x03\x01\x04\x01\xa2\x03\x00\x04\x02\x02\x00";

fn patch_to(payload: &[u8]) -> Option<Patch> {
    Patch::between(PatchBase { version: ObjectVersion(1), index: LeafIndex(1) }, BASE, payload)
}

fuzz_target!(init: seeds::write("patch", &[BASE.to_vec(), patch_to(BASE).unwrap().to_bytes()]), |bytes: &[u8]| {
    if let Ok(patch) = Patch::from_bytes(bytes) {
        drop(patch.expand(BASE));
    }
    if let Some(patch) = patch_to(bytes).filter(|_| cresset_protocol::codec::check_canonical(bytes).is_ok()) {
        let payload = Patch::from_bytes(&patch.to_bytes()).unwrap().expand(BASE).unwrap();
        assert_eq!(payload.as_slice(), bytes);
    }
});
