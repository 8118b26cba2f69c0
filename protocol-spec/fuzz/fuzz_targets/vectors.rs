//! Reads seeds from the files in `vectors/`.

#![allow(dead_code, reason = "each target uses a part")]

use data_encoding::HEXLOWER;
use serde_json::Value;

pub fn parse(file: &str) -> Value {
    serde_json::from_str(file).expect("a JSON file")
}

pub fn decode_hex(value: &Value) -> Vec<u8> {
    HEXLOWER.decode(value.as_str().expect("a string").as_bytes()).expect("hexadecimal")
}

/// Decodes every member with this name, at any depth.
pub fn collect_bytes(file: &str, name: &str) -> Vec<Vec<u8>> {
    let document = parse(file);
    let mut found = Vec::new();
    let mut unread = vec![&document];
    while let Some(value) = unread.pop() {
        found.extend(value.get(name).filter(|member| member.is_string()).map(decode_hex));
        unread.extend(value.as_array().into_iter().flatten());
        unread.extend(value.as_object().into_iter().flat_map(|members| members.values()));
    }

    assert!(!found.is_empty(), "the vectors have no `{name}`");
    found
}
