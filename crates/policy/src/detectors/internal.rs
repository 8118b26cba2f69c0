//! Internal networks and domains, whose appearance in an object identifies a victim.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use thiserror::Error;

use super::names::{find_host_names, to_ascii_domain};

/// The networks and domains that the operator configured as internal.
#[derive(Clone, Debug, Default)]
pub struct InternalAssets {
    networks: Vec<IpNet>,
    /// In lower-case ASCII (IDNA) form, without leading or trailing dots.
    domains: BTreeSet<String>,
}

impl InternalAssets {
    /// Parses networks (`193.0.2.0/24`) and domains (`ministry.example`, subdomains included).
    pub fn new(networks: &[String], domains: &[String]) -> Result<Self, InternalAssetError> {
        Ok(Self {
            networks: networks.iter().map(|text| parse_network(text)).collect::<Result<_, _>>()?,
            domains: domains.iter().map(|text| parse_domain(text)).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn contains_address(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Whether a text names a host or mailbox in an internal domain. `ministry.example.evil.example` does not match.
    pub(super) fn text_mentions_internal_domain(&self, text: &str) -> bool {
        !self.domains.is_empty() && find_host_names(text).any(|name| self.contains_host(&name))
    }

    fn contains_host(&self, name: &str) -> bool {
        let parents = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
        std::iter::once(name).chain(parents).any(|domain| self.domains.contains(domain))
    }
}

/// Parses a network in CIDR notation, or a single address.
fn parse_network(text: &str) -> Result<IpNet, InternalAssetError> {
    if let Ok(network) = text.parse() {
        return Ok(network);
    }
    IpAddr::from_str(text).map(IpNet::from).map_err(|_| InternalAssetError::Network(text.to_owned()))
}

fn parse_domain(text: &str) -> Result<String, InternalAssetError> {
    let name = to_ascii_domain(text.trim_matches('.'));
    let is_name = name.contains('.') && name.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.'));
    if is_name { Ok(name) } else { Err(InternalAssetError::Domain(text.to_owned())) }
}

/// Whether an address may be a machine inside somebody's network: private (RFC 1918) or unique local (RFC 4193).
pub(super) fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_private(),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Whether a private address begins or ends a large range, as `10.0.0.0/8` does in the filter of a detection rule.
pub(super) fn is_range_bound(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => matches!(v4.octets(), [.., 0, 0] | [.., 255, 255]),
        IpAddr::V6(v6) => matches!(v6.segments(), [_, 0, 0, 0, 0, 0, 0, 0]),
    }
}

/// An invalid internal network or domain in the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InternalAssetError {
    /// An invalid network.
    #[error("`{0}` is not a network; hint: write it like `192.0.2.0/24` or `2001:db8::/32`")]
    Network(String),
    /// An invalid domain.
    #[error("`{0}` is not a domain; hint: write it like `ministry.example`, it covers its subdomains")]
    Domain(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(networks: &[&str], domains: &[&str]) -> Result<InternalAssets, InternalAssetError> {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        InternalAssets::new(&owned(networks), &owned(domains))
    }

    #[test]
    fn addresses_are_inside_by_configuration() {
        let internal = own(&["193.0.2.0/24", "2001:db8::/32", "198.51.100.7"], &[]).unwrap();
        let check = |address: &str, inside| {
            assert_eq!(internal.contains_address(address.parse().unwrap()), inside, "{address}")
        };
        for inside in ["193.0.2.5", "::ffff:193.0.2.5", "2001:db8:5::1", "198.51.100.7"] {
            check(inside, true);
        }
        for outside in ["193.0.3.5", "198.51.100.8", "10.1.2.3", "2001:db9::1"] {
            check(outside, false);
        }
    }

    #[test]
    fn private_hosts_are_told_from_the_bounds_of_their_ranges() {
        let is_private_host = |address| is_private(address) && !is_range_bound(address);
        for host in ["10.1.2.3", "172.31.0.1", "192.168.0.1", "10.20.30.0", "::ffff:10.1.2.3", "fd00::5"] {
            assert!(is_private_host(host.parse().unwrap()), "{host}");
        }
        for none in ["10.0.0.0", "172.16.0.0", "192.168.255.255", "fc00::", "172.32.0.1", "8.8.8.8", "fe80::1"] {
            assert!(!is_private_host(none.parse().unwrap()), "{none}");
        }
    }

    #[test]
    fn a_domain_covers_its_hosts_and_mailboxes_and_no_look_alike() {
        let internal = own(&[], &["Ministry.Example.", "bücher.example"]).unwrap();
        for inside in [
            "ministry.example",
            "_dmarc.ministry.example",
            "BÜCHER.example",
            "www.xn--bcher-kva.example",
            "jane@mail.MINISTRY.example.",
            "https://ministry.example/x",
            "at ministry.example, then",
        ] {
            assert!(internal.text_mentions_internal_domain(inside), "{inside}");
        }
        for outside in [
            "my-ministry.example",
            "ministry.example.evil.example",
            "ministry.examples",
            "xministry.example",
            "ministry",
        ] {
            assert!(!internal.text_mentions_internal_domain(outside), "{outside}");
        }
    }

    #[test]
    fn what_is_neither_is_refused_with_a_hint() {
        assert_eq!(own(&["193.0.2.0/33"], &[]).unwrap_err(), InternalAssetError::Network("193.0.2.0/33".into()));
        assert_eq!(
            own(&[], &["min istry.example"]).unwrap_err(),
            InternalAssetError::Domain("min istry.example".into())
        );
        assert_eq!(own(&[], &["local"]).unwrap_err(), InternalAssetError::Domain("local".into()));
    }
}
