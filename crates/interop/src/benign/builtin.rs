//! The data that is compiled in; `data/README.md` has its sources.

use std::io::Read;
use std::net::IpAddr;
use std::sync::LazyLock;

use flate2::read::GzDecoder;
use ipnet::IpNet;

use super::index::{Index, Scope};
use super::reason::Category;
use crate::observable::Observable;

const CURATED: &str = include_str!("data/curated.txt");
const FROM_WARNING_LISTS: &[u8] = include_bytes!("data/misp-warninglists.txt.gz");

/// Everything but public suffixes. It is built on first use.
pub(super) static BUILT_IN: LazyLock<Index> = LazyLock::new(|| {
    let mut unpacked = String::new();
    // The bytes are part of the program, and a test reads their last section.
    let _ = GzDecoder::new(FROM_WARNING_LISTS).read_to_string(&mut unpacked);
    let mut index = Index::default();
    let (mut scope, mut is_shared) = (Scope::Host, false);
    for line in CURATED.lines().chain(unpacked.lines()).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some((category, section_scope)) = section(line) {
            (scope, is_shared) = (section_scope, category == Category::SharedHosting);
            index.begin(category);
        } else if let Some(network) = network(line) {
            index.add_network(network);
        } else if line.contains('.') || scope == Scope::TreeAndUrls {
            index.add_name(line, scope, is_shared);
        } else {
            index.add(&Observable::read(line), scope);
        }
    }
    index.finish()
});

/// The bytes that identify this data.
pub(super) const SOURCES: [&[u8]; 2] = [CURATED.as_bytes(), FROM_WARNING_LISTS];

fn section(line: &str) -> Option<(Category, Scope)> {
    Some(match line {
        "[special-purpose]" => (Category::SpecialPurpose, Scope::TreeAndUrls),
        "[root-servers]" => (Category::RootServer, Scope::Tree),
        "[resolvers]" => (Category::PublicResolver, Scope::Tree),
        "[eu-institutions]" => (Category::EuInstitution, Scope::Tree),
        "[shared-hosting]" => (Category::SharedHosting, Scope::Host),
        "[top-sites]" => (Category::PopularDomain, Scope::Site),
        "[top-hosts]" => (Category::PopularDomain, Scope::Host),
        "[empty-files]" => (Category::EmptyFile, Scope::Host),
        _ => return None,
    })
}

/// Reads an address or network that is written plainly.
pub(super) fn network(text: &str) -> Option<IpNet> {
    if text.contains('/') { text.parse().ok() } else { text.parse::<IpAddr>().ok().map(IpNet::from) }
}
