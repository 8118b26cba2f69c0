//! The search and the look-up of lists, through their HTTPS routes.

mod entities;
mod evidence;
mod pivot;
mod ranking;
mod resolver;
mod saved;

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::AnalysisGateway;

const OBJECTS: &str = "/search/objects";
const VALUES: &str = "/search/values";

async fn start() -> (TestGateway, String) {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(AnalysisGateway::new(&hub.context)));
    let key = hub.account(AccountKind::Organisation, &[TestPermission::ReadOnly]);
    (hub, key)
}

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-{number:012}")
}

fn tags(names: &[&str]) -> Value {
    names.iter().map(|name| json!({ "name": name })).collect()
}

fn attribute(value: &str, comment: &str, labels: &[&str]) -> Value {
    json!({ "type": "domain", "category": "Network activity", "value": value, "comment": comment, "Tag": tags(labels) })
}

/// Publishes a MISP event, in a later second than the one before.
async fn publish(hub: &TestGateway, number: u8, title: &str, labels: &[&str], attributes: &[Value]) {
    hub.hub.pass(2);
    let event = json!({ "Event": {
        "uuid": uuid(number), "timestamp": "1790000000", "info": title, "Tag": tags(labels), "Attribute": attributes,
        "Orgc": { "name": "Grid SOC", "uuid": uuid(99) },
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

async fn ask(hub: &TestGateway, key: &str, route: &str, request: &Value) -> TestResponse {
    hub.post(key, route, "application/json", request.to_string()).await
}

async fn page(hub: &TestGateway, key: &str, request: &Value) -> Value {
    let reply = ask(hub, key, OBJECTS, request).await;
    assert_eq!(reply.status, StatusCode::OK, "{request}: {}", reply.text());
    reply.json()
}

fn numbers(page: &Value) -> Vec<u8> {
    let number = |hit: &Value| hit["object"]["uuid"].as_str().unwrap()[24..].parse::<u8>().unwrap();
    page["hits"].as_array().unwrap().iter().map(number).collect()
}

/// Events 1 to 3, the STIX bundle 4 and the alert 5.
async fn fill(hub: &TestGateway) {
    let actor = r#"misp-galaxy:threat-actor="APT 28""#;
    let lure = attribute("lure.heron-mail.org", "Landing page of the second wave", &[]);
    publish(hub, 1, "Operation Héron hits Straßburg", &["tlp:green", actor], std::slice::from_ref(&lure)).await;
    publish(hub, 2, "=Ransomware at a plant", &["tlp:amber", r#"misp-galaxy:sector="Energy""#], &[lure]).await;
    let other = attribute("other.heron-mail.org", "", &[]);
    publish(hub, 3, "Another heron", &["tlp:green", "tlp:ex:chr"], &[other]).await;
    hub.hub.pass(2);
    let bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid(4)), "objects": [{
        "type": "intrusion-set", "spec_version": "2.1", "id": format!("intrusion-set--{}", uuid(40)), "name": "APT28",
        "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z", "description": "Runs HERON.",
        "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
    }]});
    hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    hub.hub.pass(2);
    let alert = json!({
        "id": uuid(5), "version": 1, "tlp": "TLP:GREEN", "kind": "sensor", "severity": "high", "title": "Cable cut",
        "description": "After CVE-2024-3094 was used", "sectors": ["energy"], "aware_at": 1_790_000_000,
        "sensor": { "kind": "das", "asset": "Cable 2", "geometry": { "type": "Point", "coordinates": [24.5, 59.5] } },
    });
    hub.publish(ALERT_MEDIA_TYPE, alert.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn words_values_topics_and_filters_select_objects_of_every_format() {
    let (hub, key) = start().await;
    fill(&hub).await;
    let cases: [(Value, &[u8]); 21] = [
        (json!({}), &[5, 4, 3, 2, 1]),
        (json!({ "text": "HERON" }), &[4, 3, 1]),
        (json!({ "text": "strassburg heron" }), &[1]),
        (json!({ "text": "apt-28" }), &[4, 1]),
        (json!({ "text": "ransom*" }), &[2]),
        (json!({ "text": "\"second wave\"", "sort": "oldest" }), &[1, 2]),
        (json!({ "text": "\"wave second\"" }), &[]),
        (json!({ "text": "plant lure[.]heron-mail[.]org" }), &[2]),
        (json!({ "text": "cve-2024-3094" }), &[5]),
        (json!({ "text": uuid(3) }), &[3]),
        (json!({ "values": ["*.heron-mail.org"], "text": "heron" }), &[3, 1]),
        (json!({ "topics": ["actor:Apt28"] }), &[4, 1]),
        (json!({ "sectors": ["energy", "health"] }), &[5, 2]),
        (json!({ "formats": ["stix", "alert"] }), &[5, 4]),
        (json!({ "tlp": ["amber"] }), &[2]),
        // Policy withholds the origin of event 3.
        (json!({ "countries": ["at"], "text": "heron" }), &[4, 1]),
        (json!({ "countries": ["EE"] }), &[]),
        (json!({ "until": "2020-01-01" }), &[]),
        (json!({ "since": "24h", "formats": ["misp"] }), &[3, 2, 1]),
        (json!({ "since": "2020-12", "until": "2999", "formats": ["misp"] }), &[3, 2, 1]),
        (json!({ "sort": "title" }), &[3, 4, 5, 1, 2]),
    ];
    for (request, expected) in cases {
        let page = page(&hub, &key, &request).await;
        assert_eq!(numbers(&page), expected, "{request}");
        assert_eq!((&page["total"], &page["as_prefixes"]), (&json!(expected.len()), &json!(false)), "{request}");
    }

    let hits = page(&hub, &key, &json!({ "text": "heron" })).await["hits"].take();
    let snippet = json!({ "field": "title", "before": "Operation ", "text": "Héron", "after": " hits Straßburg" });
    assert_eq!((&hits[2]["snippet"], &hits[0]["snippet"]["field"]), (&snippet, &json!("description")));
    let source = |hit: &Value| json!([hit["object"]["country"], hit["object"]["organisation"]]);
    assert_eq!([source(&hits[1]), source(&hits[2])], [json!([null, null]), json!(["AT", "Grid SOC"])]);
    // Rows are the same whether they come from the summary or from the object.
    let listed = page(&hub, &key, &json!({})).await["hits"].take();
    assert_eq!([0, 1, 2].map(|at| &hits[at]["object"]), [1, 2, 4].map(|at| &listed[at]["object"]));
    let since = listed[1]["object"]["stored_at"].to_string();
    assert_eq!(numbers(&page(&hub, &key, &json!({ "since": since })).await), [5, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_follow_each_other_and_a_word_that_nothing_has_is_tried_as_a_prefix() {
    let (hub, key) = start().await;
    fill(&hub).await;
    for (sort, expected) in [("newest", [4, 3, 1]), ("oldest", [1, 3, 4]), ("title", [3, 4, 1])] {
        let mut request = json!({ "text": "hero", "sort": sort, "limit": 2 });
        let mut found = Vec::<u8>::new();
        for is_last in [false, true] {
            let page = page(&hub, &key, &request).await;
            assert_eq!((page["next"].is_null(), page["as_prefixes"] == true), (is_last, true), "{page}");
            found.extend(numbers(&page));
            request["cursor"] = page["next"].clone();
        }
        assert_eq!(found, expected, "{sort}");
    }
    for (text, expected) in [("ransomwa", 1), ("ransomwork", 0), ("\"ransom\"", 0)] {
        assert_eq!(numbers(&page(&hub, &key, &json!({ "text": text })).await).len(), expected, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_objects_change_no_byte_and_hidden_units_match_nothing() {
    let (hub, _) = start().await;
    let key = hub.account_of("Grid", AccountKind::Constituent, &[]);
    fill(&hub).await;
    let open = attribute("open.heron-mail.org", "", &[]);
    let closed = attribute("closed.example", "Egret", &["tlp:amber"]);
    publish(&hub, 6, "Partly shown", &["tlp:green"], &[open, closed]).await;
    let requests = [
        (OBJECTS, json!({ "limit": 2 })),
        (OBJECTS, json!({ "text": "heron", "limit": 3 })),
        (OBJECTS, json!({ "text": "hero", "sort": "title", "limit": 1 })),
        (OBJECTS, json!({ "text": "egret" })),
        (OBJECTS, json!({ "topics": ["actor:APT28"], "export": "csv" })),
        (OBJECTS, json!({ "tlp": ["amber", "red"] })),
        (VALUES, json!({ "text": "lure.heron-mail.org closed.example" })),
    ];
    let answers = async || {
        let mut answers = Vec::new();
        for (route, request) in &requests {
            let reply = ask(&hub, &key, route, request).await;
            assert_eq!(reply.status, StatusCode::OK, "{request}");
            answers.push(reply.text());
        }
        answers
    };
    let before = answers().await;
    assert!(before[3].contains(r#""hits":[]"#) && before[5].contains(r#""hits":[]"#), "{before:?}");
    assert!(before[0].contains("Partly shown") && before[0].contains("Grid SOC"), "{before:?}");
    for (number, label) in [(7, "tlp:amber"), (8, "tlp:red")] {
        let labels = [label, r#"misp-galaxy:threat-actor="APT28""#];
        publish(&hub, number, "A hero, a heron, an egret", &labels, &[attribute("lure.heron-mail.org", "", &[])]).await;
    }
    assert_eq!(answers().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn red_is_logged_and_never_exported_and_what_is_withdrawn_is_gone() {
    let (hub, _) = start().await;
    let cleared = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    for (number, title, label) in [(1, "=Heron, open", "tlp:green"), (2, "Heron, closed", "tlp:red")] {
        publish(&hub, number, title, &[label], &[attribute(&format!("host{number}.example"), "", &[])]).await;
    }
    let reads = || hub.context.access.read_access_log(0, 99).unwrap().len();
    let logged = reads();
    assert_eq!(numbers(&page(&hub, &cleared, &json!({ "text": "heron", "export": "json" })).await), [1]);
    let csv = ask(&hub, &cleared, OBJECTS, &json!({ "text": "heron", "export": "csv" })).await.text();
    let lines = Vec::from_iter(csv.lines());
    assert!(
        lines.len() == 2 && lines[1].starts_with(&format!("{},\"'=Heron, open\",misp,TLP:GREEN,AT,", uuid(1))),
        "{csv}"
    );
    assert_eq!(reads(), logged);
    assert_eq!(numbers(&page(&hub, &cleared, &json!({ "text": "heron" })).await), [2, 1]);
    assert_eq!(reads(), logged + 1);

    let uuid = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "an operator".into() };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    assert!(numbers(&page(&hub, &cleared, &json!({ "text": "open" })).await).is_empty());
    assert!(hub.files_containing("heron").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_becomes_a_table_of_known_and_unknown() {
    let (hub, key) = start().await;
    fill(&hub).await;
    let text = "lure[.]heron-mail[.]org, other.heron-mail.org\nIt asks 8.8.8.8 for the name every hour.\n=cmd";
    let rows = ask(&hub, &key, VALUES, &json!({ "text": text })).await.json()["values"].take();
    let brief = |row: &Value| json!([row["kind"], row["objects"], row["countries"], row["benign"].is_string()]);
    let expected = json!([
        ["domain", 2, ["AT"], false],
        ["domain", 1, [], false],
        ["IPv4 address", 0, [], true],
        ["text or tag", 0, [], false],
    ]);
    assert_eq!(Value::from_iter(rows.as_array().unwrap().iter().map(brief)), expected);
    assert!(rows[0]["first_report"].as_u64().unwrap() < rows[0]["last_report"].as_u64().unwrap());
    let csv = ask(&hub, &key, VALUES, &json!({ "text": text, "export": "csv" })).await;
    assert!(csv.header("content-type").starts_with("text/csv"));
    assert!(csv.text().ends_with("\"'=cmd\",text or tag,no,0,no,,,,,,Not known,,\r\n"), "{}", csv.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_gets_its_field_position_and_reason() {
    let (hub, key) = start().await;
    let unclosed = ask(&hub, &key, OBJECTS, &json!({ "text": "cozy \"bear" })).await.json();
    assert_eq!((&unclosed["fields"][0]["field"], &unclosed["fields"][0]["position"]), (&json!("text"), &json!(6)));
    for (request, part) in [
        (json!({ "countries": ["XX"] }), "one of AT, EE, LU"),
        (json!({ "sectors": ["fishing"] }), "energy"),
        (json!({ "formats": ["sightings"] }), "misp"),
        (json!({ "tlp": ["purple"] }), "amber+strict"),
        (json!({ "topics": ["APT28"] }), "KIND:NAME"),
        (json!({ "since": "yesterday" }), "a duration"),
        (json!({ "since": "1h", "until": "2h" }), "before `since`"),
        (json!({ "limit": 10_001 }), "1 to 10000"),
        (json!({ "cursor": "abc" }), "start again"),
        (json!({ "words": "heron" }), "unknown field"),
    ] {
        let reply = ask(&hub, &key, OBJECTS, &request).await;
        assert!(reply.status == StatusCode::BAD_REQUEST && reply.text().contains(part), "{request}: {}", reply.text());
    }
}
