//! Observables: searchable values in a canonical form that is independent of their spelling.
//!
//! `hxxps://EVIL[.]example:443/a` equals `https://evil.example/a`, and `бук.example` equals its A-label. Values that only look
//! alike, such as Cyrillic and Latin letters, stay distinct.
//!
//! | kind | canonical form | standard |
//! |---|---|---|
//! | address, network | shortest text; IPv4 in IPv6 as IPv4; a network of one address is that address | RFC 5952, RFC 4291 2.5.5.2, RFC 4632 |
//! | domain | A-labels, lower case, no dot at the end | UTS 46 (not transitional), RFC 5890 |
//! | wildcard | text: `*.` and the domain | RFC 4592 |
//! | URL | as a browser reads it, without fragment; unreserved characters are not encoded | WHATWG URL, RFC 3986 6.2.2 |
//! | mailbox | lower case: RFC 5321 allows case-sensitive local parts, but hosts do not use them | RFC 5321 |
//! | digest | lower-case hexadecimal | |
//! | file name, other text | lower case | |
//!
//! Invisible characters and defanging are removed first (see `refang`).

mod index;
mod name;
mod plain;
mod refang;
#[cfg(test)]
mod tests;
mod tokens;

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

pub use self::index::{INDEX_KEY_BYTES, IndexKey, IndexKind, KeyRange, SearchValue};
pub use self::name::{CveId, Digest};
pub(crate) use index::parse_typed_value;
pub use index::{of_typed_value, of_unit_in, of_value, readings, spellings, split_composite, values_in};
pub use name::{DomainName, Host, Mailbox, WebAddress};
pub use plain::{HttpRequest, clean_and_refang, plain_value};
pub(crate) use refang::{is_invisible, join_defanged_value, strip_surrounding_marks};
pub use refang::{join_defanged, strip_quotes};
pub use tokens::{Token, TokenKind, in_text, is_file_extension, mentioned_in, tokens};

/// Longer input is always treated as plain text.
const RECOGNISED_BYTES_MAX: usize = 8 << 10;

/// Bits of an IPv6 address before the IPv4 address that it holds (RFC 4291 2.5.5.2).
const MAPPED_BITS: u8 = 96;

/// An observable in canonical form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Observable {
    /// An IPv4 or IPv6 address.
    Address(IpAddr),
    /// A network of more than one address.
    Network(IpNet),
    /// A port of a host.
    Service(Host, u16),
    /// A domain or host name.
    Domain(DomainName),
    Url(WebAddress),
    /// A digest of a file or certificate.
    Digest(Digest),
    /// An ssdeep hash, which is case-sensitive.
    FuzzyHash(String),
    /// An e-mail address.
    Mailbox(Mailbox),
    /// A file name, with or without its directory.
    FileName(String),
    AutonomousSystem(u32),
    Vulnerability(CveId),
    /// Anything else.
    Text(String),
}

impl Observable {
    /// Infers an observable from text alone. File names look like domains, so use [`of_value`] if the type is known.
    ///
    /// The result round-trips through [`Display`].
    pub fn read(text: &str) -> Self {
        // The most common value would otherwise be tried last. No other kind is spelled like a canonical name.
        match DomainName::new(text) {
            Some(name) => Self::Domain(name),
            None => Self::read_any_spelling(text),
        }
    }

    fn read_any_spelling(text: &str) -> Self {
        let text = refang::strip_invisible_and_trim(text);
        let folded = text.to_lowercase();
        // Lower-casing can turn a non-ASCII letter into an ASCII one.
        parse_ignoring_surrounding_marks(&text)
            .or_else(|| parse_ignoring_surrounding_marks(&folded))
            .or_else(|| DomainName::from_wildcard(&folded).map(|domain| Self::wildcard_below(domain.as_str())))
            .unwrap_or(Self::Text(folded))
    }

    /// The wildcard for the names below a domain in canonical form.
    fn wildcard_below(domain: &str) -> Self {
        Self::Text(format!("*.{domain}"))
    }

    /// Like [`Self::read`], but also canonicalises each half of a composite value such as `evil[.]example|198.51.100.7`.
    pub fn parse_possibly_composite(text: &str) -> Self {
        match (Self::read(text), text.rsplit_once('|')) {
            (Self::Text(_), Some((first, second))) => {
                Self::read(&format!("{}|{}", Self::read(first), Self::read(second)))
            }
            (whole, _) => whole,
        }
    }

    /// A network, or an address as a network of one host.
    pub(crate) fn to_network(&self) -> Option<IpNet> {
        match self {
            Self::Address(address) => Some((*address).into()),
            Self::Network(network) => Some(*network),
            _ => None,
        }
    }

    pub fn file_name(text: &str) -> Self {
        Self::FileName(refang::strip_invisible_and_trim(text).to_lowercase())
    }

    /// The separately searchable parts: the host of a URL, the domain of a mailbox or wildcard, or a file's base name.
    pub fn parts(&self) -> Vec<Self> {
        match self {
            Self::Service(host, _) => vec![host.clone().into()],
            Self::Url(url) => url.host().map(Self::from).into_iter().collect(),
            Self::Mailbox(mailbox) => vec![Self::Domain(mailbox.domain().clone())],
            Self::Text(text) => DomainName::from_wildcard(text).map(Self::Domain).into_iter().collect(),
            Self::FileName(path) => match path.rsplit_once(['/', '\\']) {
                Some((_, name)) if !name.is_empty() => vec![Self::FileName(name.to_owned())],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// A human-readable name for the kind of observable.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Address(IpAddr::V4(_)) => "IPv4 address",
            Self::Address(IpAddr::V6(_)) => "IPv6 address",
            Self::Network(_) => "network",
            Self::Service(..) => "port of a host",
            Self::Domain(_) => "domain",
            Self::Url(_) => "URL",
            Self::Digest(digest) => digest.algorithm(),
            Self::FuzzyHash(_) => "ssdeep hash",
            Self::Mailbox(_) => "e-mail address",
            Self::FileName(_) => "file name",
            Self::AutonomousSystem(_) => "autonomous system",
            Self::Vulnerability(_) => "vulnerability",
            Self::Text(_) => "text",
        }
    }
}

impl From<Host> for Observable {
    fn from(host: Host) -> Self {
        match host {
            Host::Address(address) => Self::Address(address),
            Host::Domain(name) => Self::Domain(name),
        }
    }
}

impl Display for Observable {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Network(network) => network.fmt(f),
            Self::Service(Host::Address(IpAddr::V6(address)), port) => write!(f, "[{address}]:{port}"),
            Self::Service(host, port) => write!(f, "{host}:{port}"),
            Self::Domain(name) => name.fmt(f),
            Self::Url(url) => url.fmt(f),
            Self::Digest(digest) => digest.fmt(f),
            Self::Mailbox(mailbox) => mailbox.fmt(f),
            Self::AutonomousSystem(number) => write!(f, "AS{number}"),
            Self::Vulnerability(id) => id.fmt(f),
            Self::FuzzyHash(text) | Self::FileName(text) | Self::Text(text) => f.write_str(text),
        }
    }
}

/// Recognises any kind but plain text, ignoring surrounding quotation marks, brackets and punctuation.
fn parse_ignoring_surrounding_marks(text: &str) -> Option<Observable> {
    if text.len() > RECOGNISED_BYTES_MAX {
        return None;
    }
    parse_bare_observable(text).or_else(|| parse_bare_observable(refang::try_strip_surrounding_marks(text)?))
}

/// Tries the most specific forms first.
fn parse_bare_observable(text: &str) -> Option<Observable> {
    let text = refang::refang(text);
    parse_address_or_network(&text)
        .or_else(|| Digest::read(&text).map(Observable::Digest))
        .or_else(|| name::parse_fuzzy_hash(&text).map(Observable::FuzzyHash))
        .or_else(|| CveId::read(&text).map(Observable::Vulnerability))
        .or_else(|| name::parse_prefixed_asn(&text).map(Observable::AutonomousSystem))
        .or_else(|| WebAddress::read(&text).map(Observable::Url))
        .or_else(|| Mailbox::read(&text).or_else(|| Mailbox::parse_percent_encoded(&text)).map(Observable::Mailbox))
        .or_else(|| name::parse_host_and_port(&text).map(|(host, port)| Observable::Service(host, port)))
        .or_else(|| Host::read(&text).map(Observable::from))
}

/// Parses an address or network. Leading zeros are rejected, because some programs read them as octal.
fn parse_address_or_network(text: &str) -> Option<Observable> {
    name::parse_address(text).map(Observable::Address).or_else(|| text.parse().ok().map(canonicalise_network))
}

/// Clears a network's host bits. A single-address network becomes an address.
fn canonicalise_network(written: IpNet) -> Observable {
    let network = match (written.addr().to_canonical(), written.prefix_len().checked_sub(MAPPED_BITS)) {
        (IpAddr::V4(inner), Some(length)) if written.addr().is_ipv6() => {
            Ipv4Net::new(inner, length).map_or(written, IpNet::V4)
        }
        _ => written,
    };
    match network.prefix_len() == network.max_prefix_len() {
        true => Observable::Address(network.addr()),
        false => Observable::Network(network.trunc()),
    }
}
