//! What a change of policy does to stored objects.

use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{Outcome, PublishedObject};
use cresset_policy::PolicySourceText;

use super::*;
use crate::ControlServices;
use crate::fixture::TestNode;

const ALICE: Caller = Caller { uid: Some(1_001) };
const NEAR: &str = "[[limit]]\nid = 'near'\nat_least = 'amber'\nonly_to = ['LU']\n";
const NEIGHBOURS: &str = "[[share]]\nid = 'neighbours'\nup_to = 'amber'\nto = ['LU', 'EE']\n";

fn compile(table: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("sharing.toml"), table).unwrap();
    PolicySourceText::read(directory.path()).unwrap().text().to_owned()
}

async fn publish(hub: &ControlServices, number: u8, tlp: &str, to: Option<&str>) -> PublishedObject {
    let event = serde_json::json!({"Event": {
        "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d{number:02}"), "info": "Beacon", "timestamp": "1790000000",
        "distribution": "3", "Tag": [{"name": tlp}],
        "Attribute": [{"type": "domain", "category": "Network activity", "value": format!("beacon{number}.example")}],
    }});
    let query = PublishQuery { to: to.map(str::to_owned), ..PublishQuery::default() };
    hub.publishing.publish(ALICE, event.to_string().into(), query).await.unwrap().objects.remove(0)
}

async fn adopt(hub: &ControlServices, table: &str) -> String {
    let request =
        AdoptPolicyRequest { name: "law".into(), version: None, policies: compile(table), reason: "law".into() };
    hub.policies.adopt_policy(ALICE, request).await.unwrap().effects.render()
}

fn preview(hub: &ControlServices, table: &str) -> String {
    hub.policies.preview_policy(&PreviewRequest { policies: compile(table), from: None }).unwrap().effects.render()
}

fn list_causes(hub: &ControlServices) -> Vec<String> {
    let waiting = hub.policies.publisher.review().list_waiting().unwrap();
    waiting.iter().flat_map(|(_, waiting)| waiting.cause_names()).collect()
}

/// Approves the only entry, and returns the countries that the resulting release reaches.
fn approve(hub: &ControlServices) -> Vec<String> {
    let publisher = &hub.policies.publisher;
    let (number, _) = publisher.review().list_waiting().unwrap().remove(0);
    let object =
        cresset_tasks::block_in_place(|| publisher.approve_waiting(1_001, &[number])).unwrap().objects.remove(0);
    assert_eq!(object.outcome, Outcome::Shared, "{object:?}");
    object.hubs.into_iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_waits_and_leaves_the_object_with_the_hubs_that_may_have_it() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, 1, "tlp:amber", Some("LU,EE")).await;
    publish(hub, 2, "tlp:amber", Some("LU")).await;
    publish(hub, 3, "tlp:green", None).await;

    assert_eq!(preview(hub, NEAR), "recall:near  1 object went to EE\n");
    assert!(list_causes(hub).is_empty());
    assert_eq!(adopt(hub, NEAR).await, "recall:near  1 object went to EE\n");
    assert_eq!(list_causes(hub), ["recall:near"]);

    assert_eq!(approve(hub), ["LU"]);
    assert!(list_causes(hub).is_empty());
    assert_eq!(preview(hub, NEAR), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_needs_no_second_person_and_leaves_the_other_holders_their_version() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let published = publish(hub, 1, "tlp:amber", Some("LU,EE")).await;

    let table = [NEAR, "second_person = true\n"].concat();
    assert_eq!(adopt(hub, &table).await, "recall:near  1 object went to EE\n");
    assert!(approve(hub).is_empty(), "no new version leaves");
    assert!(list_causes(hub).is_empty());
    assert_eq!(preview(hub, &table), "");

    let uuid = ObjectUuid::parse_hyphenated(&published.uuid).unwrap();
    let current = hub.objects.catalog.current_version(&uuid).unwrap().live().unwrap();
    assert_eq!(current.object.version.0, published.version);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_waits_within_the_limits_until_the_policy_changes_again() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    assert_eq!(publish(hub, 1, "tlp:amber", None).await.outcome, Outcome::Kept);
    publish(hub, 2, "tlp:red", None).await;

    assert_eq!(adopt(hub, NEIGHBOURS).await, "share:neighbours  1 kept object could go to EE, LU\n");
    hub.policies.roll_back_policy(ALICE, RollbackRequest { reason: "a mistake".into() }).await.unwrap();
    assert!(list_causes(hub).is_empty());

    assert_eq!(adopt(hub, &[NEIGHBOURS, NEAR].concat()).await, "share:neighbours  1 kept object could go to LU\n");
    assert_eq!(approve(hub), ["LU"]);
    assert_eq!(preview(hub, &[NEIGHBOURS, NEAR].concat()), "");
}
