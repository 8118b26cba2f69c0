//! The guard keeps known benign values out of block lists, rules and streams, whoever reports them.
//!
//! Blocking a domain blocks its subdomains, and blocking a network blocks its addresses. So a value is also guarded if it contains
//! one that is. A URL with a path, and a tenant's subdomain of shared hosting, block nothing else and are not guarded by their host.

mod declared;
mod index;
mod lists;

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{MispSchema, Schema, ValueKind, ValueType};
use cresset_suffixes::PublicSuffixes;
use ipnet::IpNet;
use psl::Psl;
use sha2::{Digest, Sha256};

use self::index::{GuardIndex, GuardScope, NameMatches};
use self::lists::{BUILT_IN, NATIONAL};
use super::indicator::{Indicator, RULE_TYPES, parse_wildcard_domain};
use super::misp::default_category;
use super::misp::warninglist::WarningLists;
use crate::values::observable::{Host, Observable, WebAddress, parse_typed_value, values_in};

pub use self::index::{BenignCategory, BenignReason, BenignRelation};
pub use declared::{RefusedSites, SITES_MAX, SiteChecker, SiteError};
pub use lists::IndexedLists;

/// The shortest IPv4 prefix allowed on a block list.
pub const IPV4_PREFIX_MIN: u8 = 16;
/// The shortest IPv6 prefix allowed on a block list: the size of one provider's allocation.
pub const IPV6_PREFIX_MIN: u8 = 29;
/// The shortest prefixes in an object whose networks the operator trusts.
const TRUSTED_IPV4_PREFIX_MIN: u8 = 10;
const TRUSTED_IPV6_PREFIX_MIN: u8 = 20;

static BUILT_IN_DIGEST: LazyLock<[u8; 32]> =
    LazyLock::new(|| lists::SOURCES.iter().fold(Sha256::new(), |sum, data| sum.chain_update(data)).finalize().into());

/// What one hub adds to the built-in data and the warning lists.
#[derive(Clone, Debug, Default)]
pub struct LocalValues {
    /// Names and networks of the consortium and of this hub. A name covers all its subdomains.
    pub own: Vec<Observable>,
    /// Domains of constituents. They cover their subdomains, except those of tenants, because one may be a provider's.
    pub constituents: Vec<Observable>,
    /// Operators' benign values. A name covers all its subdomains.
    pub benign: Vec<Observable>,
    /// Exceptions that may be blocked. A network covers its addresses, except `own` and `benign` ones; a name only itself.
    pub allowed: Vec<Observable>,
    /// Declared sites, with the domain of each declaring hub. A name covers its subdomains, except those of tenants.
    pub declared: Vec<(String, Vec<Observable>)>,
    /// Objects, such as a feed of hijacked networks, to which [`Guard::is_trusted_network`] applies.
    pub trusted_objects: Vec<ObjectUuid>,
}

/// Decides which values detection systems must not act on. The default has only the built-in data.
#[derive(Debug)]
pub struct Guard {
    local: GuardIndex,
    declared: GuardIndex,
    lists: Arc<IndexedLists>,
    allowed: HashSet<Observable>,
    allowed_networks: Vec<IpNet>,
    trusted_objects: HashSet<ObjectUuid>,
    generation: u64,
}

impl Default for Guard {
    fn default() -> Self {
        Self::new(Arc::default(), &LocalValues::default())
    }
}

impl Guard {
    /// Builds a guard from the built-in data, the warning lists and a hub's own values.
    pub fn new(lists: Arc<IndexedLists>, values: &LocalValues) -> Self {
        let as_network =
            |value: &Observable| if let Observable::Network(network) = value { Some(*network) } else { None };
        let allowed_networks: Vec<IpNet> = values.allowed.iter().filter_map(as_network).collect();
        let generation = hash_allowlist_inputs(&lists, values);

        Self {
            local: Self::index_local_values(values),
            declared: Self::index_declared_sites(&values.declared),
            lists,
            allowed: values.allowed.iter().cloned().collect(),
            allowed_networks: IpNet::aggregate(&allowed_networks),
            trusted_objects: values.trusted_objects.iter().copied().collect(),
            generation,
        }
    }

    /// Indexes the values of the hub, its operator and its constituents.
    fn index_local_values(values: &LocalValues) -> GuardIndex {
        let LocalValues { own, constituents, benign, .. } = values;

        // A constituent's domain may be a hosting provider's, so its scope leaves out the subdomains of tenants.
        let mut local = GuardIndex::default();
        for (entries, category, scope) in [
            (benign, BenignCategory::Operator, GuardScope::Tree),
            (own, BenignCategory::Own, GuardScope::Tree),
            (constituents, BenignCategory::Own, GuardScope::Site),
        ] {
            local.begin_category(category);
            for entry in entries {
                local.add(entry, scope);
            }
        }
        local.sort_and_prune_networks()
    }

    /// Indexes the sites that each hub has declared benign.
    fn index_declared_sites(declarations: &[(String, Vec<Observable>)]) -> GuardIndex {
        let mut declared = GuardIndex::default();
        for (hub, sites) in declarations.iter().filter(|(_, sites)| !sites.is_empty()) {
            declared.begin_category(BenignCategory::Declared(hub.as_str().into()));
            for site in sites {
                declared.add(site, GuardScope::Site);
            }
        }
        declared.sort_and_prune_networks()
    }

    /// A digest of everything that the guard is built from, for caches. It is the same in every process.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn warning_lists(&self) -> &WarningLists {
        self.lists.lists()
    }

    /// Why a value must be kept off block lists; `None` if it may be blocked.
    pub fn check(&self, value: &Observable) -> Option<BenignReason> {
        let reason = self.find_reason_in_indexes(value).or_else(|| self.find_reason_in_unindexed_lists(value))?;

        // An operator's exception overrides every source.
        if self.allowed.contains(value) { None } else { Some(reason) }
    }

    /// Whether a value of this object may be blocked whatever [`Self::check`] says: the operator trusts the object, and
    /// the value is a network that is only wide, or contains public resolvers or entries of warning lists.
    pub fn is_trusted_network(&self, object: &ObjectUuid, value: &str) -> bool {
        if !self.trusted_objects.contains(object) {
            return false;
        }
        let Observable::Network(network) = Observable::read(value) else { return false };

        let shortest = if matches!(network, IpNet::V4(_)) { TRUSTED_IPV4_PREFIX_MIN } else { TRUSTED_IPV6_PREFIX_MIN };
        let is_accepted = |category: &BenignCategory| {
            matches!(category, BenignCategory::PublicResolver | BenignCategory::WarningList(_))
        };
        network.prefix_len() >= shortest
            && self.indexes().into_iter().all(|index| index.has_only_inner_entries(network, is_accepted))
    }

    /// Looks a value up in the indexes for its kind.
    fn find_reason_in_indexes(&self, value: &Observable) -> Option<BenignReason> {
        match value {
            Observable::Address(address) => self.benign_reason_for_network((*address).into()),
            Observable::Network(network) => self.benign_reason_for_network(*network),
            Observable::Domain(name) => self.benign_reason_for_domain(name.as_str()),
            Observable::Service(host, _) => self.benign_reason_for_host(host),
            Observable::Url(url) => {
                self.benign_reason_for_exact_value(value).or_else(|| self.benign_reason_for_url(url))
            }
            Observable::Mailbox(mailbox) => self
                .benign_reason_for_exact_value(value)
                .or_else(|| self.benign_reason_for_mail_domain(mailbox.domain().as_str())),
            Observable::Digest(_) | Observable::FuzzyHash(_) => self.benign_reason_for_exact_value(value),
            _ => None,
        }
    }

    /// Looks a value up in the remaining warning lists, unless the operator allows blocking its network.
    fn find_reason_in_unindexed_lists(&self, value: &Observable) -> Option<BenignReason> {
        let reason = self.lists.find_in_unindexed_entries(value)?;
        if self.is_in_allowed_network(value) { None } else { Some(reason) }
    }

    /// Returns a reason if any of the indicator's values is known to be benign. Detection rules are not checked.
    pub fn check_indicator(&self, indicator: &Indicator) -> Option<BenignReason> {
        self.benign_reason_for_typed_value(&indicator.type_name, &indicator.value, &indicator.observables)
    }

    /// [`Self::check_indicator`] for a value of a MISP type, with its observables.
    pub(crate) fn benign_reason_for_typed_value(
        &self,
        type_name: &str,
        value: &str,
        observables: &[Observable],
    ) -> Option<BenignReason> {
        if let Some(reason) =
            parse_wildcard_domain(type_name, value).and_then(|parent| self.check(&Observable::Domain(parent)))
        {
            return Some(reason);
        }
        let has_only_text = observables.iter().all(|it| !is_checked(it)) && !RULE_TYPES.contains(&type_name);
        if has_only_text {
            return self.lists.find_reason_for_text(type_name, value);
        }
        observables.iter().find_map(|observable| self.check(observable))
    }

    /// The first known benign value in a unit that is marked for detection, with the reason why it is benign.
    pub fn check_unit(&self, schema: &dyn Schema, unit: &Unit) -> Option<(Observable, BenignReason)> {
        let role = unit.marking.identifier_role;
        let is_victim = matches!(role, Some(IdentifierRole::Victim | IdentifierRole::Bystander));
        if is_victim || schema.is_deleted(unit) || !schema.is_for_detection(unit) {
            return None;
        }
        let value = values_in(schema, unit).next()?;
        let value_type = match default_category(&unit.type_name) {
            Some(_) => MispSchema::type_named(&unit.type_name),
            None => schema.value_type(unit).unwrap_or(ValueType::of(ValueKind::Other)),
        };
        let mut values = parse_wildcard_domain(&unit.type_name, &value)
            .map(Observable::Domain)
            .into_iter()
            .chain(parse_typed_value(value_type, &value));
        values.find_map(|value| self.check(&value).map(|reason| (value, reason)))
    }

    fn indexes(&self) -> [&GuardIndex; 5] {
        [&*NATIONAL, &*BUILT_IN, &self.local, &self.lists.index, &self.declared]
    }

    fn benign_reason_for_exact_value(&self, value: &Observable) -> Option<BenignReason> {
        self.indexes().into_iter().find_map(|index| index.find_exact_value(value))
    }

    fn benign_reason_for_host(&self, host: &Host) -> Option<BenignReason> {
        self.check(&Observable::from(host.clone())).map(|reason| reason.inherit_from_host(host))
    }

    fn benign_reason_for_network(&self, network: IpNet) -> Option<BenignReason> {
        let shortest = if matches!(network, IpNet::V4(_)) { IPV4_PREFIX_MIN } else { IPV6_PREFIX_MIN };
        let reason = match network.prefix_len() < shortest {
            true => BenignReason::from_equal_entry(BenignCategory::WideNetwork),
            false => self.indexes().into_iter().find_map(|index| index.find_overlapping_network(network))?,
        };
        if self.is_network_allowed(network) { self.local.find_overlapping_network(network) } else { Some(reason) }
    }

    fn is_network_allowed(&self, network: IpNet) -> bool {
        self.allowed_networks.iter().any(|allowed| allowed.contains(&network))
    }

    fn is_in_allowed_network(&self, value: &Observable) -> bool {
        value.to_network().is_some_and(|network| self.is_network_allowed(network))
    }

    fn find_name_matches<'a>(&'a self, name: &'a str) -> NameMatches<'a> {
        let mut matches = NameMatches::default();
        self.indexes().into_iter().for_each(|index| index.collect_name_matches(name, &mut matches));
        matches
    }

    fn benign_reason_for_domain(&self, name: &str) -> Option<BenignReason> {
        let suffix_len = public_suffix_len(name);
        if suffix_len >= name.len() {
            return Some(BenignReason::from_equal_entry(BenignCategory::PublicSuffix));
        }

        if let Some(reason) = self.find_name_matches(name).choose_reason(suffix_len) {
            return Some(reason);
        }

        // The `www` of a public suffix such as `co.uk` is the site of that suffix itself.
        let suffix = name.strip_prefix("www.").filter(|rest| rest.len() == suffix_len && rest.contains('.'))?;
        Some(BenignReason::from_enclosing_entry(&BenignCategory::PublicSuffix, suffix))
    }

    /// Protects mailboxes only at the consortium's and the operator's domains, since anybody can have one at `gmail.com`.
    fn benign_reason_for_mail_domain(&self, name: &str) -> Option<BenignReason> {
        let mut matches = NameMatches::default();
        self.local.collect_name_matches(name, &mut matches);
        let exact = matches.exact.filter(|(scope, _)| *scope >= GuardScope::Tree).map(|(_, category)| (name, category));
        exact.or(matches.parent).map(|(entry, category)| BenignReason::from_enclosing_entry(category, entry))
    }

    /// Why a URL must be kept off block lists. A root URL is as benign as its host; one with a path can usually be
    /// blocked.
    fn benign_reason_for_url(&self, url: &WebAddress) -> Option<BenignReason> {
        let (host, path) = split_host_and_path(url)?;
        let is_root = matches!(path, "" | "/" | "/?");

        let reason = match lists::parse_network(host) {
            Some(address) if is_root => self.benign_reason_for_network(address)?,
            Some(address) => self
                .benign_reason_for_network(address)
                .filter(|reason| reason.category == BenignCategory::SpecialPurpose)?,
            None if is_root => self.benign_reason_for_domain(host)?,
            None => self.benign_reason_for_host_pages(host)?,
        };

        // An operator's exception for a host also applies to its URLs.
        if !self.allowed.is_empty() && self.allowed.contains(&Observable::read(host)) {
            return None;
        }
        Some(reason.inherit_from_host(host))
    }

    /// Why even URLs with a path on this host must be kept off block lists.
    fn benign_reason_for_host_pages(&self, host: &str) -> Option<BenignReason> {
        let (entry, category) = self.find_name_matches(host).urls?;

        // A phishing page on a popular host may still be blocked, even if a warning list contains that host.
        if is_built_in_benign_host(host) && *category != BenignCategory::SpecialPurpose {
            return None;
        }
        Some(BenignReason::from_enclosing_entry(category, entry))
    }
}

/// Hashes everything that a guard is built from, so that caches notice any change.
fn hash_allowlist_inputs(lists: &IndexedLists, values: &LocalValues) -> u64 {
    let LocalValues { own, constituents, benign, allowed, declared, trusted_objects } = values;
    let mut hasher = Sha256::new().chain_update(*BUILT_IN_DIGEST).chain_update(lists.digest);

    for group in [own, constituents, benign, allowed] {
        for value in group {
            hasher.update(format!("{value}\n"));
        }
        hasher.update([0_u8]);
    }
    for (hub, sites) in declared {
        for site in sites {
            hasher.update(format!("{hub} {site}\n"));
        }
    }
    for object in trusted_objects {
        hasher.update(object.0);
    }

    let digest: [u8; 32] = hasher.finalize().into();
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default())
}

/// Returns the bare host, and the path with its query. The URL is canonical, so it need not be parsed again.
fn split_host_and_path(url: &WebAddress) -> Option<(&str, &str)> {
    let (_, rest) = url.as_str().split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));

    let host_and_port = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let host = match host_and_port.strip_prefix('[') {
        Some(address) => address.split_once(']')?.0,
        None => host_and_port.split_once(':').map_or(host_and_port, |(host, _)| host),
    };
    Some((host, path))
}

/// Whether the built-in data lists the host, or a site that it belongs to.
fn is_built_in_benign_host(host: &str) -> bool {
    let mut matches = NameMatches::default();
    BUILT_IN.collect_name_matches(host, &mut matches);
    matches.site.is_some() || matches.exact.is_some_and(|(scope, _)| scope > GuardScope::Parent)
}

/// Whether [`Guard::check`] applies to this kind of value.
pub fn is_checked(value: &Observable) -> bool {
    !matches!(
        value,
        Observable::FileName(_) | Observable::AutonomousSystem(_) | Observable::Vulnerability(_) | Observable::Text(_)
    )
}

/// The length of a name's public suffix; more than that of the name if all its subdomains are public suffixes.
pub(crate) fn public_suffix_len(name: &str) -> usize {
    // Amazon's machines in one region are directly below a wildcard rule, and each is one tenant's.
    if name.starts_with("ec2-") && name.ends_with(".compute-1.amazonaws.com") {
        return "compute-1.amazonaws.com".len();
    }
    // The extra label lets a rule such as `*.kawasaki.jp` match `kawasaki.jp`.
    PublicSuffixes.find(name.rsplit('.').chain(["_"]).map(str::as_bytes)).len
}
