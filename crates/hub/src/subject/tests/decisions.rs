//! An erasure affects the erased value, whatever versions and copies come before or after it.

use super::*;
use crate::catalog::VERSION_STEP;

fn list(letters: &str) -> String {
    letters.chars().map(|letter| format!("c2-{letter}.example\n")).collect()
}

/// Publishes an edition with one domain for each letter, and returns the letters that are served.
async fn edition(clock: &TestHub, hub: &HubServices, letters: &str) -> String {
    clock.pass(10 * VERSION_STEP);
    let query = PublishQuery { feed: Some("c2".into()), confirm_edition: true, ..query("list") };
    let published = publish_with(hub, &list(letters), query).await.unwrap();

    let document = served(hub, &ObjectUuid::parse_hyphenated(&published.uuid).unwrap());
    letters.chars().filter(|letter| document.contains(&format!("c2-{letter}.example"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_ordinary_editions_drop_may_return_everywhere() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    edition(&hub, owner, "abcgh").await;
    edition(&hub, owner, "abch").await;
    replicate(owner, &peer);

    erase(owner, "c2-a.example");
    edition(&hub, owner, "bc").await;
    // A view is not admitted until earlier withdrawals are applied.
    (0..2).for_each(|_| replicate(owner, &peer));

    assert!(refusal(&peer, "list", &list("ax")).await.contains("was withdrawn"));
    assert_eq!(edition(&hub, &peer, "aghx").await, "ghx");
    let hub = hub.restart().await;
    assert_eq!(edition(&hub, &hub.services, "abcgh").await, "bcgh");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_that_a_direct_correction_leaves_out_is_refused() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let version = |timestamp: u64, letters: &str| {
        let mut document: serde_json::Value = serde_json::from_str(&event(timestamp, "tlp:green", "")).unwrap();
        let attribute = |value| json!({ "type": "domain", "value": value, "to_ids": true });
        document["Event"]["Attribute"] =
            letters.chars().map(|letter| attribute(format!("c2-{letter}.example"))).collect();
        document.to_string()
    };
    let uuid = publish(owner, "misp", &version(1_780_000_000, "abcdh")).await;
    replicate(owner, &peer);

    withdraw(owner, uuid, Class::PersonalData);
    for (timestamp, letters) in [(1_780_000_100, "cdh"), (1_780_000_200, "cd")] {
        publish(owner, "misp", &version(timestamp, letters)).await;
        (0..2).for_each(|_| replicate(owner, &peer));
    }

    assert_eq!(edition(&hub, &peer, "abhx").await, "hx");
    assert_eq!(edition(&hub, owner, "abcdh").await, "cdh");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_missed_an_edition_does_not_take_its_changes_for_the_erasure() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    edition(&hub, owner, "abch").await;
    replicate(owner, &peer);

    edition(&hub, owner, "abc").await;
    erase(owner, "c2-a.example");
    (0..2).for_each(|_| replicate(owner, &peer));

    assert_eq!(edition(&hub, &peer, "hx").await, "hx");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_without_a_correction_does_not_stop_an_equal_feed() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    edition(&hub, owner, "abc").await;
    replicate(owner, &peer);

    let feed = find(owner, "c2-a.example").objects.remove(0).uuid;
    withdraw(owner, ObjectUuid::parse_hyphenated(&feed).unwrap(), Class::PersonalData);
    replicate(owner, &peer);

    assert!(edition(&hub, &peer, "abc").await.ends_with("bc"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_part_does_not_hide_the_whole_version() {
    for is_erased_first in [false, true] {
        let (hub, peer) = two_hubs().await;
        let owner = &hub.services;
        let mut document: Value = serde_json::from_str(&event(1_780_000_000, "tlp:green", "")).unwrap();
        document["Event"]["Attribute"][1]["Tag"] = json!([{ "name": "tlp:amber" }]);
        let uuid = publish(owner, "misp", &document.to_string()).await;
        replicate(owner, &peer);
        assert!(!served(&peer, &uuid).contains("kept-2"));
        if is_erased_first {
            erase(&peer, "kept-1.misp.example");
        }

        let named = PublishQuery { to: Some("LU,EE".into()), ..query("misp") };
        publish_with(owner, &document.to_string(), named).await.unwrap();
        replicate(owner, &peer);
        if !is_erased_first {
            erase(&peer, "kept-1.misp.example");
        }

        until(|| served(&peer, &uuid).contains("kept-2")).await;
        assert!(find(&peer, "kept-1.misp.example").objects.is_empty());
    }
}
