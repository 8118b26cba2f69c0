//! E-mail addresses.

use std::fmt::{self, Display, Formatter};

use percent_encoding::percent_decode_str;

use super::name::DomainName;
use super::refang::strip_invisible_and_trim;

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
