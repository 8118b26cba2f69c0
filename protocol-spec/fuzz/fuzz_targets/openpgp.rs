//! Our OpenPGP parser. The parts of the input are a key file, a detached signature and the document.
#![no_main]

// Depending on its crate would also build the database.
#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/csaf/src/openpgp/mod.rs"]
mod openpgp;
mod parts;
mod seeds;

use std::sync::LazyLock;

use data_encoding::BASE64;
use libfuzzer_sys::fuzz_target;
use openpgp::{Certificate, SigningKey};

const DOCUMENT: &[u8] = b"{}";
const NOW: u64 = 1_790_000_000;
/// Keys by GnuPG, each followed by its signature of the document: RSA, P-256, P-384, and Ed25519 with a subkey in text mode.
const SAMPLES: &str = include_str!("../samples/openpgp.asc");

static OWN_KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::from_seed(&[7; 32], 1_700_000_000).expect("a key"));
static OWN_CERTIFICATES: LazyLock<Vec<Certificate>> =
    LazyLock::new(|| Certificate::read_all(OWN_KEY.export_certificate("hub").as_bytes()).expect("a key file"));

fuzz_target!(init: seeds::write("openpgp", &build_seeds()), |data: &[u8]| {
    is_verified(data);

    let [_, signature, document] = parts::split(data);
    if openpgp::verify(document, signature, &OWN_CERTIFICATES, NOW).is_ok() {
        assert_eq!(document, DOCUMENT, "a forged signature verifies");
    }
});

fn is_verified(input: &[u8]) -> bool {
    let [keys, signature, document] = parts::split(input);
    Certificate::read_all(keys).is_ok_and(|keys| openpgp::verify(document, signature, &keys, NOW).is_ok())
}

fn build_seeds() -> Vec<Vec<u8>> {
    let own_key = OWN_KEY.export_certificate("hub");
    let own_signature = OWN_KEY.sign(DOCUMENT, 0);
    let mut seeds = vec![parts::join(&[own_key.as_bytes(), own_signature.as_bytes(), DOCUMENT])];

    // Without armor, a mutation changes one field.
    let armored = [&own_key, &own_signature, SAMPLES].concat();
    let blocks: Vec<Vec<u8>> = armored.split("-----BEGIN").skip(1).map(remove_armor).collect();
    seeds.extend(blocks.chunks(2).map(|pair| parts::join(&[&pair[0], &pair[1], DOCUMENT])));

    assert!(seeds.iter().all(|seed| is_verified(seed)), "the seeds are valid");
    seeds
}

fn remove_armor(block: &str) -> Vec<u8> {
    let text: String = block.lines().skip(1).take_while(|line| !line.starts_with(['=', '-'])).collect();
    BASE64.decode(text.as_bytes()).expect("Base64")
}
