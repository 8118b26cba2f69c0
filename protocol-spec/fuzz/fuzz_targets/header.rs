#![no_main]

mod seeds;
mod vectors;

use cresset_protocol::envelope::{EnvelopeHeader, header_digest_of_wire};
use cresset_protocol::ids::{ConsortiumId, LogId};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("header", &read_seeds()), |data: &[u8]| {
    let consortium = ConsortiumId([1; 32]);
    let log = LogId([2; 32]);
    if let Ok(header) = EnvelopeHeader::from_wire(data, &consortium, &log) {
        assert_eq!(header.to_wire(), data);
        assert_eq!(header_digest_of_wire(data, &consortium, &log), Ok(header.digest()));
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    vectors::collect_bytes(include_str!("../../vectors/envelope.json"), "wire")
}
