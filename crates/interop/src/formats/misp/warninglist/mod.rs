//! Warning lists: values that are false positives more often than not, in the format of
//! [misp-warninglists](https://github.com/MISP/misp-warninglists).
//!
//! Matching follows MISP, except that values are normalised first, so that `Google[.]com` matches `google.com`.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use aho_corasick::AhoCorasick;
use ipnet::IpNet;
use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use thiserror::Error;

use crate::values::observable::{DomainName, Observable};
use crate::values::vocabulary::vocabulary;

/// Applies to values of every type.
const ALL: &str = "ALL";

/// A MISP warning list.
#[derive(Debug)]
pub struct WarningList {
    /// The name, which identifies the list.
    pub name: String,
    /// The purpose of the list.
    pub description: String,
    /// The version; higher is newer.
    pub version: u64,
    /// The meaning of a match, such as `false_positive`.
    pub category: String,
    /// How entries are compared.
    pub kind: ListKind,
    /// The attribute types that the list applies to; empty for all.
    pub types: BTreeSet<String>,
    /// Number of entries.
    pub len: usize,
    /// The number of unusable entries: invalid networks, and expressions that are too large or use look-around.
    pub unusable: usize,
    entries: EntryMatcher,
    digest: [u8; 32],
}

/// The contents of a `list.json`. Unknown fields are ignored.
#[derive(Deserialize)]
struct WarningListJson {
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    version: u64,
    #[serde(default = "false_positive_category")]
    category: String,
    #[serde(rename = "type")]
    kind: ListKind,
    #[serde(default)]
    matching_attributes: BTreeSet<String>,
    list: Vec<String>,
}

fn false_positive_category() -> String {
    "false_positive".to_owned()
}

impl WarningList {
    /// Reads a MISP warning list from its `list.json`, and indexes it for lookup. Such a list names values that are
    /// likely false positives, such as the addresses of public DNS resolvers.
    ///
    /// # Errors
    /// The file is too large, is not a warning list, or has no name.
    pub fn parse(json: &[u8]) -> Result<Self, WarningListError> {
        if json.len() > LIST_BYTES_MAX {
            return Err(WarningListError::TooLong);
        }

        let mut file: WarningListJson = serde_json::from_slice(json)?;
        if file.list.len() > ENTRIES_MAX {
            return Err(WarningListError::TooLong);
        }
        if file.name.trim().is_empty() {
            return Err(WarningListError::Nameless);
        }

        // A list names the attribute types that it applies to. "All types" is stored as the empty set.
        if file.matching_attributes.contains(ALL) {
            file.matching_attributes.clear();
        }

        // A malformed entry does not fail the list. It is skipped, and counted in `unusable`.
        let len = file.list.len();
        let (entries, unusable) = EntryMatcher::new(file.kind, file.list)?;
        Ok(Self {
            name: file.name,
            description: file.description,
            version: file.version,
            category: file.category,
            kind: file.kind,
            types: file.matching_attributes,
            len,
            unusable,
            entries,
            digest: Sha256::digest(json).into(),
        })
    }

    /// The SHA-256 of the file that it was read from.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// The entries of a list of whole values or host names, in lower case.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        let texts =
            if let EntryMatcher::Whole(texts) | EntryMatcher::Host(texts) = &self.entries { Some(texts) } else { None };
        texts.into_iter().flatten().map(String::as_str)
    }

    pub(crate) fn networks(&self) -> impl Iterator<Item = IpNet> {
        let networks = if let EntryMatcher::Network(all) = &self.entries { Some(&all.networks) } else { None };
        networks.into_iter().flatten().copied()
    }

    /// The first of `lists` that contains `text`, a value in canonical form.
    pub(crate) fn find_list_matching_text(lists: &[Arc<Self>], text: String) -> Option<&Self> {
        let value = ValueForms::from_canonical_text(text);
        lists.iter().map(Arc::as_ref).find(|list| list.entries.find_matching_entry(&value).is_some())
    }

    /// The entry that matches the value of a MISP attribute.
    pub fn find(&self, type_name: &str, value: &str) -> Option<String> {
        if self.applies_to_type(type_name) {
            self.find_entry(&ValueForms::from_attribute(type_name, value))
        } else {
            None
        }
    }

    fn applies_to_type(&self, type_name: &str) -> bool {
        self.types.is_empty() || self.types.contains(type_name)
    }

    fn find_entry(&self, values: &[ValueForms]) -> Option<String> {
        values.iter().find_map(|value| self.entries.find_matching_entry(value))
    }
}

/// Several lists, by name.
#[derive(Clone, Debug, Default)]
pub struct WarningLists(Vec<Arc<WarningList>>);

#[derive(Clone, Debug)]
pub struct WarningListMatch<'a> {
    pub list: &'a WarningList,
    pub entry: String,
}

impl WarningLists {
    /// Combines lists. If two have the same name, the newer version wins.
    pub fn new(lists: Vec<WarningList>) -> Self {
        Self::from_shared(lists.into_iter().map(Arc::new).collect())
    }

    /// Like [`Self::new`], for shared lists. If two have the same name and version, the first wins.
    pub fn from_shared(mut lists: Vec<Arc<WarningList>>) -> Self {
        lists.sort_by(|a, b| (&a.name, b.version).cmp(&(&b.name, a.version)));
        lists.dedup_by(|later, first| later.name == first.name);
        Self(lists)
    }

    /// Every list.
    pub fn iter(&self) -> impl Iterator<Item = &WarningList> {
        self.0.iter().map(Arc::as_ref)
    }

    /// Shared handles to all lists.
    pub fn shared(&self) -> &[Arc<WarningList>] {
        &self.0
    }

    /// Whether there are no lists.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lists that a value of a MISP attribute is on.
    pub fn find(&self, type_name: &str, value: &str) -> Vec<WarningListMatch<'_>> {
        let mut lists = self.iter().filter(|list| list.applies_to_type(type_name)).peekable();
        if lists.peek().is_none() {
            return Vec::new();
        }
        let values = ValueForms::from_attribute(type_name, value);
        lists.filter_map(|list| Some(WarningListMatch { list, entry: list.find_entry(&values)? })).collect()
    }

    /// The lists that match a value of unknown type.
    pub fn find_untyped(&self, value: &str) -> Vec<WarningListMatch<'_>> {
        let value = ValueForms::from_untyped(value);
        self.iter()
            .filter_map(|list| Some(WarningListMatch { list, entry: list.entries.find_matching_entry(&value)? }))
            .collect()
    }
}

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
enum EntryMatcher {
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
    fn new(kind: ListKind, list: Vec<String>) -> Result<(Self, usize), WarningListError> {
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
                // Compile the entries up to the limit, and leave out the invalid ones.
                let expressions: Vec<_> = list
                    .into_iter()
                    .take(EXPRESSIONS_MAX)
                    .filter_map(|entry| compile_php_regex(&entry).map(|regex| (entry, regex)))
                    .collect();
                (expressions.len(), Self::Expression(expressions))
            }
        };

        Ok((matcher, total - usable_count))
    }

    fn find_matching_entry(&self, value: &ValueForms) -> Option<String> {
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
struct Networks {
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

/// Largest list: the longest published ones have a million host names.
pub const LIST_BYTES_MAX: usize = 64 << 20;
const ENTRIES_MAX: usize = 2_000_000;

/// Why a warning list file is invalid.
#[derive(Debug, Error)]
pub enum WarningListError {
    /// The list exceeds the size or entry limit.
    #[error("it has more than {ENTRIES_MAX} entries or {LIST_BYTES_MAX} bytes")]
    TooLong,
    /// The file has another format.
    #[error("it is not a warning list in MISP's format")]
    Format(#[from] serde_json::Error),
    #[error("it has no name")]
    Nameless,
    /// The substring entries exceed the matcher's capacity.
    #[error("cannot build a search index for its entries")]
    Search(#[from] aho_corasick::BuildError),
}

/// Longer values are compared as a whole only.
const SEARCHED_BYTES_MAX: usize = 8 << 10;

/// One of the values of an attribute.
#[derive(Debug)]
struct ValueForms {
    /// The lower-case form and the canonical form.
    texts: [String; 2],
    /// The original spelling, because regular expressions are case-sensitive.
    original: String,
    /// The host name in the value, if any.
    host: Option<DomainName>,
    /// The address or network in the value, if any.
    network: Option<IpNet>,
}

impl ValueForms {
    /// The values of an attribute: types with `|` have two.
    fn from_attribute(type_name: &str, value: &str) -> Vec<Self> {
        let is_composite = type_name.contains('|') || type_name == "malware-sample";
        if is_composite && let Some((first, second)) = value.split_once('|') {
            return vec![Self::from_untyped(first), Self::from_untyped(second)];
        }
        vec![Self::from_untyped(value)]
    }

    fn from_untyped(value: &str) -> Self {
        let read = Observable::read(value);
        let machine = match &read {
            Observable::Service(..) | Observable::Url(_) => read.parts().pop(),
            other => Some(other.clone()),
        };
        let network = machine.as_ref().and_then(Observable::to_network);
        let host = if let Some(Observable::Domain(name)) = machine { Some(name) } else { None };
        let written = value.trim().to_owned();
        Self { texts: [written.to_lowercase(), read.to_string()], original: written, host, network }
    }

    /// A value in canonical form, without its host or network.
    fn from_canonical_text(text: String) -> Self {
        Self { texts: [text.to_lowercase(), text], original: String::new(), host: None, network: None }
    }

    /// The forms that are short enough for substring and regex matching.
    fn searchable_texts(&self) -> impl Iterator<Item = &str> {
        let texts = self.texts.iter().chain([&self.original]).map(String::as_str);
        texts.filter(|text| (1..=SEARCHED_BYTES_MAX).contains(&text.len()))
    }
}
