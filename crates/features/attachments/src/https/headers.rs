//! `Range`, `Upload-Metadata` and `Content-Disposition` values. A fuzz target includes this file, so it must not use hub crates.

use std::collections::BTreeMap;
use std::ops::Range;

use data_encoding::BASE64_NOPAD;

/// Maximum length of `Upload-Metadata`, most of which is for a geometry.
pub(super) const METADATA_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestedRange {
    /// The header is malformed, or has another unit or several ranges. RFC 9110 section 14.2 lets a server ignore it then.
    Whole,
    /// A non-empty range within the content.
    Part(Range<u64>),
    /// The range starts beyond the end of the content.
    Unsatisfiable,
}

pub(super) fn parse_range(header: &str, size: u64) -> RequestedRange {
    match parse_byte_range_bounds(header, size) {
        None => RequestedRange::Whole,
        Some(range) if range.is_empty() => RequestedRange::Unsatisfiable,
        Some(range) => RequestedRange::Part(range),
    }
}

fn parse_byte_range_bounds(header: &str, size: u64) -> Option<Range<u64>> {
    let (_, range) = header.trim().split_once('=').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))?;
    match range.trim().split_once('-')? {
        ("", count) => Some(size.saturating_sub(parse_decimal(count)?)..size),
        (first, "") => Some(parse_decimal(first)?..size),
        (first, last) => {
            let first = parse_decimal(first)?;
            let last = parse_decimal(last)?;
            (first <= last).then(|| first..last.saturating_add(1).min(size))
        }
    }
}

/// Parses a string of decimal digits, saturating at `u64::MAX`.
pub(super) fn parse_decimal(text: &str) -> Option<u64> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().unwrap_or(u64::MAX))
}

/// Parses `Upload-Metadata`: comma-separated pairs of a key and a Base64 value. The error is a message for the client.
pub(super) fn parse_metadata(header: &str) -> Result<BTreeMap<&str, String>, String> {
    if header.len() > METADATA_BYTES_MAX {
        return Err(format!("Upload-Metadata has more than {METADATA_BYTES_MAX} bytes."));
    }
    let mut pairs = BTreeMap::new();
    for (number, pair) in (1_usize..).zip(header.split(',').map(str::trim)).filter(|(_, pair)| !pair.is_empty()) {
        let (key, value) = pair.split_once(' ').unwrap_or((pair, ""));
        let bytes = BASE64_NOPAD.decode(value.trim().trim_end_matches('=').as_bytes()).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        let text = text.ok_or_else(|| format!("Value {number} of Upload-Metadata is not UTF-8 in Base64."))?;
        if pairs.insert(key, text).is_some() {
            return Err(format!("Pair {number} of Upload-Metadata repeats an earlier key."));
        }
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_to_the_content_and_odd_ones_are_ignored() {
        let huge = "9".repeat(30);
        for (header, range) in [
            ("bytes=0-0", 0..1),
            ("bytes=40-", 40..100),
            ("Bytes=90-500", 90..100),
            ("bytes=-7", 93..100),
            ("bytes=-500", 0..100),
            (&format!("bytes=1-{huge}"), 1..100),
        ] {
            assert_eq!(parse_range(header, 100), RequestedRange::Part(range), "{header}");
        }
        for header in ["bytes=100-", "bytes=100-200", "bytes=-0", &format!("bytes={huge}-")] {
            assert_eq!(parse_range(header, 100), RequestedRange::Unsatisfiable, "{header}");
        }
        for header in ["", "bytes=", "bytes=-", "bytes=5-4", "bytes=+1-2", "bytes=0-1,5-6", "lines=1-2"] {
            assert_eq!(parse_range(header, 100), RequestedRange::Whole, "{header}");
        }
        assert_eq!(parse_range("bytes=0-", 0), RequestedRange::Unsatisfiable);
    }

    #[test]
    fn metadata_is_read_with_or_without_padding_and_values() {
        let pairs = parse_metadata("kind b3RoZXI=, only,title w7w").unwrap();
        let pairs: Vec<(&str, &str)> = pairs.iter().map(|(key, value)| (*key, value.as_str())).collect();
        assert_eq!(pairs, [("kind", "other"), ("only", ""), ("title", "\u{fc}")]);
        assert!(parse_metadata("").unwrap().is_empty());
        assert!(parse_metadata("a YQ==,b *").unwrap_err().starts_with("Value 2 "));
        assert!(parse_metadata("a /w==").is_err());
        assert!(parse_metadata("a YQ==,a YQ==").unwrap_err().contains("repeats"));
        assert!(parse_metadata(&"a".repeat(METADATA_BYTES_MAX + 1)).is_err());
    }
}
