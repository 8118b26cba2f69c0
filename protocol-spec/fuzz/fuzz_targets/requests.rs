//! The messages of streams that `frames` lacks: `view-request`, `circuit-target`, `clock-time`, and requests for paths.
#![no_main]

mod seeds;

use cresset_network::{PathRequest, ViewRequest};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::limits::FRAME_BYTES_MAX;
use cresset_protocol::object::patch::PatchTarget;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: seeds::write("requests", &build_seeds()), |data: &[u8]| {
    // A map may have unknown keys, so only the others have exactly one encoding.
    if let Ok(request) = codec::decode::<ViewRequest>(data, FRAME_BYTES_MAX) {
        assert!(codec::decode(&codec::encode(&request), FRAME_BYTES_MAX) == Ok(request));
        request.target.matches(data);
    }
    if let Ok(request) = codec::decode::<PathRequest>(data, FRAME_BYTES_MAX) {
        assert_eq!(codec::decode(&codec::encode(&request), FRAME_BYTES_MAX), Ok(request));
    }
    if let Ok(circuit_target) = codec::decode::<HubId>(data, FRAME_BYTES_MAX) {
        assert_eq!(codec::encode(&circuit_target), data);
    }
    if let Ok(clock_time) = codec::decode::<UnixSeconds>(data, FRAME_BYTES_MAX) {
        assert_eq!(codec::encode(&clock_time), data);
    }
});

fn build_seeds() -> Vec<Vec<u8>> {
    let log = LogId([1; 32]);
    let index = LeafIndex(7);
    vec![
        codec::encode(&ViewRequest { log, index, target: PatchTarget::of(b"view") }),
        codec::encode(&PathRequest { log, index, size: TreeSize(300), root: NodeHash([2; 32]) }),
        codec::encode(&HubId([3; 16])),
        codec::encode(&UnixSeconds(1_790_000_000)),
    ]
}
