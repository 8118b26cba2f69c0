//! Reads are answered from the catalog: what they cost, and that hidden and withdrawn events leave no trace.

use cresset_hub::access::{CarriedMarkings, Exit, OutputTarget, Query, SearchTerm};
use cresset_hub::catalog::CatalogCounters;
use cresset_hub::startup::fixture::settled_counters;
use cresset_interop::observable::SearchValue;
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;

use super::*;

/// More than the index rows that any query reads ahead.
const EVENTS: usize = 48;
const CREATED: u64 = 1_790_000_000;
const FUTURE: u64 = 4_000_000_000;

fn event_uuid(number: usize) -> String {
    format!("{number:08x}-0d3c-4a3d-9f5e-000000000001")
}

fn attribute_uuid(number: usize) -> String {
    format!("{number:08x}-aaaa-4a3d-9f5e-000000000002")
}

fn host(number: usize) -> String {
    format!("host{number}.example.org")
}

/// Every third event has the tag `third`.
fn numbered(number: usize, tlp: &str, version: u64) -> Value {
    let tags = [tlp].into_iter().chain(number.is_multiple_of(3).then_some("third"));
    json!({
        "uuid": event_uuid(number), "info": format!("Event {number}"), "timestamp": version.to_string(), "published": true,
        "Orgc": { "name": "CERT Example", "uuid": "5b1f2c6e-0000-4000-8000-00000000feed" },
        "Tag": tags.map(|name| json!({ "name": name })).collect::<Value>(),
        "Attribute": [{ "uuid": attribute_uuid(number), "type": "domain", "value": host(number), "to_ids": true }],
    })
}

impl Bench {
    /// The numbers are even, so that other events fit between them.
    async fn filled(events: usize) -> (Self, String) {
        let bench = Self::open().await;
        for number in 0..events {
            bench.publish(numbered(2 * number, "tlp:green", CREATED)).await;
        }
        let key = bench.account(AccountKind::Organisation, &[]);
        (bench, key)
    }

    fn counters(&self) -> CatalogCounters {
        self.alone.node.services.catalog.counters()
    }

    /// Sends a conditional request, and returns the status, entity tag and body.
    async fn poll(&self, key: &str, target: &str, etag: &str) -> (StatusCode, String, String) {
        let request = Request::get(target).header("authorization", key).header("if-none-match", etag);
        let (parts, body) =
            self.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().into_parts();
        let body = axum::body::to_bytes(body, 1 << 24).await.unwrap();
        (parts.status, header(&parts, "etag").to_owned(), String::from_utf8(body.to_vec()).unwrap())
    }

    /// Every listing with its status, count and entity tag.
    async fn listings(&self, key: &str) -> Vec<String> {
        let searches = ["events", "attributes"].into_iter().flat_map(|scope| {
            let filters =
                ["", "/limit:2/page:2", "/tags:third", "/type:domain/limit:3", "/last:1", "/order:timestamp%20desc"];
            let by_value = [1, 2, 3].map(|number| format!("/value:{}", host(number)));
            let filters = filters.map(str::to_owned).into_iter().chain(by_value);
            filters.map(move |filter| format!("/{scope}/restSearch{filter}"))
        });
        let indexes =
            ["", "/minimal:1/published:1", "/limit:2/page:2", "/sort:timestamp/limit:2", "/tags:third", "/timestamp:1"];
        let others =
            ["/feed/manifest.json", "/tags", "/attributes/text/download", "/sightings/restSearch", "/galaxies"];
        let lookups = [1, 2].into_iter().flat_map(|number| {
            let event = event_uuid(number);
            let by_value = format!("/search?value={}", host(number));
            [
                format!("/events/view/{event}"),
                format!("/feed/{event}.json"),
                format!("/attributes/view/{}", attribute_uuid(number)),
                by_value,
            ]
        });
        let mut listings = Vec::new();
        for target in searches
            .chain(indexes.map(|it| format!("/events/index{it}")))
            .chain(others.map(str::to_owned))
            .chain(lookups)
        {
            let (parts, body) = self.ask(key, "GET", &target, &Value::Null).await;
            assert!([StatusCode::OK, StatusCode::NOT_FOUND].contains(&parts.status), "{target}: {body}");
            let headers = ["etag", "x-result-count"].map(|name| parts.headers.get(name).cloned());
            listings.push(format!("{target} {} {headers:?} {body}", parts.status));
        }
        listings
    }

    fn erase_newest(&self, number: usize) {
        let catalog = &self.alone.node.services.catalog;
        let uuid = ObjectUuid::parse_hyphenated(&event_uuid(number)).unwrap();
        self.alone
            .node
            .services
            .store
            .objects
            .erase_object(&catalog.current_version(&uuid).unwrap().live().unwrap().object)
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reader_lists_and_reports_changes_by_what_is_visible() {
    let (bench, _) = Bench::filled(1).await;
    bench.publish(layered()).await;
    let access = bench.features(&GatewayConfig::default()).context.access;
    let request = Arc::new(());
    let principal = bench.accounts.snapshot().all().next().unwrap().principal();
    let reader = access.reader(principal.clone(), OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    let titles = |term: SearchTerm| -> Vec<String> {
        let query = Query { terms: vec![vec![term]], ..Query::default() };
        let title = |it: cresset_hub::access::VisibleObject| {
            reader.describe_and_log_red_read(&it.handle, &it.grant).unwrap().title.unwrap().to_owned()
        };
        reader.list(&query).map(|listed| title(listed.unwrap())).collect()
    };
    assert_eq!(titles(SearchTerm::Value(SearchValue::read("*.example.org"))), ["Event 0", "Layers"]);
    assert_eq!(titles(SearchTerm::Exact(value(0))), ["Layers"]);
    // The event is visible, and the index has these for its hidden attribute.
    assert!(titles(SearchTerm::Exact(value(3))).is_empty() && titles(SearchTerm::Tag("tlp:red".into())).is_empty());

    let (cursor, _) = reader.list_stored_after(None).unwrap().unwrap().last().unwrap().unwrap();
    let checkpoint = reader.take_checkpoint().unwrap();
    bench.publish(numbered(0, "tlp:red", CREATED + 1)).await;
    assert_eq!(reader.list_stored_after(Some(&cursor)).unwrap().unwrap().count(), 0);
    let changed = reader.find_changes_since(Some(&checkpoint)).unwrap().1.unwrap();
    assert_eq!(Vec::from_iter(changed.iter().map(|uuid| uuid.hyphenated())), [event_uuid(0)]);
    let other = access.reader(
        principal,
        OutputTarget::for_third_party(Exit::MispServers, ExportSurface::Feed, CarriedMarkings::Exercise),
        Arc::downgrade(&request),
    );
    assert!(other.find_changes_since(Some(&checkpoint)).unwrap().1.is_none());
    assert!(reader.list_stored_after(Some("x")).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_pull_hears_of_every_event_that_it_has_to_empty() {
    let (bench, key) = Bench::filled(2).await;
    let poll = async || {
        bench.call(&key, "POST", "/events/index", json!({ "minimal": 1, "published": 1, "timestamp": FUTURE })).await.1
    };
    let pull = json!({ "deleted": [0, 1], "excludeLocalTags": 1 });
    assert_eq!(bench.call(&key, "POST", &format!("/events/view/{}", event_uuid(2)), pull).await.0, StatusCode::OK);
    assert_eq!(poll().await, json!([]));
    for number in [0, 2] {
        bench.publish(numbered(number, "tlp:red", CREATED + 1)).await;
    }
    for _ in 0..2 {
        let uuids: Vec<Value> = poll().await.as_array().unwrap().iter().map(|line| line["uuid"].clone()).collect();
        assert_eq!(uuids, [event_uuid(2)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_changes_when_a_retention_period_ends() {
    let (bench, key) = Bench::filled(1).await;
    let end =
        jiff::Timestamp::from_second(i64::try_from(bench.alone.node.services.log.now().0).unwrap() + 600).unwrap();
    let mut event = numbered(1, "tlp:green", CREATED);
    event["Tag"].as_array_mut().unwrap().push(json!({ "name": format!("cresset:destroy-by=\"{end}\"") }));
    bench.publish(event).await;
    let (_, etag, body) = bench.poll(&key, "/feed/manifest.json", "").await;
    assert!(body.contains("Event 1"), "{body}");
    // The second poll carries the time limit on from the first.
    for _ in 0..2 {
        bench.alone.pass(200);
        assert_eq!(bench.poll(&key, "/feed/manifest.json", &etag).await.0, StatusCode::NOT_MODIFIED);
    }
    bench.alone.pass(200);
    let (status, _, body) = bench.poll(&key, "/feed/manifest.json", &etag).await;
    assert!(status == StatusCode::OK && body.contains("Event 0") && !body.contains("Event 1"), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn local_tags_and_indicators_in_texts_are_found() {
    let (bench, _) = Bench::filled(2).await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    let (_, etag, _) = bench.poll(&key, "/events/index", "").await;
    bench.done(&key, "/tags/attachTagToObject", json!({ "uuid": event_uuid(2), "tag": "ToDo", "local": true })).await;
    assert_eq!(bench.poll(&key, "/events/index", &etag).await.0, StatusCode::OK);
    let found = bench.get(&key, "/events/restSearch/tags:todo").await.unwrap();
    assert_eq!(
        found["response"].as_array().unwrap().iter().map(|it| &it["Event"]["info"]).collect::<Vec<_>>(),
        ["Event 2"]
    );

    let mut event = numbered(1, "tlp:green", CREATED);
    event["Attribute"][0]["comment"] = "Redirects to hxxps://next[.]example.org/a.".into();
    bench.publish(event).await;
    let found = bench.get(&key, "/search?value=next.example.org").await.unwrap();
    assert_eq!(found["values"][0]["events"][0]["attributes"][0]["uuid"], attribute_uuid(1));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unchanged_list_is_not_built_again_and_every_change_shows() {
        let (bench, key) = Bench::filled(6).await;
        let targets = ["/events/index/minimal:1/published:1", "/feed/manifest.json"];
        let mut etags = [String::new(), String::new()];
        let mut changed = async || {
            let mut changed = Vec::new();
            let before = bench.counters().rows_read;
            for (target, etag) in targets.iter().zip(&mut etags) {
                let (status, new, _) = bench.poll(&key, target, etag).await;
                assert_eq!(status == StatusCode::NOT_MODIFIED, new == *etag, "{target}");
                changed.push(std::mem::replace(etag, new) != *etag);
            }
            (changed, bench.counters().rows_read - before)
        };
        assert_eq!(changed().await.0, [true, true]);
        settled_counters(&bench.alone.node.services.catalog).await;
        assert_eq!(changed().await, (vec![false, false], 0));
        bench.publish(numbered(1, "tlp:red", CREATED)).await;
        settled_counters(&bench.alone.node.services.catalog).await;
        let (is_changed, rows) = changed().await;
        assert!(is_changed == [false, false] && rows < 6, "{rows} rows for a hidden event");

        bench.publish(numbered(3, "tlp:green", CREATED)).await;
        assert_eq!(changed().await.0, [true, true], "a new event");
        bench.publish(numbered(2, "tlp:red", CREATED + 1)).await;
        assert_eq!(changed().await.0, [true, true], "a hidden version of a visible event");
        bench.call(&key, "POST", &format!("/sightings/add/{}", attribute_uuid(4)), json!({})).await;
        assert_eq!(changed().await.0, [true, false], "a sighting");
        bench.erase_newest(6);
        assert_eq!(changed().await.0, [true, true], "an erasure");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_request_opens_only_the_events_that_it_returns() {
        let (mut bench, _) = Bench::filled(EVENTS).await;
        // Arrival times, which other accounts get, read every summary once.
        let key = bench.account(AccountKind::Organisation, &["contributes"]);
        let (_, event) = bench.call(&key, "GET", &format!("/events/view/{}", event_uuid(8)), Value::Null).await;
        let [event_id, attribute_id] =
            [&event["Event"], &event["Event"]["Attribute"][0]].map(|it| it["id"].as_str().unwrap());
        let many: Vec<String> = (EVENTS * 2 - 4..1_000).map(host).collect();
        let requests = [
            ("/attributes/restSearch", json!({ "value": host(8) }), 1),
            ("/events/restSearch", json!({ "value": "HOST8[.]example.org" }), 1),
            ("/objects/restSearch", json!({ "value": "absent.example.org" }), 0),
            ("/attributes/restSearch", json!({ "value": many }), 2),
            ("/events/restSearch", json!({ "timestamp": FUTURE }), 0),
            ("/attributes/restSearch", json!({ "timestamp": FUTURE }), 0),
            ("/attributes/restSearch", json!({ "publish_timestamp": FUTURE }), 0),
            ("/events/index", json!({ "timestamp": FUTURE, "minimal": 1, "published": 1 }), 0),
            // One more than the page, to find that it is full.
            ("/events/restSearch", json!({ "tags": "third", "limit": 2 }), 3),
            ("/attributes/restSearch", json!({ "type": "domain", "limit": 2 }), 3),
            ("/attributes/restSearch", json!({ "type": "md5" }), 0),
            ("/attributes/restSearch", json!({ "eventid": event_id }), 1),
            ("/events/restSearch", json!({ "uuid": attribute_uuid(8) }), 1),
            (&format!("/events/view/{event_id}"), Value::Null, 1),
            (&format!("/attributes/view/{attribute_id}"), Value::Null, 1),
            (&format!("/attributes/view/{}", attribute_uuid(10)), Value::Null, 1),
            ("/eventReports/index", Value::Null, 0),
            ("/shadow_attributes/index/all:1", Value::Null, 0),
            // Last, because forwarding the sighting opens its event in the background.
            ("/sightings/add", json!({ "values": [host(12)] }), 1),
        ];
        settled_counters(&bench.alone.node.services.catalog).await;
        for (target, body, opened) in requests {
            bench.reopen();
            let before = bench.counters();
            let (parts, text) = bench.ask(&key, if body.is_null() { "GET" } else { "POST" }, target, &body).await;
            assert_eq!(parts.status, StatusCode::OK, "{target} {body}: {text}");
            let after = bench.counters();
            let cost = [after.objects_opened - before.objects_opened, after.summaries_read - before.summaries_read];
            assert_eq!(cost, [opened, opened], "{target} {body}");
            assert!(
                opened > 0 || after.rows_read - before.rows_read < EVENTS as u64,
                "{target} {body}: {before:?} {after:?}"
            );
        }
        while !bench.alone.node.services.store.sightings.sightings_due(1).unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }

        // A server that pulls gets its whole list from summaries, and the same as from opened events.
        let before = bench.counters().objects_opened;
        let (_, minimal) = bench.call(&key, "POST", "/events/index", json!({ "minimal": 1, "published": 1 })).await;
        // The one with a sighting.
        assert_eq!(bench.counters().objects_opened - before, 1);
        let full = bench.get(&key, "/events/index").await.unwrap();
        assert_eq!(minimal.as_array().unwrap().len(), EVENTS);
        for (minimal, full) in minimal.as_array().unwrap().iter().zip(full.as_array().unwrap()) {
            assert!(
                ["id", "uuid", "timestamp", "sighting_timestamp"].iter().all(|key| minimal[key] == full[key]),
                "{minimal}"
            );
            assert_eq!(minimal["orgc_uuid"], full["Orgc"]["uuid"]);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn withdrawing_the_newest_version_hides_the_event_everywhere() {
        let (bench, key) = Bench::filled(1).await;
        let other = bench.account(AccountKind::Organisation, &["need to know"]);
        let without = bench.listings(&other).await;
        for version in [CREATED, CREATED + 1] {
            bench.publish(numbered(2, "tlp:green", version)).await;
        }
        let with = bench.listings(&key).await;
        assert!(with.iter().filter(|listing| listing.contains("Event 2")).count() > 10);
        bench.erase_newest(2);
        without.iter().zip(&bench.listings(&other).await).for_each(|(before, after)| assert_eq!(before, after));
        // A server that has pulled it gets a tombstone, and nothing of its content.
        for listing in bench.listings(&key).await {
            assert!(!listing.contains("Event 2"), "{listing}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn hidden_events_change_no_listing_count_cursor_or_etag() {
        let (mut bench, key) = Bench::filled(5).await;
        let access = bench.features(&GatewayConfig::default()).context.access;
        let request = Arc::new(());
        let principal = bench.accounts.snapshot().all().next().unwrap().principal();
        let feed = || {
            let reader = access.reader(principal.clone(), OutputTarget::INTERACTIVE, Arc::downgrade(&request));
            let stored = reader.list_stored_after(None).unwrap().unwrap();
            Vec::from_iter(stored.map(|item| item.unwrap().0))
        };
        let before = (bench.listings(&key).await, feed());
        assert_eq!(before.1.len(), 5);

        for number in [1, 3, 5, 99] {
            let mut event = numbered(number, "tlp:red", CREATED + 7);
            event["Attribute"].as_array_mut().unwrap().push(json!({ "type": "domain", "value": host(2) }));
            bench.publish(event).await;
        }
        bench.publish(numbered(1, "tlp:red", CREATED + 8)).await;
        bench.erase_newest(5);
        for _ in 0..2 {
            let after = bench.listings(&key).await;
            before.0.iter().zip(&after).for_each(|(before, after)| assert_eq!(before, after));
            bench.reopen();
        }
        assert_eq!(before.1, feed());
        let opened = settled_counters(&bench.alone.node.services.catalog).await.objects_opened;
        bench.call(&key, "POST", "/attributes/restSearch", json!({ "value": host(3) })).await;
        assert_eq!(bench.counters().objects_opened, opened, "a hidden event is never opened");
    }
}
