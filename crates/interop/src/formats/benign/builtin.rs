//! The data that is compiled in; `data/README.md` has its sources.

use std::io::Read;
use std::net::IpAddr;
use std::sync::LazyLock;

use cresset_protocol::ids::Country;
use flate2::read::GzDecoder;
use ipnet::IpNet;

use super::index::{BenignCategory, GuardIndex, GuardScope};
use crate::values::observable::Observable;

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
