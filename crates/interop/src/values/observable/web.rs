//! URLs.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use url::Url;

use super::name::{Host, parse_host_and_port};
use super::refang::refang;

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
