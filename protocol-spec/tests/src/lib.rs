//! Shared helpers for the tests that check the specification and the workspace's rules against the code.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

use std::path::Path;

use cresset_crypto::Verifier;
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::signing::LogKeys;
pub use cresset_test_support::repository_root as workspace;
use serde_json::Value;

/// Text of a file below the workspace's root.
///
/// # Panics
/// If it cannot be read.
pub fn text(path: &str) -> String {
    let path = workspace().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Lower-case hexadecimal.
pub fn hex(bytes: impl AsRef<[u8]>) -> String {
    data_encoding::HEXLOWER.encode(bytes.as_ref())
}

/// Decodes lower-case hexadecimal.
///
/// # Panics
/// If `text` is not lower-case hexadecimal.
pub fn unhex(text: &str) -> Vec<u8> {
    data_encoding::HEXLOWER.decode(text.as_bytes()).unwrap_or_else(|error| panic!("`{text}`: {error}"))
}

/// Cells of a Markdown table's row, trimmed and without back-ticks; `None` for any other line.
pub fn cells(line: &str) -> Option<Vec<String>> {
    let inner = line.strip_prefix('|')?.strip_suffix('|')?;
    Some(inner.split('|').map(|cell| cell.trim().trim_matches('`').to_owned()).collect())
}

/// The part of a chapter under a heading, up to the next one of the same or a higher level.
///
/// # Panics
/// If the chapter has no such heading.
pub fn section<'a>(chapter: &'a str, heading: &str) -> &'a str {
    let start = chapter.find(heading).unwrap_or_else(|| panic!("no section `{heading}`"));
    let body = &chapter[start + heading.len()..];
    body.split("\n## ").next().unwrap_or_default()
}

/// Compares generated vectors with the file, or writes it if `CRESSET_WRITE_VECTORS` is 1.
///
/// # Panics
/// If they differ.
pub fn check_vectors(name: &str, generated: &Value) {
    let path: &Path = &workspace().join("protocol-spec/vectors").join(name);
    if std::env::var("CRESSET_WRITE_VECTORS").is_ok_and(|value| value == "1") {
        let text = serde_json::to_string_pretty(generated).expect("strings and numbers serialise");
        std::fs::write(path, text + "\n").unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    // Compare JSON values, so that the order of keys does not matter.
    let stored: Value = serde_json::from_str(&text(&format!("protocol-spec/vectors/{name}"))).expect("a JSON file");
    assert_eq!(&stored, generated, "{name}: the code gives other values than the stored vectors");
}

/// Returns the verified note for `checkpoint` from `vectors/signatures.json`, and the keys that signed it.
///
/// # Panics
/// If there is none for this checkpoint, or if it does not verify.
pub fn signed_note(checkpoint: &Checkpoint) -> (String, LogKeys) {
    let vector: Value = serde_json::from_str(&text("protocol-spec/vectors/signatures.json")).expect("a JSON file");
    let key = |name: &str| unhex(vector[name].as_str().expect("a key"));
    let keys = LogKeys {
        p384: key("p384_public_key").as_slice().try_into().expect("a P-384 key"),
        ml_dsa_65: key("ml_dsa_65_public_key").as_slice().try_into().expect("an ML-DSA-65 key"),
    };
    let note = vector["notes"][checkpoint.size.to_string()].as_str().expect("a note of this size");
    let signed = SignedCheckpoint::open(note, &checkpoint.origin, &keys, &Verifier).expect("both signatures verify");
    assert_eq!((&signed.checkpoint, signed.to_note(&keys).as_str()), (checkpoint, note));
    (note.to_owned(), keys)
}
