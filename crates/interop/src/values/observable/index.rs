//! Keys for an index of keyed hashes, which cannot be searched by prefix.
//!
//! A key has levels, each hashed on its own: an address is its /16, its /24 and itself, a host name its last two labels, its last three
//! and itself. The first levels of a key therefore find everything in a network or below a domain. Letter case is ignored.

use ipnet::IpNet;

use super::{DomainName, Observable};

/// The total hash bytes in a complete key.
pub const INDEX_KEY_BYTES: usize = 7;

/// The kind of value that a key indexes. The numbers are stored, and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum IndexKind {
    /// A value without levels.
    Value = 0,
    /// A domain or host name.
    Domain = 1,
    Ipv4Address = 2,
    Ipv4Network = 3,
    Ipv6Address = 4,
    Ipv6Network = 5,
}

/// An index key, or a key prefix if its levels total fewer than [`INDEX_KEY_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexKey {
    /// The kind of value.
    pub kind: IndexKind,
    /// What to hash, and how many bytes of the hash to use.
    pub levels: Vec<(Vec<u8>, usize)>,
}

impl IndexKey {
    fn new(kind: IndexKind, levels: impl IntoIterator<Item = Vec<u8>>, widths: &[usize]) -> Self {
        Self { kind, levels: levels.into_iter().zip(widths.iter().copied()).collect() }
    }
}

const DOMAIN_WIDTHS: [usize; 3] = [3, 2, 2];

/// How an address family is indexed.
struct FamilyLayout {
    addresses: IndexKind,
    networks: IndexKind,
    /// Prefix lengths of the first two levels.
    outer: u8,
    inner: u8,
    widths: [usize; 3],
}

const IPV4: FamilyLayout = FamilyLayout {
    addresses: IndexKind::Ipv4Address,
    networks: IndexKind::Ipv4Network,
    outer: 16,
    inner: 24,
    widths: [3, 2, 2],
};
const IPV6: FamilyLayout = FamilyLayout {
    addresses: IndexKind::Ipv6Address,
    networks: IndexKind::Ipv6Network,
    outer: 32,
    inner: 48,
    widths: [2, 2, 3],
};

/// A search for a network is split into at most 2^8 outer networks, or 2^4 inner ones.
const OUTER_SPLIT_BITS: u8 = 8;
const INNER_SPLIT_BITS: u8 = 4;

impl FamilyLayout {
    fn for_network(network: &IpNet) -> &'static Self {
        if network.addr().is_ipv4() { &IPV4 } else { &IPV6 }
    }

    /// Networks are indexed under their nearest supernet with one of these lengths, so an address needs only four lookups.
    const fn indexed_prefix_lengths(&self) -> [u8; 4] {
        [self.inner, self.outer, self.outer - OUTER_SPLIT_BITS, 0]
    }

    fn build_supernet_key(&self, network: &IpNet, anchor: u8) -> IndexKey {
        let levels = [encode_prefix(network, anchor.min(self.outer)), encode_prefix(network, anchor), Vec::new()];
        IndexKey::new(self.networks, levels, &self.widths)
    }
}

/// The byte `length`, followed by the network's first `length` bits. `length` is always a multiple of 8.
fn encode_prefix(network: &IpNet, length: u8) -> Vec<u8> {
    let bytes = usize::from(length / 8);
    match network {
        IpNet::V4(network) => [length].into_iter().chain(network.addr().octets().into_iter().take(bytes)).collect(),
        IpNet::V6(network) => [length].into_iter().chain(network.addr().octets().into_iter().take(bytes)).collect(),
    }
}

fn encode_last_labels(name: &DomainName, count: usize) -> Vec<u8> {
    let name = name.as_str();
    let start = name.rmatch_indices('.').nth(count - 1).map_or(0, |(dot, _)| dot + 1);
    name.as_bytes().get(start..).unwrap_or_default().to_vec()
}

impl Observable {
    /// The observable's key in a hashed index. Different observables can share a key.
    pub fn index_key(&self) -> IndexKey {
        match self {
            Self::Address(address) => Self::build_address_key(IpNet::from(*address)),

            Self::Network(network) => {
                let family = FamilyLayout::for_network(network);
                let anchor = family.indexed_prefix_lengths().into_iter().find(|anchor| *anchor <= network.prefix_len());
                family.build_supernet_key(network, anchor.unwrap_or(0))
            }

            Self::Domain(name) => {
                let levels = [2, 3, usize::MAX].map(|count| encode_last_labels(name, count));
                IndexKey::new(IndexKind::Domain, levels, &DOMAIN_WIDTHS)
            }

            // Any search value may be a file name, so sharing the key saves a second lookup.
            Self::FileName(name) => Self::parse_possibly_composite(name).index_key(),
            other => IndexKey::new(IndexKind::Value, [other.key().to_lowercase().into_bytes()], &[INDEX_KEY_BYTES]),
        }
    }

    /// Builds the key of a single host from three levels: two enclosing networks, and its address.
    fn build_address_key(host: IpNet) -> IndexKey {
        let family = FamilyLayout::for_network(&host);
        let levels = [family.outer, family.inner, host.prefix_len()].map(|length| encode_prefix(&host, length));
        IndexKey::new(family.addresses, levels, &family.widths)
    }
}

/// Keys of the networks that may contain a network or an address.
pub(super) fn build_supernet_keys(network: &IpNet) -> Vec<IndexKey> {
    let family = FamilyLayout::for_network(network);
    let anchors = family.indexed_prefix_lengths().into_iter().filter(|anchor| *anchor <= network.prefix_len());
    anchors.map(|anchor| family.build_supernet_key(network, anchor)).collect()
}

/// Key prefixes of the addresses and networks in a network, except those covered by [`build_supernet_keys`].
pub(super) fn build_subnet_key_prefixes(network: &IpNet) -> Vec<IndexKey> {
    let family = FamilyLayout::for_network(network);
    let length = network.prefix_len();
    let levels: &[u8] = match length {
        _ if length + INNER_SPLIT_BITS >= family.inner => &[family.outer, family.inner],
        _ if length + OUTER_SPLIT_BITS >= family.outer => &[family.outer],
        _ => &[],
    };
    let split = levels.last().map_or(length, |last| length.max(*last));
    let keys = |part: IpNet| {
        let start =
            |kind| IndexKey::new(kind, levels.iter().map(|length| encode_prefix(&part, *length)), &family.widths);
        [family.addresses, family.networks].map(start)
    };
    network.subnets(split).into_iter().flatten().flat_map(keys).collect()
}

pub(super) fn subdomain_key_prefix(domain: &DomainName) -> IndexKey {
    let labels = domain.as_str().split('.').count().min(3);
    IndexKey::new(IndexKind::Domain, (2..=labels).map(|count| encode_last_labels(domain, count)), &DOMAIN_WIDTHS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::observable::SearchValue;

    fn is_candidate(sought: &SearchValue, stored: &Observable) -> bool {
        let key = stored.index_key();
        assert_eq!(key.levels.iter().map(|(_, width)| width).sum::<usize>(), INDEX_KEY_BYTES);
        sought.index_keys().iter().any(|start| start.kind == key.kind && key.levels.starts_with(&start.levels))
    }

    #[test]
    fn whatever_a_search_accepts_is_under_one_of_its_keys() {
        let v4 = (0..=32)
            .flat_map(|length| ["198.51.100.7", "198.51.111.9", "198.60.1.1"].map(|at| format!("{at}/{length}")));
        let lengths = [0, 3, 23, 24, 29, 32, 40, 44, 47, 48, 56, 64, 127, 128];
        let v6 = lengths
            .into_iter()
            .flat_map(|length| ["2001:db8:7::1", "2001:db9:f::1"].map(|at| format!("{at}/{length}")));
        let names = ["evil.example", "a.evil.example", "b.a.evil.example", "c.b.a.evil.example"];
        let others = ["Evil.exe", "64500", "AS64500", "http://evil.example/A"];
        let texts: Vec<String> =
            v4.chain(v6).chain(names.iter().chain(&others).map(|text| (*text).to_owned())).collect();
        let stored: Vec<_> =
            texts.iter().flat_map(|text| [Observable::read(text), Observable::file_name(text)]).collect();
        for text in texts.iter().cloned().chain(names.map(|name| format!("*.{name}"))) {
            let sought = SearchValue::read(&text);
            let keys = sought.index_keys();
            for stored in stored.iter().filter(|stored| sought.accepts(stored)) {
                let key = stored.index_key();
                let is_under = |start: &IndexKey| start.kind == key.kind && key.levels.starts_with(&start.levels);
                assert!(keys.iter().any(is_under), "{text} misses {stored}");
            }
        }
    }

    #[test]
    fn keys_rule_out_what_is_far_away() {
        for (text, near, far) in [
            ("198.51.100.7", "198.51.96.0/20", "198.51.100.8"),
            ("198.51.100.0/24", "198.51.100.8", "198.51.101.8"),
            ("198.0.0.0/8", "198.1.2.3", "199.1.2.3"),
            ("2001:db8:7::/48", "2001:db8:7::1", "2001:db8:8::1"),
            ("*.evil.example", "a.b.evil.example", "a.good.example"),
            ("http://evil.example/a", "http://evil.example/A", "http://evil.example/b"),
        ] {
            let found = [near, far].map(|stored| is_candidate(&SearchValue::read(text), &Observable::read(stored)));
            assert_eq!(found, [true, false], "{text}");
        }
    }
}
