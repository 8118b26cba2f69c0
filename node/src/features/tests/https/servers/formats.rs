//! Other formats as events for servers that pull or read the feed.

use cresset_gateway::config::EventFormat;
use cresset_interop::Formats;

use super::*;

const BUNDLE: &str = include_str!("../../../../../../testnet/samples/stix-bundle.json");
const ADVISORY: &str = include_str!("../../../../../../testnet/samples/advisory.json");
const EVENTS: &str = include_str!("../../../../../../testnet/samples/intelmq.ndjson");

impl Bench {
    fn serve_formats(&mut self, formats: &[EventFormat]) {
        let config = GatewayConfig { misp_formats: formats.into(), ..GatewayConfig::default() };
        self.router = self.features(&config).build_router(None);
    }

    /// Returns the UUID of the document's first object.
    async fn publish_as(&self, format: EventFormat, text: &str) -> String {
        let media_type = Formats::default().named(format.name()).map(|format| format.media_type().to_owned());
        let query = PublishQuery { media_type, ..PublishQuery::default() };
        let mut answer = self.alone.node.control.publishing.publish(OPERATOR, text.into(), query).await.unwrap();
        answer.objects.remove(0).uuid
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_chosen_format_arrives_and_is_emptied_when_it_is_withdrawn() {
    for (format, text, expected) in [
        (EventFormat::Stix, BUNDLE, "198.51.100.73"),
        (EventFormat::Csaf, ADVISORY, "## remediation"),
        (EventFormat::Intelmq, EVENTS, "panel.badhost.example"),
    ] {
        let mut bench = Bench::open().await;
        let mut peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Constituent, reads_feed));
        let object = bench.publish_as(format, text).await;
        for (formats, is_served) in [(vec![], false), (vec![EventFormat::Yara], false), (vec![format], true)] {
            bench.serve_formats(&formats);
            for peer in &mut peers {
                let held = peer.sync(&bench).await.to_string();
                assert!(held.contains(expected) == is_served && !held.contains("red-canary"), "{format:?}: {held}");
            }
        }
        // A withdrawal reaches the servers even if the format has been disabled since.
        bench.serve_formats(&[]);
        bench.withdraw(&object);
        for peer in &mut peers {
            let held = peer.sync(&bench).await;
            assert!(held["info"] == "deleted" && !held.to_string().contains(expected), "{format:?}: {held}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_event_keeps_its_markings_follows_its_source_and_does_not_come_back() {
    let mut bench = Bench::open().await;
    bench.serve_formats(&[EventFormat::Stix]);
    let mut peer = Peer::new(&bench, AccountKind::Organisation, false);
    bench.publish_as(EventFormat::Stix, BUNDLE).await;
    let held = peer.sync(&bench).await;
    assert!(held["distribution"] == "1" && tags_of(&held).contains(&"tlp:green"), "{held}");

    bench.publish_as(EventFormat::Stix, &BUNDLE.replace("198.51.100.73", "198.51.100.99")).await;
    let mut held = peer.sync(&bench).await;
    assert!(held.to_string().contains("198.51.100.99") && !held.to_string().contains("198.51.100.73"), "{held}");
    // The UUID of a tombstone would confirm a guess of the earlier value.
    let fresh = Peer::new(&bench, AccountKind::Constituent, false).sync(&bench).await;
    assert!(fresh["Attribute"].as_array().unwrap().iter().all(|attribute| attribute["deleted"] == false));

    (held["Tag"], held["distribution"]) = (json!([{ "name": "tlp:clear" }]), json!("3"));
    let key = bench.partner();
    let body = json!({ "Event": held });
    assert_eq!(bench.pushed(&key, "/events/filterEventIdsForPush", json!([body])).await, json!([]));
    // The second hub has never seen the bundle.
    for hub in [&bench, &Bench::open().await] {
        let (status, answer) = hub.push(&hub.partner(), "/events/add/metadata:1", body.clone()).await;
        assert!(status == StatusCode::FORBIDDEN && answer.to_string().contains("another format"), "{answer}");
    }
}
