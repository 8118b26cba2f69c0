//! Search values: their index keys, and the observables that they match.

use ipnet::IpNet;

use super::index::{self, IndexKey};
use super::key::{DOMAIN, format_network_lookup_key, list_key_prefixes_in_network};
use super::unit::wrap_noncanonical_spelling_as_text;
use super::{DomainName, Observable, RECOGNISED_BYTES_MAX, identifier, refang};

/// A search value with all its possible interpretations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchValue {
    first: SearchTarget,
    /// Further interpretations: `evil.exe` is a host name and a file name; `64500` is a text and an autonomous system.
    others: Vec<Observable>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SearchTarget {
    /// This observable and, for an address, the networks that contain it.
    Exactly(Observable),
    /// Addresses and networks that overlap this network.
    Network(IpNet),
    Below(DomainName),
}

/// A range of index keys to search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    Exactly(String),
    Prefix(String),
}

impl SearchValue {
    /// Parses a value as a user types or pastes it. `*.evil.example` matches all subdomains.
    pub fn read(text: &str) -> Self {
        if let Some(domain) = parse_wildcard_domain(&refang::strip_invisible_and_trim(text)) {
            let others = list_wildcards_at_and_above(domain.as_str()).collect();
            return Self { first: SearchTarget::Below(domain), others };
        }
        let value = Observable::parse_possibly_composite(text);
        let mut others = Vec::from_iter(wrap_noncanonical_spelling_as_text(text, &value));
        if let Observable::Network(network) = value {
            return Self { first: SearchTarget::Network(network), others };
        }
        others.extend(identifier::parse_bare_asn(text.trim()).map(Observable::AutonomousSystem));
        others.push(Observable::file_name(text));
        if let Observable::Domain(name) = &value {
            others.extend(list_wildcards_at_and_above(name.as_str()).skip(1));
        }
        // A trailing comma or full stop can be part of a URL, but usually belongs to the surrounding sentence.
        let bare = Some(refang::strip_surrounding_marks(text.trim()))
            .filter(|bare| *bare != text.trim())
            .map(Observable::read);
        others.extend(bare.filter(|bare| *bare != value && !matches!(bare, Observable::Text(_))));
        Self { first: SearchTarget::Exactly(value), others }
    }

    /// A human-readable name for the value's main interpretation.
    pub fn kind(&self) -> &'static str {
        match &self.first {
            SearchTarget::Exactly(observable) => observable.kind(),
            SearchTarget::Network(_) => "network",
            SearchTarget::Below(_) => "names below a domain",
        }
    }

    /// The ranges to search in an ordered index. Check each result with [`Self::accepts`].
    pub fn keys(&self) -> Vec<KeyRange> {
        let others = self.others.iter().map(|other| KeyRange::Exactly(other.key()));
        let first: Vec<KeyRange> = match &self.first {
            SearchTarget::Exactly(observable) => {
                let around = if let Observable::Address(address) = observable {
                    supernet_key_ranges(&(*address).into())
                } else {
                    Vec::new()
                };
                std::iter::once(KeyRange::Exactly(observable.key())).chain(around).collect()
            }
            SearchTarget::Network(network) => list_key_prefixes_in_network(network)
                .map(KeyRange::Prefix)
                .chain(supernet_key_ranges(network))
                .collect(),
            SearchTarget::Below(domain) => vec![KeyRange::Prefix(format!("{DOMAIN}{}.", domain.reverse_labels()))],
        };
        first.into_iter().chain(others).collect()
    }

    /// The keys to search in a hashed index. Check each result with [`Self::accepts`].
    pub fn index_keys(&self) -> Vec<IndexKey> {
        let mut keys = match &self.first {
            SearchTarget::Exactly(observable @ Observable::Address(address)) => {
                [vec![observable.index_key()], index::build_supernet_keys(&(*address).into())].concat()
            }
            SearchTarget::Exactly(observable) => vec![observable.index_key()],
            SearchTarget::Network(network) => {
                [index::build_subnet_key_prefixes(network), index::build_supernet_keys(network)].concat()
            }
            SearchTarget::Below(domain) => vec![index::subdomain_key_prefix(domain)],
        };
        keys.extend(self.others.iter().map(Observable::index_key));
        keys
    }

    /// Whether an observable matches this search value.
    pub fn accepts(&self, observable: &Observable) -> bool {
        let is_first = match (&self.first, observable) {
            (SearchTarget::Exactly(Observable::Address(host)), Observable::Network(network)) => network.contains(host),
            (SearchTarget::Exactly(sought), observable) => sought == observable,
            (SearchTarget::Network(sought), Observable::Address(address)) => sought.contains(address),
            (SearchTarget::Network(sought), Observable::Network(network)) => {
                sought.contains(network) || network.contains(sought)
            }
            (SearchTarget::Below(domain), Observable::Domain(name)) => name.is_below(domain),
            _ => false,
        };
        is_first || self.others.contains(observable)
    }
}

/// The domain of `*.evil.example` and `.evil.example`.
fn parse_wildcard_domain(text: &str) -> Option<DomainName> {
    let plain = (text.len() <= RECOGNISED_BYTES_MAX).then(|| refang::refang(refang::strip_quotes(text)))?;
    plain.strip_prefix("*.").or_else(|| plain.strip_prefix('.')).and_then(DomainName::read)
}

/// The wildcards of a name and of its parents. A name finds those that cover it, as an address finds its networks.
fn list_wildcards_at_and_above(name: &str) -> impl Iterator<Item = Observable> {
    let names = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
    names.filter(|name| name.contains('.')).map(Observable::wildcard_below)
}

/// Keys of all networks that contain `network`, except /0.
fn supernet_key_ranges(network: &IpNet) -> Vec<KeyRange> {
    let wider = (1..network.prefix_len()).filter_map(|length| IpNet::new(network.addr(), length).ok());
    wider.map(|network| KeyRange::Exactly(format_network_lookup_key(&network.trunc()))).collect()
}
