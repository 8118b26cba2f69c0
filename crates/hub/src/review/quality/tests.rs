//! Warning lists and quality requirements, on single objects and in a whole node.

use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use serde_json::{Value, json};

use super::QualityRequirements;
use crate::publish::request::PublishQuery;
use crate::startup::fixture::TestHub;

const ALICE: Option<u32> = Some(1_001);

fn event(fields: Value) -> Vec<u8> {
    let mut event = json!({
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "timestamp": "1", "info": "Beacons", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [{
            "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "type": "ip-dst", "category": "Network activity", "value": "8.8.8.8",
        }],
    });
    event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "Event": event }).to_string().into_bytes()
}

/// What an object lacks under these settings.
fn lacks(settings: &str, fields: Value) -> Vec<String> {
    let demands: QualityRequirements = toml::from_str(settings).unwrap();
    let object = MispFormat.parse(&event(fields)).unwrap();
    demands.find_unmet_requirements(MispFormat.schema(), &object).into_iter().map(|lack| lack.what).collect()
}

#[test]
fn each_demand_is_met_in_its_own_way() {
    let warn = "gate = \"warn\"\n";
    let seen = "`first_seen` and `last_seen` of 1 indicators";
    assert_eq!(
        lacks(warn, json!({ "info": " " })),
        ["a title", "a statement of confidence", seen, "a label of `rsit`"]
    );
    assert!(lacks("", json!({ "info": " " })).is_empty(), "nobody looks unless the operator wants it");

    let dated = |key: &str| json!({ "type": "ip-dst", "value": "8.8.8.8", "first_seen": "2026-09-01T00:00:00Z", key: "2026-09-02T00:00:00Z" });
    let tags = json!([{ "name": "RSIT:malicious-code=\"c2-server\"" }, { "name": "misp:confidence-level=\"usually-confident\"" }]);
    let complete = json!({ "Tag": tags, "Attribute": [dated("last_seen")] });
    assert!(lacks(warn, complete).is_empty());
    assert_eq!(lacks(warn, json!({ "Tag": tags, "Attribute": [dated("comment")] })), [seen]);
    // Contextual attributes need no dates, and neither do attributes in a dated object.
    let mut object = dated("last_seen");
    object["Attribute"] = json!([{ "type": "ip-dst", "value": "8.8.8.8" }]);
    assert!(lacks(warn, json!({ "Tag": tags, "Attribute": [], "Object": [object] })).is_empty());
    let context = json!([{ "type": "ip-dst", "value": "8.8.8.8", "to_ids": false }]);
    assert!(lacks(warn, json!({ "Tag": tags, "Attribute": context })).is_empty());
    // Only top-level fields determine whether an attribute is an indicator.
    let mut indicator =
        json!({ "type": "ip-dst", "x": { "to_ids": false, "deleted": true }, "value": "8.8.8.8", "to_ids": true });
    assert_eq!(lacks(warn, json!({ "Tag": tags, "Attribute": [indicator] })), [seen]);
    indicator = json!({ "type": "ip-dst", "x": dated("last_seen"), "value": "8.8.8.8" });
    assert_eq!(lacks(warn, json!({ "Tag": tags, "Attribute": [indicator] })), [seen]);
}

#[test]
fn a_label_may_be_of_one_of_several_taxonomies() {
    let sector = "gate = \"require\"\nneeds = []\nlabels = [\"nis|misp-galaxy:sector\"]\n";
    let with = |label: &str| lacks(sector, json!({ "Tag": [{ "name": label }] }));
    assert!(with("misp-galaxy:sector=\"Energy\"").is_empty() && with("nis:sector=\"energy\"").is_empty());
    assert_eq!(with("misp-galaxy:sectors=\"Energy\""), ["a label of `nis` or `misp-galaxy:sector`"]);
    for (unknown, expected) in [
        ("gate = \"maybe\"", "unknown variant `maybe`"),
        ("needs = [\"luck\"]", "unknown variant `luck`"),
        ("label = []", "unknown field `label`"),
    ] {
        let error = toml::from_str::<QualityRequirements>(unknown).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// A node that has a list with a public resolver on it.
async fn node_with_a_list(settings: &str) -> (TestHub, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let list =
        json!({ "name": "Resolvers", "type": "cidr", "list": ["8.8.8.0/24"], "matching_attributes": ["ip-dst"] });
    std::fs::write(folder.path().join("resolvers.json"), list.to_string()).unwrap();
    let node = TestHub::start(|config| {
        config.publish.warninglists = Some(folder.path().to_owned());
        config.publish.hold_listed = 3_600;
        config.publish.quality = toml::from_str(settings).unwrap();
    });
    (node.await, folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_value_is_told_before_and_can_be_taken_back() {
    let (alone, _folder) = node_with_a_list("").await;
    let hub = &alone.services.publisher;
    let dry = PublishQuery { dry_run: true, ..PublishQuery::default() };
    let planned = hub.publish(ALICE, event(json!({})), dry.clone()).await.unwrap();
    let listed = &planned.objects[0].quality.listed;
    assert_eq!((listed.len(), listed[0].list.as_str(), listed[0].entry.as_str()), (1, "Resolvers", "8.8.8.0/24"));
    // A nested `to_ids: false` does not turn the indicator into context.
    let nested = json!([{ "type": "ip-dst", "category": "Network activity", "x": { "to_ids": false }, "value": "8.8.8.8", "to_ids": true }]);
    let planned = hub.publish(ALICE, event(json!({ "Attribute": nested })), dry.clone()).await.unwrap();
    assert_eq!(planned.objects[0].quality.listed.len(), 1);
    // Values that are not released are not checked.
    let red = event(json!({ "Tag": [{ "name": "tlp:red" }] }));
    assert!(hub.publish(ALICE, red, dry).await.unwrap().objects[0].quality.is_empty());

    let held = hub.publish(ALICE, event(json!({})), PublishQuery::default()).await.unwrap();
    assert!(held.hold.is_some() && !held.objects[0].quality.listed.is_empty());
    let at_once = PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    let other = json!([{ "type": "ip-dst", "category": "Network activity", "value": "203.0.114.7" }]);
    let harmless = hub.publish(ALICE, event(json!({ "Attribute": other })), PublishQuery::default()).await.unwrap();
    assert!(harmless.hold.is_none() && harmless.objects[0].quality.is_empty());
    let sure = hub.publish(ALICE, event(json!({ "timestamp": "2" })), at_once).await.unwrap();
    assert!(sure.hold.is_none() && sure.objects[0].release.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_lacks_something_required_stays_here() {
    let (alone, _folder) = node_with_a_list("gate = \"require\"\nneeds = [\"title\"]").await;
    let hub = &alone.services.publisher;
    let at_once = PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    for query in [at_once.clone(), PublishQuery::default()] {
        let refused = hub.publish(ALICE, event(json!({})), query).await.unwrap_err();
        assert!(refused.message.starts_with("it lacks a label of `rsit`\nhint:"), "{refused}");
    }
    let labelled = json!({ "Tag": [{ "name": "tlp:green" }, { "name": "rsit:malicious-code=\"c2-server\"" }] });
    assert!(hub.publish(ALICE, event(labelled), at_once).await.unwrap().objects[0].refused.is_none());
}
