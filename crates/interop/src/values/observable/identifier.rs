//! Identifiers of a fixed form: digests, fuzzy hashes, CVE IDs and autonomous system numbers.

use std::fmt::{self, Display, Formatter};

/// A CVE ID: `CVE-2026-12345`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CveId {
    year: u16,
    /// The sequence number, with leading zeros, as in `0001`.
    number: String,
}

const YEAR_DIGITS: usize = 4;
/// Digits of the number (CVE record format).
const NUMBER_DIGITS: std::ops::RangeInclusive<usize> = 4..=19;

impl CveId {
    /// Reads an ID, with any of the dashes that word processors put there.
    pub fn read(text: &str) -> Option<Self> {
        let is_dash = |c: char| matches!(c, '-' | '\u{2010}'..='\u{2015}' | '\u{2212}');
        let mut parts = text.split(is_dash);
        let prefix = parts.next()?;
        let year = parts.next()?;
        let number = parts.next()?;

        let are_digits = |text: &str| text.bytes().all(|c| c.is_ascii_digit());
        let is_id = prefix.eq_ignore_ascii_case("cve")
            && year.len() == YEAR_DIGITS
            && NUMBER_DIGITS.contains(&number.len())
            && are_digits(year)
            && are_digits(number)
            && parts.next().is_none();
        if !is_id {
            return None;
        }

        Some(Self { year: year.parse().ok()?, number: number.to_owned() })
    }
}

impl Display for CveId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "CVE-{:04}-{}", self.year, self.number)
    }
}

/// `AS64500`, `ASN 64500`.
pub(super) fn parse_prefixed_asn(text: &str) -> Option<u32> {
    let (prefix, rest) = text.split_at_checked(2)?;
    if !prefix.eq_ignore_ascii_case("as") {
        return None;
    }
    parse_bare_asn(rest.strip_prefix(['n', 'N']).unwrap_or(rest).trim_start())
}

/// Parses an AS number without its prefix.
pub(super) fn parse_bare_asn(text: &str) -> Option<u32> {
    if text.bytes().all(|c| c.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// A digest in lower-case hexadecimal. The algorithm is not stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(String);

impl Digest {
    /// Parses a hexadecimal digest whose length matches a known algorithm.
    pub fn read(text: &str) -> Option<Self> {
        let is_digest = algorithm_for_length(text.len()).is_some() && text.bytes().all(|c| c.is_ascii_hexdigit());
        is_digest.then(|| Self(text.to_ascii_lowercase()))
    }

    /// Which algorithm has digests of this length.
    pub fn algorithm(&self) -> &'static str {
        algorithm_for_length(self.0.len()).map_or("digest", |(words, _)| words)
    }

    /// Its MISP attribute type, such as `sha256`.
    pub(crate) fn misp_type(&self) -> &'static str {
        algorithm_for_length(self.0.len()).map_or("hex", |(_, type_name)| type_name)
    }
}

impl Display for Digest {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The display name and the MISP attribute type of a digest with this many hexadecimal digits.
fn algorithm_for_length(digits: usize) -> Option<(&'static str, &'static str)> {
    Some(match digits {
        32 => ("MD5 digest", "md5"),
        40 => ("SHA-1 digest", "sha1"),
        56 => ("SHA-224 digest", "sha224"),
        64 => ("SHA-256 digest", "sha256"),
        96 => ("SHA-384 digest", "sha384"),
        128 => ("SHA-512 digest", "sha512"),
        _ => return None,
    })
}

/// The smallest ssdeep block size. The others are powers of two times this.
const SSDEEP_BLOCK_MIN: u64 = 3;

/// An ssdeep hash: block size and two hashes in base64.
pub(super) fn parse_fuzzy_hash(text: &str) -> Option<String> {
    let (block, hashes) = text.split_once(':')?;
    let (one, two) = hashes.split_once(':')?;
    let block = block.parse::<u64>().ok().filter(|size| size.to_string() == block)?;
    let is_block = block % SSDEEP_BLOCK_MIN == 0 && (block / SSDEEP_BLOCK_MIN).is_power_of_two();
    let is_base64 = |text: &str| text.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'+' | b'/'));
    (is_block && is_base64(one) && is_base64(two)).then(|| text.to_owned())
}
