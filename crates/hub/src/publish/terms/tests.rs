//! Who gets and who reads each version of an event, at a hub whose peers are EE and LU.

use cresset_policy::{Client, ClientKind, ExportSurface, PolicySourceText};
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::queues::QueueNumber;
use serde_json::json;

use super::*;
use crate::access::{AccessService, AccountId, CarriedMarkings, OutputTarget, Principal};
use crate::catalog::ownership::derive_source_organisation_id;
use crate::log::two_person::OperatorApproval;
use crate::policy::national::{self, NationalPolicyProposal};
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishedObject;
use crate::startup::fixture::TestHub;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";
const NEIGHBOURS: &str = "[[share]]\nid = 'neighbours'\nsource = ['operators']\nup_to = 'amber'\nto = ['LU']\n";

struct Bench(TestHub);

impl Bench {
    async fn start() -> Self {
        Self(TestHub::start(|_| ()).await)
    }

    fn adopt(&self, table: &str) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("sharing.toml"), table).unwrap();
        let policies = PolicySourceText::read(folder.path()).unwrap().text().to_owned();

        let hub = &self.0.services;
        let proposal = NationalPolicyProposal { name: "law".into(), version: None, policies };
        let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.log.now() };
        cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.policy, &proposal, &by)).unwrap();
    }

    /// Publishes a version with one address for each of `labels`. The first is also the event's; "" is no label.
    async fn publish(&self, version: u64, labels: &[&str], query: PublishQuery) -> PublishedObject {
        let tags = |label: &str| if label.is_empty() { json!([]) } else { json!([{ "name": format!("tlp:{label}") }]) };
        let attributes = Vec::from_iter(labels.iter().enumerate().map(|(number, label)| {
            let value = format!("203.0.114.{}", number + 1);
            json!({ "type": "ip-dst", "category": "Network activity", "value": value, "Tag": tags(label) })
        }));
        let event = json!({ "Event": {
            "uuid": EVENT, "timestamp": (version * 100).to_string(), "info": "Beacons", "distribution": "3",
            "Tag": tags(labels[0]), "Attribute": attributes,
        } });

        let user = query.source.is_none().then_some(1_001);
        let publisher = &self.0.services.publisher;
        publisher.publish(user, event.to_string().into_bytes(), query).await.unwrap().objects.remove(0)
    }

    async fn recipients(&self, version: u64, label: &str, query: PublishQuery) -> String {
        let hubs = self.publish(version, &[label], query).await.hubs;
        let mut countries =
            Vec::from_iter(hubs.into_iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country));
        countries.sort();
        countries.join(",")
    }

    fn destroy_by(&self) -> Option<UnixSeconds> {
        self.0.services.catalog.current_version(&event()).unwrap().live().unwrap().retain_until
    }

    /// Whether a person, a system, a constituent and a person's TAXII client get the event.
    fn readers(&self) -> [bool; 4] {
        let hub = &self.0.services;
        let (sources, default_pap) = Default::default();
        let access = AccessService::new(hub.log.clone(), hub.policy.clone(), hub.catalog.clone(), sources, default_pap);
        let reads = |kind, output| {
            let client = Client { need_to_know: true, ..Client::new(kind) };
            let account = AccountId::from_connector_name("reader");
            let principal = Principal { account, organisation: ObjectUuid([7; 16]), client, assets: None };
            access.reader(principal, output, std::sync::Weak::new()).get(&event()).unwrap().is_some()
        };
        [
            reads(ClientKind::Person, OutputTarget::INTERACTIVE),
            reads(ClientKind::Organisation, OutputTarget::INTERACTIVE),
            reads(ClientKind::Constituent, OutputTarget::INTERACTIVE),
            reads(ClientKind::Person, OutputTarget::for_machine(ExportSurface::Taxii, CarriedMarkings::All)),
        ]
    }
}

fn event() -> ObjectUuid {
    ObjectUuid::parse_hyphenated(EVENT).unwrap()
}

fn plain() -> PublishQuery {
    PublishQuery::default()
}

fn to(hubs: &str) -> PublishQuery {
    PublishQuery { to: Some(hubs.into()), ..plain() }
}

fn only_to(hubs: &str) -> PublishQuery {
    PublishQuery { only: true, ..to(hubs) }
}

fn from_feed(query: PublishQuery) -> PublishQuery {
    PublishQuery { source: Some("feed:open".into()), ..query }
}

#[tokio::test(flavor = "multi_thread")]
async fn recipients_and_only_last_until_they_are_lifted() {
    let hub = Bench::start().await;
    assert_eq!(hub.recipients(1, "green", only_to("EE")).await, "EE");
    assert_eq!(hub.recipients(1, "green", plain()).await, "EE");
    assert_eq!(hub.recipients(2, "green", plain()).await, "EE");
    assert_eq!(hub.recipients(3, "green", to("LU")).await, "LU");
    assert_eq!(hub.recipients(4, "green", to("all")).await, "EE,LU");
    assert_eq!(hub.recipients(5, "green", plain()).await, "EE,LU");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destroy_by_time_lasts_until_it_is_lifted() {
    let hub = Bench::start().await;
    let until = |time: &str| PublishQuery { destroy_by: Some(time.into()), ..plain() };
    hub.publish(1, &["green"], until("2090-01-01")).await;
    let time = hub.destroy_by().unwrap();

    hub.publish(2, &["green"], plain()).await;
    assert_eq!(hub.destroy_by(), Some(time));
    hub.publish(3, &["green"], until("none")).await;
    hub.publish(4, &["green"], plain()).await;
    assert_eq!(hub.destroy_by(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn inherited_recipients_get_no_stricter_label_than_before() {
    let hub = Bench::start().await;
    let count_units = |object: PublishedObject| object.hubs.iter().map(|hub| hub.released.len()).max();
    let first = count_units(hub.publish(1, &["amber"], to("EE")).await);
    assert_eq!(count_units(hub.publish(2, &["amber", "red"], plain()).await), first);
    assert_eq!(hub.recipients(3, "amber+strict", plain()).await, "");
    assert_eq!(hub.recipients(4, "amber", plain()).await, "EE");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_person_passes_on_red_to_inherited_recipients() {
    let hub = Bench::start().await;
    assert_eq!(hub.recipients(1, "red", to("EE")).await, "EE");
    assert_eq!(hub.recipients(2, "red", plain()).await, "EE");
    assert_eq!(hub.recipients(3, "red", from_feed(plain())).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_is_gone_from_a_connectors_section_gets_no_more() {
    let hub = Bench::start().await;
    assert_eq!(hub.recipients(1, "amber", from_feed(to("EE"))).await, "EE");
    assert_eq!(hub.recipients(2, "amber", from_feed(plain())).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_is_read_afresh_and_yields_to_stated_recipients() {
    let hub = Bench::start().await;
    hub.adopt(NEIGHBOURS);
    assert_eq!(hub.recipients(1, "amber", plain()).await, "LU");
    assert_eq!(hub.recipients(2, "amber+strict", plain()).await, "");
    assert_eq!(hub.recipients(3, "", plain()).await, "");

    hub.adopt(&NEIGHBOURS.replace("LU", "EE"));
    assert_eq!(hub.recipients(4, "amber", plain()).await, "EE");
    assert_eq!(hub.recipients(5, "amber", to("LU")).await, "LU");
    assert_eq!(hub.recipients(6, "amber", plain()).await, "LU");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_does_not_take_an_object_out_of_its_sources_rules() {
    let hub = Bench::start().await;
    hub.adopt(NEIGHBOURS);
    assert_eq!(hub.recipients(1, "green", from_feed(plain())).await, "EE,LU");
    assert_eq!(hub.recipients(2, "amber", plain()).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_label_does_not_widen_what_a_person_has_addressed() {
    let hub = Bench::start().await;
    hub.adopt("[[share]]\nid = 'open'\nsource = ['feed:open']\nunlabelled = 'green'\n");
    assert_eq!(hub.recipients(1, "", from_feed(plain())).await, "EE,LU");
    assert_eq!(hub.recipients(2, "", to("EE")).await, "EE");
    assert_eq!(hub.recipients(3, "", from_feed(plain())).await, "EE");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_own_people_read_a_kept_object_until_it_is_addressed() {
    for addressed in ["constituents", "EE"] {
        let hub = Bench::start().await;
        hub.publish(1, &["amber"], plain()).await;
        assert_eq!(hub.readers(), [true, false, false, false]);

        let head = hub.0.services.catalog.feed_head().unwrap();
        hub.publish(1, &["amber"], plain()).await;
        assert_eq!(hub.0.services.catalog.feed_head().unwrap(), head);

        hub.publish(1, &["amber"], to(addressed)).await;
        assert_eq!(hub.readers(), [true; 4], "{addressed}");
        assert!(hub.0.services.catalog.feed_head().unwrap() > head);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_successor_of_a_held_version_inherits_its_limits_also_when_it_leaves() {
    let hub = Bench::start().await;
    let held = |query| PublishQuery { hold_s: Some(600), ..query };
    hub.publish(1, &["green"], plain()).await;
    hub.publish(2, &["green"], held(only_to("EE"))).await;
    let number = hub.publish(3, &["green"], held(plain())).await.waiting.unwrap();

    let sent =
        cresset_tasks::block_in_place(|| hub.0.services.publisher.approve_waiting(1_002, &[QueueNumber(number)]));
    let hubs = sent.unwrap().objects.remove(0).hubs;
    assert_eq!(Vec::from_iter(hubs.iter().filter(|hub| !hub.released.is_empty()).map(|hub| &*hub.country)), ["EE"]);
    assert_eq!(hub.recipients(4, "green", plain()).await, "EE");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_successor_passes_on_what_it_took_away_and_nothing_else() {
    let cases = [
        ("green", plain(), only_to("EE"), "EE"),
        ("amber", to("EE,LU"), to("EE"), "EE"),
        ("amber", to("EE"), to("EE,LU"), "EE"),
        ("amber", to("EE"), to("LU"), ""),
        ("green", only_to("EE"), to("all"), "EE"),
    ];
    for (label, first, rejected, expected) in cases {
        let hub = Bench::start().await;
        hub.publish(1, &[label], first).await;
        let number = hub.publish(2, &[label], PublishQuery { hold_s: Some(600), ..rejected }).await.waiting.unwrap();
        cresset_tasks::block_in_place(|| hub.0.services.publisher.reject_waiting(&[QueueNumber(number)])).unwrap();

        assert_eq!(hub.recipients(3, label, plain()).await, expected);
        hub.publish(4, &[label], to("all,EE,LU")).await;
        assert_eq!(hub.recipients(5, label, plain()).await, "EE,LU");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_without_stored_terms_has_the_source_of_its_owner() {
    let hub = Bench::start().await;
    let publisher = &hub.0.services.publisher;

    // Without a source, the event is stored as 0.5.0 stored it.
    let old = json!({ "uuid": EVENT, "timestamp": "100", "info": "Beacons", "Tag": [{ "name": "tlp:green" }] });
    publisher.publish_from_gateway(old.to_string().into_bytes().into(), Default::default()).await.unwrap();
    publisher.assign_to_organisation(&event(), &derive_source_organisation_id("misp/open")).unwrap();
    hub.adopt("[[limit]]\nid = 'open'\nsource = ['feed:open']\nonly_to = ['LU']\n");
    assert_eq!(hub.readers(), [true; 4]);

    publisher.register_connector("misp/open", Some("feed:open".into()));
    assert_eq!(hub.readers(), [true, true, false, true]);
    assert_eq!(hub.recipients(2, "green", plain()).await, "LU");
}

#[tokio::test(flavor = "multi_thread")]
async fn constituents_wait_for_the_second_person_although_no_hub_is_addressed() {
    let hub = Bench::start().await;
    hub.adopt("[[limit]]\nid = 'amber'\nat_least = 'amber'\nsecond_person = true\n");
    let object = hub.publish(1, &["amber"], to("constituents")).await;
    assert_eq!(object.causes, ["second-person:amber"]);

    let numbers = [QueueNumber(object.waiting.unwrap())];
    for (user, readers) in [(1_001, [true, false, false, false]), (1_002, [true; 4])] {
        cresset_tasks::block_in_place(|| hub.0.services.publisher.approve_waiting(user, &numbers)).unwrap();
        assert_eq!(hub.readers(), readers, "{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_that_only_constituents_would_read_needs_the_second_person_too() {
    let hub = Bench::start().await;
    hub.adopt("[[limit]]\nid = 'amber'\nat_least = 'amber'\nsecond_person = true\n");

    let object = hub.publish(1, &["green", "amber"], plain()).await;
    assert_eq!(object.causes, ["second-person:amber"]);
    assert_eq!(hub.readers(), [true, false, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_plan_keeps_the_terms_that_were_stated() {
    let hub = Bench::start().await;
    hub.publish(1, &["green"], only_to("EE")).await;

    let publisher = &hub.0.services.publisher;
    let document = json!({ "uuid": EVENT, "timestamp": "200", "info": "Beacons", "Tag": [{ "name": "tlp:green" }] });
    let document = document.to_string().into_bytes();
    let dry_run = PublishQuery { dry_run: true, plan_out: true, ..to("all") };
    let saved = publisher.publish(Some(1_001), document.clone(), dry_run).await.unwrap().plan.unwrap();
    let plan = data_encoding::BASE64.decode(saved.file.as_bytes()).unwrap();

    let query = PublishQuery { plan_bytes: Some(plan.len() as u64), ..plain() };
    publisher.publish(Some(1_001), [plan, document].concat(), query).await.unwrap();
    assert_eq!(hub.recipients(3, "green", plain()).await, "EE,LU");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_still_waits_if_an_erasure_removes_the_reason_for_the_second_person() {
    let hub = Bench::start().await;
    hub.publish(1, &["green"], plain()).await;
    hub.adopt("[[limit]]\nid = 'amber'\nat_least = 'amber'\nsecond_person = true\n");
    hub.publish(2, &["green", "amber"], to("EE")).await;

    let publisher = &hub.0.services.publisher;
    let old = publisher.review().list_waiting().unwrap().remove(0);
    let rest = json!({ "uuid": EVENT, "timestamp": "200", "info": "Beacons", "Tag": [{ "name": "tlp:green" }] });
    cresset_tasks::block_in_place(|| publisher.replace_waiting_document(&old, rest.to_string().into_bytes())).unwrap();

    let [(number, waiting)] = &publisher.review().list_waiting().unwrap()[..] else { panic!("the rest is lost") };
    assert_ne!(*number, old.0);
    assert_eq!(waiting.cause_names(), ["second-person:amber"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_whose_values_all_stay_is_not_released_as_an_empty_event() {
    let hub = Bench::start().await;
    let query = PublishQuery { label: Some("green".into()), title: Some("Networks".into()), ..plain() };
    let publish = async |list: &str| {
        let publisher = &hub.0.services.publisher;
        publisher.publish_file(Some(1_001), list.into(), query.clone()).await.unwrap().objects.remove(0)
    };

    let private = publish("10.1.2.3\n10.1.2.4\n").await;
    assert!(private.views.is_empty() && private.hubs.iter().all(|hub| hub.released.is_empty()), "{private:?}");
    assert_eq!(private.unclear.len(), 1, "{private:?}");
    assert!(private.not_released.unwrap().reason.starts_with("none of its values may leave"));

    // An answer to the review is planned with the stored options.
    let waiting = hub.0.services.publisher.review().list_waiting().unwrap();
    assert!(waiting[0].1.to_parameters().is_for_file_without_uuid());
    assert!(!publish("10.1.2.5\nbeacon.evil.example\n").await.views.is_empty());
}
