//! The egress allow-list: outbound requests may go to the public internet and to networks that an operator names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use serde::{Deserialize, Deserializer};
use tokio::net::lookup_host;
use url::{Host, Url};

use super::{BlockedName, OutboundError};

/// IPv4 networks that are not the public internet (IANA special-purpose registry, and multicast).
const NON_PUBLIC_V4: [Ipv4Net; 15] = [
    ipv4_network([0, 0, 0, 0], 8),
    ipv4_network([10, 0, 0, 0], 8),
    ipv4_network([100, 64, 0, 0], 10),
    ipv4_network([127, 0, 0, 0], 8),
    ipv4_network([169, 254, 0, 0], 16),
    ipv4_network([172, 16, 0, 0], 12),
    ipv4_network([192, 0, 0, 0], 24),
    ipv4_network([192, 0, 2, 0], 24),
    ipv4_network([192, 88, 99, 0], 24),
    ipv4_network([192, 168, 0, 0], 16),
    ipv4_network([198, 18, 0, 0], 15),
    ipv4_network([198, 51, 100, 0], 24),
    ipv4_network([203, 0, 113, 0], 24),
    ipv4_network([224, 0, 0, 0], 4),
    ipv4_network([240, 0, 0, 0], 4),
];

/// Global unicast. Everything else is blocked, including NAT64 (64:ff9b::/96).
const GLOBAL_V6: Ipv6Net = ipv6_network(0x2000, 0, 3);
/// Blocked ranges within global unicast: IETF protocol assignments (including Teredo), two documentation blocks and 6to4.
const NON_PUBLIC_V6: [Ipv6Net; 4] = [
    ipv6_network(0x2001, 0, 23),
    ipv6_network(0x2001, 0x0db8, 32),
    ipv6_network(0x2002, 0, 16),
    ipv6_network(0x3fff, 0, 20),
];

const fn ipv4_network([a, b, c, d]: [u8; 4], prefix_len: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix_len)
}

const fn ipv6_network(a: u16, b: u16, prefix_len: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0), prefix_len)
}

/// Non-public networks that one connection may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct AllowList(#[serde(deserialize_with = "deserialise_networks")] pub Vec<IpNet>);

impl AllowList {
    pub(super) fn allows(&self, address: IpAddr) -> bool {
        // The OS treats `::ffff:127.0.0.1` as 127.0.0.1.
        let address = address.to_canonical();
        let is_public = match address {
            IpAddr::V4(address) => !NON_PUBLIC_V4.iter().any(|network| network.contains(&address)),
            IpAddr::V6(address) => {
                GLOBAL_V6.contains(&address) && !NON_PUBLIC_V6.iter().any(|network| network.contains(&address))
            }
        };
        is_public || self.0.iter().any(|network| network.contains(&address))
    }

    /// Checks a literal address in any spelling: `url` has normalised `0x7f.1` and `2130706433` by now.
    pub(super) fn check_ip_literal(&self, url: &Url) -> Result<(), OutboundError> {
        let address = match url.host() {
            Some(Host::Ipv4(address)) => IpAddr::V4(address),
            Some(Host::Ipv6(address)) => IpAddr::V6(address),
            Some(Host::Domain(_)) => return Ok(()),
            None => return Err(OutboundError::Address(url.to_string())),
        };
        if self.allows(address) { Ok(()) } else { Err(OutboundError::Blocked(address.to_string())) }
    }

    /// Rejects a name that resolves here to blocked addresses only.
    pub(super) async fn check_resolved_host(&self, url: &Url) -> Result<(), OutboundError> {
        let Some(Host::Domain(name)) = url.host() else { return self.check_ip_literal(url) };
        // A machine behind a proxy often cannot resolve public names.
        let Ok(mut found) = lookup_host((name, 0)).await else { return Ok(()) };
        let is_allowed = found.any(|address| self.allows(address.ip()));
        if is_allowed { Ok(()) } else { Err(OutboundError::Blocked(name.to_owned())) }
    }
}

/// Filters addresses while connecting, so that DNS rebinding cannot bypass the check.
pub(super) struct AllowListResolver {
    pub(super) allow_list: Arc<AllowList>,
    /// The operator's proxy, which may be at any address.
    pub(super) proxy: Option<String>,
}

impl Resolve for AllowListResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let allow_list = self.allow_list.clone();
        let is_proxy = self.proxy.as_deref() == Some(name.as_str());
        Box::pin(async move {
            let found = lookup_host((name.as_str(), 0)).await?;
            let allowed: Vec<SocketAddr> =
                found.filter(|address| is_proxy || allow_list.allows(address.ip())).collect();
            if allowed.is_empty() {
                return Err(BlockedName(name.as_str().to_owned()).into());
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

/// Deserialises a list of networks or single addresses.
pub fn deserialise_networks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<IpNet>, D::Error> {
    let read = |text: &String| {
        let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map_err(|_| serde::de::Error::custom(format!("`{text}` is not a network like 10.1.0.0/16")))
    };
    Vec::<String>::deserialize(deserializer)?.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_addresses_are_allowed_by_default() {
        let open = ["1.1.1.1", "100.63.255.255", "100.128.0.1", "172.32.0.1", "192.0.1.1", "223.255.255.255"];
        let open_v6 = ["2001:200::1", "2606:4700::1111", "2a00:1450:4001::1", "::ffff:8.8.8.8"];
        for address in open.iter().chain(&open_v6) {
            assert!(AllowList::default().allows(address.parse().unwrap()), "{address}");
        }
        let closed = [
            "0.0.0.0",
            "10.255.255.255",
            "100.64.0.1",
            "100.127.255.255",
            "127.8.8.8",
            "169.254.169.254",
            "172.16.0.1",
            "172.31.255.255",
            "192.0.0.8",
            "192.0.2.1",
            "192.88.99.1",
            "192.168.1.1",
            "198.19.255.255",
            "198.51.100.1",
            "203.0.113.1",
            "224.0.0.1",
            "239.255.255.255",
            "240.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "::7f00:1",
            "::ffff:127.0.0.1",
            "::ffff:10.0.0.1",
            "64:ff9b::7f00:1",
            "64:ff9b:1::1",
            "100::1",
            "2001::1",
            "2001:10::1",
            "2001:db8::1",
            "2002:7f00:1::1",
            "3fff:fff::1",
            "4000::1",
            "fc00::1",
            "fd12::1",
            "fe80::1",
            "fec0::1",
            "ff02::1",
        ];
        for address in closed {
            assert!(!AllowList::default().allows(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn configured_networks_are_allowed() {
        let allow_list = AllowList(vec!["10.1.0.0/16".parse().unwrap(), "fd12::/32".parse().unwrap()]);
        let allows = |address: &str| allow_list.allows(address.parse().unwrap());
        assert!(allows("10.1.2.3") && allows("::ffff:10.1.2.3") && allows("fd12::5"));
        assert!(!allows("10.2.0.1") && !allows("127.0.0.1") && !allows("fd13::1"));
    }
}
