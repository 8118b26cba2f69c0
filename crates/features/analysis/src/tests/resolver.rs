//! Values that are known by their host or domain, names in titles, and logs.

use std::sync::Arc;

use cresset_api::reading::resolve_principal;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::{OutputTarget, Reader};
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use serde_json::{Value, json};

use crate::AnalysisGateway;
use crate::logs::check_log;
use crate::lookup::look_up_values;
use crate::resolve::resolve_values;
use crate::sightings::{SightingRequest, report_sightings};

const MD5: &str = "5d41402abc4b2a76b9719d911017c592";

async fn publish(hub: &TestGateway, number: u8, title: &str, tags: &[&str], attributes: Value) {
    let tags = Value::from_iter(tags.iter().map(|name| json!({ "name": name })));
    let uuid = format!("0b1c2d3e-0000-4000-8000-{number:012}");
    let event = json!({ "Event": { "uuid": uuid, "info": title, "Tag": tags, "Attribute": attributes } });
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

async fn start() -> (TestGateway, String) {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(AnalysisGateway::new(&hub.context)));
    let indicator = |kind: &str, value: &str| json!({ "type": kind, "value": value, "to_ids": true });
    let blockable = json!([
        { "type": "ip-dst", "value": "45.66.77.88", "to_ids": true, "comment": "Heron ransomware" },
        { "type": "domain", "value": "old-heron.org", "to_ids": true, "last_seen": "2019-01-01T00:00:00Z" },
        { "type": "domain", "value": "red-heron.org", "to_ids": true, "Tag": [{ "name": "tlp:red" }] },
        indicator("domain", "heron-mail.org"),
        indicator("domain", "heron.github.io"),
        indicator("hostname", "*.wild-heron.org"),
        indicator("url", "https://hacked-shop.org/gate.php"),
        indicator("ip-dst", "45.66.78.0/24"),
    ]);
    publish(&hub, 1, "Velvet Heron's servers", &["tlp:green", "PAP:GREEN"], blockable).await;
    publish(&hub, 2, "A loader", &["tlp:green"], json!([indicator("md5", MD5)])).await;

    let key = hub.account(AccountKind::Organisation, &[TestPermission::ReadOnly]);
    (hub, key)
}

async fn ask(hub: &TestGateway, key: &str, route: &str, request: Value) -> Value {
    hub.post(key, route, "application/json", request.to_string()).await.json()
}

fn as_operator<T>(hub: &TestGateway, work: impl FnOnce(&Reader<'_>) -> T) -> T {
    let request = Arc::new(());
    let principal = resolve_principal(&hub.context, None).unwrap();
    let reader = hub.context.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    cresset_tasks::block_in_place(|| work(&reader))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_and_a_profile_agree_on_how_a_value_is_known() {
    let (hub, key) = start().await;
    for (value, verdict, by, blocked) in [
        ("45.66.77.88:443", "active", "host", Some(true)),
        ("dstip=45.66.77.88", "active", "", Some(true)),
        ("45.66.78.9", "active", "", Some(true)),
        ("hxxps://heron-mail[.]org/a", "active", "host", Some(true)),
        ("www.heron-mail[.]org", "active", "parent", Some(true)),
        ("info@heron-mail.org", "active", "host", Some(true)),
        ("a.wild-heron.org", "active", "", Some(true)),
        ("http://hacked-shop.org/gate.php?id=1", "active", "url", Some(true)),
        (&format!("MD5={MD5}"), "active", "", Some(false)),
        ("www.old-heron.org", "stale", "parent", Some(false)),
        ("hacked-shop.org", "reported", "", Some(false)),
        ("https://hacked-shop.org/cart", "unknown", "", None),
        ("other.github.io", "unknown", "", None),
        ("heron-mail.org.other.org", "unknown", "", None),
        ("www.red-heron.org", "unknown", "", None),
        ("8.8.8.8", "benign", "", None),
    ] {
        let table = ask(&hub, &key, "/search/values", json!({ "text": value })).await;
        let profile = ask(&hub, &key, "/search/profile", json!({ "value": value })).await;
        for answer in [&table["values"][0], &profile] {
            let found = (answer["matched"]["by"].as_str().unwrap_or_default(), answer["blocking"]["blocked"].as_bool());
            assert_eq!((answer["verdict"].as_str(), found), (Some(verdict), (by, blocked)), "{value}: {answer}");
        }
        assert_eq!(table["values"][0]["objects"], profile["coverage"]["objects"], "{value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_has_the_report_its_comment_and_why_a_value_is_not_blocked() {
    let (hub, key) = start().await;
    let table = ask(&hub, &key, "/search/values", json!({ "values": ["45.66.77.88", MD5] })).await;
    let report = &table["values"][0]["reports"][0];
    let uuid = report["uuid"].as_str().unwrap();
    assert_eq!([&report["comment"], &table["objects"][uuid]["title"]], ["Heron ransomware", "Velvet Heron's servers"]);
    assert!(table["values"][1]["blocking"]["reason"].as_str().unwrap().contains("PAP is AMBER"));

    let profile = ask(&hub, &key, "/search/profile", json!({ "value": "45.66.77.88" })).await;
    assert_eq!(profile["comments"][uuid], "Heron ransomware");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_judged_by_the_reports_of_all_hubs_and_all_indicators_above_it() {
    let mut hub = TestGateway::start().await;
    let key = hub.account(AccountKind::Organisation, &[]);
    let indicator = |kind: &str, value: &str| json!({ "type": kind, "value": value, "to_ids": true });
    let blockable = [("ip-dst", "45.66.77.88"), ("domain", "toll.example"), ("hostname", "host.example")];
    publish(
        &hub,
        1,
        "Tolls",
        &["tlp:green", "PAP:GREEN"],
        blockable.map(|(kind, value)| indicator(kind, value)).into(),
    )
    .await;

    let peer = hub.peer("LU").await;
    let _origin = std::mem::replace(&mut hub.context, peer);
    hub.mount(Arc::new(AnalysisGateway::new(&hub.context)));
    let attributes = [indicator("ip-dst|port", "45.66.77.88|443"), indicator("hostname", "pay.toll.example")];
    let uuid = "0b1c2d3e-0000-4000-8000-000000000002";
    let event = json!({ "Event": { "uuid": uuid, "info": "Lures", "Tag": [{ "name": "tlp:green" }], "Attribute": attributes } });
    hub.publish_with(event.to_string(), PublishQuery { hold_s: Some(0), ..PublishQuery::default() }).await.unwrap();

    for (value, entry, countries) in [
        ("45.66.77.88:443", Some("45.66.77.88"), json!(["AT", "LU"])),
        ("pay.toll.example", Some("toll.example"), json!(["AT", "LU"])),
        ("www.host.example", None, json!(["AT"])),
    ] {
        let row = ask(&hub, &key, "/search/values", json!({ "text": value })).await["values"][0].take();
        let profile = ask(&hub, &key, "/search/profile", json!({ "value": value })).await;
        assert_eq!((row["blocking"]["blocked"] == true, row["blocking"]["entry"].as_str()), (entry.is_some(), entry));
        assert_eq!((&row["countries"], &row["blocking"]), (&countries, &profile["blocking"]), "{value}");
        assert_eq!(profile["reporters"].as_array().unwrap().len(), countries.as_array().unwrap().len(), "{profile}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_beyond_the_counted_ones_blocks_a_value() {
    let (hub, _) = start().await;
    let report = json!([{ "type": "domain", "value": "busy-heron.org", "to_ids": true }]);
    publish(&hub, 99, "The first", &["tlp:green", "PAP:GREEN"], report.clone()).await;
    for number in 10..22 {
        hub.hub.pass(2);
        publish(&hub, number, "A repeat", &["tlp:green"], report.clone()).await;
    }

    let values = ["busy-heron.org".to_owned()];
    let resolution =
        as_operator(&hub, |reader| resolve_values(&hub.context, reader, &values, 1).unwrap().remove(0).blocking);
    assert!(resolution.unwrap().blocked);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_family_counts_in_titles_and_with_a_platform_and_a_name_gives_its_profile() {
    let (hub, key) = start().await;
    let tags =
        ["tlp:green", r#"misp-galaxy:malpedia="Velvet Heron (ELF)""#, r#"misp-galaxy:threat-actor="Ember Vole""#];
    publish(&hub, 3, "A locker", &tags, json!([])).await;

    let family = ask(&hub, &key, "/search/profile", json!({ "topic": "malware:Velvet Heron" })).await;
    assert_eq!(family["coverage"]["objects"], 2);
    let actor = ask(&hub, &key, "/search/profile", json!({ "value": "ember vole" })).await;
    assert_eq!([&actor["kind"], &actor["entity"]["topic"]], ["actor", "actor:Ember Vole"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_gives_each_known_value_once_and_sightings_only_on_request() {
    let (hub, key) = start().await;
    let unknown = String::from_iter((0..2_500).map(|number| format!("query: host{number}.other.org\n")));
    let log = format!(
        "GET https://a.heron-mail.org/x from 45.66.77.8\n{unknown}b.heron-mail.org nothacked-shop.org\n\
         GET\thacked-shop.org\t/gate.php\nred-heron.org old-heron.org 45.66.78.9 8.8.8.8\n"
    );

    let report = as_operator(&hub, |reader| {
        check_log(Box::new(log.as_bytes()), &mut |request| Ok(look_up_values(&hub.context, reader, &request).unwrap()))
    });
    let found = report.known.values.iter().zip(&report.occurrences);
    let found =
        Vec::from_iter(found.map(|(row, at)| (row.value.as_str(), row.verdict.is_hit(), at.lines, at.first_line)));
    let expected = [
        ("heron-mail.org", true, 2, 1),
        ("hacked-shop.org", false, 1, 2_503),
        ("https://hacked-shop.org/gate.php", true, 1, 2_503),
        ("old-heron.org", false, 1, 2_504),
        ("45.66.78.9", true, 1, 2_504),
    ];
    assert_eq!((found.as_slice(), report.error.as_deref()), (expected.as_slice(), None));

    let sightings =
        async || ask(&hub, &key, "/search/profile", json!({ "value": "heron-mail.org" })).await["sightings"].clone();
    assert_eq!(sightings().await, json!([]));
    let request = SightingRequest { values: report.list_hits().map(|row| row.value.clone()).collect() };
    let response = as_operator(&hub, |reader| report_sightings(&hub.context, reader, request, "log").unwrap());
    assert_eq!((response.reported, response.skipped), (2, vec!["45.66.78.9".to_owned()]));
    assert_eq!(sightings().await[0]["seen"], 1);
}

async fn start_with_urls() -> (TestGateway, String) {
    let (hub, key) = start().await;
    let urls = [
        "http://heron-gate.org/in.php?id=7&os=w",
        "http://45.66.80.1:8081/arm7",
        "https://heron-bank.org/",
        "http://45.66.80.2:8081/",
        "https://heron-blog.org/?p=3",
        "https://github.com/heron/raw?file=1",
        "https://github.com/heron/kit",
        "https://github.com/",
    ];
    let urls = urls.map(|url| json!({ "type": "url", "value": url, "to_ids": true }));
    publish(&hub, 3, "Lures", &["tlp:green", "PAP:GREEN"], json!(urls)).await;
    (hub, key)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_url_answers_for_as_much_of_it_as_a_log_has() {
    let (hub, _) = start_with_urls().await;
    let gate = "http://heron-gate.org/in.php?id=7&os=w";
    for (line, expected) in [
        (r"request=http://heron-gate.org/in.php?id\=7&os\=w", gate),
        ("GET heron-gate.org 80 /in.php ?id=7&os=w", gate),
        ("GET heron-gate.org 80 /in.php id=7&os=w", gate),
        ("GET https://heron-gate.org/in.php? - HIER_DIRECT/45.66.81.1", gate),
        ("GET heron-gate.org 80 /in.php ?id=8", ""),
        ("GET http://heron-gate.org/in.php?id=8 http://heron-gate.org/in.php5", ""),
        ("GET http://www.heron-gate.org/in.php", ""),
        (r#"{"url":"/arm7","port":8081,"hostname":"45.66.80.1"}"#, "http://45.66.80.1:8081/arm7"),
        (r#"{"hostname":"other.org","referrer":"http://45.66.80.1/","url":"/arm7"}"#, ""),
        // On a guarded host, the query may be all that tells one user's page from another's.
        ("GET https://github.com/heron/raw?", ""),
        ("GET http://github.com/heron/kit?tab=1", "https://github.com/heron/kit"),
        // DNS and TLS logs have only the host.
        ("query[A] heron-bank.org from 10.0.0.4", "heron-bank.org"),
        ("CONNECT heron-bank.org:443", "heron-bank.org"),
        ("dst=45.66.80.2", "45.66.80.2"),
        ("mail.heron-bank.org heron-gate.org heron-blog.org 45.66.80.1 github.com", ""),
    ] {
        let report = as_operator(&hub, |reader| {
            let mut look_up = |request| Ok(look_up_values(&hub.context, reader, &request).unwrap());
            check_log(Box::new(line.as_bytes()), &mut look_up)
        });
        assert_eq!(Vec::from_iter(report.list_hits().map(|row| row.value.as_str())).join(" "), expected, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_of_a_root_url_takes_a_sighting_but_is_not_blocked() {
    let (hub, key) = start_with_urls().await;
    let profile = ask(&hub, &key, "/search/profile", json!({ "value": "heron-bank.org" })).await;
    assert_eq!(profile["verdict"], "active");
    assert_eq!(profile["blocking"]["reason"], "only its URL is listed, which does not block the host");

    let request = SightingRequest { values: vec!["heron-bank.org".to_owned()] };
    let response = as_operator(&hub, |reader| report_sightings(&hub.context, reader, request, "log").unwrap());
    assert_eq!(response.reported, 1);
}

#[test]
fn a_failed_look_up_ends_a_log_with_an_error() {
    let report = check_log(Box::new(b"a.example".as_slice()), &mut |_| Err("the hub is away".to_owned()));
    assert_eq!((report.error.as_deref(), report.checked_values), (Some("the hub is away"), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_box_lists_look_ups_and_saved_searches_read_the_same_forms() {
    let (hub, _) = start().await;
    let key = hub.account(AccountKind::Person, &[]);
    let forms = [
        "45.66.79.1:443",
        "outside:45.66.79.1/443",
        "45.66.79.1.443",
        "45.66.79.1#53",
        "45.66.79.1(443)",
        "dstip=45.66.79.1",
        "DST=45.66.79.1 DPT=443",
        "- 45.66.79.1",
        "45.66.79.1,ip,second stage",
        "1. www.linnet-pay[.]org",
        "hxxps://linnet-pay[.]org/a",
    ];
    for form in forms {
        ask(&hub, &key, "/search/saved", json!({ "search": { "text": form } })).await;
    }
    hub.hub.pass(2);
    let indicator = |kind: &str, value: &str| json!({ "type": kind, "value": value, "to_ids": true });
    let attributes = [("ip-dst", "45.66.79.1"), ("domain", "linnet-pay.org"), ("filename", "pay slip.exe")];
    publish(&hub, 3, "Linnet", &["tlp:green"], json!(attributes.map(|(kind, value)| indicator(kind, value)))).await;

    let saved = hub.get(&key, "/search/saved").await.json()["searches"].take();
    assert_eq!(saved.as_array().unwrap().len(), forms.len());
    for search in saved.as_array().unwrap() {
        assert_eq!(search["new_hits"][0]["object"]["title"], "Linnet", "{search}");
    }
    for form in forms {
        let hits = ask(&hub, &key, "/search/objects", json!({ "text": form })).await["hits"].take();
        let rows = ask(&hub, &key, "/search/values", json!({ "text": form })).await["values"].take();
        let profile = ask(&hub, &key, "/search/profile", json!({ "value": form })).await;
        assert_eq!([&hits, &rows].map(|list| list.as_array().unwrap().len()), [1, 1], "{form}");
        assert_eq!([&rows[0]["verdict"], &profile["verdict"]], ["active", "active"], "{form}");
    }

    // A line that is a value itself keeps its row.
    let rows = ask(&hub, &key, "/search/values", json!({ "text": "pay slip.exe" })).await["values"].take();
    assert_eq!([&rows[1]["value"], &rows[1]["verdict"]], ["pay slip.exe", "active"]);
}
