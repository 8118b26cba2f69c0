//! `given` means that the server has stored all of it.

use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::{Account, Organisation};
use cresset_hub::access::OutputTarget;
use cresset_misp::connector::{self, SyncState};

use super::*;

fn with_attribute(attribute: &str) -> Value {
    let mut event = event(1, "tlp:green");
    let attribute = json!({ "uuid": attribute, "timestamp": "1790000000", "type": "domain", "value": "a.example.org" });
    event["Event"]["Attribute"] = json!([attribute]);
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_labels_are_reported_and_given_again_on_command() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().role = Role::WithoutTagEditor;
    assert!(
        bench
            .connector
            .test_connection()
            .await
            .warnings
            .iter()
            .any(|warning| warning.contains("lacks perm_tag_editor"))
    );
    bench.publish(&with_attribute(&uuid(0x50))).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "incomplete".to_owned())].into());
    let status = bench.connector.load_status().unwrap();
    assert!(status.events[0].detail.contains("dropped the tag `tlp:green`"), "{:?}", status.events);
    assert!(bench.connector.sync_without_retries(SyncDirection::Push).await.events.is_empty());

    bench.content().role = Role::Sync;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    assert!(bench.content().events[&uuid(1)].contains("tlp:green"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_the_server_accepts_and_ignores_is_not_given() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&event(1, "tlp:green")).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    bench.content().keeps_all = true;
    let mut next = with_attribute(&uuid(0x50));
    next["Event"]["timestamp"] = json!("1790000009");
    bench.publish(&next).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "incomplete".to_owned())].into());
    assert!(bench.connector.load_status().unwrap().events[0].detail.contains("did not store 2 element"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_with_uuids_that_misp_rejects_is_given_and_does_not_come_back_as_a_new_one() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let version_8 = |text: &str| text.replace("-4a3d-9f5e-0000000010", "-8a3d-9f5e-0000000010");
    let mut event: Value = serde_json::from_str(&version_8(&with_attribute(&uuid(0x50)).to_string())).unwrap();
    event["Event"]["protected"] = json!(true);
    bench.publish(&event).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(version_8(&uuid(1)), "given".to_owned())].into());
    let (mapped, held) = bench.content().events.clone().pop_first().unwrap();
    assert!(held.contains("a.example.org"), "{held}");
    bench.content().list.push((mapped.clone(), 1_790_000_000, AT_HOME));
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty());

    (event["Event"]["timestamp"], event["Event"]["Attribute"]) = (json!("1790000009"), json!([]));
    bench.publish(&event).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(version_8(&uuid(1)), "given".to_owned())].into());
    assert!(!bench.content().events[&mapped].contains("a.example.org"));
}

/// The first release noted `given` whenever the server answered 200.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_given_without_reading_back_is_checked_once() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&with_attribute(&uuid(0x50))).await;
    let event = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    let accounts = Arc::new(Accounts::open(bench.folder.path()).unwrap());
    let GatewayContext { access, storage, .. } =
        GatewayContext::new(&bench.alone.node.services, accounts, Default::default());
    let organisation = Organisation { uuid: event, name: "AT".into(), sector: None, public_body: true };
    let request = Arc::new(());
    let reader = access.reader(
        Account::for_connector("national", organisation).principal(),
        OutputTarget::INTERACTIVE,
        Arc::downgrade(&request),
    );
    let view = reader.get(&event).unwrap().unwrap().grant().digest();
    let marks = Some(connector::SyncProgress { was_pushed: true, view, ..connector::SyncProgress::default() });
    let given =
        connector::SyncEntry { marks, ..connector::SyncEntry::new(1_790_000_000, connector::SyncOutcome::Pushed, "") };
    let stored = SyncState::open_connector_store(&storage, "national");
    SyncState::open(stored, "national").unwrap().record_outcomes(vec![(event, given)]).unwrap();
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    assert!(bench.content().events[&uuid(1)].contains("a.example.org"));
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_an_object_that_is_taken_back_go_with_it() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut event = event(1, "tlp:green");
    let attributes = with_attribute(&uuid(0x50))["Event"]["Attribute"].take();
    event["Event"]["Object"] =
        json!([{ "uuid": uuid(0x51), "timestamp": "1790000000", "name": "domain-ip", "Attribute": attributes }]);
    for (time, tag, is_there) in [("1790000000", "tlp:green", true), ("1790000009", "tlp:red", false)] {
        event["Event"]["timestamp"] = json!(time);
        event["Event"]["Object"][0]["Tag"] = json!([{ "name": tag }]);
        bench.publish(&event).await;
        assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
        assert_eq!(bench.content().events[&uuid(1)].contains("a.example.org"), is_there);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_its_author_removes_goes_and_one_that_was_added_on_the_server_stays() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut event = with_attribute(&uuid(0x50));
    event["Event"]["Attribute"][0]["Tag"] = json!([{ "name": "PAP:RED" }]);
    bench.publish(&event).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await.len(), 1);
    let mut held: Value = serde_json::from_str(&bench.content().events[&uuid(1)]).unwrap();
    held["Event"]["Tag"].as_array_mut().unwrap().push(json!({ "name": "PAP:RED" }));
    bench.content().events.insert(uuid(1), held.to_string());

    (event["Event"]["timestamp"], event["Event"]["Attribute"][0]["Tag"]) = (json!("1790000009"), json!([]));
    bench.publish(&event).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    let held: Value = serde_json::from_str(&bench.content().events[&uuid(1)]).unwrap();
    assert_eq!(
        (&held["Event"]["Attribute"][0]["Tag"], &held["Event"]["Tag"][0]["name"]),
        (&json!([]), &json!("PAP:RED"))
    );
}
