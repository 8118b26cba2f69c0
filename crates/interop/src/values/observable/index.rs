//! The index keys of a unit's observables, and the search values that look them up.
//!
//! An index of keyed hashes cannot be searched by prefix. So its keys have levels, each hashed on its own: an address
//! is its /16, its /24 and itself, a host name its last two labels, its last three and itself. The first levels of a
//! key therefore find everything in a network or below a domain. Letter case is ignored.
//!
//! In an ordered index, related values share a prefix.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::{MispSchema, Schema, UnitRole, ValueKind, ValueType};
use data_encoding::HEXLOWER;
use ipnet::IpNet;
use sha2::{Digest as _, Sha256};

use super::{DomainName, Host, Observable, RECOGNISED_BYTES_MAX, name, refang};
use crate::values::fields::text;

/// The total hash bytes in a complete key.
pub const INDEX_KEY_BYTES: usize = 7;

/// The kind of value that a key indexes. The numbers are stored, and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

    /// The observable's key in an ordered index.
    ///
    /// Addresses are hexadecimal and names are reversed, so that a network, or a domain with its subdomains, is one key range.
    pub fn key(&self) -> String {
        let key = match self {
            Self::Address(address) => key_prefix_for_ip_family(*address, "ip") + &address_to_hex(*address),
            Self::Network(network) => format_network_lookup_key(network),
            Self::Service(Host::Address(address), port) => format!("port:{}:{port}", address_to_hex(*address)),
            Self::Service(Host::Domain(name), port) => format!("port:{}:{port}", name.reverse_labels()),
            Self::Domain(name) => format!("{DOMAIN}{}", name.reverse_labels()),
            Self::Url(url) => format!("url:{url}"),
            Self::Digest(digest) => format!("hash:{digest}"),
            Self::FuzzyHash(text) => format!("ssdeep:{text}"),
            Self::Mailbox(mailbox) => format!("mail:{mailbox}"),
            Self::FileName(text) => format!("file:{text}"),
            Self::AutonomousSystem(number) => format!("as:{number}"),
            Self::Vulnerability(id) => format!("cve:{id}"),
            Self::Text(text) => format!("text:{text}"),
        };
        shorten_long_key_with_digest(key)
    }
}

/// Keys of the networks that may contain a network or an address.
fn build_supernet_keys(network: &IpNet) -> Vec<IndexKey> {
    let family = FamilyLayout::for_network(network);
    let anchors = family.indexed_prefix_lengths().into_iter().filter(|anchor| *anchor <= network.prefix_len());
    anchors.map(|anchor| family.build_supernet_key(network, anchor)).collect()
}

/// Key prefixes of the addresses and networks in a network, except those covered by [`build_supernet_keys`].
fn build_subnet_key_prefixes(network: &IpNet) -> Vec<IndexKey> {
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

fn subdomain_key_prefix(domain: &DomainName) -> IndexKey {
    let labels = domain.as_str().split('.').count().min(3);
    IndexKey::new(IndexKind::Domain, (2..=labels).map(|count| encode_last_labels(domain, count)), &DOMAIN_WIDTHS)
}

/// Longer keys are truncated, and end in a digest of the whole key in lower case, so that an index can ignore case.
const KEY_BYTES_MAX: usize = 300;

const DOMAIN: &str = "domain:";

fn format_network_lookup_key(network: &IpNet) -> String {
    format!(
        "{}{}/{}",
        key_prefix_for_ip_family(network.addr(), "net"),
        address_to_hex(network.addr()),
        network.prefix_len()
    )
}

/// Key prefixes of the addresses and networks in a network: up to eight each if its length is not a multiple of four.
fn list_key_prefixes_in_network(network: &IpNet) -> impl Iterator<Item = String> {
    let length = usize::from(network.prefix_len());
    let whole = length / DIGIT_BITS;
    let rest = length % DIGIT_BITS;

    let digits = address_to_hex(network.addr());
    let head = digits.get(..whole).unwrap_or_default().to_owned();
    let first = digits.get(whole..=whole).and_then(|digit| u8::from_str_radix(digit, 16).ok()).unwrap_or(0);
    let next: Vec<String> = match rest {
        0 => vec![String::new()],
        rest => (0..1_u8 << (DIGIT_BITS - rest)).map(|low| format!("{:x}", first | low)).collect(),
    };

    let kinds = [key_prefix_for_ip_family(network.addr(), "ip"), key_prefix_for_ip_family(network.addr(), "net")];
    kinds.into_iter().flat_map(move |kind| {
        let head = head.clone();
        next.clone().into_iter().map(move |digit| format!("{kind}{head}{digit}"))
    })
}

const DIGIT_BITS: usize = 4;

fn key_prefix_for_ip_family(address: IpAddr, kind: &str) -> String {
    format!("{kind}{}:", if address.is_ipv4() { 4 } else { 6 })
}

fn address_to_hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

fn shorten_long_key_with_digest(key: String) -> String {
    if key.len() <= KEY_BYTES_MAX {
        return key;
    }
    let head = key.get(..key.floor_char_boundary(KEY_BYTES_MAX - 2 * Sha256::output_size())).unwrap_or_default();
    format!("{head}{}", HEXLOWER.encode(&Sha256::digest(key.to_lowercase())))
}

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
        others.extend(name::parse_bare_asn(text.trim()).map(Observable::AutonomousSystem));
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
                [vec![observable.index_key()], build_supernet_keys(&(*address).into())].concat()
            }
            SearchTarget::Exactly(observable) => vec![observable.index_key()],
            SearchTarget::Network(network) => {
                [build_subnet_key_prefixes(network), build_supernet_keys(network)].concat()
            }
            SearchTarget::Below(domain) => vec![subdomain_key_prefix(domain)],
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

/// Forms that are served in place of a value, other than its pseudonym.
const GENERALISED: [CoarserForm; 4] =
    [CoarserForm::Network, CoarserForm::AutonomousSystem, CoarserForm::Country, CoarserForm::MailDomain];

/// The observables under which a unit is indexed: its value, the value's parts, and any pseudonym or generalised form.
///
/// A reader who sees only an address's network finds the unit by any address in it. Otherwise search would reveal the address.
pub fn of_unit_in(schema: &dyn Schema, unit: &Unit) -> BTreeSet<Observable> {
    if schema.unit_role(unit) != UnitRole::Indicator {
        return BTreeSet::new();
    }
    let value_type = schema.value_type(unit);
    let generalised =
        GENERALISED.into_iter().flat_map(|form| generalised_values(unit, form)).map(|form| Observable::read(&form));
    values_in(schema, unit).flat_map(|value| of_typed_value(value_type, &value)).chain(generalised).collect()
}

/// An indicator's value as written, followed by its pseudonym if it has one.
pub fn values_in<'u>(schema: &dyn Schema, unit: &'u Unit) -> impl Iterator<Item = String> + use<'u> {
    let values = (schema.unit_role(unit) == UnitRole::Indicator).then(|| {
        let value = schema.value(unit).filter(|value| value.coarser_of().is_none()).and_then(text);
        value.map(Cow::into_owned).into_iter().chain(generalised_values(unit, CoarserForm::Pseudonym))
    });
    values.into_iter().flatten()
}

/// The observables of a value, whose type [`Schema::value_type`] gave.
pub fn of_typed_value(value_type: Option<ValueType>, value: &str) -> BTreeSet<Observable> {
    let mut found = BTreeSet::new();
    for observable in parse_typed_value(value_type.unwrap_or(ValueType::of(ValueKind::Other)), value) {
        found.extend(observable.parts());
        found.insert(observable);
    }
    found
}

/// The observables of a value of a MISP attribute. Types with `|` hold two values.
pub fn of_value(type_name: &str, value: &str) -> BTreeSet<Observable> {
    of_typed_value(Some(MispSchema::type_named(type_name)), value)
}

/// The texts that a value is equal to in a search: the value and each part of a composite one, as written and in canonical form.
pub fn spellings(type_name: &str, value: &str) -> Vec<String> {
    let parts = split_composite(type_name, value).into_iter().flatten().map(|(_, part)| part);
    let written = parts.chain([value]).map(|text| text.trim().to_owned());
    let stated = parse_typed_value(MispSchema::type_named(type_name), value);
    let bare_number = |observable: &Observable| match observable {
        Observable::AutonomousSystem(number) => Some(number.to_string()),
        _ => None,
    };
    written.chain(stated.iter().map(Observable::to_string)).chain(stated.iter().filter_map(bare_number)).collect()
}

/// The inverse of [`spellings`]: a value that is spelled like `text` has one of these observables, whatever its type.
pub fn readings(text: &str) -> impl Iterator<Item = Observable> + use<> {
    let system = name::parse_bare_asn(text.trim()).map(Observable::AutonomousSystem);
    let value = Observable::parse_possibly_composite(text);
    let written = wrap_noncanonical_spelling_as_text(text, &value);
    [value, Observable::file_name(text)].into_iter().chain(system).chain(written)
}

/// `text` as a plain text observable, if it is an unusual spelling of `value`. Older releases indexed such spellings as text.
fn wrap_noncanonical_spelling_as_text(text: &str, value: &Observable) -> Option<Observable> {
    let written = refang::strip_invisible_and_trim(text).to_lowercase();
    (!written.eq_ignore_ascii_case(&value.to_string())).then_some(Observable::Text(written))
}

/// The two parts of a composite value, each with its type.
pub fn split_composite<'a>(type_name: &'a str, value: &'a str) -> Option<[(&'a str, &'a str); 2]> {
    let types = if type_name == "malware-sample" { "filename|md5" } else { type_name };
    let (first_type, second_type) = types.split_once('|')?;
    let (first, second) = split_composite_value_at_pipe(MispSchema::type_named(first_type).kind, value)?;
    Some([(first_type, first), (second_type, second)])
}

fn split_composite_value_at_pipe(first: ValueKind, value: &str) -> Option<(&str, &str)> {
    // A file name may contain the separator, and so may the data of a registry value.
    if first == ValueKind::FileName { value.rsplit_once('|') } else { value.split_once('|') }
}

/// The observables of a value, without their parts, such as the host of a URL.
pub(crate) fn parse_typed_value(ValueType { kind, second, .. }: ValueType, value: &str) -> Vec<Observable> {
    let Some(second_kind) = second else { return vec![parse_as_kind(kind, value)] };
    let Some((left, right)) = split_composite_value_at_pipe(kind, value) else {
        return vec![Observable::parse_possibly_composite(value)];
    };
    vec![parse_as_kind(kind, left), parse_as_kind(second_kind, right), Observable::parse_possibly_composite(value)]
}

pub(super) fn parse_as_misp_type(type_name: &str, value: &str) -> Observable {
    parse_as_kind(MispSchema::type_named(type_name).single().unwrap_or(ValueKind::Other), value)
}

fn parse_as_kind(kind: ValueKind, value: &str) -> Observable {
    match kind {
        ValueKind::FileName => Observable::file_name(value),
        ValueKind::AutonomousSystem => {
            name::parse_bare_asn(value.trim()).map_or_else(|| Observable::read(value), Observable::AutonomousSystem)
        }
        _ => Observable::parse_possibly_composite(value),
    }
}

/// A unit's generalised values of one kind, such as the networks that replace its addresses.
fn generalised_values(unit: &Unit, form: CoarserForm) -> impl Iterator<Item = String> {
    let fields = unit.attributes.iter().filter(move |field| field.coarser_of().is_some_and(|(_, it)| it == form));
    fields.filter_map(text).map(Cow::into_owned)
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
