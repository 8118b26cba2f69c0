//! Addresses and networks.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

use super::Observable;

/// Bits of an IPv6 address before the IPv4 address that it holds (RFC 4291 2.5.5.2).
const MAPPED_BITS: u8 = 96;

/// Parses an address or network. Leading zeros are rejected, because some programs read them as octal.
pub(super) fn read(text: &str) -> Option<Observable> {
    address(text).map(Observable::Address).or_else(|| text.parse().ok().map(canonical))
}

/// An address, in brackets or not.
pub(super) fn address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).filter(|bare| bare.contains(':'));
    bare.unwrap_or(text).parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// Clears a network's host bits. A single-address network becomes an address.
fn canonical(written: IpNet) -> Observable {
    let network = match (written.addr().to_canonical(), written.prefix_len().checked_sub(MAPPED_BITS)) {
        (IpAddr::V4(inner), Some(length)) if written.addr().is_ipv6() => {
            Ipv4Net::new(inner, length).map_or(written, IpNet::V4)
        }
        _ => written,
    };
    match network.prefix_len() == network.max_prefix_len() {
        true => Observable::Address(network.addr()),
        false => Observable::Network(network.trunc()),
    }
}
