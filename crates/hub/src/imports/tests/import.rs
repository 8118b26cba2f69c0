//! What an import publishes, redacts and rejects.

use cresset_policy::{BundleSet, ReplayResult, replay};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;

use super::*;
use crate::catalog::ownership::{Owner, load_release_table};
use crate::imports::ImportOutcome::{Older, OtherOwner, Published, Refused, StaysHere, Unchanged};
use crate::review::not_accepted::NotAcceptedReason;
use crate::review::{self, ReviewQueueCase};

#[tokio::test(flavor = "multi_thread")]
async fn a_view_without_its_seed_is_cut_by_the_local_policy_and_keeps_its_root() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let mut event = event(1, 100, GREEN, &[GREEN, AMBER, "tlp:red"]);
    // The largest region of a tree comes last.
    event["Event"]["Tag"].as_array_mut().unwrap().extend((0..20).map(|n| json!({ "name": format!("topic-{n}") })));
    let view = only(whole(&event), |unit| unit.marking.tlp != Tlp::Red);
    let root = view.0.object_root;
    let first = verify(&view.1, &view.0).unwrap().units().first().unwrap().kind;
    assert_ne!(first, UnitKind::Container, "the plan must number the units anew");

    assert_eq!(world.import(view.clone()), Published);
    assert_eq!(world.hosts(1), [Some(vec![1, 2]), Some(vec![1])]);
    for hub in [world.hub(), &world.peer] {
        assert_eq!(served(hub, 1).unwrap().share().object_root, root);
        assert_eq!(from(hub, 1), "AT in north, through AT; origin verified");
        let record = hub.catalog.current_version(&id(1)).unwrap().live().unwrap();
        assert!(hub.catalog.load_inputs(record.origin, &record.object).unwrap().is_empty());
    }
    let record = world.hub().catalog.current_version(&id(1)).unwrap().live().unwrap();
    let table = load_release_table(&world.hub().catalog, &record).unwrap().unwrap();
    assert!(matches!(replay(&table, &BundleSet::with_baseline()), ReplayResult::Confirmed { .. }));
    assert_eq!(
        world.hub().publisher.find_unit_recipients(&id(1), None).unwrap().get(&world.peer.log.me),
        Some(&Tlp::Green)
    );

    assert_eq!(world.import(view), Unchanged);
    assert_eq!(world.hub().catalog.load_own_copies(&id(1)).unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_has_an_outcome_for_each_object_in_order() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let amber = || whole(&event(41, 100, AMBER, &[AMBER]));
    let mut damaged = green(42, 100);
    damaged.1.pop();
    let mut views = Vec::from_iter((1..=40).map(|number| green(number, 100)));
    views.extend([amber(), damaged, green(1, 200), green(1, 150), green(2, 100), amber()]);
    let outcomes = world.take(world.send(views));
    assert!(outcomes[..40].iter().all(|outcome| *outcome == Published), "{outcomes:?}");
    assert!(matches!(outcomes[40..], [StaysHere, Refused(_), Published, Older, Unchanged, Unchanged]), "{outcomes:?}");
    assert_eq!((world.hosts(41), hosts(&world.peer, 40)), ([Some(vec![1]), None], Some(vec![1, 2])));
    let other_content = whole(&event(2, 100, GREEN, &[GREEN]));
    assert_eq!(
        world.import(other_content),
        Refused("this version is already stored with different content".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_never_crosses_a_bridge_is_refused_or_removed_and_crosses_an_air_gap() {
    let with_address = || {
        let mut event = event(3, 100, GREEN, &[GREEN]);
        event["Event"]["Attribute"][0]["comment"] = json!("reported by maria.huber@gmail.com");
        whole(&event)
    };
    let with_tag = |tag: &str| {
        let mut event = event(2, 100, GREEN, &[GREEN]);
        event["Event"]["Tag"] = json!([{ "name": GREEN }, { "name": tag }]);
        whole(&event)
    };
    let mut limited = event(4, 100, GREEN, &[GREEN]);
    limited["Event"]["distribution"] = json!("0");
    let views = || {
        vec![
            whole(&event(1, 100, "tlp:amber+strict", &[GREEN])),
            with_tag("cresset:information=\"telemetry\""),
            with_address(),
            whole(&limited),
            whole(&event(5, 100, "tlp:red", &[GREEN])),
        ]
    };

    let bridge = World::new(PartnerLinkKind::Bridge).await;
    let outcomes = bridge.take(bridge.send(views()));
    assert!(matches!(outcomes[..], [Refused(_), Refused(_), Published, Refused(_), Refused(_)]), "{outcomes:?}");
    assert_eq!(bridge.hosts(3), both(&[1]));
    assert!(!document(bridge.hub(), 3).unwrap().contains("maria"));

    let air_gap = World::new(PartnerLinkKind::AirGap).await;
    let outcomes = air_gap.take(air_gap.send(views()));
    assert!(matches!(outcomes[..], [StaysHere, StaysHere, Published, StaysHere, Refused(_)]), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn admit_removes_units_and_a_refused_version_withdraws_the_one_before() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    world.adopt(
        r#"@id("no-amber") @words("no AMBER from Austria") forbid (principal, action == Action::"admit", resource)
        when { principal.country == "AT" && resource.tlp == "AMBER" };"#,
    );
    assert_eq!(world.import(whole(&event(1, 100, GREEN, &[GREEN, AMBER]))), Published);
    assert_eq!(world.hosts(1), both(&[1]));
    assert_eq!(served(world.hub(), 1).unwrap().share().marking.tlp, Tlp::Green);

    let outcome = world.import(whole(&event(1, 200, AMBER, &[AMBER])));
    assert!(matches!(&outcome, Refused(cause) if cause.contains("no AMBER from Austria")), "{outcome:?}");
    assert_eq!(world.hosts(1), [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_uuid_has_one_owner_and_nobody_here_versions_an_imported_object() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    let local = |number| event(number, 300, GREEN, &[GREEN]);
    publish(hub, &local(1)).await.unwrap();
    publish(&world.peer, &local(2)).await.unwrap();
    replicate(&world.peer, hub);
    let outcomes = world.take(world.send(vec![green(1, 400), green(2, 400), green(3, 100)]));
    assert_eq!(outcomes, [OtherOwner, OtherOwner, Published]);
    assert!(!world.withdraw(1, 400, Class::Error));

    assert!(publish(hub, &local(3)).await.unwrap_err().message.contains("came by transfer"));
    assert_eq!(hub.catalog.find_owner(&id(3)).unwrap(), Some(Owner::Hub(hub.log.me)));
    assert!(hub.publisher.open_local_version(&id(3)).unwrap().is_none());

    publish(&world.peer, &local(3)).await.unwrap();
    replicate(&world.peer, hub);
    let cases = review::load_cases(&hub.review).unwrap();
    assert!(
        matches!(&cases[..], [(_, ReviewQueueCase::Received(case))] if case.reason == NotAcceptedReason::OtherOwner),
        "{cases:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seed_tree_reaches_other_hubs_whole_and_with_its_origin() {
    use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};

    let world = World::new(PartnerLinkKind::Bridge).await;
    let (mut share, flat) = green(1, 100);
    let view = verify(&flat, &share).unwrap();
    let tree = AttributeTree::from_units(view.units(), [9; 32], AttributeSeed::tree([5; 32])).unwrap();
    share.object_root = tree.object_root();
    assert_eq!(world.import((share, tree.full_view().to_bytes())), Published);
    assert_eq!(world.hosts(1), [Some(vec![1, 2]), Some(vec![1, 2])]);
    assert!(served(world.hub(), 1).unwrap().is_full() && served(&world.peer, 1).unwrap().is_full());
    assert_eq!(from(&world.peer, 1), "AT in north, through AT; origin verified");
}
