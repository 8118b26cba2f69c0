#![no_main]

use cresset_interop::Format;
use cresset_interop::intake::IntakeContext;
use cresset_interop::intelmq::{IntelMqFormat, read_labels};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let _ = read_labels(data);
    if let Ok(batches) = IntelMqFormat.normalise(data.to_vec(), &IntakeContext { secret: &[0; 32], groups: &[] }) {
        let _ = IntelMqFormat.parse_all(&batches.document);
    }
});
