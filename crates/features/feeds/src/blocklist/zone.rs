//! Keeps holes out of a response policy zone.
//!
//! A DNS wildcard stops at any name that exists in the zone, and every parent of an entry exists (RFC 4592, section 2.2).
//! So an entry below a blocked domain would unblock other names.

use std::iter::successors;

use ahash::AHashSet;
use cresset_interop::blocklist::{BlockListForm, BlockListSyntax};

/// The positions, ascending, of the names and wildcards that a domain or a wider wildcard among `entries` covers.
pub(super) fn find_covered_names(entries: &[(&str, BlockListForm)]) -> Vec<u32> {
    let names = || entries.iter().zip(0_u32..).filter(|((_, form), _)| form.kind() == "domain");

    // Few entries are the parent of another, so only those are kept.
    let parents: AHashSet<&str> = names().flat_map(|((name, _), _)| list_parents(name)).collect();
    let with_subdomains = entries.iter().filter(|(_, form)| form.variant(BlockListSyntax::Rpz) == Some(1));
    let domains: AHashSet<&str> =
        with_subdomains.map(|(text, _)| *text).filter(|text| parents.contains(text)).collect();
    let wildcards: AHashSet<&str> = entries.iter().filter_map(|(text, _)| text.strip_prefix("*.")).collect();
    if domains.is_empty() && wildcards.is_empty() {
        return Vec::new();
    }

    let is_covered = |name: &str| {
        let own_parent = name.strip_prefix("*.");
        list_parents(name)
            .any(|parent| domains.contains(parent) || (Some(parent) != own_parent && wildcards.contains(parent)))
    };
    names().filter(|((text, _), _)| is_covered(text)).map(|(_, at)| at).collect()
}

/// The names above `name`, without the top-level domain.
fn list_parents(name: &str) -> impl Iterator<Item = &str> {
    let parents = successors(Some(name), |name| Some(name.split_once('.')?.1)).skip(1);
    parents.take_while(|parent| parent.contains('.'))
}
