//! What somebody looks for: in an index by keys, in an object by observables.

use ipnet::IpNet;

use super::index::{self, IndexKey};
use super::key::{DOMAIN, inside, network_key};
use super::unit::as_written;
use super::{DomainName, Observable, RECOGNISED_BYTES_MAX, identifier, refang};

/// A value that is looked for, in every sense that it can have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sought {
    first: Aim,
    /// `evil.exe` is a host name and a file name; `64500` is a text and an autonomous system.
    others: Vec<Observable>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Aim {
    /// This, and for an address the networks that hold it.
    Exactly(Observable),
    /// Addresses and networks in it, and networks around it.
    Network(IpNet),
    /// Names below a domain.
    Below(DomainName),
}

/// Keys of an index that may hold what is sought.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// This one.
    Exactly(String),
    /// All that begin so.
    Prefix(String),
}

impl Sought {
    /// Reads a value as somebody types or pastes it. `*.evil.example` stands for all names below a domain.
    pub fn read(text: &str) -> Self {
        if let Some(domain) = names_below(&refang::visible(text)) {
            return Self { first: Aim::Below(domain), others: Vec::new() };
        }
        let value = Observable::read_value(text);
        let mut others = Vec::from_iter(as_written(text, &value));
        if let Observable::Network(network) = value {
            return Self { first: Aim::Network(network), others };
        }
        others.extend(identifier::as_number(text.trim()).map(Observable::AutonomousSystem));
        others.push(Observable::file_name(text));
        // A URL can end with a comma or a full stop, but more often the sentence around it does.
        let bare = Some(refang::unwrapped(text.trim())).filter(|bare| *bare != text.trim()).map(Observable::read);
        others.extend(bare.filter(|bare| *bare != value && !matches!(bare, Observable::Text(_))));
        Self { first: Aim::Exactly(value), others }
    }

    /// What the value was read as, in words.
    pub fn kind(&self) -> &'static str {
        match &self.first {
            Aim::Exactly(observable) => observable.kind(),
            Aim::Network(_) => "network",
            Aim::Below(_) => "names below a domain",
        }
    }

    /// Where an index may have it. Whatever is found there counts only if [`Self::accepts`] says so.
    pub fn keys(&self) -> Vec<KeyRange> {
        let others = self.others.iter().map(|other| KeyRange::Exactly(other.key()));
        let first: Vec<KeyRange> = match &self.first {
            Aim::Exactly(observable) => {
                let around =
                    if let Observable::Address(address) = observable { around(&(*address).into()) } else { Vec::new() };
                std::iter::once(KeyRange::Exactly(observable.key())).chain(around).collect()
            }
            Aim::Network(network) => inside(network).map(KeyRange::Prefix).chain(around(network)).collect(),
            Aim::Below(domain) => vec![KeyRange::Prefix(format!("{DOMAIN}{}.", domain.reversed()))],
        };
        first.into_iter().chain(others).collect()
    }

    /// Where a hashed index may have it. As with [`Self::keys`], [`Self::accepts`] decides.
    pub fn index_keys(&self) -> Vec<IndexKey> {
        let mut keys = match &self.first {
            Aim::Exactly(observable @ Observable::Address(address)) => {
                [vec![observable.index_key()], index::around(&(*address).into())].concat()
            }
            Aim::Exactly(observable) => vec![observable.index_key()],
            Aim::Network(network) => [index::inside(network), index::around(network)].concat(),
            Aim::Below(domain) => vec![index::below(domain)],
        };
        keys.extend(self.others.iter().map(Observable::index_key));
        keys
    }

    /// Whether an observable is what is sought.
    pub fn accepts(&self, observable: &Observable) -> bool {
        let is_first = match (&self.first, observable) {
            (Aim::Exactly(Observable::Address(address)), Observable::Network(network)) => network.contains(address),
            (Aim::Exactly(sought), observable) => sought == observable,
            (Aim::Network(sought), Observable::Address(address)) => sought.contains(address),
            (Aim::Network(sought), Observable::Network(network)) => {
                sought.contains(network) || network.contains(sought)
            }
            (Aim::Below(domain), Observable::Domain(name)) => name.is_below(domain),
            _ => false,
        };
        is_first || self.others.contains(observable)
    }
}

/// The domain of `*.evil.example` and `.evil.example`.
fn names_below(text: &str) -> Option<DomainName> {
    let plain = (text.len() <= RECOGNISED_BYTES_MAX).then(|| refang::refang(text))?;
    plain.strip_prefix("*.").or_else(|| plain.strip_prefix('.')).and_then(DomainName::read)
}

/// Keys of the networks that hold all of one. Nobody means the whole Internet.
fn around(network: &IpNet) -> Vec<KeyRange> {
    let wider = (1..network.prefix_len()).filter_map(|length| IpNet::new(network.addr(), length).ok());
    wider.map(|network| KeyRange::Exactly(network_key(&network.trunc()))).collect()
}
