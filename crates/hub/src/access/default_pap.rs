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
        if self.0.is_empty() || summary.states_pap_amber || summary.marks_pap_amber == Some(true) {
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
    use cresset_interop::stix::STIX_MEDIA_TYPE;
    use serde_json::json;

    use super::*;
    use crate::access::{AccessService, ObjectHandle, Query};
    use crate::publish::request::PublishQuery;
    use crate::startup::HubServices;
    use crate::startup::fixture::TestHub;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stix_marking_keeps_its_pap_amber_also_with_the_summary_of_an_earlier_release() {
        const TLP_GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
        const PAP_AMBER: &str = "marking-definition--60f8932b-e51e-4458-b265-a2e8be9a80ab";
        const TIME: &str = "2026-11-20T09:00:00.000Z";

        for (markings, expected) in [(vec![TLP_GREEN], Some(Pap::Green)), (vec![TLP_GREEN, PAP_AMBER], None)] {
            let hub = TestHub::start(|_| ()).await;
            let HubServices { log, policy, catalog, publisher, .. } = &hub.services;
            let bundle = json!({ "type": "bundle", "id": "bundle--0b1c2d3e-0000-4000-8000-000000000001", "objects": [{
                "type": "indicator", "spec_version": "2.1", "id": "indicator--0b1c2d3e-0000-4000-8000-000000000002",
                "created": TIME, "modified": TIME, "valid_from": TIME, "object_marking_refs": markings,
                "pattern_type": "stix", "pattern": "[ipv4-addr:value = '203.0.114.7']",
            }] });
            let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishQuery::default() };
            publisher.publish(Some(1_001), bundle.to_string().into_bytes(), query).await.unwrap();

            let default = toml::from_str("'*' = 'green'").unwrap();
            let access = AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), default);
            let record = catalog.scan(&Query::default()).next().unwrap().unwrap();
            let current = catalog.load_summary(&record).unwrap().unwrap();
            let earlier = CatalogSummary { marks_pap_amber: None, ..current.clone() };
            for summary in [current, earlier] {
                let profile = access.new_profile(&ObjectHandle::from(record.clone()), summary).unwrap();
                assert_eq!(profile.default_pap, expected, "{markings:?}");
            }
        }
    }

    #[test]
    fn labels_are_read_in_any_case_and_a_wrong_one_is_named() {
        let read: DefaultPap = toml::from_str("EE = \"green\"\n\"*\" = \"PAP:Red\"").unwrap();
        assert_eq!(read.format_entries(), ["*: PAP:RED", "ee: PAP:GREEN"]);
        let error = toml::from_str::<DefaultPap>("EE = \"blue\"").unwrap_err().to_string();
        assert!(error.contains("invalid PAP `blue` for `EE`"), "{error}");
    }
}
