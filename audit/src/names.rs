//! Human-readable names of hubs.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;

use crate::formatting::sanitise_for_terminal;

/// The placeholder name of a hub that no roster lists. A record with such a hub is INVALID.
const UNLISTED: &str = "unlisted hub";

/// The names of all hubs that any roster in force has listed.
pub(crate) struct HubNameTable(BTreeMap<HubId, HubNameEntry>);

struct HubNameEntry {
    country: String,
    domain: String,
    is_only_one_of_country: bool,
}

impl HubNameTable {
    pub(crate) fn from_chain(chain: &RosterChain) -> Self {
        let hubs: BTreeMap<HubId, &HubEntry> =
            chain.in_force().into_iter().flat_map(|roster| roster.hubs()).map(|hub| (hub.id, hub)).collect();
        let name = |hub: &HubEntry| HubNameEntry {
            country: hub.country.to_string(),
            domain: sanitise_for_terminal(&hub.domain),
            is_only_one_of_country: hubs.values().filter(|other| other.country == hub.country).count() == 1,
        };
        Self(hubs.values().map(|hub| (hub.id, name(hub))).collect())
    }

    /// The country code, or the domain where a country has had several hubs.
    pub(crate) fn short_name(&self, hub: &HubId) -> &str {
        self.0.get(hub).map_or(UNLISTED, |name| if name.is_only_one_of_country { &name.country } else { &name.domain })
    }

    /// Like [`Self::short_name`], but with the country's full name.
    pub(crate) fn long_name(&self, hub: &HubId) -> &str {
        let short = self.short_name(hub);
        cresset_cli::country::look_up_name(short).unwrap_or(short)
    }

    pub(crate) fn domain(&self, hub: &HubId) -> &str {
        self.0.get(hub).map_or(UNLISTED, |name| &name.domain)
    }

    /// All hubs, sorted by short name.
    pub(crate) fn hub_ids(&self) -> Vec<HubId> {
        let mut hubs: Vec<HubId> = self.0.keys().copied().collect();
        hubs.sort_by_key(|hub| self.short_name(hub));
        hubs
    }

    /// Resolves country codes, domains or ids to hubs.
    pub(crate) fn resolve_names(&self, names: &[String]) -> Result<Vec<HubId>, String> {
        let mut found = Vec::new();
        for text in names {
            let hubs = self.find_hubs_by_name(text);
            if hubs.is_empty() {
                return Err(self.describe_unknown_hub(text));
            }
            found.extend(hubs);
        }
        Ok(found)
    }

    /// Returns the hubs whose country code, domain or id is `text`, ignoring case.
    fn find_hubs_by_name(&self, text: &str) -> Vec<HubId> {
        let is_match = |(id, name): &(&HubId, &HubNameEntry)| {
            [&name.country, &name.domain, &id.to_string()].iter().any(|known| known.eq_ignore_ascii_case(text))
        };
        self.0.iter().filter(is_match).map(|(id, _)| *id).collect()
    }

    /// Says that no hub is called `text`, and lists the known ones.
    fn describe_unknown_hub(&self, text: &str) -> String {
        let known: Vec<String> = self.0.values().map(|name| format!("{} ({})", name.country, name.domain)).collect();
        format!("unknown hub `{}`; the roster lists: {}", sanitise_for_terminal(text), known.join(", "))
    }
}
