#![no_main]

// Include the files directly, because depending on their crates would also build the database.
#[path = "../../../crates/platform/gateway/src/file_name.rs"]
mod file_name;
#[path = "../../../crates/features/attachments/src/https/headers.rs"]
mod headers;

use data_encoding::BASE64;
use headers::RequestedRange;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&str, u64)| {
    let (text, size) = input;
    if let RequestedRange::Part(range) = headers::parse_range(text, size) {
        assert!(range.start < range.end && range.end <= size);
        let canonical = format!("bytes={}-{}", range.start, range.end - 1);
        assert_eq!(headers::parse_range(&canonical, size), RequestedRange::Part(range));
    }
    if let Ok(pairs) = headers::parse_metadata(text) {
        let canonical = pairs.iter().map(|(key, value)| format!("{key} {}", BASE64.encode(value.as_bytes())));
        let canonical = canonical.collect::<Vec<_>>().join(",");
        // Only visible ASCII and tabs reach the parser from a request.
        let is_plain = text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        if is_plain && canonical.len() <= headers::METADATA_BYTES_MAX {
            assert_eq!(headers::parse_metadata(&canonical), Ok(pairs));
        }
    }
    let name = file_name::sanitise_file_name(text);
    assert!(!name.is_empty() && !name.starts_with(['.', '-']));
    assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)));
});
