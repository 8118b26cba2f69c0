//! The `[matching]` section, with which a hub agrees to answer queries.

use std::collections::BTreeMap;

use cresset_protocol::membership::roster::HubEntry;
use serde::Deserialize;

/// The default quota. At this rate, one hub needs 32 days to try every address of a /16.
const PER_DAY: u64 = 2_048;

/// `[matching]`. Without the section a hub can ask, but offers nothing and refuses every query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MatchingConfig {
    /// Only matchable objects that this account may read are offered. The default is the access of the hub's own systems.
    pub account: Option<String>,
    /// Whether answers need manual approval.
    pub answer: ApprovalMode,
    /// The quota of query elements, including padding, per hub and UTC day.
    pub per_day: u64,
    /// Quota overrides, keyed by a hub's country, domain or id.
    pub per_day_for: BTreeMap<String, u64>,
}

/// Whether answers need manual approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ApprovalMode {
    /// Answer automatically within the quota.
    Auto,
    /// An operator approves each query, seeing only the querying hub and the query's size.
    Ask,
}

impl Default for MatchingConfig {
    fn default() -> Self {
        Self { account: None, answer: ApprovalMode::Auto, per_day: PER_DAY, per_day_for: BTreeMap::new() }
    }
}

impl MatchingConfig {
    /// Returns a hub's quota. An entry for the hub takes precedence over one for its country.
    pub(crate) fn find_quota(&self, hub: &HubEntry) -> u64 {
        let named = |name: &String| self.per_day_for.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        list_id_domain_and_country(hub).iter().find_map(named).map_or(self.per_day, |(_, quota)| *quota)
    }

    /// Returns a key of `per_day_for` that matches none of `hubs`.
    pub(crate) fn find_unknown_hub(&self, hubs: &[HubEntry]) -> Option<&String> {
        self.per_day_for
            .keys()
            .find(|key| !hubs.iter().flat_map(list_id_domain_and_country).any(|name| key.eq_ignore_ascii_case(&name)))
    }
}

fn list_id_domain_and_country(hub: &HubEntry) -> [String; 3] {
    [hub.id.to_string(), hub.domain.clone(), hub.country.to_string()]
}
