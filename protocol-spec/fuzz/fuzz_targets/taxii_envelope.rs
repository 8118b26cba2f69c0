//! TAXII envelopes, as accounts post them and other servers return them, and the validation of their STIX objects.
#![no_main]

extern crate self as cresset_hub;

mod seeds;

use libfuzzer_sys::fuzz_target;

/// Stands in for that of `cresset_hub`.
mod error {
    pub struct ServiceError;

    impl ServiceError {
        pub fn usage_error(_message: impl Into<String>) -> Self {
            Self
        }
    }
}

/// Likewise.
mod order {
    pub struct PublishParameters;
}

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/taxii/src/write"]
mod write {
    mod envelope;

    pub fn count_valid_objects(body: &[u8]) -> usize {
        let Ok(envelope) = envelope::Envelope::parse(body) else { return 0 };
        let (valid, failures) = envelope.partition_valid_objects("2026-03-01T12:00:00Z");
        assert_eq!(valid.len() + failures.len(), envelope.objects.len(), "an object has no status");
        valid.len()
    }
}

fuzz_target!(init: seeds::write("taxii_envelope", &build_seeds()), |data: &[u8]| {
    write::count_valid_objects(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let bundle = include_bytes!("../../../testnet/samples/stix-bundle.json");
    assert!(write::count_valid_objects(bundle) > 0, "the seed is valid");
    vec![bundle.into(), br#"{"more":"true","next":7,"objects":[{"id":"a"}]}"#.into()]
}
