//! Ranges of addresses, which become the networks that cover them exactly.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, IpSubnets, Ipv4Net, Ipv4Subnets, Ipv6Subnets};

use super::entry::{ListValue, is_sink};
use super::hint::TypeHint;
use crate::values::observable::{refanged, unwrapped};

/// Longest address, defanged.
const ADDRESS_BYTES_MAX: usize = 64;
const DASHES: [char; 3] = ['-', '–', '—'];

/// Parses a range at the start of `words`, and returns it with the number of words consumed.
pub(super) fn read(words: &[&str], hint: TypeHint) -> Option<(Vec<ListValue>, usize)> {
    let first = words.first().filter(|word| word.len() <= 2 * ADDRESS_BYTES_MAX && word.contains(['.', ':']))?;
    let (networks, taken) = if let Some((from, to)) = first.split_once(DASHES) {
        let from = address(from)?;
        (between(from, address(to).or_else(|| with_last_octet(from, to))?)?, 1)
    } else if let Some((network, mask)) = first.split_once('/') {
        (masked(address(network)?, address(mask)?)?, 1)
    } else {
        let from = address(first)?;
        let spaced = || match words {
            [_, "-" | "–" | "—" | "to", to, ..] => Some((near(from, address(to)?)?, 3)),
            [_, second, ..] => Some((pair(from, address(second)?)?, 2)),
            _ => None,
        };
        // An address with leading zeros is recognised nowhere else.
        let is_padded = first.split(['.', ']']).any(|octet| matches!(octet.as_bytes(), [b'0', b'0'..=b'9', ..]));
        spaced().or_else(|| is_padded.then(|| (vec![from.into()], 1)))?
    };
    Some((entries(networks, hint), taken))
}

/// The range in two cells.
pub(super) fn of_cells(from: &str, to: &str, hint: TypeHint) -> Option<Vec<ListValue>> {
    let from = address(from)?;
    let to = address(to)?;
    Some(entries(masked(from, to).or_else(|| between(from, to))?, hint))
}

/// Whether two cells without a header are one network.
pub(super) fn is_network(from: &str, to: &str) -> bool {
    address(from).zip(address(to)).and_then(|(from, to)| pair(from, to)).is_some()
}

fn entries(networks: Vec<IpNet>, hint: TypeHint) -> Vec<ListValue> {
    networks.iter().filter_map(|network| ListValue::of(&network.to_string(), hint)).collect()
}

fn address(word: &str) -> Option<IpAddr> {
    let word = refanged(Some(unwrapped(word)).filter(|word| word.len() <= ADDRESS_BYTES_MAX)?);
    word.parse().ok().or_else(|| zero_padded(&word).map(IpAddr::V4)).filter(|address| {
        // `255.255.255.255` is a mask too.
        !is_sink(*address) || *address == Ipv4Addr::BROADCAST
    })
}

/// Parses an address such as `203.000.113.007`. Rejects `010`, which some programs read as octal 8.
fn zero_padded(word: &str) -> Option<Ipv4Addr> {
    let octet = |text: &str| text.parse::<u8>().ok().filter(|number| *number < 8 || !text.starts_with('0'));
    let octets: Vec<u8> = word.split('.').map(octet).collect::<Option<_>>()?;
    <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
}

fn with_last_octet(from: IpAddr, last: &str) -> Option<IpAddr> {
    let IpAddr::V4(from) = from else { return None };
    let [a, b, c, _] = from.octets();
    Some(IpAddr::from([a, b, c, last.parse().ok()?]))
}

fn between(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let networks: IpSubnets = match (from, to) {
        _ if from > to => return None,
        (IpAddr::V4(from), IpAddr::V4(to)) => Ipv4Subnets::new(from, to, 0).into(),
        (IpAddr::V6(from), IpAddr::V6(to)) => Ipv6Subnets::new(from, to, 0).into(),
        _ => return None,
    };
    Some(networks.collect())
}

/// Reads `a - b` as a range if it stays within one /24 or runs from `.0` to `.255`. Otherwise it may be a connection.
fn near(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let is_range = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let from = from.to_bits();
            let to = to.to_bits();
            from >> 8 == to >> 8 || (from & 0xff, to & 0xff) == (0, 0xff)
        }
        _ => IpNet::new(from, 64).is_ok_and(|network| network.contains(&to)),
    };
    if is_range { between(from, to) } else { None }
}

/// An address and a mask, or the first and last address of one network.
fn pair(from: IpAddr, second: IpAddr) -> Option<Vec<IpNet>> {
    masked(from, second).or_else(|| between(from, second).filter(|networks| networks.len() == 1 && from != second))
}

fn masked(network: IpAddr, mask: IpAddr) -> Option<Vec<IpNet>> {
    let (IpAddr::V4(network), IpAddr::V4(mask)) = (network, mask) else { return None };
    let network = Ipv4Net::with_netmask(network, mask).ok().filter(|network| network.prefix_len() >= 8)?;
    Some(vec![network.trunc().into()])
}
