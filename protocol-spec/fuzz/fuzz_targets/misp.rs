#![no_main]

mod seeds;

use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("misp", &read_seeds()), |data: &[u8]| {
    let _ = MispFormat.parse_all(data);
});

fn read_seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../crates/interop/tests/fixtures/labels/misp-two-colours.json").into(),
        include_bytes!("../../../testnet/fixtures/beacon-event.json").into(),
    ]
}
