mod firewalls;
mod growth;
mod sharing;
mod storage;
mod zones;

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::access::{AccountId, Principal};
use cresset_hub::benign::BenignEntryOptions;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::text::format_utc_time;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_policy::Client;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use serde_json::{Value, json};

use crate::FeedsGateway;

const SAMPLE: &str = include_str!("../../../../../testnet/samples/intelmq.ndjson");
const TEXT: &str = "/feeds/blocklist/text";
/// Small, so that a pass over a few objects takes several steps.
const PASS_STEP: usize = 2;
/// The time at which the clock of a test hub starts.
const START: u64 = 1_800_000_000;
const GREEN: &[&str] = &["tlp:green", "PAP:GREEN"];

async fn start() -> (TestGateway, String) {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, PASS_STEP)));
    let key = hub.account(AccountKind::Organisation, &[]);
    (hub, key)
}

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("0b1c2d3e-0000-4000-8000-{number:012}")).unwrap()
}

fn attribute(type_name: &str, value: &str) -> Value {
    json!({ "type": type_name, "category": "Network activity", "value": value, "to_ids": true })
}

/// Its attributes are dated no earlier than the start, so that they are not stale.
fn event_of(number: u8, version: u64, attributes: &[Value], tags: &[&str]) -> String {
    let mut attributes = attributes.to_vec();
    attributes.iter_mut().for_each(|attribute| attribute["timestamp"] = json!(version.max(START).to_string()));
    let uuid = uuid(number).hyphenated();
    let tags = Vec::from_iter(tags.iter().map(|name| json!({ "name": name })));
    json!({ "Event": { "uuid": uuid, "timestamp": version.to_string(), "info": "x", "Tag": tags, "Attribute": attributes } }).to_string()
}

/// A MISP event with one domain.
fn event(number: u8, version: u64, domain: &str, tags: &[&str]) -> String {
    event_of(number, version, &[attribute("domain", domain)], tags)
}

fn mark_benign(hub: &TestGateway, value: &str) {
    let options = BenignEntryOptions { by: "an operator".into(), reason: "ours".into(), lifetime_s: None };
    cresset_tasks::block_in_place(|| {
        hub.context.publisher.benign().mark_benign_or_allowed(&[value.to_owned()], false, &options)
    })
    .unwrap();
}

fn withdraw(hub: &TestGateway, number: u8) {
    let order = LocalWithdrawalRequest {
        uuid: uuid(number),
        class: Class::Error,
        reason: "a mistake".into(),
        by: "an operator".into(),
    };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_hold_what_tlp_pap_and_roles_allow_of_all_formats() {
    let (hub, key) = start().await;
    hub.publish(INTELMQ_MEDIA_TYPE, SAMPLE.replace("2026-11-02", "2027-01-02")).await;
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "amber.example", &["tlp:amber", "PAP:GREEN"])).await;
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "passive.example", &["tlp:green"])).await;
    hub.publish(MISP_MEDIA_TYPE, event(3, 1, "Panel.badhost[.]example", &["tlp:clear", "PAP:CLEAR"])).await;
    let all = hub.get(&key, TEXT).await;
    assert_eq!(
        (all.text().as_str(), all.header("x-tlp")),
        ("203.0.113.41\namber.example\npanel.badhost.example\n", "TLP:AMBER")
    );
    let constituent = hub.account_of("Grid", AccountKind::Constituent, &[]);
    for (key, query) in [(&constituent, "?type=domain"), (&key, "?type=domain,url&tlp=green")] {
        let list = hub.get(key, &format!("{TEXT}{query}")).await;
        assert_eq!((list.text().as_str(), list.header("x-tlp")), ("panel.badhost.example\n", "TLP:GREEN"));
    }
    let zone = hub.get(&constituent, "/feeds/blocklist/rpz").await.text();
    let records = "@ NS localhost.\n32.41.113.0.203.rpz-ip CNAME .\npanel.badhost.example CNAME .\n*.panel.badhost.example CNAME .\n";
    assert!(zone.starts_with("; TLP:GREEN\n") && zone.ends_with(records), "{zone}");
    let rules = hub.get(&constituent, "/feeds/blocklist/suricata").await.text();
    assert_eq!(rules.lines().filter(|line| line.starts_with("alert ")).count(), 4, "{rules}");
    for query in ["?type=colour", "?last=soon", "?tlp=blue", "?limit=0", "?min_score=101", "?comments=some"] {
        assert_eq!(hub.get(&key, &format!("{TEXT}{query}")).await.status, StatusCode::BAD_REQUEST, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_etag_changes_with_the_visible_list_only() {
    let (hub, key) = start().await;
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", &["tlp:green", "PAP:GREEN"])).await;
    let etag = hub.get(&key, "/feeds/blocklist/rpz").await.header("etag").to_owned();
    let again = async || {
        let request = Request::get("/feeds/blocklist/rpz").header("authorization", &key).header("if-none-match", &etag);
        hub.send(request.body(Body::empty()).unwrap()).await
    };
    hub.hub.pass(3_600);
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "hidden.example", &["tlp:red", "PAP:GREEN"])).await;
    assert_eq!(again().await.status, StatusCode::NOT_MODIFIED);
    let recent = hub.get(&key, &format!("{TEXT}?last=10m")).await;
    assert!(recent.text().is_empty() && !recent.headers.contains_key("x-withheld-by"), "{recent:?}");
    hub.publish(MISP_MEDIA_TYPE, event(1, 3, "a.example", &["tlp:green"])).await;
    let emptied = again().await;
    assert!(!emptied.text().contains("example") && emptied.header("x-withheld-by") == "PAP", "{emptied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_and_expired_indicators_leave_a_cached_list() {
    let (hub, key) = start().await;
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", &["tlp:green", "PAP:GREEN"])).await;
    let created = "2020-01-01T00:00:00.000Z";
    let now = hub.context.hub.now().0;
    let indicator = json!({
        "type": "indicator", "spec_version": "2.1", "id": "indicator--0b1c2d3e-0000-4000-8000-000000000002",
        "created": created, "modified": created, "valid_from": created, "valid_until": format_utc_time(now + 3_600),
        "pattern_type": "stix", "pattern": "[domain-name:value = 'b.example']", "labels": ["tlp:green", "PAP:GREEN"],
    });
    hub.publish(STIX_MEDIA_TYPE, indicator.to_string()).await;
    assert_eq!(hub.get(&key, TEXT).await.text(), "a.example\nb.example\n");
    withdraw(&hub, 1);
    assert_eq!(hub.get(&key, TEXT).await.text(), "b.example\n");
    hub.hub.pass(3_600);
    assert_eq!(hub.get(&key, TEXT).await.text(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_is_listed_in_order_without_its_benign_values() {
    let (hub, key) = start().await;

    // Enough values to be checked on all cores. In sorted order, every second one is benign.
    let names = |domain: &str| Vec::from_iter((0..9_000).rev().map(|number| format!("host{number}.{domain}")));
    let mut listed = names("bad.example");
    let all = [names("ours.example"), listed.clone()].concat();
    let attributes = Vec::from_iter(all.iter().map(|name| attribute("domain", name)));
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &attributes, GREEN)).await;
    mark_benign(&hub, "ours.example");

    let list = hub.get(&key, TEXT).await;
    listed.sort();
    assert_eq!(Vec::from_iter(list.text().lines()), listed);
    assert_eq!(list.header("x-skipped-elements-count"), "9000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_has_one_entry_however_many_report_it() {
    let (hub, key) = start().await;
    let long = |end: &str| format!("the-same-first-sixteen-bytes.{end}.example");
    let first =
        [attribute("hostname", &long("b")), attribute("ip-src", "203.0.113.7"), attribute("domain", &long("a"))];
    let second = [attribute("domain", &long("b")), attribute("ip-dst|port", "203.0.113.7|443"), first[1].clone()];
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &first, GREEN)).await;
    hub.publish(MISP_MEDIA_TYPE, event_of(2, 1, &second, GREEN)).await;
    assert_eq!(hub.get(&key, TEXT).await.text(), format!("203.0.113.7\n{}\n{}\n", long("a"), long("b")));
    let zone = hub.get(&key, "/feeds/blocklist/rpz?type=domain").await.text();
    assert_eq!((zone.matches(" CNAME .").count(), zone.matches("*.").count()), (4, 2), "{zone}");
    assert_eq!(hub.get(&key, "/feeds/blocklist/suricata?type=ip").await.text().matches("alert ").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn last_and_min_score_follow_the_clock_and_the_last_sighting() {
    let (hub, key) = start().await;
    let mut scanner = attribute("ip-src", "203.0.113.7");
    scanner["last_seen"] = json!("2016-03-01T00:00:00Z");
    let attributes = [scanner, attribute("domain", "a.example")];
    hub.publish(MISP_MEDIA_TYPE, event_of(1, hub.context.hub.now().0, &attributes, GREEN)).await;
    let list = async |query: &str| hub.get(&key, &format!("{TEXT}?{query}")).await.text();
    assert_eq!(list("min_score=0").await, "203.0.113.7\na.example\n");
    assert_eq!([list("last=1h").await, list("min_score=79").await], ["a.example\n"; 2]);
    // The reader's checkpoint is still valid after this time, so this tests the lists' own expiry.
    hub.hub.pass(SECONDS_PER_DAY / 2);
    assert_eq!(
        [list("last=1h").await, list("min_score=79").await, list("min_score=30").await],
        ["", "", "a.example\n"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_leaves_a_cached_list_when_it_becomes_stale() {
    let (hub, key) = start().await;
    let mut ageing = attribute("ip-src", "203.0.113.7");
    ageing["last_seen"] = json!(format_utc_time(START - 95 * SECONDS_PER_DAY / 2));
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &[ageing], GREEN)).await;
    assert_eq!(hub.get(&key, TEXT).await.text(), "203.0.113.7\n");

    hub.hub.pass(SECONDS_PER_DAY / 2);
    let list = hub.get(&key, TEXT).await;
    assert!(list.text().is_empty() && list.header("x-cresset-notice").contains("stale"), "{list:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minimum_score_counts_sources_and_not_the_hubs_that_copy_them() {
    let mut hub = TestGateway::start().await;
    let key = hub.account(AccountKind::Organisation, &[]);
    let now = hub.context.hub.now().0;
    let list = |number: u8, count: u8| {
        let attributes = Vec::from_iter((0..count).map(|host| attribute("domain", &format!("h{host}.example"))));
        event_of(number, now, &attributes, GREEN)
    };
    hub.publish(MISP_MEDIA_TYPE, list(1, 13)).await;
    let peer = hub.peer("LU").await;
    let _origin = std::mem::replace(&mut hub.context, peer);
    hub.mount(Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, PASS_STEP)));
    for (number, count, expected) in [(2, 12, ""), (3, 1, "h0.example\n")] {
        hub.publish_with(list(number, count), PublishQuery { hold_s: Some(0), ..PublishQuery::default() })
            .await
            .unwrap();
        assert_eq!(hub.get(&key, &format!("{TEXT}?min_score=81")).await.text(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_positive_leaves_a_cached_list_whoever_else_reports_it() {
    let (hub, key) = start().await;
    let mut wrong = attribute("domain", "wrong.example");
    wrong["uuid"] = json!(uuid(100).hyphenated());
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &[wrong, attribute("domain", "a.example")], GREEN)).await;
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "wrong.example", GREEN)).await;
    assert_eq!(hub.get(&key, TEXT).await.text(), "a.example\nwrong.example\n");
    let account = AccountId::from_connector_name("a sensor");
    let seen = UnixSeconds(hub.context.hub.now().0);
    let reporter = Principal { account, organisation: uuid(200), client: Client::ORGANISATION, assets: None };
    let sighting =
        Sighting { uuid: uuid(101), event: uuid(1), attribute: uuid(100), seen, kind: SightingKind::FalsePositive };
    hub.context.sightings.store_reported(&reporter, vec![(sighting, String::new())]).unwrap();
    assert_eq!(hub.get(&key, TEXT).await.text(), "a.example\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_list_is_not_served_beyond_the_label_of_a_new_version() {
    let (hub, key) = start().await;
    let constituent = hub.account_of("Grid", AccountKind::Constituent, &[]);
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", GREEN)).await;
    let both = async || [hub.get(&key, TEXT).await.text(), hub.get(&constituent, TEXT).await.text()];
    assert_eq!(both().await, ["a.example\n"; 2]);
    hub.publish(MISP_MEDIA_TYPE, event(1, 3, "a.example", &["tlp:amber", "PAP:GREEN"])).await;
    assert_eq!(both().await, ["a.example\n", ""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_list_follows_embargoes_and_the_policy() {
    let (hub, key) = start().await;
    let constituent = hub.account_of("Grid", AccountKind::Constituent, &[]);
    let embargo = format!("cresset:not-before=\"{}\"", format_utc_time(hub.context.hub.now().0 + 3_600));
    let mut later = attribute("domain", "b.example");
    later["Tag"] = json!([{ "name": embargo }]);
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &[attribute("domain", "a.example"), later], GREEN)).await;
    let both = async || [hub.get(&key, TEXT).await.text(), hub.get(&constituent, TEXT).await.text()];
    assert_eq!(both().await, ["a.example\nb.example\n", "a.example\n"]);
    hub.hub.pass(3_600);
    assert_eq!(both().await, ["a.example\nb.example\n"; 2]);
    let policies = r#"@id("own-only") @words("only our own systems")
        forbid (principal, action == Action::"export", resource) when { !principal.own };"#;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.context.hub.now() };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.hub.services.policy, &proposal, &by)).unwrap();
    assert_eq!(both().await, ["a.example\nb.example\n", ""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_list_says_why_and_reveals_nothing_hidden() {
    let mut hub = TestGateway::start().await;
    let feeds = Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, PASS_STEP));
    hub.mount(feeds.clone());
    let key = hub.account_of("Grid", AccountKind::Constituent, &[]);
    let commented = async || hub.get(&key, &format!("{TEXT}?comments=true")).await.text();
    let nothing = commented().await;
    assert!(nothing.starts_with("# The list is empty.\n# This account sees no detection indicator"), "{nothing}");
    assert!(!feeds.block_lists.refresh_and_report_status().unwrap().withheld_by_pap);

    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "hidden.example", &["tlp:amber"])).await;
    assert_eq!(commented().await, nothing);
    assert!(feeds.block_lists.refresh_and_report_status().unwrap().withheld_by_pap);

    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "passive.example", &["tlp:green"])).await;
    let plain = hub.get(&key, TEXT).await;
    assert!(plain.body.is_empty() && plain.header("x-cresset-notice").contains("[national.default_pap]"), "{plain:?}");
    for (route, sign) in [("rpz", ';'), ("suricata", '#')] {
        let text = hub.get(&key, &format!("/feeds/blocklist/{route}")).await.text();
        assert!(text.lines().any(|line| line.starts_with(sign) && line.contains("[national.default_pap]")), "{text}");
    }

    hub.publish(MISP_MEDIA_TYPE, event_of(3, 1, &[attribute("ip-dst", "8.8.8.8")], GREEN)).await;
    let benign = hub.get(&key, &format!("{TEXT}?type=ip&comments=true")).await.text();
    assert_eq!(benign, "# The list is empty.\n# Values that are known as benign: 1.\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_pass_over_all_objects_continues_and_misses_no_change() {
    let (hub, _) = start().await;
    for number in 1..=5 {
        hub.publish(MISP_MEDIA_TYPE, event(number, 1, &format!("host{number}.example"), GREEN)).await;
    }
    let lists = super::service::BlockLists::new(&hub.context, PASS_STEP);
    let mut view = super::view::BlockListView::default();
    let request = Arc::new(());
    let refresh = |view: &mut super::view::BlockListView, request| {
        cresset_tasks::block_in_place(|| {
            view.refresh(&lists.load_refresh_inputs(&lists.create_internal_reader(request)).unwrap()).is_ok()
        })
    };
    assert!(refresh(&mut view, Arc::downgrade(&request)));
    // As if a pass had stopped before the fourth object. The missing second one shows that it does not begin again.
    view.parts.retain(|object, _| [uuid(1), uuid(3)].contains(object));
    view.unread_from = Some(uuid(4));
    withdraw(&hub, 1);
    assert!(!refresh(&mut view, std::sync::Weak::new()));
    assert!(refresh(&mut view, Arc::downgrade(&request)));
    assert_eq!(Vec::from_iter(view.parts.keys().copied()), [3, 4, 5].map(uuid));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_positive_outlives_its_attribute_for_those_who_could_see_that() {
    let (hub, key) = start().await;
    let constituent = hub.account_of("Grid", AccountKind::Constituent, &[]);
    let both = async || [hub.get(&key, TEXT).await.text(), hub.get(&constituent, TEXT).await.text()];
    let mut wrong = attribute("domain", "wrong.example");
    wrong["uuid"] = json!(uuid(100).hyphenated());
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &[wrong], &["tlp:amber", "PAP:GREEN"])).await;
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "wrong.example", GREEN)).await;
    assert_eq!(both().await, ["wrong.example\n"; 2]);

    let account = AccountId::from_connector_name("a sensor");
    let reporter = Principal { account, organisation: uuid(200), client: Client::ORGANISATION, assets: None };
    let seen = hub.context.hub.now();
    let sighting =
        Sighting { uuid: uuid(101), event: uuid(1), attribute: uuid(100), seen, kind: SightingKind::FalsePositive };
    hub.context.sightings.store_reported(&reporter, vec![(sighting, String::new())]).unwrap();
    withdraw(&hub, 1);
    assert_eq!(both().await, ["", "wrong.example\n"]);

    assert!(
        hub.context
            .sightings
            .remove_first_removable_sighting(&reporter, &sighting.uuid, |uuid| *uuid == sighting.uuid)
            .unwrap()
    );
    assert_eq!(both().await, ["wrong.example\n"; 2]);
}
