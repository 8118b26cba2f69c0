use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_gateway::{GatewayContext, build_api_router};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::subject::{RemainderAction, SubjectEraseRequest, SubjectFindRequest};
use cresset_hub::tables::Table;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::Format;
use cresset_interop::intake::IntakeContext;
use cresset_interop::intelmq::{INTELMQ_MEDIA_TYPE, IntelMqFormat};
use cresset_interop::misp::MispFormat;
use cresset_interop::stix::StixFormat;
use cresset_policy::Obligation;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::PathStep;
use futures::StreamExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;

const EVENTS: &str = "/intelmq/events";
const SAMPLE: &str = include_str!("../../../../testnet/samples/intelmq.ndjson");

struct Hub {
    test: TestGateway,
    gateway: Arc<IntelMqGateway>,
    /// The API key of a publishing account of the hub's own organisation.
    key: String,
}

impl Hub {
    async fn start() -> Self {
        let test = TestGateway::start().await;
        let key = test.account(AccountKind::Organisation, &[TestPermission::Publishes]);
        Self::mounted(test, key)
    }

    fn mounted(mut test: TestGateway, key: String) -> Self {
        let gateway = Arc::new(IntelMqGateway::new(&test.context));
        test.mount(gateway.clone());
        Self { test, gateway, key }
    }

    async fn restart(self) -> Self {
        drop(self.gateway);
        Self::mounted(self.test.restart().await, self.key)
    }

    async fn post(&self, query: &str, body: impl ToString) -> TestResponse {
        self.test.post(&self.key, &format!("{EVENTS}{query}"), "application/json", body.to_string()).await
    }

    /// Returns how many batches were due.
    async fn release(&self) -> usize {
        self.test.hub.pass(60);
        let mut batches = 0;
        while self.gateway.releaser.publish_next_batch().await.unwrap() {
            batches += 1;
        }
        batches
    }

    async fn get(&self, query: &str) -> TestResponse {
        self.test.get(&self.key, &format!("{EVENTS}{query}")).await
    }

    /// The body of a response, as the client has not read it yet.
    async fn unread(&self, context: &GatewayContext, key: &str, query: &str) -> Body {
        let router = build_api_router(context, None, &[Arc::new(IntelMqGateway::new(context)) as Arc<dyn HubFeature>]);
        let request = Request::get(format!("{EVENTS}{query}")).header("authorization", key).body(Body::empty());
        router.oneshot(request.unwrap()).await.unwrap().into_body()
    }

    async fn events_at(&self, peer: &GatewayContext, key: &str) -> Vec<Value> {
        let body = axum::body::to_bytes(self.unread(peer, key, "").await, usize::MAX).await.unwrap();
        events(&String::from_utf8_lossy(&body))
    }
}

fn events(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn scanner(port: u64) -> Value {
    json!({ "tlp": "GREEN", "classification.type": "scanner", "source.ip": "203.0.113.9", "source.port": port })
}

fn ports(reply: &TestResponse) -> Vec<u64> {
    assert_eq!(reply.status, StatusCode::OK, "{reply:?}");
    events(&reply.text()).iter().map(|event| event["source.port"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn attackers_are_shared_and_victims_and_red_events_are_not() {
    let hub = Hub::start().await;
    assert_eq!(hub.post("", SAMPLE.replace("2026-11-02", "2027-01-02")).await.json()["accepted"], 5);
    assert_eq!(hub.release().await, 1);
    let at_home = hub.get("").await.text();
    assert!(at_home.contains("198.51.100.23") && !at_home.contains("red-canary"), "{at_home}");
    let constituent = hub.test.account_of("Grid", AccountKind::Constituent, &[]);
    let at_peer = hub.events_at(&hub.test.peer("EE").await, &hub.key).await;
    for served in [at_peer, events(&hub.test.get(&constituent, EVENTS).await.text())] {
        let mut sources = Vec::from_iter(served.iter().map(|event| event["classification.type"].as_str().unwrap()));
        sources.sort_unstable();
        assert_eq!(sources, ["brute-force", "c2-server", "malware-distribution"]);
        let text = json!(served).to_string();
        assert!(
            text.contains("203.0.113.40") && !text.contains("198.51.100") && !text.contains("red-canary"),
            "{text}"
        );
    }
    // Posting collected events back does not create a loop.
    let echo = hub.post("", at_home).await.json();
    assert_eq!((&echo["accepted"], &echo["skipped"]), (&json!(0), &json!(4)));
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_events_outlast_a_restart_encrypted_and_are_published_once() {
    let hub = Hub::start().await;
    for port in 1..=3 {
        let mut event = scanner(port);
        (event["comment"], event["feed.name"]) = (json!("spool-canary"), json!("spool-canary feed"));
        assert_eq!(hub.post("", event).await.status, StatusCode::ACCEPTED);
    }
    assert_eq!(hub.test.files_containing("spool-canary"), [] as [std::path::PathBuf; 0]);
    let hub = hub.restart().await;
    // The hub stops after publishing the batch and before removing it.
    let spool = Spool::new(hub.test.context.storage.queue(Table::IntelMqSpool));
    let (_, seal) =
        spool.seal_next_batch(hub.test.context.hub.now(), |waiting| Some(waiting[0].group.clone())).unwrap().unwrap();
    hub.gateway.releaser.publish_or_submit_batch(&seal).await.unwrap();
    drop(spool);
    let hub = hub.restart().await;
    assert_eq!(hub.release().await, 1);
    assert_eq!(ports(&hub.get("").await), [1, 2, 3]);
    let storage = &hub.test.context.storage;
    assert!(
        storage.queue(Table::IntelMqSpool).load_entries().unwrap().is_empty()
            && hub.test.context.publisher.review().list_contributions().unwrap().is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_or_classified_event_fails_alone() {
    let hub = Hub::start().await;
    let mut classified = scanner(9);
    classified["comment"] = json!("VS-NfD");
    let invalid = json!({ "source.ip": "nowhere" });
    let receipt =
        hub.post("", format!("{}\n{classified}\n{{\"source.\n\n{invalid}\n{}\n", scanner(1), scanner(2))).await.json();
    let named = Vec::from_iter(receipt["errors"].as_array().unwrap().iter().map(|it| json!([it["event"], it["line"]])));
    assert_eq!((&receipt["accepted"], json!(named)), (&json!(2), json!([[2, 2], [3, 3], [4, 5]])), "{receipt}");
    let alone = hub.post("", invalid).await;
    assert_eq!(alone.status, StatusCode::BAD_REQUEST);
    assert_eq!(alone.json()["message"], "Event 1 in line 1 is invalid: `source.ip` must be an IP address.");
    assert_eq!(hub.post("", "[{").await.status, StatusCode::BAD_REQUEST);
    hub.release().await;
    assert_eq!(ports(&hub.get("").await), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contributors_events_wait_for_an_operator() {
    let hub = Hub::start().await;
    let post = async |rights: &[TestPermission], query: &str| {
        let key = hub.test.account_of("Grid", AccountKind::Constituent, rights);
        hub.test.post(&key, &format!("{EVENTS}{query}"), "application/json", scanner(1).to_string()).await.status
    };
    assert_eq!(post(&[], "").await, StatusCode::FORBIDDEN);
    assert_eq!(post(&[TestPermission::Contributes, TestPermission::ReadOnly], "").await, StatusCode::FORBIDDEN);
    assert_eq!(post(&[TestPermission::Contributes], "?route_victims=true").await, StatusCode::FORBIDDEN);
    assert_eq!(post(&[TestPermission::Contributes], "").await, StatusCode::ACCEPTED);
    hub.release().await;
    assert_eq!(hub.get("").await.text(), "");
    let GatewayContext { publisher, storage, .. } = &hub.test.context;
    let [(number, _)] = &publisher.review().list_contributions().unwrap()[..] else { panic!("one batch must wait") };
    assert_eq!(storage.contribution_queue().load_entries().unwrap(), [], "MISP's queue must not see it");
    publisher.publish_contribution(Some(1), number.0, PublishQuery::default()).await.unwrap();
    assert_eq!((ports(&hub.get("").await), publisher.review().list_contributions().unwrap().len()), (vec![1], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_victim_abroad_is_routed_to_its_countrys_hub_alone() {
    let hub = Hub::start().await;
    let victim = |host: u8, cc: &str, tlp: Option<&str>| {
        let address = format!("198.51.100.{host}");
        json!({ "classification.type": "infected-system", "source.ip": address, "source.geolocation.cc": cc, "tlp": tlp })
    };
    let green = Some("GREEN");
    let victims = [(1, "EE", None), (2, "EE", green), (3, "EE", Some("RED")), (4, "AT", green), (5, "US", green)];
    let victims = Value::from_iter(victims.map(|(host, cc, tlp)| victim(host, cc, tlp)));
    assert_eq!(hub.post("?route_victims=true", victims).await.json()["routed"], 2);
    assert_eq!(hub.post("", victim(6, "EE", green)).await.json()["routed"], 0);
    assert_eq!(hub.release().await, 2);
    let estonia = hub.test.peer("EE").await;
    let luxembourg = hub.test.peer("LU").await;
    let served = hub.events_at(&estonia, &hub.key).await;
    let served = Value::from_iter(served.iter().map(|event| json!([event["source.ip"], event["tlp"]])));
    assert_eq!(served, json!([["198.51.100.1", "AMBER"], ["198.51.100.2", "AMBER"]]));
    let constituent = hub.test.account_of("Grid", AccountKind::Constituent, &[]);
    assert!(
        hub.events_at(&estonia, &constituent).await.is_empty() && hub.events_at(&luxembourg, &hub.key).await.is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_repeats_nothing_and_a_consumer_repeats_its_last_response() {
    let hub = Hub::start().await;
    for batch in [1..=3, 4..=5] {
        hub.post("", Value::from_iter(batch.map(scanner))).await;
        hub.release().await;
    }
    let mut cursor = "start".to_owned();
    for (expected, more) in [(&[1, 2][..], "true"), (&[3, 4], "true"), (&[5], "false"), (&[], "false")] {
        let page = hub.get(&format!("?limit=2&cursor={cursor}")).await;
        assert_eq!((ports(&page).as_slice(), page.header("x-more")), (expected, more));
        cursor = page.header("x-next-cursor").to_owned();
    }
    for expected in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 5], &[5], &[]] {
        assert_eq!(ports(&hub.get("?limit=4&consumer=a").await), expected);
    }

    // A hidden object does not even change the cursor.
    hub.test.publish(INTELMQ_MEDIA_TYPE, json!({ "source.port": 9, "tlp": "RED" }).to_string()).await;
    assert_eq!(hub.get(&format!("?cursor={cursor}")).await.header("x-next-cursor"), cursor);
    hub.post("", scanner(6)).await;
    hub.release().await;
    assert_eq!(ports(&hub.get("?last=30s").await), [6]);
    hub.test.hub.pass(60);
    let skipped = hub.get("?last=1s").await;
    assert_eq!(skipped.text(), "");
    assert_eq!(skipped.header("x-next-cursor"), hub.get("").await.header("x-next-cursor"), "old events are passed");
    let hub = hub.restart().await;
    assert_eq!(ports(&hub.get("?consumer=a").await), [6]);
    for query in [
        "?cursor=00",
        "?cursor=start~a",
        "?limit=0",
        "?last=soon",
        "?consumer=a/b",
        "?consumer=a&overlap=true",
        "?since=1",
    ] {
        assert_eq!(hub.get(query).await.status, StatusCode::BAD_REQUEST, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_breaks_off_gets_the_same_events_again() {
    let hub = Hub::start().await;
    let mut long = scanner(1);
    long["status"] = json!("x ".repeat(200_000));
    hub.post("", long).await;
    hub.release().await;
    let mut body = hub.unread(&hub.test.context, &hub.key, "?consumer=a").await.into_data_stream();
    body.next().await.unwrap().unwrap();
    drop(body);
    for _ in 0..2 {
        assert_eq!(ports(&hub.get("?consumer=a").await), [1]);
    }
    assert_eq!(hub.get("?consumer=a").await.text(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_batch_is_not_continued_or_repeated() {
    let hub = Hub::start().await;
    hub.post("", json!([scanner(1), scanner(2)])).await;
    hub.release().await;
    let first = events(&hub.get("?consumer=a&limit=1").await.text()).remove(0);
    let uuid = ObjectUuid::parse_hyphenated(first["extra.cresset_object"].as_str().unwrap()).unwrap();
    let order = LocalWithdrawalRequest {
        uuid,
        class: Class::PersonalData,
        reason: "a mistake".into(),
        by: "an operator".into(),
    };
    cresset_tasks::block_in_place(|| hub.test.context.withdrawals.withdraw(&order)).unwrap();
    hub.post("", scanner(3)).await;
    hub.release().await;
    for query in ["", "?consumer=a"] {
        let mut served = ports(&hub.get(query).await);
        served.dedup();
        assert_eq!(served, [3], "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_person_leaves_a_contribution_alone_and_is_rejected_afterwards() {
    let mut hub = Hub::start().await;
    hub.key = hub.test.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    let mut events: Vec<Value> = (1..=200).map(scanner).collect();
    events[6]["source.ip"] = json!("203.0.113.77");
    hub.post("", json!(events)).await;
    hub.release().await;
    let publisher = &hub.test.context.publisher;
    let value = "203.0.113.77".to_owned();
    let subjects = &hub.test.context.subjects;
    let find = SubjectFindRequest { value: value.clone(), rest: RemainderAction::Withdraw, from: None };
    let items = cresset_tasks::block_in_place(|| subjects.search_for_value(&find)).unwrap().items.into_iter().collect();
    let erase = SubjectEraseRequest {
        value,
        rest: RemainderAction::Withdraw,
        reason: "request 7".into(),
        objects: Vec::new(),
        items,
    };
    assert!(
        cresset_tasks::block_in_place(|| subjects.erase_or_correct_value(&erase, 1_001)).unwrap().items[0].keeps_rest
    );
    let [(number, _)] = publisher.review().list_contributions().unwrap().try_into().unwrap();
    let rest = String::from_utf8(publisher.review().load_document(number).unwrap().unwrap().to_vec()).unwrap();
    assert!(rest.matches("source.port").count() == 199 && !rest.contains("113.77"));
    assert!(publisher.publish_contribution(Some(1_001), number.0, Default::default()).await.unwrap().1);

    let receipt = hub.post("", json!(events)).await.json();
    assert_eq!((&receipt["accepted"], &receipt["errors"][0]["event"]), (&json!(199), &json!(7)), "{receipt}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_takes_only_the_subjects_events_out_of_the_spool() {
    let hub = Hub::start().await;
    let mut personal = scanner(2);
    personal["comment"] = json!("Reported by Erika Example");
    hub.post("", json!([scanner(1), personal, scanner(3)])).await;
    let needle = SubjectValueMatcher::new("Erika Example").unwrap();
    let mut found = 0;
    for removes in [false, true, true] {
        let mut visit = |_| {
            found += 1;
            Ok(removes)
        };
        cresset_tasks::block_in_place(|| hub.gateway.search_and_erase_selected(&needle, &mut visit)).unwrap();
    }
    assert_eq!(found, 2);
    hub.release().await;
    assert_eq!(ports(&hub.get("").await), [1, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_indicators_that_are_fit_for_detection_are_served() {
    let hub = Hub::start().await;
    let with = |port: u64, key: &str, value: &str| {
        let mut event = scanner(port);
        event["source.ip"] = format!("203.0.113.{port}").into();
        event[key] = value.into();
        event
    };
    let events = json!([
        with(1, "extra.valid_until", "2020-02-01T00:00:00+00:00"),
        with(2, "time.source", "2016-05-01T00:00:00+00:00"),
        with(3, "source.ip", "8.8.8.8"),
        with(4, "extra.valid_until", "2099-01-01T00:00:00+00:00"),
        with(5, "extra.last_seen", "2016-05-01T00:00:00+00:00"),
        with(6, "time.source", "2099-01-01T00:00:00+00:00"),
    ]);
    assert_eq!(hub.post("", events).await.json()["accepted"], 6);
    assert_eq!(hub.release().await, 1);
    let all = hub.get("?min_score=0").await;
    assert_eq!((ports(&all), all.header("x-skipped-elements-count")), (vec![2, 4, 5], "3"));
    for query in ["", "?last=1d&min_score=0", "?min_score=30"] {
        assert_eq!(ports(&hub.get(query).await), [4], "{query}");
    }
    for expected in [&[2][..], &[2, 4], &[4, 5]] {
        assert_eq!(ports(&hub.get("?consumer=slow&limit=1&min_score=0").await), expected);
    }
    assert_eq!(hub.get("?min_score=101").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_pap_keeps_out_its_own_event_and_no_other_of_the_batch() {
    let hub = Hub::start().await;
    let mut events = [1, 2, 3, 4].map(|port| {
        let mut event = scanner(port);
        event["source.ip"] = format!("203.0.113.{port}").into();
        event
    });
    for (event, pap) in events.iter_mut().zip(["PAP:AMBER", "PAP:RED", "PAP:GREEN"]) {
        event["extra.cresset_tags"] = json!([pap]);
    }
    hub.post("", json!(events)).await;
    assert_eq!(hub.release().await, 1);
    let mut served = ports(&hub.get("").await);
    served.sort_unstable();
    assert_eq!(served, [3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_an_indicator_when_it_becomes_valid() {
    let hub = Hub::start().await;
    let now = hub.test.context.hub.now().0;
    let starting = |(port, start): (u64, u64)| {
        let mut event = scanner(port);
        event["source.ip"] = format!("203.0.113.{port}").into();
        event["time.source"] = cresset_hub::text::format_utc_time(start).into();
        event
    };
    let starts = [(1, now), (2, now + 600), (3, now + 600), (4, now + 1_200), (5, now + 1_800)];
    hub.post("", Value::from_iter(starts.map(starting))).await;
    assert_eq!(hub.release().await, 1);
    for query in ["", "?consumer=a", "?consumer=b"] {
        assert_eq!(ports(&hub.get(query).await), [1], "{query}");
    }
    assert_eq!(ports(&hub.get("?consumer=a").await), [1]);

    hub.test.hub.pass(600);
    let hub = hub.restart().await;
    let first = hub.get("?consumer=a&limit=1").await;
    let second = hub.get("?consumer=a&limit=1").await;
    assert_eq!((first.header("x-more"), second.header("x-more")), ("true", "false"));
    let mut served = ports(&second);
    assert_eq!(served[..1], ports(&first));
    served.sort_unstable();
    assert_eq!(served, [2, 3]);
    assert!(ports(&hub.get("?consumer=a").await).contains(&ports(&second)[1]));
    assert_eq!(hub.get("?consumer=a").await.text(), "");
    for expected in [&[1, 2, 3][..], &[2, 3], &[]] {
        assert_eq!(ports(&hub.get("?consumer=b").await), expected);
    }

    hub.test.hub.pass(600);
    let fourth = hub.get("?consumer=a").await;
    assert_eq!(ports(&fourth), [4]);
    let uuid =
        ObjectUuid::parse_hyphenated(events(&fourth.text())[0]["extra.cresset_object"].as_str().unwrap()).unwrap();
    let order = LocalWithdrawalRequest {
        uuid,
        class: Class::PersonalData,
        reason: "a mistake".into(),
        by: "an operator".into(),
    };
    cresset_tasks::block_in_place(|| hub.test.context.withdrawals.withdraw(&order)).unwrap();
    hub.test.hub.pass(600);
    assert_eq!(hub.get("?consumer=a").await.text(), "");
}

#[test]
fn the_progress_that_an_earlier_release_stored_is_read() {
    let progress: collect::ConsumerProgress = serde_json::from_str(r#"{"previous":["start",2],"next":"ab"}"#).unwrap();
    assert_eq!((progress.next.as_str(), progress.deferred.1.len()), ("ab", 0));
}

#[test]
fn no_obligation_drops_the_end_of_validity() {
    const END: &str = "2030-01-01T00:00:00.000Z";
    let dropping = |format: &dyn Format, document: &[u8]| {
        let object = format.parse(document).unwrap();
        let mut ends = 0;
        let mut duties = Vec::new();
        for unit in object.units.iter() {
            for field in &unit.attributes {
                if matches!(field.path.last(), Some(PathStep::Key(key)) if key.as_str().ends_with("valid_until")) {
                    ends += 1;
                    duties.extend(
                        Obligation::ALL.into_iter().filter(|duty| duty.drops_in(format.schema(), &unit, field)),
                    );
                }
            }
        }
        assert!(ends > 0, "{}", format.name());
        duties
    };
    let batch = |end: &str| {
        let mut event = scanner(1);
        event["extra.valid_until"] = end.into();
        IntelMqFormat
            .normalise(event.to_string().into_bytes(), &IntakeContext { secret: &[7; 32], groups: &[] })
            .unwrap()
            .document
    };
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Beacons",
        "Attribute": [{ "type": "domain", "category": "Network activity", "value": "a.example", "valid_until": END }],
    }});
    let start = "2020-01-01T00:00:00.000Z";
    let bundle = json!({ "type": "bundle", "id": "bundle--5f1c7a20-3b6e-4c1d-9a52-7d0e8b4c0000", "objects": [{
        "type": "indicator", "spec_version": "2.1", "id": "indicator--5f1c7a20-3b6e-4c1d-9a52-7d0e8b4c0001",
        "created": start, "modified": start, "valid_from": start, "valid_until": END,
        "pattern_type": "stix", "pattern": "[domain-name:value = 'a.example']",
    }]});
    let bundle = StixFormat
        .normalise(bundle.to_string().into_bytes(), &IntakeContext { secret: &[7; 32], groups: &[] })
        .unwrap();
    let none: [Obligation; 0] = [];
    assert_eq!(dropping(&IntelMqFormat, &batch(END)), none);
    assert_eq!(dropping(&MispFormat, event.to_string().as_bytes()), none);
    assert_eq!(dropping(&StixFormat, &bundle.document), none);
    // Anything else in the field could name the source or a person.
    let by_text = dropping(&IntelMqFormat, &batch("ask Example CERT"));
    assert!(by_text.contains(&Obligation::StripAttribution) && by_text.contains(&Obligation::DropFreeText));
}
