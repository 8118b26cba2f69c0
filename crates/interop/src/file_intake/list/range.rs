//! Ranges of addresses, which become the networks that cover them exactly.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, IpSubnets, Ipv4Net, Ipv4Subnets, Ipv6Subnets};

use super::entry::{ListValue, is_sink_address};
use super::hint::TypeHint;
use crate::values::observable::{clean_and_refang, strip_surrounding_marks};

/// Longest address, defanged.
const ADDRESS_BYTES_MAX: usize = 64;
const DASHES: [char; 3] = ['-', '–', '—'];

/// Parses a range at the start of `words`, and returns it with the number of words consumed.
pub(super) fn parse_leading_range(words: &[&str], hint: TypeHint) -> Option<(Vec<ListValue>, usize)> {
    let first = words.first().filter(|word| word.len() <= 2 * ADDRESS_BYTES_MAX && word.contains(['.', ':']))?;
    if let Some((from, to)) = first.split_once(DASHES) {
        return Some((to_list_values(parse_range_bounds(from, to)?, hint), 1));
    }
    if let Some((network, mask)) = first.split_once('/') {
        let address = parse_non_sink_address(network)?;
        let networks = match mask.parse() {
            Ok(length) if address.is_ipv4() && has_zero_padded_octet(network) => {
                vec![IpNet::new(address, length).ok()?]
            }
            _ => network_from_mask(address, parse_non_sink_address(mask)?)?,
        };
        return Some((to_list_values(networks, hint), 1));
    }

    let from = parse_non_sink_address(first)?;
    if let Some((networks, taken)) = parse_spaced_range(from, words) {
        return Some((to_list_values(networks, hint), taken));
    }

    // An address with leading zeros is recognised nowhere else.
    has_zero_padded_octet(first).then(|| (to_list_values(vec![from.into()], hint), 1))
}

/// Parses the two sides of `192.0.2.1-192.0.2.9` or `192.0.2.1-9`.
fn parse_range_bounds(from: &str, to: &str) -> Option<Vec<IpNet>> {
    let from = parse_non_sink_address(from)?;
    let to = parse_non_sink_address(to).or_else(|| replace_last_octet(from, to))?;
    split_range_into_networks(from, to)
}

/// Parses a range of several words, of which the first is `from`. Returns it with the number of words consumed.
fn parse_spaced_range(from: IpAddr, words: &[&str]) -> Option<(Vec<IpNet>, usize)> {
    match words {
        [_, "-" | "–" | "—" | "to", to, ..] => {
            Some((split_range_if_plausible(from, parse_non_sink_address(to)?)?, 3))
        }
        [_, second, ..] => Some((network_from_mask_or_bounds(from, parse_non_sink_address(second)?)?, 2)),
        _ => None,
    }
}

fn has_zero_padded_octet(word: &str) -> bool {
    word.split(['.', ']']).any(|octet| matches!(octet.as_bytes(), [b'0', b'0'..=b'9', ..]))
}

/// The range in two cells.
pub(super) fn parse_range_in_cells(from: &str, to: &str, hint: TypeHint) -> Option<Vec<ListValue>> {
    let from = parse_non_sink_address(from)?;
    let to = parse_non_sink_address(to)?;
    Some(to_list_values(network_from_mask(from, to).or_else(|| split_range_into_networks(from, to))?, hint))
}

/// Whether two cells without a header are one network.
pub(super) fn cells_form_one_network(from: &str, to: &str) -> bool {
    parse_non_sink_address(from)
        .zip(parse_non_sink_address(to))
        .and_then(|(from, to)| network_from_mask_or_bounds(from, to))
        .is_some()
}

fn to_list_values(networks: Vec<IpNet>, hint: TypeHint) -> Vec<ListValue> {
    networks.iter().filter_map(|network| ListValue::from_word(&network.to_string(), hint)).collect()
}

fn parse_non_sink_address(word: &str) -> Option<IpAddr> {
    let word = clean_and_refang(Some(strip_surrounding_marks(word)).filter(|word| word.len() <= ADDRESS_BYTES_MAX)?);
    word.parse().ok().or_else(|| parse_zero_padded_ipv4(&word).map(IpAddr::V4)).filter(|address| {
        // `255.255.255.255` is a mask too.
        !is_sink_address(*address) || *address == Ipv4Addr::BROADCAST
    })
}

/// Parses an address such as `203.000.113.007`. Some programs read `010` as octal 8, so it is accepted only if all
/// octets are padded to three digits, as feeds do for sorting.
fn parse_zero_padded_ipv4(word: &str) -> Option<Ipv4Addr> {
    let is_fixed_width = word.split('.').all(|octet| octet.len() == 3);
    let octet =
        |text: &str| text.parse::<u8>().ok().filter(|number| is_fixed_width || *number < 8 || !text.starts_with('0'));
    let octets: Vec<u8> = word.split('.').map(octet).collect::<Option<_>>()?;
    <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
}

fn replace_last_octet(from: IpAddr, last: &str) -> Option<IpAddr> {
    let IpAddr::V4(from) = from else { return None };
    let [a, b, c, _] = from.octets();
    Some(IpAddr::from([a, b, c, last.parse().ok()?]))
}

fn split_range_into_networks(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let networks: IpSubnets = match (from, to) {
        _ if from > to => return None,
        (IpAddr::V4(from), IpAddr::V4(to)) => Ipv4Subnets::new(from, to, 0).into(),
        (IpAddr::V6(from), IpAddr::V6(to)) => Ipv6Subnets::new(from, to, 0).into(),
        _ => return None,
    };
    Some(networks.collect())
}

/// Reads `a - b` as a range if it stays within one /24 or runs from `.0` to `.255`. Otherwise it may be a connection.
fn split_range_if_plausible(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let is_range = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let from = from.to_bits();
            let to = to.to_bits();
            from >> 8 == to >> 8 || (from & 0xff, to & 0xff) == (0, 0xff)
        }
        _ => IpNet::new(from, 64).is_ok_and(|network| network.contains(&to)),
    };
    if is_range { split_range_into_networks(from, to) } else { None }
}

/// An address and a mask, or the first and last address of one network.
fn network_from_mask_or_bounds(from: IpAddr, second: IpAddr) -> Option<Vec<IpNet>> {
    network_from_mask(from, second)
        .or_else(|| split_range_into_networks(from, second).filter(|networks| networks.len() == 1 && from != second))
}

fn network_from_mask(network: IpAddr, mask: IpAddr) -> Option<Vec<IpNet>> {
    let (IpAddr::V4(network), IpAddr::V4(mask)) = (network, mask) else { return None };
    let network = Ipv4Net::with_netmask(network, mask).ok().filter(|network| network.prefix_len() >= 8)?;
    Some(vec![network.trunc().into()])
}
