//! The pages of objects of each kind, with sightings and downloads.

use axum::http::StatusCode;
use cresset_analysis::exploited::ExploitedListStore;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::publish::request::PublishQuery;
use cresset_test_support::{files_under, find_test_data};
use cresset_ui::fixture::{Browser, account};
use serde_json::json;

use crate::fixture;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000001";

fn browser(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    let console = fixture::console(&hub.context);
    Browser::signed_in(console.build_router(), &hub.context, &account(hub, AccountKind::Person, rights))
}

/// Publishes a document and returns the URL path of its page.
async fn publish(hub: &TestGateway, document: impl Into<Vec<u8>>, label: Option<&str>) -> String {
    let to = Some("LU".to_owned());
    let label = label.map(str::to_owned);
    let query = PublishQuery { to, label, hold_s: Some(0), ..PublishQuery::default() };
    let answer = hub.context.publisher.publish_file(Some(1_001), document.into(), query).await.unwrap();
    format!("/objects/{}", answer.objects[0].uuid)
}

fn attribute(number: usize) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-1000{number:08x}")
}

/// An event with `domains` domains, plus a TLP:RED one that names an actor.
fn event(domains: usize) -> String {
    let domain = |number: usize, tags: &[&str]| {
        json!({
            "uuid": attribute(number), "type": "domain", "category": "Network activity", "to_ids": true,
            "value": format!("host{number}.bad.example"), "Tag": Vec::from_iter(tags.iter().map(|it| json!({ "name": it }))),
        })
    };
    let secret = domain(domains, &["tlp:red", r#"misp-galaxy:threat-actor="Secret Bear""#]);
    let tags = ["tlp:green", "PAP:GREEN", "phishing", r#"misp-galaxy:threat-actor="Sandworm""#];
    json!({ "Event": {
        "uuid": EVENT, "info": "Wiper uses CVE-2026-1234", "timestamp": "1790000000", "distribution": "3",
        "Tag": tags.map(|name| json!({ "name": name })),
        "EventReport": [{ "uuid": attribute(1 << 20), "name": "Analysis", "content": "It spreads by <mail>." }],
        "Attribute": Vec::from_iter((0..domains).map(|number| domain(number, &[])).chain([secret])),
    }})
    .to_string()
}

fn assert_has(page: &str, expected: &[&str]) {
    for text in expected {
        assert!(page.contains(text), "{text} is not in {}", page.split_once("<main").map_or(page, |it| it.1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_its_summary_and_paged_indicators_without_what_is_hidden() {
    let hub = TestGateway::start().await;
    let path = publish(&hub, event(60), None).await;
    let analyst = browser(&hub, &[]);
    let first = analyst.get(&path).await.text();
    let names = [">Sandworm</a>", ">CVE-2026-1234</a>", ">phishing</a>", "It spreads by &#60;mail&#62;."];
    assert_has(&first, &names);
    assert!(first.contains("host9[.]bad") && !first.contains("host10") && first.contains(">All 60</a>"));

    let table = format!("{path}/indicators");
    assert_eq!(analyst.get(&format!("{path}?page=2")).await.header("location"), format!("{table}?page=2"));
    let first = analyst.get(&table).await.text();
    assert_has(&first, &["1 to 50 of 60", r#"<a class="pivot" href="/about/"#, "host49[.]bad"]);
    assert!(!first.contains("host50") && !first.contains("False positive</button>"));
    // A viewer with TLP:RED clearance loads the whole object into the cache.
    let cleared = browser(&hub, &[TestPermission::Cleared]);
    assert_has(&cleared.post(&path, &[]).await.text(), &["Secret Bear"]);
    let opened = cleared.post(&table, &[("page", "2")]).await.text();
    assert_has(&opened, &["host60[.]bad", r#"name="values" value="host59.bad.example""#]);
    assert!(!opened.contains(r#"value="host60"#), "no action may carry TLP:RED elsewhere");
    for target in ["/indicators?page=2", "/parts", "/download", "/download?as=stix"] {
        let reply = analyst.get(&format!("{path}{target}")).await;
        assert_has(&reply.text(), &["host59"]);
        assert!(!reply.text().contains("host60") && !reply.text().contains("Secret"), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_reports_sightings_and_takes_a_false_positive_back() {
    let hub = TestGateway::start().await;
    let path = publish(&hub, event(1), None).await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    let form = format!("{path}/sightings");
    let shown = attribute(0);
    let hidden = attribute(1);
    assert_eq!(browser(&hub, &[]).post(&form, &[("seen", &shown)]).await.status, StatusCode::FORBIDDEN);
    assert_eq!(operator.post(&form, &[("seen", &hidden), ("open", "yes")]).await.status, StatusCode::NOT_FOUND);
    assert_eq!(operator.post(&form, &[]).await.status, StatusCode::BAD_REQUEST);
    assert!(!operator.get(&path).await.text().contains("<h2>Sightings</h2>"));
    for button in ["seen", "false-positive"] {
        assert_eq!(operator.post(&form, &[(button, &shown)]).await.status, StatusCode::SEE_OTHER);
    }
    assert_has(&operator.get(&path).await.text(), &["1 sighting", "1 false", "Not for detection", r#"name="undo""#]);
    operator.post(&form, &[("undo", &shown)]).await;
    let page = operator.get(&path).await.text();
    assert!(page.contains("1 sighting") && page.contains(r#"title="Score""#) && !page.contains("Not for detection"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_is_marked_and_never_has_red() {
    let hub = TestGateway::start().await;
    let path = publish(&hub, event(1), None).await + "/download";
    let cleared = browser(&hub, &[TestPermission::Cleared]);
    let open = cleared.get(&path).await;
    assert_eq!(open.header("content-disposition"), format!(r#"attachment; filename="TLP-GREEN_{EVENT}.misp.json""#));
    assert_eq!(open.json()["Event"]["Attribute"].as_array().unwrap().len(), 1);
    assert!(!open.text().contains("host1.bad.example"));
    assert_eq!(cleared.post(&path, &[]).await.status, StatusCode::NOT_FOUND);
    assert_eq!(cleared.get(&format!("{path}?as=stix")).await.json()["type"], "bundle");
    assert!(cleared.get(&format!("{path}?as=pdf")).await.status.is_client_error());
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_events_and_alerts_read_as_what_they_are() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    let rule = "rule Loader {\n meta:\n  description = \"Finds it\"\n strings:\n  $a = \"c2.bad.example.org\"\n condition: $a\n}\n";
    let path = publish(&hub, rule, Some("green")).await;
    assert_has(&operator.get(&path).await.text(), &["<h2>Loader</h2>", "<dd>Finds it</dd>", "<pre>rule Loader {"]);
    assert_eq!(operator.get(&format!("{path}/download")).await.text(), format!("// TLP:GREEN\n\n{rule}"));

    let line = json!({
        "__type": "Event", "feed.name": "Tracker", "classification.type": "c2-server", "malware.name": "qakbot", "tlp": "GREEN",
        "source.ip": "203.0.113.9", "source.fqdn": "c2.bad.example", "source.asn": 64500,
        "time.source": "2026-03-01T10:00:00+00:00", "time.observation": "2026-03-01T11:00:00+00:00",
    });
    let page = operator.get(&publish(&hub, line.to_string(), None).await).await.text();
    assert_has(&page, &["<h2>Events</h2>", "C2 server", "2026-03-01 10:00:00 UTC", ">qakbot</a>", "AS64500"]);
    assert_has(&page, &["203[.]0[.]113[.]9", "c2[.]bad[.]example", "Which constituents"]);

    let form = [("title", "Wiper"), ("severity", "high"), ("label", "green")];
    let id = cresset_ui::fixture::read_redirected_id(&operator.post("/alerts/new", &form).await);
    assert_eq!(operator.get(&format!("/objects/{id}")).await.header("location"), format!("/alerts/{id}"));
    assert_has(&operator.get(&format!("/objects/{id}/parts")).await.text(), &["<h1>Wiper</h1>", "All parts"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn real_files_give_readable_pages_and_downloads() {
    let Some(corpus) = find_test_data("corpus") else { return };
    let hub = TestGateway::start().await;
    let analyst = browser(&hub, &[]);
    let sigma = files_under(&corpus.join("sigma/rules/windows/process_access")).remove(0);
    let advisories = corpus.join("csaf/examples20/csaf_2.0/examples/csaf");
    let files: [(_, _, &[&str]); 4] = [
        (
            advisories.join("cisco-sa-20180328-smi2.json"),
            None,
            &[">CVE-2018-0171</a>", "CVSS 9.8 Critical", "Affected", "No list of exploited"],
        ),
        (advisories.join("rhsa-2022_0011.json"), None, &["Fixed", "<b>Vendor fix.</b>", "telnet"]),
        (corpus.join("stix21/examples/examples/threat-reports/poisonivy.json"), Some("green"), &["<dt>Malware</dt>"]),
        (sigma, Some("green"), &["<dt>Level</dt>", "<dt>Techniques</dt>", "logsource:"]),
    ];
    let mut paths = Vec::new();
    for (file, label, expected) in files {
        let document = std::fs::read(&file).unwrap();
        let path = publish(&hub, document, label).await;
        let page = analyst.get(&path).await.text();
        assert_has(&page, expected);
        assert!(page.len() < 200_000, "{}", file.display());
        assert_eq!(analyst.get(&format!("{path}/download")).await.status, StatusCode::OK, "{}", file.display());
        paths.push(path);
    }

    let entry =
        json!({ "cveID": "CVE-2018-0171", "vendorProject": "Cisco", "product": "IOS", "dateAdded": "2021-11-03" });
    let kev = json!({ "catalogVersion": "1", "dateReleased": "2024-04-01T00:00:00Z", "count": 1, "vulnerabilities": [entry] });
    cresset_tasks::block_in_place(|| ExploitedListStore::new(&hub.context).import(kev.to_string().as_bytes(), false))
        .unwrap();
    assert_has(&analyst.get(&paths[0]).await.text(), &["listed in CISA KEV since 2021-11-03"]);
}
