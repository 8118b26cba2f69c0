//! The entries of a warning list, indexed for fast lookup.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use aho_corasick::AhoCorasick;
use ipnet::IpNet;
use regex::{Regex, RegexBuilder};

use super::WarningListError;
use super::value::ValueForms;
use crate::values::observable::{DomainName, Observable};
use crate::values::vocabulary::vocabulary;

/// Maximum number of regular expressions per list, because each is tested against every value.
const EXPRESSIONS_MAX: usize = 1_000;
/// Maximum memory per compiled expression. Matching time is linear in the value's length.
const EXPRESSION_BYTES_MAX: usize = 256 << 10;

vocabulary! {
    /// How the entries of a list are compared with a value.
    ListKind {
        /// The whole value.
        String = "string",
        /// A substring of the value.
        Substring = "substring",
        /// The value's host, or a parent domain.
        Hostname = "hostname",
        /// The network that an address or a smaller network is in.
        Cidr = "cidr",
        /// A regular expression as PHP writes it.
        Regex = "regex",
    }
}

#[derive(Debug)]
pub(super) enum EntryMatcher {
    Whole(HashSet<String>),
    Part(Vec<String>, Box<AhoCorasick>),
    Host(HashSet<String>),
    Network(Networks),
    Expression(Vec<(String, Regex)>),
}

impl EntryMatcher {
    /// Builds the lookup structure for a MISP warning list, which names likely false positives such as public DNS
    /// resolvers. `kind` says how a value is compared with the entries. Unusable entries, such as a malformed
    /// network or regular expression, are skipped, and their number is returned too.
    pub(super) fn new(kind: ListKind, list: Vec<String>) -> Result<(Self, usize), WarningListError> {
        let total = list.len();
        let (usable_count, matcher) = match kind {
            ListKind::String => (total, Self::Whole(list.iter().map(|entry| normalise_entry(entry)).collect())),
            ListKind::Substring => {
                // Drop empty entries, which would match every value.
                let parts: Vec<_> =
                    list.iter().map(|entry| normalise_entry(entry)).filter(|entry| !entry.is_empty()).collect();

                // This automaton searches a value for all substrings in one pass.
                let search = Box::new(AhoCorasick::new(&parts)?);
                (parts.len(), Self::Part(parts, search))
            }
            ListKind::Hostname => (total, Self::Host(list.iter().map(|entry| normalise_host_entry(entry)).collect())),
            ListKind::Cidr => {
                let networks: Vec<IpNet> =
                    list.iter().filter_map(|entry| Observable::read(entry).to_network()).collect();
                (networks.len(), Self::Network(Networks::new(networks)))
            }
            ListKind::Regex => {
                let expressions = compile_valid_regexes(list);
                (expressions.len(), Self::Expression(expressions))
            }
        };

        Ok((matcher, total - usable_count))
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        let texts = if let Self::Whole(texts) | Self::Host(texts) = self { Some(texts) } else { None };
        texts.into_iter().flatten().map(String::as_str)
    }

    pub(super) fn networks(&self) -> impl Iterator<Item = IpNet> {
        let networks = if let Self::Network(networks) = self { Some(&networks.networks) } else { None };
        networks.into_iter().flatten().copied()
    }

    pub(super) fn find_matching_entry(&self, value: &ValueForms) -> Option<String> {
        match self {
            Self::Whole(entries) => value.texts.iter().find(|text| entries.contains(*text)).cloned(),
            Self::Part(parts, search) => {
                let found = value.searchable_texts().find_map(|text| search.find(text))?;
                parts.get(found.pattern().as_usize()).cloned()
            }
            Self::Host(hosts) => {
                let host = value.host.as_ref().map(DomainName::as_str)?;
                let parents = host.match_indices('.').filter_map(|(dot, _)| host.get(dot + 1..));
                std::iter::once(host).chain(parents).find(|name| hosts.contains(*name)).map(str::to_owned)
            }
            Self::Network(networks) => {
                networks.find_enclosing(value.network.as_ref()?).map(|network| network.to_string())
            }
            Self::Expression(expressions) => {
                let fits = |regex: &Regex| value.searchable_texts().any(|text| regex.is_match(text));
                expressions.iter().find(|(_, regex)| fits(regex)).map(|(entry, _)| entry.clone())
            }
        }
    }
}

/// Compiles the entries up to the limit, and leaves out the invalid ones.
fn compile_valid_regexes(list: Vec<String>) -> Vec<(String, Regex)> {
    list.into_iter()
        .take(EXPRESSIONS_MAX)
        .filter_map(|entry| compile_php_regex(&entry).map(|regex| (entry, regex)))
        .collect()
}

fn normalise_entry(entry: &str) -> String {
    entry.trim().to_lowercase()
}

/// Normalises a host entry. Lists may contain top-level domains, which do not parse as host names.
fn normalise_host_entry(entry: &str) -> String {
    let name = entry.trim().trim_matches('.');
    DomainName::read(name).map_or_else(|| name.to_lowercase(), |name| name.to_string())
}

/// Compiles a PHP-style expression such as `/^abuse\@.*$/i`: a pattern between two delimiters, followed by flags.
fn compile_php_regex(entry: &str) -> Option<Regex> {
    let mut letters = entry.trim().chars();
    let sign = letters.next().filter(|sign| !sign.is_alphanumeric() && *sign != '\\')?;
    let (body, flags) = letters.as_str().rsplit_once(sign)?;
    let mut builder = RegexBuilder::new(body);
    builder.size_limit(EXPRESSION_BYTES_MAX).dfa_size_limit(EXPRESSION_BYTES_MAX);
    let builder = builder.case_insensitive(flags.contains('i')).multi_line(flags.contains('m'));
    builder.dot_matches_new_line(flags.contains('s')).build().ok()
}

/// A set of networks. An address is looked up once for each prefix length in the set.
#[derive(Debug)]
pub(super) struct Networks {
    networks: HashSet<IpNet>,
    /// Pairs of "is IPv4" and prefix length, longest first, so that the most specific network matches.
    lengths: BTreeSet<(bool, Reverse<u8>)>,
}

impl Networks {
    fn new(networks: Vec<IpNet>) -> Self {
        let lengths =
            networks.iter().map(|network| (network.addr().is_ipv4(), Reverse(network.prefix_len()))).collect();
        Self { networks: networks.into_iter().collect(), lengths }
    }

    fn find_enclosing(&self, inner: &IpNet) -> Option<IpNet> {
        let lengths =
            self.lengths.iter().filter(|(v4, length)| *v4 == inner.addr().is_ipv4() && length.0 <= inner.prefix_len());
        lengths
            .filter_map(|(_, length)| IpNet::new(inner.addr(), length.0).ok())
            .map(|network| network.trunc())
            .find(|network| self.networks.contains(network))
    }
}
