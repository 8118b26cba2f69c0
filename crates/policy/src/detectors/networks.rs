//! A table of networks: which autonomous system announces one, and in which country it is used.

use std::net::IpAddr;
use std::sync::Arc;

use cresset_protocol::ids::Country;
use ipnet::IpNet;
use thiserror::Error;

/// Who holds a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkHolder {
    /// Number of the autonomous system.
    pub autonomous_system: u32,
    /// Country of use.
    pub country: Country,
}

/// Networks and their holders. Read from a local file, so that a victim's address is never sent to a lookup service.
#[derive(Clone, Debug, Default)]
pub struct NetworkTable {
    /// Sorted by address, with each network before its subnets.
    networks: Arc<[(IpNet, NetworkHolder)]>,
    /// For each network, the index of the smallest network that contains it.
    parents: Arc<[Option<usize>]>,
}

impl NetworkTable {
    /// Parses lines of `network,AS number,country` (`192.0.2.0/24,AS64500,AT`), skipping empty lines and `#` comments.
    pub fn parse(text: &str) -> Result<Self, NetworkTableError> {
        let mut networks = Vec::new();
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            networks.push(parse_line(line).ok_or(NetworkTableError { line: index + 1 })?);
        }

        networks.sort_by_key(|(network, _)| (network.network(), network.prefix_len()));
        networks.dedup_by_key(|(network, _)| *network);
        let parents = find_parents(&networks);
        Ok(Self { networks: networks.into(), parents: parents.into() })
    }

    /// The number of networks.
    pub fn len(&self) -> usize {
        self.networks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.networks.is_empty()
    }

    /// The holder of the smallest network that contains an address.
    pub fn holder(&self, address: IpAddr) -> Option<NetworkHolder> {
        // Start at the last network that begins at or before the address, and walk up through its parents.
        let mut index = self.networks.partition_point(|(network, _)| network.network() <= address).checked_sub(1)?;
        loop {
            let (network, holder) = self.networks.get(index)?;
            if network.contains(&address) {
                return Some(*holder);
            }
            index = self.parents.get(index).copied().flatten()?;
        }
    }
}

/// Finds each network's parent. Networks are nested or disjoint, so the enclosing ones form a stack.
fn find_parents(networks: &[(IpNet, NetworkHolder)]) -> Vec<Option<usize>> {
    let mut enclosing: Vec<usize> = Vec::new();
    let mut parents = Vec::with_capacity(networks.len());
    for (index, (network, _)) in networks.iter().enumerate() {
        while enclosing.last().and_then(|last| networks.get(*last)).is_some_and(|(outer, _)| !outer.contains(network)) {
            enclosing.pop();
        }
        parents.push(enclosing.last().copied());
        enclosing.push(index);
    }
    parents
}

fn parse_line(line: &str) -> Option<(IpNet, NetworkHolder)> {
    let mut parts = line.split(',').map(str::trim);
    let network = parts.next()?;
    let number = parts.next()?;
    let country = parts.next()?;
    if parts.next().is_some() {
        return None;
    }

    let number = number.strip_prefix("AS").unwrap_or(number);
    let holder = NetworkHolder { autonomous_system: number.parse().ok()?, country: Country::parse(country).ok()? };
    Some((network.parse::<IpNet>().ok()?.trunc(), holder))
}

/// A malformed line in the network table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("line {line} is invalid: expected the form `192.0.2.0/24,AS64500,AT`")]
pub struct NetworkTableError {
    /// Its number, from 1.
    pub line: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_network_around_an_address_says_whose_it_is() {
        let text = "# test\n192.0.0.0/16,AS64500,AT\n192.0.2.0/24, 64501, LU\n\n192.0.2.64/26,AS64502,EE\n2001:db8::/32,AS64503,FR\n";
        let table = NetworkTable::parse(text).unwrap();
        let check = |address: &str, expected: Option<u32>| {
            let found = table.holder(address.parse().unwrap()).map(|holder| holder.autonomous_system);
            assert_eq!(found, expected, "{address}");
        };
        check("192.0.2.65", Some(64502));
        check("192.0.2.200", Some(64501));
        check("192.0.3.1", Some(64500));
        check("192.0.1.1", Some(64500));
        check("192.1.0.0", None);
        check("10.0.0.1", None);
        check("2001:db8:5::1", Some(64503));
        check("2001:db9::1", None);
        assert_eq!(table.len(), 4);
    }

    #[test]
    fn a_wrong_line_is_named() {
        for wrong in
            ["192.0.2.0/24", "192.0.2.0/33,AS1,AT", "192.0.2.0/24,ASx,AT", "192.0.2.0/24,AS1,Austria", "a,b,c,d"]
        {
            assert_eq!(
                NetworkTable::parse(&format!("# x\n{wrong}")).unwrap_err(),
                NetworkTableError { line: 2 },
                "{wrong}"
            );
        }
    }
}
