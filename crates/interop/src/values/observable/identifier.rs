//! CVE IDs and autonomous system numbers.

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
