//! Observables: what analysts search for, in one form however it was written.
//!
//! `hxxps://EVIL[.]example:443/a` and `https://evil.example/a` are one thing, and so are `бук.example` and its A-label. Two things
//! that only look alike stay two: letters of other alphabets are letters of their own.
//!
//! | kind | one form | after |
//! |---|---|---|
//! | address, network | shortest text; IPv4 in IPv6 as IPv4; a network of one address is that address | RFC 5952, RFC 4291 2.5.5.2, RFC 4632 |
//! | domain | A-labels, small letters, no dot at the end | UTS 46 (not transitional), RFC 5890 |
//! | URL | as a browser reads it, without fragment; unreserved characters are not encoded | WHATWG URL, RFC 3986 6.2.2 |
//! | mailbox | all in small letters: RFC 5321 lets only its host tell large ones apart, and none does | RFC 5321 |
//! | digest | small hexadecimal digits | |
//! | file name, other text | small letters | |
//!
//! Before anything is recognised, characters that nobody sees are dropped and defanging is undone (`refang`).

mod address;
mod digest;
mod identifier;
mod index;
mod key;
mod mailbox;
mod name;
mod plain;
mod refang;
mod sought;
#[cfg(test)]
mod tests;
mod text;
mod tokens;
mod unit;
mod web;

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use ipnet::IpNet;

pub use digest::Digest;
pub use identifier::CveId;
pub use index::{INDEX_KEY_BYTES, IndexKey, IndexKind};
pub use mailbox::Mailbox;
pub use name::{DomainName, Host};
pub use plain::plain_value;
pub(crate) use plain::refanged;
pub use refang::join_defanged;
pub(crate) use refang::{is_invisible, join_value, unwrapped};
pub use sought::{KeyRange, Sought};
pub use text::{in_text, mentioned_in};
pub use tokens::{Token, TokenKind, is_file_extension, tokens};
pub use unit::{of_typed_value, of_unit, of_unit_in, of_value, readings, spellings, values, values_in};
pub(crate) use unit::{split_composite, stated};
pub use web::WebAddress;

/// Longer texts are texts and nothing else.
const RECOGNISED_BYTES_MAX: usize = 8 << 10;

/// One observable. Equal values are the same thing.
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
    /// A URL.
    Url(WebAddress),
    /// A digest of a file or certificate.
    Digest(Digest),
    /// An ssdeep hash, whose letters are large and small.
    FuzzyHash(String),
    /// An e-mail address.
    Mailbox(Mailbox),
    /// A file name, with or without its folder.
    FileName(String),
    /// An autonomous system.
    AutonomousSystem(u32),
    /// A vulnerability.
    Vulnerability(CveId),
    /// Anything else.
    Text(String),
}

impl Observable {
    /// What a text says by itself. File names cannot be told from domains so: [`of_value`] knows them by their type.
    ///
    /// What [`Display`] writes of the result is read as the same again.
    pub fn read(text: &str) -> Self {
        let text = refang::visible(text);
        let folded = text.to_lowercase();
        // Making letters small can turn one of another alphabet into an ASCII one.
        recognise(&text).or_else(|| recognise(&folded)).unwrap_or(Self::Text(folded))
    }

    /// As [`Self::read`], and reads the two parts of a composite value such as `evil[.]example|198.51.100.7` each by itself.
    pub(crate) fn read_value(text: &str) -> Self {
        match (Self::read(text), text.rsplit_once('|')) {
            (Self::Text(_), Some((first, second))) => {
                Self::read(&format!("{}|{}", Self::read(first), Self::read(second)))
            }
            (whole, _) => whole,
        }
    }

    /// A file name.
    pub fn file_name(text: &str) -> Self {
        Self::FileName(refang::visible(text).to_lowercase())
    }

    /// What can be searched for by itself although it was part of something: the host of a URL, the domain of a mailbox, a file
    /// without its folder.
    pub fn parts(&self) -> Vec<Self> {
        match self {
            Self::Service(host, _) => vec![host.clone().into()],
            Self::Url(url) => url.host().map(Self::from).into_iter().collect(),
            Self::Mailbox(mailbox) => vec![Self::Domain(mailbox.domain().clone())],
            Self::FileName(path) => match path.rsplit_once(['/', '\\']) {
                Some((_, name)) if !name.is_empty() => vec![Self::FileName(name.to_owned())],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// What it is, in words.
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

/// Everything but texts, also inside quotation marks or brackets, or before a comma.
fn recognise(text: &str) -> Option<Observable> {
    if text.len() > RECOGNISED_BYTES_MAX {
        return None;
    }
    recognise_bare(text).or_else(|| recognise_bare(refang::inner(text)?))
}

/// Tries the most particular forms first.
fn recognise_bare(text: &str) -> Option<Observable> {
    let text = refang::refang(text);
    address::read(&text)
        .or_else(|| Digest::read(&text).map(Observable::Digest))
        .or_else(|| digest::fuzzy_hash(&text).map(Observable::FuzzyHash))
        .or_else(|| CveId::read(&text).map(Observable::Vulnerability))
        .or_else(|| identifier::autonomous_system(&text).map(Observable::AutonomousSystem))
        .or_else(|| WebAddress::read(&text).map(Observable::Url))
        .or_else(|| Mailbox::read(&text).or_else(|| Mailbox::read_encoded(&text)).map(Observable::Mailbox))
        .or_else(|| name::service(&text).map(|(host, port)| Observable::Service(host, port)))
        .or_else(|| Host::read(&text).map(Observable::from))
}
