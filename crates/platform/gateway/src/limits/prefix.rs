//! Groups clients by IP prefix, for limits that apply before authentication.

use std::net::IpAddr;

use ipnet::IpNet;

/// The smallest allocation of one ISP customer: an IPv4 address or an IPv6 /64.
pub(crate) fn client_prefix(address: IpAddr) -> IpNet {
    truncate_to_prefix(address, 32, 64)
}

/// The largest typical allocation of one ISP customer: an IPv4 /24 or an IPv6 /48.
pub(super) fn site_prefix(address: IpAddr) -> IpNet {
    truncate_to_prefix(address, 24, 48)
}

fn truncate_to_prefix(address: IpAddr, bits_v4: u8, bits_v6: u8) -> IpNet {
    let address = address.to_canonical();
    IpNet::new_assert(address, if address.is_ipv4() { bits_v4 } else { bits_v6 }).trunc()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_network_share_a_prefix() {
        let client = |text: &str| client_prefix(text.parse().unwrap());
        assert_eq!(client("2001:db8:1:2::1"), client("2001:db8:1:2:ffff::9"));
        assert_ne!(client("2001:db8:1:2::1"), client("2001:db8:1:3::1"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));

        let site = |text: &str| site_prefix(text.parse().unwrap());
        assert_eq!(site("2001:db8:1:2::1"), site("2001:db8:1:ffff::9"));
        assert_ne!(site("2001:db8:1::1"), site("2001:db8:2::1"));
        assert_eq!(site("192.0.2.1"), site("192.0.2.200"));
        assert_ne!(site("2001:db8:1::"), client("2001:db8:1::"), "a site and a client must be counted apart");
    }
}
