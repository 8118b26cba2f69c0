//! AT publishes versions of one event, and EE receives them.

use std::net::SocketAddr;
use std::time::Duration;

use cresset_interop::Formats;
use cresset_network::{RequestRejection, ViewHandler, ViewRequest};
use cresset_protocol::ids::{HeaderDigest, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::patch::PatchTarget;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use super::{AttemptError, GRACE_S, LONG_PAUSE_S_MAX, build_failure_with_backoff, is_retry_due};
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::Class;
use crate::withdrawal::tests::{id, replicate, withdraw};

/// Far below a whole view of the event.
const PATCH_BYTES: u64 = 3_000;

struct Pair {
    at: TestHub,
    ee: HubServices,
}

impl Pair {
    /// Unless AT listens, EE gets envelopes only from [`replicate`], as from a relay while the origin is away.
    async fn start(listen: Vec<SocketAddr>) -> Self {
        let at = TestHub::start(|config| config.network.listen = listen).await;
        let ee = at.start_peer("EE", Formats::default()).await;
        Self { at, ee }
    }

    /// Publishes an event that gains a first attribute with each version. `last` labels its last attribute.
    /// Returns EE's envelope, and whether that is a patch.
    async fn publish_with(&self, version: u64, last: &str, mut query: Value) -> (HeaderDigest, bool) {
        let attribute = |n: u64| {
            json!({ "uuid": format!("7d0c1b52-3f0e-4b8b-9d50-{n:012}"), "type": "domain", "category": "Network activity",
                "to_ids": true, "value": format!("host-{n}.evil.example") })
        };
        let mut attributes: Vec<Value> = (0..150 + version).rev().map(attribute).collect();
        attributes.last_mut().unwrap()["Tag"] = json!([{ "name": last }]);
        let event = json!({ "Event": { "uuid": id(1).hyphenated(), "info": "Beacons", "timestamp": (10 * version).to_string(),
            "distribution": "3", "published": true, "Tag": [{ "name": "tlp:green" }], "Attribute": attributes } });
        query["hold_s"] = json!(0);
        let origin = &self.at.services;
        let query = serde_json::from_value(query).unwrap();
        origin.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
        until_served(origin, version).await;
        let views = origin.catalog.load_views_of_copy(&served(origin).unwrap()).unwrap();
        let digest = views.iter().find(|view| view.hubs.contains(&self.ee.log.me)).unwrap().envelope.unwrap();
        (digest, origin.log.store.envelopes.status(&digest).unwrap().unwrap().len < PATCH_BYTES)
    }

    async fn is_patch(&self, version: u64, last: &str) -> bool {
        self.publish_with(version, last, json!({})).await.1
    }

    fn relay(&self) {
        block_in_place(|| replicate(&self.at.services, &self.ee));
    }

    /// EE has version 1, never gets version 2, and gets version 3 as a patch.
    async fn with_gap(last: &str) -> Self {
        let pair = Self::start(Vec::new()).await;
        let named = json!({ "to": "EE" });
        pair.publish_with(1, "tlp:green", named.clone()).await;
        let (missed, _) = pair.publish_with(2, last, named.clone()).await;
        pair.ee.log.store.envelopes.erase_envelopes(&[missed]).unwrap();
        assert!(pair.publish_with(3, last, named).await.1);
        pair.relay();
        until(|| pair.stalled() == 1).await;
        pair
    }

    fn stalled(&self) -> usize {
        self.ee.ingest.stalled_patches(9).unwrap().len()
    }
}

fn served(hub: &HubServices) -> Option<ObjectRecord> {
    hub.catalog.current_version(&id(1)).unwrap().live()
}

async fn until(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

async fn until_served(hub: &HubServices, version: u64) {
    until(|| served(hub).is_some_and(|record| record.object.version.0 == 10 * version)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_is_a_patch_only_while_its_chain_is_unbroken() {
    let pair = Pair::start(Vec::new()).await;
    assert!(!pair.is_patch(1, "tlp:green").await && pair.is_patch(2, "tlp:green").await);
    assert!(pair.is_patch(3, "tlp:green").await && pair.is_patch(4, "tlp:green").await);
    pair.relay();
    until_served(&pair.ee, 4).await;

    assert!(!pair.publish_with(5, "tlp:green", json!({ "lane": "urgent" })).await.1, "urgent");
    assert!(!pair.is_patch(6, "PAP:RED").await, "stricter");
    assert!(pair.is_patch(7, "PAP:RED").await);
    pair.at.pass(6 * 86_400);
    assert!(!pair.is_patch(8, "PAP:RED").await, "relays will drop the first view");
    withdraw(&pair.at.services, 1, Class::Error);
    assert!(!pair.is_patch(9, "PAP:RED").await, "withdrawn");
    assert!(!pair.publish_with(10, "PAP:RED", json!({ "to": "EE", "only": true })).await.1, "another audience");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_erased_the_base_fetches_its_redacted_view_and_continues_the_chain() {
    let address = SocketAddr::from(([127, 0, 0, 1], cresset_test_support::ports::reserve_free_port().unwrap()));
    let pair = Pair::start(vec![address]).await;
    assert!(!pair.is_patch(1, "tlp:red").await);
    until_served(&pair.ee, 1).await;
    pair.ee.log.store.objects.erase_object(&served(&pair.ee).unwrap().object).unwrap();
    assert!(pair.is_patch(2, "tlp:red").await && pair.is_patch(3, "tlp:red").await);
    until_served(&pair.ee, 3).await;
    let payload = pair.ee.catalog.load_payload_if_readable(&served(&pair.ee).unwrap().object).unwrap().unwrap();
    let text = String::from_utf8_lossy(&payload);
    assert!(text.contains("host-152.") && !text.contains("host-0."));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_base_and_origin_the_earlier_version_is_hidden_until_a_whole_view_comes() {
    let pair = Pair::with_gap("tlp:green").await;
    assert!(served(&pair.ee).is_some());
    pair.at.pass(GRACE_S);
    until(|| served(&pair.ee).is_none()).await;
    pair.publish_with(4, "tlp:green", json!({ "lane": "urgent" })).await;
    pair.relay();
    until_served(&pair.ee, 4).await;
    until(|| {
        pair.at.pass(1);
        pair.stalled() == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_patch_without_its_base_hides_the_earlier_version_at_once() {
    let pair = Pair::with_gap("PAP:RED").await;
    assert_eq!(pair.ee.log.store.catalog.object_records(&id(1)).unwrap().len(), 1);
    assert!(served(&pair.ee).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_does_not_serve_a_hidden_version_again() {
    // After a stricter version, the earlier envelope would not be opened again at all.
    let pair = Pair::with_gap("tlp:green").await;
    pair.at.pass(GRACE_S);
    until(|| served(&pair.ee).is_none()).await;

    let store = &pair.ee.log.store;
    let copy = || store.catalog.object_records(&id(1)).unwrap().remove(0);
    let hidden = copy();
    // A repair queues the leaf of a lost copy like this.
    let entry = InboxEntry::new(InboxWaitReason::Envelope);
    store.queues.put_inbox(&[(hidden.object.log, hidden.object.index, entry)]).unwrap();
    pair.relay();
    until(|| copy().data_key != hidden.data_key).await;
    assert!(served(&pair.ee).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_view_goes_only_to_a_recipient_or_the_origin_and_not_after_a_withdrawal() {
    let pair = Pair::start(Vec::new()).await;
    for version in [1, 2] {
        pair.publish_with(version, "tlp:red", json!({})).await;
    }
    pair.relay();
    until_served(&pair.ee, 2).await;
    let at = &pair.at.services;
    let ee = &pair.ee;
    let lu = at.log.membership.snapshot().roster.find("LU").unwrap().id;
    let request_for = |holder: &HubServices| {
        let payload = holder.catalog.load_payload_if_readable(&served(holder).unwrap().object).unwrap().unwrap();
        ViewRequest { log: at.log.id, index: served(ee).unwrap().object.index, target: PatchTarget::of(&payload) }
    };
    let refused = Some(RequestRejection::NotAllowed);
    let request = request_for(ee);
    assert_eq!(at.publisher.whole_view(ee.log.me, &request).err(), None);
    assert_eq!(at.publisher.whole_view(ee.log.me, &request_for(at)).err(), refused, "the unredacted copy");
    assert_eq!(ee.publisher.whole_view(at.log.me, &request).err(), None);
    assert_eq!(ee.publisher.whole_view(lu, &request).err(), refused, "only the origin releases");

    pair.publish_with(3, "tlp:green", json!({ "to": "EE", "only": true })).await;
    pair.relay();
    let named = request_for(ee);
    assert_eq!(at.publisher.whole_view(ee.log.me, &named).err(), None);
    assert_eq!(at.publisher.whole_view(lu, &named).err(), refused, "not a recipient");

    withdraw(at, 1, Class::Error);
    pair.relay();
    assert_eq!(at.publisher.whole_view(ee.log.me, &request).err(), refused);
    assert_eq!(ee.publisher.whole_view(at.log.me, &request).err(), refused);
}

#[test]
fn a_patch_that_failed_during_a_clock_jump_is_due_once_the_clock_is_corrected() {
    let right = UnixSeconds(1_780_000_000);
    let ahead = UnixSeconds(right.0 + 40 * SECONDS_PER_DAY);
    let failure = build_failure_with_backoff(&AttemptError::Refused, LONG_PAUSE_S_MAX, ahead);

    assert!(!is_retry_due(&failure, ahead));
    assert!(is_retry_due(&failure, failure.next_try));
    assert!(is_retry_due(&failure, right));
}
