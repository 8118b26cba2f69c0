//! Endpoints as people write them: `HOST:PORT[@NETWORK]`, IPv6 addresses in brackets.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use thiserror::Error;

use super::roster::Endpoint;
use super::syntax::{is_host, is_role};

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
