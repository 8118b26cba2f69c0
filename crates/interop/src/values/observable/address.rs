//! IP addresses.

use std::net::IpAddr;

/// An address, in brackets or not.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).filter(|bare| bare.contains(':'));
    bare.unwrap_or(text).parse().ok().map(|address: IpAddr| address.to_canonical())
}
