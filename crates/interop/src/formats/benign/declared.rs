//! Validates the benign national sites that a hub declares, at sender and receiver (`protocol-spec/21-declared-sites.md`).

use cresset_protocol::ids::Country;
use ipnet::IpNet;
use thiserror::Error;

use super::index::{BenignCategory, GuardIndex, GuardScope, NameMatches};
use super::lists::{BUILT_IN, MEMBER_STATES};
use super::public_suffix_len;
use crate::values::observable::Observable;

/// Maximum number of sites that one hub can declare.
pub const SITES_MAX: usize = 5_000;
/// Maximum number of declared domains outside the hub's national top-level domain.
const OTHER_DOMAINS_MAX: usize = 200;
const NETWORKS_MAX: usize = 64;
const IPV4_PREFIX_MIN: u8 = 24;
const IPV6_PREFIX_MIN: u8 = 48;

/// Why a value cannot be declared.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SiteError {
    /// A URL, a hash or other text.
    #[error("it is not a domain, address or network")]
    NotASite,
    /// The site does not belong to a single organisation.
    #[error("it is {0}")]
    Shared(BenignCategory),
    /// The domain belongs to another member state, whose hub must declare it.
    #[error("it is below the top-level domain of another member state")]
    OtherState,
    /// A network that is too wide.
    #[error("it is wider than /{0}")]
    TooWide(u8),
    /// The declaration exceeds a limit: the maximum, and the name of the items counted.
    #[error("a hub can declare at most {0} {1}")]
    TooMany(usize, &'static str),
}

/// Checks the sites of one declaration, and counts them against its limits.
#[derive(Debug)]
pub struct SiteChecker {
    country: Country,
    sites: usize,
    other_domains: usize,
    networks: usize,
}

impl SiteChecker {
    /// Creates a checker for a hub in `country`.
    pub fn new(country: Country) -> Self {
        Self { country, sites: 0, other_domains: 0, networks: 0 }
    }

    /// Checks the next site.
    pub fn check(&mut self, site: &Observable) -> Result<(), SiteError> {
        count_against_limit(&mut self.sites, SITES_MAX, "sites")?;
        match site {
            Observable::Domain(name) => self.check_domain(name.as_str()),
            other => self.check_network(other.to_network().ok_or(SiteError::NotASite)?),
        }
    }

    /// Checks that a domain belongs to one organisation, and is not for another member state to declare.
    fn check_domain(&mut self, name: &str) -> Result<(), SiteError> {
        refuse_shared_domain(name)?;

        let top_level = name.rsplit('.').next().unwrap_or(name).to_ascii_uppercase();
        // The EU writes EL for Greece.
        if top_level == self.country.as_str().replace("EL", "GR") {
            return Ok(());
        }
        if MEMBER_STATES.contains(&top_level.as_str()) {
            return Err(SiteError::OtherState);
        }

        count_against_limit(
            &mut self.other_domains,
            OTHER_DOMAINS_MAX,
            "domains outside its country's top-level domain",
        )
    }

    fn check_network(&mut self, network: IpNet) -> Result<(), SiteError> {
        let shortest = if matches!(network, IpNet::V4(_)) { IPV4_PREFIX_MIN } else { IPV6_PREFIX_MIN };
        if network.prefix_len() < shortest {
            return Err(SiteError::TooWide(shortest));
        }
        if BUILT_IN
            .find_overlapping_network(network)
            .is_some_and(|reason| reason.category == BenignCategory::SpecialPurpose)
        {
            return Err(SiteError::Shared(BenignCategory::SpecialPurpose));
        }
        count_against_limit(&mut self.networks, NETWORKS_MAX, "addresses and networks")
    }
}

/// Refuses a domain that many parties use, such as a public suffix or a hosting service.
fn refuse_shared_domain(name: &str) -> Result<(), SiteError> {
    if public_suffix_len(name) >= name.len() {
        return Err(SiteError::Shared(BenignCategory::PublicSuffix));
    }

    // Look up a dummy subdomain, because the index reports shared hosting only for subdomains of the hosting domain.
    let subdomain = format!("_.{name}");
    let mut matches = NameMatches::default();
    BUILT_IN.collect_name_matches(&subdomain, &mut matches);
    if matches.shared_len == name.len() {
        return Err(SiteError::Shared(BenignCategory::SharedHosting));
    }
    if matches.urls.is_some() {
        return Err(SiteError::Shared(BenignCategory::SpecialPurpose));
    }
    Ok(())
}

fn count_against_limit(counter: &mut usize, limit: usize, what: &'static str) -> Result<(), SiteError> {
    *counter += 1;
    if *counter > limit { Err(SiteError::TooMany(limit, what)) } else { Ok(()) }
}

/// Sites that were declared as benign, but that this hub's operator has rejected.
#[derive(Debug)]
pub struct RefusedSites(GuardIndex);

impl RefusedSites {
    /// Builds an index of the sites.
    pub fn new(sites: impl IntoIterator<Item = Observable>) -> Self {
        let mut index = GuardIndex::default();
        index.begin_category(BenignCategory::Operator);
        sites.into_iter().for_each(|site| index.add(&site, GuardScope::Tree));
        Self(index.sort_and_prune_networks())
    }

    /// Whether `site` equals, is inside or contains a refused site, so that accepting it would keep that one off block lists.
    pub fn overlaps(&self, site: &Observable) -> bool {
        match site {
            Observable::Domain(name) => {
                let mut matches = NameMatches::default();
                self.0.collect_name_matches(name.as_str(), &mut matches);
                matches.exact.is_some() || matches.parent.is_some()
            }
            other => other.to_network().is_some_and(|network| self.0.find_overlapping_network(network).is_some()),
        }
    }
}
