//! `protocol-spec/vectors/attachment.json`, computed anew.

use cresset_interop::Format;
use cresset_interop::attachment::{AttachmentFormat, ContentKey, Manifest};
use cresset_network::{AttachmentRequest, ChunkRange};
use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::suite::Suite;
use data_encoding::HEXLOWER;
use serde_json::Value;

use crate::file::{self, CHUNK_BYTES, ChunkCipher, ChunkLayout, ChunkPosition};

fn vectors() -> Value {
    let path = cresset_test_support::repository_root().join("protocol-spec/vectors/attachment.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

fn unhex(text: &Value) -> Vec<u8> {
    HEXLOWER.decode(text.as_str().unwrap().as_bytes()).unwrap()
}

#[test]
fn chunks_and_roots_are_those_of_the_vectors() {
    for case in vectors()["attachments"].as_array().unwrap() {
        AttachmentFormat.parse(case["manifest"].to_string().as_bytes()).unwrap();
        let manifest: Manifest = serde_json::from_value(case["manifest"].clone()).unwrap();
        let key = ContentKey(unhex(&case["manifest"]["key"]).try_into().unwrap());
        let size = manifest.size as usize;
        let content = Vec::from_iter(0..251u8).repeat(size / 251 + 1);
        let cipher = ChunkCipher::new(&key, manifest.id, ChunkLayout::from_size(manifest.size).unwrap()).unwrap();
        let mut digests = Vec::new();
        for (number, plain) in (0u32..).zip(content[..size].chunks(CHUNK_BYTES as usize)) {
            let expected = &case["chunks"][number as usize];
            let mut chunk = file::allocate_chunk_encryption_buffer();
            chunk.extend_from_slice(plain);
            cipher
                .seal_with_nonce(
                    unhex(&expected["nonce"]).try_into().unwrap(),
                    ChunkPosition::Chunk(number),
                    &mut chunk,
                )
                .unwrap();
            assert!(expected["bytes"] == chunk.len() && chunk.ends_with(&unhex(&expected["tag"])));
            assert!(expected["chunk"].is_null() || unhex(&expected["chunk"]) == chunk);
            assert_eq!(file::hash_chunk(number, &chunk).to_vec(), unhex(&expected["digest"]));
            digests.extend(unhex(&expected["digest"]));
            assert_eq!(cipher.open(ChunkPosition::Chunk(number + 1), &mut chunk), None, "in another place");
        }
        assert_eq!(
            (file::compute_root_digest(&digests), HEXLOWER.encode(&sha256(&[&content[..size]]))),
            (manifest.root, manifest.sha256)
        );
    }
}

#[test]
fn requests_and_the_record_are_those_of_the_vectors() {
    let vectors = vectors();
    let object = ObjectUuid([5; 16]);
    let request = |chunks| codec::encode(&AttachmentRequest { object, chunks });
    assert_eq!(request(None), unhex(&vectors["request_for_digests"]));
    assert_eq!(request(Some(ChunkRange { first: 4, count: 4 })), unhex(&vectors["request_for_chunks_4_to_7"]));
    let share = FetchShare { kind: KindTag, suite: Suite::Hybrid2026, object, hub: HubId([6; 16]) };
    assert_eq!(share.to_bytes(), unhex(&vectors["fetch_share"]["share"]));
}
