//! What organisations share, what they do not, and what a change costs.

use std::sync::Arc;

use cresset_gateway::HubFeature;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::{Principal, READERS_MAX, ReadLane};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_policy::input::Sector;
use futures::FutureExt;
use serde_json::{Value, json};

use super::{GREEN, TEXT, attribute, event, event_of, mark_benign, uuid};
use crate::FeedsGateway;

/// A hub with the keys of the constituents Grid, Bank and Port.
async fn start() -> (TestGateway, Arc<FeedsGateway>, [String; 3]) {
    let mut hub = TestGateway::start().await;
    let feeds = Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, super::PASS_STEP));
    hub.mount(feeds.clone());
    let keys = ["Grid", "Bank", "Port"].map(|name| hub.account_of(name, AccountKind::Constituent, &[]));
    (hub, feeds, keys)
}

async fn lists(hub: &TestGateway, keys: &[String], query: &str) -> Vec<String> {
    let mut all = Vec::new();
    for key in keys {
        let list = hub.get(key, &format!("{TEXT}{query}")).await;
        assert_eq!(list.header("x-result-count"), list.text().lines().count().to_string());
        all.push(list.text().replace(".example\n", ""));
    }
    all
}

fn principal(hub: &TestGateway, organisation: &str) -> Principal {
    let accounts = hub.context.accounts.snapshot();
    accounts.all().find(|it| it.organisation.name == organisation).unwrap().principal()
}

/// The domains `a.example` to `c.example`, whose UUIDs are their first bytes.
fn domains() -> [Value; 3] {
    b"abc".map(|name| {
        let mut domain = attribute("domain", &format!("{}.example", char::from(name)));
        domain["uuid"] = json!(uuid(name).hyphenated());
        domain
    })
}

fn report(hub: &TestGateway, organisation: &str, name: u8, kind: SightingKind) {
    let sighting =
        Sighting { uuid: uuid(name + 100), event: uuid(1), attribute: uuid(name), seen: hub.context.hub.now(), kind };
    hub.context.sightings.store_reported(&principal(hub, organisation), vec![(sighting, String::new())]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dispute_changes_only_its_organisations_list() {
    let (hub, feeds, keys) = start().await;
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &domains(), GREEN)).await;
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "a.example", GREEN)).await;
    let etag = async |number: usize| hub.get(&keys[number], TEXT).await.header("etag").to_owned();
    let undisputed = etag(0).await;
    report(&hub, "Grid", b'a', SightingKind::FalsePositive);
    report(&hub, "Bank", b'b', SightingKind::Expired);
    assert_eq!(lists(&hub, &keys, "").await, ["bc", "ac", "abc"]);
    assert_eq!(feeds.block_lists.cache.count_views_and_lists(), (1, 1));
    assert_ne!(etag(0).await, undisputed);
    assert_eq!(etag(2).await, undisputed);
    assert_eq!(lists(&hub, &keys, "?limit=2").await, ["bc", "ac", "ab"]);

    // A later report outlasts an expiry, and a removed sighting no longer counts.
    hub.hub.pass(60);
    hub.publish(MISP_MEDIA_TYPE, event(3, hub.context.hub.now().0, "b.example", GREEN)).await;
    assert!(
        hub.context
            .sightings
            .remove_first_removable_sighting(&principal(&hub, "Grid"), &uuid(b'a' + 100), |_| true)
            .unwrap()
    );
    assert_eq!(lists(&hub, &keys, "").await, ["abc"; 3]);
    assert_eq!(lists(&hub, &keys, "?limit=2").await, ["ba"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn organisations_with_different_assets_share_a_list_without_victims() {
    let (hub, feeds, _) = start().await;
    let keys = ["Grid", "Bank", "Port"]
        .map(|name| hub.account_of(name, AccountKind::Constituent, &[TestPermission::NeedToKnow]));
    hub.set_assets("Grid", &["203.0.113.0/28"]);
    hub.set_assets("Bank", &["203.0.113.16/28"]);
    hub.set_assets("Port", &["203.0.113.32/28"]);
    let events = ["203.0.113.1", "203.0.113.17"].map(|address| {
        json!({ "tlp": "GREEN", "classification.type": "brute-force", "source.ip": address, "extra.cresset_tags": ["PAP:GREEN"] })
    });
    let batch = json!({
        "__type": "Batch", "uuid": uuid(2).hyphenated(), "timestamp": 1, "notify": "AT", "events": events,
        "tags": ["cresset:information=\"victim-notification\""],
    });
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", GREEN)).await;
    hub.publish(INTELMQ_MEDIA_TYPE, batch.to_string()).await;
    assert_eq!(lists(&hub, &keys, "").await, ["a"; 3]);
    assert_eq!(feeds.block_lists.cache.count_views_and_lists(), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn organisations_share_a_view_until_policy_tells_them_apart() {
    let (hub, feeds, keys) = start().await;
    let accounts = &hub.context.accounts;
    accounts
        .update_account(&principal(&hub, "Grid").account, |it| it.organisation.sector = Some(Sector::Health))
        .unwrap();
    accounts.update_account(&principal(&hub, "Port").account, |it| it.organisation.public_body = true).unwrap();
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", GREEN)).await;
    assert_eq!(lists(&hub, &keys, "").await, ["a"; 3]);
    assert_eq!(feeds.block_lists.cache.count_views_and_lists(), (1, 1));
    hub.adopt_policy(
        r#"@id("some") @words("only for some")
        forbid (principal, action == Action::"export", resource) when { principal has sector || principal.publicBody };"#,
    );
    assert_eq!(lists(&hub, &keys, "").await, ["", "a", ""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_list_a_new_guard_and_a_new_policy_open_no_object() {
    let (hub, feeds, keys) = start().await;
    let mut attributes = domains();
    attributes[2]["Tag"] = json!([{ "name": "tlp:green" }]);
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &attributes, &["tlp:clear", "PAP:GREEN"])).await;
    report(&hub, "Grid", b'a', SightingKind::Seen);
    hub.context.access.store_missing_extracts(&feeds.extractors()).unwrap();
    let opened = || hub.hub.services.catalog.counters().objects_opened;
    let before = opened();
    assert_eq!(lists(&hub, &keys, "").await, ["abc"; 3]);
    mark_benign(&hub, "b.example");
    assert_eq!(lists(&hub, &keys, "").await, ["ac"; 3]);
    hub.adopt_policy(
        r#"@id("clear") @except("stricter") @words("only TLP:CLEAR")
        forbid (principal, action == Action::"export", resource) when { resource.tlp == "GREEN" };"#,
    );
    assert_eq!(lists(&hub, &keys, "").await, ["a"; 3]);
    assert_eq!(opened(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_frees_the_values_of_the_last() {
    let (hub, feeds, keys) = start().await;
    let mut tables = Vec::new();
    for (version, name) in [(1, "a"), (3, "b"), (5, "c")] {
        hub.publish(MISP_MEDIA_TYPE, event(1, version, &format!("{name}.example"), GREEN)).await;
        assert_eq!(lists(&hub, &keys, "").await, [name; 3]);
        feeds.block_lists.refresh_and_report_status().unwrap();
        tables.push(Arc::downgrade(&feeds.block_lists.own_view.lock().parts[&uuid(1)].table));
    }
    assert_eq!(Vec::from_iter(tables.iter().map(|table| table.strong_count() > 0)), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_lookups_do_not_wait_for_each_others_permits() {
    let (hub, _, keys) = start().await;
    let take_all =
        |lane| [(); READERS_MAX].map(|()| hub.context.access.acquire_permit(lane).now_or_never().unwrap().unwrap());
    let bulk = take_all(ReadLane::Bulk);
    let _lookups = take_all(ReadLane::Lookup);
    drop(bulk);
    assert_eq!(lists(&hub, &keys, "").await, [""; 3]);
}
