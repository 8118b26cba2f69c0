#![no_main]

mod seeds;
mod vectors;

use std::sync::LazyLock;

use cresset_protocol::log::checkpoint::{Origin, SignedCheckpoint};
use cresset_protocol::signing::LogKeys;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

static VECTOR: LazyLock<Value> = LazyLock::new(|| vectors::parse(include_str!("../../vectors/signed-note.json")));
/// A note names its keys, so those of the seed are needed to get past its signature lines.
static KEYS: LazyLock<LogKeys> = LazyLock::new(|| LogKeys {
    p384: vectors::decode_hex(&VECTOR["p384_public_key"]).as_slice().try_into().expect("a key"),
    ml_dsa_65: vectors::decode_hex(&VECTOR["ml_dsa_65_public_key"]).as_slice().try_into().expect("a key"),
});

fuzz_target!(init: seeds::write("note", &[VECTOR["note"].as_str().expect("a note").into()]), |note: &str| {
    let _ = SignedCheckpoint::claims(note);
    let Ok(origin) = Origin::parse("hub.at.example/prov/1") else { return };
    if let Ok(signed) = SignedCheckpoint::parse(note, &origin, &KEYS) {
        let canonical = signed.to_note(&KEYS);
        assert_eq!(SignedCheckpoint::parse(&canonical, &origin, &KEYS), Ok(signed));
    }
});
