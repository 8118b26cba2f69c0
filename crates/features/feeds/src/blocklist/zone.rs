//! Keeps holes out of a response policy zone.
//!
//! A DNS wildcard stops at any name that exists in the zone, and every parent of an entry exists (RFC 4592, section 2.2).
//! So an entry below a blocked domain would unblock other names.

use std::collections::HashSet;

use cresset_interop::blocklist::{BlockListForm, BlockListSyntax};

/// The positions, ascending, of the names and wildcards that a domain or a wider wildcard among `entries` covers.
pub(super) fn find_covered_names(entries: &[(&str, BlockListForm)]) -> Vec<u32> {
    let with_subdomains = entries.iter().filter(|(_, form)| form.variant(BlockListSyntax::Rpz) == Some(1));
    let domains: HashSet<&str> = with_subdomains.map(|(text, _)| *text).collect();
    let wildcards: HashSet<&str> = entries.iter().filter_map(|(text, _)| text.strip_prefix("*.")).collect();

    let is_covered = |name: &str| {
        let own_parent = name.strip_prefix("*.");
        let parents = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1)).skip(1);
        let mut parents = parents.take_while(|parent| parent.contains('.'));
        parents.any(|parent| domains.contains(parent) || (Some(parent) != own_parent && wildcards.contains(parent)))
    };
    let names = entries.iter().zip(0_u32..).filter(|((_, form), _)| form.kind() == "domain");
    names.filter(|((text, _), _)| is_covered(text)).map(|(_, at)| at).collect()
}
