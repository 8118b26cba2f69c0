//! How an imported object is replaced, withdrawn and destroyed.

use cresset_protocol::object::cti::PathStep;

use super::*;
use crate::imports::ImportOutcome::{Published, RetryLater, StaysHere, Suppressed, Unchanged};
use crate::subject::{RemainderAction, SubjectEraseRequest};
use crate::withdrawal::{DestructionScope, LocalWithdrawalRequest};

fn without_host_2(view: View) -> View {
    let is_second = |step: &PathStep| matches!(step, PathStep::Uuid(uuid) if uuid[9] == 0x52);
    only(view, |unit| !unit.attributes.iter().any(|field| field.path.iter().any(is_second)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_gets_nothing_of_the_next_version_stops_serving_the_earlier_one() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    world.import(green(1, 100));
    assert_eq!(world.hosts(1), both(&[1, 2]));
    assert_eq!(world.import(whole(&event(1, 200, AMBER, &[AMBER]))), StaysHere);
    assert_eq!(world.hosts(1), [Some(vec![1]), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wider_or_narrower_view_replaces_the_stored_one_also_after_that_is_destroyed() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let wide = green(1, 100);
    let narrow = without_host_2(green(1, 100));
    for (view, hosts) in [(&narrow, &[1][..]), (&wide, &[1, 2][..]), (&narrow, &[1][..])] {
        assert_eq!([world.import(view.clone()), world.import(view.clone())], [Published, Unchanged]);
        assert_eq!(world.hosts(1), both(hosts));
    }
    for hub in [world.hub(), &world.peer] {
        let cases = hub.withdrawals.confirm_and_destroy(DestructionScope::Object(id(1))).unwrap();
        assert_eq!(cases.iter().filter(|case| case.destroyed.is_some()).count(), 2);
    }
    assert_eq!(world.hosts(1), both(&[1]));
    // A start applies every ERASE of the log again.
    let World { south, .. } = world;
    assert_eq!(hosts(&south.restart().await.services, 1), Some(vec![1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_version_comes_back_and_one_that_is_withdrawn_for_good_does_not() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    world.take(world.send(vec![green(1, 100), green(2, 100)]));
    world.replicate();
    let stranger = world.hub().imports.withdraw(&world.hub().log.consortium, &id(1), ObjectVersion(100), Class::Error);
    assert_eq!(
        (stranger, world.withdraw(1, 99, Class::Error), world.withdraw(9, 100, Class::Error)),
        (Ok(false), false, false)
    );
    assert_eq!([world.withdraw(1, 100, Class::Error), world.withdraw(1, 100, Class::Error)], [true, false]);
    assert_eq!(world.hosts(1), [None, None]);
    assert_eq!(world.import(green(1, 100)), Published);
    assert_eq!(world.hosts(1), both(&[1, 2]));

    // It also covers the copy that was only hidden.
    assert!(world.withdraw(1, 100, Class::PersonalData));
    assert_eq!(world.hosts(1), [None, None]);
    let classes =
        Vec::from_iter(world.peer.withdrawals.list_cases_of_object(&id(1)).unwrap().iter().map(|case| case.class.0));
    assert_eq!(classes, [Class::PersonalData; 2]);

    let order = LocalWithdrawalRequest {
        uuid: id(2),
        class: Class::Error,
        reason: "wrong".to_owned(),
        by: "an operator".to_owned(),
    };
    world.hub().withdrawals.withdraw(&order).unwrap();
    world.withdraw(2, 100, Class::Error);
    let outcomes = world.take(world.send(vec![green(1, 100), green(2, 100)]));
    assert!(matches!(outcomes[..], [Suppressed(_), Suppressed(_)]), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partners_mass_withdrawal_waits_for_a_person_and_delays_no_own_erasure() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    world.take(world.send((1..=11).map(|number| green(number, 100)).collect()));
    publish(hub, &event(20, 100, GREEN, &[GREEN])).await.unwrap();
    (1..=11).for_each(|number| assert!(world.withdraw(number, 100, Class::PersonalData)));
    let order = LocalWithdrawalRequest {
        uuid: id(20),
        class: Class::PersonalData,
        reason: "asked".to_owned(),
        by: "a test".to_owned(),
    };
    hub.withdrawals.withdraw(&order).unwrap();
    let is_mass = |number: u8| hub.withdrawals.list_cases_of_object(&id(number)).unwrap()[0].is_mass;
    assert_eq!([is_mass(1), is_mass(11), is_mass(20)], [true, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_stop_delays_imports_and_no_withdrawal() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let log = &world.hub().log;
    world.import(green(1, 100));
    let stop = crate::state::orders::OperatorDecision { uid: 1_001, at: log.now(), reason: "a drill".to_owned() };
    log.membership.update_restrictions(log.now(), |orders| orders.releases = Some(stop)).unwrap();
    assert!(matches!(world.import(green(2, 100)), RetryLater(_)));
    assert!(world.withdraw(1, 100, Class::Error));
    log.membership.update_restrictions(log.now(), |orders| orders.releases = None).unwrap();
    assert_eq!(world.import(green(2, 100)), Published);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_and_retention_destroy_an_imported_object_and_publish_no_rest() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    let end = jiff::Timestamp::from_second(hub.log.now().0 as i64 + 500).unwrap();
    let expiring = event(2, 100, GREEN, &[GREEN, format!("cresset:destroy-by=\"{end}\"").as_str()]);
    assert_eq!(world.take(world.send(vec![green(1, 100), whole(&expiring)])), [Published, Published]);
    let is_destroyed = |number: u8| matches!(&hub.catalog.load_own_copies(&id(number)).unwrap()[..], [only] if only.data_key.is_none());

    let request = SubjectEraseRequest {
        value: "host-2.evil-1.example".to_owned(),
        rest: RemainderAction::Republish,
        reason: "request 7".to_owned(),
        objects: vec![id(1).hyphenated()],
        items: Default::default(),
    };
    let erasure = hub.subjects.erase_or_correct_value(&request, 1_001).unwrap();
    assert!(erasure.objects[0].obstacle.as_ref().is_some_and(|obstacle| obstacle.contains("came by transfer")));
    assert!(is_destroyed(1));
    assert_eq!(world.import(green(1, 200)), Published);
    assert_eq!(hosts(hub, 1), Some(vec![1]), "the next version loses only the value");

    world.south.pass(500);
    until(|| is_destroyed(2)).await;
}
