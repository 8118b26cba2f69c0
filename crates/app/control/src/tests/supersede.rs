//! A later version with a narrower audience: what this hub serves, and how the other hubs are notified.

use cresset_api::orders::EmergencyStopRequest;
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::publish::waiting;
use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::object::marking::Tlp;

use crate::ControlServices;
use crate::fixture::TestNode;
use crate::objects::ObjectQuery;
use crate::tests::intake::{ALICE, EVENT, event, options, publish};

/// Version and container TLP of what the own hub serves.
async fn served(hub: &ControlServices) -> (u64, String) {
    let answer =
        hub.objects.wait_for_and_load_object(EVENT, ObjectQuery { wait_s: None, version: None }).await.unwrap();
    (answer.summary.version, answer.units[0].tlp.to_string())
}

/// Every release in the log: version, container TLP, units, and how many hubs got something.
fn releases(hub: &ControlServices) -> Vec<(u64, Tlp, u64, usize)> {
    let audits = (0..200)
        .filter_map(|index| hub.status.log.store().logs.audit_part(&hub.status.log.id, LeafIndex(index)).ok()?);
    let tables = audits.filter_map(|part| ReleaseAudit::from_bytes(&part.audit).ok());
    let line = |table: ReleaseAudit| {
        let tlp = table.classes[table.container_class().unwrap() as usize].tlp;
        (table.version.0, tlp, table.unit_count(), table.groups_of_recipients().values().flatten().count())
    };
    tables.map(line).collect()
}

fn earlier(object: &PublishedObject) -> Vec<(u64, String, bool)> {
    let line = |earlier: &cresset_hub::publish::response::EarlierVersion| {
        let mut hubs = earlier.hubs.clone();
        hubs.sort();
        (earlier.version, hubs.join(" "), earlier.notified)
    };
    object.earlier.iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_turns_red_is_obeyed_at_home_and_superseded_elsewhere() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(100, "tlp:green", 3), "").await;
    let tried = publish(hub, event(200, "tlp:red", 3), "--dry-run").await;
    assert_eq!((earlier(&tried), releases(hub).len()), (vec![(100, "EE LU".into(), true)], 1));

    let red = publish(hub, event(200, "tlp:red", 3), "").await;
    assert_eq!((earlier(&red), red.views.len()), (earlier(&tried), 0));
    assert_eq!(served(hub).await, (200, "TLP:RED".into()));
    let units = red.units as u64;
    assert_eq!(releases(hub)[1..], [(200, Tlp::Red, units, 0), (199, Tlp::Green, 1, 2)]);
    assert_eq!(
        hub.status.log.store().objects.object_versions(&ObjectUuid::parse_hyphenated(EVENT).unwrap()).unwrap().len(),
        2
    );

    // No hub is notified twice, and a notified hub can still receive the version.
    publish(hub, event(200, "tlp:red", 3), "").await;
    assert_eq!(publish(hub, event(300, "tlp:red", 3), "").await.earlier.len(), 1);
    assert_eq!(releases(hub)[3..], [(300, Tlp::Red, units, 0)]);
    assert_eq!(publish(hub, event(300, "tlp:red", 3), "--to LU").await.views.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_hubs_that_get_nothing_are_told_and_no_wider_than_before() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(100, "tlp:amber", 3), "--to EE,LU").await;
    let narrower = publish(hub, event(200, "tlp:amber", 3), "--to LU").await;
    assert_eq!(earlier(&narrower), [(100, "EE".into(), true)]);
    assert_eq!(releases(hub)[2..], [(199, Tlp::Amber, 1, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_that_took_the_versions_number_keeps_that_version_from_its_hubs() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(1, "tlp:green", 3), "").await;
    publish(hub, event(2, "tlp:amber", 3), "").await;
    assert_eq!((served(hub).await, releases(hub)[2]), ((2, "TLP:AMBER".into()), (2, Tlp::Green, 1, 2)));
    let refused = hub.publishing.publish(ALICE, event(2, "tlp:amber", 3), options("--to EE")).await.unwrap_err();
    assert!(refused.message.contains("save it again"), "{refused}");
    assert_eq!(publish(hub, event(3, "tlp:amber", 3), "--to EE").await.views.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_cannot_be_told_is_named_and_told_later() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(100, "tlp:amber", 3), "--to EE").await;
    hub.action_log
        .apply_emergency_request(ALICE, EmergencyStopRequest::Block { hub: "EE".into(), reason: "odd requests".into() })
        .unwrap();
    assert_eq!(earlier(&publish(hub, event(200, "tlp:red", 3), "--to all").await), [(100, "EE".into(), false)]);
    assert_eq!((served(hub).await.0, releases(hub).len()), (200, 2));
    let status = hub.status.collect_status().await.unwrap();
    assert_eq!(status.missed[0].objects, [EVENT]);
    assert!(status.warnings.iter().any(|warning| warning.contains("has missed updates of 1 object")));

    let unblock = EmergencyStopRequest::Unblock { hub: "EE".into(), reason: "explained".into() };
    assert!(
        hub.action_log.apply_emergency_request(ALICE, unblock).unwrap().missed[0].to_string().contains("now sends")
    );
    assert_eq!(earlier(&publish(hub, event(200, "tlp:red", 3), "--to all").await), [(100, "EE".into(), true)]);
    assert_eq!(releases(hub)[2..], [(199, Tlp::Amber, 1, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_label_without_a_new_timestamp_makes_the_next_version() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(100, "tlp:green", 3), "").await;
    assert_eq!(publish(hub, event(100, "tlp:red", 3), "").await.version, 102);
    assert_eq!(served(hub).await.0, 102);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_on_hold_does_not_overtake_a_red_one() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    publish(hub, event(100, "tlp:green", 3), "--hold 60").await;
    publish(hub, event(200, "tlp:red", 3), "").await;
    alone.pass(60);
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    assert!(releases(hub).iter().all(|(.., hubs)| *hubs == 0) && served(hub).await.0 == 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_versions_in_one_file_count_in_their_order() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let file = [event(100, "tlp:green", 3), event(200, "tlp:red", 3)].concat();
    let answer = hub.publishing.publish(ALICE, file, options("")).await.unwrap();
    assert_eq!((earlier(&answer.objects[1]), served(hub).await.0), (vec![(100, "EE LU".into(), true)], 200));
}
