//! The file of `vectors/transfer.json` and its receiver: seeds for the targets of chapter 18, and a chain to verify against.

#![allow(dead_code, reason = "each target uses a part")]

use std::io::Read;
use std::sync::LazyLock;

use cresset_crypto::EncryptionKeyPair;
use cresset_federation::{
    DecryptingReader, FileError, PartnerLogHeads, ImportContext, PartnerLinkKind, Partner, ReceivingHub, ReceiverKey, ReceiverKeyPair, CachingVerifier,
    Transfer, verify_plaintext,
};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::object::marking::Tlp;
use serde_json::Value;

static VECTOR: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../vectors/transfer.json")).expect("a JSON file"));
static RECEIVER: LazyLock<ReceivingHub> =
    LazyLock::new(|| ReceiverKey::parse(text("/receiver/key_file")).expect("a key file").receiver);
pub static VERIFIER: LazyLock<CachingVerifier> = LazyLock::new(CachingVerifier::default);
/// The verified content of the test vector's transfer file.
pub static HONEST: LazyLock<Transfer> = LazyLock::new(|| read(&plaintext(), None).expect("the vector verifies"));

pub fn text(pointer: &str) -> &'static str {
    VECTOR.pointer(pointer).and_then(Value::as_str).expect("a string of the vector")
}

pub fn bytes(pointer: &str) -> Vec<u8> {
    let digits = text(pointer);
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal")).collect()
}

pub fn plaintext() -> Vec<u8> {
    let pair = EncryptionKeyPair::from_secret_bytes(&bytes("/receiver/seed")).expect("a seed");
    let key = ReceiverKeyPair { receiver: *RECEIVER, pair };
    let file = bytes("/file");
    let mut plaintext = Vec::new();
    DecryptingReader::open(file.as_slice(), &key).expect("a header").read_to_end(&mut plaintext).expect("segments");
    plaintext
}

pub fn read(plaintext: &[u8], chain: Option<&RosterChain>) -> Result<Transfer, FileError> {
    let partner = Partner {
        name: "north".into(),
        consortium: text("/consortium_id").parse().expect("an id"),
        hub: RECEIVER.hub,
        link: PartnerLinkKind::Bridge,
        agreement: [0; 32],
        ceiling: Tlp::Green,
        until: UnixSeconds(u64::MAX),
        sender: None,
    };
    let now = UnixSeconds(VECTOR["time"].as_u64().expect("a time"));
    let known = ImportContext { partner: &partner, chain, heads: &PartnerLogHeads::default(), now, verifier: &*VERIFIER };
    verify_plaintext(plaintext, &RECEIVER, &known)
}
