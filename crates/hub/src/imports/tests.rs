//! Two consortia with real logs and files. AT of north sends; AT of south imports, and EE of south receives.

use std::time::Duration;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::{
    BRIDGE_ROLE, Draft, Header, Heads, Known, Link, LogState, Partner, Partners, Receiver, ReceiverKeyPair,
};
use cresset_interop::Formats;
use cresset_policy::detectors::NationalSources;
use cresset_policy::{BundleSet, Client, Replayed, Surface, replay};
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::redact::redact;
use cresset_protocol::object::view::{VerifiedView, verify};
use serde_json::{Value, json};

use super::ImportOutcome::{Older, OtherOwner, Published, Refused, RetryLater, StaysHere, Suppressed, Unchanged};
use super::*;
use crate::access::{Access, AccountId, DefaultPap, Principal};
use crate::catalog::ownership::{Owner, release_table};
use crate::log::proofs::Checkpoints;
use crate::log::two_person::OperatorApproval;
use crate::policy::national;
use crate::publish::request::PublishQuery;
use crate::review::not_taken::NotTaken;
use crate::review::{self, Case};
use crate::startup::Services;
use crate::startup::fixture::{TestHub, replicate_since, view_of};
use crate::subject::{EraseRequest, Rest};
use crate::withdrawal::tests::replicate;
use crate::withdrawal::{Order, Selection};

const GREEN: &str = "tlp:green";
const AMBER: &str = "tlp:amber";

/// A share and its payload.
type View = (PublishShare, Vec<u8>);

struct World {
    north: TestHub,
    south: TestHub,
    peer: Services,
    partner: Partner,
    chain: RosterChain,
}

fn id(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}")).unwrap()
}

/// An event with an attribute for each further label. Their values are `host-1`, `host-2` and so on.
fn event(number: u8, version: u64, label: &str, labels: &[&str]) -> Value {
    let attribute = |(n, label): (u8, &&str)| {
        json!({ "uuid": format!("7d0c1b52-3f0e-4b8b-9d5{n}-{number:012}"), "type": "domain", "category": "Network activity",
            "to_ids": true, "value": format!("host-{n}.evil-{number}.example"), "Tag": [{ "name": label }] })
    };
    let attributes = Vec::from_iter((1..).zip(labels).map(attribute));
    json!({ "Event": { "uuid": id(number).hyphenated(), "info": "Beacons", "timestamp": version.to_string(),
        "distribution": "3", "published": true, "Tag": [{ "name": label }], "Attribute": attributes } })
}

fn whole(event: &Value) -> View {
    let (share, payload) = view_of(event.to_string().as_bytes());
    (PublishShare::from_bytes(&share).unwrap(), payload)
}

fn green(number: u8, version: u64) -> View {
    whole(&event(number, version, GREEN, &[GREEN, GREEN]))
}

/// As a sender cuts it.
fn only((mut share, payload): View, keep: impl Fn(&Unit) -> bool) -> View {
    let payload = redact(&payload, &share, &keep).unwrap();
    let view = verify(&payload, &share).unwrap();
    share.marking = view.units().markings().cloned().reduce(|all, marking| all.merge(&marking)).unwrap();
    (share, payload)
}

fn without_host_2(view: View) -> View {
    let is_second = |step: &PathStep| matches!(step, PathStep::Uuid(uuid) if uuid[9] == 0x52);
    only(view, |unit| !unit.attributes.iter().any(|field| field.path.iter().any(is_second)))
}

/// Gives AT the role for a link, and the roster these partners. Returns the file of that version.
fn next_roster(hub: &TestHub, link: Link, partners: Vec<Partner>) -> Vec<u8> {
    let roster = hub.services.log.membership.snapshot().roster.clone();
    let mut body = RosterBody {
        version: RosterVersion(roster.version().0 + 1),
        predecessors: vec![roster.digest()],
        ..roster.body().clone()
    };
    for entry in body.hubs.iter_mut().filter(|entry| entry.id == hub.services.log.me && link == Link::Bridge) {
        entry.roles.insert(BRIDGE_ROLE.to_owned());
    }
    let file = hub.signed_roster_with_partners(&body, &Partners::new(partners).unwrap());
    hub.adopt_roster(&file).unwrap();
    file
}

fn served(hub: &Services, number: u8) -> Option<VerifiedView> {
    hub.publisher.served_view(&id(number)).unwrap()
}

/// The numbers of the hosts in the served version; `None` if there is none.
fn hosts(hub: &Services, number: u8) -> Option<Vec<u8>> {
    let text = document(hub, number)?;
    Some((1..=3).filter(|n| text.contains(&format!("host-{n}."))).collect())
}

fn document(hub: &Services, number: u8) -> Option<String> {
    Some(String::from_utf8(hub.catalog.formats.rebuild(&served(hub, number)?).unwrap()).unwrap())
}

/// What `cresset show` says after "from".
fn from(hub: &Services, number: u8) -> String {
    let (record, view) = (hub.catalog.current(&id(number)).unwrap().live().unwrap(), served(hub, number).unwrap());
    let snapshot = hub.log.membership.snapshot();
    hub.catalog.transferred(&snapshot.roster, &record.origin, view.share()).unwrap().unwrap().to_string()
}

async fn publish(hub: &Services, event: &Value) -> Result<(), ServiceError> {
    let query = PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    hub.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.map(drop)
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("it does not happen");
}

impl World {
    async fn new(link: Link) -> Self {
        let world = Self::unannounced(link).await;
        world.hub().imports.announce(&world.chain).unwrap();
        world
    }

    async fn unannounced(link: Link) -> Self {
        let (north, south) = (TestHub::start(|_| ()).await, TestHub::start(|_| ()).await);
        let (peer, now) = (south.start_peer("EE", Formats::default()).await, south.services.log.now());
        let partner = Partner {
            name: "north".to_owned(),
            consortium: north.services.log.consortium,
            hub: south.services.log.me,
            link,
            agreement: [1; 32],
            ceiling: link.ceiling_max(),
            until: UnixSeconds(now.0 + 365 * 86_400),
            sender: None,
        };
        next_roster(&north, link, Vec::new());
        let file = RosterFile::from_bytes(&next_roster(&south, link, vec![partner.clone()])).unwrap();
        peer.log.membership.accept(&file.rosters, now).unwrap();
        let rosters = north.services.log.membership.all_rosters().into_iter().map(|(_, roster)| roster).collect();
        let chain = RosterChain::verify_file(&partner.consortium, &RosterFile { rosters }, now, &Verifier).unwrap();
        Self { north, south, peer, partner, chain }
    }

    /// The importer.
    fn hub(&self) -> &Services {
        &self.south.services
    }

    /// Writes a file of the sender's own objects, and verifies it.
    fn send(&self, views: Vec<View>) -> Vec<Arrived> {
        let (log, roster) = (&self.north.services.log, self.chain.effective());
        let receiver = Receiver { consortium: self.hub().log.consortium, hub: self.hub().log.me };
        let (key, mut draft) =
            (ReceiverKeyPair { receiver, pair: EncryptionKeyPair::generate().unwrap() }, Draft::default());
        views.into_iter().for_each(|(share, payload)| draft.add_object(share, payload, None).unwrap());
        let (to, link, time) = (key.public(), self.partner.link, log.now());
        let closed = draft.close(&Header { to: &to, link, roster: &roster, number: 1, time, fills: None }).unwrap();
        let mut checkpoints = Checkpoints::new(log);
        let records = checkpoints.log(closed.records()).unwrap();
        let (note, tree) = (checkpoints.heads()[&log.id].note.clone(), log.store.logs.tree(&log.id).unwrap());
        let mut file = Vec::new();
        closed.write(&records, &[LogState { log: log.id, note, nodes: &tree, earlier: &[] }], &mut file).unwrap();
        let heads = Heads::default();
        let known =
            Known { partner: &self.partner, chain: Some(&self.chain), heads: &heads, now: time, verifier: &Verifier };
        cresset_federation::verify(file.as_slice(), &key, &known).unwrap().objects
    }

    fn take(&self, objects: Vec<Arrived>) -> Vec<ImportOutcome> {
        let sender = self.north.services.log.me;
        let source = Source { partner: &self.partner, chain: &self.chain, sender, amber_to: None };
        self.hub().imports.import(&source, objects).unwrap()
    }

    fn import(&self, view: View) -> ImportOutcome {
        self.take(self.send(vec![view])).remove(0)
    }

    fn withdraw(&self, number: u8, last: u64, class: Class) -> bool {
        self.hub().imports.withdraw(&self.partner.consortium, &id(number), ObjectVersion(last), class).unwrap()
    }

    /// Twice, because a view waits for the withdrawals before it.
    fn replicate(&self) {
        (0..2).for_each(|_| replicate(self.hub(), &self.peer));
    }

    /// What the importer and the other hub serve.
    fn hosts(&self, number: u8) -> [Option<Vec<u8>>; 2] {
        self.replicate();
        [hosts(self.hub(), number), hosts(&self.peer, number)]
    }

    fn adopt(&self, policies: &str) {
        let proposal = national::Proposal { name: "law".into(), version: None, policies: policies.into() };
        let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "law".into(), at: self.hub().log.now() };
        assert!(matches!(national::adopt(&self.hub().policy, &proposal, &by), Ok(national::Ordered::Done(_))));
    }
}

fn both(hosts: &[u8]) -> [Option<Vec<u8>>; 2] {
    [Some(hosts.to_vec()), Some(hosts.to_vec())]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_without_its_seed_is_cut_by_the_local_policy_and_keeps_its_root() {
    let world = World::new(Link::Bridge).await;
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
        let record = hub.catalog.current(&id(1)).unwrap().live().unwrap();
        assert!(hub.catalog.inputs(record.origin, &record.object).unwrap().is_empty());
    }
    let record = world.hub().catalog.current(&id(1)).unwrap().live().unwrap();
    let table = release_table(&world.hub().catalog, &record).unwrap().unwrap();
    assert!(matches!(replay(&table, &BundleSet::with_baseline()), Replayed::Confirmed { .. }));
    assert_eq!(world.hub().publisher.holders(&id(1), None).unwrap().get(&world.peer.log.me), Some(&Tlp::Green));

    assert_eq!(world.import(view), Unchanged);
    assert_eq!(world.hub().catalog.own_copies(&id(1)).unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_an_import_that_stays_here_has_its_origin_proof() {
    let world = World::new(Link::Bridge).await;
    assert_eq!(world.import(whole(&event(1, 100, AMBER, &[AMBER]))), StaysHere);
    let hub = world.hub();
    let record = hub.catalog.current(&id(1)).unwrap().live().unwrap();
    assert!(release_table(&hub.catalog, &record).unwrap().is_some());
    let parts = hub.log.store.logs.audit_parts(&hub.log.id, cresset_protocol::ids::LeafIndex(0), 1_000).unwrap();
    let kept = Vec::from_iter(parts.iter().filter_map(|(_, part)| cresset_federation::kept_share(&part.audit)));
    assert_eq!(kept.len(), 1);
    let share = PublishShare::from_bytes(&kept[0]).unwrap();
    assert!(share.uuid == id(1) && share.origin_proof.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_has_an_outcome_for_each_object_in_order() {
    let world = World::new(Link::Bridge).await;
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
    assert_eq!(world.import(other_content), Refused("the same version has another content".to_owned()));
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

    let bridge = World::new(Link::Bridge).await;
    let outcomes = bridge.take(bridge.send(views()));
    assert!(matches!(outcomes[..], [Refused(_), Refused(_), Published, Refused(_), Refused(_)]), "{outcomes:?}");
    assert_eq!(bridge.hosts(3), both(&[1]));
    assert!(!document(bridge.hub(), 3).unwrap().contains("maria"));

    let air_gap = World::new(Link::AirGap).await;
    let outcomes = air_gap.take(air_gap.send(views()));
    assert!(matches!(outcomes[..], [StaysHere, StaysHere, Published, StaysHere, Refused(_)]), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn admit_removes_units_and_a_refused_version_withdraws_the_one_before() {
    let world = World::new(Link::Bridge).await;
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
async fn a_hub_that_gets_nothing_of_the_next_version_stops_serving_the_earlier_one() {
    let world = World::new(Link::Bridge).await;
    world.import(green(1, 100));
    assert_eq!(world.hosts(1), both(&[1, 2]));
    assert_eq!(world.import(whole(&event(1, 200, AMBER, &[AMBER]))), StaysHere);
    assert_eq!(world.hosts(1), [Some(vec![1]), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wider_or_narrower_view_replaces_the_stored_one_also_after_that_is_destroyed() {
    let world = World::new(Link::Bridge).await;
    let (wide, narrow) = (green(1, 100), without_host_2(green(1, 100)));
    for (view, hosts) in [(&narrow, &[1][..]), (&wide, &[1, 2][..]), (&narrow, &[1][..])] {
        assert_eq!([world.import(view.clone()), world.import(view.clone())], [Published, Unchanged]);
        assert_eq!(world.hosts(1), both(hosts));
    }
    for hub in [world.hub(), &world.peer] {
        let cases = hub.withdrawals.confirm(Selection::Object(id(1))).unwrap();
        assert_eq!(cases.iter().filter(|case| case.destroyed.is_some()).count(), 2);
    }
    assert_eq!(world.hosts(1), both(&[1]));
    // A start applies every ERASE of the log again.
    let World { south, .. } = world;
    assert_eq!(hosts(&south.restart().await.services, 1), Some(vec![1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_version_comes_back_and_one_that_is_withdrawn_for_good_does_not() {
    let world = World::new(Link::Bridge).await;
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
    let classes = Vec::from_iter(world.peer.withdrawals.cases_of(&id(1)).unwrap().iter().map(|case| case.class.0));
    assert_eq!(classes, [Class::PersonalData; 2]);

    let order = Order { uuid: id(2), class: Class::Error, reason: "wrong".to_owned(), by: "an operator".to_owned() };
    world.hub().withdrawals.withdraw(&order).unwrap();
    world.withdraw(2, 100, Class::Error);
    let outcomes = world.take(world.send(vec![green(1, 100), green(2, 100)]));
    assert!(matches!(outcomes[..], [Suppressed(_), Suppressed(_)]), "{outcomes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_uuid_has_one_owner_and_nobody_here_versions_an_imported_object() {
    let world = World::new(Link::Bridge).await;
    let (hub, local) = (world.hub(), |number| event(number, 300, GREEN, &[GREEN]));
    publish(hub, &local(1)).await.unwrap();
    publish(&world.peer, &local(2)).await.unwrap();
    replicate(&world.peer, hub);
    let outcomes = world.take(world.send(vec![green(1, 400), green(2, 400), green(3, 100)]));
    assert_eq!(outcomes, [OtherOwner, OtherOwner, Published]);
    assert!(!world.withdraw(1, 400, Class::Error));

    assert!(publish(hub, &local(3)).await.unwrap_err().message.contains("came by transfer"));
    assert_eq!(hub.catalog.owner(&id(3)).unwrap(), Some(Owner::Hub(hub.log.me)));
    assert!(hub.publisher.local_version(&id(3)).unwrap().is_none());

    publish(&world.peer, &local(3)).await.unwrap();
    replicate(&world.peer, hub);
    let cases = review::cases(&hub.review).unwrap();
    assert!(matches!(&cases[..], [(_, Case::Received(case))] if case.reason == NotTaken::OtherOwner), "{cases:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_waits_for_the_partners_roster_which_no_reader_sees() {
    let world = World::unannounced(Link::Bridge).await;
    let (hub, peer) = (world.hub(), &world.peer);
    world.import(green(1, 100));
    assert_eq!(world.hosts(1), [Some(vec![1, 2]), None]);
    assert!(review::cases(&peer.review).unwrap().is_empty());
    assert_eq!(from(hub, 1), "another consortium, through AT; ORIGIN NOT VERIFIED");

    let size = hub.log.store.logs.log_size(&hub.log.id).unwrap().0;
    (0..2).for_each(|_| hub.imports.announce(&world.chain).unwrap());
    assert_eq!(replicate_since(hub, peer, size).len(), 1);
    until(|| served(peer, 1).is_some()).await;

    let (sources, request) = (NationalSources::default(), Arc::new(()));
    let access =
        Access::new(peer.log.clone(), peer.policy.clone(), peer.catalog.clone(), sources, DefaultPap::default());
    let account = AccountId::generate().unwrap();
    let principal = Principal { account, organisation: id(0), client: Client::ORGANISATION, assets: None };
    let reader = access.reader(principal, Surface::Misp, Arc::downgrade(&request));
    assert!(reader.get(&partner_rosters::uuid(&hub.log.me, &world.partner.consortium)).unwrap().is_none());
    let transferred = reader.transferred(&reader.get(&id(1)).unwrap().unwrap()).unwrap().unwrap();
    assert_eq!((transferred.verified, transferred.country.as_deref()), (true, Some("AT")));
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_for_readers_go_by_the_origins_country_and_not_the_importers() {
    let world = World::unannounced(Link::Bridge).await;
    let hub = world.hub();
    world.import(green(1, 100));
    publish(hub, &event(2, 100, GREEN, &[GREEN])).await.unwrap();
    world.adopt(
        r#"@id("domestic") @words("only domestic objects") forbid (principal, action == Action::"export", resource)
        when { resource.originCountry != context.ownCountry };"#,
    );
    let is_shown = |number: u8| {
        let (sources, request) = (NationalSources::default(), Arc::new(()));
        let access =
            Access::new(hub.log.clone(), hub.policy.clone(), hub.catalog.clone(), sources, DefaultPap::default());
        let account = AccountId::generate().unwrap();
        let principal = Principal { account, organisation: id(0), client: Client::ORGANISATION, assets: None };
        let reader = access.reader(principal, Surface::Misp, Arc::downgrade(&request));
        reader.get(&id(number)).unwrap().is_some()
    };
    // Without the partner's roster, nothing says that the origin is Austrian too.
    assert_eq!([is_shown(1), is_shown(2)], [false, true]);
    hub.imports.announce(&world.chain).unwrap();
    assert!(is_shown(1));

    world.import(green(3, 100));
    world.replicate();
    until(|| served(&world.peer, 3).is_some()).await;
    let country = |number: u8| {
        let (catalog, snapshot) = (&world.peer.catalog, world.peer.log.membership.snapshot());
        let record = catalog.current(&id(number)).unwrap().live().unwrap();
        catalog.origin_country(&snapshot.roster, &record).unwrap().map(|country| country.to_string())
    };
    assert_eq!([country(2), country(3)], [None, Some("AT".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_with_the_proof_of_another_is_held() {
    let world = World::new(Link::Bridge).await;
    let mut objects = world.send(vec![green(1, 100)]);
    let object = &mut objects[0];
    (object.share, object.view) = green(2, 100);
    world.take(objects);
    world.replicate();
    let cases = review::cases(&world.peer.review).unwrap();
    assert!(matches!(&cases[..], [(_, Case::Received(case))] if case.reason == NotTaken::Origin), "{cases:?}");
    assert_eq!(hosts(&world.peer, 2), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_origin_that_must_not_be_named_is_not() {
    let world = World::new(Link::AirGap).await;
    let mut anonymous = event(1, 100, GREEN, &[GREEN]);
    anonymous["Event"]["Tag"] = json!([{ "name": GREEN }, { "name": "tlp:ex:chr" }]);
    world.import(whole(&anonymous));
    assert_eq!(from(world.hub(), 1), "a hub in north, through AT; origin verified");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partners_mass_withdrawal_waits_for_a_person_and_delays_no_own_erasure() {
    let world = World::new(Link::Bridge).await;
    let hub = world.hub();
    world.take(world.send((1..=11).map(|number| green(number, 100)).collect()));
    publish(hub, &event(20, 100, GREEN, &[GREEN])).await.unwrap();
    (1..=11).for_each(|number| assert!(world.withdraw(number, 100, Class::PersonalData)));
    let order = Order { uuid: id(20), class: Class::PersonalData, reason: "asked".to_owned(), by: "a test".to_owned() };
    hub.withdrawals.withdraw(&order).unwrap();
    let is_mass = |number: u8| hub.withdrawals.cases_of(&id(number)).unwrap()[0].is_mass;
    assert_eq!([is_mass(1), is_mass(11), is_mass(20)], [true, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_stop_delays_imports_and_no_withdrawal() {
    let world = World::new(Link::Bridge).await;
    let log = &world.hub().log;
    world.import(green(1, 100));
    let stop = crate::state::orders::Order { uid: 1_001, at: log.now(), reason: "a drill".to_owned() };
    log.membership.order(log.now(), |orders| orders.releases = Some(stop)).unwrap();
    assert!(matches!(world.import(green(2, 100)), RetryLater(_)));
    assert!(world.withdraw(1, 100, Class::Error));
    log.membership.order(log.now(), |orders| orders.releases = None).unwrap();
    assert_eq!(world.import(green(2, 100)), Published);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_and_retention_destroy_an_imported_object_and_publish_no_rest() {
    let world = World::new(Link::Bridge).await;
    let hub = world.hub();
    let end = jiff::Timestamp::from_second(hub.log.now().0 as i64 + 500).unwrap();
    let expiring = event(2, 100, GREEN, &[GREEN, format!("cresset:destroy-by=\"{end}\"").as_str()]);
    assert_eq!(world.take(world.send(vec![green(1, 100), whole(&expiring)])), [Published, Published]);
    let is_destroyed =
        |number: u8| matches!(&hub.catalog.own_copies(&id(number)).unwrap()[..], [only] if only.data_key.is_none());

    let request = EraseRequest {
        value: "host-2.evil-1.example".to_owned(),
        rest: Rest::Republish,
        reason: "request 7".to_owned(),
        objects: vec![id(1).hyphenated()],
        items: BTreeSet::new(),
    };
    let erasure = hub.subjects.erase(&request, 1_001).unwrap();
    assert!(erasure.objects[0].obstacle.as_ref().is_some_and(|obstacle| obstacle.contains("came by transfer")));
    assert!(is_destroyed(1));
    assert!(matches!(world.import(green(1, 200)), Suppressed(_)));

    world.south.pass(500);
    until(|| is_destroyed(2)).await;
}
