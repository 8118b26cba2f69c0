//! RFC 3161 time stamps. The input is tried as a response, as an authority's file, and as the content of a signed token.
#![no_main]

mod seeds;

use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_protocol::ids::{NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin};
use cresset_timestamp::{TimestampAuthorities, TimestampToken, parse_response_path};
use libfuzzer_sys::fuzz_target;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SigningKey};

// DER tags.
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const CONTEXT_0: u8 = 0xa0;

// Object identifiers.
const SHA_256: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02\x01";
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const TST_INFO: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x04";
const CONTENT_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x03";
const MESSAGE_DIGEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";

/// What precedes the seed of an Ed25519 key in PKCS #8.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

struct Authority {
    root: Vec<u8>,
    certificate: Vec<u8>,
    key: KeyPair,
}

/// Its keys are fixed, so that a corpus stays valid between runs.
static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| {
    let derive_key = |seed: u8| KeyPair::try_from([PKCS8_PREFIX, &[seed; 32]].concat()).expect("a key");
    let root_key = derive_key(1);
    let mut root = CertificateParams::default();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let key = derive_key(2);
    let mut signer = CertificateParams::default();
    signer.distinguished_name.push(DnType::CommonName, "time stamps");
    signer.extended_key_usages = vec![ExtendedKeyUsagePurpose::TimeStamping];
    Authority {
        root: root.self_signed(&root_key).expect("a certificate").der().to_vec(),
        certificate: signer.signed_by(&key, &Issuer::new(root, root_key)).expect("a certificate").der().to_vec(),
        key,
    }
});
static TRUSTED: LazyLock<TimestampAuthorities> =
    LazyLock::new(|| TimestampAuthorities::parse(&AUTHORITY.root).expect("a certificate"));
static CHECKPOINT: LazyLock<Checkpoint> = LazyLock::new(|| Checkpoint {
    origin: Origin::parse("hub.at.example/prov/1").expect("an origin"),
    size: TreeSize(9),
    root: NodeHash([1; 32]),
});
static HONEST: LazyLock<TimestampToken> =
    LazyLock::new(|| read_trusted(&sign_response(&build_content())).expect("the seed is valid"));

fuzz_target!(init: seeds::write("timestamp", &build_seeds()), |data: &[u8]| {
    TimestampAuthorities::parse(data);
    parse_response_path(&String::from_utf8_lossy(data));

    if let Some(token) = read_trusted(data) {
        assert!(token.time == HONEST.time && token.nonce == HONEST.nonce, "a forged token verifies");
        token.check_covers_checkpoint(&CHECKPOINT).expect("the honest token covers the checkpoint");
    }

    // The content is parsed only after its signature has verified.
    if let Some(token) = read_trusted(&sign_response(data)) {
        let _ = token.check_covers_checkpoint(&CHECKPOINT);
    }
});

fn read_trusted(response: &[u8]) -> Option<TimestampToken> {
    let token = TimestampToken::from_response(response).ok()?;
    token.check_signer(&TRUSTED).ok()?;
    Some(token)
}

fn build_seeds() -> Vec<Vec<u8>> {
    LazyLock::force(&HONEST);
    let reasons = encode(SEQUENCE, &[&encode(UTF8_STRING, &[b"Bad request format"])]);
    let refusal = encode(SEQUENCE, &[&encode(SEQUENCE, &[&encode(INTEGER, &[&[2]]), &reasons])]);
    let path = cresset_timestamp::response_path(&cresset_protocol::ids::LogId([2; 32]), TreeSize(9));
    vec![build_content(), sign_response(&build_content()), refusal, AUTHORITY.root.clone(), path.into()]
}

/// A `TSTInfo` over the checkpoint.
fn build_content() -> Vec<u8> {
    let one = encode(INTEGER, &[&[1]]);
    let policy = encode(OBJECT_IDENTIFIER, &[b"\x2a\x03"]);
    let imprint = encode(SEQUENCE, &[&encode_sha_256_algorithm(), &encode_digest(CHECKPOINT.to_text().as_bytes())]);
    let time = encode(GENERALIZED_TIME, &[b"20260921141320.125Z"]);
    let nonce = encode(INTEGER, &[&[7; 8]]);
    encode(SEQUENCE, &[&one, &policy, &imprint, &one, &time, &nonce])
}

/// A `TimeStampResp` that grants a token with this content.
fn sign_response(content: &[u8]) -> Vec<u8> {
    let content_type = encode_typed(CONTENT_TYPE, SET, &encode(OBJECT_IDENTIFIER, &[TST_INFO]));
    let attributes = [content_type, encode_typed(MESSAGE_DIGEST, SET, &encode_digest(content))].concat();
    let signature = AUTHORITY.key.sign(&encode(SET, &[&attributes])).expect("a signature");

    // The signer's id and algorithm are only hints, and stay empty.
    let version = encode(INTEGER, &[&[3]]);
    let hint = encode(SEQUENCE, &[]);
    let hash = encode_sha_256_algorithm();
    let attributes = encode(CONTEXT_0, &[&attributes]);
    let signer = encode(SEQUENCE, &[&version, &hint, &hash, &attributes, &hint, &encode(OCTET_STRING, &[&signature])]);

    let content = encode_typed(TST_INFO, CONTEXT_0, &encode(OCTET_STRING, &[content]));
    let certificates = encode(CONTEXT_0, &[&AUTHORITY.certificate]);
    let hashes = encode(SET, &[&hash]);
    let signed_data = encode(SEQUENCE, &[&version, &hashes, &content, &certificates, &encode(SET, &[&signer])]);

    let granted = encode(SEQUENCE, &[&encode(INTEGER, &[&[0]])]);
    encode(SEQUENCE, &[&granted, &encode_typed(SIGNED_DATA, CONTEXT_0, &signed_data)])
}

fn encode_sha_256_algorithm() -> Vec<u8> {
    encode(SEQUENCE, &[&encode(OBJECT_IDENTIFIER, &[SHA_256])])
}

fn encode_digest(message: &[u8]) -> Vec<u8> {
    encode(OCTET_STRING, &[digest(&SHA256, message).as_ref()])
}

/// A sequence of an object identifier and a value inside `tag`.
fn encode_typed(identifier: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
    encode(SEQUENCE, &[&encode(OBJECT_IDENTIFIER, &[identifier]), &encode(tag, &[value])])
}

fn encode(tag: u8, members: &[&[u8]]) -> Vec<u8> {
    let content = members.concat();
    if content.len() < 0x80 {
        return [&[tag, content.len() as u8], &content[..]].concat();
    }

    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    [&[tag, 0x80 | length.len() as u8], &length[..], &content].concat()
}
