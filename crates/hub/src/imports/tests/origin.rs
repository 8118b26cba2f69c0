//! How the origin of an imported object is verified and named.

use cresset_policy::Client;
use cresset_policy::detectors::NationalSources;

use super::*;
use crate::access::{AccessService, AccountId, DefaultPap, OutputTarget, Principal};
use crate::catalog::ownership::load_release_table;
use crate::imports::ImportOutcome::StaysHere;
use crate::review::not_accepted::NotAcceptedReason;
use crate::review::{self, ReviewQueueCase};
use crate::startup::fixture::replicate_since;

/// The origin in the operator's list, and in that of an account.
fn listed(hub: &HubServices, number: u8) -> [Option<String>; 2] {
    let sources = NationalSources::default();
    let request = Arc::new(());
    let access =
        AccessService::new(hub.log.clone(), hub.policy.clone(), hub.catalog.clone(), sources, DefaultPap::default());
    let principal = Principal {
        account: AccountId::generate().unwrap(),
        organisation: id(0),
        client: Client::ORGANISATION,
        assets: None,
    };
    let reader = access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    let record = hub.catalog.current_version(&id(number)).unwrap().live().unwrap();
    let shown = reader.get(&id(number)).unwrap().unwrap();
    let for_operator = hub.catalog.describe_import_origin(&hub.log.membership.snapshot(), &record).unwrap();
    [for_operator, reader.describe_import_origin(shown.handle(), shown.grant()).unwrap()]
}

fn named(origin: &str) -> [Option<String>; 2] {
    [Some(origin.to_owned()), Some(origin.to_owned())]
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_name_the_origin_of_imports_only_and_only_once_it_is_verified() {
    let world = World::unannounced(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    let peer = &world.peer;
    assert_eq!(world.import(whole(&event(1, 100, AMBER, &[AMBER]))), StaysHere);
    assert_eq!(listed(hub, 1), named("another consortium (not verified)"));
    hub.imports.publish_partner_rosters(&world.chain).unwrap();
    assert_eq!(listed(hub, 1), named("AT in north"));

    world.import(green(2, 100));
    publish(hub, &event(3, 100, GREEN, &[GREEN])).await.unwrap();
    world.replicate();
    until(|| served(peer, 2).is_some() && served(peer, 3).is_some()).await;
    publish(peer, &event(4, 100, GREEN, &[GREEN])).await.unwrap();
    for hub in [hub, peer] {
        assert_eq!(listed(hub, 2), named("AT in north"));
        assert_eq!(listed(hub, 3), [None, None]);
    }
    assert_eq!(listed(peer, 4), [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_an_import_that_stays_here_has_its_origin_proof() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    assert_eq!(world.import(whole(&event(1, 100, AMBER, &[AMBER]))), StaysHere);
    let hub = world.hub();
    let record = hub.catalog.current_version(&id(1)).unwrap().live().unwrap();
    assert!(load_release_table(&hub.catalog, &record).unwrap().is_some());
    let parts = hub.log.store.logs.audit_parts(&hub.log.id, cresset_protocol::ids::LeafIndex(0), 1_000).unwrap();
    let kept =
        Vec::from_iter(parts.iter().filter_map(|(_, part)| cresset_federation::extract_imported_share(&part.audit)));
    assert_eq!(kept.len(), 1);
    let share = PublishShare::from_bytes(&kept[0]).unwrap();
    assert!(share.uuid == id(1) && share.origin_proof.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_waits_for_the_partners_roster_which_no_reader_sees() {
    let world = World::unannounced(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    let peer = &world.peer;
    world.import(green(1, 100));
    assert_eq!(world.hosts(1), [Some(vec![1, 2]), None]);
    assert!(review::load_cases(&peer.review).unwrap().is_empty());
    assert_eq!(from(hub, 1), "another consortium, through AT; ORIGIN NOT VERIFIED");

    let size = hub.log.store.logs.log_size(&hub.log.id).unwrap().0;
    (0..2).for_each(|_| hub.imports.publish_partner_rosters(&world.chain).unwrap());
    assert_eq!(replicate_since(hub, peer, size).len(), 1);
    until(|| served(peer, 1).is_some()).await;

    let sources = NationalSources::default();
    let request = Arc::new(());
    let access =
        AccessService::new(peer.log.clone(), peer.policy.clone(), peer.catalog.clone(), sources, DefaultPap::default());
    let account = AccountId::generate().unwrap();
    let principal = Principal { account, organisation: id(0), client: Client::ORGANISATION, assets: None };
    let reader = access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    assert!(
        reader
            .get(&partner_rosters::derive_roster_object_uuid(&hub.log.me, &world.partner.consortium))
            .unwrap()
            .is_none()
    );
    let transferred = reader.find_transfer_origin(&reader.get(&id(1)).unwrap().unwrap()).unwrap().unwrap();
    assert_eq!((transferred.verified, transferred.country.as_deref()), (true, Some("AT")));
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_for_readers_go_by_the_origins_country_and_not_the_importers() {
    let world = World::unannounced(PartnerLinkKind::Bridge).await;
    let hub = world.hub();
    world.import(green(1, 100));
    publish(hub, &event(2, 100, GREEN, &[GREEN])).await.unwrap();
    world.adopt(
        r#"@id("domestic") @words("only domestic objects") forbid (principal, action == Action::"export", resource)
        when { resource.originCountry != context.ownCountry };"#,
    );
    let is_shown = |number: u8| {
        let sources = NationalSources::default();
        let request = Arc::new(());
        let access = AccessService::new(
            hub.log.clone(),
            hub.policy.clone(),
            hub.catalog.clone(),
            sources,
            DefaultPap::default(),
        );
        let account = AccountId::generate().unwrap();
        let principal = Principal { account, organisation: id(0), client: Client::ORGANISATION, assets: None };
        let reader = access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request));
        reader.get(&id(number)).unwrap().is_some()
    };
    // Without the partner's roster, nothing says that the origin is Austrian too.
    assert_eq!([is_shown(1), is_shown(2)], [false, true]);
    hub.imports.publish_partner_rosters(&world.chain).unwrap();
    assert!(is_shown(1));

    world.import(green(3, 100));
    world.replicate();
    until(|| served(&world.peer, 3).is_some()).await;
    let country = |number: u8| {
        let catalog = &world.peer.catalog;
        let snapshot = world.peer.log.membership.snapshot();
        let record = catalog.current_version(&id(number)).unwrap().live().unwrap();
        catalog.find_import_origin_country(&snapshot, &record).unwrap().map(|country| country.to_string())
    };
    assert_eq!([country(2), country(3)], [None, Some("AT".to_owned())]);

    // Without the partner, its objects must not turn into the importer's own.
    let file = RosterFile::from_bytes(&next_roster(&world.south, PartnerLinkKind::Bridge, Vec::new())).unwrap();
    world.peer.log.membership.verify_and_apply_rosters(&file.rosters, hub.log.now()).unwrap();
    assert_eq!([is_shown(1), is_shown(2)], [false, true]);
    assert_eq!(country(3).as_deref(), Some("ZZ"));
    assert_eq!(listed(&world.peer, 3), named("another consortium (not verified)"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_with_the_proof_of_another_is_held() {
    let world = World::new(PartnerLinkKind::Bridge).await;
    let mut objects = world.send(vec![green(1, 100)]);
    let object = &mut objects[0];
    (object.share, object.view) = green(2, 100);
    world.take(objects);
    world.replicate();
    let cases = review::load_cases(&world.peer.review).unwrap();
    assert!(
        matches!(&cases[..], [(_, ReviewQueueCase::Received(case))] if case.reason == NotAcceptedReason::Origin),
        "{cases:?}"
    );
    assert_eq!(hosts(&world.peer, 2), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_origin_that_must_not_be_named_is_not() {
    let world = World::new(PartnerLinkKind::AirGap).await;
    let mut anonymous = event(1, 100, GREEN, &[GREEN]);
    anonymous["Event"]["Tag"] = json!([{ "name": GREEN }, { "name": "tlp:ex:chr" }]);
    world.import(whole(&anonymous));
    assert_eq!(from(world.hub(), 1), "a hub in north, through AT; origin verified");
    assert_eq!(listed(world.hub(), 1), [Some("a hub in north".to_owned()), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partners_declared_sites_do_not_count_as_the_importers() {
    use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
    use cresset_protocol::object::publish_share::PublishedObject;
    use cresset_protocol::suite::Suite;

    use crate::benign::declaration;

    let world = World::new(PartnerLinkKind::AirGap).await;
    let object = declaration::build_declaration_object(
        declaration::generate_declaration_uuid(),
        100,
        &["bad.example".to_owned()],
    );
    let tree = AttributeTree::build(&object, AttributeSeed::new([7; 32])).unwrap();
    let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(&object, &tree), object.strictest_marking());
    world.import((share, tree.full_view().to_bytes()));
    world.replicate();
    for hub in [world.hub(), &world.peer] {
        until(|| hub.catalog.current_version(&object.uuid).unwrap().live().is_some()).await;
        hub.publisher.benign().reload_if_changed().unwrap();
        assert!(hub.publisher.benign().list_declared_sites().is_empty());
    }
}
