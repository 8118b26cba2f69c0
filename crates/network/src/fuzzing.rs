//! Properties of the hello and frame parsers that hold for any input. The fuzz targets in `protocol-spec/fuzz` and the
//! seeded tests below run the same checks.

use std::fmt::Debug;
use std::sync::{Arc, LazyLock};

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{
    HeaderDigest, HubId, LeafIndex, LogId, NodeHash, ObjectUuid, RosterVersion, SpkiDigest, TreeSize,
};
use cresset_protocol::limits::{FRAME_BYTES_MAX, HELLO_FRAME_BYTES_MAX};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison, WantedNote};
use futures::io::Cursor;
use minicbor::{Decode, Encode};
use tokio::runtime::{Builder, Runtime};

use crate::attachments::{self, CHUNKS_PER_REQUEST_MAX};
use crate::frame::{self, Frame};
use crate::transport::fixture::{Consortium, NOW, name};
use crate::transport::{EXPORTER_BYTES, Hello, HelloAgreed, HelloProof, Membership, Role, ShownCertificate};
use crate::{
    AttachmentRequest, ChunkRange, DeliveryAck, DeliveryHead, EntriesRequest, EnvelopeRange, EnvelopesRequest, Head,
    LogRequest, LogResponse, RangeHead, Receipt, ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse,
};

/// One end of a TLS session, before the hello.
struct Endpoint {
    membership: Arc<Membership>,
    role: Role,
    hub: HubId,
    key: SpkiDigest,
    peer: ShownCertificate,
}

impl Endpoint {
    fn start_hello(&self) -> (Hello, Vec<u8>) {
        Hello::start(self.membership.clone(), self.role, [3; EXPORTER_BYTES], self.hub, self.key, self.peer.clone())
    }
}

/// A listener, and the only input that may authenticate to it.
static SESSION: LazyLock<(Endpoint, Vec<u8>)> = LazyLock::new(|| {
    let consortium = Consortium::found(3);
    let endpoint = |own: usize, role| Endpoint {
        membership: Arc::new(consortium.membership()),
        role,
        hub: consortium.hubs[own].id,
        key: consortium.hubs[own].key,
        peer: ShownCertificate::read(&consortium.hubs[1 - own].chain[0]).unwrap(),
    };
    let listener = endpoint(1, Role::Listener);
    let (dialer, body) = endpoint(0, Role::Dialer).start_hello();
    let message = dialer.on_body(&listener.start_hello().1, NOW).unwrap().message_to_sign();
    let proof = HelloAgreed::proof(consortium.hubs[0].keys.sign_ml_dsa_65(&name("auth"), &message).unwrap());
    (listener, [&[u8::try_from(body.len()).unwrap()], &body[..], &proof[..]].concat())
});

/// The valid seed input for [`check_hello`].
pub fn hello_seeds() -> Vec<Vec<u8>> {
    vec![SESSION.1.clone()]
}

/// Feeds a length byte, a body of that length and a proof to a listener. Checks that only the genuine body authenticates and that
/// every failure yields a well-formed rejection frame.
pub fn check_hello(input: &[u8]) {
    let (listener, honest) = &*SESSION;
    let Some((body, proof)) = split_hello(input) else { return };
    let (honest_body, honest_proof) = split_hello(honest).unwrap();
    let read = |proof| codec::decode::<HelloProof>(proof, HELLO_FRAME_BYTES_MAX).unwrap();

    match listener.start_hello().0.on_body(body, NOW).and_then(|agreed| agreed.on_proof(proof, &Verifier)) {
        // The proof frame is not signed, so it may carry extension keys.
        Ok(_) => assert!(body == honest_body && read(proof) == read(honest_proof), "a forged hello authenticates"),
        Err(error) => {
            assert_ne!(input, honest, "{error}");
            let refusal: HelloProof = codec::decode(&error.refusal(), HELLO_FRAME_BYTES_MAX).unwrap();
            assert!(refusal.signature.is_none() && refusal.refusal.is_some());
        }
    }
}

fn split_hello(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = input.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

/// Reading a frame starts a timer.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().enable_time().build().unwrap());

/// Returns the starting inputs for fuzzing [`check_frames`]: well-formed byte streams with every message type that
/// hubs exchange. By mutating these, the fuzzer gets deeper into the parsers than with random bytes.
pub fn frame_seeds() -> Vec<Vec<u8>> {
    // The ids and numbers are arbitrary, since the messages only have to decode.
    let log = LogId([1; 32]);
    let hash = NodeHash([2; 32]);

    // A log entry has 80 bytes: here a valid five-byte start, and then zeros.
    let leaf = Leaf::from_bytes(&[&b"CRL1\x20"[..], &[0; 75]].concat()).unwrap();
    let index = LeafIndex(7);
    let note = "note".to_owned();
    let object = ObjectUuid([5; 16]);

    let messages = [
        // Log and roster sync.
        codec::encode(&LogRequest::Heads(HeadRangeDigest { after: Some(log), through: log, digest: hash })),
        codec::encode(&LogRequest::Notes(vec![WantedNote { log, size: Some(TreeSize(300)) }])),
        codec::encode(&LogResponse::Heads(HeadsComparison::Same)),
        codec::encode(&LogResponse::Notes(vec![Head { log, note: note.clone() }])),
        codec::encode(&RosterRequest::After(RosterVersion(3))),
        codec::encode(&RosterResponse::Rosters(vec![SignedRoster::new(vec![0xa0], Vec::new())])),
        // Entries, envelopes and direct delivery.
        codec::encode(&EntriesRequest { log, from: index, to: LeafIndex(256), head: TreeSize(300) }),
        codec::encode(&EnvelopesRequest {
            ranges: vec![EnvelopeRange { header: HeaderDigest([3; 32]), offset: 0, length: 9 }],
        }),
        codec::encode(&RangeHead { total: Some(5), length: 5, refusal: None }),
        codec::encode(&DeliveryHead { log, index, leaf, header: vec![4], note, proof: vec![hash], envelope_bytes: 1 }),
        codec::encode(&DeliveryAck::Stored),
        // Attachments and withdrawal receipts.
        codec::encode(&AttachmentRequest { object, chunks: None }),
        codec::encode(&AttachmentRequest { object, chunks: Some(ChunkRange { first: 4, count: 4 }) }),
        codec::encode(&ReceiptsRequest { views: vec![(log, index)] }),
        codec::encode(&vec![Receipt::Destroyed(NOW), Receipt::Held("order".to_owned())]),
    ];

    // Each stream holds one message. The streams alternate between the two ways to end.
    let ends = [Frame::End, Frame::Refused(RequestRejection::Busy)].into_iter().cycle();
    messages
        .into_iter()
        .zip(ends)
        .map(|(message, end)| [encode_frame(&Frame::Data(message)), encode_frame(&end)].concat())
        .collect()
}

/// Reads a stream frame by frame. An accepted frame has exactly one encoding, and an accepted message survives a round trip.
pub fn check_frames(input: &[u8]) {
    let mut rest = input;
    loop {
        let mut stream = Cursor::new(rest);
        let Ok(frame) = RUNTIME.block_on(frame::read(&mut stream)) else { break };
        let (consumed, after) = rest.split_at(usize::try_from(stream.position()).unwrap());
        assert_eq!(encode_frame(&frame), consumed);
        rest = after;

        if let Frame::Data(payload) = frame {
            check_as_every_message_type(&payload);
        }
    }

    // The two readers of raw bytes must agree, for a length that the input chooses.
    let announced = input.last().copied().unwrap_or_default();
    let bytes = RUNTIME.block_on(frame::read_bytes(&mut Cursor::new(input), announced.into())).ok();
    let mut buffer = vec![0; usize::from(announced)];
    let is_filled = RUNTIME.block_on(frame::fill_buffer_from_data_frames(&mut Cursor::new(input), &mut buffer)).is_ok();
    assert_eq!(bytes, is_filled.then_some(buffer));
}

/// Tries `payload` as every message type.
fn check_as_every_message_type(payload: &[u8]) {
    check_round_trip::<LogRequest>(payload);
    check_round_trip::<LogResponse>(payload);
    check_round_trip::<RosterRequest>(payload);
    check_round_trip::<RosterResponse>(payload);
    check_round_trip::<EntriesRequest>(payload);
    check_round_trip::<EnvelopesRequest>(payload);
    check_round_trip::<RangeHead>(payload);
    check_round_trip::<DeliveryHead>(payload);
    check_round_trip::<DeliveryAck>(payload);

    check_round_trip::<AttachmentRequest>(payload);
    if let Ok(request) = codec::decode(payload, FRAME_BYTES_MAX)
        && let Some(pieces) = attachments::list_requested_pieces(&request)
    {
        assert!((1..=CHUNKS_PER_REQUEST_MAX as usize).contains(&pieces.len()));
    }

    check_round_trip::<ReceiptsRequest>(payload);
    check_round_trip::<Vec<Receipt>>(payload);
}

fn encode_frame(frame: &Frame) -> Vec<u8> {
    let mut bytes = Vec::new();
    RUNTIME.block_on(frame::write(&mut bytes, frame)).unwrap();
    bytes
}

fn check_round_trip<T: Encode<()> + for<'b> Decode<'b, ()> + PartialEq + Debug>(payload: &[u8]) {
    if let Ok(message) = codec::decode::<T>(payload, FRAME_BYTES_MAX) {
        assert_eq!(codec::decode::<T>(&codec::encode(&message), FRAME_BYTES_MAX).unwrap(), message);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    use super::*;

    /// Runs `check` on the seeds, then on seeds with up to three short ranges replaced.
    fn check_mutations(seeds: Vec<Vec<u8>>, cases: u32, check: fn(&[u8])) {
        seeds.iter().for_each(|seed| check(seed));
        // Half of the edits go to the first bytes, where the structure is.
        let edit = (any::<Index>(), any::<bool>(), 0..3usize, vec(any::<u8>(), 0..3));
        let config = Config { cases, failure_persistence: None, ..Config::default() };
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
            .run(&(select(seeds), vec(edit, 1..4)), |(mut input, edits)| {
                for (at, early, removed, inserted) in edits {
                    let at = at.index(if early { input.len().min(128) } else { input.len() } + 1);
                    input.splice(at..input.len().min(at + removed), inserted);
                }
                check(&input);
                Ok(())
            })
            .unwrap();
    }

    #[test]
    fn no_mutated_hello_authenticates() {
        check_mutations(hello_seeds(), 2_000, check_hello);
    }

    #[test]
    fn mutated_streams_are_refused_or_round_trip() {
        check_mutations(frame_seeds(), 5_000, check_frames);
    }
}
