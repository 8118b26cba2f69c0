//! An import is treated like an object from a peer.

use cresset_protocol::membership::roster::HubStatus;

use super::*;
use crate::imports::ImportOutcome::{Published, Refused, Suppressed, Unchanged};
use crate::withdrawal::LocalWithdrawalRequest;

/// The quorum suspends AT.
fn suspend(hub: &TestHub) {
    let roster = hub.services.log.membership.snapshot().roster.clone();
    let mut body = roster.body().clone();
    body.version.0 += 1;
    body.predecessors = vec![roster.digest()];
    body.hubs.iter_mut().find(|entry| entry.id == hub.services.log.me).unwrap().status = HubStatus::Suspended;
    hub.adopt_roster(&hub.signed_roster(&body)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_changes_nothing_under_a_later_policy_or_roster() {
    let mut world = World::new(PartnerLinkKind::Bridge).await;
    let view = whole(&event(1, 100, GREEN, &[GREEN, AMBER]));
    assert_eq!(world.import(view.clone()), Published);
    world.adopt(
        r#"@id("no-amber") @words("no AMBER") forbid (principal, action == Action::"admit", resource)
        when { resource.tlp == "AMBER" };"#,
    );
    assert_eq!(world.import(view.clone()), Unchanged);

    let objects = world.send(vec![view, green(2, 100)]);
    suspend(&world.north);
    world.chain = world.north.services.log.membership.chain();
    let outcomes = world.take(objects);
    assert!(matches!(&outcomes[..], [Unchanged, Refused(cause)] if cause.contains("not-active")), "{outcomes:?}");
    assert_eq!(world.hosts(1), [Some(vec![1, 2]), Some(vec![1])]);
    assert!(world.hub().withdrawals.list_cases().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_version_is_a_correction_unless_this_hub_ordered_the_withdrawal() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let view = |number: u8, version: u64, mailbox: &str| {
        let mut event = event(number, version, GREEN, &[GREEN, GREEN]);
        for (position, value) in ["kept@post.example", mailbox].into_iter().enumerate() {
            event["Event"]["Attribute"][position]["type"] = json!("email-src");
            event["Event"]["Attribute"][position]["value"] = json!(value);
        }
        whole(&event)
    };
    let import =
        |version, mailbox| world.take(world.send((1..=3).map(|number| view(number, version, mailbox)).collect()));
    assert_eq!(import(100, "wrong@post.example"), vec![Published; 3]);
    (1..=3).for_each(|number| assert!(world.withdraw(number, 100, Class::PersonalData)));
    assert!(matches!(world.import(view(1, 100, "wrong@post.example")), Suppressed(_)));
    assert_eq!(import(200, "right@post.example"), vec![Published; 3]);

    world.import(green(4, 100));
    let order = LocalWithdrawalRequest {
        uuid: id(4),
        class: Class::PersonalData,
        reason: "asked".into(),
        by: "an operator".into(),
    };
    world.hub().withdrawals.withdraw(&order).unwrap();
    assert!(matches!(world.import(green(4, 200)), Suppressed(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_hub_says_why_it_cannot_publish() {
    let hub = TestHub::start(|_| ()).await;
    suspend(&hub);
    let error = publish(&hub.services, &event(1, 100, GREEN, &[GREEN])).await.unwrap_err();
    assert!(error.message.contains("this hub is suspended"), "{error}");
    assert!(hub.services.publisher.check_ready().unwrap_err().contains("suspended"));
}
