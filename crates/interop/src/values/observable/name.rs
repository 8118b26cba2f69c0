//! Domains, IP addresses and hosts.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use cresset_suffixes::PublicSuffixes;
use idna::AsciiDenyList;
use idna::uts46::{DnsLength, Hyphens, Uts46};
use psl::Psl;

use super::refang;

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
        let visible = refang::strip_invisible_and_trim(text);
        Self::read(refang::refang(refang::strip_quotes(&visible)).strip_prefix("*.")?)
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
