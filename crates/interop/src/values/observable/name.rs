//! Parses the kinds of observables: digests and other identifiers of a fixed form, domains, IP addresses, URLs and e-mail addresses.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use cresset_suffixes::PublicSuffixes;
use idna::AsciiDenyList;
use idna::uts46::{DnsLength, Hyphens, Uts46};
use percent_encoding::percent_decode_str;
use psl::Psl;
use url::Url;

use super::refang;
use super::refang::{refang, strip_invisible_and_trim};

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

/// Longest name and label (RFC 1035 2.3.4).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A domain or host name of at least two labels, in lower-case ASCII form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DomainName(String);

impl DomainName {
    /// Reads a name in any spelling.
    pub fn read(text: &str) -> Option<Self> {
        Self::new(&to_dns_ascii(text)?)
    }

    /// Reads the domain of a wildcard such as `*.evil.example`, in any spelling.
    pub fn from_wildcard(text: &str) -> Option<Self> {
        if text.len() > 4 * NAME_BYTES_MAX || !text.contains('*') {
            return None;
        }
        let visible = strip_invisible_and_trim(text);
        Self::read(refang(refang::strip_quotes(&visible)).strip_prefix("*.")?)
    }

    /// Accepts only the canonical spelling.
    pub(crate) fn new(ascii: &str) -> Option<Self> {
        let name = ascii.strip_suffix('.').unwrap_or(ascii);
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && label.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, b'-' | b'_'))
        };
        // No top-level domain begins with a digit, so this rejects IP addresses in unusual notations.
        let (_, top) = name.rsplit_once('.')?;
        let is_name = name.len() <= NAME_BYTES_MAX
            && top.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.split('.').all(is_label);
        is_name.then(|| Self(name.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this name is a subdomain of `other`.
    pub fn is_below(&self, other: &Self) -> bool {
        self.0.strip_suffix(&other.0).is_some_and(|below| below.ends_with('.'))
    }

    /// Its parents, the nearest first, down to the registered domain. Below a public suffix such as `github.io`, each name has
    /// another owner.
    pub fn registered_parents(&self) -> impl Iterator<Item = Self> {
        // The extra label lets a rule such as `*.kawasaki.jp` match `kawasaki.jp`.
        let suffix_len = PublicSuffixes.find(self.0.rsplit('.').chain(["_"]).map(str::as_bytes)).len;
        let names = std::iter::successors(Some(self.as_str()), |name| Some(name.split_once('.')?.1));
        names.skip(1).take_while(move |name| name.len() > suffix_len).filter_map(Self::new)
    }

    /// The labels in reverse order, so that a domain's subdomains sort together.
    pub(super) fn reverse_labels(&self) -> String {
        self.0.rsplit('.').collect::<Vec<_>>().join(".")
    }
}

impl Display for DomainName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A network host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    Address(IpAddr),
    Domain(DomainName),
}

impl Host {
    /// Reads an address or a name of at least two labels.
    pub fn read(text: &str) -> Option<Self> {
        if let Some(address) = parse_address(text) {
            return Some(Self::Address(address));
        }
        // The UTS 46 mapping turns full-width and similar digits into ASCII, so try parsing an address again.
        let ascii = to_dns_ascii(text)?;
        let address = parse_address(&ascii).map(Self::Address);
        address.or_else(|| DomainName::new(&ascii).map(Self::Domain))
    }
}

impl Display for Host {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Domain(name) => name.fmt(f),
        }
    }
}

/// `evil.example:443`, `[2001:db8::1]:443`, and MISP's `198.51.100.7|443`.
pub(super) fn parse_host_and_port(text: &str) -> Option<(Host, u16)> {
    let (host, port) = text.rsplit_once([':', '|'])?;
    if port.is_empty() || !port.bytes().all(|c| c.is_ascii_digit()) {
        return None;
    }
    Some((Host::read(host)?, port.parse().ok()?))
}

/// Converts to ASCII by UTS 46. Invalid A-labels still resolve in the DNS, so they are only lower-cased.
fn to_dns_ascii(text: &str) -> Option<String> {
    if text.is_empty() || text.len() > 4 * NAME_BYTES_MAX {
        return None;
    }
    if text.is_ascii() {
        return Some(text.to_ascii_lowercase());
    }
    // UTS 46 would encode typographic quotes as a part of the name. No registry allows them (RFC 5892).
    if text.contains(refang::is_quotation_mark) {
        return None;
    }
    let mapped =
        Uts46::new().to_ascii(text.as_bytes(), AsciiDenyList::URL, Hyphens::Allow, DnsLength::VerifyAllowRootDot);
    mapped.ok().map(String::from)
}

/// An address, in brackets or not.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).filter(|bare| bare.contains(':'));
    bare.unwrap_or(text).parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// A URL with a host, as a browser reads it, without its fragment: that never reaches the server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WebAddress(String);

impl WebAddress {
    /// Parses a URL. A host and path without a scheme are treated as `http`.
    pub fn read(text: &str) -> Option<Self> {
        let url = canonicalise_url(text)?;
        // Normalising can produce text that looks defanged. Reject that, so that the canonical form is stable.
        (canonicalise_url(&refang(&url))? == url).then_some(Self(url))
    }

    /// The URL.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its host, unless that is a name without a dot.
    pub fn host(&self) -> Option<Host> {
        Host::read(Url::parse(&self.0).ok()?.host_str()?)
    }
}

impl Display for WebAddress {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn canonicalise_url(text: &str) -> Option<String> {
    let mut url = Url::parse(&normalise_escapes(&add_default_scheme(text)?)).ok()?;
    url.set_fragment(None);
    let written = url.host_str().filter(|host| !host.is_empty())?;
    // The `url` crate keeps a trailing dot, and does not normalise the host of an unknown scheme.
    let host = match Host::read(written) {
        Some(Host::Address(IpAddr::V6(address))) => format!("[{address}]"),
        Some(host) => host.to_string(),
        None => written.to_owned(),
    };
    if host != written {
        url.set_host(Some(&host)).ok()?;
    }
    Some(url.into())
}

fn add_default_scheme(text: &str) -> Option<String> {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'+' | b'-' | b'.'))
    };
    if text.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme)) {
        return Some(text.to_owned());
    }
    let (host, _) = text.split_once(['/', '?'])?;
    let is_host = !host.contains('|') && (Host::read(host).is_some() || parse_host_and_port(host).is_some());
    is_host.then(|| format!("http://{text}"))
}

/// RFC 3986 6.2.2: upper-cases percent escapes, and decodes unreserved characters.
fn normalise_escapes(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        out.push(c);
        // Matching at the end of the output also catches escapes that decoding creates.
        while let Some((start, byte)) = parse_trailing_percent_escape(&out) {
            out.truncate(start);
            if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
                out.push(char::from(byte));
            } else {
                out.push_str(&format!("%{byte:02X}"));
                break;
            }
        }
    }
    out
}

fn parse_trailing_percent_escape(text: &str) -> Option<(usize, u8)> {
    let start = text.len().checked_sub(3)?;
    let digits = text.get(start..)?.strip_prefix('%')?;
    let is_hex = digits.bytes().all(|c| c.is_ascii_hexdigit());
    if !is_hex {
        return None;
    }
    Some((start, u8::from_str_radix(digits, 16).ok()?))
}

/// Longest local part (RFC 5321 4.5.3.1.1).
const LOCAL_BYTES_MAX: usize = 64;

/// A mailbox at a domain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mailbox {
    local: String,
    domain: DomainName,
}

impl Mailbox {
    /// Parses an address or `mailto:` link. Quoted local parts are rejected, since they do not occur in practice.
    pub fn read(text: &str) -> Option<Self> {
        let is_link = text.get(..MAILTO.len()).is_some_and(|start| start.eq_ignore_ascii_case(MAILTO));
        let text = if is_link { text.get(MAILTO.len()..)? } else { text };
        let (local, domain) = text.rsplit_once('@')?;
        if local.contains(is_forbidden_in_local_part) {
            return None;
        }
        // Strip invisible characters from the local part separately: a non-Latin domain must not keep joiners between Latin
        // letters.
        let local = strip_invisible_and_trim(&local.to_lowercase());
        let is_local = (1..=LOCAL_BYTES_MAX).contains(&local.len());
        if is_local { Some(Self { local, domain: DomainName::read(domain)? }) } else { None }
    }

    /// Parses a percent-encoded address from a URL query: `a%2Bb%40evil.example`.
    pub(super) fn parse_percent_encoded(text: &str) -> Option<Self> {
        if !text.contains("%40") {
            return None;
        }
        Self::read(&percent_decode_str(text).decode_utf8().ok()?)
    }

    /// The domain part.
    pub fn domain(&self) -> &DomainName {
        &self.domain
    }
}

const MAILTO: &str = "mailto:";

/// White space, the specials of RFC 5322 3.2.3 except the dot, and characters that suggest a path or composite value.
fn is_forbidden_in_local_part(c: char) -> bool {
    c.is_whitespace() || c.is_control() || "()<>[]{}:;@\\,\"/|".contains(c)
}

impl Display for Mailbox {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.local, self.domain)
    }
}
