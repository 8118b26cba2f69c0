//! What a policy would recall or share, counted by cause.

use std::collections::{BTreeMap, BTreeSet};

use cresset_api::Table;
use cresset_api::output::pluralise_count;
use cresset_hub::review::Waiting;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde::{Deserialize, Serialize};

/// The stored objects that wait, or would wait, because of a policy. The keys are the inbox's causes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Effects(pub BTreeMap<String, EffectGroup>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectGroup {
    /// The number of objects.
    pub count: usize,
    /// The countries that would lose or get any of them.
    pub countries: BTreeSet<String>,
}

impl Effects {
    pub(super) fn count(entries: &[Waiting], roster: &VerifiedRoster) -> Self {
        let mut effects = Self::default();
        for entry in entries {
            let countries = entry.hubs.iter().filter_map(|hub| Some(roster.hub(hub)?.country.to_string()));
            effects.add(entry.cause_names().concat(), EffectGroup { count: 1, countries: countries.collect() });
        }
        effects
    }

    pub(super) fn add(&mut self, cause: String, more: EffectGroup) {
        let group = self.0.entry(cause).or_default();
        group.count += more.count;
        group.countries.extend(more.countries);
    }

    pub(super) fn render(&self) -> String {
        let mut table = Table::new(0);
        for (cause, EffectGroup { count, countries }) in &self.0 {
            let countries = Vec::from_iter(countries.iter().map(String::as_str)).join(", ");
            let effect = if cause.starts_with("recall:") {
                format!("{} went to {countries}", pluralise_count(*count, "object"))
            } else {
                let whom = if countries.is_empty() { "constituents" } else { &countries };
                format!("{} could go to {whom}", pluralise_count(*count, "kept object"))
            };
            table.add_row([cause.as_str(), &effect]);
        }
        table.render()
    }
}
