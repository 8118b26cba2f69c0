//! Networks and ranges of addresses, as people write them.

use std::fmt::{self, Display, Formatter};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, ipv4_mask_to_prefix};

use crate::file_intake::list::cell::{DASHES, replace_last_octet, split_range_into_networks};
use crate::values::observable::Observable;

/// The widest networks of one organisation, as bits of their host part: a /8, and a /16 in IPv6.
const IPV4_HOST_BITS_MAX: u32 = 24;
const IPV6_HOST_BITS_MAX: u32 = 112;
/// Networks that many organisations use at once, or none (RFC 6890). Those for documentation count as public.
const SHARED_IPV4: [([u8; 4], u32); 8] = [
    ([0, 0, 0, 0], 8),
    ([10, 0, 0, 0], 8),
    ([100, 64, 0, 0], 10),
    ([127, 0, 0, 0], 8),
    ([169, 254, 0, 0], 16),
    ([172, 16, 0, 0], 12),
    ([192, 168, 0, 0], 16),
    ([224, 0, 0, 0], 3),
];
const INVALID: &str = "is not a network: write it like 198.51.100.0/24, 198.51.100.10-198.51.100.20 or AS64500";

/// Consecutive addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressRange {
    first: IpAddr,
    last: IpAddr,
}

impl From<IpNet> for AddressRange {
    fn from(network: IpNet) -> Self {
        Self { first: network.network(), last: network.broadcast() }
    }
}

impl AddressRange {
    /// The fewest networks that cover it exactly.
    pub fn networks(self) -> Vec<IpNet> {
        split_range_into_networks(self.first, self.last).unwrap_or_default()
    }

    /// Its first and last address as numbers, with IPv4 mapped into IPv6.
    pub fn numbers(self) -> (u128, u128) {
        let number = |address: IpAddr| match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
            IpAddr::V6(v6) => v6.to_bits(),
        };
        (number(self.first), number(self.last))
    }

    /// An address, a network with its length or mask, `198.51.100.*`, or a range whose end may be the last octet alone.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Some((from, to)) = text.split_once(" to ").or_else(|| text.split_once(DASHES)) {
            return Self::from_bounds(parse_address(from)?, to);
        }

        let known = text.trim_end_matches(".*");
        let octets = known.split('.').count();
        if known != text && octets < 4 {
            return Self::from_prefix(parse_address(&format!("{known}{}", ".0".repeat(4 - octets)))?, 8 * octets as u8);
        }

        let Some((start, length)) = text.split_once(['/', ' ']) else {
            return parse_address(text).map(|only| Self { first: only, last: only });
        };
        let length = length.trim_start_matches(['/', ' ']);
        let mask = || ipv4_mask_to_prefix(length.parse().ok()?).ok();
        Self::from_prefix(parse_address(start)?, length.parse().ok().or_else(mask).ok_or(INVALID)?)
    }

    /// Rejects ranges that cannot belong to one organisation, which would otherwise see other organisations' victims.
    pub(super) fn check_registrable(self) -> Result<Self, String> {
        let (first, last) = self.numbers();
        let bits = if self.first.is_ipv4() { IPV4_HOST_BITS_MAX } else { IPV6_HOST_BITS_MAX };
        if (last - first) >> bits > 0 {
            return Err("is wider than a /8, or a /16 in IPv6: check its length".to_owned());
        }
        if !self.is_public() {
            return Err("has private or reserved addresses, which others use too: give the public ones".to_owned());
        }
        Ok(self)
    }

    /// Whether the range has no private or reserved addresses.
    pub(super) fn is_public(self) -> bool {
        match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => !SHARED_IPV4.iter().any(|(start, length)| {
                let start = Ipv4Addr::from(*start).to_bits();
                first.to_bits() <= (start | (u32::MAX >> *length)) && start <= last.to_bits()
            }),
            // Global unicast is 2000::/3.
            (IpAddr::V6(first), IpAddr::V6(last)) => first.to_bits() >> 125 == 1 && last.to_bits() >> 125 == 1,
            _ => false,
        }
    }

    fn from_bounds(first: IpAddr, end: &str) -> Result<Self, String> {
        let last = replace_last_octet(first, end.trim()).map_or_else(|| parse_address(end), Ok)?;
        if first.is_ipv4() != last.is_ipv4() || first > last {
            return Err("is not a range: give the lower address first, and both in one family".to_owned());
        }
        Ok(Self { first, last })
    }

    /// `198.51.100.7/24` may be one customer's address in a provider's network, so it is not widened silently.
    fn from_prefix(start: IpAddr, length: u8) -> Result<Self, String> {
        let network = IpNet::new(start, length).map_err(|_| INVALID)?;
        match network.network() == start {
            true => Ok(network.into()),
            false => Err(format!("does not begin its network: write {} or {start}", network.trunc())),
        }
    }
}

impl Display for AddressRange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.networks().as_slice() {
            _ if self.first == self.last => write!(f, "{}", self.first),
            [network] => write!(f, "{network}"),
            _ => write!(f, "{}-{}", self.first, self.last),
        }
    }
}

pub(super) fn check_public_asn(number: u32) -> Result<u32, String> {
    match number {
        0 | 64_512..=65_535 | 4_200_000_000.. => {
            Err("is a private or reserved number, which others use too".to_owned())
        }
        _ => Ok(number),
    }
}

/// Whether a word is meant as a network or an autonomous system, valid or not.
pub(super) fn looks_like_network(word: &str) -> bool {
    let start = word.split(['/', '-']).next().unwrap_or_default();
    let is_made_of = |allowed: fn(char) -> bool| start.chars().all(|c| allowed(c) || ".:*[]".contains(c));
    (start.contains('.') && is_made_of(|c| c.is_ascii_digit()))
        || (start.contains(':') && is_made_of(|c| c.is_ascii_hexdigit()))
        || matches!(Observable::read(word), Observable::AutonomousSystem(_))
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    match Observable::read(text.trim()) {
        Observable::Address(address) => Ok(address),
        _ => Err(INVALID.to_owned()),
    }
}
