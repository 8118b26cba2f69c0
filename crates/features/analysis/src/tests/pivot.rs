//! Related objects and profiles, through their HTTPS routes.

use cresset_hub::access::{COMMON_ABOVE, FEATURES_MAX};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};

use super::*;

const PROFILE: &str = "/search/profile";
const PHISHING: &str = r#"misp-galaxy:mitre-attack-pattern="Phishing - T1566""#;
const ACTOR: &str = r#"misp-galaxy:threat-actor="Grey Heron""#;

fn domains(names: &[&str]) -> Vec<Value> {
    names.iter().map(|name| attribute(name, "", &[])).collect()
}

/// An indicator for detection that was last changed now.
fn fresh(hub: &TestGateway, number: u8, name: &str) -> Value {
    let mut fresh = attribute(name, "", &[]);
    (fresh["uuid"], fresh["to_ids"]) = (uuid(number).into(), true.into());
    fresh["timestamp"] = hub.context.hub.now().0.to_string().into();
    fresh
}

async fn related(hub: &TestGateway, key: &str, number: u8) -> TestResponse {
    hub.get(key, &format!("/search/related/{}", uuid(number))).await
}

async fn profile(hub: &TestGateway, key: &str, request: Value) -> Value {
    let reply = ask(hub, key, PROFILE, &request).await;
    assert_eq!(reply.status, StatusCode::OK, "{request}: {}", reply.text());
    reply.json()
}

fn column<'v>(list: &'v Value, pointer: &str) -> Vec<&'v str> {
    list.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_related_by_rare_values_and_say_why() {
    let (hub, key) = start().await;
    publish(&hub, 1, "One", &["tlp:green", PHISHING], &domains(&["a.example", "b.example", "google.com"])).await;
    publish(&hub, 2, "Both", &["tlp:green", PHISHING], &domains(&["A[.]example", "b.example", "c.example"])).await;
    publish(&hub, 3, "Technique", &["tlp:green", PHISHING], &domains(&["d.example"])).await;
    publish(&hub, 4, "Benign", &["tlp:green"], &domains(&["google.com"])).await;
    let mut exempt = attribute("e.example", "", &[]);
    exempt["disable_correlation"] = true.into();
    publish(&hub, 5, "Exempt", &["tlp:green"], &[exempt]).await;
    publish(&hub, 6, "Alone", &["tlp:green"], &domains(&["e.example"])).await;

    let answer = related(&hub, &key, 1).await.json();
    assert_eq!(column(&answer["related"], "/object/title"), ["Both"]);
    assert_eq!(column(&answer["related"][0]["reasons"], "/name"), ["a.example", "b.example", "T1566 Phishing"]);
    // Two values of three weigh 1 each.
    let score = answer["related"][0]["score"].as_f64().unwrap();
    assert!((score - 1.0 - (2.0_f64 / 3.0).sqrt()).abs() < 0.001, "{answer}");
    assert_eq!(answer["coverage"], json!({ "terms": 3, "looked_up": 2, "common": 0, "cut": false, "indexing": false }));
    for number in [3, 4, 5, 6] {
        assert_eq!(related(&hub, &key, number).await.json()["total"], 0, "{number}");
    }
    assert_eq!(related(&hub, &key, 7).await.status, StatusCode::NOT_FOUND);
    assert_eq!(hub.get(&key, "/search/related/seven").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_common_value_relates_nothing_and_its_objects_are_not_all_opened() {
    let (hub, key) = start().await;
    let limit = COMMON_ABOVE as u8;
    let common = domains(&["common.example"]);
    for number in 1..=limit {
        publish(&hub, number, "Visible", &["tlp:green"], &common).await;
    }
    let before = related(&hub, &key, 1).await;
    assert_eq!((&before.json()["total"], before.json()["related"].as_array().unwrap().len()), (&json!(49), 20));
    for number in 200..203 {
        publish(&hub, number, "Hidden", &["tlp:red"], &common).await;
    }
    assert_eq!(related(&hub, &key, 1).await.text(), before.text());

    for number in limit + 1..=limit + 20 {
        publish(&hub, number, "Visible", &["tlp:green"], &common).await;
        if number == limit + 1 {
            let answer = related(&hub, &key, 1).await.json();
            assert_eq!((&answer["total"], &answer["coverage"]["common"]), (&json!(0), &json!(1)));
        }
    }
    let opened = || hub.hub.services.catalog.counters().objects_opened;
    let before = opened();
    related(&hub, &key, 1).await;
    assert!(opened() - before < 60, "{}", opened() - before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_looked_up_in_part_and_says_so() {
    let (hub, key) = start().await;
    let many = Vec::from_iter((0..=FEATURES_MAX).map(|number| attribute(&format!("h{number}.example"), "", &[])));
    publish(&hub, 1, "List", &["tlp:green", PHISHING], &many).await;
    publish(&hub, 2, "Report", &["tlp:green", PHISHING], &many[..1]).await;
    let answer = related(&hub, &key, 1).await.json();
    assert_eq!((&answer["coverage"]["looked_up"], &answer["coverage"]["cut"]), (&json!(FEATURES_MAX), &json!(true)));
    assert_eq!(answer["related"][0]["shared_techniques"], 1);
    assert_eq!(related(&hub, &key, 2).await.json()["related"][0]["shared_values"], 1);
    // Values in a bulk list do not count as co-occurring.
    assert_eq!(profile(&hub, &key, json!({ "value": "h7.example" })).await["seen_with_values"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_tells_who_reported_a_value_how_it_scores_and_what_it_is_seen_with() {
    let (hub, key) = start().await;
    let others = domains(&["b.example", "google.com"]);
    publish(&hub, 1, "First", &["tlp:green", ACTOR], &[vec![fresh(&hub, 11, "a.example")], others].concat()).await;
    publish(&hub, 2, "Second", &["tlp:green", "tlp:ex:chr", PHISHING], &[fresh(&hub, 12, "a.example")]).await;

    let answer = profile(&hub, &key, json!({ "value": "A[.]example" })).await;
    assert_eq!((&answer["name"], &answer["verdict"]), (&json!("a.example"), &json!("active")), "{answer}");
    assert!(answer["score"].as_u64().unwrap() > 70, "{answer}");
    assert_eq!(column(&answer["objects"], "/title"), ["Second", "First"]);
    let reporters = Vec::from_iter(answer["reporters"].as_array().unwrap().iter().map(|it| &it["country"]));
    assert_eq!(reporters, [&json!("AT"), &Value::Null]);
    assert_eq!(column(&answer["seen_with_topics"], "/name"), ["Grey Heron", "T1566 Phishing"]);
    assert_eq!(column(&answer["seen_with_values"], "/name"), ["b.example"]);

    for (request, name, verdict, objects) in [
        (json!({ "topic": "actor:greyheron" }), "Grey Heron", "reported", 1),
        (json!({ "value": "t1566" }), "T1566 Phishing", "reported", 1),
        (json!({ "tag": "tlp:green" }), "tlp:green", "reported", 2),
        (json!({ "value": "google.com" }), "google.com", "benign", 1),
        (json!({ "value": "nowhere.example" }), "nowhere.example", "unknown", 0),
    ] {
        let answer = profile(&hub, &key, request).await;
        let facts = json!([answer["name"], answer["verdict"], answer["coverage"]["objects"]]);
        assert_eq!(facts, json!([name, verdict, objects]));
    }
    let long = "x".repeat(9_000);
    for request in [json!({}), json!({ "value": "a", "tag": "b" }), json!({ "topic": "heron" }), json!({ "tag": long })]
    {
        assert_eq!(ask(&hub, &key, PROFILE, &request).await.status, StatusCode::BAD_REQUEST);
    }

    let principal = hub.context.accounts.snapshot().all().next().unwrap().principal();
    let id = |number| ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
    let seen = hub.context.hub.now();
    let kind = SightingKind::FalsePositive;
    let sighting = Sighting { uuid: id(21), event: id(1), attribute: id(11), seen, kind };
    hub.context.sightings.store_reported(&principal, vec![(sighting, String::new())]).unwrap();
    let answer = profile(&hub, &key, json!({ "value": "a.example" })).await;
    let facts = json!([answer["verdict"], answer["score"], answer["sightings"][0]["false_positives"]]);
    assert_eq!(facts, json!(["false-positive", 0, 1]));
    assert_eq!(profile(&hub, &key, json!({ "value": "b.example" })).await["sightings"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vulnerability_is_exploited_once_a_list_has_it() {
    let (hub, key) = start().await;
    fill(&hub).await;
    let request = json!({ "value": "cve-2024-3094" });
    let answer = profile(&hub, &key, request.clone()).await;
    assert_eq!((&answer["verdict"], column(&answer["objects"], "/title")), (&json!("reported"), vec!["Cable cut"]));
    assert!(answer["explanation"].as_str().unwrap().starts_with("No list"), "{answer}");
    let list = json!([{ "cveId": "CVE-2024-3094", "euvdId": "EUVD-2024-1", "dateAdded": "2025-03-01", "sources": ["eukev_kev"] }]);
    crate::exploited::ExploitedListStore::new(&hub.context).import(list.to_string().as_bytes(), false).unwrap();
    let answer = profile(&hub, &key, request).await;
    assert_eq!((&answer["verdict"], &answer["exploited"]), (&json!("exploited"), &json!(["EUVD"])));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_batch_a_value_is_seen_with_its_own_event_only() {
    let (hub, key) = start().await;
    let event = |name: &str, malware: &str| {
        json!({
            "classification.type": "c2-server", "source.fqdn": name, "malware.name": malware, "tlp": "GREEN",
            "feed.name": "Tracker", "time.observation": "2026-03-01T12:00:00+00:00",
        })
    };
    hub.publish(INTELMQ_MEDIA_TYPE, format!("{}\n{}\n", event("a.example", "heron"), event("b.example", "egret")))
        .await;
    let answer = profile(&hub, &key, json!({ "value": "a.example" })).await;
    assert_eq!(
        (column(&answer["seen_with_topics"], "/name"), &answer["seen_with_values"]),
        (vec!["heron"], &json!([]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_objects_and_units_and_withdrawn_ones_leave_no_trace() {
    let (hub, _) = start().await;
    let keys =
        [hub.account(AccountKind::Constituent, &[]), hub.account(AccountKind::Person, &[TestPermission::Cleared])];
    publish(&hub, 1, "One", &["tlp:green", ACTOR, PHISHING], &domains(&["a.example", "b.example"])).await;
    publish(&hub, 2, "Two", &["tlp:green"], &domains(&["a.example"])).await;
    let answers = async || {
        let mut answers = Vec::new();
        for key in &keys {
            for request in [json!({ "value": "a.example" }), json!({ "tag": ACTOR }), json!({ "value": "c.example" })] {
                answers.push(ask(&hub, key, PROFILE, &request).await.text());
            }
            for number in [1, 2, 3] {
                answers.push(related(&hub, key, number).await.text());
            }
        }
        answers
    };
    let before = answers().await;
    publish(&hub, 3, "Secret", &["tlp:red", ACTOR, PHISHING], &domains(&["a.example", "c.example"])).await;
    publish(&hub, 4, "In part", &["tlp:green"], &[attribute("a.example", "", &["tlp:red"])]).await;
    assert_eq!(answers().await, before);

    publish(&hub, 5, "Mistake", &["tlp:green", ACTOR], &domains(&["a.example"])).await;
    assert_ne!(answers().await, before);
    let uuid = ObjectUuid::parse_hyphenated(&uuid(5)).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "an operator".into() };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    assert_eq!(answers().await, before);
}
