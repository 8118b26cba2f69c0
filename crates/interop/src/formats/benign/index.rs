//! An index of the benign names, networks and other values from one source. A miss costs one or two lookups.

use std::collections::HashMap;
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;
use std::sync::Arc;

use cresset_protocol::ids::Country;
use ipnet::IpNet;

use crate::values::observable::Observable;

/// What a domain entry keeps off block lists, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GuardScope {
    /// Only the name, as the parent of another entry: blocking a domain also blocks its subdomains.
    Parent,
    /// The name and its `www`.
    Host,
    /// The name and its subdomains, except those of tenants: names below a public suffix or below shared hosting.
    Site,
    /// The name and all its subdomains.
    Tree,
    /// Like `Tree`, and every URL on them.
    TreeAndUrls,
}

#[derive(Clone, Copy, Debug)]
struct GuardedName {
    scope: GuardScope,
    /// Whether its subdomains belong to tenants.
    is_shared: bool,
    category: u32,
}

#[derive(Debug)]
struct GuardedNetwork {
    first: IpAddr,
    last: IpAddr,
    prefix_len: u8,
    category: u32,
}

/// The entries of one source. Call [`Self::sort_and_prune_networks`] after the last one is added.
#[derive(Debug, Default)]
pub(super) struct GuardIndex {
    categories: Vec<BenignCategory>,
    /// Also contains all parents of each name, so a lookup can stop at the first missing label.
    names: HashMap<Box<str>, GuardedName>,
    /// Ascending and disjoint.
    networks: Vec<GuardedNetwork>,
    others: HashMap<Observable, u32>,
}

/// The index entries that match a name or its parents.
#[derive(Default)]
pub(super) struct NameMatches<'a> {
    /// An entry for the name itself; one with [`GuardScope::Parent`] only if there is no other.
    pub(super) exact: Option<(GuardScope, &'a BenignCategory)>,
    /// A parent entry that guards the name unconditionally.
    pub(super) parent: Option<(&'a str, &'a BenignCategory)>,
    /// The nearest parent with [`GuardScope::Site`].
    pub(super) site: Option<(&'a str, &'a BenignCategory)>,
    /// An entry with [`GuardScope::TreeAndUrls`] for it or a parent.
    pub(super) urls: Option<(&'a str, &'a BenignCategory)>,
    /// The length of the nearest parent that is shared hosting, or 0.
    pub(super) shared_len: usize,
}

impl<'a> NameMatches<'a> {
    /// Chooses the best reason: an entry for the name itself, then one for a parent, then one for a subdomain.
    pub(super) fn choose_reason(&self, public_suffix_len: usize) -> Option<BenignReason> {
        if let Some((scope, category)) = self.exact
            && scope > GuardScope::Parent
        {
            return Some(BenignReason::from_equal_entry(category.clone()));
        }

        // A site does not protect its tenants, whose names lie below a public suffix or shared hosting.
        let site = self.site.filter(|(site, _)| site.len() > public_suffix_len.max(self.shared_len));
        if let Some((parent, category)) = self.parent.or(site) {
            return Some(BenignReason::from_enclosing_entry(category, parent));
        }

        self.exact.map(|(_, category)| BenignReason::from_contained_entry(category))
    }

    /// Records an entry for the name itself. One in its own right replaces one that is only the parent of another.
    fn record_exact(&mut self, entry: &GuardedName, category: &'a BenignCategory) {
        if self.exact.is_none_or(|(scope, _)| scope == GuardScope::Parent && scope < entry.scope) {
            self.exact = Some((entry.scope, category));
        }
    }

    /// Records an entry for a parent of the name. Its scope says whether it protects this subdomain.
    fn record_parent(&mut self, name: &str, parent: &'a str, entry: &GuardedName, category: &'a BenignCategory) {
        if entry.is_shared {
            self.shared_len = self.shared_len.max(parent.len());
        }

        let is_www = entry.scope >= GuardScope::Host && name.strip_prefix("www.") == Some(parent);
        if entry.scope >= GuardScope::Tree || is_www {
            self.parent.get_or_insert((parent, category));
        }

        let is_nearest = self.site.is_none_or(|(site, _)| site.len() < parent.len());
        if entry.scope == GuardScope::Site && is_nearest {
            self.site = Some((parent, category));
        }
    }
}

impl GuardIndex {
    /// Sets the category of the entries that follow.
    pub(super) fn begin_category(&mut self, category: BenignCategory) {
        self.categories.push(category);
    }

    /// Adds a value. `scope` applies if it is a name.
    pub(super) fn add(&mut self, value: &Observable, scope: GuardScope) {
        match value {
            Observable::Address(address) => self.add_network((*address).into()),
            Observable::Network(network) => self.add_network(*network),
            Observable::Domain(name) => self.add_name(name.as_str(), scope, false),
            other => {
                self.others.insert(other.clone(), self.current_category());
            }
        }
    }

    /// Adds a name in DNS form, which may be a top-level domain.
    pub(super) fn add_name(&mut self, name: &str, scope: GuardScope, is_shared: bool) {
        let category = self.current_category();
        for suffix in suffixes(name) {
            let (scope, is_shared) =
                if suffix.len() == name.len() { (scope, is_shared) } else { (GuardScope::Parent, false) };
            if let Some(known) = self.names.get_mut(suffix) {
                known.is_shared |= is_shared;
                if known.scope < scope {
                    (known.scope, known.category) = (scope, category);
                }
            } else {
                self.names.insert(suffix.into(), GuardedName { scope, is_shared, category });
            }
        }
    }

    pub(super) fn add_network(&mut self, network: IpNet) {
        let first = network.network();
        let last = network.broadcast();
        self.networks.push(GuardedNetwork {
            first,
            last,
            prefix_len: network.prefix_len(),
            category: self.current_category(),
        });
    }

    /// Sorts the networks, and drops those inside others. Two CIDR blocks are either disjoint or nested.
    pub(super) fn sort_and_prune_networks(mut self) -> Self {
        self.networks.sort_by_key(|network| (network.first, network.prefix_len));
        self.networks.dedup_by(|later, earlier| later.last <= earlier.last);
        self.networks.shrink_to_fit();
        self
    }

    /// Finds an entry that overlaps a network.
    pub(super) fn find_overlapping_network(&self, network: IpNet) -> Option<BenignReason> {
        let first = network.network();
        let last = network.broadcast();
        let before = self.networks.partition_point(|entry| entry.first <= last).checked_sub(1)?;
        let entry = self.networks.get(before).filter(|entry| entry.last >= first)?;
        let category = self.categories.get(entry.category as usize)?;
        Some(match entry.prefix_len.cmp(&network.prefix_len()) {
            std::cmp::Ordering::Equal => BenignReason::from_equal_entry(category.clone()),
            std::cmp::Ordering::Less => {
                BenignReason::from_enclosing_entry(category, format_args!("{}/{}", entry.first, entry.prefix_len))
            }
            std::cmp::Ordering::Greater => BenignReason::from_contained_entry(category),
        })
    }

    /// Whether every entry that overlaps a network is narrower than it, and of an accepted category.
    pub(super) fn has_only_inner_entries(&self, network: IpNet, is_accepted: fn(&BenignCategory) -> bool) -> bool {
        let start = self.networks.partition_point(|entry| entry.last < network.network());
        let mut overlapping = self.networks.iter().skip(start).take_while(|entry| entry.first <= network.broadcast());
        overlapping.all(|entry| {
            entry.prefix_len > network.prefix_len()
                && self.categories.get(entry.category as usize).is_some_and(is_accepted)
        })
    }

    /// Adds the entries for a name and its parents to `matches`. Among equals, an earlier index wins.
    pub(super) fn collect_name_matches<'a>(&'a self, name: &'a str, matches: &mut NameMatches<'a>) {
        // Walk down from the top-level domain. The index holds all parents of its names, so the first miss is
        // final.
        for suffix in suffixes(name) {
            let Some(entry) = self.names.get(suffix) else { return };
            let Some(category) = self.categories.get(entry.category as usize) else { return };
            if entry.scope == GuardScope::TreeAndUrls {
                matches.urls.get_or_insert((suffix, category));
            }

            if suffix.len() == name.len() {
                matches.record_exact(entry, category);
                return;
            }
            matches.record_parent(name, suffix, entry, category);
        }
    }

    /// Finds a value that is neither a name nor a network.
    pub(super) fn find_exact_value(&self, value: &Observable) -> Option<BenignReason> {
        self.categories.get(*self.others.get(value)? as usize).cloned().map(BenignReason::from_equal_entry)
    }

    fn current_category(&self) -> u32 {
        self.categories.len().saturating_sub(1) as u32
    }
}

/// The parents of a name from the top-level domain down, and then the name.
fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    name.rmatch_indices('.').filter_map(move |(dot, _)| name.get(dot + 1..)).chain([name])
}

/// What makes a value benign.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BenignCategory {
    /// A name below which anybody can register others.
    PublicSuffix,
    /// Private, local, multicast and reserved addresses and names.
    SpecialPurpose,
    /// A network that is too wide to be one attacker's.
    WideNetwork,
    /// A root name server.
    RootServer,
    /// A public DNS resolver.
    PublicResolver,
    /// One of the most used domains.
    PopularDomain,
    /// A name or network that many customers share.
    SharedHosting,
    /// A name of the EU's institutions.
    EuInstitution,
    /// The hash of an empty file.
    EmptyFile,
    /// A name or network of the consortium, this hub or a constituent.
    Own,
    /// An operator's entry.
    Operator,
    /// The warning list with this name.
    WarningList(Arc<str>),
    /// A built-in site of a member state or the EU, with its kind: `government`, `e-ID`, `bank` or `CERT`.
    NationalSite(Country, Arc<str>),
    /// A site that the hub with this domain has declared.
    Declared(Arc<str>),
    /// A host that all customers of a tunnel service share.
    TunnelHost,
    /// An address at which one of the largest services serves its users.
    FrontEnd,
}

impl Display for BenignCategory {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PublicSuffix => "a public suffix",
            Self::SpecialPurpose => "reserved for a special purpose",
            Self::WideNetwork => "a very wide network",
            Self::RootServer => "a root name server",
            Self::PublicResolver => "a public DNS resolver",
            Self::PopularDomain => "one of the most used domains",
            Self::SharedHosting => "shared hosting",
            Self::EuInstitution => "a domain of the EU institutions",
            Self::EmptyFile => "the hash of an empty file",
            Self::Own => "the consortium's or a constituent's own",
            Self::Operator => "marked as benign by an operator",
            Self::TunnelHost => "shared by all customers of a tunnel service",
            Self::FrontEnd => "a front end of one of the largest services",
            Self::NationalSite(country, kind) => return write!(f, "a known {kind} site ({country})"),
            Self::Declared(hub) => return write!(f, "declared as a national site by {hub}"),
            Self::WarningList(name) => return write!(f, "on the warning list `{name}`"),
        })
    }
}

/// How a value relates to the benign entry that it matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BenignRelation {
    /// The value equals the entry.
    Same,
    /// It is a subdomain, address or URL of this entry.
    Within(String),
    /// Blocking the value would also block a benign name or address, which is not named as it may be a constituent's.
    Contains,
}

/// Why detection systems must not act on a value. It is displayed as a phrase that can follow "is".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BenignReason {
    /// What the entry is.
    pub category: BenignCategory,
    /// How the value relates to it.
    pub relation: BenignRelation,
}

impl BenignReason {
    pub(super) fn from_equal_entry(category: BenignCategory) -> Self {
        Self { category, relation: BenignRelation::Same }
    }

    pub(super) fn from_enclosing_entry(category: &BenignCategory, entry: impl Display) -> Self {
        Self { category: category.clone(), relation: BenignRelation::Within(entry.to_string()) }
    }

    fn from_contained_entry(category: &BenignCategory) -> Self {
        Self { category: category.clone(), relation: BenignRelation::Contains }
    }

    /// Turns the reason for a host into the reason for a URL, port or mailbox on that host.
    pub(super) fn inherit_from_host(self, host: impl Display) -> Self {
        if self.relation == BenignRelation::Same { Self::from_enclosing_entry(&self.category, host) } else { self }
    }
}

impl Display for BenignReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let category = &self.category;
        match &self.relation {
            BenignRelation::Same => category.fmt(f),
            BenignRelation::Within(entry) => write!(f, "part of {entry}, which is {category}"),
            BenignRelation::Contains => write!(f, "too broad: part of it is {category}"),
        }
    }
}
