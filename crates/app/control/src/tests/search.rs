//! Search over a whole node: spellings, networks, and large objects.

use std::path::PathBuf;

use cresset_api::caller::Caller;
use cresset_hub::publish::request::PublishQuery;
use serde_json::json;

use crate::ControlServices;
use crate::fixture::TestNode;
use crate::search::{ValueSearchRequest, ValueSearchResults};

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

async fn publish(hub: &ControlServices, uuid: &str, timestamp: &str, values: &[String]) {
    let attribute = |value: &String| json!({ "type": "ip-dst", "category": "Network activity", "value": value });
    let attributes: Vec<_> = values.iter().map(attribute).collect();
    let event = json!({ "Event": {
        "uuid": uuid, "info": "Beacons", "timestamp": timestamp, "Tag": [{ "name": "tlp:green" }], "Attribute": attributes,
    } });
    let caller = Caller { uid: Some(1_001) };
    hub.publishing.publish(caller, event.to_string().into_bytes(), PublishQuery::default()).await.unwrap();
}

fn search(hub: &ControlServices, values: &[&str]) -> ValueSearchResults {
    let values = values.iter().map(|value| (*value).to_owned()).collect();
    hub.search.search(ValueSearchRequest { values, limit: None }).unwrap()
}

fn counts(answer: &ValueSearchResults) -> Vec<usize> {
    answer.values.iter().map(|value| value.objects.len()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_found_in_any_spelling_and_by_its_network() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, EVENT, "1", &["203.0.114.7".into(), "203.0.114.8".into()]).await;
    let answer = search(hub, &["203[.]0.114[.]7", "203.0.114.0/24", "203.0.114.9", "203.0.0.0/17"]);
    assert_eq!(counts(&answer), [1, 1, 0, 1]);
    let found = &answer.values[0].objects[0];
    assert_eq!(
        (found.summary.uuid.as_str(), found.title.as_str(), found.summary.country.as_str()),
        (EVENT, "Beacons", "AT")
    );
    assert_eq!((found.units.len(), found.units[0].value.as_str()), (1, "203.0.114.7"));
    assert_eq!(found.anchoring.level.name(), "signed");
    assert_eq!(answer.values[1].objects[0].units.len(), 2);

    // A value that was removed from the newest version is no longer found.
    publish(hub, EVENT, "2", &["203.0.114.8".into()]).await;
    assert_eq!(counts(&search(hub, &["203.0.114.7", "203.0.114.8"])), [0, 1]);
    for wrong in [vec![" ".to_owned()], vec!["x".to_owned(); 1_001]] {
        assert!(hub.search.search(ValueSearchRequest { values: wrong, limit: None }).is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_value_of_a_large_object_is_found() {
    let alone = TestNode::start(|_| ()).await;
    let values: Vec<String> = (0..5_000).map(|n| format!("203.1.{}.{}", n / 250, n % 250 + 1)).collect();
    publish(&alone.control, EVENT, "1", &values).await;
    assert_eq!(counts(&search(&alone.control, &[&values[4_999], &values[0], "203.1.99.1"])), [1, 1, 0]);
}

/// After `erase/` is lost, the objects that are still readable are still found.
#[tokio::test(flavor = "multi_thread")]
async fn objects_that_cannot_be_opened_do_not_stop_a_search() {
    let mut keys = PathBuf::new();
    let alone = TestNode::start(|config| keys = config.data_keys_dir()).await;
    publish(&alone.control, EVENT, "1", &["203.0.114.7".into()]).await;
    assert_eq!(counts(&search(&alone.control, &["203.0.114.7"])), [1]);
    let segments = std::fs::read_dir(&keys).unwrap().map(|entry| entry.unwrap().path());
    segments.filter(|path| path.file_name().unwrap() != "kek").for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(counts(&search(&alone.control, &["203.0.114.7"])), [0]);
}
