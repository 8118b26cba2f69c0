//! What a hub sends, and what it does under a roster that states an older wire version.

use cresset_protocol::ids::{HeaderDigest, ObjectUuid};
use cresset_protocol::log::leaf::LeafKind;
use serde_json::json;

use super::HubServices;
use super::fixture::replicate;
use crate::catalog::CurrentVersion;
use crate::publish::request::PublishQuery;
use crate::publish::waiting::release_due;
use crate::withdrawal::Class;
use crate::withdrawal::tests::{self as withdrawals, event, id, two_hubs};

const EVENTS: usize = 100;

/// Publishes an IntelMQ batch whose `destination.fqdn` is withheld. Returns its UUID and the size of its envelope.
async fn publish(hub: &HubServices, port: u16, withheld: impl Fn(usize) -> String) -> (ObjectUuid, usize) {
    let event = |number: usize| {
        let event = json!({
            "feed.name": "Sensors", "classification.type": "brute-force", "classification.taxonomy": "intrusion-attempts",
            "source.ip": format!("45.0.0.{number}"), "source.port": port, "time.source": "2026-01-02T08:16:00+00:00",
            "destination.fqdn": withheld(number), "tlp": "GREEN",
        });
        event.to_string() + "\n"
    };
    let file: String = (0..EVENTS).map(event).collect();
    let query = PublishQuery { format: Some("intelmq".to_owned()), hold_s: Some(0), ..PublishQuery::default() };
    let published = hub.publisher.publish_file(Some(1_001), file.as_str().into(), query).await.unwrap();
    let entries = hub.log.store.logs.entries(&hub.log.id, 0..u64::MAX).unwrap();
    let leaf = entries.iter().rfind(|entry| entry.leaf.kind == LeafKind::Publish).unwrap().leaf;
    let envelope = hub.log.store.envelopes.envelope(&HeaderDigest(leaf.binding.0)).unwrap().unwrap();
    (ObjectUuid::parse_hyphenated(&published.objects[0].uuid).unwrap(), envelope.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_compressed_and_its_size_ignores_what_is_withheld() {
    let (hub, peer) = two_hubs().await;
    let (uuid, bytes) = publish(&hub.services, 2_002, |_| "canary.example".to_owned()).await;
    let (_, varied_bytes) = publish(&hub.services, 2_003, |n| format!("canary-{}.example", n.pow(9))).await;
    assert_eq!(varied_bytes, bytes);

    replicate(&hub.services, &peer);
    let own = hub.services.publisher.open_served_view(&uuid).unwrap().unwrap();
    assert!(own.seed().unwrap().is_tree());
    let received = peer.publisher.open_served_view(&uuid).unwrap().unwrap();
    let text = String::from_utf8(peer.catalog.formats.rebuild(&received).unwrap()).unwrap();
    assert_eq!((text.matches("45.0.0.").count(), text.contains("canary")), (EVENTS, false));
    assert!(bytes * 2 < text.len(), "{bytes} beside {}", text.len());
}

/// Publishes a TLP:GREEN event after `hold_s` seconds. An error is returned as its text.
async fn publish_event(hub: &HubServices, number: u8, hold_s: u64) -> Result<(), String> {
    let query = serde_json::from_value(json!({ "hold_s": hold_s })).unwrap();
    let published = hub.publisher.publish(Some(1_001), event(number, 100, "tlp:green", "tlp:green"), query).await;
    published.map(drop).map_err(|error| error.to_string())
}

fn list_served(hub: &HubServices) -> Vec<u8> {
    (1..=4)
        .filter(|number| matches!(hub.catalog.current_version(&id(*number)).unwrap(), CurrentVersion::Live(_)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn under_an_old_wire_version_a_hub_serves_and_withdraws_and_new_releases_wait() {
    let (hub, peer) = two_hubs().await;
    publish_event(&hub.services, 1, 0).await.unwrap();
    publish_event(&hub.services, 2, 0).await.unwrap();
    publish_event(&hub.services, 3, 60).await.unwrap();
    hub.set_wire_version(2, &[&peer]);
    let hub = hub.restart().await;
    let owner = &hub.services;

    // What is logged still goes out.
    assert!(owner.log.may_deliver());
    withdrawals::replicate(owner, &peer);
    assert_eq!((list_served(owner), list_served(&peer)), (vec![1, 2], vec![1, 2]));

    let refusal = publish_event(owner, 4, 0).await.unwrap_err();
    assert!(refusal.contains("roster next --wire-version 3"), "{refusal}");
    hub.pass(60);
    cresset_tasks::block_in_place(|| release_due(&owner.publisher)).unwrap();
    withdrawals::withdraw(owner, 1, Class::Error);
    withdrawals::replicate(owner, &peer);
    assert_eq!((list_served(owner), list_served(&peer)), (vec![2], vec![2]));

    // The held publish has waited.
    hub.set_wire_version(3, &[&peer]);
    cresset_tasks::block_in_place(|| release_due(&owner.publisher)).unwrap();
    publish_event(owner, 4, 0).await.unwrap();
    withdrawals::replicate(owner, &peer);
    assert_eq!(list_served(&peer), [2, 3, 4]);
}
