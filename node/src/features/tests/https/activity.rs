//! What the activity record knows after a key was stolen, through the HTTPS API and the control API.

use std::net::SocketAddr;

use axum::extract::ConnectInfo;
use cresset_control::activity::report::build_report;
use cresset_control::activity::types::ActivityQuery;
use cresset_hub::lifecycle::audit_bundle::log_waiting_statements;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::events::has_event_block;
use cresset_tasks::block_in_place;

use super::*;
use crate::routes::build_control_router;

const THIEF: &str = "203.0.113.9";
const FORGED: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000003";
const RECORDS: &str = "private/activity/record/";

impl Bench {
    async fn control(&self, method: &str, target: &str, body: Value) -> Value {
        let router = build_control_router(&self.alone.node, &self.features(&GatewayConfig::default()), None);
        let request = Request::builder().method(method).uri(target).extension(ConnectInfo(OPERATOR));
        let response = router.oneshot(request.body(Body::from(body.to_string())).unwrap()).await.unwrap();

        let status = response.status();
        let answer: Value =
            serde_json::from_slice(&axum::body::to_bytes(response.into_body(), 1 << 24).await.unwrap()).unwrap();
        assert_eq!(status, StatusCode::OK, "{target}: {answer}");
        answer
    }

    async fn control_get(&self, target: &str) -> Value {
        self.control("GET", target, Value::Null).await
    }

    async fn activity_of(&self, account: &str) -> Value {
        self.control_get(&format!("/v1/accounts/activity?account={account}")).await
    }

    /// Sends a request from the thief's address: a `POST` if it has a body.
    async fn ask_as_thief(&self, key: &str, target: &str, body: Option<Value>) -> StatusCode {
        let address = SocketAddr::new(THIEF.parse().unwrap(), 4_711);
        let request = if body.is_some() { Request::post(target) } else { Request::get(target) };
        let request = request.header("authorization", key).extension(ConnectInfo(address));
        let body = body.map_or_else(Body::empty, |body| Body::from(body.to_string()));
        self.router.clone().oneshot(request.body(body).unwrap()).await.unwrap().status()
    }

    fn add_analyst(&self) -> (String, String) {
        let added = self.add("CERT Example", AccountKind::Person, &["need to know", "cleared", "publishes"], None);
        (added.accounts[0].id.clone(), added.key.unwrap())
    }

    fn flush_and_count_records(&self) -> u64 {
        let activity = &self.alone.node.services.log.activity;
        activity.flush().unwrap();
        activity.counts().written
    }

    fn seal_activity(&self) {
        let services = &self.alone.node.services;
        block_in_place(|| log_waiting_statements(&services.lifecycle)).unwrap();
    }
}

fn pluck(list: &Value, member: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[member].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stolen_key_leaves_its_reads_writes_and_later_attempts() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber")).await;
    bench.publish(event("5f1c2d8e-0d3c-4a3d-9f5e-000000000009", "Harmless", "tlp:green")).await;
    let (id, key) = bench.add_analyst();

    assert_eq!(bench.ask_as_thief(&key, "/events/restSearch", Some(json!({}))).await, StatusCode::OK);
    assert_eq!(bench.ask_as_thief(&key, "/events/add", Some(event(FORGED, "x", "tlp:green"))).await, StatusCode::OK);
    assert_eq!(bench.ask_as_thief(&key, &format!("/events/delete/{FORGED}"), Some(json!({}))).await, StatusCode::OK);

    let report = bench.activity_of(&id).await;
    assert_eq!(pluck(&report["objects"], "uuid"), json!([LAYERED, SECRET, FORGED]));
    assert_eq!(pluck(&report["objects"], "tlp"), json!(["TLP:RED", "TLP:AMBER", null]));
    assert_eq!(pluck(&report["objects"], "actions"), json!([["read"], ["read"], ["published", "withdrew"]]));
    assert_eq!(pluck(&report["objects"], "addresses"), json!([[THIEF], [THIEF], [THIEF]]));
    assert!(report["objects"][1]["origin"].as_str().unwrap().starts_with("AT "), "{report}");

    let page = bench.activity_of(&format!("{id}&limit=1&after={LAYERED}")).await;
    assert_eq!((pluck(&page["objects"], "uuid"), &page["next"]), (json!([SECRET]), &json!(SECRET)));

    // The key stays attributed, however it is revoked.
    let disable = json!({ "order": "disable", "account": "a client" });
    let replace = json!({ "order": "key", "account": "a client", "days": 1, "at_once": true });
    for order in [disable, replace] {
        bench.control("POST", "/v1/accounts", order).await;
        assert_eq!(bench.ask_as_thief(&key, "/events", None).await, StatusCode::FORBIDDEN);
    }
    let listed = bench.control_get("/v1/accounts").await;
    assert_eq!(listed["accounts"][0]["last_use"]["address"], THIEF);
    assert_eq!(listed["accounts"][0]["last_refused"]["address"], THIEF);

    bench.control("POST", "/v1/accounts", json!({ "order": "remove", "account": id })).await;
    assert_eq!(bench.ask_as_thief(&key, "/events", None).await, StatusCode::FORBIDDEN);
    let uses = bench.activity_of(&id).await["uses"].take();
    assert_eq!((pluck(&uses, "refused"), pluck(&uses, "times")), (json!([false, true]), json!([3, 3])));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_that_shows_amber_records_it_even_from_a_warm_cache() {
    let bench = Bench::open().await;
    let mut amber = event(SECRET, SECRET_TITLE, "tlp:amber");
    amber["Tag"].as_array_mut().unwrap().push(json!({ "name": "PAP:GREEN" }));
    amber["Attribute"] =
        json!([{ "type": "domain", "category": "Network activity", "value": "amber.example", "to_ids": true }]);
    bench.publish(amber).await;
    let context = bench.features(&GatewayConfig::default()).context;
    let (_, first_key) = bench.add_analyst();

    let mut showing = 0;
    for call in described::calls(SECRET).into_iter().filter(|call| call.only_reads) {
        let (_, text) = bench.ask(&first_key, &call.method, &call.target, &call.body).await;
        if !text.contains(SECRET_TITLE) && !text.contains("amber.example") {
            continue;
        }
        showing += 1;

        let (account, key) = bench.add_analyst();
        bench.ask(&key, &call.method, &call.target, &call.body).await;
        let report = build_report(&context, &ActivityQuery { account, ..ActivityQuery::default() }).unwrap();
        let is_recorded = report.objects.iter().any(|object| object.uuid == SECRET) || !report.bulk_reads.is_empty();
        assert!(is_recorded, "{} {}", call.method, call.target);
    }
    assert!(showing >= 10, "only {showing} routes show the event");
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_without_content_and_repeated_reads_add_no_record() {
    let bench = Bench::open().await;
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber")).await;
    let (_, key) = bench.add_analyst();
    bench.ask_as_thief(&key, "/users/view/me", None).await;
    let before = bench.flush_and_count_records();

    for target in ["/events/index/timestamp:4000000000", "/events/restSearch/eventinfo:absent", "/feeds/blocklist/text"]
    {
        assert_eq!(bench.ask_as_thief(&key, target, None).await, StatusCode::OK, "{target}");
        assert_eq!(bench.flush_and_count_records(), before, "{target}");
    }
    for _ in 0..3 {
        assert_eq!(bench.ask_as_thief(&key, &format!("/events/view/{SECRET}"), None).await, StatusCode::OK);
        assert_eq!(bench.flush_and_count_records(), before + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_are_on_record_with_their_reads_of_red_their_changes_and_their_copies() {
    let bench = Bench::open().await;
    bench.control("POST", "/v1/publish?to=LU", json!({ "Event": layered() })).await;
    bench.control_get(&format!("/v1/objects/{LAYERED}")).await;
    bench.control_get(&format!("/v1/objects/{LAYERED}/as/misp")).await;
    bench.control_get("/v1/objects").await;
    bench.control("POST", "/v1/search", json!({ "values": [value(2), value(3)] })).await;

    let sealed_end = || bench.alone.node.services.store.cursors.cursor("activity/sealed-end").unwrap();
    let sealed_before = sealed_end();

    let auditor = bench.account(AccountKind::Auditor, &[]);
    let log = bench.get(&auditor, "/access-log").await.unwrap();
    assert_eq!(pluck(&log["entries"], "account"), Value::from(vec!["uid:1001"; 4]));
    assert_eq!(pluck(&log["entries"], "act"), Value::from(vec!["read"; 4]));
    assert_eq!(bench.activity_of("uid:1001").await["objects"][0]["actions"], json!(["published", "read"]));

    let backups = bench.folder.path().join("backups");
    bench.control("POST", "/v1/backup", json!({ "directory": backups })).await;
    assert_ne!(sealed_end(), sealed_before, "a restore would seal these records a second time");
    bench.control_get("/v1/accounts/export").await;
    bench.control("POST", "/v1/brake", json!({ "order": "stop", "reason": "a test" })).await;

    let orders = bench.control_get("/v1/orders").await["orders"].take();
    let publish = format!("publish {LAYERED}");
    let backup = format!("backup {}", backups.display());
    let expected = ["start", publish.as_str(), "account add", backup.as_str(), "accounts export", "stop releases"];
    assert_eq!(orders.as_array().unwrap().len(), expected.len(), "{orders}");
    for (order, start) in orders.as_array().unwrap().iter().zip(expected) {
        assert!(order["order"].as_str().unwrap().starts_with(start), "{orders}");
    }
    assert_eq!(orders[3]["by"]["uid"], 1_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_record_cannot_be_changed_removed_or_hidden_unseen() {
    let bench = Bench::open().await;
    bench.add_analyst();
    bench.seal_activity();
    let verify = async || bench.control_get("/v1/activity/verify").await;
    let whole = verify().await;
    assert_eq!((&whole["records"], &whole["findings"]), (&json!(2), &json!([])), "{whole}");

    let cursors = &bench.alone.node.services.store.cursors;
    let rows = cursors.cursors_from(RECORDS, "", 2).unwrap();
    let record = format!("{RECORDS}{}", rows[1].0);
    let index = format!("activity/index/orders/{}", rows[1].0);
    for (name, forged) in [(&record, Some(rows[0].1.clone())), (&record, None), (&index, None)] {
        let genuine = cursors.cursor(name).unwrap();
        cursors.change_cursors([(name.clone(), forged)]).unwrap();

        // The regular slot may have sealed the start on its own.
        let kinds = pluck(&verify().await["findings"], "kind");
        assert!(kinds == json!(["changed"]) || kinds == json!(["deleted"]), "{name}: {kinds}");
        cursors.change_cursors([(name.clone(), genuine)]).unwrap();
    }
    assert_eq!(verify().await, whole);

    // Nor does it help to remove the digests, and to seal what is left again.
    let services = &bench.alone.node.services;
    for (leaf, part) in services.store.logs.audit_parts(&services.log.id, LeafIndex(0), 1_000).unwrap() {
        if has_event_block(&part.audit) {
            services.store.logs.erase_opening(&services.log.id, leaf).unwrap();
        }
    }
    assert_eq!(pluck(&verify().await["findings"], "kind"), json!(["digest-missing"]));
    cursors.change_cursors([(record, None), ("activity/sealed-end".to_owned(), None)]).unwrap();
    bench.seal_activity();
    assert_eq!(pluck(&verify().await["findings"], "kind"), json!(["digest-missing"]));
}
