//! What is known about networks and domains: which are ours (the internal ones of the configuration, and those of
//! constituents), which autonomous system announces a network, and in which country it is used.
//!
//! A lookup costs one probe for each label of a name, or each size of network in use, however many assets there are.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use cresset_protocol::ids::Country;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::{Sector, Sectors};
use cresset_protocol::object::units::Units;
use ipnet::IpNet;
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::field::decode_text;
use super::text::{IdentifierMatch, decode_variants, find_host_names, scan_identifiers, to_ascii_domain};

/// Whose an asset is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// It is in `internal_networks` or `internal_domains`.
    pub(super) is_internal: bool,
    sectors: Sectors,
}

impl Holder {
    /// A constituent in these sectors.
    pub fn constituent(sectors: impl IntoIterator<Item = Sector>) -> Self {
        Self { is_internal: false, sectors: sectors.into_iter().collect() }
    }

    fn merge(self, other: Self) -> Self {
        Self { is_internal: self.is_internal || other.is_internal, sectors: self.sectors.union(other.sectors) }
    }
}

/// Finds the holders of an address or a name.
#[derive(Clone, Debug, Default)]
pub struct AssetIndex {
    networks: HashMap<IpNet, Holder>,
    prefix_lengths: BTreeSet<u8>,
    /// In lower-case ASCII (IDNA) form, without leading or trailing dots.
    domains: HashMap<String, Holder>,
    additions: Sha256,
}

impl AssetIndex {
    /// Parses the internal networks (`193.0.2.0/24`) and domains (`ministry.example`, subdomains included).
    pub fn new(networks: &[String], domains: &[String]) -> Result<Self, InternalAssetError> {
        let internal = Holder { is_internal: true, ..Holder::default() };
        let mut index = Self::default();
        for network in networks {
            index.add_network(parse_network(network)?, internal);
        }
        for domain in domains {
            index.add_domain(&parse_domain(domain)?, internal);
        }
        Ok(index)
    }

    pub fn add_network(&mut self, network: IpNet, holder: Holder) {
        let known = self.networks.entry(network.trunc()).or_default();
        *known = known.merge(holder);
        self.prefix_lengths.insert(network.prefix_len());
        self.additions.update(format!("{network}{holder:?}"));
    }

    /// Adds a domain in A-labels, with its subdomains.
    pub fn add_domain(&mut self, domain: &str, holder: Holder) {
        let known = self.domains.entry(domain.to_owned()).or_default();
        *known = known.merge(holder);
        self.additions.update(format!("{domain}{holder:?}"));
    }

    /// Changes whenever the assets do.
    pub fn digest(&self) -> [u8; 32] {
        self.additions.clone().finalize().into()
    }

    /// The sectors of the constituents whose assets an examined object names. A value counts until somebody says that it is an
    /// attacker's or a bystander's.
    pub fn find_sectors(&self, schema: &dyn Schema, units: &Units) -> Sectors {
        let may_be_victim = |marking: &Marking| {
            matches!(marking.identifier_role, Some(IdentifierRole::Unknown | IdentifierRole::Victim))
        };
        let mut sectors = Sectors::default();
        if self.is_empty() || !units.markings().any(may_be_victim) {
            return sectors;
        }

        for unit in units.iter().filter(|unit| may_be_victim(&unit.marking)) {
            self.for_each_match(schema, &unit, FieldRoles::NONE, |_, holder| sectors = sectors.union(holder.sectors));
        }
        sectors
    }

    /// Calls `on_match` with each of our names and addresses in a unit. Unless `only` is empty, a field must have one of its roles.
    pub(super) fn for_each_match(
        &self,
        schema: &dyn Schema,
        unit: &Unit,
        only: FieldRoles,
        mut on_match: impl FnMut(String, Holder),
    ) {
        let fields = unit.attributes.iter().filter(|field| {
            let roles = schema.roles(unit, field);
            field.coarser_of().is_none() && !roles.has(FieldRoles::PUBLIC) && (only.is_empty() || roles.has(only))
        });

        for text in fields.filter_map(decode_text) {
            for reading in decode_variants(&text) {
                self.find_names(&reading).for_each(|(name, holder)| on_match(name, holder));
                scan_identifiers(&reading, &mut |identifier| {
                    if let IdentifierMatch::Address(address, _) = identifier
                        && let Some(holder) = self.find_address(address)
                    {
                        on_match(address.to_string(), holder);
                    }
                    false
                });
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.networks.is_empty() && self.domains.is_empty()
    }

    pub(super) fn find_address(&self, address: IpAddr) -> Option<Holder> {
        let around = self.prefix_lengths.iter().filter_map(|length| IpNet::new(address.to_canonical(), *length).ok());
        around.filter_map(|network| self.networks.get(&network.trunc()).copied()).reduce(Holder::merge)
    }

    /// The hosts and mail domains in a text that are ours. `ministry.example.evil.example` is not.
    pub(super) fn find_names(&self, text: &str) -> impl Iterator<Item = (String, Holder)> {
        let text = if self.domains.is_empty() { "" } else { text };
        find_host_names(text).filter_map(|name| {
            let parents = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
            let holders = std::iter::once(name.as_str()).chain(parents).filter_map(|domain| self.domains.get(domain));
            let holder = holders.copied().reduce(Holder::merge)?;
            Some((name, holder))
        })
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

    fn own(networks: &[&str], domains: &[&str]) -> Result<AssetIndex, InternalAssetError> {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        AssetIndex::new(&owned(networks), &owned(domains))
    }

    #[test]
    fn addresses_are_inside_by_configuration() {
        let internal = own(&["193.0.2.0/24", "2001:db8::/32", "198.51.100.7"], &[]).unwrap();
        let check = |address: &str, inside| {
            assert_eq!(internal.find_address(address.parse().unwrap()).is_some(), inside, "{address}")
        };
        for inside in ["193.0.2.5", "::ffff:193.0.2.5", "2001:db8:5::1", "198.51.100.7"] {
            check(inside, true);
        }
        for outside in ["193.0.3.5", "198.51.100.8", "10.1.2.3", "2001:db9::1"] {
            check(outside, false);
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
            assert!(internal.find_names(inside).next().is_some(), "{inside}");
        }
        for outside in [
            "my-ministry.example",
            "ministry.example.evil.example",
            "ministry.examples",
            "xministry.example",
            "ministry",
        ] {
            assert!(internal.find_names(outside).next().is_none(), "{outside}");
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

    #[test]
    fn a_value_belongs_to_everybody_who_registered_something_around_it() {
        let mut assets = own(&[], &["cert.example"]).unwrap();
        let before = assets.digest();
        assets.add_network("193.0.0.0/16".parse().unwrap(), Holder::constituent([Sector::DigitalInfrastructure]));
        assets.add_network("193.0.2.0/24".parse().unwrap(), Holder::constituent([Sector::Energy]));
        assets.add_domain("grid.cert.example", Holder::constituent([Sector::Energy]));
        assert_ne!(assets.digest(), before);

        let both = Holder::constituent([Sector::DigitalInfrastructure, Sector::Energy]);
        assert_eq!(assets.find_address("193.0.2.9".parse().unwrap()), Some(both));
        let internal = Holder { is_internal: true, ..Holder::constituent([Sector::Energy]) };
        assert_eq!(assets.find_names("vpn.grid.cert.example").next().map(|(_, holder)| holder), Some(internal));
    }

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
