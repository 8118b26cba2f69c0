use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_gateway::{BaseUrl, GatewayContext};
use cresset_hub::access::{AccountId, OutputTarget, Principal, Query};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::Format;
use cresset_interop::csaf::{CSAF_MEDIA_TYPE, CsafFormat};
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::{advisory, mounted, provider, revised};
use crate::openpgp::{Certificate, verify};
use crate::{CsafGateway, ProviderConfig};

async fn publish(hub: &TestGateway, advisory: &Value) -> ObjectUuid {
    let answer = hub.publish(CSAF_MEDIA_TYPE, advisory.to_string()).await;
    ObjectUuid::parse_hyphenated(&answer.objects[0].uuid).unwrap()
}

fn withdraw(hub: &TestGateway, uuid: ObjectUuid) {
    let order = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "test".into() };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
}

fn ids(feed: &Value) -> Vec<&str> {
    feed["feed"]["entry"].as_array().unwrap().iter().map(|entry| entry["id"].as_str().unwrap()).collect()
}

/// Every advisory that another hub holds, as a person cleared for TLP:RED reads it.
fn held_by(peer: &GatewayContext) -> String {
    let client = Client { cleared: true, ..Client::new(ClientKind::Person) };
    let principal = Principal {
        account: AccountId::from_connector_name("test"),
        organisation: ObjectUuid([1; 16]),
        client,
        assets: None,
    };
    let request = Arc::new(());
    let reader = peer.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)).with_red();
    let shown = reader.scan_candidates(&Query::default()).filter_map(|handle| reader.open(&handle.unwrap()).unwrap());
    shown.map(|shown| String::from_utf8(CsafFormat.rebuild(shown.view()).unwrap()).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_public_by_default_and_the_key_survives_a_restart() {
    let hub = provider(false).await;
    let key = hub.account(AccountKind::Constituent, &[]);
    publish(&hub, &advisory("W", "WHITE")).await;
    for path in ["security.txt", "csaf/provider-metadata.json", "csaf/white/2026/w.json"] {
        assert_eq!(hub.get("", &format!("/.well-known/{path}")).await.status, StatusCode::FORBIDDEN, "{path}");
        assert_eq!(hub.get(&key, &format!("/.well-known/{path}")).await.status, StatusCode::OK, "{path}");
    }
    let certificates = Certificate::read_all(&hub.get(&key, "/csaf/openpgp.asc").await.body).unwrap();
    let hub = mounted(hub.restart().await, false);
    let document = hub.get(&key, "/csaf/white/2026/w.json").await;
    let signature = hub.get(&key, "/csaf/white/2026/w.json.asc").await;
    assert_eq!(verify(&document.body, &signature.body, &certificates, 0), Ok(()));
    assert_eq!(hub.get(&key, "/csaf/white/changes.csv").await.text(), "\"2026/w.json\",\"2026-09-14T08:00:00Z\"\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_key_signs_nothing_more_even_in_another_process() {
    let hub = provider(true).await;
    publish(&hub, &advisory("W", "WHITE")).await;
    let fetch = async |file: &str| hub.get("", &format!("/.well-known/csaf/{file}")).await;

    // This gateway shares only the database with the one that serves, as the writer does with a gateway process.
    let writer = CsafGateway::new(&hub.context, ProviderConfig::default(), Vec::new());
    let key = writer.provider_key();
    assert!(!cresset_tasks::block_in_place(|| key.exists()).unwrap());

    let document = fetch("white/2026/w.json").await.body;
    let former = Certificate::read_all(&fetch("openpgp.asc").await.body).unwrap();
    assert_eq!(verify(&document, &fetch("white/2026/w.json.asc").await.body, &former, 0), Ok(()));

    // A key that an earlier run has made gets its deadline at the start.
    assert_eq!(key.start(), None);
    cresset_tasks::block_in_place(|| key.load_start()).unwrap();
    assert!(key.start().unwrap().0.abs_diff(hub.context.hub.now().0) < 300);

    let fingerprint = cresset_tasks::block_in_place(|| key.replace()).unwrap();
    assert_eq!(fetch("provider-metadata.json").await.json()["public_openpgp_keys"][0]["fingerprint"], fingerprint);
    let present = Certificate::read_all(&fetch("openpgp.asc").await.body).unwrap();
    let signature = fetch("white/2026/w.json.asc").await.body;
    assert_eq!(verify(&document, &signature, &present, 0), Ok(()));
    assert!(verify(&document, &signature, &former, 0).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_by_cve_and_product_but_never_by_a_hidden_part() {
    let hub = provider(false).await;
    let key = hub.account(AccountKind::Constituent, &[]);
    let mut two = advisory("TWO", "GREEN");
    let mut hidden = two["vulnerabilities"][0].clone();
    (hidden["cve"], hidden["title"]) = (json!("CVE-2026-990043"), json!("TLP:RED"));
    hidden["notes"][0]["text"] = json!("Not yet known.");
    two["vulnerabilities"].as_array_mut().unwrap().push(hidden);
    two["document"]["title"] = json!("On CVE-2026-990043");
    publish(&hub, &two).await;
    for (query, expected) in [
        ("cve=cve-2026-990042", &["TWO"][..]),
        ("product=pump+controller&cve=CVE-2026-990042", &["TWO"]),
        ("product=valve&cve=CVE-2026-990042", &[]),
        ("cve=CVE-2026-990043", &[]),
    ] {
        assert_eq!(ids(&hub.get(&key, &format!("/csaf/advisories?{query}")).await.json()), expected, "{query}");
    }
    let shown = hub.get(&key, "/csaf/green/2026/two.json").await.text();
    assert!(shown.contains("Withheld") && !shown.contains("990043"), "{shown}");
    assert_eq!(hub.get(&key, "/csaf/advisories?cve=42").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_or_restricted_advisory_looks_as_if_it_had_never_been_there() {
    let hub = provider(true).await;
    let answers = async || {
        let mut answers = Vec::new();
        for file in [
            "csaf-feed-tlp-white.json",
            "index.txt",
            "changes.csv",
            "2026/w.json",
            "2026/w.json.sha512",
            "2026/w.json.asc",
        ] {
            let reply = hub.get("", &format!("/.well-known/csaf/white/{file}")).await;
            answers.push((reply.status, reply.text()));
        }
        answers
    };
    let absent = answers().await;
    publish(&hub, &advisory("W", "WHITE")).await;
    assert!(answers().await.iter().zip(&absent).all(|(now, before)| now.0 == StatusCode::OK && now != before));
    publish(&hub, &revised(advisory("W", "GREEN"))).await;
    assert_eq!(answers().await, absent);
    let other = publish(&hub, &advisory("w", "WHITE")).await;
    assert_ne!(answers().await, absent);
    withdraw(&hub, other);
    assert_eq!(answers().await, absent);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_publishers_with_one_id_get_two_files() {
    let hub = provider(true).await;
    let mut other = advisory("SAME", "WHITE");
    other["document"]["publisher"]["namespace"] = json!("https://other.example");
    publish(&hub, &advisory("SAME", "WHITE")).await;
    publish(&hub, &other).await;
    let mut namespaces = Vec::new();
    for path in hub.get("", "/.well-known/csaf/white/index.txt").await.text().lines() {
        let document = hub.get("", &format!("/.well-known/csaf/white/{path}")).await.json();
        namespaces.push(document["document"]["publisher"]["namespace"].to_string());
    }
    assert!(matches!(&namespaces[..], [one, other] if one != other), "{namespaces:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embargoed_advisory_is_released_and_served_when_its_date_comes() {
    let hub = provider(true).await;
    let own = hub.account(AccountKind::Organisation, &[]);
    let embargoed = |id: &str, seconds: u64| {
        let end = jiff::Timestamp::from_second((hub.context.hub.now().0 + seconds).try_into().unwrap()).unwrap();
        let mut advisory = advisory(id, if id == "NAMED" { "AMBER" } else { "WHITE" });
        advisory["document"]["notes"].as_array_mut().unwrap().pop();
        advisory["document"]["distribution"]["text"] = json!(format!("cresset:not-before=\"{end}\""));
        advisory
    };
    let due = [publish(&hub, &embargoed("SOON", 600)).await, publish(&hub, &embargoed("NAMED", 600)).await];
    withdraw(&hub, publish(&hub, &embargoed("WITHDRAWN", 300)).await);
    publish(&hub, &embargoed("POSTPONED", 600)).await;
    publish(&hub, &revised(embargoed("POSTPONED", 86_400))).await;
    let index =
        async |hub: &TestGateway, key: &str, base: &str| hub.get(key, &format!("{base}/white/index.txt")).await.text();
    assert_eq!(index(&hub, &own, "/csaf").await, "2026/postponed.json\n2026/soon.json\n");
    assert_eq!(index(&hub, "", "/.well-known/csaf").await, "");
    assert_eq!(held_by(&hub.peer("EE").await), "");

    // A clock that jumps past the date releases nothing.
    hub.hub.shift_wall_clock(3_600);
    cresset_tasks::block_in_place(|| cresset_hub::publish::waiting::release_due(&hub.context.publisher)).unwrap();
    hub.hub.shift_wall_clock(-3_600);
    let versions = hub.context.publisher.list_known_versions(&due[0]).unwrap();
    assert!(hub.context.publisher.was_kept_local(versions.last().unwrap()).unwrap());

    let hub = mounted(hub.restart().await, true);
    hub.hub.pass(601);
    assert_eq!(index(&hub, "", "/.well-known/csaf").await, "2026/soon.json\n");
    let publisher = &hub.context.publisher;
    let released = async {
        let is_kept =
            |uuid| publisher.was_kept_local(publisher.list_known_versions(uuid).unwrap().last().unwrap()).unwrap();
        while due.iter().any(is_kept) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), released).await.unwrap();
    let at_lu = held_by(&hub.peer("LU").await);
    assert!(at_lu.contains("SOON") && at_lu.contains("NAMED") && !at_lu.contains("POSTPONED"), "{at_lu}");
    assert!(!at_lu.contains("WITHDRAWN"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_is_blocked_when_an_embargo_ends_gets_the_advisory_afterwards() {
    let hub = provider(true).await;
    let services = &hub.hub.services;
    let log = &services.log;
    let end = jiff::Timestamp::from_second((log.now().0 + 600).try_into().unwrap()).unwrap();
    for (id, label) in [("SOON", "WHITE"), ("NAMED", "AMBER")] {
        let mut advisory = advisory(id, label);
        advisory["document"]["notes"].as_array_mut().unwrap().pop();
        advisory["document"]["distribution"]["text"] = json!(format!("cresset:not-before=\"{end}\""));
        publish(&hub, &advisory).await;
    }

    let lu = hub.hub.start_peer("LU", services.catalog.formats.clone()).await;
    let order = cresset_hub::state::orders::OperatorDecision { uid: 0, at: log.now(), reason: "a test".into() };
    log.membership.update_restrictions(log.now(), |orders| orders.block(lu.log.me, order)).unwrap();
    hub.hub.pass(601);
    cresset_tasks::block_in_place(|| cresset_hub::publish::waiting::release_due(&hub.context.publisher)).unwrap();
    assert!(services.review.list_waiting().unwrap().is_empty());

    log.membership.update_restrictions(log.now(), |orders| orders.unblock(&lu.log.me)).unwrap();
    let arrived = async {
        while lu.catalog.scan(&Query::default()).count() < 2 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            cresset_tasks::block_in_place(|| cresset_hub::startup::fixture::replicate(services, &lu));
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrived).await.unwrap();
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_reader_gets_its_labels_and_the_red_note_reaches_no_unnamed_hub() {
        let hub = provider(true).await;
        for (id, label) in [("W", "WHITE"), ("G", "GREEN"), ("A", "AMBER"), ("R", "RED")] {
            publish(&hub, &advisory(id, label)).await;
        }
        let constituent = hub.account(AccountKind::Constituent, &[]);
        let cleared = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
        let readers = [
            ("", "/.well-known/csaf", 1),
            (&cleared, "/.well-known/csaf", 1),
            (&constituent, "/csaf", 2),
            (&cleared, "/csaf", 3),
        ];
        for (key, base, visible) in readers {
            for (rank, (directory, name)) in
                [("white", "w"), ("green", "g"), ("amber", "a"), ("red", "r")].into_iter().enumerate()
            {
                let file = hub.get(key, &format!("{base}/{directory}/2026/{name}.json")).await;
                let index = hub.get(key, &format!("{base}/{directory}/index.txt")).await;
                assert_eq!(file.status == StatusCode::OK, rank < visible, "{base} {directory}: {file:?}");
                assert_eq!(
                    index.text() == format!("2026/{name}.json\n"),
                    rank < visible,
                    "{base} {directory}: {index:?}"
                );
                assert!(!file.text().contains("red-canary"));
            }
        }
        assert_eq!(hub.get("", "/csaf/white/index.txt").await.status, StatusCode::FORBIDDEN);
        assert_eq!(hub.get("", "/.well-known/csaf/white/2026/g.json").await.status, StatusCode::NOT_FOUND);
        let at_ee = held_by(&hub.peer("EE").await);
        assert!(at_ee.contains("CVE-2026-990042") && !at_ee.contains("red-canary"), "{at_ee}");
        assert_eq!(hub.files_containing("red-canary"), Vec::<std::path::PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn links_begin_with_the_url_of_the_provider_or_else_of_the_api() {
    for (own, expected) in [(None, "https://cti.cert.example"), (Some("https://csaf.example"), "https://csaf.example")]
    {
        let mut hub = TestGateway::start().await;
        let url = own.map(|url: &str| url.parse().unwrap());
        let config = ProviderConfig { public: true, url, ..ProviderConfig::default() };
        hub.mount(Arc::new(CsafGateway::new(&hub.context, config, Vec::new())));
        let request = Request::get("/.well-known/security.txt").header("host", "127.0.0.1:8443");
        let request = request.extension(BaseUrl(Some("https://cti.cert.example".into())));
        let text = hub.send(request.body(Body::empty()).unwrap()).await.text();
        assert!(text.contains(&format!("CSAF: {expected}/.well-known/csaf/")), "{text}");
    }
}
