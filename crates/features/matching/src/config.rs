//! `[matching]`: the holder's consent.

use std::collections::BTreeMap;

use cresset_protocol::membership::roster::HubEntry;
use serde::Deserialize;

/// Lets one hub try every address of a /16 in 32 days.
const PER_DAY: u64 = 2_048;

/// `[matching]`. Without the section a hub can ask, but offers nothing and refuses every query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MatchingConfig {
    /// The account whose view of the matchable objects is offered. By default that of a system of the own organisation.
    pub account: Option<String>,
    /// Who agrees to each answer.
    pub answer: Consent,
    /// Elements, padding included, that are answered for each hub in a day of UTC.
    pub per_day: u64,
    /// Other quotas, by a hub's country, domain or id.
    pub per_day_for: BTreeMap<String, u64>,
}

/// Who agrees to each answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consent {
    /// Nobody: the quota decides.
    Auto,
    /// A person, who sees the hub and the size of its query.
    Ask,
}

impl Default for MatchingConfig {
    fn default() -> Self {
        Self { account: None, answer: Consent::Auto, per_day: PER_DAY, per_day_for: BTreeMap::new() }
    }
}

impl MatchingConfig {
    /// The quota of a hub. An entry for the hub itself comes before one for its country.
    pub(crate) fn quota_of(&self, hub: &HubEntry) -> u64 {
        let named = |name: &String| self.per_day_for.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        names(hub).iter().find_map(named).map_or(self.per_day, |(_, quota)| *quota)
    }

    /// A key of `per_day_for` that names none of these hubs.
    pub(crate) fn unknown_hub(&self, hubs: &[HubEntry]) -> Option<&String> {
        self.per_day_for.keys().find(|key| !hubs.iter().flat_map(names).any(|name| key.eq_ignore_ascii_case(&name)))
    }
}

fn names(hub: &HubEntry) -> [String; 3] {
    [hub.id.to_string(), hub.domain.clone(), hub.country.to_string()]
}
