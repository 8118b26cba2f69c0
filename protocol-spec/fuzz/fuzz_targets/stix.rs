#![no_main]

mod seeds;

use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("stix", &read_seeds()), |data: &[u8]| {
    let _ = cresset_interop::stix::read_labels(data);
});

fn read_seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../crates/interop/tests/fixtures/labels/stix-red-called-white.json").into(),
        include_bytes!("../../../testnet/samples/stix-bundle.json").into(),
    ]
}
