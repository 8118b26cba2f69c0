//! Syntax of the names that a roster carries, and of endpoints as people write them: `HOST:PORT[@NETWORK]`, IPv6
//! addresses in brackets.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use thiserror::Error;

use super::roster::Endpoint;
use crate::ids::Country;
use crate::limits::{DOMAIN_BYTES_MAX, NAME_BYTES_MAX, REASON_BYTES_MAX, ROLE_BYTES_MAX};
use crate::log::checkpoint::is_dns_label;

/// Lower-case DNS name of at least two labels (letters, digits, inner hyphens); the last label is not all digits.
pub fn is_domain(text: &str) -> bool {
    let labels = text.split('.').count();
    let last_is_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= DOMAIN_BYTES_MAX && labels >= 2 && !last_is_number && text.split('.').all(is_dns_label)
}

/// Role id or network label: lower-case letters, digits and inner hyphens.
pub fn is_role(text: &str) -> bool {
    text.len() <= ROLE_BYTES_MAX && is_dns_label(text)
}

/// Name for people: not empty, without control characters or surrounding space.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.trim() == text && !text.chars().any(char::is_control)
}

/// An officer's free text: like [`is_name`], with a higher length limit.
pub fn is_reason(text: &str) -> bool {
    !text.is_empty() && text.len() <= REASON_BYTES_MAX && text.trim() == text && !text.chars().any(char::is_control)
}

/// IP literal (without brackets) or DNS name; a single label serves private networks.
pub fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || is_domain(text) || is_dns_label(text)
}

/// `CC: reason`, naming the country that may have more than one active hub.
pub fn exception_country(text: &str) -> Option<Country> {
    let (country, reason) = text.split_once(": ")?;
    if is_reason(reason) { Country::parse(country).ok() } else { None }
}

/// The network of an endpoint without `@NETWORK`.
pub const DEFAULT_NETWORK: &str = "internet";

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let error = || EndpointError(text.to_owned());
        let (address, network) = text.split_once('@').unwrap_or((text, DEFAULT_NETWORK));
        let (host, port) = address.rsplit_once(':').ok_or_else(error)?;
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = bracketed.unwrap_or(host);
        let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(error)?;

        // An IPv6 address must be in brackets, and nothing else may be.
        if !is_host(host) || !is_role(network) || host.contains(':') != bracketed.is_some() {
            return Err(error());
        }
        Ok(Self { network: network.to_owned(), host: host.to_owned(), port })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { network, host, port } = self;
        match host.parse::<Ipv6Addr>() {
            Ok(_) => write!(f, "[{host}]:{port}@{network}"),
            Err(_) => write!(f, "{host}:{port}@{network}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not HOST:PORT[@NETWORK]")]
pub struct EndpointError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_are_lower_case_dns_names() {
        for good in ["at.hub.example", "hub-1.ee", "a.b"] {
            assert!(is_domain(good), "{good}");
        }
        let long = format!("{}.example", "a".repeat(64));
        for bad in
            ["", "hub", "Hub.ee", "hub..ee", "-hub.ee", "hub-.ee", "hub.ee.", "10.0.0.1", "hub_1.ee", "hüb.ee", &long]
        {
            assert!(!is_domain(bad), "{bad}");
        }
    }

    #[test]
    fn hosts_and_exceptions() {
        assert!(is_host("127.0.0.1") && is_host("::1") && is_host("localhost") && is_host("at.hub.example"));
        assert!(!is_host("[::1]") && !is_host("a b") && !is_host(""));
        assert_eq!(exception_country("BE: two hubs under federal law"), Country::parse("BE").ok());
        assert_eq!(exception_country("BE two hubs"), None);
    }

    #[test]
    fn endpoints_are_host_port_and_network() {
        let check = |text: &str, expected: &str| {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!(endpoint.to_string(), expected, "{text}");
            assert_eq!(expected.parse(), Ok(endpoint), "{text}");
        };
        check("at.hub.example:7443", "at.hub.example:7443@internet");
        check("10.0.0.7:1@testa", "10.0.0.7:1@testa");
        check("[2001:db8::1]:7443", "[2001:db8::1]:7443@internet");
        for bad in [
            "",
            "host",
            "host:",
            "host:0",
            "host:65536",
            ":7443",
            "a b:1",
            "host:1@",
            "host:1@Test A",
            "2001:db8::1:7443",
            "[host]:1",
        ] {
            assert_eq!(bad.parse::<Endpoint>(), Err(EndpointError(bad.to_owned())));
        }
    }
}
