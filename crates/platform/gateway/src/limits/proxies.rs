//! Finds the address of a client behind trusted reverse proxies.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::header::FORWARDED;
use ipnet::IpNet;

const X_FORWARDED_FOR: &str = "x-forwarded-for";

/// The networks in `[national] trusted_proxies`.
#[derive(Clone, Default)]
pub(crate) struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    pub(crate) fn new(networks: &[IpNet]) -> Self {
        Self(networks.into())
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// The last address of the chain that is not a trusted proxy. Whatever precedes it is the client's own claim.
    ///
    /// An entry without an address, such as `unknown`, counts as the proxy that wrote it.
    pub(crate) fn find_client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        // Most proxies write only `X-Forwarded-For`, and pass on a `Forwarded` that the client has invented.
        let is_standard = !headers.contains_key(X_FORWARDED_FOR);
        let lines = if is_standard { headers.get_all(FORWARDED) } else { headers.get_all(X_FORWARDED_FOR) };

        let mut client = peer;
        // Split bytes, so that invalid text from the client cannot hide the entry that the proxy has appended.
        for entry in lines.iter().rev().flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
            let text = str::from_utf8(entry).ok();
            let node = if is_standard { text.and_then(parse_forwarded_for) } else { text };
            match node.and_then(parse_node_address) {
                Some(address) if self.contains(client) => client = address,
                _ => break,
            }
        }
        client
    }
}

/// The value of `for` in one element of `Forwarded` (RFC 7239 section 4).
fn parse_forwarded_for(element: &str) -> Option<&str> {
    let mut pairs = element.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| name.eq_ignore_ascii_case("for")).map(|(_, node)| node.trim_matches('"'))
}

/// Reads an address, which may have a port or brackets (RFC 7239 section 6).
fn parse_node_address(node: &str) -> Option<IpAddr> {
    let node = node.trim();
    let with_port = node.parse::<SocketAddr>().ok().map(|address| address.ip());
    with_port.or_else(|| node.trim_matches(['[', ']']).parse::<IpAddr>().ok())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn client(peer: &str, lines: &[(&'static str, &str)]) -> String {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        TrustedProxies::new(&["10.0.0.0/8".parse().unwrap()])
            .find_client_address(peer.parse().unwrap(), &headers)
            .to_string()
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_proxy() {
        for (chain, expected) in [
            ("192.0.2.1", "192.0.2.1"),
            ("198.51.100.9, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
            ("10.0.0.3,10.0.0.2", "10.0.0.3"),
            ("192.0.2.1:4711", "192.0.2.1"),
            ("2001:db8::1", "2001:db8::1"),
            ("[2001:db8::1]:4711", "2001:db8::1"),
            ("ü\", 192.0.2.1", "192.0.2.1"),
            ("198.51.100.9, unknown", "10.0.0.1"),
            ("", "10.0.0.1"),
        ] {
            assert_eq!(client("10.0.0.1", &[(X_FORWARDED_FOR, chain)]), expected, "{chain}");
        }
        let two_lines = [(X_FORWARDED_FOR, "198.51.100.9"), (X_FORWARDED_FOR, "192.0.2.1")];
        assert_eq!(client("::ffff:10.0.0.1", &two_lines), "192.0.2.1");
        assert_eq!(client("203.0.113.5", &two_lines), "203.0.113.5");
    }

    #[test]
    fn the_standard_header_counts_only_without_the_usual_one() {
        let standard = ("forwarded", "for=198.51.100.9, proto=https;For=\"[2001:db8::1]\"");
        assert_eq!(client("10.0.0.1", &[standard]), "2001:db8::1");
        assert_eq!(client("10.0.0.1", &[standard, (X_FORWARDED_FOR, "192.0.2.1")]), "192.0.2.1");
    }
}
