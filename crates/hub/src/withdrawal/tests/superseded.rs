//! A restriction holds without the version that carries it.

use std::time::Duration;

use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::slot::SlotStatement;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use super::{
    GRACE_S, copies, envelopes, event, green, id, is_served, leaves, mirror, publish, replicate, statements, two_hubs,
    withdraw, work,
};
use crate::ingest::receive_envelope;
use crate::log::two_person::OperatorApproval;
use crate::policy::national::{self, NationalPolicyProposal};
use crate::review;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::Class;

const ALL: Option<&str> = Some("EE,LU");

/// Makes a hub refuse everything, or hold it with the annotation `@review("true")`.
pub(super) fn forbid_admission(hub: &HubServices, annotation: &str) {
    let policies = format!(
        r#"@id("closed") {annotation} @words("closed") forbid (principal, action == Action::"admit", resource);"#
    );
    adopt(hub, policies);
}

fn adopt(hub: &HubServices, policies: String) {
    let proposal = NationalPolicyProposal { name: "national".to_owned(), version: None, policies };
    let by = OperatorApproval { uid: 1_001, reason: "a test".to_owned(), at: hub.log.now(), about: String::new() };
    block_in_place(|| national::adopt_bundle(&hub.policy, &proposal, &by)).unwrap();
}

fn without_second_value(version: u64, label: &str) -> Vec<u8> {
    let mut document: Value = serde_json::from_slice(&event(1, version, label, label)).unwrap();
    document["Event"]["Attribute"].as_array_mut().unwrap().pop();
    document.to_string().into_bytes()
}

/// What a restored recipient gets: the log, but no direct delivery.
fn read_log(from: &HubServices, to: &HubServices) {
    mirror(from, to);
    work(to);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stricter_marking_hides_the_earlier_versions_by_the_log_alone() {
    let (hub, peer) = two_hubs().await;
    let tags = ["tlp:red", "tlp:amber", "PAP:RED", r#"cresset:destroy-by="2090-01-01T00:00:00Z""#];
    for (number, tag) in (1..).zip(tags) {
        green(&hub, number, 100).await;
        replicate(&hub.services, &peer);
        green(&hub, number, 200).await;

        let answer = publish(&hub, event(number, 201, "tlp:green", tag), ALL).await;
        assert!(answer.contains("superseded_at"), "{tag}: {answer}");
        read_log(&hub.services, &peer);
        assert!(!is_served(&peer, number), "{tag}");

        replicate(&hub.services, &peer);
        work(&hub.services);
        assert!(is_served(&peer, number) && is_served(&hub.services, number), "{tag}");
        assert_eq!(peer.withdrawals.list_cases_of_object(&id(number)).unwrap(), []);
    }

    assert_eq!(hub.services.withdrawals.list_records().unwrap(), []);
    let acknowledged = statements(&peer).into_iter().filter(|it| matches!(it, SlotStatement::Ack { .. }));
    assert_eq!(acknowledged.count(), tags.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_dropped_from_a_direct_delivery_stays_dropped_and_can_still_be_withdrawn() {
    let (hub, peer) = two_hubs().await;
    publish(&hub, event(1, 100, "tlp:red", "tlp:red"), Some("EE")).await;
    replicate(&hub.services, &peer);
    publish(&hub, event(1, 200, "tlp:red", "tlp:red"), Some("EE")).await;
    read_log(&hub.services, &peer);
    assert!(is_served(&peer, 1));

    publish(&hub, without_second_value(300, "tlp:red"), Some("EE")).await;
    read_log(&hub.services, &peer);
    assert_eq!((is_served(&peer, 1), copies(&peer, 1), leaves(&hub.services, LeafKind::Withdraw)), (false, 1, 0));

    withdraw(&hub.services, 1, Class::PersonalData);
    hub.pass(GRACE_S);
    read_log(&hub.services, &peer);
    assert_eq!(copies(&peer, 1), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_value_does_not_reveal_a_new_red_part() {
    let hub = TestHub::start(|_| ()).await;
    green(&hub, 1, 100).await;

    let mut document: Value = serde_json::from_slice(&without_second_value(200, "tlp:green")).unwrap();
    let red = json!({ "uuid": id(99).hyphenated(), "type": "domain", "value": "red.example", "Tag": [{ "name": "tlp:red" }] });
    document["Event"]["Attribute"].as_array_mut().unwrap().push(red);
    publish(&hub, document.to_string().into_bytes(), Some("LU")).await;
    assert_eq!(leaves(&hub.services, LeafKind::Withdraw), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_edit_leaves_no_gap_unless_it_is_held() {
    let (hub, peer) = two_hubs().await;
    green(&hub, 1, 100).await;
    replicate(&hub.services, &peer);
    publish(&hub, without_second_value(200, "tlp:green"), None).await;
    read_log(&hub.services, &peer);
    assert_eq!((is_served(&peer, 1), leaves(&hub.services, LeafKind::Withdraw)), (true, 0));

    forbid_admission(&peer, r#"@review("true")"#);
    green(&hub, 1, 300).await;
    replicate(&hub.services, &peer);
    assert!(!is_served(&peer, 1));
    let waiting = review::load_cases(&peer.review).unwrap();
    assert_eq!(Vec::from_iter(waiting.iter().map(|(_, case)| case.object().1.0)), [300]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_its_refused_successor_overtook_is_not_served() {
    let (hub, peer) = two_hubs().await;
    green(&hub, 1, 100).await;
    green(&hub, 1, 200).await;
    mirror(&hub.services, &peer);
    let mut arriving = envelopes(&hub.services, &peer);
    let late = arriving.remove(arriving.iter().position(|it| it.leaf.kind == LeafKind::Publish).unwrap());

    forbid_admission(&peer, "");
    arriving.into_iter().for_each(|received| drop(receive_envelope(&peer.ingest, received)));
    adopt(&peer, r#"@id("open") @words("open") forbid (principal, action == Action::"admit", resource) when { principal.country == "LU" };"#.to_owned());
    receive_envelope(&peer.ingest, late).unwrap();
    assert_eq!((is_served(&peer, 1), copies(&peer, 1)), (false, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_to_the_uuid_of_another_hub_hides_nothing() {
    let (hub, peer) = two_hubs().await;
    let rival = hub.start_peer("LU", Default::default()).await;
    green(&hub, 1, 100).await;
    replicate(&hub.services, &peer);

    for (version, label) in [(200, "tlp:green"), (300, "tlp:amber")] {
        let query = serde_json::from_value(json!({ "to": "EE" })).unwrap();
        rival.publisher.publish(None, event(1, version, label, label), query).await.unwrap();
        replicate(&rival, &peer);
        assert!(is_served(&peer, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_only_the_hubs_that_had_the_restricted_value() {
    let hub = TestHub::start(|_| ()).await;
    publish(&hub, event(1, 100, "tlp:green", "tlp:amber"), Some("EE")).await;

    let query = serde_json::from_value(json!({ "to": "EE", "dry_run": true })).unwrap();
    let plan = hub.services.publisher.publish(None, event(1, 200, "tlp:green", "tlp:red"), query).await.unwrap();
    assert_eq!(plan.objects[0].superseded_at, ["EE"]);
    assert_eq!(leaves(&hub.services, LeafKind::Withdraw), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_origin_hides_the_wider_version_and_logs_that_again() {
    let hub = TestHub::start(|_| ()).await;
    green(&hub, 1, 100).await;
    hub.back_up();
    publish(&hub, event(1, 200, "tlp:red", "tlp:red"), ALL).await;

    let hub = hub.restore(|_| ()).await;
    assert_eq!((is_served(&hub.services, 1), leaves(&hub.services, LeafKind::Withdraw)), (false, 0));

    hub.services.log.writer.override_gate();
    let logged = async {
        while leaves(&hub.services, LeafKind::Withdraw) == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), logged).await.unwrap();

    publish(&hub, event(1, 200, "tlp:red", "tlp:red"), ALL).await;
    assert_eq!((is_served(&hub.services, 1), leaves(&hub.services, LeafKind::Withdraw)), (true, 1));
}
