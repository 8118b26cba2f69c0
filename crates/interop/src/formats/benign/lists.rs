//! Indexes the built-in data (`data/README.md` has its sources) and MISP warning lists for the benign-value guard,
//! which keeps harmless values off block lists.
//!
//! MISP matches a list of host names against every subdomain and URL. For a ranking or a list of hosting services that
//! would hide every phishing page on them, so the guard recognises those lists by their names and applies them as it
//! does its built-in data.

use std::io::Read;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use cresset_protocol::ids::Country;
use flate2::read::GzDecoder;
use ipnet::IpNet;
use sha2::{Digest, Sha256};

use super::index::{BenignCategory, BenignReason, GuardIndex, GuardScope};
use crate::formats::misp::warninglist::{ListKind, WarningList, WarningLists};
use crate::values::observable::{DomainName, Observable};

/// Words in the names of lists of services whose subdomains or pages belong to their users.
const SHARED_HOSTING_WORDS: [&str; 5] = ["dynamic dns", "living off trusted sites", "shortener", "link in bio", "ipfs"];

/// Warning lists with an index of their names and networks. Building it takes time in proportion to their size.
#[derive(Debug, Default)]
pub struct IndexedLists {
    lists: WarningLists,
    pub(super) index: GuardIndex,
    /// For each [`ListedValueKind`], the lists that must be searched directly because their entries are not indexed.
    unindexed: [Vec<Arc<WarningList>>; ListedValueKind::ALL.len()],
    pub(super) digest: [u8; 32],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ListedValueKind {
    Network,
    Name,
    Url,
    Mailbox,
    Digest,
}

impl ListedValueKind {
    const ALL: [Self; 5] = [Self::Network, Self::Name, Self::Url, Self::Mailbox, Self::Digest];

    fn from_observable(value: &Observable) -> Option<Self> {
        Some(match value {
            Observable::Address(_) | Observable::Network(_) => Self::Network,
            Observable::Domain(_) => Self::Name,
            Observable::Url(_) => Self::Url,
            Observable::Mailbox(_) => Self::Mailbox,
            Observable::Digest(_) | Observable::FuzzyHash(_) => Self::Digest,
            _ => return None,
        })
    }

    /// Whether the list applies to any MISP type of this kind. The exact type is unknown, since block lists carry only values.
    fn is_covered_by(self, list: &WarningList) -> bool {
        let prefixes: &[&str] = match self {
            Self::Network => &["ip"],
            Self::Name => &["domain", "hostname"],
            Self::Url => &["url", "uri", "link"],
            Self::Mailbox => &["email", "target-email", "whois-registrant-email", "dns-soa-email"],
            Self::Digest => &["md5", "sha", "ssdeep", "x509-fingerprint", "ja3", "imphash", "authentihash"],
        };
        let mut parts = list.types.iter().flat_map(|name| name.split('|'));
        list.types.is_empty() || parts.any(|part| prefixes.iter().any(|prefix| part.starts_with(prefix)))
    }

    /// Selects the lists whose entries of this kind are not in the index, and so must be searched directly.
    fn select_unindexed_lists(self, lists: &WarningLists) -> Vec<Arc<WarningList>> {
        lists.shared().iter().filter(|list| self.needs_direct_search(list)).cloned().collect()
    }

    fn needs_direct_search(self, list: &WarningList) -> bool {
        match list.kind {
            ListKind::Substring | ListKind::Regex => self.is_covered_by(list),
            ListKind::String => !matches!(self, Self::Network | Self::Name) && self.is_covered_by(list),
            ListKind::Hostname | ListKind::Cidr => false,
        }
    }
}

impl IndexedLists {
    pub fn new(lists: WarningLists) -> Self {
        let mut index = GuardIndex::default();
        let mut digest = Sha256::new();
        for list in lists.iter() {
            index.begin_category(BenignCategory::WarningList(list.name.as_str().into()));
            index_list(&mut index, list);
            digest.update(list.digest());
        }

        let unindexed = ListedValueKind::ALL.map(|kind| kind.select_unindexed_lists(&lists));

        Self { lists, index: index.sort_and_prune_networks(), unindexed, digest: digest.finalize().into() }
    }

    pub fn lists(&self) -> &WarningLists {
        &self.lists
    }

    /// Finds a value among the entries that are not in the index.
    pub(super) fn find_in_unindexed_entries(&self, value: &Observable) -> Option<BenignReason> {
        let lists =
            self.unindexed.get(ListedValueKind::from_observable(value)? as usize).filter(|lists| !lists.is_empty())?;
        WarningList::find_list_matching_text(lists, value.to_string()).map(reason_for_list)
    }

    /// Finds a file name, user agent or other text by MISP's rules.
    pub(super) fn find_reason_for_text(&self, type_name: &str, value: &str) -> Option<BenignReason> {
        self.lists.find(type_name, value).first().map(|listed| reason_for_list(listed.list))
    }
}

fn reason_for_list(list: &WarningList) -> BenignReason {
    BenignReason::from_equal_entry(BenignCategory::WarningList(list.name.as_str().into()))
}

/// Adds the networks and domain names of a warning list to the index.
fn index_list(index: &mut GuardIndex, list: &WarningList) {
    let title = list.name.to_lowercase();
    let is_shared = SHARED_HOSTING_WORDS.iter().any(|words| title.contains(words));
    let scope = choose_warning_list_domain_scope(list, &title, is_shared);

    for network in list.networks() {
        index.add_network(network);
    }

    let has_networks = ListedValueKind::Network.is_covered_by(list);
    let has_names = ListedValueKind::Name.is_covered_by(list);
    for entry in list.texts() {
        if let Some(network) = parse_network(entry) {
            if has_networks {
                index.add_network(network);
            }
        } else if list.kind == ListKind::Hostname {
            index.add_name(entry, scope, is_shared);
        } else if has_names && entry.contains('.') {
            index_warning_list_domain(index, entry, scope, is_shared);
        }
    }
}

/// Rankings and lists of hosting services get a narrow scope, or they would protect phishing pages hosted there.
/// Only its title tells such a list apart.
fn choose_warning_list_domain_scope(list: &WarningList, title: &str, is_shared: bool) -> GuardScope {
    match list.kind {
        ListKind::Hostname if is_shared => GuardScope::Host,
        ListKind::Hostname if title.starts_with("top ") => GuardScope::Site,
        ListKind::Hostname if ListedValueKind::Url.is_covered_by(list) => GuardScope::TreeAndUrls,
        ListKind::Hostname => GuardScope::Tree,
        _ => GuardScope::Host,
    }
}

/// Indexes a domain from a list of whole values, which writes `.example.com` for a domain with its subdomains.
fn index_warning_list_domain(index: &mut GuardIndex, entry: &str, scope: GuardScope, is_shared: bool) {
    let (name, scope) = match entry.strip_prefix('.') {
        Some(name) => (name, GuardScope::Site),
        None => (entry, scope),
    };

    let is_dns_form = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    if is_dns_form {
        index.add_name(name.trim_end_matches('.'), scope, is_shared);
    } else if let Some(name) = DomainName::read(name) {
        index.add_name(name.as_str(), scope, is_shared);
    }
}

const CURATED: &str = include_str!("data/curated.txt");
const FROM_WARNING_LISTS: &[u8] = include_bytes!("data/misp-warninglists.txt.gz");
const SHARED: &str = include_str!("data/shared.txt");
const NATIONAL_SITES: &str = include_str!("data/national.txt");
const WIKIDATA_BANKS: &str = include_str!("data/wikidata-banks.txt");

/// The member states of the EU, by their top-level domains.
pub(super) const MEMBER_STATES: [&str; 27] = [
    "AT", "BE", "BG", "CY", "CZ", "DE", "DK", "EE", "ES", "FI", "FR", "GR", "HR", "HU", "IE", "IT", "LT", "LU", "LV",
    "MT", "NL", "PL", "PT", "RO", "SE", "SI", "SK",
];

/// The built-in benign values, except public suffixes and national sites. Built on first use.
pub(super) static BUILT_IN: LazyLock<GuardIndex> = LazyLock::new(|| {
    let mut unpacked = String::new();
    // Cannot fail: the data is compiled in, and a test checks its last section.
    let _ = GzDecoder::new(FROM_WARNING_LISTS).read_to_string(&mut unpacked);
    build_index(&[CURATED, SHARED, &unpacked])
});

/// Government, bank and CERT sites. They are kept out of `BUILT_IN`, so that warning lists can also protect their URLs.
pub(super) static NATIONAL: LazyLock<GuardIndex> = LazyLock::new(|| build_index(&[NATIONAL_SITES, WIKIDATA_BANKS]));

/// The raw data, hashed into the guard's cache key.
pub(super) const SOURCES: [&[u8]; 5] =
    [CURATED.as_bytes(), FROM_WARNING_LISTS, SHARED.as_bytes(), NATIONAL_SITES.as_bytes(), WIKIDATA_BANKS.as_bytes()];

/// Indexes the built-in data files. A heading such as `[resolvers]` sets the category and scope of the entries
/// below it.
fn build_index(files: &[&str]) -> GuardIndex {
    let mut index = GuardIndex::default();
    let mut scope = GuardScope::Host;
    let mut is_shared = false;

    for line in files.iter().flat_map(|file| file.lines()).filter(|line| !line.starts_with('#')) {
        if let Some((category, section_scope)) = parse_section_heading(line) {
            scope = section_scope;
            is_shared = category == BenignCategory::SharedHosting;
            index.begin_category(category);
            continue;
        }

        add_entries(&mut index, line, scope, is_shared);
    }

    index.sort_and_prune_networks()
}

/// Indexes the networks, names and other values in one line.
fn add_entries(index: &mut GuardIndex, line: &str, scope: GuardScope, is_shared: bool) {
    // `?` tells maintainers that no public data confirms an entry.
    for entry in line.split_whitespace().map(|entry| entry.trim_end_matches('?')) {
        if let Some(network) = parse_network(entry) {
            index.add_network(network);
        } else if entry.contains('.') || scope == GuardScope::TreeAndUrls {
            index.add_name(entry, scope, is_shared);
        } else {
            index.add(&Observable::read(entry), scope);
        }
    }
}

fn parse_section_heading(line: &str) -> Option<(BenignCategory, GuardScope)> {
    Some(match line {
        "[special-purpose]" => (BenignCategory::SpecialPurpose, GuardScope::TreeAndUrls),
        "[root-servers]" => (BenignCategory::RootServer, GuardScope::Tree),
        "[resolvers]" => (BenignCategory::PublicResolver, GuardScope::Tree),
        "[eu-institutions]" => (BenignCategory::EuInstitution, GuardScope::Tree),
        "[shared-hosting]" => (BenignCategory::SharedHosting, GuardScope::Host),
        "[top-sites]" => (BenignCategory::PopularDomain, GuardScope::Site),
        "[top-hosts]" => (BenignCategory::PopularDomain, GuardScope::Host),
        "[empty-files]" => (BenignCategory::EmptyFile, GuardScope::Host),
        "[tunnel-hosts]" => (BenignCategory::TunnelHost, GuardScope::Tree),
        "[front-ends]" => (BenignCategory::FrontEnd, GuardScope::Host),
        _ => {
            let (country, kind) = line.strip_prefix('[')?.strip_suffix(']')?.split_once(' ')?;
            (BenignCategory::NationalSite(Country::parse(country).ok()?, kind.into()), GuardScope::Tree)
        }
    })
}

pub(super) fn parse_network(text: &str) -> Option<IpNet> {
    if text.contains('/') { text.parse().ok() } else { text.parse::<IpAddr>().ok().map(IpNet::from) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_state_has_sites_of_each_kind_and_every_section_is_known() {
        for country in MEMBER_STATES {
            for kind in ["government", "e-ID", "bank", "CERT"] {
                assert!(NATIONAL_SITES.contains(&format!("[{country} {kind}]\n")), "{country} {kind}");
            }
        }
        for line in [NATIONAL_SITES, WIKIDATA_BANKS, SHARED].into_iter().flat_map(str::lines) {
            assert_eq!(parse_section_heading(line).is_some(), line.starts_with('['), "{line}");
        }
    }
}
