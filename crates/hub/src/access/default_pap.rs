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
        if self.0.is_empty() || summary.states_pap_amber || summary.may_state_pap_amber == Some(true) {
            return None;
        }
        let sources = [summary.source.as_deref().unwrap_or_default(), &summary.source_name, &country(), ANY];
        let mut stated = sources.iter().filter(|source| !source.is_empty());
        stated.find_map(|source| self.0.get(&source.to_lowercase()).copied())
    }

    /// Each entry, for `cresset hub config check`.
    pub fn format_entries(&self) -> Vec<String> {
        self.0.iter().map(|(source, pap)| format!("{source}: {pap}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
    use cresset_interop::misp::MISP_MEDIA_TYPE;
    use cresset_interop::stix::STIX_MEDIA_TYPE;
    use cresset_protocol::object::marking::Tlp;
    use serde_json::{Value, json};

    use super::*;
    use crate::access::{AccessService, ObjectHandle, Query};
    use crate::publish::request::PublishQuery;
    use crate::startup::HubServices;
    use crate::startup::fixture::TestHub;

    const TLP_GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
    const TLP_RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";
    const PAP_AMBER: &str = "marking-definition--60f8932b-e51e-4458-b265-a2e8be9a80ab";
    const INDICATOR: &str = "indicator--0b1c2d3e-0000-4000-8000-000000000002";
    const IEP_TAG: &str = r#"iep2-policy:permitted_actions="externally-visible-indirect-actions""#;
    const TIME: &str = "2026-11-20T09:00:00.000Z";

    fn bundle(number: u8, mut object: Value, more: Value) -> (&'static str, Value) {
        let common = json!({ "spec_version": "2.1", "created": TIME, "modified": TIME });
        for fields in [common, more] {
            object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        }
        let id = format!("bundle--0b1c2d3e-0000-4000-8000-0000000001{number:02}");
        (STIX_MEDIA_TYPE, json!({ "type": "bundle", "id": id, "objects": [object] }))
    }

    fn indicator(number: u8, more: Value) -> (&'static str, Value) {
        let object = json!({
            "type": "indicator", "id": INDICATOR, "valid_from": TIME,
            "pattern_type": "stix", "pattern": "[ipv4-addr:value = '203.0.114.7']",
        });
        bundle(number, object, more)
    }

    fn report(markings: &[&str]) -> (&'static str, Value) {
        let object = json!({
            "type": "report", "id": "report--0b1c2d3e-0000-4000-8000-000000000003", "name": "Heron",
            "published": TIME, "object_refs": [INDICATOR],
        });
        bundle(9, object, json!({ "object_marking_refs": markings }))
    }

    /// Publishes the documents, and returns the PAP that `"*" = "green"` gives each stored object. The summary of an
    /// earlier release must give the same.
    async fn defaults_after(documents: &[(&str, Value)]) -> Vec<Option<Pap>> {
        defaults_after_labelling(None, documents).await
    }

    async fn publish_all(label: Option<&str>, documents: &[(&str, Value)]) -> TestHub {
        let hub = TestHub::start(|_| ()).await;
        let publisher = &hub.services.publisher;
        for (media_type, document) in documents {
            let media_type = Some((*media_type).to_owned());
            let query = PublishQuery { media_type, label: label.map(str::to_owned), ..PublishQuery::default() };
            publisher.publish(Some(1_001), document.to_string().into_bytes(), query).await.unwrap();
        }
        hub
    }

    async fn defaults_after_labelling(label: Option<&str>, documents: &[(&str, Value)]) -> Vec<Option<Pap>> {
        let hub = publish_all(label, documents).await;
        let HubServices { log, policy, catalog, .. } = &hub.services;

        let default = toml::from_str("'*' = 'green'").unwrap();
        let access = AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), default);
        let mut defaults = Vec::new();
        for record in catalog.scan(&Query::default()).map(Result::unwrap) {
            let current = catalog.load_summary(&record).unwrap().unwrap();
            let earlier = CatalogSummary { may_state_pap_amber: None, ..current.clone() };
            let handle = ObjectHandle::from(record);
            let [now, before] = [current, earlier].map(|it| access.new_profile(&handle, it).unwrap().default_pap);
            assert_eq!(now, before);
            defaults.push(now);
        }
        defaults
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stix_object_keeps_the_pap_amber_of_a_marking_a_label_or_a_text() {
        let green = |key: &str, value: Value| indicator(1, json!({ "object_marking_refs": [TLP_GREEN], key: value }));
        let prose = green("description", json!("A paper on file permissions, shared with amber.example."));
        assert_eq!(defaults_after(&[prose]).await, [Some(Pap::Green)]);

        for document in [
            indicator(1, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] })),
            green("labels", json!([IEP_TAG])),
            green("labels", json!(["Threat PAP:AMBER"])),
            green("description", json!(format!("{}\nPAP: amber", "Seen again. ".repeat(200)))),
        ] {
            assert_eq!(defaults_after(std::slice::from_ref(&document)).await, [None], "{}", document.1);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn events_keep_the_pap_amber_of_a_comment_or_a_field() {
        let misp = |comment: &str| {
            let event = json!({ "Event": {
                "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Heron",
                "Tag": [{ "name": "tlp:green" }],
                "Attribute": [{ "type": "domain", "value": "heron.example", "comment": comment }],
            } });
            (MISP_MEDIA_TYPE, event)
        };
        let intelmq = |key: &str, value: Value| {
            let event = json!({
                "feed.name": "heron", "time.observation": "2026-11-20T09:00:00+00:00", "tlp": "GREEN",
                "classification.type": "c2-server", "source.ip": "203.0.114.7", key: value,
            });
            (INTELMQ_MEDIA_TYPE, event)
        };

        for (document, expected) in [
            (misp("from a paper"), Some(Pap::Green)),
            (misp("PAP:AMBER"), None),
            (intelmq("comment", json!("from a paper")), Some(Pap::Green)),
            (intelmq("comment", json!("PAP:AMBER")), None),
            (intelmq("extra.pap", json!("amber")), None),
            (intelmq("extra.cresset_tags", json!([IEP_TAG])), None),
        ] {
            assert_eq!(defaults_after(std::slice::from_ref(&document)).await, [expected], "{}", document.1);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_later_file_that_adds_only_pap_amber_reaches_a_released_indicator() {
        let released = indicator(1, json!({}));
        let without_pap = [released.clone(), report(&[TLP_GREEN])];
        assert_eq!(defaults_after_labelling(Some("green"), &without_pap).await, [Some(Pap::Green); 2]);

        let mut labelled_report = report(&[TLP_GREEN]);
        labelled_report.1["objects"][0]["labels"] = json!(["PAP:AMBER"]);
        let marked_copy = indicator(2, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] }));
        let on_pattern = json!([{ "marking_ref": PAP_AMBER, "selectors": ["pattern"] }]);
        let granular_copy =
            indicator(2, json!({ "object_marking_refs": [TLP_GREEN], "granular_markings": on_pattern }));
        for stating in [report(&[TLP_GREEN, PAP_AMBER]), labelled_report, marked_copy, granular_copy] {
            for files in [[released.clone(), stating.clone()], [stating.clone(), released.clone()]] {
                assert_eq!(defaults_after_labelling(Some("green"), &files).await, [None; 2], "{files:?}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_indicator_gets_the_term_if_only_a_restricted_object_of_its_file_states_pap_amber() {
        let (media_type, mut file) = indicator(1, json!({}));
        let restricted = json!({
            "type": "malware", "spec_version": "2.1", "id": "malware--0b1c2d3e-0000-4000-8000-000000000004",
            "created": TIME, "modified": TIME, "name": "Egret", "is_family": true,
            "object_marking_refs": [TLP_RED, PAP_AMBER],
        });
        file["objects"].as_array_mut().unwrap().push(restricted);
        let mixed = (media_type, file);
        let stating = report(&[TLP_GREEN, PAP_AMBER]);

        for files in [[mixed.clone(), stating.clone()], [stating, mixed]] {
            let hub = publish_all(Some("green"), &files).await;
            let catalog = &hub.services.catalog;
            let records = catalog.scan(&Query::default()).map(Result::unwrap);
            let views = Vec::from_iter(records.map(|it| catalog.open_if_readable(&it.object).unwrap().unwrap()));
            let markings = views.iter().flat_map(|view| view.units().markings());
            let terms = Vec::from_iter(markings.filter(|it| it.tlp == Tlp::Green).flat_map(|it| it.licences.clone()));
            assert!(terms.iter().any(|term| term.starts_with("inherits PAP:AMBER")), "{files:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pap_amber_reaches_an_earlier_version_that_its_producer_labelled_but_no_later_one() {
        let version = |number: u8, markings: &[&str]| {
            let modified = format!("2026-11-2{number}T09:00:00.000Z");
            indicator(number, json!({ "object_marking_refs": markings, "modified": modified }))
        };
        let count_defaults = async |files: &[(&str, Value)]| defaults_after(files).await.into_iter().flatten().count();
        let stating = version(2, &[TLP_GREEN, PAP_AMBER]);

        for (other, expected) in [(version(1, &[TLP_GREEN]), 0), (version(3, &[TLP_GREEN]), 1)] {
            for files in [[other.clone(), stating.clone()], [stating.clone(), other.clone()]] {
                assert_eq!(count_defaults(&files).await, expected, "{files:?}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_pap_amber_from_another_file_stays_in_either_order() {
        let unmarked = indicator(1, json!({}));
        assert_eq!(defaults_after(&[report(&[TLP_GREEN]), unmarked.clone()]).await, [Some(Pap::Green); 2]);

        let marked_copy = indicator(2, json!({ "object_marking_refs": [TLP_GREEN, PAP_AMBER] }));
        for stating in [report(&[TLP_GREEN, PAP_AMBER]), marked_copy] {
            assert_eq!(defaults_after(&[stating.clone(), unmarked.clone()]).await, [None; 2], "{}", stating.1);
            assert_eq!(defaults_after(&[unmarked.clone(), stating.clone()]).await, [None; 2], "{}", stating.1);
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
