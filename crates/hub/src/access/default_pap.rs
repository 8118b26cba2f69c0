//! `[national.default_pap]`: per-source default PAP for objects without a PAP label.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::Pap;
use serde::Deserialize;

use crate::catalog::CatalogSummary;

/// Matches every source without an entry of its own.
const ANY: &str = "*";

/// PAP by source, in lower case: the UUID or name of a creating organisation, the country of a hub, or `*`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct DefaultPap(BTreeMap<String, Pap>);

impl TryFrom<BTreeMap<String, String>> for DefaultPap {
    type Error = String;

    fn try_from(labels: BTreeMap<String, String>) -> Result<Self, String> {
        let mut defaults = BTreeMap::new();
        for (source, label) in labels {
            let spellings = [label.clone(), format!("PAP:{label}")];
            let is_named = |pap: &Pap| spellings.iter().any(|text| text.eq_ignore_ascii_case(pap.label()));
            let Some(pap) = Pap::ALL.into_iter().find(is_named) else {
                return Err(format!("invalid PAP `{label}` for `{source}`: expected clear, green, amber or red"));
            };
            defaults.insert(source.trim().to_lowercase(), pap);
        }
        Ok(Self(defaults))
    }
}

impl DefaultPap {
    /// The replacement for PAP:AMBER in an object from a hub of this country.
    ///
    /// A marking does not say whether its PAP:AMBER was stated or assumed, so an object that states it anywhere gets no default.
    pub(super) fn find_pap_amber_replacement(
        &self,
        summary: &CatalogSummary,
        country: impl FnOnce() -> String,
    ) -> Option<Pap> {
        if self.0.is_empty() || summary.states_pap_amber {
            return None;
        }
        let sources = [summary.source.as_deref().unwrap_or_default(), &summary.source_name, &country(), ANY];
        let mut stated = sources.iter().filter(|source| !source.is_empty());
        stated.find_map(|source| self.0.get(&source.to_lowercase()).copied())
    }

    /// Each entry, for `cresset config check`.
    pub fn format_entries(&self) -> Vec<String> {
        self.0.iter().map(|(source, pap)| format!("{source}: {pap}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_in_any_case_and_a_wrong_one_is_named() {
        let read: DefaultPap = toml::from_str("EE = \"green\"\n\"*\" = \"PAP:Red\"").unwrap();
        assert_eq!(read.format_entries(), ["*: PAP:RED", "ee: PAP:GREEN"]);
        let error = toml::from_str::<DefaultPap>("EE = \"blue\"").unwrap_err().to_string();
        assert!(error.contains("invalid PAP `blue` for `EE`"), "{error}");
    }
}
