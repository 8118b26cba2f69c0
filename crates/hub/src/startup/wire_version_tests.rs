//! What a hub sends before and after the roster says wire version 3.

use cresset_interop::Formats;
use cresset_protocol::ids::{HeaderDigest, ObjectUuid};
use cresset_protocol::log::leaf::LeafKind;
use serde_json::json;

use super::HubServices;
use super::fixture::{TestHub, replicate};
use crate::publish::request::PublishQuery;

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
async fn a_batch_shrinks_once_the_roster_says_3_and_its_size_ignores_what_is_withheld() {
    let hub = TestHub::start(|_| ()).await;
    let peer = hub.start_peer("EE", Formats::default()).await;
    let same = |_: usize| "canary.example".to_owned();
    hub.set_wire_version(2, &[&peer]);
    let (old, old_bytes) = publish(&hub.services, 2_001, same).await;
    hub.set_wire_version(3, &[&peer]);
    let (new, new_bytes) = publish(&hub.services, 2_002, same).await;
    let (_, varied_bytes) = publish(&hub.services, 2_003, |n| format!("canary-{}.example", n.pow(9))).await;
    assert!(new_bytes * 5 < old_bytes, "{new_bytes} beside {old_bytes}");
    assert_eq!(varied_bytes, new_bytes);

    replicate(&hub.services, &peer);
    for (uuid, is_tree) in [(old, false), (new, true)] {
        let own = hub.services.publisher.open_served_view(&uuid).unwrap().unwrap();
        assert_eq!(own.seed().unwrap().is_tree(), is_tree);
        let received = peer.publisher.open_served_view(&uuid).unwrap().unwrap();
        let text = String::from_utf8(peer.catalog.formats.rebuild(&received).unwrap()).unwrap();
        assert_eq!((text.matches("45.0.0.").count(), text.contains("canary")), (EVENTS, false));
    }
}
