#![no_main]

mod seeds;

use cresset_interop::Format;
use cresset_interop::intake::IntakeContext;
use cresset_interop::intelmq::{IntelMqFormat, read_labels};
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("intelmq", &read_seeds()), |data: &[u8]| {
    let _ = read_labels(data);
    if let Ok(batches) = IntelMqFormat.normalise(data.to_vec(), &IntakeContext { secret: &[0; 32], groups: &[] }) {
        let _ = IntelMqFormat.parse_all(&batches.document);
    }
});

fn read_seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../crates/interop/tests/fixtures/labels/intelmq-two-events.ndjson").into(),
        include_bytes!("../../../testnet/samples/intelmq.ndjson").into(),
    ]
}
