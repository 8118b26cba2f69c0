//! Values of attributes in the form that firewalls and sensors read.

use url::{Position, Url};

use super::index::{parse_as_misp_type, split_composite};
use super::name::parse_host_and_port;
use super::refang::{refang, strip_invisible_and_trim, try_strip_surrounding_marks};
use super::{DomainName, Host, Observable, WebAddress};

/// A value without defanging and padding, with addresses, names and digests in their canonical form. The parts of a composite value
/// stay joined by `|`. `None` if the value is empty, or is not the address, name, port or digest that its type says.
pub fn plain_value(type_name: &str, value: &str) -> Option<String> {
    match split_composite(type_name, value) {
        Some([(first_type, first), (second_type, second)]) => Some(format!(
            "{}|{}",
            normalise_single_value(first_type, first)?,
            normalise_single_value(second_type, second)?
        )),
        None if type_name.ends_with("|port") => {
            let (host, port) = parse_host_and_port(&clean_and_refang(value))?;
            Some(format!("{host}|{port}"))
        }
        None => normalise_single_value(type_name, value),
    }
}

/// A text without invisible characters, padding and defanging.
pub fn clean_and_refang(text: &str) -> String {
    refang(&strip_invisible_and_trim(text))
}

/// Returns a single value of a MISP type in the canonical spelling that firewalls and sensors read, or `None` if it
/// is empty or invalid. Analysts often "defang" values so that nobody clicks them, and that is undone: the domain
/// `Evil[.]com` becomes `evil.com`. The caller splits composite values such as `domain|ip` first.
fn normalise_single_value(type_name: &str, value: &str) -> Option<String> {
    let read = || parse_as_misp_type(type_name, value);

    let plain = match type_name {
        // These are invalid unless they parse as their type.
        "ip-src" | "ip-dst" | "ip" => match read() {
            address @ (Observable::Address(_) | Observable::Network(_)) => address.to_string(),
            _ => return None,
        },
        "md5" | "sha1" | "sha224" | "sha256" | "sha384" | "sha512" | "imphash" | "ja3-fingerprint-md5" => {
            match read() {
                digest @ Observable::Digest(_) => digest.to_string(),
                _ => return None,
            }
        }
        "domain" | "hostname" => refang_and_normalise(normalise_host, value)?,
        "port" => value.trim().parse::<u16>().ok()?.to_string(),

        // These are kept even if they do not parse.
        "url" | "link" => refang_and_normalise(normalise_url, value).unwrap_or_else(|| clean_and_refang(value)),
        "email" | "email-src" | "email-dst" | "email-reply-to" | "whois-registrant-email" => match read() {
            Observable::Mailbox(mailbox) => mailbox.to_string(),
            _ => value.trim().to_owned(),
        },
        _ => value.trim().to_owned(),
    };

    (!plain.is_empty()).then_some(plain)
}

/// Tries `normalise` on the refanged value, and then on the value without the marks around it.
fn refang_and_normalise(normalise: fn(&str) -> Option<String>, value: &str) -> Option<String> {
    normalise(&clean_and_refang(value))
        .or_else(|| normalise(&refang(try_strip_surrounding_marks(&strip_invisible_and_trim(value))?)))
}

fn normalise_host(text: &str) -> Option<String> {
    match DomainName::from_wildcard(text) {
        Some(parent) => Some(format!("*.{parent}")),
        None => Some(Host::read(text)?.to_string()),
    }
}

/// Only scheme and host are rewritten: a sensor compares the path byte by byte.
fn normalise_url(text: &str) -> Option<String> {
    WebAddress::read(text)?;

    let has_scheme = |(scheme, _): &(&str, &str)| !scheme.contains(['/', '?']);
    let (scheme, rest) = match text.split_once("://").filter(has_scheme) {
        Some((scheme, rest)) => (format!("{}://", scheme.to_ascii_lowercase()), rest),
        None => (String::new(), text),
    };

    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let authority = match (Host::read(authority), parse_host_and_port(authority)) {
        (Some(Host::Address(address)), _) if address.is_ipv6() => format!("[{address}]"),
        (Some(host), _) => host.to_string(),
        (None, Some((host, port))) => Observable::Service(host, port).to_string(),
        (None, None) => authority.to_owned(),
    };
    Some(format!("{scheme}{authority}{path}"))
}

/// What a client sends for a URL, and thus what a sensor sees: no user name, no fragment, and at least the path `/`.
pub struct HttpRequest {
    /// A name, or an address as a URL has it.
    pub host: String,
    /// `None` for the scheme's own port.
    pub port: Option<u16>,
    /// The path and the query, percent-encoded.
    pub target: String,
}

impl HttpRequest {
    /// Reads a URL or a bare host. `None` unless the scheme is `http`, `https` or missing.
    pub fn from_url(text: &str) -> Option<Self> {
        let address = WebAddress::read(text).or_else(|| WebAddress::read(&format!("{text}/")))?;
        let url = Url::parse(address.as_str()).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
        Some(Self {
            host: url.host_str()?.to_owned(),
            port: url.port(),
            target: url[Position::BeforePath..].to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_exported_plain() {
        for (type_name, value, plain) in [
            ("ip-dst", "2001:0DB8:0000:0000:0000:0000:0000:0007", "2001:db8::7"),
            ("ip-src", "198.51.100[.]7", "198.51.100.7"),
            ("ip-dst", " 198.51.100.0/24\n", "198.51.100.0/24"),
            ("ip-dst|port", "2001:DB8:0::7 | 443", "2001:db8::7|443"),
            ("ip-dst|port", "198.51.100[.]7:443", "198.51.100.7|443"),
            ("domain", " Evil[.]Example. ", "evil.example"),
            ("domain", "*.bücher.example", "*.xn--bcher-kva.example"),
            ("domain|ip", "evil(dot)example|198.51.100[.]7", "evil.example|198.51.100.7"),
            ("url", "hXXps://Evil[.]example:8443/A b?c=\"d\"", "https://evil.example:8443/A b?c=\"d\""),
            ("url", "http://[2001:DB8:0::7]/a", "http://[2001:db8::7]/a"),
            ("url", "evil[.]example/go?to=http://x.example", "evil.example/go?to=http://x.example"),
            ("email-src", "Bad[at]evil[.]example", "bad@evil.example"),
            (
                "filename|md5",
                "A|b[.].exe|D41D8CD98F00B204E9800998ECF8427E",
                "A|b[.].exe|d41d8cd98f00b204e9800998ecf8427e",
            ),
            ("mutex", " Global\\A[.]B ", "Global\\A[.]B"),
            ("AS", "64500", "64500"),
        ] {
            assert_eq!(plain_value(type_name, value).as_deref(), Some(plain), "{type_name} {value}");
            assert_eq!(plain_value(type_name, plain).as_deref(), Some(plain), "again: {type_name} {value}");
        }
    }

    #[test]
    fn invalid_values_have_no_plain_form() {
        for (type_name, value) in [
            ("domain", ""),
            ("text", " "),
            ("md5", "n/a"),
            ("ip-dst", "see report"),
            ("ip-dst|port", "198.51.100.7|any"),
        ] {
            assert_eq!(plain_value(type_name, value), None, "{type_name} {value}");
        }
    }
}
