#![no_main]

mod seeds;
mod vectors;

use cresset_protocol::codec::check_canonical;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("codec", &read_seeds()), |data: &[u8]| {
    // Appending a byte to a canonical encoding must make it invalid.
    if check_canonical(data).is_ok() {
        let mut longer = data.to_vec();
        longer.push(0);
        assert!(check_canonical(&longer).is_err());
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    vectors::collect_bytes(include_str!("../../vectors/cbor.json"), "item")
}
