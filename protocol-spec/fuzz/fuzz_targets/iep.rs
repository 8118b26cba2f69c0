#![no_main]

mod seeds;

use libfuzzer_sys::fuzz_target;

const SEED: &str = r#"{"iep_version":"2.0","name":"x","start_date":"2026-01-01T00:00:00Z","end_date":null,"tlp":"green",
"permitted_actions":"externally-visible-direct-actions","attribution":"must-not","unmodified_resale":"must-not",
"encrypt_in_transit":"may","affected_party_notifications":"may"}"#;

fuzz_target!(init: seeds::write("iep", &[SEED.into()]), |data: &[u8]| {
    let _ = cresset_interop::iep::read_labels(data);
});
