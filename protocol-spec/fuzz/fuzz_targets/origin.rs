#![no_main]

mod seeds;
mod transfer_vector;

use cresset_federation::OriginProof;
use libfuzzer_sys::fuzz_target;
use transfer_vector::{HONEST, VERIFIER, bytes};

fuzz_target!(
    init: seeds::write("origin", &[bytes("/objects/0/origin_proof"), bytes("/objects/1/origin_proof")]),
    |data: &[u8]| {
        let Ok(proof) = OriginProof::decode(data) else { return };
        for object in &HONEST.objects {
            if let Ok(origin) = proof.verify(&object.share, &HONEST.chain, &*VERIFIER) {
                assert_eq!(origin, object.origin);
            }
        }
    }
);
